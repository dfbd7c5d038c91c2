//! [`BatchGate`]: makes requests wait for the keys of a replicated batch that is partly applied.
//!
//! A read of one key only checks the gate when it begins. It may then see a change of a batch that started meanwhile, but the
//! client's next request waits for the rest. A listing shows many keys at once, so a batch also waits for running listings.
use crate::metadata::system::SystemObjects;
use crate::{Bucket, Error};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::BucketId;
use tokio::sync::{OnceCell, OwnedRwLockReadGuard, RwLock, watch};
use tokio::time::timeout;
use uuid::Uuid;

const LOGS: &str = "batch/";
/// How long a request waits for a batch before its client is told to retry.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Returns the key of the system object that holds the redo log of a bucket's batch.
pub(crate) fn log_key(bucket: BucketId) -> String {
    format!("{LOGS}{}", bucket.0.as_simple())
}

/// The keys that must not be used until a batch is complete.
enum Closed {
    /// An earlier process left the batch, and its log has not been read yet.
    All,
    Keys(BTreeSet<String>),
}

#[derive(Clone, Copy)]
enum Wanted<'a> {
    Key(&'a str),
    Prefix(&'a str),
}

impl Closed {
    fn covers(&self, wanted: Wanted<'_>) -> bool {
        match (self, wanted) {
            (Closed::All, _) => true,
            (Closed::Keys(keys), Wanted::Key(key)) => keys.contains(key),
            (Closed::Keys(keys), Wanted::Prefix(prefix)) => {
                let mut following = keys.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
                following.next().is_some_and(|key| key.starts_with(prefix))
            }
        }
    }
}

/// One lock for each bucket, which exists while it is in use.
#[derive(Default)]
pub(crate) struct BucketLocks(Mutex<BTreeMap<BucketId, Weak<RwLock<()>>>>);

impl BucketLocks {
    pub(crate) fn of(&self, bucket: BucketId) -> Arc<RwLock<()>> {
        let mut locks = self.0.lock();
        if let Some(lock) = locks.get(&bucket).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(RwLock::new(()));
        locks.retain(|_, lock| lock.strong_count() > 0);
        locks.insert(bucket, Arc::downgrade(&lock));
        lock
    }
}

pub(crate) struct BatchGate {
    system: Arc<SystemObjects>,
    /// Set once `unfinished` has the logs of earlier processes.
    loaded: OnceCell<()>,
    /// The buckets that may have a redo log.
    unfinished: watch::Sender<BTreeMap<BucketId, Closed>>,
    listings: BucketLocks,
}

impl BatchGate {
    pub(super) fn new(system: Arc<SystemObjects>) -> Self {
        let (loaded, unfinished, listings) = Default::default();
        BatchGate { system, loaded, unfinished, listings }
    }

    /// Whether a request for the key has to call [`BatchGate::pass`]. This check costs less than that future.
    #[inline]
    pub(crate) fn may_hold(&self, bucket: &Bucket, key: &str) -> bool {
        !bucket.is_only_here && (!self.loaded.initialized() || self.covers(bucket.id, Wanted::Key(key)))
    }

    /// Waits until no partly applied batch changes the key.
    pub(crate) async fn pass(&self, bucket: &Bucket, key: &str) -> Result<(), Error> {
        if self.may_hold(bucket, key) { Box::pin(self.wait(bucket.id, Wanted::Key(key))).await } else { Ok(()) }
    }

    /// Waits until no partly applied batch changes a key with the prefix. No other batch begins while the guard exists.
    pub(crate) async fn listing(&self, bucket: &Bucket, prefix: &str) -> Result<OwnedRwLockReadGuard<()>, Error> {
        loop {
            if !bucket.is_only_here || self.loaded.initialized() {
                Box::pin(self.wait(bucket.id, Wanted::Prefix(prefix))).await?;
            }
            let guard = self.listings.of(bucket.id).read_owned().await;
            if !self.covers(bucket.id, Wanted::Prefix(prefix)) {
                return Ok(guard);
            }
        }
    }

    fn covers(&self, bucket: BucketId, wanted: Wanted<'_>) -> bool {
        self.unfinished.borrow().get(&bucket).is_some_and(|closed| closed.covers(wanted))
    }

    async fn wait(&self, bucket: BucketId, wanted: Wanted<'_>) -> Result<(), Error> {
        let is_open = if self.system.sets.first().is_read_only_node() {
            // A primary that this node cannot reach may be applying batches.
            self.system.presumed_document(&log_key(bucket)).await?.is_none()
        } else {
            self.load().await?;
            let mut unfinished = self.unfinished.subscribe();
            let open = unfinished.wait_for(|all| all.get(&bucket).is_none_or(|closed| !closed.covers(wanted)));
            timeout(WAIT_MAX, open).await.is_ok()
        };
        let why = "a batch of replicated changes is not completely applied yet; retry the request";
        if is_open { Ok(()) } else { Err(Error::Unavailable(why.into())) }
    }

    /// Finds the logs that earlier processes have left, unless that was done before.
    pub(crate) async fn load(&self) -> Result<(), Error> {
        let read = || async {
            for log in self.system.documents_with(LOGS, InDoubt::ListObjects).await? {
                if let Ok(id) = Uuid::try_parse(&log.key[LOGS.len()..]) {
                    self.set(BucketId(id), Closed::All);
                }
            }
            Ok::<(), Error>(())
        };
        self.loaded.get_or_try_init(read).await.copied()
    }

    /// Lists the buckets that may have a redo log.
    pub(crate) fn unfinished(&self) -> Vec<BucketId> {
        self.unfinished.borrow().keys().copied().collect()
    }

    fn set(&self, bucket: BucketId, closed: Closed) {
        self.unfinished.send_modify(|all| drop(all.insert(bucket, closed)));
    }

    /// Closes exactly these keys, if there are any, and waits for the listings that are running.
    pub(crate) async fn close(&self, bucket: BucketId, keys: Option<BTreeSet<String>>) {
        if let Some(keys) = keys {
            self.set(bucket, Closed::Keys(keys));
        }
        drop(self.listings.of(bucket).write_owned().await);
    }

    /// Opens all keys, and records that the bucket may have a redo log.
    pub(crate) fn open(&self, bucket: BucketId) {
        self.set(bucket, Closed::Keys(BTreeSet::new()));
    }

    /// Records that the bucket has no redo log.
    pub(crate) fn forget(&self, bucket: BucketId) {
        self.unfinished.send_modify(|all| drop(all.remove(&bucket)));
    }
}
