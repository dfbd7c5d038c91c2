//! Randomized simulation that tests the store's verdict on the safety of its data. Drives lag, hang, slow down, rot and
//! are replaced faster than they can be healed, so data may really be lost here.
//!
//! It checks these invariants:
//!
//! - Whenever the store reports that N more drives may fail, removing N loses no acknowledged version.
//! - Once everything is healed, the lost versions that the store lists are exactly those that cannot be read.
//! - Once those are deleted, the store reports full redundancy.
use super::{BUCKET, DEADLINE, Dice, bytes_of, seeds};
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_drive::disk::Disk;
use storage_drive::interface::DriveMirror;
use storage_drive::{Drive, DriveSlot};
use storage_model::quorum::Quorum;
use storage_model::version::{Origin, VersionId};
use storage_object::{Body, Collector, Conditions, Error, Healer, NewObject, Objects, PartRef, Versioning, Watchdog};
use storage_test_support::memory::{Loss, MemoryBay, MemoryDisk};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// How long an operation may wait for sick drives before its client gives up.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(300);
/// The value of an object whose shards are files, as are those of every 16th value after it.
pub(super) const LARGE: u64 = 7;
/// The unit of the drives' deadlines.
const TICK: Duration = Duration::from_millis(5);

/// A store with its disks.
pub(super) struct Store {
    pub(super) bays: Vec<Arc<MemoryBay>>,
    pub(super) slots: Vec<Arc<DriveSlot>>,
    pub(super) objects: Objects,
    pub(super) healer: Healer,
}

pub(super) fn body(value: u64) -> Body {
    futures::stream::iter([Ok(bytes_of(value).into())]).boxed()
}

/// Returns the names of the shard files on a disk.
pub(super) fn shard_files(disk: &MemoryDisk) -> Vec<String> {
    let below = |folder: String| disk.list(&folder).unwrap().into_iter().map(move |name| format!("{folder}/{name}"));
    below("data".into()).flat_map(below).collect()
}

impl Store {
    pub(super) fn start(disks: &[Arc<MemoryDisk>], parity: usize) -> Store {
        let (bays, slots): (Vec<_>, Vec<_>) = MemoryBay::start(disks).into_iter().unzip();
        let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
        let objects = Objects::new(drives, parity, Arc::new(SystemClock), Origin::new("here"));
        let healer = Healer::new(objects.clone(), slots.clone(), 0);
        Store { bays, slots, objects, healer }
    }

    /// Ends the process, and returns its disks.
    pub(super) fn kill(self, loss: Loss) -> Vec<Arc<MemoryDisk>> {
        let disks = self.bays.iter().map(|bay| Arc::new(bay.disk().power_cut(loss))).collect();
        (0..self.bays.len()).for_each(|slot| self.replace(slot, MemoryDisk::default()));
        disks
    }

    fn replace(&self, slot: usize, disk: MemoryDisk) {
        // The threads that wait for a hung disk must end.
        self.bays[slot].release();
        self.bays[slot].replace(disk);
    }

    /// Takes a drive offline with its data intact. It returns at the next [`Store::open_drives`].
    pub(super) fn unplug(&self, slot: usize) {
        self.replace(slot, self.bays[slot].disk().power_cut(Loss::None));
    }

    pub(super) async fn open_drives(&self) {
        for slot in &self.slots {
            self.healer.look_at(slot).await;
        }
    }

    pub(super) async fn heal_all(&self) {
        let healed = async {
            loop {
                self.open_drives().await;
                self.healer.heal().await;
                let is_repaired = self.healer.repair().await.is_ok();
                if is_repaired && self.healer.is_done() {
                    return;
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        assert!(
            timeout(DEADLINE, healed).await.is_ok(),
            "healing does not end: {:?}",
            self.objects.redundancy.current()
        );
    }

    pub(super) async fn read(&self, key: &str, id: VersionId) -> Result<Vec<u8>, String> {
        let opened = self.objects.reader.open(BUCKET, key, Some(id)).await.map_err(|error| error.to_string())?;
        let size = opened.version().birth.as_ref().expect("it was written").size_bytes;
        let read: Result<Vec<_>, _> = opened.read(0..size).try_collect().await;
        read.map(|chunks| chunks.concat()).map_err(|error| error.to_string())
    }

    /// Returns the lost versions of the bucket, read in small pages.
    pub(super) async fn lost(&self) -> BTreeSet<(String, VersionId)> {
        let (mut lost, mut after) = (BTreeSet::new(), None);
        loop {
            let page = self.objects.damage.lost_versions(after.as_deref(), 2).await.expect("a read quorum");
            let versions = page.versions.into_iter().filter(|version| version.bucket == BUCKET);
            lost.extend(versions.map(|version| (version.key, version.version)));
            after = page.next;
            if after.is_none() {
                return lost;
            }
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.bays.iter().for_each(|bay| bay.release());
    }
}

struct World {
    dice: Dice,
    quorum: Quorum,
    store: Store,
    /// Runs only while drives are sick, because its short deadlines could hit healthy drives on a busy machine.
    watchdog: Option<AbortOnDropHandle<()>>,
    /// The value of each acknowledged version.
    versions: BTreeMap<(String, VersionId), u64>,
    /// Uploads with one part each, which become versions without their data being written again.
    uploads: Vec<(String, PartRef, u64)>,
    writes: u64,
    /// The slots, ordered by when a fault last hit them.
    by_last_fault: Vec<usize>,
    /// How often the store reported each number, and the check confirmed it.
    confirmed: BTreeMap<u32, usize>,
}

fn key_of(value: u64) -> String {
    format!("key-{}", value % 7)
}

impl World {
    async fn new(seed: u64) -> World {
        let mut dice = Dice(seed);
        let (drives, parity) = [(4, 2), (8, 4), (6, 3), (6, 2)][dice.roll(4)];
        let store = Store::start(&MemoryBay::format(drives, parity), parity.into());
        store.objects.buckets.create_bucket(BUCKET, Versioning::Enabled).await.expect("a write quorum");
        store.heal_all().await;
        let quorum = Quorum { n: drives.into(), k: usize::from(drives - parity) };
        let (watchdog, versions, uploads, writes, confirmed) = Default::default();
        let by_last_fault = (0..quorum.n).collect();
        World { dice, quorum, store, watchdog, versions, uploads, writes, by_last_fault, confirmed }
    }

    fn parity(&self) -> usize {
        self.quorum.n - self.quorum.k
    }

    fn is_online(&self, slot: usize) -> bool {
        self.store.slots[slot].health().offline.is_none()
    }

    /// Chooses the drive for a fault, unless fewer than `keep` drives would still vote.
    fn victim(&mut self, keep: usize) -> Option<usize> {
        let slot = self.dice.roll(self.quorum.n);
        if (0..self.quorum.n).filter(|other| *other != slot && self.is_online(*other)).count() < keep {
            return None;
        }
        self.by_last_fault.retain(|other| *other != slot);
        self.by_last_fault.push(slot);
        Some(slot)
    }

    /// Makes a drive hang, freeze or slow down, and writes beside it.
    async fn sicken(&mut self) {
        // Opening a drive has no deadline of its own, so only running drives are made sick.
        let Some(slot) = self.victim(self.quorum.write()).filter(|slot| self.is_online(*slot)) else { return };
        let watchdog = Watchdog::new(self.store.slots.clone(), self.parity()).with_tick(TICK);
        self.watchdog.get_or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(watchdog.run())));
        match self.dice.roll(3) {
            0 => self.store.bays[slot].hang(),
            1 => self.store.bays[slot].freeze(),
            _ => self.store.bays[slot].slow_down(TICK * 2),
        }
        self.put().await;
        self.check_verdict().await;
        // Some drives stay sick. The others return having missed a write.
        if self.dice.roll(2) == 0 {
            let goes_offline = async {
                while self.is_online(slot) {
                    sleep(TICK).await;
                }
            };
            drop(timeout(CLIENT_TIMEOUT, goes_offline).await);
            self.put().await;
            self.recover().await;
            self.check_verdict().await;
        }
    }

    /// Lets all sick drives respond again, and waits until the store has taken them back.
    async fn recover(&mut self) {
        self.store.bays.iter().for_each(|bay| bay.release());
        let is_sick = |slot: &Arc<DriveSlot>| {
            slot.watched().is_some_and(|drive| drive.monitor().is_hung() && drive.inner().health().offline.is_none())
        };
        let recovered = async {
            while self.store.slots.iter().any(is_sick) {
                sleep(TICK).await;
            }
        };
        assert!(timeout(DEADLINE, recovered).await.is_ok(), "a drive that responds stays offline");
        self.watchdog = None;
    }

    async fn heal_all(&mut self) {
        self.recover().await;
        self.store.heal_all().await;
    }

    async fn put(&mut self) {
        self.writes += 1;
        let (value, key) = (self.writes, key_of(self.writes));
        let put = self.store.objects.operations.put(BUCKET, &key, NewObject::default(), body(value));
        if let Ok(Ok(written)) = timeout(CLIENT_TIMEOUT, put).await {
            self.versions.insert((key, written.version.id), value);
        }
    }

    async fn begin_upload(&mut self) {
        self.writes += 1;
        let (value, key, objects) = (self.writes, key_of(self.writes), &self.store.objects);
        let upload = async {
            let id = objects.operations.create_upload(BUCKET, &key, NewObject::default(), None, None).await?.id;
            let part = objects.operations.upload_part(BUCKET, &key, &id, 1, Default::default(), body(value)).await?;
            Ok::<_, Error>((id, PartRef { number: 1, etag: part.etag, checksums: BTreeMap::new() }, value))
        };
        self.uploads.extend(timeout(CLIENT_TIMEOUT, upload).await.ok().and_then(Result::ok));
    }

    async fn complete_upload(&mut self) {
        let Some((id, part, value)) = self.uploads.pop() else { return };
        let (key, objects) = (key_of(value), &self.store.objects);
        let complete =
            objects.operations.complete_upload(BUCKET, &key, &id, vec![part], BTreeMap::new(), Conditions::default());
        if let Ok(Ok(written)) = timeout(CLIENT_TIMEOUT, complete).await {
            self.versions.insert((key, written.version.id), value);
        }
    }

    /// Damages the shard files of some drives. The store cannot know of that before it reads them, so they are scrubbed.
    async fn rot(&mut self) {
        self.heal_all().await;
        // Only large objects have shard files.
        self.writes = self.writes.next_multiple_of(16) + LARGE - 1;
        self.put().await;
        self.store.heal_all().await;
        let (is_deleted, offset) = (self.dice.roll(2) == 0, self.dice.roll(40_000) as u64);
        let victims: BTreeSet<_> = (0..=self.dice.roll(self.quorum.n + 2)).filter_map(|_| self.victim(0)).collect();
        for disk in victims.iter().map(|slot| self.store.bays[*slot].disk()) {
            for name in shard_files(&disk) {
                if is_deleted { disk.remove(&name).unwrap() } else { disk.flip(&name, offset) }
            }
        }
        for slot in victims.into_iter().map(|slot| &self.store.slots[slot]) {
            let head = *slot.head().borrow();
            assert!(self.store.healer.scrub(slot, 0, head).await, "drive {} is not scrubbed", slot.slot());
        }
    }

    async fn restart(mut self) -> World {
        // The drives record only every few seconds which incarnation is in each slot.
        self.store.open_drives().await;
        let (loss, parity) = ([Loss::All, Loss::None][self.dice.roll(2)], self.parity());
        (self.store, self.watchdog) = (Store::start(&self.store.kill(loss), parity), None);
        self.check_verdict().await;
        self
    }

    async fn step(mut self) -> World {
        let (read, write) = (self.quorum.read(), self.quorum.write());
        match self.dice.roll(27) {
            0..=7 => self.put().await,
            8 => self.begin_upload().await,
            9 => self.complete_upload().await,
            10..=12 => self.victim(write).into_iter().for_each(|slot| self.store.unplug(slot)),
            13..=14 => self.victim(read).into_iter().for_each(|slot| self.store.replace(slot, Default::default())),
            15..=16 => self.store.open_drives().await,
            17 if self.dice.roll(2) == 0 => {
                // The drive that misses this write is back at the next start.
                self.heal_all().await;
                self.victim(write).into_iter().for_each(|slot| self.store.unplug(slot));
                self.put().await;
                return self.restart().await;
            }
            17 => return self.restart().await,
            18 if self.dice.roll(2) == 0 => {
                self.rot().await;
                self = self.restart().await;
                self.heal_all().await;
                self.check_verdict().await;
            }
            18 => self.heal_all().await,
            19 => drop(timeout(CLIENT_TIMEOUT, self.store.healer.repair()).await),
            20 if self.dice.roll(2) == 0 => {
                self.heal_all().await;
                self.sicken().await;
            }
            20..=21 => self.sicken().await,
            22 => self.recover().await,
            // Healing may be cut off anywhere.
            _ => drop(timeout(Duration::from_millis(1 << self.dice.roll(10)), self.store.healer.heal()).await),
        }
        self
    }

    /// Starts a second store on copies of the disks, without as many as the store says that it can lose.
    async fn check_verdict(&mut self) {
        let redundancy = self.store.objects.redundancy.redundancy_apart_from(Duration::ZERO);
        let Some(tolerated) = redundancy.tolerated_failures.filter(|_| redundancy.lost_versions == 0) else { return };
        // The drives that had no fault for the longest time are the most likely to be needed.
        let online = self.by_last_fault.iter().copied().filter(|slot| self.is_online(*slot));
        let kept: Vec<usize> = online.skip(tolerated as usize).collect();
        let copy = |slot: usize| match kept.contains(&slot) {
            true => Arc::new(self.store.bays[slot].disk().power_cut(Loss::All)),
            false => Arc::default(),
        };
        let rest = Store::start(&(0..self.quorum.n).map(copy).collect::<Vec<_>>(), self.parity());
        // A power cut can lose the flag of a write. Such a write is decided once every slot has a drive.
        rest.open_drives().await;
        for ((key, id), value) in &self.versions {
            let read = rest.read(key, *id).await;
            let length = read.as_ref().map(Vec::len);
            assert!(read == Ok(bytes_of(*value)), "version {value} from drives {kept:?}: {length:?}; {redundancy:?}");
        }
        rest.kill(Loss::All);
        *self.confirmed.entry(tolerated).or_default() += 1;
    }

    async fn finish(mut self) -> BTreeMap<u32, usize> {
        self.heal_all().await;
        let listed = self.store.lost().await;
        for (version @ (key, id), value) in &self.versions {
            let is_readable = self.store.read(key, *id).await == Ok(bytes_of(*value));
            assert_ne!(is_readable, listed.contains(version), "version {value} is readable and listed, or neither");
        }
        for version @ (key, id) in &listed {
            self.store.objects.operations.delete(BUCKET, key, Some(*id), Conditions::default(), false).await.unwrap();
            self.versions.remove(version);
        }
        let collector = Collector::new(self.store.objects.clone());
        for upload in self.store.objects.operations.uploads(BUCKET, "").await.unwrap() {
            _ = self.store.objects.operations.abort_upload(BUCKET, &upload.key, &upload.id).await;
        }
        collector.clean().await.unwrap();
        self.store.heal_all().await;
        self.store.heal_all().await;
        let redundancy = self.store.objects.redundancy.current();
        assert!(redundancy.is_full(), "{redundancy:?}: {:?}", self.store.objects.damage.lost_versions(None, 10).await);
        self.check_verdict().await;
        self.confirmed
    }
}

/// Runs one world, and returns how often each verdict was confirmed. It panics if something is wrong.
pub(super) fn run(seed: u64) -> BTreeMap<u32, usize> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let mut world = World::new(seed).await;
        for _ in 0..45 {
            world = world.step().await;
            if world.dice.roll(4) == 0 {
                world.check_verdict().await;
            }
        }
        world.finish().await
    })
}

#[test]
#[ignore = "slow"]
fn as_many_drives_as_the_store_reports_may_fail() {
    let mut confirmed = BTreeMap::<u32, usize>::new();
    for seed in seeds() {
        println!("seed {seed}");
        run(seed).into_iter().for_each(|(number, count)| *confirmed.entry(number).or_default() += count);
    }
    println!("confirmed verdicts: {confirmed:?}");
    assert!(seeds().count() < 20 || (0..=2).all(|number| confirmed.contains_key(&number)), "{confirmed:?}");
}
