//! Creates, finds and updates buckets. Each bucket is a system object that is changed by compare-and-set.
//!
//! A bucket that is deleted and created again gets a new ID, so none of its earlier contents reappear.
//!
//! **Deletion** (`request/buckets.rs`) takes three steps and no lock: mark the bucket as being deleted, check that it is empty, and replace
//! the marked system object with a delete marker. Before acknowledging, every write calls [`Buckets::confirm_bucket`],
//! which clears such a mark and so makes the third step fail. Therefore the emptiness check sees the new version, or
//! the bucket survives, or the write is never acknowledged. A crash leaves at most a harmless mark.
mod cache;
mod configured;
pub mod document;
pub(crate) mod earlier_settings;
pub(crate) mod gate;
pub(crate) mod kept;
mod lifecycles;
pub mod lock;
pub(crate) mod migration;
pub mod name;
pub(crate) mod past;
pub(crate) mod peer_clocks;
mod shadow;
pub mod sharing;
mod site_horizon;
pub mod state;
pub(crate) mod successors;
pub mod team;
#[cfg(test)]
mod tests;

pub use cache::CACHED_BUCKETS_MAX;

use super::admission::Fences;
use super::system::SystemObjects;
use super::system::document::{DocumentContent, RACES_MAX, SystemDocument, is_race};
use crate::{Bucket, BucketLock, Error, Versioning};
use cache::{BucketCache, CachedList};
use configured::Unconfigured;
use lifecycles::KnownLifecycles;
use lock::{DAYS_MAX, YEARS_MAX};
use quota::Quota;
use state::{DefaultEncryption, Sharing, StoredBucket};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::shared_buckets::entry::Setting;
use storage_drive::entropy;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::BucketId;
use storage_model::version::{Hlc, Order};
pub use storage_protocol::quota;
use tokio::sync::watch;
use uuid::Uuid;

/// The buckets of a store: their system objects, and a cache of them.
pub struct Buckets {
    pub(crate) fences: Arc<Fences>,
    pub(crate) batches: gate::BatchGate,
    system: Arc<SystemObjects>,
    cache: BucketCache,
    unconfigured: Unconfigured,
    pub(crate) lifecycles: KnownLifecycles,
    pub(crate) shadows: shadow::Shadows,
    /// Notified when a deleted bucket was created again with its configurations.
    pub(crate) revivals: watch::Sender<()>,
}

impl Buckets {
    pub(crate) fn new(system: Arc<SystemObjects>) -> Self {
        let (cache, unconfigured, lifecycles, shadows, revivals) = Default::default();
        let batches = gate::BatchGate::new(system.clone());
        Buckets { fences: Arc::default(), batches, system, cache, unconfigured, lifecycles, shadows, revivals }
    }

    /// Creates a bucket.
    ///
    /// # Errors
    /// [`Error::InvalidBucketName`], [`Error::BucketExists`], [`Error::Unavailable`] (it may exist later).
    pub async fn create_bucket(&self, name: &str, versioning: Versioning) -> Result<Bucket, Error> {
        self.make_bucket(name, versioning, None, None, None).await
    }

    /// Creates a bucket with versioning and Object Lock enabled.
    ///
    /// # Errors
    /// As [`Self::create_bucket`].
    pub async fn create_locked_bucket(&self, name: &str) -> Result<Bucket, Error> {
        self.make_bucket(name, Versioning::Enabled, Some(BucketLock::default()), None, None).await
    }

    /// Creates a bucket that a user owns, as CreateBucket does. The bucket is unversioned, unless Object Lock is
    /// requested.
    ///
    /// # Errors
    /// As [`Self::create_bucket`].
    pub async fn create_bucket_of(&self, owner: &str, name: &str, is_locked: bool) -> Result<Bucket, Error> {
        let (versioning, lock) = match is_locked {
            true => (Versioning::Enabled, Some(BucketLock::default())),
            false => (Versioning::Unversioned, None),
        };
        self.make_bucket(name, versioning, lock, Some(owner.to_owned()), None).await
    }

    /// Creates a bucket with all of these settings in one write. The caller has validated them.
    pub async fn make_bucket(
        &self,
        name: &str,
        versioning: Versioning,
        lock: Option<BucketLock>,
        owner: Option<String>,
        encryption: Option<DefaultEncryption>,
    ) -> Result<Bucket, Error> {
        self.insert_bucket(Bucket { lock, owner, encryption, ..self.new_bucket(name, versioning) }).await
    }

    /// Creates a bucket that [`Self::new_bucket`] has begun.
    pub async fn insert_bucket(&self, bucket: Bucket) -> Result<Bucket, Error> {
        name::check(&bucket.name)?;
        let content = to_content(&bucket, None, false);
        let written = self.swap_bucket(&bucket.name, None, Some(&content)).await;
        match written {
            Err(err) if is_race(&err) => Err(Error::BucketExists),
            written => written.map(|_| bucket),
        }
    }

    /// Returns a bucket that is not stored yet. Its versioning, if it has any, counts as requested.
    pub fn new_bucket(&self, name: &str, versioning: Versioning) -> Bucket {
        Bucket {
            created_millis: self.system.sets.clock.now_millis(),
            id: BucketId(entropy::id()),
            name: name.to_owned(),
            versioning,
            is_versioning_requested: versioning != Versioning::Unversioned,
            has_earlier_versioning: false,
            has_soft_limit: false,
            lock: None,
            quota: Quota::default(),
            is_quota_managed: false,
            encryption: None,
            owner: None,
            is_only_here: true,
            uses_tiers: false,
            packed_through: None,
            migration: None,
        }
    }

    /// Whether the bucket is certain to exist.
    pub async fn has_bucket(&self, name: &str) -> bool {
        self.bucket_by_name(name).await.is_ok()
    }

    /// Lists the buckets for a client. Unlike [`Self::list`], it does not fail if a change to one is in doubt, and
    /// includes a bucket that exists in either outcome.
    pub async fn listed_buckets(&self) -> Result<Vec<Bucket>, Error> {
        let documents = self.system.documents_with(PREFIX, InDoubt::ListObjects).await?;
        documents.iter().map(|d| from_document(d).map(|held| held.bucket)).collect()
    }

    /// Enables Object Lock, or changes the default retention for new versions. Object Lock cannot be disabled.
    ///
    /// # Errors
    /// [`Error::Conflict`] unless versioning is enabled, and [`Error::Invalid`] for an invalid retention period.
    pub async fn set_lock(&self, bucket: &str, lock: BucketLock) -> Result<(), Error> {
        if lock.default_retention.is_some_and(|d| !d.period.is_valid()) {
            return Err(Error::Invalid(format!(
                "the default retention period must be 1 to {DAYS_MAX} days or 1 to {YEARS_MAX} years"
            )));
        }
        self.change_bucket(bucket, |bucket| {
            if bucket.versioning != Versioning::Enabled {
                let why = format!("Object Lock requires versioning; enable versioning on bucket {} first", bucket.name);
                return Err(Error::Conflict(why));
            }
            bucket.lock = Some(lock);
            bucket.is_versioning_requested = true;
            Ok(())
        })
        .await
    }

    /// Lists all buckets, sorted by name.
    ///
    /// # Errors
    /// [`Error::Unavailable`]. A partial list is never returned.
    pub async fn list(&self) -> Result<Vec<Bucket>, Error> {
        let (generation, cached) = self.cache.list();
        if let Some(cached) = cached.filter(|list| list.to_read.len() * SCANNED_PER_READ <= list.current.len()) {
            return Box::pin(self.complete_list(generation, cached)).await;
        }
        let documents = self.system.documents(PREFIX).await?;
        let all = documents.iter().map(from_document).collect::<Result<Vec<_>, _>>()?;
        if all.len() >= CACHED_LIST_MIN {
            all.iter().for_each(|held| self.system.sets.activity.watch(held.bucket.id, &held.bucket.name));
            self.cache.learn_all(generation, &all);
        }
        Ok(all.into_iter().map(|held| held.bucket).collect())
    }

    async fn complete_list(&self, generation: u64, cached: CachedList) -> Result<Vec<Bucket>, Error> {
        // Like a scan, this read fails without a quorum.
        self.system.document(PREFIX).await?;
        let mut all = cached.current;
        for name in cached.to_read {
            match self.read_bucket(&name, generation).await {
                Err(Error::NoSuchBucket(_)) => self.cache.learn_absent(generation, &name),
                held => all.push(held?.bucket),
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Returns a receiver that is notified whenever a bucket is, or may have been, created, changed or deleted.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.cache.changes()
    }

    /// Looks up a bucket by name, in the cache if possible.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub(crate) async fn bucket_by_name(&self, name: &str) -> Result<Bucket, Error> {
        self.stored_bucket(name).await.map(|held| held.bucket)
    }

    /// Looks up a bucket for a read, which an in-doubt change to the bucket must not block. The presumed state is not
    /// cached, because no write may rely on it.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn bucket_to_read(&self, name: &str) -> Result<Bucket, Error> {
        self.stored_to_read(name).await.map(|held| held.bucket)
    }

    /// Looks up a bucket for a read, as [`Buckets::bucket_to_read`] does.
    async fn stored_to_read(&self, name: &str) -> Result<StoredBucket, Error> {
        match self.stored_bucket(name).await {
            Err(error @ Error::Unavailable(_)) => Box::pin(self.presumed_bucket(name, error)).await,
            held => held,
        }
    }

    /// Reads a bucket whose last change is in doubt. Returns `error` if it may not exist.
    async fn presumed_bucket(&self, name: &str, error: Error) -> Result<StoredBucket, Error> {
        from_document(&self.system.presumed_document(&document_key(name)).await?.ok_or(error)?)
    }

    /// Confirms that a version just committed to `bucket` may be acknowledged: the bucket still exists, and a
    /// concurrent DeleteBucket will see the version.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`]: the bucket was deleted in the meantime, and the version with it.
    pub(crate) async fn confirm_bucket(&self, bucket: &Bucket) -> Result<(), Error> {
        for _ in 0..RACES_MAX {
            let held = self.stored_bucket(&bucket.name).await?;
            if held.bucket.id != bucket.id {
                return Err(Error::NoSuchBucket(bucket.name.clone()));
            }
            if !bucket.is_migrating() {
                held.bucket.check_not_migrating()?;
            }
            if !held.is_marked {
                return Ok(());
            }
            match self.swap_bucket(&bucket.name, Some(&held.order), Some(&held.content(false))).await {
                Err(err) if is_race(&err) => {}
                lifted => return lifted.map(|_| ()),
            }
        }
        Err(Error::unavailable(format!("bucket {} is being modified concurrently; retry the request", bucket.name)))
    }

    /// Marks the bucket as replicated, which means that its versions may also exist at other sites from now on.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub(crate) async fn open_to_others(&self, bucket: &Bucket) -> Result<(), Error> {
        self.change_bucket_once(bucket, |bucket| !bucket.is_only_here, |bucket| bucket.is_only_here = false).await
    }

    /// Applies `change` to a bucket, unless `is_made` shows that the bucket already has the change. Concurrent requests
    /// for the change are serialized.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub(crate) async fn change_bucket_once(
        &self,
        bucket: &Bucket,
        is_made: fn(&Bucket) -> bool,
        change: fn(&mut Bucket),
    ) -> Result<(), Error> {
        if is_made(bucket) {
            return Ok(());
        }
        let _turn = self.system.turns.take(&bucket.name).await;
        if is_made(&self.bucket_by_name(&bucket.name).await?) {
            return Ok(());
        }
        let write = |bucket: &mut Bucket| {
            change(bucket);
            Ok(())
        };
        self.change_bucket(&bucket.name, write).await
    }

    pub async fn stored_bucket(&self, name: &str) -> Result<StoredBucket, Error> {
        match self.cache.get(name) {
            Ok(held) => Ok(held),
            Err(generation) => Box::pin(self.read_bucket(name, generation)).await,
        }
    }

    /// Reads a bucket from the drives, and caches it.
    async fn read_bucket(&self, name: &str, generation: u64) -> Result<StoredBucket, Error> {
        let absent = || Error::NoSuchBucket(name.to_owned());
        // An invalid name must not become the key of a system object.
        name::check(name).map_err(|_| absent())?;
        let document = self.system.document(&document_key(name)).await?.ok_or_else(absent)?;
        let held = from_document(&document)?;
        self.system.sets.activity.watch(held.bucket.id, name);
        self.cache.learn(generation, &held);
        Ok(held)
    }

    /// Compare-and-set on the document of a bucket. The cache drops the bucket before anybody learns of the change.
    pub(crate) async fn swap_bucket(
        &self,
        name: &str,
        seen: Option<&Order>,
        content: Option<&DocumentContent>,
    ) -> Result<Order, Error> {
        // A failed change keeps the bucket out of the cache, so a read-only store refuses the change before it begins.
        self.system.sets.check_writable()?;
        // Declared first, so that readers hear of the change after the cache has dropped the bucket.
        let _changing = self.system.sets.activity.changing(name);
        let change = self.cache.change(name);
        let swapped = Box::pin(self.system.swap_document(&document_key(name), seen, content)).await;
        if swapped.as_ref().map_or_else(is_race, |_| true) {
            change.end();
        }
        swapped
    }

    pub(crate) async fn change_bucket(
        &self,
        name: &str,
        change: impl Fn(&mut Bucket) -> Result<(), Error> + Send,
    ) -> Result<(), Error> {
        for _ in 0..RACES_MAX {
            let mut held = self.stored_bucket(name).await?;
            let before = held.bucket.clone();
            change(&mut held.bucket)?;
            self.stamp_changes(&before, &mut held)?;
            Box::pin(self.keep_own_settings(&held)).await?;
            let swapped = self.swap_bucket(name, Some(&held.order), Some(&held.content(false))).await;
            if before.keeps_versions() != held.bucket.keeps_versions() {
                self.lifecycles.forget(before.id);
            }
            match swapped {
                Err(err) if is_race(&err) => {}
                swapped => return swapped.map(|_| ()),
            }
        }
        Err(Error::unavailable(format!("bucket {name} is being modified concurrently; retry the request")))
    }
}

/// The number of buckets from which their list is cached. A shorter list is cheap to read from the drives.
const CACHED_LIST_MIN: usize = 32;
/// Reading one bucket from the drives costs about as much as scanning this many.
const SCANNED_PER_READ: usize = 8;
const PREFIX: &str = "bucket/";
/// The names of the fields in a bucket's system object.
const ID: &str = "id";
const VERSIONING: &str = "versioning";
/// `true` or `false`. Earlier releases do not write it.
const VERSIONING_REQUESTED: &str = "versioning_requested";
/// Repeats a request for versioning among the stamps. A node of an earlier release keeps those when it rewrites the bucket.
const REQUEST_STAMP: Setting = Setting::Unknown;
const CREATED: &str = "created_millis";
const MARKED: &str = "marked";
const BUCKET_KEY: &str = "bucket_key";
const MIGRATION: &str = "migration";
const ONLY_HERE: &str = "only_here";
const OWNER: &str = "owner";
const PACKED_THROUGH: &str = "packed_through";
const QUOTA_MANAGED: &str = "quota_managed";
const SHARING: &str = "sharing";
const EARLIER_VERSIONING: &str = "earlier_versioning";
const SOFT_LIMIT: &str = "soft_limit";
const USES_TIERS: &str = "uses_tiers";

fn document_key(name: &str) -> String {
    format!("{PREFIX}{name}")
}

impl StoredBucket {
    /// Encodes the bucket as its system object, with or without the mark of a deletion in progress.
    pub(crate) fn content(&self, is_marked: bool) -> DocumentContent {
        to_content(&self.bucket, self.sharing.as_deref(), is_marked)
    }
}

pub(crate) fn to_content(bucket: &Bucket, sharing: Option<&Sharing>, is_marked: bool) -> DocumentContent {
    let versioning = match bucket.versioning {
        Versioning::Unversioned => "unversioned",
        Versioning::Enabled => "enabled",
        Versioning::Suspended => "suspended",
    };
    let mut fields = BTreeMap::from([
        (ID.to_owned(), bucket.id.0.to_string()),
        (VERSIONING.to_owned(), versioning.to_owned()),
        (VERSIONING_REQUESTED.to_owned(), bucket.is_versioning_requested.to_string()),
        (CREATED.to_owned(), bucket.created_millis.to_string()),
    ]);
    let default = bucket.encryption.as_ref();
    let flags = [
        (MARKED, is_marked),
        (ONLY_HERE, bucket.is_only_here),
        (QUOTA_MANAGED, bucket.is_quota_managed),
        (EARLIER_VERSIONING, bucket.has_earlier_versioning),
        (SOFT_LIMIT, bucket.has_soft_limit),
        (USES_TIERS, bucket.uses_tiers),
        (BUCKET_KEY, default.is_some_and(|default| default.uses_bucket_key)),
    ];
    fields.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (name.to_owned(), String::new())));
    fields.extend(bucket.packed_through.map(|hlc| (PACKED_THROUGH.to_owned(), hlc.bits().to_string())));
    fields.extend(bucket.owner.clone().map(|owner| (OWNER.to_owned(), owner)));
    fields
        .extend(bucket.migration.as_deref().map(|state| (MIGRATION.to_owned(), serde_json::json!(state).to_string())));
    if let Some(mut sharing) = sharing.cloned() {
        if bucket.is_versioning_requested {
            sharing.stamps.insert(REQUEST_STAMP, (0, VERSIONING_REQUESTED.to_owned()));
        }
        fields.insert(SHARING.to_owned(), serde_json::json!(sharing).to_string());
    }
    lock::put_fields(bucket.lock, &mut fields);
    quota::put_fields(bucket.quota, &mut fields);
    let encryption = default.map(|default| default.encryption.clone());
    DocumentContent { fields, encryption, ..DocumentContent::default() }
}

fn from_document(document: &SystemDocument) -> Result<StoredBucket, Error> {
    let fields = &document.content.fields;
    let broken = |what: &str| Error::Corrupt(format!("cannot decode system object {} ({what})", document.key));
    let field = |name: &'static str| fields.get(name).ok_or_else(|| broken(name));
    let versioning = match field(VERSIONING)?.as_str() {
        "unversioned" => Versioning::Unversioned,
        "enabled" => Versioning::Enabled,
        "suspended" => Versioning::Suspended,
        _ => return Err(broken(VERSIONING)),
    };
    let uses_bucket_key = fields.contains_key(BUCKET_KEY);
    let encryption = document.content.encryption.clone();
    let packed_through = fields.get(PACKED_THROUGH).map(|bits| bits.parse().map(Hlc::from_bits));
    let migration = fields.get(MIGRATION).map(|text| serde_json::from_str(text).map(Arc::new));
    let mut bucket = Bucket {
        id: BucketId(Uuid::try_parse(field(ID)?).map_err(|_| broken(ID))?),
        name: document.key.strip_prefix(PREFIX).ok_or_else(|| broken("key"))?.to_owned(),
        versioning,
        is_versioning_requested: fields.get(VERSIONING_REQUESTED).is_some_and(|text| text != "false"),
        has_earlier_versioning: fields.contains_key(EARLIER_VERSIONING),
        has_soft_limit: fields.contains_key(SOFT_LIMIT),
        lock: lock::from_fields(fields).map_err(broken)?,
        quota: quota::from_fields(fields).map_err(broken)?,
        encryption: encryption.map(|encryption| DefaultEncryption { encryption, uses_bucket_key }),
        owner: fields.get(OWNER).cloned(),
        created_millis: field(CREATED)?.parse().map_err(|_| broken(CREATED))?,
        is_only_here: fields.contains_key(ONLY_HERE),
        is_quota_managed: fields.contains_key(QUOTA_MANAGED),
        uses_tiers: fields.contains_key(USES_TIERS),
        packed_through: packed_through.transpose().map_err(|_| broken(PACKED_THROUGH))?,
        migration: migration.transpose().map_err(|_| broken(MIGRATION))?,
    };
    let sharing = fields.get(SHARING).map(|json| serde_json::from_str::<Sharing>(json));
    let mut sharing = sharing.transpose().map_err(|_| broken(SHARING))?;
    let request_stamp = sharing.as_mut().and_then(|sharing| sharing.stamps.remove(&REQUEST_STAMP));
    bucket.is_versioning_requested |= request_stamp.is_some_and(|(_, mark)| mark == VERSIONING_REQUESTED);
    if !fields.contains_key(VERSIONING_REQUESTED) {
        complete_earlier_bucket(&mut bucket, sharing.as_ref());
        if let Some(sharing) = &mut sharing {
            sharing.has_earlier_window = sharing.recovery.is_some();
            // Earlier releases take every bucket with this record for one that was shared.
            sharing.was_selected = true;
        }
    }
    let sharing = sharing.map(Arc::new);
    Ok(StoredBucket { bucket, sharing, order: document.order.clone(), is_marked: fields.contains_key(MARKED) })
}

/// Fills in what earlier releases did not record, so that nothing begins to expire, GetBucketVersioning answers as
/// before, and no write is newly refused.
fn complete_earlier_bucket(bucket: &mut Bucket, sharing: Option<&Sharing>) {
    let has_history_window = sharing.is_some_and(|it| it.window.is_some());
    let goes_on_expiring = has_history_window && bucket.lock.is_none() && bucket.migration.is_none();
    bucket.is_versioning_requested |= match bucket.versioning {
        Versioning::Unversioned => false,
        Versioning::Enabled => !goes_on_expiring,
        Versioning::Suspended => true,
    };
    bucket.has_earlier_versioning = bucket.is_versioning_automatic();

    // A grant's pattern gives a versioned bucket the default window, even if no peer has ever written to it.
    let may_be_replicated = !bucket.is_only_here || bucket.versioning == Versioning::Enabled;
    bucket.has_soft_limit = may_be_replicated && sharing.is_none_or(|it| it.recovery.is_none());
}
