//! [`ErasureSet`]: quorum reads and writes of records, and erasure-coded blobs, over a fixed list of drives.
//!
//! A set knows records by bucket ID and key. Bucket metadata, quotas, master keys, tiers and everything else that exists
//! once per store is built on top of it.
//!
//! The set itself runs the commit protocol:
//! - `ballot` and `join` write records, and `withdraw` takes back those that missed their quorum.
//! - `resolve`, `older` and `scan` read records. `quiet` remembers the key ranges that scans can skip.
//! - `hedge` keeps slow drives from delaying a request, and `nodes` has what differs if the drives are on several nodes.
//! - `across` and `union` deal with versions of the same key in other sets.
//! - `flags`, `misses` and `pins` track the operations that are in flight.
//! - `faults` passes the damage that reads meet to the healer, and `changed` the versions that change while it works.
//!
//! Every other job has a service with private state, which callers get from the set, as in `set.blobs().store_body(..)`:
//! - [`Admission`] refuses writes that cannot reach a quorum, and delays them through `backpressure`.
//! - [`Blobs`] writes and reads object data, and [`ShardRepair`] checks and rebuilds its shards.
//! - [`Logs`] reads the drives' logs.
//! - [`CapacityMeter`] measures the space.
//! - [`Stager`] keeps new data safe on nodes with low parity.
//! - [`Adopter`] decides the writes of earlier primaries.
pub(super) mod across;
mod admission;
mod backpressure;
pub(super) mod ballot;
pub(super) mod blob;
mod capacity;
mod changed;
pub(super) mod faults;
mod flags;
mod hedge;
mod inherited;
mod join;
mod logs;
pub(super) mod misses;
mod nodes;
pub(super) mod older;
pub(super) mod pins;
pub(super) mod quiet;
pub(super) mod resolve;
pub(super) mod scan;
mod staging;
mod system_reads;
pub(super) mod union;
pub(super) mod withdraw;

use admission::{Admission, SpaceState};
use blob::{BlobState, Blobs, Rewrites, ShardRepair};
use capacity::{CapacityMeter, LastCapacity};
use changed::ChangedVersions;
use faults::Faults;
use flags::PendingFlags;
use futures::FutureExt;
use futures::future::join_all;
use inherited::Adopter;
use logs::{LogCaches, Logs};
use misses::Misses;
use pins::Pins;
use quiet::QuietRanges;
use staging::Stager;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_core::clock::HlcClock;
use storage_core::feed::activity::ActivityLog;
use storage_core::feed::sets::SetId;
use storage_core::metrics::Metrics;
use storage_drive::interface::Drive;
use storage_drive::{Count, DriveSlot};
use storage_model::quorum::{Quorum, SetQuorum};
use storage_model::record::{BucketId, Record};
use storage_model::version::Ballot;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;
use withdraw::SharedOutcomes;

/// The memory that answered requests may still hold for slow drives, in KiB, which bounds the cost of a hung drive.
/// Work that exceeds it is dropped, and read repair and healing make up for that.
const STRAGGLERS_KIB: usize = 64 * 1024;
/// The memory that each background request to a slow drive is charged besides its shards, in KiB.
const STRAGGLER_KIB: usize = 4;
/// How long a shutdown waits for the requests to slow drives.
const SETTLE_MAX: Duration = Duration::from_secs(5);
/// The longest wait for slow drives before an exact count. A drive that takes longer is outvoted by the others.
const COUNT_WAIT_MAX_MILLIS: u64 = 250;

/// The drives that share one erasure code and one quorum, and the state of the operations that are in flight on them.
pub struct ErasureSet {
    pub id: SetId,
    /// The slots that hold the set's drives, if the drives can be replaced and healed. Otherwise it is empty.
    pub slots: Vec<Arc<DriveSlot>>,
    /// The set's drives, indexed by slot.
    pub(super) drives: Vec<Arc<dyn Drive>>,
    pub(crate) quorum: SetQuorum,
    /// Set if the drives are on several nodes.
    nodes: Option<Box<nodes::AcrossNodes>>,
    /// The store's clock, from which all ballots come.
    pub(super) clock: HlcClock,
    pub(super) metrics: Arc<Metrics>,
    /// The drive set's epoch, which new operations send with their requests. It rises when a new drive joins.
    epoch: AtomicU64,
    /// The number of client reads and writes since startup.
    requests: AtomicU64,
    /// The tracker of in-flight writes and of the drives that miss them.
    pub(super) misses: Misses,
    pub(super) changed: ChangedVersions,
    /// The missing and corrupt shards that reads have met.
    pub(super) faults: Arc<Faults>,
    /// Committed writes that are not yet flagged as committed (`acked`) on all drives.
    pending_flags: PendingFlags,
    /// Which unacknowledged writes this process has committed or withdrawn.
    pub(super) outcomes: SharedOutcomes,
    /// Attempts up to this ballot may come from an earlier process.
    started_at: Ballot,
    /// The blobs that are being read or written, which garbage collection must not free.
    pub(super) pins: Pins,
    /// Bounds the bytes kept for slow drives, in KiB.
    stragglers: Arc<Semaphore>,
    /// The store's log of changed buckets.
    pub(super) activity: Arc<ActivityLog>,
    /// The store's cache of key ranges that scans can skip.
    pub(super) skipped: Arc<QuietRanges>,
    /// Notified when the set's damaged versions may have been restored or deleted.
    pub(super) review: Notify,

    // The state of the services. Its fields are private to each service's module.
    space: SpaceState,
    blob_state: BlobState,
    rewrites: Rewrites,
    log_caches: LogCaches,
    last_capacity: LastCapacity,
}

/// Whether all drives are present, and none has ever stored anything.
pub(super) fn is_new(drives: &[Arc<dyn Drive>]) -> bool {
    drives.iter().all(|drive| drive.incarnation().is_some() && *drive.head().borrow() == 0)
}

impl ErasureSet {
    /// Creates a set in which `parity` of the drives hold parity. `clock` must be above every ballot that the drives have
    /// promised.
    pub(super) fn new(drives: Vec<Arc<dyn Drive>>, parity: usize, clock: HlcClock, metrics: Arc<Metrics>) -> Self {
        let quorum = Quorum { n: drives.len(), k: drives.len() - parity };
        let started_at = drives.iter().map(|d| d.ceiling()).fold(Ballot::from_millis(clock.now_millis()), Ballot::max);
        ErasureSet {
            quorum: quorum.into(),
            id: SetId::FIRST,
            slots: Vec::new(),
            activity: Arc::default(),
            skipped: Arc::default(),
            review: Notify::new(),
            nodes: None,
            clock,
            metrics,
            epoch: AtomicU64::new(drives.iter().map(|d| d.epoch()).max().unwrap_or(1)),
            requests: AtomicU64::default(),
            misses: Misses::new(&drives, is_new(&drives)),
            changed: ChangedVersions::default(),
            faults: Arc::default(),
            pending_flags: PendingFlags::default(),
            outcomes: SharedOutcomes::default(),
            started_at,
            pins: Pins::default(),
            stragglers: Arc::new(Semaphore::new(STRAGGLERS_KIB)),
            space: SpaceState::default(),
            blob_state: BlobState::new(quorum.k, parity),
            rewrites: Rewrites::default(),
            log_caches: LogCaches::default(),
            last_capacity: LastCapacity::default(),
            drives,
        }
    }

    /// Creates a set whose drives can be replaced.
    pub(super) fn in_slots(slots: Vec<Arc<DriveSlot>>, parity: usize, clock: HlcClock, metrics: Arc<Metrics>) -> Self {
        let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
        ErasureSet { slots, ..ErasureSet::new(drives, parity, clock, metrics) }
    }

    /// Gives the set its ID in a store, and the state that all of the store's sets share.
    pub(super) fn in_pool(self, id: SetId, pins: Pins, activity: Arc<ActivityLog>, skipped: Arc<QuietRanges>) -> Self {
        ErasureSet { id, pins, activity, skipped, ..self }
    }

    /// Returns the number by which reports and logs know the drive in a slot.
    pub(crate) fn drive_number(&self, slot: usize) -> usize {
        self.id.first_drive(self.drives.len()) + slot
    }

    /// Returns the name of a background worker of which each set has one.
    pub(crate) fn worker_name(&self, job: &str) -> String {
        if self.id == SetId::FIRST { job.to_owned() } else { format!("{job}/{}.{}", self.id.pool, self.id.index) }
    }

    /// Returns the drive set's current epoch, a counter that increases when a new drive joins. An operation reads it at
    /// its start and sends it with all its requests.
    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Sets the drive set's epoch for operations that start from now on.
    pub(super) fn enter_epoch(&self, epoch: u64) {
        self.epoch.fetch_max(epoch, Ordering::AcqRel);
    }

    /// Runs `work` in the background, so that the response does not wait for it. Examples are writes to slow drives and
    /// marking records as committed. `bytes` is the memory that `work` holds.
    ///
    /// Correctness must not depend on its completion: a crash drops it like a lost message, and a shutdown only waits
    /// briefly.
    pub(super) fn background(&self, bytes: usize, work: impl Future<Output = ()> + Send + 'static) {
        let kib = u32::try_from(STRAGGLER_KIB + bytes / 1024).unwrap_or(u32::MAX);
        let Ok(permit) = self.stragglers.clone().try_acquire_many_owned(kib) else { return };
        #[allow(clippy::disallowed_methods)] // the one spawn of the object layer; bounded by the permit
        tokio::spawn(work.map(move |()| drop(permit)));
    }

    /// Waits, up to a timeout, for the work that [`ErasureSet::background`] has started.
    pub(super) async fn settle(&self) {
        let all = self.stragglers.acquire_many(STRAGGLERS_KIB as u32);
        drop(timeout(SETTLE_MAX, all).await);
    }

    /// Returns the number of client reads and writes since startup. Background work slows down while it rises.
    pub(super) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Returns the number and size of a bucket's versions, as the median over the drives: one that was offline may have
    /// missed some.
    pub(super) fn count(&self, bucket: BucketId) -> Count {
        let drives = self.drives.iter().filter(|drive| drive.incarnation().is_some());
        let mut counts: Vec<Count> = drives.map(|drive| drive.count(bucket)).collect();
        counts.sort_by_key(|count| (count.versions, count.bytes));
        counts.get(counts.len() / 2).copied().unwrap_or_default()
    }

    /// Waits until all drives have the bucket's acknowledged writes, and so count them.
    pub(super) async fn settle_bucket(&self, bucket: BucketId) {
        let pending = self.pending_flags.ballots_in(bucket);
        for _ in 0..COUNT_WAIT_MAX_MILLIS {
            if pending.is_disjoint(&self.pending_flags.ballots_in(bucket)) {
                return;
            }
            self.clock.sleep(1).await;
        }
    }

    /// Tells the drives to free a record's shards, because its data is stored elsewhere. A drive that is offline, or
    /// restarts, keeps them until this is called again.
    pub(super) async fn release_shards(&self, record: &Record) {
        join_all(self.drives.iter().map(|drive| drive.release_blobs(record))).await;
    }
}

/// The services of a set. Each is only a reference to it, so getting one costs nothing.
impl ErasureSet {
    pub(crate) fn blobs(&self) -> Blobs<'_> {
        Blobs { set: self }
    }

    pub(crate) fn shard_repair(&self) -> ShardRepair<'_> {
        ShardRepair { set: self }
    }

    pub(crate) fn logs(&self) -> Logs<'_> {
        Logs { set: self }
    }

    pub(crate) fn admission(&self) -> Admission<'_> {
        Admission { set: self }
    }

    pub(crate) fn capacity(&self) -> CapacityMeter<'_> {
        CapacityMeter { set: self }
    }

    pub(crate) fn stager(&self) -> Stager<'_> {
        Stager { set: self }
    }

    fn adopter(&self) -> Adopter<'_> {
        Adopter { set: self }
    }
}
