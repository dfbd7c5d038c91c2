//! Pools: a store over several erasure sets, which can be added and drained while it runs.
//!
//! A key hashes to one set in each pool, and each of its versions lives in one of those sets. [`Sets`] offers the operations
//! of one set over all of them. `docs/design/pools.md` explains why that is safe.
//!
//! - `map` is the list of pools and their states, `stored` reads and writes it, and `view` pairs it with the drives.
//! - `read` merges what the sets return, and `deletes` tells it when to read again.
//! - `placement` chooses the set for new data, and `write` commits records there.
//! - `relocate` moves one version, and `split` removes outdated records.
//! - `admin` attaches and removes pools. `background/pools` activates and drains them.
pub(crate) mod admin;
mod deletes;
pub(crate) mod map;
mod placement;
mod read;
pub(crate) mod relocate;
mod shape;
mod split;
mod stored;
mod view;
mod write;

pub use map::PoolState;
pub use placement::KeyHash;
pub use shape::{SetShape, split_into_sets};
pub use storage_core::feed::sets::{PoolId, SETS_MAX, SetId};
pub(crate) use view::View;

use super::Error;
use super::set::ErasureSet;
use super::set::pins::Pins;
use crate::set::quiet::QuietRanges;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use map::PoolMap;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage_core::clock::HlcClock;
use storage_core::feed::activity::ActivityLog;
use storage_core::metrics::Metrics;
use storage_core::worker;
use storage_drive::Count;
use storage_drive::interface::Drive;
use storage_model::record::BucketId;
use tokio::sync::watch;

/// How often a change of the map checks whether the operations that began before it have ended.
const QUIESCE_POLL: Duration = Duration::from_millis(5);

/// A group of equal erasure sets.
#[derive(Clone, Debug)]
pub struct Pool<S> {
    pub id: PoolId,
    pub sets: Vec<S>,
}

impl<S> Pool<S> {
    pub(crate) fn map<T>(self, mut convert: impl FnMut(SetId, S) -> T) -> Pool<T> {
        let sets = (0..).zip(self.sets).map(|(index, set)| convert(SetId { pool: self.id, index }, set));
        Pool { id: self.id, sets: sets.collect() }
    }
}

/// All erasure sets of a store.
pub struct Sets {
    pub(crate) clock: HlcClock,
    pub(crate) metrics: Arc<Metrics>,
    /// The blobs that are being read or written in any set.
    pub(crate) pins: Pins,
    pub activity: Arc<ActivityLog>,
    pub(crate) skipped: Arc<QuietRanges>,
    view: watch::Sender<Arc<View>>,
    /// The views that were replaced, and that operations may still use.
    earlier: Mutex<Vec<Weak<View>>>,
    /// Held while the map is read from the drives or changed.
    changing: tokio::sync::Mutex<()>,
    locks: relocate::VersionLocks,
    deletes: deletes::Deletes,
    split: split::SplitVersions,
    /// The number of client requests that involved several pools.
    pub(crate) client_requests: AtomicU64,
}

impl Sets {
    /// Combines pools, of which there must be at least one. The map is read when it is first needed.
    pub(crate) fn new(pools: Vec<Pool<ErasureSet>>) -> Sets {
        let first = &pools[0].sets[0];
        let (clock, metrics, pins) = (first.clock.clone(), first.metrics.clone(), Pins::default());
        let activity = first.activity.clone();
        let skipped = first.skipped.clone();
        let attached = pools
            .into_iter()
            .map(|pool| pool.map(|id, set| Arc::new(set.in_pool(id, pins.clone(), activity.clone(), skipped.clone()))));
        Sets {
            view: watch::Sender::new(Arc::new(View::new(attached.collect(), None))),
            earlier: Mutex::default(),
            changing: Default::default(),
            locks: Default::default(),
            deletes: Default::default(),
            split: Default::default(),
            client_requests: AtomicU64::default(),
            clock,
            metrics,
            pins,
            activity,
            skipped,
        }
    }

    /// Wraps a set that is known to be the whole store.
    pub(crate) fn single(set: ErasureSet) -> Sets {
        let sets = Sets::new(vec![Pool { id: SetId::FIRST.pool, sets: vec![set] }]);
        sets.publish(|view| view.with_map(PoolMap::of_first(SetId::FIRST.pool, 1)));
        sets
    }

    /// Returns the current pool map with its sets, even if it cannot serve requests. A change of the map waits until it
    /// is dropped.
    pub(crate) fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// Returns the current view, after reading the map if necessary.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the map is unreadable, or one of its pools is missing.
    pub(crate) async fn ready(&self) -> Result<Arc<View>, Error> {
        let mut view = self.view();
        if view.map.is_none() {
            drop(view);
            view = Box::pin(self.load()).await?;
        }
        view.problem.clone().map_or(Ok(view), |problem| Err(Error::unavailable(problem)))
    }

    /// Returns a receiver that is notified when the pools change.
    pub(crate) fn changes(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    pub(crate) fn publish(&self, change: impl FnOnce(&View) -> View) {
        self.view.send_modify(|view| {
            let mut earlier = self.earlier.lock();
            earlier.retain(|view| view.strong_count() > 0);
            earlier.push(Arc::downgrade(view));
            *view = Arc::new(change(view));
        });
        // Adding or removing a pool changes which versions exist, so the cached ranges that scans skip are invalid.
        self.skipped.clear();
    }

    /// Waits until no operation uses an earlier view of the pools.
    pub(crate) async fn quiesce(&self) {
        let earlier = self.earlier.lock().clone();
        while earlier.iter().any(|view| view.strong_count() > 0) {
            tokio::time::sleep(QUIESCE_POLL).await;
        }
    }

    pub(crate) fn first(&self) -> Arc<ErasureSet> {
        self.view().attached[0].sets[0].clone()
    }

    /// Returns the attached sets, except those that were drained.
    pub fn in_use(&self) -> Vec<Arc<ErasureSet>> {
        self.view().in_use().cloned().collect()
    }

    /// Runs `work` once for each set that is in use now or later, and drops it when that set is drained. It never returns.
    pub async fn for_each<F: Future>(&self, work: impl Fn(Arc<ErasureSet>) -> F) {
        let (mut changes, mut begun, mut running) = (self.changes(), BTreeSet::new(), FuturesUnordered::new());
        loop {
            for set in self.in_use().into_iter().filter(|set| begun.insert(set.id)) {
                let (id, mut changes, mut work) = (set.id, self.changes(), Box::pin(work(set)));
                running.push(async move {
                    let drained = async { drop(changes.wait_for(|view| view.in_use().all(|set| set.id != id)).await) };
                    tokio::select! {
                        () = drained => worker::dismiss(work),
                        _ = &mut work => {}
                    }
                });
            }
            tokio::select! {
                _ = changes.changed() => {}
                Some(()) = running.next() => {}
            }
        }
    }

    /// Checks that some set takes writes.
    pub(crate) fn check_writable(&self) -> Result<(), Error> {
        self.view().in_use().map(|set| set.admission().check_writable()).reduce(Result::or).unwrap_or(Ok(()))
    }

    /// Returns a number that rises with each read and write.
    pub(crate) fn requests(&self) -> u64 {
        self.view().in_use().map(|set| set.requests()).sum()
    }

    /// Returns the number and size of a bucket's versions.
    pub(crate) fn count(&self, bucket: BucketId) -> Count {
        sum(self.view().in_use().map(|set| set.count(bucket)))
    }

    /// Waits until all drives count the bucket's acknowledged writes.
    pub(crate) async fn settle_bucket(&self, bucket: BucketId) {
        join_all(self.in_use().iter().map(|set| set.settle_bucket(bucket))).await;
    }

    /// Waits, up to a timeout, for slow drives to finish the writes that a quorum of other drives has acknowledged.
    pub async fn settle(&self) {
        join_all(self.in_use().iter().map(|set| set.settle())).await;
    }

    /// Whether the term must end, because a write of an earlier one was adopted that the caches may have missed (rule 39).
    pub fn has_stale_caches(&self) -> bool {
        self.view().in_use().any(|set| set.has_stale_caches())
    }

    /// Returns the drives of all attached erasure sets.
    pub fn drives(&self) -> Vec<Arc<dyn Drive>> {
        self.view().attached.iter().flat_map(|pool| &pool.sets).flat_map(|set| set.drives.clone()).collect()
    }
}

pub(crate) fn sum(counts: impl Iterator<Item = Count>) -> Count {
    counts.fold(Count::default(), |a, b| Count { versions: a.versions + b.versions, bytes: a.bytes + b.bytes })
}
