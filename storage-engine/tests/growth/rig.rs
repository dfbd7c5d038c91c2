//! A store on simulated disks, whose pools and background work a test controls step by step.
use super::delayed::{Delayed, Path, delay};
use crate::tier::Later;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::interface::DriveMirror;
use storage_drive::{DriveSlot, OpenError, OpenedStore};
use storage_model::version::{Origin, Version, VersionId};
use storage_object::pools::{Pool, PoolKeeper, PoolState};
use storage_object::{Body, Collector, Error, Healer, ListQuery, NewObject, Objects, Versioning};
use storage_test_support::memory::{Loss, MemoryBay, MemoryDisk};

pub const VERSIONED: &str = "versioned";
pub const PLAIN: &str = "plain";
/// Longest time to wait for something that must happen.
pub const DEADLINE: Duration = Duration::from_mins(2);

pub type Disks = Vec<Vec<Arc<MemoryDisk>>>;

pub struct Hardware {
    pub path: Arc<Path>,
    pub sets: Vec<Vec<(Arc<MemoryBay>, Arc<DriveSlot>)>>,
    healers: Vec<Healer>,
}

pub struct Rig {
    pub objects: Objects,
    pub pools: BTreeMap<u8, Hardware>,
    pub clock: Later,
}

pub fn format(sets: usize, drives: u8) -> Disks {
    (0..sets).map(|_| MemoryBay::format(drives, drives / 2)).collect()
}

impl Hardware {
    fn start(pool: u8, disks: &Disks) -> Hardware {
        let path = Arc::new(Path { pool, ..Path::default() });
        let wrap = |(number, (bay, slot)): (usize, (Arc<MemoryBay>, Arc<DriveSlot>))| {
            let drive = slot.watched().map(|drive| delay(drive.inner().clone(), &path));
            let source = Arc::new(Delayed(bay.clone(), path.clone()));
            (
                bay,
                Arc::new(DriveSlot::with_storage(number, source, drive.ok_or(OpenError::Empty { dir: "bay".into() }))),
            )
        };
        let sets = disks.iter().map(|set| MemoryBay::start(set).into_iter().enumerate().map(wrap).collect()).collect();
        Hardware { path, sets, healers: Vec::new() }
    }

    fn opened(&self) -> Pool<OpenedStore> {
        let slots = self.sets.iter().map(|set| set.iter().map(|(_, slot)| slot.clone()).collect::<Vec<_>>());
        Pool { id: self.path.pool, sets: slots.map(|slots| OpenedStore { parity: slots.len() / 2, slots }).collect() }
    }

    fn healed_by(self, objects: &Objects) -> (u8, Hardware) {
        let healers = self.opened().sets.into_iter().map(|set| Healer::new(objects.clone(), set.slots, 0)).collect();
        (self.path.pool, Hardware { healers, ..self })
    }
}

impl Rig {
    pub async fn new(disks: Disks) -> Rig {
        let rig = Rig::start(&[(1, disks)].into(), Later::default());
        rig.objects.buckets.create_bucket(VERSIONED, Versioning::Enabled).await.unwrap();
        rig.objects.buckets.create_bucket(PLAIN, Versioning::Unversioned).await.unwrap();
        rig
    }

    pub fn start(disks: &BTreeMap<u8, Disks>, clock: Later) -> Rig {
        let pools: Vec<_> = disks.iter().map(|(id, disks)| Hardware::start(*id, disks)).collect();
        let objects = Objects::over_pools(
            pools.iter().map(Hardware::opened).collect(),
            Arc::new(clock.clone()),
            Origin::new("here"),
        );
        Rig { pools: pools.into_iter().map(|pool| pool.healed_by(&objects)).collect(), objects, clock }
    }

    /// Stops all disks at once, and returns what is left on them.
    pub fn cut_power(&self, loss: Loss) -> BTreeMap<u8, Disks> {
        let bays = || self.pools.values().flat_map(|pool| pool.sets.iter().flatten()).map(|(bay, _)| bay);
        // A disk that kept running could note that another one has synced more than is left of it.
        bays().for_each(|bay| bay.disk().set_fault(Some(std::io::ErrorKind::Other)));
        let cut = |(bay, _): &(Arc<MemoryBay>, _)| Arc::new(bay.disk().power_cut(loss));
        let of_pool = |pool: &Hardware| pool.sets.iter().map(|set| set.iter().map(cut).collect()).collect();
        let disks = self.pools.iter().map(|(id, pool)| (*id, of_pool(pool))).collect();
        bays().for_each(|bay| bay.replace(MemoryDisk::default()));
        disks
    }

    pub fn restart(&mut self, loss: Loss) {
        *self = Rig::start(&self.cut_power(loss), self.clock.clone());
    }

    pub fn attach(&mut self, id: u8, disks: &Disks) {
        let pool = Hardware::start(id, disks);
        self.objects.sets.attach_pool(pool.opened()).unwrap();
        self.pools.extend([pool.healed_by(&self.objects)]);
    }

    pub async fn add(&mut self, id: u8, sets: usize) {
        self.attach(id, &format(sets, 4));
        self.step().await.unwrap();
        assert!(self.in_state(PoolState::Active).contains(&id));
    }

    pub async fn step(&self) -> Result<(), Error> {
        Box::pin(PoolKeeper::new(self.objects.clone()).step()).await
    }

    pub async fn drain(&self, id: u8) {
        self.objects.pools.drain_pool(id).await.unwrap();
        self.step().await.unwrap();
        assert!(self.in_state(PoolState::Drained).contains(&id), "{:?}", self.obstacle());
    }

    pub fn obstacle(&self) -> Option<String> {
        self.objects.pools.statuses().into_iter().find_map(|pool| pool.drain?.waiting_for)
    }

    pub async fn remove(&mut self, id: u8) {
        self.objects.sets.remove_pool(id).await.unwrap();
        self.pools.remove(&id);
    }

    pub fn in_state(&self, state: PoolState) -> Vec<u8> {
        self.objects.pools.statuses().iter().filter(|pool| pool.state == state).map(|pool| pool.id).collect()
    }

    pub fn set_free(&self, pool: u8, bytes: Option<u64>) {
        self.pools[&pool].sets.iter().flatten().for_each(|(bay, _)| bay.disk().set_free(bytes));
        // This measures the space again.
        self.objects.pools.statuses();
    }

    fn healers(&self) -> impl Iterator<Item = &Healer> {
        self.pools.values().flat_map(|pool| &pool.healers)
    }

    pub async fn heal_once(&self) {
        for (set, healer) in self.pools.values().flat_map(|pool| pool.sets.iter().zip(&pool.healers)) {
            join_all(set.iter().map(|(_, slot)| healer.look_at(slot))).await;
        }
        join_all(self.healers().map(Healer::heal)).await;
    }

    /// Makes every drive complete, which also decides all interrupted writes.
    pub async fn heal(&self) {
        for _ in 0..20 {
            self.heal_once().await;
            if self.healers().all(Healer::is_done) {
                return;
            }
        }
        panic!("healing does not finish: {:?}", self.objects.redundancy.current());
    }

    pub async fn scrub(&self) {
        for (set, healer) in self.pools.values().flat_map(|pool| pool.sets.iter().zip(&pool.healers)) {
            for (_, slot) in set {
                let head = *slot.head().borrow();
                assert!(healer.scrub(slot, 0, head).await);
            }
        }
    }

    /// Drops all tombstones and stubs that may be dropped, and frees what nothing refers to.
    pub async fn collect(&self) {
        for _ in 0..3 {
            self.heal().await;
            for healer in self.healers() {
                healer.forget_after(Duration::ZERO, Duration::ZERO).await.unwrap();
            }
        }
        Collector::with_grace(self.objects.clone(), Duration::ZERO).collect().await.unwrap();
    }

    pub async fn put_with(&self, bucket: &str, key: &str, value: u64, put: NewObject) -> Result<Version, Error> {
        let put = NewObject { metadata: [("value".to_owned(), value.to_string())].into(), ..put };
        Ok(Box::pin(self.objects.operations.put(bucket, key, put, body(bytes_of(value)))).await?.version)
    }

    pub async fn put(&self, bucket: &str, key: &str, value: u64) -> Version {
        self.put_with(bucket, key, value, NewObject::default()).await.unwrap()
    }

    pub async fn delete(&self, bucket: &str, key: &str, id: Option<VersionId>) -> Result<(), Error> {
        Box::pin(self.objects.operations.delete(bucket, key, id, Default::default(), false)).await.map(drop)
    }

    pub async fn read(&self, bucket: &str, key: &str, id: Option<VersionId>) -> Result<(Version, Vec<u8>), Error> {
        let opened = Box::pin(self.objects.reader.open(bucket, key, id)).await?;
        let size = opened.version().birth.as_ref().unwrap().size_bytes;
        let read: Vec<Bytes> = opened.read(0..size).try_collect().await.unwrap();
        Ok((opened.version().clone(), read.concat()))
    }

    /// Returns the value of an object after checking its data, or `None` if there is no object.
    pub async fn get(&self, bucket: &str, key: &str, id: Option<VersionId>) -> Result<Option<u64>, Error> {
        let (version, bytes) = match self.read(bucket, key, id).await {
            Err(Error::NoSuchKey | Error::NoSuchVersion | Error::DeleteMarker { .. }) => return Ok(None),
            read => read?,
        };
        assert!(Some(bytes) == value_of(&version).map(bytes_of), "{key} has wrong data");
        Ok(value_of(&version))
    }

    pub async fn list(&self, bucket: &str, versions: bool, limit: usize) -> Result<Vec<Version>, Error> {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let page = Box::pin(
                self.objects.reader.list(bucket, ListQuery { versions, limit, after, ..ListQuery::default() }),
            )
            .await?;
            found.extend(page.entries.into_iter().map(|entry| entry.version));
            let Some(next) = page.next else { return Ok(found) };
            after = Some(next);
        }
    }

    /// Returns each live version of a key with the pool that has it, as the drives tell after healing.
    pub async fn homes(&self, bucket: &str, key: &str) -> Vec<(VersionId, u8)> {
        self.objects.sets.settle().await;
        let (bucket, mut homes) = (self.objects.buckets.bucket_to_read(bucket).await.unwrap().id, Vec::new());
        for set in self.objects.pools.statuses().into_iter().flat_map(|pool| pool.sets) {
            let mut records = set.drives[0].read_key(bucket, key).await.unwrap().records;
            records.sort_by_key(|record| record.ballot);
            let newest: BTreeMap<_, _> =
                records.iter().filter(|r| r.acked).map(|r| (r.id(), r.version.is_live())).collect();
            homes.extend(newest.into_iter().filter(|(_, is_live)| *is_live).map(|(id, _)| (id, set.id.pool)));
        }
        homes.sort();
        homes
    }
}

/// A value whose shards are files.
pub const LARGE: u64 = 63;

pub fn bytes_of(value: u64) -> Vec<u8> {
    value.to_le_bytes().repeat(if value % 64 == LARGE { 300_000 } else { [0, 1, 40, 3_000][value as usize % 4] })
}

pub fn value_of(version: &Version) -> Option<u64> {
    version.birth.as_ref()?.metadata.get("value")?.parse().ok()
}

pub fn body(bytes: Vec<u8>) -> Body {
    futures::stream::iter([Ok(bytes.into())]).boxed()
}

/// Runs a test on this thread, where a bug may have been injected.
pub fn block_on(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(DEADLINE, Box::pin(test)).await.expect("the test ends") });
}

/// Whether a test fails with an injected bug.
#[cfg(debug_assertions)]
pub fn finds(bug: storage_drive::planted::Planted, test: impl FnOnce() + Send + 'static) -> bool {
    let run = move || {
        storage_drive::planted::plant(Some(bug));
        test();
    };
    std::thread::spawn(run).join().is_err()
}
