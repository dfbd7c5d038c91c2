//! [`Objects`]: the object layer over one set of drives, and the state its operations share.
use super::backpressure::Backpressure;
use super::blob::UnreadBytes;
use super::bucket::BucketCache;
use super::bucket::quota::QuotaLedgers;
use super::collect::Leftover;
use super::delivery::DeliveryCache;
use super::flags::PendingFlags;
use super::heal::Misses;
use super::lifecycle::KnownLifecycles;
use super::pins::Pins;
use super::tier::Tiers;
use super::troubles::Troubles;
use super::turns::Turns;
use super::{Fences, Neighbour};
use crate::clock::{Clock, ClockDoubt, HlcClock};
use crate::drive::Drive;
use crate::erasure::code::{self, Code};
use crate::feed::backlog::QuietSpans;
use crate::feed::sightings::Sightings;
use crate::metrics::Metrics;
use crate::quorum::Quorum;
use crate::seal::Keyring;
use crate::version::{Hlc, Origin, Stamp};
use futures::FutureExt;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The object layer over one set of drives; cheap to clone.
#[derive(Clone)]
pub struct Objects(pub(crate) Arc<Inner>);

/// What all operations share.
pub(crate) struct Inner {
    /// The drives of the set, by slot.
    pub(crate) drives: Vec<Arc<dyn Drive>>,
    pub(crate) quorum: Quorum,
    /// The erasure code of new blobs.
    pub(super) code: Result<Arc<Code>, code::Error>,
    pub(crate) clock: HlcClock,
    /// Name of this store in every version born in it.
    pub(crate) origin: Origin,
    /// Map epoch that new operations carry. It rises when a new drive joins.
    epoch: AtomicU64,
    /// Changes the feed showed lately; without them readers would only get more duplicates.
    pub(crate) sightings: Mutex<Sightings>,
    /// Stretches of the logs in which nothing waits for a reader.
    pub(crate) quiet: Mutex<QuietSpans>,
    pub(crate) metrics: Arc<Metrics>,
    /// Reads and writes of clients since the start. Healing makes room for them.
    pub(super) requests: AtomicU64,
    /// The writes under way.
    pub(super) misses: Misses,
    /// Writes that are committed, which not all drives know yet.
    pub(super) pending_flags: PendingFlags,
    /// Blobs that are being read or written.
    pub(super) pins: Pins,
    /// Whether new shard files are worth caching.
    pub(super) unread: UnreadBytes,
    /// Holds writes back while the collector makes room for them.
    pub(super) backpressure: Backpressure,
    /// What uploads and transfers that ended left behind.
    pub(super) leftovers: Mutex<Vec<Leftover>>,
    /// For changes that the first request of a kind makes to a document.
    pub(super) turns: Turns,
    /// Buckets already read.
    pub(crate) buckets: BucketCache,
    /// What counts towards their quotas beyond the counts of the drives.
    pub(super) quotas: QuotaLedgers,
    /// Their lifecycles, for what clients are told.
    pub(super) lifecycles: KnownLifecycles,
    /// Where buckets are replicated to, and how far that has come.
    pub(super) deliveries: DeliveryCache,
    /// The master keys that seal what is encrypted.
    pub(crate) keys: Keyring,
    /// Where the bytes of old versions may go.
    pub(crate) tiers: Tiers,
    /// Why inventories cannot be written.
    pub(crate) inventory_troubles: Troubles,
    /// Bounds the bytes kept for slow drives, in KiB.
    stragglers: Arc<Semaphore>,
    fences: Arc<Fences>,
    /// What is wrong with the accounts of the store, for its health.
    accounts_trouble: Mutex<Option<String>>,
    /// Why receivers refuse the events of buckets, by receiver and bucket.
    event_troubles: Mutex<BTreeMap<(String, String), String>>,
    /// Reads versions that are not here yet.
    pub(crate) neighbour: OnceLock<Arc<dyn Neighbour>>,
}

/// Bytes that answered requests may still keep in memory for slow drives, in KiB: a drive that hangs costs this much
/// and no more. What does not fit is dropped; readers and healing catch up on it.
const STRAGGLERS_KIB: usize = 64 * 1024;
/// What one such request counts besides its shards.
const STRAGGLER_KIB: usize = 4;
/// How long a stop waits for slow drives.
const SETTLE_MAX: Duration = Duration::from_secs(5);

impl Objects {
    /// The object layer over one set of drives. `origin` names this store in every version born here.
    ///
    /// The clock starts above every reading that the drives ever promised.
    pub fn new(drives: Vec<Arc<dyn Drive>>, parity: usize, clock: Arc<dyn Clock>, origin: Origin) -> Self {
        let ceiling = drives.iter().map(|d| d.ceiling()).max().unwrap_or(Hlc::ZERO);
        let epoch = drives.iter().map(|d| d.epoch()).max().unwrap_or(1);
        let quorum = Quorum { n: drives.len(), k: drives.len() - parity };
        let clock = HlcClock::new(clock, ceiling);
        clock.log_oddities();
        let misses = Misses::new(&drives);
        Objects(Arc::new(Inner {
            drives,
            quorum,
            code: Code::new(quorum.k, parity).map(Arc::new),
            clock,
            origin,
            epoch: AtomicU64::new(epoch),
            sightings: Mutex::default(),
            quiet: Mutex::default(),
            metrics: Arc::default(),
            requests: AtomicU64::default(),
            misses,
            pending_flags: PendingFlags::default(),
            pins: Pins::default(),
            unread: UnreadBytes::default(),
            backpressure: Backpressure::default(),
            leftovers: Mutex::default(),
            turns: Turns::default(),
            buckets: BucketCache::default(),
            quotas: QuotaLedgers::default(),
            lifecycles: KnownLifecycles::default(),
            deliveries: DeliveryCache::default(),
            keys: Keyring::default(),
            tiers: Tiers::default(),
            inventory_troubles: Troubles::default(),
            stragglers: Arc::new(Semaphore::new(STRAGGLERS_KIB)),
            fences: Arc::default(),
            accounts_trouble: Mutex::default(),
            event_troubles: Mutex::default(),
            neighbour: OnceLock::new(),
        }))
    }

    /// The name this store gives to every version born in it.
    pub fn origin(&self) -> &Origin {
        &self.0.origin
    }

    /// The drives of the set, by slot.
    pub fn drives(&self) -> &[Arc<dyn Drive>] {
        &self.0.drives
    }

    /// What this store counts.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.0.metrics
    }

    /// The time of this machine in Unix milliseconds.
    pub fn now_millis(&self) -> u64 {
        self.0.clock.now_millis()
    }

    /// Why the clock of this machine is not believed at the moment; `None`: it is.
    pub fn clock_doubt(&self) -> Option<ClockDoubt> {
        self.0.clock.doubt()
    }

    /// Why clients may not write yet; `None`: they may.
    pub fn writes_wait(&self) -> Option<String> {
        let doubt = self.clock_doubt().filter(|doubt| matches!(doubt, ClockDoubt::Jumped { .. }));
        doubt.map(|doubt| doubt.to_string())
    }

    /// Waits until slow drives have what was answered without them, but no longer than a working disk may take.
    pub async fn settle(&self) {
        let all = self.0.stragglers.acquire_many(STRAGGLERS_KIB as u32);
        drop(timeout(SETTLE_MAX, all).await);
    }

    /// The master keys of this store.
    pub fn keys(&self) -> &Keyring {
        &self.0.keys
    }

    /// Buckets whose clients are turned away at the S3 front door.
    pub fn fences(&self) -> &Arc<Fences> {
        &self.0.fences
    }

    /// What a person must mend in the accounts of the store; `None`: nothing.
    pub fn accounts_trouble(&self) -> Option<String> {
        self.0.accounts_trouble.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
    /// Keeps what is wrong with the accounts, so that the health of the store shows it.
    pub fn set_accounts_trouble(&self, trouble: Option<String>) {
        *self.0.accounts_trouble.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }

    /// Why each receiver refuses events, a sentence each; empty: none does.
    pub fn event_troubles(&self) -> Vec<String> {
        let held = self.0.event_troubles.lock().unwrap_or_else(PoisonError::into_inner);
        let mut of_receivers: BTreeMap<&str, (&str, Vec<&str>)> = BTreeMap::new();
        for ((receiver, bucket), why) in &*held {
            of_receivers.entry(receiver).or_insert((why, Vec::new())).1.push(bucket);
        }
        let said = |(receiver, (why, buckets)): (&str, (&str, Vec<&str>))| {
            format!("the receiver {receiver} refuses events of {}, which wait: {why}", buckets.join(", "))
        };
        of_receivers.into_iter().map(said).collect()
    }
    /// Notes whether a receiver refuses events of a bucket (`why`), and logs when that begins and ends for a receiver.
    pub(crate) fn note_event_trouble(&self, receiver: &str, bucket: &str, why: Option<&str>) {
        let mut held = self.0.event_troubles.lock().unwrap_or_else(PoisonError::into_inner);
        let refuses = |held: &BTreeMap<(String, String), String>| held.keys().any(|(name, _)| name == receiver);
        let name = (receiver.to_owned(), bucket.to_owned());
        let before = refuses(&held);
        match why {
            Some(why) => drop(held.insert(name, why.to_owned())),
            None => drop(held.remove(&name)),
        }
        match (before, why) {
            (false, Some(why)) => tracing::warn!(receiver, bucket, why, "A receiver refuses events. They wait."),
            (true, None) if !refuses(&held) => tracing::info!(receiver, "The receiver takes events again."),
            _ => {}
        }
        self.0.metrics.receiver_refuses(receiver, refuses(&held));
    }

    /// A reading of the clock by which everything that is written here is dated.
    pub(crate) fn clock_reading(&self) -> Hlc {
        self.0.clock.present()
    }

    /// Asks `neighbour` from now on for versions that are not here. Only the first call counts.
    pub fn set_neighbour(&self, neighbour: Arc<dyn Neighbour>) {
        let _ = self.0.neighbour.set(neighbour);
    }
}

impl Inner {
    /// The epoch for an operation that begins now. All its requests carry it.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }
    /// Operations that begin from now on are of this epoch.
    pub(super) fn enter_epoch(&self, epoch: u64) {
        self.epoch.fetch_max(epoch, Ordering::AcqRel);
    }

    /// The collector will delete this.
    pub(super) fn leave(&self, leftover: Leftover) {
        self.leftovers.lock().unwrap_or_else(PoisonError::into_inner).push(leftover);
    }

    /// A stamp of this store.
    pub(super) fn stamp(&self, hlc: Hlc) -> Stamp {
        Stamp::new(hlc, self.origin.clone())
    }

    /// Runs `work` after the request is answered: slow drives, lazy flags. `bytes` is what it keeps in memory.
    /// Nothing may depend on its end: a kill cuts it off like a lost message, and a stop waits only for a while.
    pub(crate) fn background(&self, bytes: usize, work: impl Future<Output = ()> + Send + 'static) {
        let kib = u32::try_from(STRAGGLER_KIB + bytes / 1024).unwrap_or(u32::MAX);
        let Ok(permit) = self.stragglers.clone().try_acquire_many_owned(kib) else { return };
        #[allow(clippy::disallowed_methods)] // the one spawn of the object layer; bounded by the permit
        tokio::spawn(work.map(move |()| drop(permit)));
    }
}
