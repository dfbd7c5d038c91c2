//! Randomized simulation of a store whose disks lose power, are pulled, are replaced, or are restored from old copies.
//! Meanwhile clients read and write, and healing and garbage collection run. A seed reproduces each run, apart from
//! thread timing.
//!
//! It checks these invariants:
//!
//! - An acknowledged object is read back intact, even when only a read quorum of drives remains.
//! - A deleted version stays deleted.
//! - A read never returns an older value than an earlier read did.
//! - The change feed delivers every change.
//!
//! `redundancy` tests what the store reports about its own safety, and `repair` has particular cases of damage.
mod redundancy;
mod repair;

use crate::tier::{Later, MOVE_ALL, MemoryTier};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_test_support::Dice;

use storage_core::feed::Cursor;
use storage_drive::disk::Disk;
use storage_drive::interface::{DriveMirror, DriveRequests};
use storage_drive::{Drive, DriveSlot};
use storage_model::version::{Origin, Version, VersionId};
use storage_object::{
    Applied, Collector, Conditions, DocumentKind, Error, Expirer, Healer, ListQuery, NewObject, Objects, TierKeeper,
    Versioning,
};
use storage_test_support::memory::{Loss, MemoryBay, MemoryDisk};
use tokio::time::timeout;

const BUCKET: &str = "box";
const KEYS: [&str; 5] = ["a", "b", "c", "d/e", "d/f"];
/// Longest time to wait for something that must happen.
const DEADLINE: Duration = Duration::from_mins(1);

/// What a key may hold, as far as its clients know. A value is the number of its PUT; `None`: the key is deleted.
type Possible = BTreeSet<Option<u64>>;

/// What clients know of the bucket.
#[derive(Default)]
struct Known {
    latest: BTreeMap<&'static str, Possible>,
    /// Values whose clients went away before they were answered. They may appear as long as nothing newer is acked.
    cut_off: BTreeMap<&'static str, BTreeSet<u64>>,
    /// Acked versions that nobody deleted.
    versions: BTreeMap<(&'static str, VersionId), u64>,
    /// Versions permanently deleted.
    purged: BTreeSet<(&'static str, VersionId)>,
    writes: u64,
    /// Values that the change feed has shown, by their sizes and keys.
    followed: BTreeSet<VersionId>,
}

/// What one of several clients does.
#[derive(Clone, Copy)]
enum Act {
    Put(&'static str, u64),
    Tag(&'static str, VersionId),
    Purge(&'static str, VersionId),
    Heal,
}

struct World {
    dice: Dice,
    bays: Vec<Arc<MemoryBay>>,
    slots: Vec<Arc<DriveSlot>>,
    objects: Objects,
    healer: Healer,
    collector: Collector,
    known: Known,
    cursor: Option<Cursor>,
    /// Older copies of disks, by slot.
    copies: Vec<Option<MemoryDisk>>,
    /// The slot that may lack something since all drives were last whole.
    spoiled: Option<usize>,
    /// Bits were flipped on a disk since all were last read.
    has_rotten: bool,
    parity: usize,
    outside: Outside,
}

/// What outlives the processes of a world.
#[derive(Default)]
struct Outside {
    clock: Later,
    tier: Arc<MemoryTier>,
    /// Days pass, bytes move to the tier, and the bucket counts as replicated, so its tombstones are packed.
    ages: bool,
}

fn bytes_of(value: u64) -> Vec<u8> {
    let len = match value % 16 {
        7 => 4_300_000, // too large for the log: its shards are files
        _ => [5, 300, 3_000, 150_000][value as usize % 4],
    };
    value.to_le_bytes().iter().copied().cycle().take(len).collect()
}

impl World {
    async fn new(seed: u64) -> World {
        let mut dice = Dice(seed);
        let (drives, parity) = [(4, 2), (8, 4), (6, 3), (3, 1)][dice.roll(4)];
        let world = World::start(dice, &MemoryBay::format(drives, parity), parity.into(), Outside::default());
        world.objects.buckets.create_bucket(BUCKET, Versioning::Enabled).await.expect("a write quorum");
        world
    }

    fn start(dice: Dice, disks: &[Arc<MemoryDisk>], parity: usize, outside: Outside) -> World {
        let (bays, slots): (Vec<_>, Vec<_>) = MemoryBay::start(disks).into_iter().unzip();
        let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
        let objects = Objects::new(drives, parity, Arc::new(outside.clock.clone()), Origin::new("here"));
        outside.tier.serve(&objects);
        let healer = Healer::new(objects.clone(), slots.clone(), 0);
        let collector = Collector::with_grace(objects.clone(), Duration::ZERO);
        let copies = slots.iter().map(|_| None).collect();
        let (known, cursor, spoiled, has_rotten) = Default::default();
        World {
            dice,
            bays,
            slots,
            objects,
            healer,
            collector,
            known,
            cursor,
            copies,
            spoiled,
            has_rotten,
            parity,
            outside,
        }
    }

    /// Cuts the power of all drives and starts a new process. Superblocks say only every few seconds how far the logs of
    /// the other drives are, so a disk that was swapped just before is looked at first.
    async fn restart(self) -> World {
        self.look().await;
        let World { mut dice, bays, known, cursor, copies, spoiled, has_rotten, parity, outside, .. } = self;
        let loss = match dice.roll(3) {
            0 => Loss::All,
            1 => Loss::None,
            _ => Loss::Torn { sector_bytes: 512, seed: dice.roll(1 << 20) as u64 },
        };
        let cut = |bay: &Arc<MemoryBay>| {
            let disk = Arc::new(bay.disk().power_cut(loss));
            bay.replace(MemoryDisk::default()); // the former process writes nowhere any more
            disk
        };
        let disks: Vec<_> = bays.iter().map(cut).collect();
        World { known, cursor, copies, spoiled, has_rotten, ..World::start(dice, &disks, parity, outside) }
    }

    async fn put(&mut self) {
        let key = KEYS[self.dice.roll(KEYS.len())];
        self.known.writes += 1;
        let value = self.known.writes;
        let body = futures::stream::iter([Ok(bytes_of(value).into())]).boxed();
        let put = self.objects.operations.put(BUCKET, key, NewObject::default(), body).await;
        let possible = self.known.latest.entry(key).or_insert_with(|| [None].into());
        match put {
            Ok(written) => {
                *possible = [Some(value)].into();
                self.known.cut_off.remove(key);
                self.known.versions.insert((key, written.version.id), value);
            }
            Err(Error::Unavailable(_)) => drop(possible.insert(Some(value))),
            Err(err) => panic!("PUT {key}: {err}"),
        }
    }

    /// Several clients write at the same time, mostly the same key and version. Some go away before they are answered.
    async fn crowd(&mut self) {
        let key = KEYS[self.dice.roll(KEYS.len())];
        let old = self.old_versions();
        let old = (!old.is_empty()).then(|| old[self.dice.roll(old.len())]);
        let before = self.known.writes;
        let acts: Vec<_> = (0..2 + self.dice.roll(5))
            .map(|_| {
                let act = match (self.dice.roll(8), old) {
                    (0..=2, Some((key, id))) => Act::Tag(key, id),
                    (3, Some((key, id))) => Act::Purge(key, id),
                    (4, _) => Act::Heal,
                    _ => {
                        self.known.writes += 1;
                        Act::Put(key, self.known.writes)
                    }
                };
                let patience = match self.dice.roll(3) {
                    0 => Duration::from_micros(1 << self.dice.roll(14)),
                    _ => DEADLINE,
                };
                (act, patience)
            })
            .collect();
        let done = acts.iter().map(async |(act, patience)| timeout(*patience, self.act(*act)).await.ok().flatten());
        let done = join_all(done).await;
        for ((act, _), done) in acts.into_iter().zip(done) {
            match (act, done) {
                (Act::Put(key, value), Some(id)) => drop(self.known.versions.insert((key, id), value)),
                (Act::Put(key, value), None) => drop(self.known.cut_off.entry(key).or_default().insert(value)),
                (Act::Purge(key, id), done) => {
                    self.known.versions.remove(&(key, id));
                    self.known.purged.extend(done.map(|id| (key, id)));
                }
                (Act::Tag(..) | Act::Heal, _) => {}
            }
        }
        // Any of those that were acked may be the latest.
        let acked = self.known.versions.iter().filter(|((at, _), value)| *at == key && **value > before);
        let acked: Possible = acked.map(|(_, value)| Some(*value)).collect();
        if !acked.is_empty() {
            self.known.latest.insert(key, acked);
        }
    }

    /// Returns the version that was written or deleted; `None`: perhaps nothing was done.
    async fn act(&self, act: Act) -> Option<VersionId> {
        let done = match act {
            Act::Put(key, value) => {
                let body = futures::stream::iter([Ok(bytes_of(value).into())]).boxed();
                let put = self.objects.operations.put(BUCKET, key, NewObject::default(), body).await;
                put.map(|written| written.version.id)
            }
            Act::Tag(key, id) => self.objects.operations.set_tags(BUCKET, key, Some(id), BTreeMap::new(), None).await,
            Act::Purge(key, id) => {
                let purged = self.objects.operations.delete(BUCKET, key, Some(id), Conditions::default(), false).await;
                purged.map(|_| id)
            }
            Act::Heal => {
                self.healer.heal().await;
                return None;
            }
        };
        match done {
            Ok(id) => Some(id),
            Err(Error::Unavailable(_) | Error::NoSuchVersion) => None,
            Err(err) => panic!("one of several clients: {err}"),
        }
    }

    async fn delete(&mut self) {
        let key = KEYS[self.dice.roll(KEYS.len())];
        let possible = self.known.latest.entry(key).or_insert_with(|| [None].into());
        match self.objects.operations.delete(BUCKET, key, None, Conditions::default(), false).await {
            Ok(_) => {
                *possible = [None].into();
                self.known.cut_off.remove(key);
            }
            Err(Error::Unavailable(_)) => drop(possible.insert(None)),
            Err(err) => panic!("DELETE {key}: {err}"),
        }
    }

    /// Acked versions that are not the latest of their keys.
    fn old_versions(&self) -> Vec<(&'static str, VersionId)> {
        let is_old = |(key, _): &(&str, _), value: &u64| !self.known.latest[key].contains(&Some(*value));
        self.known.versions.iter().filter(|(at, value)| is_old(at, value)).map(|(at, _)| *at).collect()
    }

    /// Deletes a version for good that is not the latest of its key.
    async fn purge(&mut self) {
        let old = self.old_versions();
        if old.is_empty() {
            return;
        }
        let (key, id) = old[self.dice.roll(old.len())];
        match self.objects.operations.delete(BUCKET, key, Some(id), Conditions::default(), false).await {
            Ok(_) => drop(self.known.purged.insert((key, id))),
            Err(Error::Unavailable(_)) => {} // it may be there or not
            Err(err) => panic!("DELETE {key} {id}: {err}"),
        }
        self.known.versions.remove(&(key, id));
    }

    /// The bytes of a version, or of the latest one.
    ///
    /// # Errors
    /// Why it cannot be read now.
    async fn read(&self, key: &str, version: Option<VersionId>) -> Result<Option<Vec<u8>>, String> {
        let opened = match self.objects.reader.open(BUCKET, key, version).await {
            Ok(opened) => opened,
            Err(Error::NoSuchKey | Error::NoSuchVersion | Error::DeleteMarker { .. }) => return Ok(None),
            Err(Error::Unavailable(why)) => return Err(why.to_string()),
            Err(err) => panic!("GET {key}: {err}"),
        };
        let size = opened.version().birth.as_ref().expect("it was written").size_bytes;
        let read: Result<Vec<_>, _> = opened.read(0..size).try_collect().await;
        read.map(|chunks| Some(chunks.concat())).map_err(|err| err.to_string())
    }

    async fn get(&mut self) {
        let key = KEYS[self.dice.roll(KEYS.len())];
        let Ok(read) = self.read(key, None).await else { return };
        let possible = self.known.latest.entry(key).or_insert_with(|| [None].into());
        let cut_off = self.known.cut_off.get(key).into_iter().flatten().map(|value| Some(*value));
        let found = possible.iter().copied().chain(cut_off).find(|value| value.map(bytes_of) == read);
        let len = read.as_ref().map(Vec::len);
        let value = found.unwrap_or_else(|| panic!("{key} may hold {possible:?}, but {len:?} bytes were read"));
        *possible = [value].into();
    }

    async fn follow(&mut self) {
        match timeout(Duration::from_millis(50), self.objects.feed.changes(BUCKET, self.cursor.as_ref(), 20)).await {
            Ok(Ok(batch)) => {
                self.known.followed.extend(batch.events.iter().map(|event| event.version.id));
                self.cursor = Some(batch.cursor);
            }
            Ok(Err(Error::Unavailable(_))) | Err(_) => {}
            // All drives that it knew were replaced since. A consumer compares everything then.
            Ok(Err(Error::Expired)) => self.cursor = None,
            Ok(Err(err)) => panic!("the feed: {err}"),
        }
    }

    /// Something happens to one disk. Only one drive may lack something at a time, unless all were whole.
    fn spoil(&mut self) {
        let slot = self.spoiled.unwrap_or_else(|| self.dice.roll(self.slots.len()));
        self.spoiled = Some(slot);
        match self.dice.roll(4) {
            3 => self.rot(slot),
            how => self.spoil_disk(slot, how),
        }
    }

    /// Flips a bit in a shard of a running drive.
    fn rot(&mut self, slot: usize) {
        let disk = self.bays[slot].disk();
        let below =
            |folder: String| disk.list(&folder).unwrap().into_iter().map(move |name| format!("{folder}/{name}"));
        let shards: Vec<_> = below("data".into()).flat_map(below).collect();
        if !shards.is_empty() {
            disk.flip(&shards[self.dice.roll(shards.len())], self.dice.roll(40_000) as u64);
            self.has_rotten = true;
        }
    }

    fn spoil_disk(&mut self, slot: usize, how: usize) {
        let disk = match how {
            0 => MemoryDisk::default(),
            1 => self.copies[slot].take().unwrap_or_default(),
            _ => {
                let disk = self.bays[slot].disk().power_cut(Loss::None);
                disk.flip("log/00000001.seg", 100 + self.dice.roll(5_000) as u64);
                // Its index goes too, so that the start reads the damage. Otherwise only the scrubber would, much later.
                disk.list("index").unwrap().iter().for_each(|file| disk.remove(&format!("index/{file}")).unwrap());
                disk
            }
        };
        self.bays[slot].replace(disk);
    }

    /// Half of the drives are lost at once. Everything they held must be on the others.
    async fn lose_many(&mut self) {
        self.until_whole().await;
        let (first, how) = (self.dice.roll(self.slots.len()), self.dice.roll(3));
        for at in 0..self.parity {
            self.spoil_disk((first + at) % self.slots.len(), how);
        }
        self.check_versions("after a loss of as many drives as there is parity").await;
        self.look().await;
        self.check_versions("when other drives are in their place").await;
        self.until_whole().await;
    }

    async fn look(&self) {
        for slot in &self.slots {
            self.healer.look_at(slot).await;
        }
    }

    async fn until_whole(&mut self) {
        let healed = async {
            loop {
                self.look().await;
                self.healer.heal().await;
                if self.healer.is_done() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let done = timeout(DEADLINE, healed).await.is_ok();
        let reasons: Vec<_> = self.slots.iter().map(|slot| slot.health().offline).collect();
        assert!(done, "the drives are not whole: {reasons:?}");
        if std::mem::take(&mut self.has_rotten) {
            for slot in &self.slots {
                let head = *slot.head().borrow();
                assert!(self.healer.scrub(slot, 0, head).await, "drive {} is not read", slot.slot());
            }
        }
        self.spoiled = None;
    }

    async fn begin_to_age(&mut self) {
        self.outside.ages = true;
        let rules = format!("<LifecycleConfiguration>{MOVE_ALL}</LifecycleConfiguration>");
        self.objects.buckets.set_bucket_document(BUCKET, DocumentKind::Lifecycle, Some(rules)).await.unwrap();
        self.objects.feed.register(BUCKET, "a former peer", false).await.unwrap();
        self.objects.feed.deregister(BUCKET, "a former peer").await.unwrap();
    }

    /// A day passes: bytes move to the tier, come back from it and are deleted there. That may be cut off anywhere.
    async fn age(&mut self) {
        self.outside.clock.0.fetch_add(1, Relaxed);
        let (key, patience) = (KEYS[self.dice.roll(KEYS.len())], Duration::from_micros(200 << self.dice.roll(14)));
        let keeper = TierKeeper::new(self.objects.clone());
        let restore = async {
            if let Ok(Some(cold)) = self.objects.reader.open(BUCKET, key, None).await.map(|opened| opened.cold) {
                drop(self.objects.tiers.restore(&cold, 1).await);
            }
            keeper.restore().await
        };
        let expirer = Expirer::new(self.objects.clone());
        drop(timeout(patience, async { tokio::join!(expirer.take_turns(DEADLINE), keeper.sweep(), restore) }).await);
    }

    /// A peer that missed the deletes sends those versions again.
    async fn check_stale_peer(&self) {
        for (key, id) in &self.known.purged {
            let tombstone = self.objects.reader.stat(BUCKET, key, *id).await.unwrap().expect("a tombstone");
            let stale = Version { birth: tombstone.birth, ..Version::blank(key, *id) };
            assert_eq!(self.objects.replicas.apply(BUCKET, stale, None, None).await.unwrap(), Applied::Superseded);
        }
    }

    async fn step(&mut self) {
        if self.outside.ages && self.dice.roll(6) == 0 {
            self.age().await;
        }
        match self.dice.roll(26) {
            0..=6 => self.put().await,
            7 => self.delete().await,
            8..=9 => self.purge().await,
            10..=13 => self.get().await,
            14..=15 => self.follow().await,
            16 => self.copies = self.bays.iter().map(|bay| Some(bay.disk().power_cut(Loss::All))).collect(),
            17 => self.spoil(),
            18 => self.look().await,
            // A drive that is away, or is pulled meanwhile, is left out.
            22..=23 => self.crowd().await,
            20..=21 => drop(self.collector.collect().await),
            24..=25 => drop(timeout(Duration::from_secs(1), self.forget()).await),
            _ => {
                // It may be cut off anywhere.
                let patience = Duration::from_millis(1 << self.dice.roll(10));
                let is_healed = timeout(patience, self.healer.heal()).await.is_ok() && self.healer.is_done();
                if is_healed && !self.has_rotten {
                    self.spoiled = None;
                }
            }
        }
    }

    /// Drives forget what is deleted. The first round only promises to take nothing older.
    async fn forget(&self) {
        for _ in 0..2 {
            self.healer.heal().await;
            drop(self.healer.forget_after(Duration::ZERO, Duration::ZERO).await);
        }
    }

    /// Whether some drive still holds something of a version that was permanently deleted.
    async fn remembers_deleted(&self) -> bool {
        for (key, id) in &self.known.purged {
            let bucket = self.objects.buckets.bucket_to_read(BUCKET).await.expect("a read quorum").id;
            for slot in &self.slots {
                if slot.read_key(bucket, key).await.expect("all drives are whole").versions().contains(id) {
                    return true;
                }
            }
        }
        false
    }

    async fn check_versions(&self, when: &str) {
        for ((key, id), value) in &self.known.versions {
            let read = self.read(key, Some(*id)).await;
            let is_right = read == Ok(Some(bytes_of(*value)));
            assert!(
                is_right,
                "version {value} of {key} {when}: {:?}",
                read.map(|found| found.map(|bytes| bytes.len()))
            );
        }
        for (key, id) in &self.known.purged {
            assert!(self.read(key, Some(*id)).await == Ok(None), "a deleted version of {key} {when}");
        }
        let query = ListQuery { versions: true, limit: 1_000, ..ListQuery::default() };
        let listed = self.objects.reader.list(BUCKET, query).await.expect("a read quorum").entries;
        let listed: BTreeSet<_> = listed.into_iter().map(|entry| (entry.version.key, entry.version.id)).collect();
        let is_listed = |key: &str, id| listed.contains(&(key.to_owned(), id));
        assert!(self.known.versions.keys().all(|(key, id)| is_listed(key, *id)), "lists lack a version {when}");
        assert!(!self.known.purged.iter().any(|(key, id)| is_listed(key, *id)), "a deleted version is listed {when}");
    }

    /// Heals everything, and then checks what a few drives alone hold.
    async fn finish(mut self) {
        self.until_whole().await;
        if self.outside.ages {
            // On a busy machine, every earlier pass may have been cut off. The first of these may only notice the rules.
            for _ in 0..2 {
                self.outside.clock.0.fetch_add(1, Relaxed);
                Expirer::new(self.objects.clone()).take_turns(DEADLINE).await.expect("all drives answer");
            }
        }
        self.check_versions("when all drives are whole").await;
        self.collector.collect().await.expect("all drives answer");
        self.check_versions("when everything else was freed").await;
        let forgotten = async {
            while self.remembers_deleted().await {
                self.forget().await;
            }
        };
        assert!(timeout(DEADLINE, forgotten).await.is_ok(), "a deleted version is never forgotten");
        self.collector.collect().await.expect("all drives answer");
        // Each index is built anew from what its log still has.
        self = self.restart().await;
        self.until_whole().await;
        self.check_versions("when what is deleted was forgotten").await;
        let ages = self.outside.ages;
        let seen = async {
            while !self.known.versions.keys().all(|(_, id)| self.known.followed.contains(id)) {
                self.follow().await;
            }
        };
        if ages {
            drop(seen);
            self.check_stale_peer().await;
            assert!(self.outside.tier.count() > 0, "nothing was moved");
            assert_eq!(self.objects.metrics().snapshot().shards_lost, 0);
        } else {
            assert!(timeout(DEADLINE, seen).await.is_ok(), "the feed lacks a version");
        }
        let first = self.dice.roll(self.slots.len());
        for at in 0..self.parity {
            self.bays[(first + at) % self.slots.len()].replace(MemoryDisk::default());
        }
        self.check_versions("from the fewest drives that can hold it").await;
        for _ in 0..20 {
            self.get().await;
        }
    }
}

/// Runs one world. It panics if something is wrong.
fn run(seed: u64, ages: bool) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let mut world = World::new(seed).await;
        if ages {
            world.begin_to_age().await;
        }
        for _ in 0..3 {
            for _ in 0..40 {
                world.step().await;
            }
            match world.dice.roll(3) {
                0 => world.lose_many().await,
                _ => world = world.restart().await,
            }
        }
        world.finish().await;
    });
}

/// Worlds to run, or the one of a failure: `SEED=7`.
fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    match number("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("DRIVE_SEEDS").unwrap_or(4),
    }
}

#[test]
fn the_first_seed_loses_nothing() {
    run(0, false);
}

#[test]
#[ignore = "release: many seeds"]
fn drives_that_are_lost_and_healed_lose_nothing() {
    for seed in seeds() {
        println!("seed {seed}");
        run(seed, false);
    }
}

#[test]
#[ignore = "slow"]
fn tiers_and_packed_tombstones_lose_nothing_either() {
    for seed in seeds().step_by(2) {
        println!("seed {seed}");
        run(seed, true);
    }
}

#[cfg(debug_assertions)]
mod planted {
    use super::run;
    use storage_drive::planted::{Planted, plant};

    /// Fewer than `just drives` runs.
    const SEEDS: u64 = 80;

    fn is_found(bug: Planted, run: fn(u64)) {
        let fails = |seed: &u64| {
            let seed = *seed;
            let world = std::thread::spawn(move || {
                plant(Some(bug));
                run(seed);
            });
            world.join().is_err()
        };
        // These seeds have found the rarer bugs. Runs are not exactly reproducible, so the others remain as a fallback.
        let promising = match bug {
            Planted::DamageForgotten => Some(8),
            Planted::TrustedAtStart => Some(5),
            Planted::BlankVotes => Some(3),
            Planted::ShardsNotMoved | Planted::ForgottenReturns => Some(4),
            _ => None,
        };
        let seed = promising.into_iter().chain(0..SEEDS).find(fails);
        println!("{bug:?} was found by seed {seed:?}");
        assert!(seed.is_some(), "{bug:?} was not found within {SEEDS} seeds");
    }

    // `Planted::HalfJoined` needs a race between threads, so no seed finds it reliably. `repair` has a direct test for it.
    macro_rules! found {
        ($run:expr => $($name:ident: $bug:expr;)*) => { $(#[test] #[ignore = "slow"] fn $name() { is_found($bug, $run) })* };
    }
    found! { |seed| drop(super::redundancy::run(seed)) =>
        finds_drives_that_are_trusted_after_a_restart: Planted::TrustedAtStart;
        finds_missed_writes_that_do_not_count: Planted::MissNotCounted;
        finds_writes_that_count_before_a_hung_drive_has_them: Planted::InFlightIgnored;
        finds_lost_versions_that_are_not_listed: Planted::DamageNotListed;
        finds_a_list_of_lost_versions_that_a_restart_forgets: Planted::DamageForgotten;
    }
    found! { |seed| run(seed, false) =>
        finds_a_blank_drive_that_votes: Planted::BlankVotes;
        finds_a_stale_drive_that_votes: Planted::StaleVotes;
        finds_shards_that_are_not_copied: Planted::ShardsForgotten;
        finds_purges_that_are_not_copied: Planted::PurgesForgotten;
        finds_drives_that_never_catch_up: Planted::MissedForGood;
        finds_segments_that_are_freed_with_what_they_held: Planted::NothingRestated;
        finds_small_shards_that_are_left_behind: Planted::ShardsNotMoved;
        finds_forgotten_versions_that_a_log_brings_back: Planted::ForgottenReturns;
    }
}
