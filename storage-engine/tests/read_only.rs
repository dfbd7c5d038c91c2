//! Randomized test of a store that loses its write quorum at random points, while clients write and read, and then
//! regains it. A seed reproduces each run, apart from thread timing.
//!
//! It checks these invariants:
//!
//! - Without a write quorum, no write and no read changes a drive.
//! - Everything acknowledged stays readable and listable, also after a restart.
//! - A refused write that no reader saw has no effect, neither during the outage nor after it, and is not in the feed.

use crate::unreachable::{Location, Network, Remote};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::assert_matches;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_drive::interface::SlotSource;
use storage_drive::{Drive, DriveSlot};
use storage_model::quorum::Quorum;
use storage_model::version::{Origin, Version, VersionId};
use storage_object::site_roles::{Consent, Event, FailoverTerm, Group, Patterns, Request, Role};
use storage_object::{Body, Conditions, Error, Healer, ListQuery, NewObject, Objects, Quota, Versioning};
use storage_s3::serving::{self, Obstacle};
use storage_test_support::Dice;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

const VERSIONED: &str = "versioned";
const FLAT: &str = "flat";
const KEYS: [&str; 3] = ["a", "b", "c/d"];
/// Drives and parity. In each layout, losing all parity drives leaves a read quorum and no write quorum.
const LAYOUTS: [(usize, usize); 5] = [(4, 2), (8, 4), (6, 3), (3, 1), (6, 2)];
const OUTAGES: usize = 5;
/// Longest time to wait for something that must happen.
const DEADLINE: Duration = Duration::from_mins(1);

/// How the drives fail.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    LostRequests,
    /// The drives execute the requests that are in flight.
    LostReplies,
    /// The drives count as online until the writes in flight have failed.
    Unnoticed,
    Full,
}

/// A client's write. The size of an object identifies it.
#[derive(Clone, Copy, Debug)]
enum Write {
    Put(u64),
    PutIfPresent(u64),
    Delete,
    Tag(VersionId),
    Purge(VersionId),
}

/// What the clients know about one key.
#[derive(Default)]
struct Key {
    /// The size of the latest object. `None`: the key is deleted.
    latest: Option<u64>,
    /// The acknowledged versions that nobody has tried to delete, with their sizes.
    versions: BTreeMap<VersionId, u64>,
}

struct Store {
    remotes: Vec<Arc<Remote>>,
    slots: Vec<Arc<DriveSlot>>,
    objects: Objects,
    parity: usize,
}

struct World {
    dice: Dice,
    store: Store,
    keys: BTreeMap<(&'static str, &'static str), Key>,
    /// The sizes of the objects that were refused and that no reader saw.
    refused: BTreeSet<u64>,
    last_size: u64,
}

fn content(size: u64) -> Vec<u8> {
    vec![size as u8; size as usize]
}

fn body(size: u64) -> Body {
    futures::stream::iter([Ok(content(size).into())]).boxed()
}

fn size_of(version: &Version) -> u64 {
    version.birth.as_ref().expect("it was written").size_bytes
}

impl Store {
    fn start(remotes: Vec<Arc<Remote>>, parity: usize) -> Store {
        let slot_of = |(slot, remote): (usize, &Arc<Remote>)| {
            let location = Arc::new(Location(remote.clone()));
            Arc::new(DriveSlot::with_storage(slot, location.clone(), location.open()))
        };
        let slots: Vec<_> = remotes.iter().enumerate().map(slot_of).collect();
        let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
        let objects = Objects::new(drives, parity, Arc::new(SystemClock), Origin::new("here"));
        Store { remotes, slots, objects, parity }
    }

    fn fail(&self, lost: &[usize], fault: Fault) {
        for remote in lost.iter().map(|slot| &self.remotes[*slot]) {
            match fault {
                Fault::LostRequests => remote.set_network(Network::LosesRequests),
                Fault::LostReplies => remote.set_network(Network::LosesReplies),
                Fault::Unnoticed => remote.far.set_mute(true),
                Fault::Full => remote.far.disk().set_free(Some(32 << 20)),
            }
        }
    }

    /// Brings all drives back and heals them.
    async fn recover(&self) {
        for remote in &self.remotes {
            remote.set_network(Network::Up);
            remote.far.set_mute(false);
            remote.far.disk().set_free(None);
        }
        let healer = Healer::new(self.objects.clone(), self.slots.clone(), 0);
        let healed = async {
            healer.heal().await;
            while !healer.is_done() {
                sleep(Duration::from_millis(5)).await;
                healer.heal().await;
            }
        };
        timeout(DEADLINE, healed).await.expect("the drives are healed");
        self.objects.sets.settle().await;
    }

    /// Returns the ID of the new version, if the write made an object.
    async fn write(&self, bucket: &str, key: &str, write: Write) -> Result<Option<VersionId>, Error> {
        let put = async |size, conditions| {
            let written =
                self.objects.operations.put(bucket, key, NewObject { conditions, ..NewObject::default() }, body(size));
            written.await.map(|written| Some(written.version.id))
        };
        let delete = async |id| {
            self.objects.operations.delete(bucket, key, id, Conditions::default(), false).await.map(|_| None)
        };
        match write {
            Write::Put(size) => put(size, Conditions::default()).await,
            Write::PutIfPresent(size) => {
                put(size, Conditions { if_match: Some("*".into()), ..Conditions::default() }).await
            }
            Write::Delete => delete(None).await,
            Write::Purge(id) => delete(Some(id)).await,
            Write::Tag(id) => {
                self.objects.operations.set_tags(bucket, key, Some(id), BTreeMap::new(), None).await.map(|_| None)
            }
        }
    }

    async fn latest(&self, bucket: &str, key: &str) -> Result<Option<u64>, Error> {
        match self.objects.reader.open(bucket, key, None).await {
            Ok(opened) => Ok(Some(size_of(opened.version()))),
            Err(Error::NoSuchKey | Error::DeleteMarker { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn list(&self, bucket: &str, versions: bool) -> Vec<Version> {
        let page = self.objects.reader.list(bucket, ListQuery { versions, limit: 1_000, ..ListQuery::default() }).await;
        page.expect("a read quorum lists the bucket").entries.into_iter().map(|entry| entry.version).collect()
    }
}

#[tokio::test]
async fn a_full_or_read_only_store_fails_its_write_probe_and_obeys_a_greater_term() {
    for (fault, obstacle) in [(Fault::Full, Obstacle::Full), (Fault::LostRequests, Obstacle::Unavailable)] {
        let store = Store::start((0..4).map(Remote::new).collect(), 2);
        let step = |event| store.objects.coordinator.site_roles.execute(Request::Step { group: "site".into(), event });
        let buckets = Patterns { include: ["*".to_owned()].into(), ..Patterns::default() };
        let consent = Consent { peers: ["ams".to_owned()].into(), buckets: buckets.clone() };
        step(Event::Configure { consent, is_new: true, loss: 0 }).await.unwrap();
        store.objects.sets.settle().await;
        store.fail(&[0, 1], fault);
        assert!(store.objects.buckets.create_bucket("new", Versioning::Enabled).await.is_err());
        assert_eq!(serving::exchange(&store.objects, None).await.writes, Some(obstacle));
        let term = FailoverTerm { number: 1, active: Some("ams".into()), buckets, ..FailoverTerm::default() };
        let heard = step(Event::Hear(Box::new(Group { site: "ams".into(), term, ..Group::default() }))).await;
        assert_eq!(heard.is_ok(), fault == Fault::Full, "only full drives can still save the term");
        assert_eq!(store.objects.coordinator.site_roles.role(Some(FLAT)).await.unwrap(), Role::Standby);
    }
}

impl World {
    async fn new(seed: u64) -> World {
        let (drives, parity) = LAYOUTS[seed as usize % LAYOUTS.len()];
        let quorum = Quorum { n: drives, k: drives - parity };
        assert!(quorum.read() <= quorum.k && quorum.k < quorum.write());
        let store = Store::start((0..drives).map(Remote::new).collect(), parity);
        store.objects.buckets.create_bucket(VERSIONED, Versioning::Enabled).await.expect("a write quorum");
        store.objects.buckets.create_bucket(FLAT, Versioning::Unversioned).await.expect("a write quorum");
        let keys = [VERSIONED, FLAT].into_iter().flat_map(|bucket| KEYS.map(|key| ((bucket, key), Key::default())));
        World { dice: Dice(seed), store, keys: keys.collect(), refused: BTreeSet::new(), last_size: 0 }
    }

    fn choose_write(&mut self, name: (&'static str, &'static str)) -> Write {
        let key = &self.keys[&name];
        let old = key.versions.iter().find(|(_, size)| Some(**size) != key.latest).map(|(id, _)| *id);
        self.last_size += 1;
        match (self.dice.roll(8), old) {
            (0, Some(id)) => Write::Purge(id),
            (1, Some(_)) => Write::Tag(*key.versions.keys().next_back().expect("it has a version")),
            (2, _) => Write::Delete,
            (3, _) if key.latest.is_some() => Write::PutIfPresent(self.last_size),
            _ => Write::Put(self.last_size),
        }
    }

    /// Writes every key at once. The drives in `lost` fail at a random point, from before the first request until after
    /// the last.
    async fn write_all(&mut self, lost: &[usize], fault: Fault) {
        let names: Vec<_> = self.keys.keys().copied().collect();
        let writes: Vec<_> = names.iter().map(|name| self.choose_write(*name)).collect();
        let (turns, has_reader) = ((1 << self.dice.roll(8)) - 1, self.dice.roll(3) == 0);
        let (store, is_over) = (&self.store, Cell::new(false));
        let failing = async {
            for _ in 0..turns {
                yield_now().await;
            }
            store.fail(lost, fault);
        };
        let writing = async {
            let all = names.iter().zip(&writes).map(|((bucket, key), write)| store.write(bucket, key, *write));
            let results = join_all(all).await;
            is_over.set(true);
            results
        };
        let reading = async {
            while has_reader && !is_over.get() {
                join_all(names.iter().map(|(bucket, key)| store.latest(bucket, key))).await;
                yield_now().await;
            }
        };
        let ((), results, ()) = futures::join!(failing, writing, reading);
        store.objects.sets.settle().await;
        if fault == Fault::Unnoticed {
            store.fail(lost, Fault::LostRequests);
        }
        for ((name, write), result) in names.into_iter().zip(writes).zip(results) {
            let is_refused = matches!(result, Err(Error::Unavailable(_) | Error::Full));
            assert!(result.is_ok() || is_refused, "{write:?} of {name:?}: {result:?}");
            let key = self.keys.get_mut(&name).expect("it is one of the keys");
            let new = match write {
                Write::Put(size) | Write::PutIfPresent(size) => Some(size),
                Write::Delete => None,
                Write::Tag(_) => continue,
                Write::Purge(id) => {
                    key.versions.remove(&id);
                    continue;
                }
            };
            // A write that a reader saw must stay, even if its client got an error.
            let is_seen = has_reader && store.latest(name.0, name.1).await.is_ok_and(|latest| latest == new);
            if is_refused && !is_seen {
                self.refused.extend(new);
                continue;
            }
            key.latest = new;
            key.versions.extend(result.ok().flatten().filter(|id| !id.is_null()).zip(new));
        }
    }

    /// Sends every kind of write, and reads everything. None of that may change a drive.
    async fn check_read_only(&mut self, fault: Fault) {
        // The first reads may finish what the writes in flight have left.
        self.check_reads("at the start of the outage").await;
        self.store.objects.sets.settle().await;
        let (store, objects) = (&self.store, &self.store.objects);
        let online = || store.remotes.iter().filter(|remote| remote.is_up());
        let rows = || online().map(|remote| remote.far.rows()).collect::<Vec<_>>();
        if fault == Fault::Full {
            // The store finds out with the first write that it sends.
            assert_matches!(store.write(FLAT, "new", Write::Put(0)).await, Err(Error::Full));
            objects.sets.settle().await;
        }
        let before = rows();
        let mut results = vec![
            objects.buckets.create_bucket("new", Versioning::Enabled).await.map(drop),
            objects.quotas.set_quota(FLAT, Quota { bytes: None, objects: Some(1_000) }).await,
            objects.operations.create_upload(FLAT, "new", NewObject::default(), None, None).await.map(drop),
        ];
        for (&(bucket, key), known) in &self.keys {
            let mut writes = vec![Write::Put(100_000)];
            if fault != Fault::Full {
                writes.extend(known.latest.map(|_| Write::Delete));
                writes.extend(known.versions.keys().flat_map(|id| [Write::Tag(*id), Write::Purge(*id)]));
            }
            for write in writes {
                results.push(store.write(bucket, key, write).await.map(drop));
            }
        }
        let expected = if fault == Fault::Full { "drives are full" } else { "read-only" };
        for result in results {
            assert!(result.expect_err("there is no write quorum").to_string().contains(expected) || is_planted());
        }
        self.check_reads("after more refused writes").await;
        objects.sets.settle().await;
        assert!(rows() == before, "a drive was changed without a write quorum");
    }

    async fn check_reads(&self, when: &str) {
        let store = &self.store;
        for bucket in [VERSIONED, FLAT] {
            let keys = || self.keys.iter().filter(move |((of, _), _)| *of == bucket);
            let expected: Vec<_> = keys().filter_map(|((_, key), known)| Some((*key, known.latest?))).collect();
            let listed = store.list(bucket, false).await;
            let listed: Vec<_> = listed.iter().map(|version| (version.key.as_str(), size_of(version))).collect();
            assert_eq!(listed, expected, "the objects of {bucket} {when}");
            let versions = store.list(bucket, true).await;
            assert!(!versions.iter().any(|v| self.refused.contains(&size_of(v))), "a refused version is listed {when}");
            for ((_, key), known) in keys() {
                let latest = store.latest(bucket, key).await.map_err(|error| error.to_string());
                assert_eq!(latest, Ok(known.latest), "{bucket}/{key} {when}");
                for (id, size) in &known.versions {
                    assert!(versions.iter().any(|version| version.id == *id), "{key} {id} is not listed {when}");
                    let opened =
                        store.objects.reader.open(bucket, key, Some(*id)).await.expect("a read quorum holds it");
                    let read: Vec<Bytes> = opened.read(0..*size).try_collect().await.expect("k drives have its shards");
                    assert!(read.concat() == content(*size), "{key} {id} {when}");
                }
            }
        }
    }

    async fn outage(&mut self) {
        let drives = self.store.remotes.len();
        let first = self.dice.roll(drives);
        let lost: Vec<usize> = (first..first + self.store.parity).map(|slot| slot % drives).collect();
        let fault = [Fault::LostRequests, Fault::LostReplies, Fault::Unnoticed, Fault::Full][self.dice.roll(4)];
        println!("drives {lost:?} of {drives}: {fault:?}");
        self.write_all(&lost, fault).await;
        self.check_read_only(fault).await;
        if self.dice.roll(2) == 0 {
            self.store = Store::start(self.store.remotes.clone(), self.store.parity);
            self.check_reads("after a restart").await;
        }
        self.store.recover().await;
        self.check_reads("when the drives are back").await;
    }

    /// Reads the feed up to a last write.
    async fn check_feed(&self) {
        self.store.write(VERSIONED, "last", Write::Put(0)).await.expect("a write quorum");
        let mut missing: BTreeSet<_> = self.keys.values().flat_map(|key| key.versions.keys().copied()).collect();
        let (mut cursor, mut is_at_end) = (None, false);
        while !is_at_end || !missing.is_empty() {
            let batch = timeout(DEADLINE, self.store.objects.feed.changes(VERSIONED, cursor.as_ref(), 100)).await;
            let batch = batch.expect("the feed has every acknowledged version").expect("all drives answer");
            for version in batch.events.iter().map(|event| &event.version) {
                let size = version.birth.as_ref().map_or(0, |birth| birth.size_bytes);
                assert!(!self.refused.contains(&size), "a refused version is in the feed");
                missing.remove(&version.id);
                is_at_end |= version.key == "last";
            }
            cursor = Some(batch.cursor);
        }
    }
}

/// Runs one seed, and panics if an invariant is violated.
fn run(seed: u64) {
    println!("seed {seed}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let mut world = World::new(seed).await;
        for _ in 0..2 {
            world.write_all(&[], Fault::LostRequests).await;
        }
        world.store.recover().await;
        for _ in 0..OUTAGES {
            world.outage().await;
        }
        world.check_feed().await;
    });
}

/// Set `SEED=7` to repeat a failure, or `DRIVE_SEEDS=500` for a longer run.
#[test]
#[ignore = "slow"]
fn a_store_that_loses_its_write_quorum_is_read_only_and_keeps_no_refused_write() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    number("SEED").map_or(0..number("DRIVE_SEEDS").unwrap_or(5), |seed| seed..seed + 1).for_each(run);
}

/// An injected bug must be found by its effect, not by the wording of an error.
fn is_planted() -> bool {
    use storage_drive::planted::{Planted, has};
    has(Planted::WritesWithoutQuorum)
}

#[cfg(debug_assertions)]
mod planted {
    use storage_drive::planted::{Planted, plant};

    fn is_found(bug: Planted) -> bool {
        (0..30).any(|seed| {
            let run = std::thread::spawn(move || {
                plant(Some(bug));
                super::run(seed);
            });
            run.join().is_err()
        })
    }

    #[test]
    #[ignore = "slow"]
    fn finds_writes_that_are_sent_without_a_quorum() {
        assert!(is_found(Planted::WritesWithoutQuorum));
    }

    #[test]
    #[ignore = "slow"]
    fn finds_refused_writes_that_are_not_withdrawn() {
        assert!(is_found(Planted::RefusedWritesStay));
    }
}
