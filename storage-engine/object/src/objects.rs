//! [`Objects`]: the handle to the object layer. It creates the services, and forwards each call to one of them.

/// Creates a service like `with_clones`, in an `Arc`.
macro_rules! shared {
    ($($service:tt)*) => { Arc::new(with_clones!($($service)*)) };
}

/// Defines methods of [`Objects`] that call the method of the same name on a service, or the one named after `=`.
/// A value in parentheses after that name is passed as the last argument.
///
/// An `async` method returns the service's own future, because a second future around it would copy the arguments.
macro_rules! forward {
    ($service:ident:) => {};
    (
        $service:ident: $(#[$doc:meta])*
        $vis:vis async fn $name:ident $args:tt -> $output:ty $(= $to:ident $(($last:expr))?)?; $($rest:tt)*
    ) => {
        forward!($service: $(#[$doc])* $vis fn $name $args -> impl Future<Output = $output> $(= $to $(($last))?)?; $($rest)*);
    };
    ($service:ident: $(#[$doc:meta])* $vis:vis fn $name:ident $args:tt $(-> $output:ty)?; $($rest:tt)*) => {
        forward!($service: $(#[$doc])* $vis fn $name $args $(-> $output)? = $name; $($rest)*);
    };
    (
        $service:ident: $(#[$doc:meta])*
        $vis:vis fn $name:ident($($arg:ident: $type:ty),*) $(-> $output:ty)? = $to:ident $(($last:expr))?; $($rest:tt)*
    ) => {
        $(#[$doc])*
        $vis fn $name(&self, $($arg: $type),*) $(-> $output)? {
            self.0.$service.$to($($arg,)* $($last)?)
        }
        forward!($service: $($rest)*);
    };
}

mod buckets;
mod compat;
mod journal_store;
pub(super) mod recovery_window;
mod replication;
pub(super) mod services;
mod store;
mod tasks;
pub(super) mod term;
mod versions;

use super::Fences;
use super::background::forecast::Forecaster;
use super::background::lifecycle::Lifecycles;
use super::background::pools::PoolAdmin;
use super::background::recovery_window::Windows;
use super::background::space::SpaceCounter;
use super::metadata::audit::Auditor;
use super::metadata::audit::deletes::DeleteLog;
use super::metadata::bucket::Buckets;
use super::metadata::cluster::Cluster;
use super::metadata::completeness::CompletenessState;
use super::metadata::damage::DamageList;
use super::metadata::encryption::Encryptor;
use super::metadata::feed::Feed;
use super::metadata::freshness::LastVerdict;
use super::metadata::journal::Journal;
use super::metadata::leftovers::Leftovers;
use super::metadata::packed::Packs;
use super::metadata::problems::Problems;
use super::metadata::quotas::Quotas;
use super::metadata::redundancy::RedundancyMonitor;
use super::metadata::system::SystemObjects;
use super::metadata::tier::Tiers;
use super::pool::{Pool, Sets};
use super::request::buckets::BucketAdmin;
use super::request::coordination::Coordinator;
use super::request::copies::Copies;
use super::request::direct::DirectTransfers;
use super::request::migration::Migrations;
use super::request::operation::Operations;
use super::request::publication::Publisher;
use super::request::read::Reader;
use super::request::replica::Replicas;
use super::request::writer::VersionWriter;
use super::set::{self, ErasureSet};
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::{Method, Response};
use std::sync::{Arc, OnceLock};
use storage_core::clock::{Clock, ClockDoubt, HlcClock, wall_clock};
use storage_core::metrics::Metrics;
use storage_core::seal::Keyring;
use storage_core::with_clones;
use storage_core::worker::Workers;
use storage_drive::interface::StoreDrive;
use storage_drive::{Drive, OpenedStore, from_drive, to_drive};
use storage_model::version::{Hlc, Origin};

/// A handle to the buckets and objects of a store. Cheap to clone.
#[derive(Clone)]
pub struct Objects(pub Arc<Store>);

/// Sends an S3 request with a method, a path and query, and a body.
pub type S3Client =
    Box<dyn Fn(Method, String, Bytes) -> BoxFuture<'static, anyhow::Result<Response<Bytes>>> + Send + Sync>;

/// The services of the object layer. [`Objects::with_sets`] shows which of them each one uses.
pub struct Store {
    pub(super) clock: HlcClock,
    pub sets: Arc<Sets>,
    pub system: Arc<SystemObjects>,
    pub(super) audit: Arc<Auditor>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) encryptor: Arc<Encryptor>,
    pub(super) journal: Arc<Journal>,
    pub(super) buckets: Arc<Buckets>,
    pub(super) feed: Arc<Feed>,
    pub(crate) tiers: Arc<Tiers>,
    pub(super) packs: Arc<Packs>,
    pub(super) quotas: Arc<Quotas>,
    pub(super) completeness: Arc<CompletenessState>,
    pub(super) freshness: Arc<LastVerdict>,
    pub(super) damage: Arc<DamageList>,
    pub(super) redundancy: Arc<RedundancyMonitor>,
    pub(super) reader: Arc<Reader>,
    pub(super) writer: Arc<VersionWriter>,
    pub(super) direct: Arc<DirectTransfers>,
    pub(super) bucket_admin: Arc<BucketAdmin>,
    pub(super) replicas: Arc<Replicas>,
    pub(super) coordinator: Arc<Coordinator>,
    pub operations: Arc<Operations>,
    pub publisher: Arc<Publisher>,
    pub copies: Arc<Copies>,
    pub(super) migrations: Arc<Migrations>,
    pub(super) lifecycles: Arc<Lifecycles>,
    pub(super) windows: Arc<Windows>,
    pub(super) space: Arc<SpaceCounter>,
    pub(super) pools: Arc<PoolAdmin>,
    pub(super) forecaster: Arc<Forecaster>,
    pub problems: Problems,
    /// The client through which drills reach the S3 listener, once one serves this store.
    pub s3_client: OnceLock<S3Client>,
    workers: Workers,
    /// The drives as [`Objects::drives`] returns them. The engine itself does not use this list.
    compat_drives: Vec<Arc<dyn Drive>>,
}

impl Objects {
    /// Creates the object layer over a set of drives. `origin` identifies this store in the versions that it creates.
    ///
    /// The hybrid logical clock starts above every ballot that the drives have ever promised.
    pub fn new(drives: Vec<Arc<dyn Drive>>, parity: usize, clock: Arc<dyn Clock>, origin: Origin) -> Self {
        Objects::over(drives.into_iter().map(from_drive).collect(), parity, clock, origin)
    }

    /// Creates the object layer like [`Objects::new`], over drives that need no conversion.
    pub fn over(drives: Vec<Arc<dyn StoreDrive>>, parity: usize, clock: Arc<dyn Clock>, origin: Origin) -> Self {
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

    /// Creates the services, from the lowest layer to the highest.
    fn with_sets(sets: Sets, origin: Origin) -> Self {
        let sets = Arc::new(sets);
        let clock = sets.clock.clone();
        let is_new = sets.in_use().iter().all(|set| set::is_new(&set.drives));
        let system = shared! { SystemObjects::new(sets, origin) };
        let deletes = shared! { DeleteLog::new(system) };
        let audit = shared! { Auditor::new(clock, deletes) };
        let cluster = shared! { Cluster::new(sets) };
        let encryptor = shared! { Encryptor::new(system, cluster) };
        let journal = shared! { Journal::new(system, encryptor) };
        let buckets = shared! { Buckets::new(system) };
        let feed = shared! { Feed::new(sets, system, buckets) };
        let tiers = shared! { Tiers::new(sets, system, buckets) };
        let packs = shared! { Packs { sets, system, buckets } };
        let quotas = shared! { Quotas::new(sets, system, buckets, audit) };
        let leftovers = Arc::<Leftovers>::default();
        let completeness = shared! { CompletenessState::new(system, feed) };
        let damage = shared! { DamageList::new(system, buckets, is_new) };
        let redundancy = shared! { RedundancyMonitor::new(sets, damage) };
        let reader = shared! { Reader::new(sets, buckets, feed, encryptor, tiers, packs, completeness, origin) };
        let writer = shared! { VersionWriter { sets, buckets, feed, packs, deletes, origin } };
        let direct = shared! { DirectTransfers { sets, encryptor, reader } };
        let bucket_admin = shared! { BucketAdmin { sets, system, buckets, feed, encryptor } };
        let replicas =
            shared! { Replicas { sets, system, buckets, encryptor, packs, damage, leftovers, reader, writer } };
        let coordinator = shared! { Coordinator::new(replicas, feed) };
        let operations =
            shared! { Operations { sets, system, buckets, encryptor, quotas, leftovers, reader, writer, coordinator } };
        let publisher = shared! { Publisher::new(replicas, feed) };
        let copies = shared! { Copies::new(replicas, operations, publisher) };
        let migrations = shared! { Migrations::new(bucket_admin, cluster) };
        let lifecycles = shared! { Lifecycles { sets, system, buckets, tiers, packs, operations } };
        let windows = shared! { Windows::new(sets, buckets, writer) };
        let space = shared! { SpaceCounter::new(sets, system, buckets) };
        let drains = Default::default();
        let pools = shared! { PoolAdmin { sets, system, cluster, buckets, feed, tiers, redundancy; drains } };
        let forecaster = shared! { Forecaster::new(pools) };
        Objects(Arc::new(Store {
            problems: Problems::new(sets.metrics.clone()),
            workers: Workers::new(wall_clock(&clock)),
            compat_drives: sets.first().drives.iter().cloned().map(to_drive).collect(),
            clock,
            sets,
            system,
            audit,
            cluster,
            encryptor,
            journal,
            buckets,
            feed,
            tiers,
            packs,
            quotas,
            completeness,
            freshness: Arc::default(),
            s3_client: OnceLock::new(),
            damage,
            redundancy,
            reader,
            writer,
            direct,
            bucket_admin,
            replicas,
            coordinator,
            operations,
            publisher,
            copies,
            migrations,
            lifecycles,
            windows,
            space,
            pools,
            forecaster,
        }))
    }

    /// Returns the origin (site ID) that this store records in the versions that it creates.
    pub fn origin(&self) -> &Origin {
        &self.0.system.origin
    }

    /// Returns the drives of the erasure set that was the first at the start, indexed by slot. [`Objects::pools`] has all.
    pub fn drives(&self) -> &[Arc<dyn Drive>] {
        &self.0.compat_drives
    }

    /// Returns the store's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.0.sets.metrics
    }

    /// Returns this machine's wall-clock time in Unix milliseconds.
    pub fn now_millis(&self) -> u64 {
        self.0.clock.now_millis()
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

    /// Returns the admission gate, at which failover drills set fences to simulate an outage.
    pub fn fences(&self) -> &Arc<Fences> {
        &self.0.buckets.fences
    }

    /// Returns the registry of the store's background workers.
    pub fn workers(&self) -> &Workers {
        &self.0.workers
    }

    /// Returns a problem with the store's accounts that an operator must fix, if there is one.
    pub fn accounts_trouble(&self) -> Option<String> {
        self.0.problems.accounts.lock().clone()
    }

    /// Sets or clears the problem with the store's accounts. The health report shows this message.
    pub fn set_accounts_trouble(&self, trouble: Option<String>) {
        *self.0.problems.accounts.lock() = trouble;
    }

    /// Returns one error message for each notification target that is not accepting events.
    pub fn event_troubles(&self) -> Vec<String> {
        self.0.problems.events()
    }
}
