//! One pass over a pool that is draining (commit protocol rule 50), and the progress of the drain.
//!
//! A version that has moved leaves only a stub, so a pass after a restart needs no saved position.
use super::PoolAdmin;
use super::report::DrainProgress;
use crate::metadata::feed::floors::Floors;
use crate::pool::map::DrainStart;
use crate::pool::relocate::{Cargo, stays_in_set};
use crate::pool::{Pool, PoolId, sum};
use crate::set::ErasureSet;
use crate::set::scan::Depth;
use crate::{Bucket, Error};
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_drive::planted::{self, Planted};
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{BucketId, Record};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

const PAGE_KEYS: usize = 1_024;
/// The longest pause that a drain makes while clients are active.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The keys that move at the same time, so that they share the syncs of the drives.
const KEYS_AT_ONCE: usize = 256;
/// The data that moves at the same time, and the most that one version counts, because large ones are streamed.
const BYTES_AT_ONCE: usize = 32 << 20;
const VERSION_BYTES_MAX: u64 = 8 << 20;
/// Moving a version takes about as long as moving this many bytes.
const BYTES_PER_VERSION: u64 = 128 << 10;

/// What this process has seen of the running drains.
#[derive(Default)]
pub(crate) struct Drains(Mutex<BTreeMap<PoolId, Observed>>);

struct Observed {
    start: DrainStart,
    buckets: Vec<BucketId>,
    /// When this process began to drain, and the work that was left then.
    since: (Instant, u64),
    waiting_for: Option<String>,
}

/// Returns the number and size of the object versions in a pool.
pub(super) fn content(pool: &Pool<Arc<ErasureSet>>, buckets: &[BucketId]) -> (u64, u64) {
    let count = sum(pool.sets.iter().flat_map(|set| buckets.iter().map(|bucket| set.count(*bucket))));
    (count.versions.max(0).cast_unsigned(), count.bytes.max(0).cast_unsigned())
}

fn drain_cost((versions, bytes): (u64, u64)) -> u64 {
    versions * BYTES_PER_VERSION + bytes
}

impl Drains {
    fn begin(&self, pool: &Pool<Arc<ErasureSet>>, start: DrainStart, buckets: Vec<BucketId>) {
        let since = (Instant::now(), drain_cost(content(pool, &buckets)));
        if !self.has_begun(pool.id, start) {
            self.0.lock().insert(pool.id, Observed { start, buckets, since, waiting_for: None });
        }
    }

    pub(super) fn has_begun(&self, pool: PoolId, start: DrainStart) -> bool {
        self.0.lock().get(&pool).is_some_and(|observed| observed.start == start)
    }

    pub(super) fn set_waiting(&self, pool: PoolId, why: Option<String>) {
        if let Some(observed) = self.0.lock().get_mut(&pool) {
            observed.waiting_for = why;
        }
    }

    pub(super) fn progress(&self, pool: Option<&Pool<Arc<ErasureSet>>>, start: DrainStart) -> DrainProgress {
        let drains = self.0.lock();
        let observed = pool.and_then(|pool| drains.get(&pool.id)).filter(|observed| observed.start == start);
        let left = pool.zip(observed).map_or((start.versions, start.bytes), |(pool, it)| content(pool, &it.buckets));
        let seconds_left = observed.filter(|observed| observed.waiting_for.is_none()).and_then(|observed| {
            let done = observed.since.1.checked_sub(drain_cost(left)).filter(|done| *done > 0)?;
            Some((observed.since.0.elapsed().as_secs_f64() * drain_cost(left) as f64 / done as f64).ceil() as u64)
        });
        DrainProgress {
            total_versions: start.versions.max(left.0),
            total_bytes: start.bytes.max(left.1),
            versions_left: left.0,
            bytes_left: left.1,
            seconds_left,
            waiting_for: observed.and_then(|observed| observed.waiting_for.clone()),
        }
    }
}

/// One attempt to move everything out of a pool.
pub(super) struct Pass<'a> {
    pools: &'a PoolAdmin,
    pool: Pool<Arc<ErasureSet>>,
    start: DrainStart,
    memory: Semaphore,
    /// Why the first version was left behind.
    obstacle: Mutex<Option<String>>,
}

/// The part of a bucket that is in one set.
struct Source<'a> {
    set: &'a ErasureSet,
    /// The bucket, or `None` for the system objects.
    bucket: Option<&'a Bucket>,
    floors: Floors,
}

impl<'a> Pass<'a> {
    pub(super) fn new(pools: &'a PoolAdmin, pool: Pool<Arc<ErasureSet>>, start: DrainStart) -> Self {
        Pass { pools, pool, start, memory: Semaphore::new(BYTES_AT_ONCE), obstacle: Mutex::default() }
    }

    /// Returns why something was left behind, or `None` if the pool has nothing more that counts or the drain was cancelled.
    pub(super) async fn run(self) -> Result<Option<String>, Error> {
        let sets = &self.pools.sets;
        if !planted::has(Planted::DrainOvertakesWrites) {
            sets.quiesce().await;
        }
        let buckets = self.pools.buckets.list().await?;
        let stored = self.pools.buckets.list_stored().await?;
        self.pools.drains.begin(&self.pool, self.start, stored.iter().map(|bucket| bucket.id).collect());
        // Open uploads go first, so that completing them need not copy their parts.
        for bucket in [None].into_iter().chain(buckets.iter().map(Some)).collect::<Vec<_>>() {
            for set in &self.pool.sets {
                self.drain_bucket(set, bucket).await?;
            }
        }
        // A kept record is written beside its version's data, so only now can no new one come to this pool.
        self.pools.buckets.shadows.keys.wait_for_all().await;
        for shadow in self.pools.buckets.list_shadows().await? {
            for set in &self.pool.sets {
                self.drain_bucket(set, Some(&shadow)).await?;
            }
        }
        Ok(self.obstacle.into_inner())
    }

    fn is_cancelled(&self) -> bool {
        self.pools.sets.view().entry(self.pool.id).is_none_or(|pool| pool.drain != Some(self.start))
    }

    async fn drain_bucket(&self, set: &ErasureSet, bucket: Option<&Bucket>) -> Result<(), Error> {
        let id = bucket.map_or(BucketId::SYSTEM, |bucket| bucket.id);
        let requests = || self.pools.sets.client_requests.load(Ordering::Relaxed);
        let mut after: Option<String> = None;
        while !self.is_cancelled() {
            let scan =
                set.scan_with_doubt_policy(id, "", after.as_deref(), PAGE_KEYS, Depth::All, InDoubt::Fail, &[]).await?;
            let source = Source { set, bucket, floors: self.pools.feed.floors(id).await? };
            let keys = scan.keys.iter().filter(|found| !found.records.iter().any(stays_in_set));
            let moves: Vec<_> = keys.map(|found| self.drain_key(&source, &found.records).boxed()).collect();
            let (begun, before) = (Instant::now(), requests());
            let mut moves = stream::iter(moves).buffer_unordered(KEYS_AT_ONCE).boxed();
            let mut outcome = Ok(());
            while let Some(moved) = moves.next().await {
                outcome = outcome.and(moved);
            }
            drop(moves);
            outcome?;
            let Some(through) = scan.through else { break };
            after = Some(through);
            if requests() != before {
                // Clients are active, so the drain takes half of the time, as healing does.
                sleep(begun.elapsed().min(PAUSE_MAX)).await;
            }
        }
        Ok(())
    }

    /// Moves the versions of a key in turn, since concurrent writes of one key would compete. Fails if no other key could move either.
    async fn drain_key(&self, source: &Source<'_>, records: &[Record]) -> Result<(), Error> {
        for record in records.iter().rev() {
            if record.version.is_stub() || self.is_cancelled() {
                continue;
            }
            let why = match self.drain_version(source, record).await {
                Ok(None) => continue,
                Ok(Some(why)) => why,
                Err(error) if error.is_read_only() || matches!(error, Error::Full) => return Err(error),
                Err(error) => format!("cannot move key {:?}: {error}", record.key()),
            };
            let place = source.bucket.map_or("system objects".to_owned(), |bucket| format!("bucket {}", bucket.name));
            self.obstacle.lock().get_or_insert(format!("{place}: {why}"));
        }
        Ok(())
    }

    /// Returns why the version has to stay for now.
    async fn drain_version(&self, source: &Source<'_>, record: &Record) -> Result<Option<String>, Error> {
        let is_live = record.version.is_live();
        // The copy raises no event, so the original must have raised its own.
        let lacking = source.floors.lacking_in(&[source.set], record.bucket, &record.version).await;
        if let Some(consumer) = lacking.filter(|_| !planted::has(Planted::DrainOvertakesFeed)) {
            // The name of a link begins with the IDs of its rule and its bucket.
            let name = consumer.splitn(3, '/').nth(2).unwrap_or(&consumer);
            return Ok(Some(format!("change feed consumer {name} is behind")));
        }
        // A tombstone also stays in the source after it was copied, so an earlier pass may have moved it.
        if !is_live
            && (planted::has(Planted::TombstonesLeft) || !self.pools.sets.is_home(source.set.id, record).await?)
        {
            return Ok(None);
        }
        let bytes: u64 = record.blobs.iter().map(|blob| blob.size_bytes).sum();
        let _memory = self.memory.acquire_many(bytes.min(VERSION_BYTES_MAX) as u32).await;
        // A pass can take days, in which the bucket may begin to use tiers or to replicate.
        let bucket = match source.bucket {
            None => None,
            Some(shadow) if shadow.id.is_shadow() => Some(shadow.clone()),
            Some(bucket) => match self.pools.buckets.bucket_to_read(&bucket.name).await {
                Err(Error::NoSuchBucket(_)) => return Ok(None),
                bucket => Some(bucket?),
            },
        };
        let uses_tiers = bucket.as_ref().is_some_and(|bucket| bucket.uses_tiers);
        let cargo = if !is_live && !bucket.as_ref().is_some_and(Bucket::keeps_purged) {
            Cargo::Nothing
        } else if uses_tiers && self.pools.tiers.is_cold(record).await? {
            Cargo::NamesOnly
        } else {
            Cargo::Shards
        };
        let has_moved = match self.pools.sets.move_out(source.set, record, cargo, uses_tiers).await {
            // The version was deleted and its data freed before its bucket had to keep such data.
            Err(Error::Corrupt(_)) if !is_live => {
                self.pools.sets.move_out(source.set, record, Cargo::NamesOnly, uses_tiers).await?
            }
            moved => moved?,
        };
        Ok((!has_moved).then(|| format!("key {:?} was changed while it was being moved", record.key())))
    }
}
