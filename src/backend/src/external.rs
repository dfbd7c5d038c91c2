//! [`ExternalStore`]: MinIO, Ceph or AWS S3 as a site's own store, or as the source of an import.
//!
//! Such a store has no change feed, so each bucket gets a catalog in the journal with one row per version. Scans and the
//! store's events keep the catalog current, and links read it as a feed. See docs/decisions/external-stores.md.
//!
//! - Without I/O: `xml`, `headers` and `listing` parse responses, `row` and `notes` define the catalog's content, `merge`
//!   decides what a listing means, and `digest` computes checksums. `prefixes` says what to scan, `schedule` when, and
//!   `hidden` what a scan may miss. `lost_commits` says what a failover of the journal's database can explain.
//! - Access: `remote` reads the store, `catalog` the journal (with `batch` and `locks`), and `bucket` joins the two.
//! - Finding changes: `observe` updates one key and `scan` all of them. `watch` runs both, driven by `events` and `hints`.
//!   `failed_keys` retries single keys, and `freshness` serves switches and verifications.
//! - `copy` opens a rule's target as the source of a restore.
//! - Serving: `feed` returns records and `read` data. `write` stores replicas under the lock in `key`.
mod arn;
mod batch;
mod bucket;
mod bucket_list;
mod catalog;
pub mod copy;
pub(crate) mod deletes;
mod digest;
pub mod events;
mod failed_keys;
mod feed;
mod freshness;
pub mod hidden;
mod hints;
pub mod key;
mod leader;
pub(crate) mod lifecycle;
mod locks;
mod lost_commits;
mod merge;
mod notes;
mod observe;
mod observer;
mod prefixes;
pub mod problem;
mod read;
pub mod remote;
mod roles;
pub mod row;
mod scan;
pub(crate) mod schedule;
#[cfg(test)]
mod tests;
mod watch;
mod write;

pub use digest::Digester;
pub(crate) use failed_keys::FailedKeys;
pub use merge::version_id_of;
pub use problem::Problem;
pub use read::Opened;
pub use row::is_provisional;
pub use watch::BucketState;
pub use write::again::write_again;
pub use write::fence::{PolicyFence, Unenforceable};

use super::s3::Dialect;
use super::s3::rest::Rest;
use super::{Backlog, Body, BucketInfo, ConsumerUsage, Cursor, Error, FeedBatch, Interest, Stretch};
use bucket::Bucket;
use catalog::Catalog;
use events::{EventSettings, Events, Hint, HintKind, Hints};
use futures::FutureExt;
use isthmus_journal::{Journal, catalog::Catalogs};
use isthmus_report::ReasonCode;
use key::KeyGuard;
use notes::{COMPLETE, CONSUMER, Consumer, Scan};
use parking_lot::Mutex;
use prefixes::Prefixes;
use problem::journal_failed;
use remote::{Remote, Server};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::feed::activity::ActivityLog;
use storage_model::version::{Origin, Version, VersionId};
use storage_object::site_roles::FailoverRoles;
use tokio::time::Instant;
use watch::Watched;
use write::sharing::entry::Entry;

/// The catalogs whose notes hold the state of site replication, and the calls to the leader. No bucket can have these names.
pub const ENTRIES_CATALOG: &str = "*";
const CALLS_CATALOG: &str = "*calls";
/// How long a bucket's settings are cached.
const SETTINGS_TTL: Duration = Duration::from_secs(2);
/// The time that is allowed for the event of a write to pass through a working stream.
const EVENT_DELAY: Duration = Duration::from_secs(1);

/// How to reach an external store and learn its changes.
#[derive(Clone)]
pub struct Settings {
    pub rest: Rest,
    /// The dialect for writing, or `None` to detect it.
    pub dialect: Option<Dialect>,
    pub scan_interval: Duration,
    pub events: EventSettings,
}

/// What an external store is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The site's own store. Replicas in it keep their origin.
    Site,
    /// The source of an import. It is only read, and all its versions get the same origin.
    Import,
}

/// How closely the versions that the catalog already has are examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Only as far as a listing shows them. On MinIO, that includes tags and locks.
    Listing,
    /// With their tags and locks.
    Attributes,
}

/// An S3 store that isthmus does not run. Methods that [`super::Store`] also has follow its contracts, except that
/// records may be provisional until [`ExternalStore::prepare`] has returned them.
pub struct ExternalStore {
    /// Distinguishes this store's catalogs from others in the journal.
    name: String,
    purpose: Purpose,
    origin: Origin,
    clock: Arc<dyn Clock>,
    db: Arc<dyn Catalogs>,
    settings: Mutex<Settings>,
    server: Arc<Server>,
    events: Arc<Events>,
    catalogs: Mutex<BTreeMap<String, Arc<Catalog>>>,
    bucket_settings: Mutex<BTreeMap<String, (BucketInfo, Instant)>>,
    /// Lets one task at a time read a bucket's settings.
    settings_reads: locks::KeyMutexes,
    last_listing: tokio::sync::Mutex<Option<(Instant, remote::CreationTimes)>>,
    watched: tokio::sync::watch::Sender<BTreeMap<String, Arc<Watched>>>,
    buffers: read::Buffers,
    writer: write::Writer,
    /// The site's failover roles. Only the leader among the replicators holds them.
    roles: Mutex<Option<Arc<FailoverRoles>>>,
    role_storage: roles::InJournal,
    /// The notes of the catalog of calls, as last read.
    calls: tokio::sync::watch::Sender<BTreeMap<String, String>>,
    urgent_db: Arc<dyn Catalogs>,
    needs_leader: tokio::sync::Notify,
    changed: Arc<ActivityLog>,
    /// The prefix of the tokens in `changed`. It differs for each process, because a peer keeps its token across a restart.
    run_id: String,
    sharing: tokio::sync::watch::Sender<write::sharing::State>,
}

fn all_readable(mut failed: FailedKeys) -> Result<(), Error> {
    let error = |(key, problem): (String, Problem)| Error::unavailable(format!("{problem} (key {key:?})"));
    failed.pop_first().map(error).map_or(Ok(()), Err)
}

/// Removes the catalogs for which `keep`, given the names of the store and the bucket, returns `false`.
pub async fn retain_catalogs(journal: &dyn Journal, keep: impl Fn(&str, &str) -> bool) -> Result<(), Error> {
    retain(&*journal.catalogs(), keep).await
}

async fn retain(db: &dyn Catalogs, keep: impl Fn(&str, &str) -> bool) -> Result<(), Error> {
    let all = db.list().await.map_err(journal_failed)?;
    let unused: Vec<i64> = all.iter().filter(|info| !keep(&info.store, &info.bucket)).map(|info| info.id).collect();
    db.remove(&unused).await.map_err(journal_failed)
}

impl ExternalStore {
    /// Creates the store without contacting it. Versions that its clients write get `origin`.
    pub fn new(
        name: &str,
        purpose: Purpose,
        origin: Origin,
        settings: Settings,
        journal: Arc<dyn Journal>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        Self::at(Server::default(), name, purpose, origin, settings, journal, clock)
    }

    fn at(
        server: Server,
        name: &str,
        purpose: Purpose,
        origin: Origin,
        settings: Settings,
        journal: Arc<dyn Journal>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let events = Arc::new(Events::default());
        events.configure(settings.rest.clone(), settings.events.clone());
        let db = journal.catalogs();
        let storage = roles::InJournal { journal, origin: origin.clone(), clock: clock.clone(), lease: (0, "".into()) };
        Arc::new(ExternalStore {
            roles: Mutex::new((!db.is_shared()).then(|| Arc::new(FailoverRoles::over(Box::new(storage.clone()))))),
            urgent_db: storage.journal.urgent_catalogs(),
            role_storage: storage,
            calls: Default::default(),
            needs_leader: Default::default(),
            changed: Arc::default(),
            run_id: storage_drive::entropy::id().to_string(),
            name: name.into(),
            purpose,
            origin,
            clock,
            db,
            settings: Mutex::new(settings),
            server: Arc::new(server),
            events,
            catalogs: Mutex::default(),
            bucket_settings: Mutex::default(),
            settings_reads: Default::default(),
            last_listing: Default::default(),
            watched: tokio::sync::watch::Sender::new(BTreeMap::new()),
            buffers: Default::default(),
            writer: Default::default(),
            sharing: Default::default(),
        })
    }

    /// Replaces the settings. Operations that are running finish with the earlier ones.
    pub fn configure(&self, settings: Settings) {
        self.events.configure(settings.rest.clone(), settings.events.clone());
        *self.settings.lock() = settings;
        self.bucket_settings.lock().clear();
    }

    pub fn settings(&self) -> Settings {
        self.settings.lock().clone()
    }

    pub fn rest(&self) -> Rest {
        self.settings.lock().rest.clone()
    }

    pub fn events(&self) -> Arc<Events> {
        self.events.clone()
    }

    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Sets the buckets that [`ExternalStore::run`] keeps current.
    pub fn watch(&self, buckets: BTreeSet<String>) {
        self.watch_prefixes(buckets.into_iter().map(|bucket| (bucket, String::new())));
    }

    fn prefixes(&self, bucket: &str) -> Prefixes {
        self.watched.borrow().get(bucket).map(|watched| watched.prefixes.lock().clone()).unwrap_or_default()
    }

    /// Scans the watched buckets and follows their events. It never returns.
    pub async fn run(&self) {
        tokio::join!(watch::run(self).boxed(), watch::probe(self), leader::run(self).boxed());
    }

    /// Returns the state of every watched bucket.
    pub fn states(&self) -> Vec<BucketState> {
        self.watched.borrow().values().map(|watched| watched.state(self)).collect()
    }

    /// Returns the state of a bucket if it is watched.
    pub fn state(&self, bucket: &str) -> Option<BucketState> {
        self.watched.borrow().get(bucket).map(|watched| watched.state(self))
    }

    /// Returns why the store does not answer or rejects the credentials, if it does.
    pub fn unreachable(&self) -> Option<String> {
        self.server.failure.lock().clone()
    }

    /// Scans a whole bucket now. On success, the catalog has every change that was made before the call.
    pub async fn scan(&self, bucket: &str, depth: Depth) -> Result<(), Error> {
        all_readable(self.scan_readable(bucket, depth).await?)
    }

    fn new_scan(&self, bucket: &str, reads_attributes: bool) -> Scan {
        Scan {
            started_millis: self.clock.now_millis(),
            reads_attributes,
            prefixes: self.prefixes(bucket),
            ..Scan::default()
        }
    }

    /// Updates these keys now, including their tags and locks.
    pub async fn refresh(&self, bucket: &str, keys: &[String]) -> Result<(), Error> {
        all_readable(self.refresh_readable(bucket, keys).await?)
    }

    async fn refresh_key(&self, bucket: &Bucket<'_>, key: &str) -> Result<(), Error> {
        if key.is_empty() || observe::is_reserved(key) {
            return Ok(());
        }
        let (rows, entries) = observe::refresh(bucket, key, Depth::Attributes, observe::LOCK_WAIT).await?;
        self.settle(bucket.name(), key, &rows, &entries).await
    }

    /// Updates the catalog with the changes whose events this replicator has received, or knows that it has missed.
    pub async fn flush_hints(&self, bucket: &str) -> Result<(), Error> {
        let Some(watched) = self.watched.borrow().get(bucket).cloned() else { return Ok(()) };
        let scanned = self.catalog(bucket).await?.note(&COMPLETE).unwrap_or_default();
        let keys = watched.hints.keys();
        if watched.hints.needs_scan_after(scanned.started_millis) {
            self.scan_readable(bucket, Depth::Listing).await?;
        }
        self.refresh(bucket, &keys).await
    }

    /// Removes a bucket's catalog. Its cursors expire.
    pub async fn forget(&self, bucket: &str) -> Result<(), Error> {
        retain(&*self.db, |store, name| store != self.name || name != bucket).await?;
        self.forget_settings(bucket);
        let open = self.catalogs.lock().remove(bucket);
        if let Some(catalog) = open {
            // Reading the counters of the removed catalog fails, which wakes the readers of its change feed.
            let _ = catalog.counters().await;
        }
        Ok(())
    }

    /// Makes the next call of [`ExternalStore::bucket`] ask the store.
    pub fn forget_settings(&self, bucket: &str) {
        let _changing = self.changed.changing(bucket);
        self.bucket_settings.lock().remove(bucket);
    }

    /// Locks a key in all replicators, and reads its rows.
    pub async fn lock(&self, bucket: &str, key: &str) -> Result<KeyGuard<'_>, Error> {
        KeyGuard::acquire(self.access(bucket).await?, key).await
    }

    /// Returns a version with its final birth, reading the object if necessary. The result may be a later state, such as a
    /// tombstone. The data of a small object stays in memory for the next [`ExternalStore::read_version`].
    ///
    /// # Errors
    /// [`Error::Invalid`] if the object is archived or encrypted with a customer-provided key.
    pub async fn prepare(&self, bucket: &str, version: &Version) -> Result<Version, Error> {
        if !is_provisional(version) {
            return Ok(version.clone());
        }
        read::prepare(&self.access(bucket).await?, &version.key, version.id).await
    }

    /// Opens an object for a caller that computes the final birth itself, while it stores the data.
    ///
    /// # Errors
    /// [`Error::NoSuchVersion`] if the version was deleted or overwritten. The change feed then has that change.
    pub async fn open(&self, bucket: &str, version: &Version) -> Result<Opened, Error> {
        read::open(&self.access(bucket).await?, version).await
    }

    /// Saves the final birth of an opened version, and returns the version's current state.
    pub async fn record(&self, bucket: &str, version: &Version) -> Result<Version, Error> {
        read::record(&self.access(bucket).await?, version).await
    }

    /// Returns a bucket's settings.
    pub async fn bucket(&self, name: &str) -> Result<BucketInfo, Error> {
        // Waiting is limited, because the callers would otherwise fail one after the other while the store is down.
        let _turn = tokio::time::timeout(SETTINGS_TTL, self.settings_reads.of(name).lock_owned()).await;
        let (id, ttl) = (self.bucket_id(name).await?, self.probe_interval(name, SETTINGS_TTL));
        if let Some((info, _)) =
            self.bucket_settings.lock().get(name).filter(|it| it.0.id == id && it.1.elapsed() < ttl)
        {
            return Ok(info.clone());
        }
        let remote = self.remote_bucket(name);
        let (versioned, object_lock) = Box::pin(futures::future::join(remote.is_versioned(), remote.has_lock())).await;
        let info = BucketInfo {
            id,
            name: name.into(),
            versioned: versioned?,
            object_lock: object_lock?,
            ..BucketInfo::default()
        };
        self.bucket_settings.lock().insert(name.into(), (info.clone(), Instant::now()));
        Ok(info)
    }

    /// Returns a bucket's ID. It follows from the name, unless site replication has created the bucket or seen its deletion.
    async fn bucket_id(&self, name: &str) -> Result<String, Error> {
        let shared = if self.purpose == Purpose::Site { Entry::load(self, name).await? } else { Entry::default() };
        Ok(if shared.notice.local_id.is_empty() { feed::bucket_id(&self.name, name) } else { shared.notice.local_id })
    }

    /// Reads up to `limit` changes after `cursor`, waiting until there is one.
    pub async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error> {
        let catalog = self.catalog(bucket).await?;
        let batch = feed::changes(&catalog, feed::position(&catalog, cursor)?, limit).await?;
        Ok(FeedBatch { bucket: self.bucket_id(bucket).await?, ..batch })
    }

    /// Returns the end of a bucket's change feed, once the bucket's existing objects are before it.
    pub async fn head(&self, bucket: &str) -> Result<Cursor, Error> {
        let catalog = self.listed_catalog(bucket).await?;
        Ok(feed::cursor(&catalog, catalog.counters().await?.head))
    }

    /// Measures the known changes that come after `cursor` and match `interest`.
    pub async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error> {
        let catalog = self.catalog(bucket).await?;
        feed::backlog(&catalog, feed::position(&catalog, cursor)?, interest).await
    }

    /// Returns a version's record, if the catalog has one.
    pub async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error> {
        Ok(self.records(bucket, key, Some(id)).await?.into_versions().next())
    }

    /// Lists the live versions of one key, newest first.
    pub async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error> {
        Ok(feed::live_versions(self.records(bucket, key, None).await?, None))
    }

    async fn records(&self, bucket: &str, key: &str, only: Option<VersionId>) -> Result<catalog::Snapshot, Error> {
        let catalog = self.catalog(bucket).await?;
        let snapshot = catalog.load(key, only).await?;
        if snapshot.saved.is_empty() {
            catalog.counters().await?;
        }
        Ok(snapshot)
    }

    /// Lists up to `limit` live versions after the given one.
    pub async fn list_versions(
        &self,
        bucket: &str,
        after: Option<(String, VersionId)>,
        limit: usize,
    ) -> Result<Vec<Version>, Error> {
        feed::list(&*self.listed_catalog(bucket).await?, after, limit).await
    }

    /// Returns all records of about `limit` keys that have `prefix` and come after `after`.
    pub async fn stretch(
        &self,
        bucket: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Stretch, Error> {
        feed::stretch(&*self.listed_catalog(bucket).await?, prefix, after, limit).await
    }

    /// Streams a version's data.
    pub async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error> {
        read::data(&self.access(bucket).await?, key, id, None).await
    }

    /// Streams a byte range of a version's data.
    pub async fn read_range(&self, bucket: &str, key: &str, id: VersionId, range: Range<u64>) -> Result<Body, Error> {
        read::data(&self.access(bucket).await?, key, id, Some(range)).await
    }

    /// Registers a consumer, and returns its floor. An external store cannot be kept from suspending versioning.
    pub async fn register(
        &self,
        bucket: &str,
        consumer: &str,
        _keeps_versioning: bool,
    ) -> Result<Option<Cursor>, Error> {
        let catalog = self.catalog(bucket).await?;
        catalog.reload_notes().await?;
        let known = catalog.notes().consumers().remove(consumer);
        match known {
            Some(known) => Ok(known.floor.map(|floor| feed::cursor(&catalog, floor))),
            None => self.save_consumer(&catalog, consumer, None).await.map(|()| None),
        }
    }

    /// Saves the position up to which a consumer has delivered all changes.
    pub async fn commit(&self, bucket: &str, consumer: &str, _cursor: &Cursor, floor: &Cursor) -> Result<(), Error> {
        let catalog = self.catalog(bucket).await?;
        self.save_consumer(&catalog, consumer, feed::position(&catalog, Some(floor)).ok()).await
    }

    async fn save_consumer(&self, catalog: &Catalog, name: &str, floor: Option<u64>) -> Result<(), Error> {
        let consumer = Consumer { floor, moved_millis: self.clock.now_millis() };
        catalog.set_named(&format!("{CONSUMER}{name}"), Some(consumer)).await
    }

    /// Removes a consumer.
    pub async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error> {
        self.catalog(bucket).await?.set_named(&format!("{CONSUMER}{consumer}"), None::<Consumer>).await
    }

    /// Lists the consumers of all buckets.
    pub async fn consumers(&self) -> Result<Vec<ConsumerUsage>, Error> {
        let mut catalogs = self.db.list().await.map_err(journal_failed)?;
        catalogs.retain(|info| info.store == self.name);
        let mut all = Vec::new();
        for info in catalogs {
            let catalog = self.catalog(&info.bucket).await?;
            catalog.reload_notes().await?;
            let consumers = catalog.notes().consumers();
            for (name, Consumer { floor, moved_millis }) in consumers {
                let waits = feed::backlog(&catalog, floor.unwrap_or(0), &Interest::default()).await?;
                let bucket = info.bucket.clone();
                all.push(ConsumerUsage { bucket, name, waits, moved_millis, keeps_versioning: false });
            }
        }
        Ok(all)
    }

    pub(crate) fn remote_bucket(&self, bucket: &str) -> Remote {
        Remote { rest: self.rest(), bucket: bucket.into(), server: self.server.clone() }
    }

    /// Returns a bucket's catalog if this process has it open.
    fn open_catalog(&self, bucket: &str) -> Option<Arc<Catalog>> {
        self.catalogs.lock().get(bucket).filter(|catalog| !catalog.is_removed()).cloned()
    }

    /// Returns a bucket's catalog, and opens or creates it if necessary.
    async fn catalog(&self, bucket: &str) -> Result<Arc<Catalog>, Error> {
        if let Some(catalog) = self.open_catalog(bucket) {
            return Ok(catalog);
        }
        let opened = Catalog::open(self, bucket).await?;
        let mut catalogs = self.catalogs.lock();
        catalogs.retain(|_, catalog| !catalog.is_removed());
        Ok(catalogs.entry(bucket.into()).or_insert_with(|| Arc::new(opened)).clone())
    }

    /// Returns a bucket's catalog, once it has all selected keys.
    async fn listed_catalog(&self, bucket: &str) -> Result<Arc<Catalog>, Error> {
        let catalog = self.catalog(bucket).await?;
        feed::await_first_scan(&catalog, &self.prefixes(bucket)).await.map(|()| catalog)
    }

    async fn access(&self, bucket: &str) -> Result<Bucket<'_>, Error> {
        Ok(Bucket {
            store: self,
            catalog: self.catalog(bucket).await?,
            remote: self.remote_bucket(bucket),
            expected_ids: &[],
        })
    }

    /// Queues a key of a watched bucket for a refresh, as if an event had named the key.
    fn queue_refresh(&self, bucket: &str, key: String) {
        if let Some(watched) = self.watched.borrow().get(bucket) {
            watched.hints.hint(Hint { key, store_id: None, kind: HintKind::Attributes });
        }
    }

    /// Finishes interrupted writes to a key and corrects its order in the store, if that is needed.
    async fn settle(
        &self,
        bucket: &str,
        key: &str,
        rows: &row::Rows,
        entries: &[crate::s3::listing::Entry],
    ) -> Result<(), Error> {
        if self.purpose == Purpose::Import || !merge::is_unsettled(rows, entries, self.clock.now_millis()) {
            return Ok(());
        }
        // A key that is locked has a write in progress, which must not hold up a scan.
        drop(self.catalog(bucket).await?.lock(key, catalog::POLL).await?);
        let unrepaired = |error: &Error| problem::unavailable(ReasonCode::RepairFailed, Problem::of(error).message);
        let settled = write::settle(self, bucket, key).boxed().await;
        settled.map_err(|error| if problem::is_busy(&error) { error } else { unrepaired(&error) })
    }
}
