//! Admission control for quotas: decides whether a write may commit, so that concurrent writes cannot exceed a quota.
//!
//! The drives count versions a moment after they commit, so their counts alone cannot decide. A bucket that is far from
//! its quota uses an upper bound instead: the drives' count plus everything admitted since the last exact count. Such
//! writes commit concurrently under a shared lock. A write that does not fit under the bound takes the lock exclusively,
//! waits for the drives and counts exactly. Only an exact count refuses a write.
//!
//! Nothing is reserved while a body arrives, so a stalled upload cannot use up a quota. Replicas are not checked, because
//! refusing one would leave the copies of a bucket different, but they count once they are stored.
mod open_uploads;
mod settings;

use super::audit::Auditor;
use super::bucket::Buckets;
use super::bucket::quota::{Quota, Usage};
use super::system::SystemObjects;
use crate::pool::Sets;
use crate::{Body, Bucket, Error, Versioning};
use futures::{StreamExt, stream};
use open_uploads::OpenUploads;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use storage_model::record::BucketId;
use storage_model::version::{VersionId, VersionKind};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

/// How many bytes of a body of unknown size arrive between two checks.
const CHECK_EVERY_BYTES: u64 = 1 << 20;

/// Enforces the quotas of all buckets.
pub struct Quotas {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    buckets: Arc<Buckets>,
    audit: Arc<Auditor>,
    /// The accounting state of each bucket that has a quota.
    ledgers: Mutex<BTreeMap<BucketId, Arc<Ledger>>>,
    /// The names of the buckets that have a quota in the configuration.
    declared: Mutex<Vec<String>>,
}

/// The quota accounting state of one bucket, which supplements the usage that the drives have counted.
#[derive(Default)]
pub(crate) struct Ledger {
    /// Held shared while a write commits, and exclusively for an exact count.
    commits: Arc<RwLock<()>>,
    /// An upper bound of what the drives' count lacks: open uploads at the last exact count, and all writes admitted since.
    /// `None` before the first exact count.
    uncounted: Mutex<Option<Usage>>,
    uploads: OpenUploads,
    pub(crate) entries: Arc<EntryCount>,
}

/// The number of a bucket's delete markers, open uploads and parts.
#[derive(Default)]
pub(crate) struct EntryCount {
    pub(crate) counted: AtomicU64,
    /// How many entries were requested since the last count began.
    pub(crate) added: AtomicU64,
    /// The earliest time for the next count of a bucket at its limit. It is locked during a count.
    pub(crate) pause_until: Arc<tokio::sync::Mutex<Option<tokio::time::Instant>>>,
}

/// A write that a quota may refuse.
#[derive(Clone, Copy)]
pub(crate) enum QuotaWrite<'a> {
    /// A new version of `key`.
    Object { key: &'a str, size_bytes: u64 },
    /// A new version that restores an earlier one. The limit for recoverable data must not prevent the recovery.
    Restore { key: &'a str, size_bytes: u64 },
    /// A part, stored as the system object `document`.
    Part { document: &'a str, size_bytes: u64 },
    /// The completion of an upload to `key`. Its bytes already count as parts.
    Completion { key: &'a str },
}

impl QuotaWrite<'_> {
    /// What the write adds if it replaces nothing.
    fn adds(self) -> Usage {
        match self {
            QuotaWrite::Object { size_bytes, .. } | QuotaWrite::Restore { size_bytes, .. } => {
                Usage { objects: 1, bytes: size_bytes }
            }
            QuotaWrite::Part { size_bytes, .. } => Usage { objects: 0, bytes: size_bytes },
            QuotaWrite::Completion { .. } => Usage { objects: 1, bytes: 0 },
        }
    }
}

/// Permission to commit one write. Keep it until the write has committed or failed.
pub(crate) enum QuotaPermit {
    Unlimited,
    Shared {
        _lock: OwnedRwLockReadGuard<()>,
    },
    /// The write fits only because it replaces something, which no other write may replace meanwhile.
    Exclusive {
        _lock: OwnedRwLockWriteGuard<()>,
    },
}

impl Quotas {
    pub(crate) fn new(sets: Arc<Sets>, system: Arc<SystemObjects>, buckets: Arc<Buckets>, audit: Arc<Auditor>) -> Self {
        let (ledgers, declared) = Default::default();
        Quotas { sets, system, buckets, audit, ledgers, declared }
    }

    pub(crate) fn of(&self, bucket: BucketId) -> Arc<Ledger> {
        self.ledgers.lock().entry(bucket).or_default().clone()
    }

    /// Discards a bucket's quota accounting state, which becomes stale while the bucket has no quota.
    pub fn forget(&self, bucket: BucketId) {
        self.ledgers.lock().remove(&bucket);
    }

    /// Returns a guard for a change to a multipart upload. When it is dropped, the upload's size is marked for
    /// recounting, whether the change succeeded or not.
    pub(crate) fn changing_upload<'a>(&'a self, bucket: BucketId, key: &'a str, upload: &'a str) -> UploadChange<'a> {
        UploadChange { quotas: self, bucket, key, upload }
    }

    /// Checks whether a write would stay within the bucket's quota, so that a client can be refused before it sends its
    /// body.
    ///
    /// # Errors
    /// [`Error::QuotaReached`], [`Error::Unavailable`].
    pub(crate) async fn check_quota(&self, bucket: &Bucket, write: QuotaWrite<'_>) -> Result<(), Error> {
        if bucket.quota == Quota::default() {
            return Ok(());
        }
        Box::pin(self.admit(bucket, write, Usage::default())).await.map(drop)
    }

    /// Checks a write that is about to commit against the bucket's quota, and returns a permit to hold during the
    /// commit.
    ///
    /// # Errors
    /// [`Error::QuotaReached`], [`Error::Unavailable`].
    pub(crate) async fn quota_permit(&self, bucket: &Bucket, write: QuotaWrite<'_>) -> Result<QuotaPermit, Error> {
        if bucket.quota == Quota::default() {
            return Ok(QuotaPermit::Unlimited);
        }
        // Boxed, so that the futures of writes without a quota stay small.
        Box::pin(self.admit(bucket, write, write.adds())).await
    }

    async fn admit(&self, bucket: &Bucket, write: QuotaWrite<'_>, charge: Usage) -> Result<QuotaPermit, Error> {
        let kept = Usage::from(self.sets.count(BucketId::shadow_of(&bucket.name)));
        let held = self.buckets.stored_bucket(&bucket.name).await?;
        let quota = held.quota();
        if quota.for_recoverable().is_reached_by(kept)
            && !matches!(write, QuotaWrite::Restore { .. })
            && held.recovery_window().is_some()
            && !held.bucket.has_soft_limit
        {
            return Err(Error::QuotaReached(format!(
                "{0} keeps {1} bytes in {2} deleted versions for its recovery window, and the limit is twice its quota; \
                 raise the quota, or have an administrator see what `isthmus bucket free {0}` can free",
                bucket.name, kept.bytes, kept.objects
            )));
        }
        let ledger = self.of(bucket.id);
        let adds = write.adds();
        let shared = ledger.commits.clone().read_owned().await;
        if ledger.try_admit(quota, Usage::from(self.sets.count(bucket.id)), adds, charge) {
            return Ok(QuotaPermit::Shared { _lock: shared });
        }
        drop(shared);

        let exclusive = ledger.commits.clone().write_owned().await;
        self.sets.settle_bucket(bucket.id).await;
        let parts = Usage { objects: 0, bytes: ledger.uploads.bytes(&self.system, bucket.id).await? };
        *ledger.uncounted.lock() = Some(parts);
        if ledger.try_admit(quota, Usage::from(self.sets.count(bucket.id)), adds, charge) {
            return Ok(QuotaPermit::Shared { _lock: exclusive.downgrade() });
        }
        // The count is read first. If the replaced version is deleted in between, the write looks larger, never smaller.
        let used = Usage::from(self.sets.count(bucket.id)).plus(parts);
        let growth = adds.minus(self.replaced_by(bucket, write).await?);
        quota.check(used, growth).map_err(|why| Error::QuotaReached(format!("{} {why}", bucket.name)))?;
        *ledger.uncounted.lock() = Some(parts.plus(charge));
        Ok(QuotaPermit::Exclusive { _lock: exclusive })
    }

    /// What stops counting when the write commits.
    async fn replaced_by(&self, bucket: &Bucket, write: QuotaWrite<'_>) -> Result<Usage, Error> {
        match write {
            QuotaWrite::Part { document, .. } => {
                let bytes = self.system.document(document).await?.map_or(0, |part| part.content.size_bytes);
                Ok(Usage { objects: 0, bytes })
            }
            _ if bucket.versioning == Versioning::Enabled => Ok(Usage::default()),
            QuotaWrite::Object { key, .. } | QuotaWrite::Restore { key, .. } | QuotaWrite::Completion { key } => {
                let null = self.sets.read_one(bucket.id, key, VersionId::NULL).await?;
                let live = null.as_ref().map(|(record, _)| &record.version).filter(|version| version.is_live());
                let birth = live.and_then(|version| version.birth.as_ref());
                let object = birth.filter(|birth| birth.kind == VersionKind::Object);
                Ok(object.map_or_else(Usage::default, |birth| Usage { objects: 1, bytes: birth.size_bytes }))
            }
        }
    }

    /// Makes a body of unknown size fail once it exceeds the quota, before it can fill the drives. The source of its error is
    /// [`Error::QuotaReached`]. `write` describes the write from `key` and the bytes so far.
    pub(crate) fn within_quota(
        self: &Arc<Self>,
        bucket: &Bucket,
        key: &str,
        write: fn(&str, u64) -> QuotaWrite<'_>,
        body: Body,
    ) -> Body {
        if bucket.quota.bytes.is_none() {
            return body;
        }
        let target = (self.clone(), bucket.clone(), key.to_owned());
        let checked = stream::try_unfold((body, target, 0u64), move |(mut body, target, before)| async move {
            let Some(bytes) = body.next().await.transpose()? else { return Ok(None) };
            let size_bytes = before + bytes.len() as u64;
            if size_bytes / CHECK_EVERY_BYTES > before / CHECK_EVERY_BYTES {
                let (quotas, bucket, key) = &target;
                quotas.check_quota(bucket, write(key, size_bytes)).await.map_err(io::Error::other)?;
            }
            Ok(Some((bytes, (body, target, size_bytes))))
        });
        checked.boxed()
    }
}

/// A guard for an in-progress change to a multipart upload's parts or state. Dropping it marks the upload's size for
/// recounting.
pub(crate) struct UploadChange<'a> {
    quotas: &'a Quotas,
    bucket: BucketId,
    key: &'a str,
    upload: &'a str,
}

impl Drop for UploadChange<'_> {
    fn drop(&mut self) {
        if let Some(ledger) = self.quotas.ledgers.lock().get(&self.bucket) {
            ledger.uploads.mark_changed(self.key, self.upload);
        }
    }
}

impl Ledger {
    /// Returns whether `adds` fits under the upper bound, and if so raises the bound by `charge`.
    fn try_admit(&self, quota: Quota, stored: Usage, adds: Usage, charge: Usage) -> bool {
        match &mut *self.uncounted.lock() {
            Some(uncounted) if quota.check(stored.plus(*uncounted), adds).is_ok() => {
                *uncounted = uncounted.plus(charge);
                true
            }
            _ => false,
        }
    }
}
