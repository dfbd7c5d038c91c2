//! [`Objects`]: the handle to the object layer. It creates the services, which callers use as its fields.

/// Creates a service like `with_clones`, in an `Arc`.
macro_rules! shared {
    ($($service:tt)*) => { Arc::new(with_clones!($($service)*)) };
}

mod journal_store;
pub(super) mod recovery_window;
mod tasks;
pub(super) mod term;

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
use super::request::uploads::Uploads;
use super::request::writer::VersionWriter;
use super::set::{self, ErasureSet};
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::{Method, Response};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use storage_core::clock::{Clock, ClockDoubt, HlcClock};
use storage_core::metrics::Metrics;
use storage_core::seal::Keyring;
use storage_core::with_clones;
use storage_core::worker::Workers;
use storage_drive::interface::DriveMirror;
use storage_drive::{Drive, OpenedStore};
use storage_model::version::{Hlc, Origin};

/// A handle to the [`Services`] of a store, as in `objects.reader.open(bucket, key, None)`. Cheap to clone.
#[derive(Clone)]
pub struct Objects(Arc<Services>);

/// Sends an S3 request with a method, a path and query, and a body.
pub type S3Client =
    Box<dyn Fn(Method, String, Bytes) -> BoxFuture<'static, anyhow::Result<Response<Bytes>>> + Send + Sync>;

/// The services of the object layer. `Objects::with_sets` shows which of them each one uses.
pub struct Services {
    pub clock: HlcClock,
    pub sets: Arc<Sets>,
    pub system: Arc<SystemObjects>,
    pub audit: Arc<Auditor>,
    pub cluster: Arc<Cluster>,
    pub encryptor: Arc<Encryptor>,
    pub journal: Arc<Journal>,
    pub buckets: Arc<Buckets>,
    pub feed: Arc<Feed>,
    pub tiers: Arc<Tiers>,
    pub packs: Arc<Packs>,
    pub quotas: Arc<Quotas>,
    pub completeness: Arc<CompletenessState>,
    pub freshness: Arc<LastVerdict>,
    pub damage: Arc<DamageList>,
    pub redundancy: Arc<RedundancyMonitor>,
    pub reader: Arc<Reader>,
    pub(super) writer: Arc<VersionWriter>,
    pub direct: Arc<DirectTransfers>,
    pub uploads: Arc<Uploads>,
    pub bucket_admin: Arc<BucketAdmin>,
    pub replicas: Arc<Replicas>,
    pub coordinator: Arc<Coordinator>,
    pub operations: Arc<Operations>,
    pub publisher: Arc<Publisher>,
    pub copies: Arc<Copies>,
    pub migrations: Arc<Migrations>,
    pub lifecycles: Arc<Lifecycles>,
    pub(super) windows: Arc<Windows>,
    pub(super) space: Arc<SpaceCounter>,
    pub pools: Arc<PoolAdmin>,
    pub forecaster: Arc<Forecaster>,
    pub problems: Problems,
    /// The client through which drills reach the S3 listener, once one serves this store.
    pub s3_client: OnceLock<S3Client>,
    workers: Workers,
}

impl Deref for Objects {
    type Target = Services;

    #[inline]
    fn deref(&self) -> &Services {
        &self.0
    }
}

impl Objects {
    /// Creates the object layer over a set of drives. `origin` identifies this store in the versions that it creates.
    ///
    /// The hybrid logical clock starts above every ballot that the drives have ever promised.
    pub fn new(drives: Vec<Arc<dyn Drive>>, parity: usize, clock: Arc<dyn Clock>, origin: Origin) -> Self {
        let ceiling = drives.iter().map(|d| d.ceiling()).max().unwrap_or(Hlc::ZERO);

        let clock = HlcClock::new(clock, ceiling);
        clock.log_oddities();
        Objects::with_clock(drives, parity, clock, origin)
    }

    /// Creates the object layer with a hybrid logical clock that is above every ballot that the drives have promised.
    pub(super) fn with_clock(drives: Vec<Arc<dyn Drive>>, parity: usize, clock: HlcClock, origin: Origin) -> Self {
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
        let uploads = shared! { Uploads::new(system, buckets, feed, encryptor, reader) };
        let bucket_admin = shared! { BucketAdmin { sets, system, buckets, feed, encryptor, uploads } };
        let (early_space, assemblies) = Default::default();
        let replicas = shared! {
            Replicas { sets, system, buckets, encryptor, packs, damage, leftovers, reader, writer; early_space, assemblies }
        };
        let coordinator = shared! { Coordinator::new(replicas, feed) };
        let operations = shared! {
            Operations { sets, system, buckets, encryptor, quotas, leftovers, reader, writer, coordinator, uploads }
        };
        let publisher = shared! { Publisher::new(replicas, feed) };
        let copies = shared! { Copies::new(replicas, operations, publisher) };
        let migrations = shared! { Migrations::new(bucket_admin, cluster) };
        let waiting = Default::default();
        let lifecycles = shared! { Lifecycles { sets, system, buckets, tiers, packs, operations; waiting } };
        let windows = shared! { Windows::new(sets, buckets, writer) };
        let space = shared! { SpaceCounter::new(sets, system, buckets) };
        let drains = Default::default();
        let pools = shared! { PoolAdmin { sets, system, cluster, buckets, feed, tiers, redundancy; drains } };
        let forecaster = shared! { Forecaster::new(pools) };
        Objects(Arc::new(Services {
            problems: Problems::new(sets.metrics.clone()),
            workers: Workers::new(clock.wall_clock()),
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
            uploads,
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
        &self.system.origin
    }

    /// Returns the store's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.sets.metrics
    }

    /// Returns this machine's wall-clock time in Unix milliseconds.
    pub fn now_millis(&self) -> u64 {
        self.clock.now_millis()
    }

    /// Returns why S3 writes are currently paused, or `None` if they are allowed.
    pub fn writes_wait(&self) -> Option<String> {
        let doubt = self.clock.doubt().filter(|doubt| matches!(doubt, ClockDoubt::Jumped { .. }));
        doubt.map(|doubt| doubt.to_string())
    }

    /// Whether this site refuses to read a bucket for clients, because of a forced failover.
    pub async fn refuses_reads(&self, bucket: &str) -> bool {
        let has_window = async { !matches!(self.buckets.recovery_window(bucket).await, Ok(None)) };
        !bucket.is_empty() && self.coordinator.site_roles.refuses_reads(bucket, has_window).await
    }

    /// Returns the store's master keys for server-side encryption.
    pub fn keys(&self) -> &Keyring {
        &self.encryptor.keys
    }

    /// Returns the admission gate, at which failover drills set fences to simulate an outage.
    pub fn fences(&self) -> &Arc<Fences> {
        &self.buckets.fences
    }

    /// Returns the registry of the store's background workers.
    pub fn workers(&self) -> &Workers {
        &self.workers
    }
}
