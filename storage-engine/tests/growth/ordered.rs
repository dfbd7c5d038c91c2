//! Seeded simulation of the ordered change feed. Clients write, tag, purge and overwrite while the reader falls behind, drives
//! fail, pools are drained, the power fails and the clock goes back.
//!
//! - At every cut, a change is only visible with all that were acknowledged before it began.
//! - The data of every delivered version can be read, even if it was deleted since.
use super::rig::{Rig, VERSIONED, block_on, bytes_of, format, value_of};
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::join_all;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_core::feed::Cursor;
use storage_model::version::{Hlc, Origin, Stamp, Tags, Version, VersionId, merge};
use storage_object::ordered::{OrderedBatch, Setting};
use storage_object::recovery_window::{Request, Response, WITH_KEPT, source_id};
use storage_object::{Collector, Expirer, Versioning, execute_recovery_window};
use storage_test_support::Dice;
use storage_test_support::memory::{Loss, MemoryDisk};

const CONSUMER: &str = "peer";
const CLIENTS: usize = 3;

/// An acknowledged request. Its times are steps of the test.
#[derive(Debug)]
struct Change {
    began: u64,
    acked: u64,
    state: Version,
}

struct World {
    rig: Rig,
    dice: RefCell<Dice>,
    steps: Cell<u64>,
    changes: RefCell<Vec<Change>>,
    cursor: RefCell<Cursor>,
    /// The successive states of each version at the peer, with the number of the cut that showed them.
    shown: RefCell<BTreeMap<VersionId, Vec<(u64, Version)>>>,
    /// Whether the reader uses the plain feed, to prove that the check can fail.
    is_unordered: bool,
}

impl World {
    async fn new(seed: u64, sets: usize) -> World {
        let rig = Rig::new(format(sets, 4)).await;
        rig.objects.feed.register(VERSIONED, CONSUMER, false).await.unwrap();
        let order =
            Request::SetOrder { bucket: VERSIONED.into(), consumer: CONSUMER.into(), setting: Setting::Ordered };
        execute_recovery_window(&rig.objects, order).await.unwrap();
        World {
            cursor: rig.objects.feed.end().into(),
            rig,
            dice: Dice(seed).into(),
            steps: 0.into(),
            changes: RefCell::default(),
            shown: RefCell::default(),
            is_unordered: false,
        }
    }

    fn roll(&self, sides: usize) -> usize {
        self.dice.borrow_mut().roll(sides)
    }

    fn step(&self) -> u64 {
        self.steps.replace(self.steps.get() + 1)
    }

    /// Sends requests one after the other. Half of them are for one key, so the sets advance unevenly.
    async fn client(&self, client: usize, requests: usize, keys: usize) {
        let objects = &self.rig.objects;
        for _ in 0..requests {
            let key = format!("{client}/{}", self.roll(2) * self.roll(keys));
            let earlier = self
                .changes
                .borrow()
                .iter()
                .rev()
                .filter(|it| it.state.key == key)
                .nth(self.roll(3))
                .map(|it| it.state.id);
            let held =
                Box::pin(objects.reader.stat(VERSIONED, &key, earlier.unwrap_or(VersionId::NULL))).await.unwrap();
            let began = self.step();
            let tags = BTreeMap::from([("step".to_owned(), began.to_string())]);
            let id = match (held.filter(Version::is_live), self.roll(6)) {
                (Some(held), 0 | 1) => {
                    Box::pin(objects.operations.set_tags(VERSIONED, &key, Some(held.id), tags, None)).await.unwrap()
                }
                (Some(held), 2) => self.rig.delete(VERSIONED, &key, Some(held.id)).await.map(|()| held.id).unwrap(),
                // The stamp of another site says nothing about when its change arrived.
                (Some(held), 3) if !held.id.is_null() => {
                    let tags = Some(Tags::new(Stamp::new(held.max_hlc().next(), Origin::new("there")), tags));
                    let change = Version { tags, ..Version::blank(&key, held.id) };
                    Box::pin(objects.replicas.apply(VERSIONED, change, None, None)).await.map(|_| held.id).unwrap()
                }
                _ => self.rig.put(VERSIONED, &key, 4 * began + 1).await.id,
            };
            let acked = self.step();
            let state = Box::pin(objects.reader.stat(VERSIONED, &key, id)).await.unwrap().unwrap();
            self.changes.borrow_mut().push(Change { began, acked, state });
        }
    }

    async fn read(&self, limit: usize) -> OrderedBatch {
        let cursor = Some(self.cursor.borrow().clone());
        if self.is_unordered {
            let batch = Box::pin(self.rig.objects.feed.changes(VERSIONED, cursor.as_ref(), limit)).await.unwrap();
            let cuts = vec![batch.events.len()];
            return OrderedBatch { batch, cuts, ordered_from: Hlc::ZERO };
        }
        let request = Request::Changes { bucket: VERSIONED.into(), consumer: CONSUMER.into(), cursor, limit };
        let Response::Changes(read) = execute_recovery_window(&self.rig.objects, request).await.unwrap() else {
            panic!("no changes")
        };
        read
    }

    /// Shows a batch cut by cut, and commits it.
    async fn publish(&self, OrderedBatch { batch, cuts, .. }: OrderedBatch) {
        let mut from = 0;
        for cut in cuts {
            let number = self.step();
            for event in &batch.events[from..cut] {
                self.show(number, &event.version).await;
            }
            from = cut;
        }
        assert_eq!(from, batch.events.len());
        Box::pin(self.rig.objects.feed.commit(VERSIONED, CONSUMER, &batch.cursor, &batch.cursor)).await.unwrap();
        self.cursor.replace(batch.cursor);
    }

    async fn show(&self, cut: u64, version: &Version) {
        let id = source_id(version);
        let known = self.shown.borrow().get(&id).and_then(|states| states.last()).map(|(_, state)| state.clone());
        if let Some(bytes) = value_of(version).map(bytes_of).filter(|_| known.is_none() && !self.is_unordered) {
            assert!(version.is_live(), "{} was never delivered with its data", version.key);
            let bucket = format!("{VERSIONED}{WITH_KEPT}");
            let body =
                Box::pin(self.rig.objects.reader.version_range(&bucket, &version.key, id, 0..bytes.len() as u64)).await;
            assert_eq!(body.unwrap().try_collect::<Vec<Bytes>>().await.unwrap().concat(), bytes);
        }
        let mut state = known.unwrap_or_else(|| version.clone());
        // The tombstone of an overwritten null version has that version's source ID.
        if state.id == version.id {
            merge::join(&mut state, version);
        }
        self.shown.borrow_mut().entry(id).or_default().push((cut, state));
    }

    /// Returns the first cut that shows a change.
    fn cut_of(&self, change: &Change) -> Option<u64> {
        let has_it =
            |state: &Version| state.id == change.state.id && !merge::join(&mut state.clone(), &change.state).changed;
        self.shown.borrow().get(&source_id(&change.state))?.iter().find(|(_, state)| has_it(state)).map(|it| it.0)
    }

    async fn round(&mut self) {
        let versioning = [Versioning::Enabled, Versioning::Enabled, Versioning::Suspended][self.roll(3)];
        self.rig.objects.bucket_admin.set_versioning(VERSIONED, versioning).await.unwrap();
        let bays: Vec<_> = self.rig.pools.values().flat_map(|pool| pool.sets.iter().flatten()).collect();
        let disk = bays[self.roll(bays.len())].0.disk();
        let has_fault = self.roll(2) == 0;
        disk.set_fault(has_fault.then_some(std::io::ErrorKind::Other));
        self.rig.pools.values().for_each(|pool| pool.path.jitter.store(2 * self.roll(1 << 30) as u64 + 1, Relaxed));
        let done = tokio_util::sync::CancellationToken::new();
        let writing = async {
            join_all((0..CLIENTS).map(|client| self.client(client, 8, 6))).await;
            done.cancel();
        };
        let reading = async {
            for _ in 0..[0, 3, 100][self.roll(3)] {
                let Some(batch) = done.run_until_cancelled(self.read(1 + self.roll(12))).await else { break };
                self.publish(batch).await;
            }
        };
        futures::join!(Box::pin(writing), Box::pin(reading));
        self.rig.pools.values().for_each(|pool| pool.path.jitter.store(0, Relaxed));
        // A disk that has failed is only tried again after a restart.
        if has_fault || self.roll(3) == 0 {
            self.rig.clock.0.store(self.roll(2) as u64, Relaxed);
            self.rig.restart(Loss::All);
        }
        Box::pin(self.free()).await;
    }

    /// Heals, drains, and frees whatever the store considers unnecessary.
    async fn free(&self) {
        self.rig.heal().await;
        self.rig.step().await.unwrap();
        let collector = Collector::with_grace(self.rig.objects.clone(), Duration::ZERO);
        collector.clean().await.unwrap();
        Expirer::new(self.rig.objects.clone()).take_turns(Duration::from_mins(1)).await.unwrap();
        collector.collect().await.unwrap();
    }

    /// Reads the rest, and describes a change that became visible too early.
    async fn finish(&self, limit: usize) -> Option<String> {
        let last = source_id(&self.rig.put(VERSIONED, "last", 1).await);
        while !self.shown.borrow().contains_key(&last) {
            self.publish(self.read(1 + self.roll(limit)).await).await;
        }
        let mut changes = self.changes.take();
        changes.sort_by_key(|change| change.acked);
        // For each change, this is the one up to it that was shown last.
        let mut slowest: Vec<(u64, usize)> = Vec::new();
        for (number, change) in changes.iter().enumerate() {
            let Some(cut) = self.cut_of(change) else { return Some(format!("missing: {change:?}")) };
            let earlier = changes.partition_point(|it| it.acked < change.began);
            if let Some((_, late)) = slowest[..earlier].last().filter(|(shown, _)| *shown > cut) {
                return Some(format!("{change:?} overtook {:?}", changes[*late]));
            }
            slowest.push((cut, number).max(slowest.last().copied().unwrap_or_default()));
        }
        None
    }

    async fn drain_first_pool(&mut self) {
        self.rig.add(2, 1).await;
        self.rig.objects.pools.drain_pool(1).await.unwrap();
    }
}

/// `SEED=7` runs one seed, and `ORDER_SEEDS=500` more of them.
#[test]
fn no_cut_shows_a_change_before_an_earlier_one() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    for seed in number("SEED").map_or(0..number("ORDER_SEEDS").unwrap_or(3), |seed| seed..seed + 1) {
        println!("seed {seed}");
        block_on(async {
            let mut world = World::new(seed, 1 + seed as usize % 3).await;
            for round in 0..5 {
                if round == 1 && seed % 4 >= 2 {
                    world.rig.pools[&1].sets[0][world.roll(4)].0.replace(MemoryDisk::default());
                    world.rig.heal().await;
                }
                if round == 2 && seed % 2 == 1 {
                    world.drain_first_pool().await;
                }
                Box::pin(world.round()).await;
            }
            assert_eq!(world.finish(12).await, None);
        });
    }
}

#[test]
fn a_delete_keeps_the_data_only_until_the_consumer_has_committed_it() {
    block_on(async {
        let world = World::new(1, 1).await;
        let rig = &world.rig;
        let is_kept_after_delete = async |version: &Version| {
            rig.delete(VERSIONED, &version.key, Some(version.id)).await.unwrap();
            let bucket = format!("{VERSIONED}{WITH_KEPT}");
            Box::pin(rig.objects.reader.version_range(&bucket, &version.key, version.id, 0..1)).await.is_ok()
        };
        let [unsent, sent] = [rig.put(VERSIONED, "unsent", 1).await, rig.put(VERSIONED, "sent", 5).await];

        // The first delete caches the consumer's position, and the commit must replace that.
        assert!(is_kept_after_delete(&unsent).await);
        assert_eq!(world.finish(100).await, None);
        assert!(!is_kept_after_delete(&sent).await);
    });
}

#[test]
fn the_plain_feed_fails_the_same_check() {
    block_on(async {
        let world = World { is_unordered: true, ..World::new(0, 2).await };
        world.client(0, 60, 6).await;
        assert!(world.finish(4).await.is_some());
    });
}

#[test]
fn a_backlog_over_four_uneven_sets_keeps_its_order_through_an_outage_and_a_drain() {
    check_backlog(400);
}

#[test]
#[ignore = "release: 50,000 writes"]
fn a_backlog_of_fifty_thousand_writes_keeps_its_order() {
    check_backlog(50_000);
}

fn check_backlog(writes: usize) {
    let test = async {
        let mut world = World::new(0, 4).await;
        for fault in [Some(std::io::ErrorKind::Other), None] {
            world.rig.pools[&1].sets[1][0].0.disk().set_fault(fault);
            if fault.is_none() {
                world.rig.restart(Loss::All);
                world.drain_first_pool().await;
                Box::pin(world.free()).await;
            }
            join_all((0..8).map(|client| world.client(client, writes / 16, 50))).await;
        }
        assert_eq!(world.finish(200).await, None);
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let deadline = super::rig::DEADLINE * writes.div_ceil(2_000) as u32;
        tokio::time::timeout(deadline, Box::pin(test)).await.expect("the test ends");
    });
}
