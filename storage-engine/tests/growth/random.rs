//! Seeded simulation. Pools are added, filled, drained and removed while clients work, drives are rebuilt and the power fails.
//!
//! - Each key has exactly the versions, tags and data that its client was told.
//! - A listing shows each version that nobody changes exactly once, and a conditional write has one winner.
//! - Each version is live in one set. So is each key, until a pool is full or draining.
//! - The change feed delivers every change, each key's in order, and nothing for a move.
//! - A deleted version stays deleted, even if another site sends it again.
use super::rig::{PLAIN, Rig, VERSIONED, block_on, body, bytes_of, format, value_of};
use futures::future::join_all;
use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_core::feed::{Cursor, Interest};
use storage_model::version::{Version, VersionId, merge};
use storage_object::pools::PoolState;
use storage_object::{Applied, Conditions, Error, NewObject};
use storage_test_support::Dice;
use storage_test_support::memory::{Loss, MemoryDisk};
use tokio::time::{sleep, timeout};

const KEYS: usize = 10;
const COUNTER: &str = "counter";
const CONSUMER: &str = "peer";

/// The value and the tag of each version of a key, newest first. A delete marker has no value.
type History = Vec<(Option<u64>, Option<String>)>;

struct Key {
    bucket: &'static str,
    name: String,
    history: RefCell<History>,
    /// The history if the write whose outcome is unknown took effect.
    unsure: RefCell<Option<History>>,
}

struct World {
    rig: Rig,
    dice: RefCell<Dice>,
    keys: Vec<Key>,
    writes: Cell<u64>,
    /// The values of the counter for which a conditional write has succeeded.
    won: RefCell<BTreeSet<u64>>,
    purged: RefCell<Vec<Version>>,
    cursor: RefCell<Cursor>,
    delivered: RefCell<BTreeMap<VersionId, Version>>,
    pools: u8,
    may_split_keys: bool,
    had_faults: Cell<bool>,
}

fn history<'a>(versions: impl IntoIterator<Item = &'a Version>) -> History {
    let tag = |version: &Version| version.tags.as_ref()?.set.get("tag").cloned();
    versions.into_iter().map(|version| (value_of(version), tag(version))).collect()
}

impl World {
    async fn new(seed: u64) -> World {
        let mut dice = Dice(seed);
        let rig = Rig::new(format(1 + dice.roll(2), 4)).await;
        rig.objects.feed.register(VERSIONED, CONSUMER, false).await.unwrap();
        let key = |(bucket, number)| Key {
            bucket,
            name: format!("k{number}"),
            history: Default::default(),
            unsure: None.into(),
        };
        World {
            keys: (0..KEYS).flat_map(|number| [(VERSIONED, number), (PLAIN, number)]).map(key).collect(),
            cursor: rig.objects.feed.end().into(),
            dice: dice.into(),
            writes: 0.into(),
            won: Default::default(),
            purged: Default::default(),
            delivered: Default::default(),
            pools: 1,
            may_split_keys: false,
            had_faults: false.into(),
            rig,
        }
    }

    fn roll(&self, sides: usize) -> usize {
        self.dice.borrow_mut().roll(sides)
    }

    fn pick(&self, pools: &[u8]) -> Option<u8> {
        pools.get(self.roll(pools.len().max(1))).copied()
    }

    /// Only a busy or damaged store may refuse a request.
    fn tolerate<T>(&self, outcome: Result<T, Error>) {
        if let Err(error) = outcome {
            assert_matches!(error, Error::Unavailable(_), "{error}");
            self.had_faults.set(true);
        }
    }

    async fn versions(&self, key: &Key) -> Result<Vec<Version>, Error> {
        let mut versions = self.rig.objects.reader.versions(key.bucket, &key.name).await?;
        versions.retain(Version::is_live);
        let found = history(&versions);
        if key.unsure.take().as_ref() == Some(&found) {
            key.history.replace(found.clone());
        }
        assert_eq!(found, *key.history.borrow(), "{}/{}", key.bucket, key.name);
        Ok(versions)
    }

    async fn write(&self, key: &Key) -> Result<(), Error> {
        let (rig, Key { bucket, name, .. }) = (&self.rig, key);
        let (versions, value) = (self.versions(key).await?, self.writes.replace(self.writes.get() + 1));
        let (at, mut next) = (self.roll(versions.len().max(1)), history(&versions));
        match (self.roll(7), versions.get(at)) {
            (0, Some(version)) if !version.is_delete_marker() => {
                next[at].1 = Some(value.to_string());
                key.unsure.replace(Some(next));
                rig.objects
                    .operations
                    .set_tags(bucket, name, Some(version.id), [("tag".into(), value.to_string())].into(), None)
                    .await?;
            }
            (1 | 2, Some(version)) => {
                next.remove(at);
                key.unsure.replace(Some(next));
                rig.delete(bucket, name, Some(version.id)).await?;
                self.purged.borrow_mut().extend((*bucket == VERSIONED).then(|| version.clone()));
            }
            (3, _) if *bucket == VERSIONED => {
                key.unsure.replace(Some([vec![(None, None)], next].concat()));
                rig.delete(bucket, name, None).await?;
            }
            _ => {
                next.retain(|_| *bucket == VERSIONED);
                key.unsure.replace(Some([vec![(Some(value), None)], next].concat()));
                rig.put_with(bucket, name, value, NewObject::default()).await?;
            }
        }
        key.history.replace(key.unsure.take().unwrap());
        self.read(key).await
    }

    async fn read(&self, key: &Key) -> Result<(), Error> {
        let found = self.rig.get(key.bucket, &key.name, None).await?;
        assert_eq!(found, key.history.borrow().first().and_then(|(value, _)| *value), "{}/{}", key.bucket, key.name);
        Ok(())
    }

    /// Values that are 1 modulo 4 have distinct ETags.
    async fn increment(&self) -> Result<(), Error> {
        let (value, conditions) = match self.rig.read(PLAIN, COUNTER, None).await {
            Err(Error::NoSuchKey) => (1, Conditions { if_none_match: Some("*".into()), ..Conditions::default() }),
            read => {
                let version = read?.0;
                (
                    value_of(&version).unwrap() + 4,
                    Conditions { if_match: version.birth.map(|b| b.etag), ..Conditions::default() },
                )
            }
        };
        match self.rig.put_with(PLAIN, COUNTER, value, NewObject { conditions, ..NewObject::default() }).await {
            Err(Error::PreconditionFailed(_)) => Ok(()),
            written => written.map(|_| assert!(self.won.borrow_mut().insert(value), "{value} was written twice")),
        }
    }

    async fn list(&self, unchanged: &[&Key]) -> Result<(), Error> {
        for (bucket, versions) in [(VERSIONED, true), (VERSIONED, false), (PLAIN, false)] {
            let listed = self.rig.list(bucket, versions, 1 + self.roll(9)).await?;
            assert!(listed.is_sorted_by(|a, b| a.key < b.key || versions && a.key == b.key));
            for key in unchanged.iter().filter(|key| key.bucket == bucket) {
                let mut expected = key.history.borrow().clone();
                if !versions {
                    expected.truncate(1);
                    expected.retain(|(value, _)| value.is_some());
                }
                assert_eq!(
                    history(listed.iter().filter(|it| it.key == key.name)),
                    expected,
                    "listing {bucket}/{}",
                    key.name
                );
            }
        }
        Ok(())
    }

    /// Reads and commits one batch of the feed, and returns the number of its events.
    async fn follow(&self) -> Result<usize, Error> {
        let (objects, cursor) = (&self.rig.objects, self.cursor.borrow().clone());
        let read = Box::pin(objects.feed.changes_in_order(VERSIONED, Some(&cursor), 4 + self.roll(40)));
        let Ok(batch) = timeout(Duration::from_millis(if self.roll(4) == 0 { 400 } else { 80 }), read).await else {
            return Ok(0);
        };
        let batch = batch?;
        for version in batch.events.iter().map(|event| &event.version) {
            let mut delivered = self.delivered.borrow_mut();
            let is_later = |known: &Version| known.key == version.key && known.max_hlc() > version.max_hlc();
            let is_late = !delivered.contains_key(&version.id) && delivered.values().any(is_later);
            assert!(!is_late || self.had_faults.get(), "a change of {} was overtaken", version.key);
            merge::join(delivered.entry(version.id).or_insert_with(|| version.clone()), version);
        }
        self.cursor.replace(batch.cursor.clone());
        objects.feed.commit(VERSIONED, CONSUMER, &batch.cursor, &batch.cursor).await?;
        Ok(batch.events.len())
    }

    fn attach(&mut self) {
        self.pools += 1;
        let disks = format(1 + self.roll(2), [3, 4, 6][self.roll(3)]);
        self.rig.attach(self.pools, &disks);
    }

    async fn change_pools(&self) -> Result<(), Error> {
        let (rig, active) = (&self.rig, self.rig.in_state(PoolState::Active));
        sleep(Duration::from_millis(self.roll(10) as u64)).await;
        if let Some(pool) = self.pick(&active).filter(|_| active.len() > 1 && self.may_split_keys) {
            match self.roll(3) {
                0 => rig.set_free(pool, Some(1 << 30)),
                _ => rig.objects.pools.drain_pool(pool).await?,
            }
        }
        let cancel = async {
            sleep(Duration::from_millis(self.roll(40) as u64)).await;
            if let Some(pool) = self.pick(&rig.in_state(PoolState::Draining)).filter(|_| self.roll(3) == 0) {
                drop(rig.objects.sets.cancel_drain(pool).await);
            }
        };
        tokio::join!(rig.step(), cancel).0
    }

    async fn work(&self) {
        let (busy, unchanged): (Vec<_>, Vec<_>) = self.keys.iter().partition(|_| self.roll(2) == 0);
        let writers = busy.into_iter().map(async |key| {
            for _ in 0..3 {
                Box::pin(self.write(key)).await?;
            }
            Ok(())
        });
        let follow = async { if self.roll(3) > 0 { self.follow().await.map(drop) } else { Ok(()) } };
        let (written, read, counted, listed, followed, changed, ()) = tokio::join!(
            join_all(writers),
            join_all(unchanged.iter().map(async |key| self.read(key).await.and(self.read(key).await))),
            join_all([self.increment(), self.increment()]),
            self.list(&unchanged),
            follow,
            self.change_pools(),
            self.rig.heal_once(),
        );
        let outcomes = [written, read, counted, vec![listed, followed, changed]];
        outcomes.into_iter().flatten().for_each(|outcome| self.tolerate(outcome));
    }

    fn shake(&self, is_on: bool) {
        self.rig
            .pools
            .values()
            .for_each(|pool| pool.path.jitter.store(u64::from(is_on) * (2 * self.roll(1 << 30) as u64 + 1), Relaxed));
    }

    async fn round(&mut self, has_faults: bool) {
        if self.rig.pools.len() < 2 + self.roll(2) && self.writes.get() > 0 {
            self.attach();
        }
        self.had_faults.set(self.had_faults.get() || has_faults);
        self.shake(true);
        match self.roll(3) {
            0 if has_faults => {
                drop(timeout(Duration::from_millis(4 << self.roll(6)), Box::pin(self.work())).await);
                self.rig.restart([Loss::All, Loss::None][self.roll(2)]);
            }
            1 if has_faults => {
                let bays: Vec<_> = self.rig.pools.values().flat_map(|pool| pool.sets.iter().flatten()).collect();
                bays[self.roll(bays.len())].0.replace(MemoryDisk::default());
                Box::pin(self.work()).await;
            }
            _ => Box::pin(self.work()).await,
        }
        self.shake(false);
        self.rig.heal().await;
        for pool in self.rig.in_state(PoolState::Drained) {
            self.rig.remove(pool).await;
        }
        if self.roll(3) == 0 {
            self.rig.collect().await;
        }
        self.check().await;
    }

    async fn check(&self) {
        for key in &self.keys {
            let versions = self.versions(key).await.unwrap();
            for version in &versions {
                assert_eq!(self.rig.get(key.bucket, &key.name, Some(version.id)).await.unwrap(), value_of(version));
            }
            let mut homes = self.rig.homes(key.bucket, &key.name).await;
            if self.had_faults.get() && homes.len() > versions.len() {
                // An interrupted move leaves a second record until the next scrub.
                self.rig.scrub().await;
                homes = self.rig.homes(key.bucket, &key.name).await;
            }
            assert_eq!(homes.len(), versions.len(), "{}/{} is in {homes:?}", key.bucket, key.name);
            assert!(self.may_split_keys || self.had_faults.get() || homes.iter().all(|(_, pool)| *pool == homes[0].1));
        }
        self.list(&self.keys.iter().collect::<Vec<_>>()).await.unwrap();
    }

    /// Drains everything into a new pool while no client writes, and compares the store with what the feed has delivered.
    async fn finish(&mut self) {
        let (objects, everything) = (self.rig.objects.clone(), Interest::default());
        let cursor = |world: &World| world.cursor.borrow().clone();
        while objects.feed.backlog(VERSIONED, Some(&cursor(self)), &everything).await.unwrap().versions > 0 {
            self.follow().await.unwrap();
        }
        objects.feed.commit(VERSIONED, CONSUMER, &cursor(self), &cursor(self)).await.unwrap();
        let end = objects.feed.end();
        self.attach();
        self.rig.step().await.unwrap();
        for pool in self.rig.in_state(PoolState::Active).into_iter().filter(|pool| *pool != self.pools) {
            objects.pools.drain_pool(pool).await.unwrap();
        }
        for passes in 0.. {
            self.rig.step().await.unwrap();
            assert_eq!(self.follow().await.unwrap(), 0, "a move raised events");
            let Some(why) = self.rig.obstacle() else { break };
            assert!(passes < 100, "the drain is stuck: {why}");
        }
        for pool in self.rig.in_state(PoolState::Drained) {
            self.rig.remove(pool).await;
        }
        assert_eq!(self.rig.pools.len(), 1);
        self.rig.restart(Loss::All);
        self.rig.heal().await;
        assert!(!self.rig.objects.feed.end().has_lost(&end) && self.rig.objects.feed.end().has_passed(&end));
        for version in self.purged.take() {
            assert!(self.delivered.borrow()[&version.id].purged().is_some(), "a delete was not delivered");
            let data = value_of(&version).map(|value| body(bytes_of(value)));
            assert_eq!(
                self.rig.objects.replicas.apply(VERSIONED, version, data, None).await.unwrap(),
                Applied::Superseded
            );
        }
        self.check().await;
        for version in self.rig.list(VERSIONED, true, 1_000).await.unwrap() {
            assert_eq!(self.delivered.borrow().get(&version.id), Some(&version), "a change was not delivered");
        }
    }
}

fn run(seed: u64) {
    block_on(async {
        let mut world = World::new(seed).await;
        for round in 0..8 {
            world.may_split_keys = round > 2;
            Box::pin(world.round(!seed.is_multiple_of(3))).await;
        }
        Box::pin(world.finish()).await;
    });
}

/// `SEED=7` runs one seed, and `POOL_SEEDS=500` more of them.
#[test]
#[ignore = "slow"]
fn pools_come_and_go_without_losing_or_reviving_anything() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    for seed in number("SEED").map_or(0..number("POOL_SEEDS").unwrap_or(3), |seed| seed..seed + 1) {
        println!("seed {seed}");
        run(seed);
    }
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "slow"]
fn the_simulation_finds_injected_bugs() {
    use storage_drive::planted::Planted::*;
    for bug in [LongestPage, SourceKept, TombstonesLeft, MovesRaiseEvents, DrainOvertakesFeed] {
        let seed = (0..60).map(|seed| 3 * seed).find(|&seed| super::rig::finds(bug, move || run(seed)));
        println!("{bug:?} was found by seed {seed:?}");
        assert!(seed.is_some(), "{bug:?} was not found");
    }
}
