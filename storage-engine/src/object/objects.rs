//! [`Objects`]: the handle to the object layer, and [`Store`], the parts that it is composed of.
use super::audit::AuditSink;
use super::bucket::Buckets;
use super::bucket::quota::Quotas;
use super::collect::Leftovers;
use super::coordination::Coordinator;
use super::damage::DamageList;
use super::encryption::Encryptor;
use super::feed::Feed;
use super::forecast::SharedHistory;
use super::lifecycle::KnownLifecycles;
use super::migration::Migrations;
use super::operation::writer::VersionWriter;
use super::pools::{Pool, Sets};
use super::problems::Problems;
use super::redundancy::Directories;
use super::replica::completeness::CompletenessState;
use super::replica::packed::Packs;
use super::set::{self, ErasureSet};
use super::system::SystemObjects;
use super::tier::Tiers;
use super::{Fences, Neighbour};
use crate::clock::{Clock, ClockDoubt, HlcClock};
use crate::drive::interface::StoreDrive;
use crate::drive::{Drive, OpenedStore, from_drive, to_drive};
use crate::metrics::Metrics;
use crate::seal::Keyring;
use crate::version::{Hlc, Origin};
use crate::worker::Workers;
use std::sync::{Arc, OnceLock};

/// A handle to the buckets and objects of a store. Cheap to clone.
#[derive(Clone)]
pub struct Objects(pub(crate) Arc<Store>);

/// The parts of the object layer. Each owns its state and refers only to parts that are listed above it.
pub(crate) struct Store {
    pub(super) clock: HlcClock,
    /// The origin (site ID) that this store records in the versions that it creates.
    pub(super) origin: Origin,
    pub(super) metrics: Arc<Metrics>,
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(super) buckets: Arc<Buckets>,
    pub(super) feed: Arc<Feed>,
    pub(super) writer: VersionWriter,
    pub(super) encryptor: Encryptor,
    pub(super) quotas: Quotas,
    started: tokio::time::Instant,
    pub(super) packs: Packs,
    pub(crate) tiers: Arc<Tiers>,
    /// The cache of lifecycle rules, for the expiration dates that clients see.
    pub(super) lifecycles: KnownLifecycles,
    pub(super) leftovers: Leftovers,
    pub(super) damage: Arc<DamageList>,
    pub(super) directories: Directories,
    pub(super) growth: SharedHistory,
    pub(crate) problems: Problems,
    pub(super) completeness: CompletenessState,
    pub(super) migrations: Migrations,
    pub(super) coordinator: Coordinator,
    fences: Arc<Fences>,
    workers: Workers,
    /// The drives as [`Objects::drives`] returns them. The engine itself does not use this list.
    compat_drives: Vec<Arc<dyn Drive>>,
    /// The proxy for reading versions that have not been replicated here yet.
    pub(super) neighbour: OnceLock<Arc<dyn Neighbour>>,
    pub(super) audit: OnceLock<Arc<dyn AuditSink>>,
}

impl Objects {
    /// Creates the object layer over a set of drives. `origin` identifies this store in the versions that it creates.
    ///
    /// The hybrid logical clock starts above every ballot that the drives have ever promised.
    pub fn new(drives: Vec<Arc<dyn Drive>>, parity: usize, clock: Arc<dyn Clock>, origin: Origin) -> Self {
        Objects::over(drives.into_iter().map(from_drive).collect(), parity, clock, origin)
    }

    /// Creates the object layer like [`Objects::new`], over drives that need no conversion.
    pub(crate) fn over(drives: Vec<Arc<dyn StoreDrive>>, parity: usize, clock: Arc<dyn Clock>, origin: Origin) -> Self {
        let ceiling = drives.iter().map(|d| d.ceiling()).max().unwrap_or(Hlc::ZERO);

        let clock = HlcClock::new(clock, ceiling);
        clock.log_oddities();
        Objects::with_clock(drives, parity, clock, origin)
    }

    /// Creates the object layer with a hybrid logical clock that is above every ballot that the drives have promised.
    pub(super) fn with_clock(drives: Vec<Arc<dyn StoreDrive>>, parity: usize, clock: HlcClock, origin: Origin) -> Self {
        Objects::with_set(ErasureSet::new(drives, parity, clock, Arc::default()), origin)
    }

    /// Creates the object layer on top of an erasure set.
    pub(super) fn with_set(set: ErasureSet, origin: Origin) -> Self {
        Objects::with_sets(Sets::single(set), origin)
    }

    /// Creates the object layer over the pools of one machine. There must be at least one, with at least one set.
    pub fn over_pools(pools: Vec<Pool<OpenedStore>>, clock: Arc<dyn Clock>, origin: Origin) -> Self {
        let slots = pools.iter().flat_map(|pool| &pool.sets).flat_map(|set| &set.slots);
        let clock = HlcClock::new(clock, slots.map(|slot| slot.ceiling()).max().unwrap_or(Hlc::ZERO));
        clock.log_oddities();
        let metrics = Arc::<Metrics>::default();
        let open = |_, set: OpenedStore| ErasureSet::in_slots(set.slots, set.parity, clock.clone(), metrics.clone());
        Objects::with_sets(Sets::new(pools.into_iter().map(|pool| pool.map(open)).collect()), origin)
    }

    pub(super) fn with_sets(sets: Sets, origin: Origin) -> Self {
        let (clock, metrics, sets) = (sets.clock.clone(), sets.metrics.clone(), Arc::new(sets));
        let is_new = sets.in_use().iter().all(|set| set::is_new(&set.drives));
        let system = Arc::new(SystemObjects::new(sets.clone(), origin.clone()));
        let buckets = Arc::new(Buckets::new(system.clone()));
        let feed = Arc::new(Feed::new(sets.clone(), system.clone()));
        Objects(Arc::new(Store {
            writer: VersionWriter::new(sets.clone(), feed.clone(), origin.clone()),
            encryptor: Encryptor::new(system.clone()),
            started: tokio::time::Instant::now(),
            quotas: Quotas::new(sets.clone(), system.clone()),
            packs: Packs::new(sets.clone(), system.clone(), buckets.clone()),
            tiers: Arc::new(Tiers::new(sets.clone(), system.clone(), buckets.clone())),
            lifecycles: KnownLifecycles::default(),
            leftovers: Leftovers::default(),
            damage: Arc::new(DamageList::new(system.clone(), buckets.clone(), is_new)),
            directories: Directories::default(),
            growth: SharedHistory::default(),
            problems: Problems::new(metrics.clone()),
            completeness: CompletenessState::default(),
            migrations: Migrations::default(),
            coordinator: Coordinator::default(),
            fences: Arc::default(),
            workers: Workers::new(clock.wall_clock()),
            compat_drives: sets.first().drives.iter().cloned().map(to_drive).collect(),
            neighbour: OnceLock::new(),
            audit: OnceLock::new(),
            clock,
            origin,
            metrics,
            sets,
            system,
            buckets,
            feed,
        }))
    }

    /// Returns the origin (site ID) that this store records in the versions that it creates.
    pub fn origin(&self) -> &Origin {
        &self.0.origin
    }

    /// Returns the drives of the erasure set that was the first at the start, indexed by slot. [`Objects::pools`] has all.
    pub fn drives(&self) -> &[Arc<dyn Drive>] {
        &self.0.compat_drives
    }

    /// Returns the drives of all attached erasure sets.
    pub(crate) fn store_drives(&self) -> Vec<Arc<dyn StoreDrive>> {
        self.0.sets.view().attached.iter().flat_map(|pool| &pool.sets).flat_map(|set| set.drives.clone()).collect()
    }

    /// Returns the store's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.0.metrics
    }

    /// Returns this machine's wall-clock time in Unix milliseconds.
    pub fn now_millis(&self) -> u64 {
        self.0.clock.now_millis()
    }

    /// Returns the time since the store started or, on several nodes, since the last takeover.
    pub fn uptime(&self) -> std::time::Duration {
        self.0.started.elapsed()
    }

    /// Returns why the system clock is currently distrusted, or `None` if it is trusted.
    pub fn clock_doubt(&self) -> Option<ClockDoubt> {
        self.0.clock.doubt()
    }

    /// Returns why S3 writes are currently paused, or `None` if they are allowed.
    pub fn writes_wait(&self) -> Option<String> {
        let doubt = self.clock_doubt().filter(|doubt| matches!(doubt, ClockDoubt::Jumped { .. }));
        doubt.map(|doubt| doubt.to_string())
    }

    /// Waits, up to a timeout, for slow drives to finish the writes that a quorum of other drives has already
    /// acknowledged.
    pub async fn settle(&self) {
        self.0.sets.settle().await;
    }

    /// Returns the store's master keys for server-side encryption.
    pub fn keys(&self) -> &Keyring {
        &self.0.encryptor.keys
    }

    /// Returns the fences: temporary blocks on client access to a bucket, which failover drills set to simulate an outage.
    pub fn fences(&self) -> &Arc<Fences> {
        &self.0.fences
    }

    /// Returns the registry of the store's background workers.
    pub fn workers(&self) -> &Workers {
        &self.0.workers
    }

    /// Returns a problem with the store's accounts that an operator must fix, if there is one.
    pub fn accounts_trouble(&self) -> Option<String> {
        self.0.problems.accounts()
    }

    /// Sets or clears the problem with the store's accounts. The health report shows this message.
    pub fn set_accounts_trouble(&self, trouble: Option<String>) {
        self.0.problems.set_accounts(trouble);
    }

    /// Returns one error message for each notification target that is not accepting events.
    pub fn event_troubles(&self) -> Vec<String> {
        self.0.problems.events()
    }

    /// Records why a notification target rejects a bucket's events, or with `None` that it accepts them.
    pub(crate) fn note_event_trouble(&self, receiver: &str, bucket: &str, why: Option<&str>) {
        self.0.problems.note_events(receiver, bucket, why);
    }

    /// Returns a reading of the hybrid logical clock that timestamps this store's writes.
    pub(crate) fn clock_reading(&self) -> Hlc {
        self.0.clock.present()
    }

    /// Sets the proxy for reading versions that have not been replicated here yet. Only the first call has an effect.
    pub fn set_neighbour(&self, neighbour: Arc<dyn Neighbour>) {
        let _ = self.0.neighbour.set(neighbour);
    }
}
