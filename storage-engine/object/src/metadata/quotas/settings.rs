//! Sets the quotas of buckets, and reports their usage.
use super::{Ledger, Quotas};
use crate::metadata::bucket::quota::{BucketUsage, Quota, Usage};
use crate::{Bucket, Error};
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::entry::Setting;
use storage_core::team_buckets::TeamBucket;
use tokio::time::Instant;

/// How long a health report waits for the first count of open uploads. The report also says which drives are offline, so
/// a long count must not hold it up.
const FIRST_COUNT_WAIT_MAX: Duration = Duration::from_millis(500);

impl Quotas {
    /// Returns the usage of every bucket, sorted by name.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub async fn usage(&self) -> Result<Vec<BucketUsage>, Error> {
        for bucket in self.buckets.list().await?.iter().filter(|bucket| bucket.quota.bytes.is_some()) {
            self.of(bucket.id).uploads.bytes(&self.system, bucket.id).await?;
        }
        self.last_usage().await
    }

    /// Returns the bytes that one bucket uses, as [`Self::usage`] counts them.
    pub async fn used_bytes(&self, bucket: &Bucket) -> Result<u64, Error> {
        let parts = match bucket.quota.bytes {
            Some(_) => self.of(bucket.id).uploads.bytes(&self.system, bucket.id).await?,
            None => 0,
        };
        Ok(Usage::from(self.sets.count(bucket.id)).bytes.saturating_add(parts))
    }

    /// Lists the buckets of teams that have recoverable data, also deleted ones, with the size of that data.
    pub async fn kept_by_teams(&self) -> Result<Vec<TeamBucket>, Error> {
        let mut all = Vec::new();
        for shadow in self.buckets.list_shadows().await? {
            let used_bytes = Usage::from(self.sets.count(shadow.id)).bytes;
            let deleted = self.buckets.deleted(Some(&shadow.name)).await?.pop().map(|it| it.held);
            let held = self.buckets.current(&shadow.name).await?.or(deleted).filter(|_| used_bytes > 0);
            let team = held.and_then(|held| held.team().cloned());
            all.extend(team.map(|team| TeamBucket { bucket: shadow.name, team, used_bytes, ..TeamBucket::default() }));
        }
        Ok(all)
    }

    /// Like [`Self::usage`], but counts open uploads in the background, because that can take long, and reports their
    /// last count. It only waits, briefly, for a bucket whose uploads have not been counted since the store started.
    ///
    /// # Errors
    /// [`Error::Unavailable`], also if such a first count has not finished. A partial list is never returned.
    pub(crate) async fn last_usage(&self) -> Result<Vec<BucketUsage>, Error> {
        let buckets = self.buckets.list().await?;
        let ledgers: Vec<_> = buckets.iter().map(|bucket| self.count_uploads_in_background(bucket)).collect();
        let deadline = Instant::now() + FIRST_COUNT_WAIT_MAX;
        let mut all = Vec::new();
        for (bucket, ledger) in buckets.into_iter().zip(ledgers) {
            let Usage { objects, mut bytes } = self.sets.count(bucket.id).into();
            if let Some(ledger) = ledger {
                let counted = ledger.uploads.last_bytes(deadline).await;
                bytes += counted
                    .map_err(|why| Error::unavailable(format!("the open uploads of bucket {} {why}", bucket.name)))?;
            }
            all.push(BucketUsage { bucket: bucket.name, objects, bytes, quota: bucket.quota });
        }
        Ok(all)
    }

    /// Starts a count of the bucket's open uploads if the last one is missing or outdated. Returns the ledger that
    /// receives the result, or `None` if the bucket has no byte quota.
    fn count_uploads_in_background(&self, bucket: &Bucket) -> Option<Arc<Ledger>> {
        let ledger = bucket.quota.bytes.map(|_| self.of(bucket.id))?;
        if ledger.uploads.needs_count() {
            let (system, ledger, id) = (self.system.clone(), ledger.clone(), bucket.id);
            // If the count fails, the next call starts another one.
            self.sets.first().background(0, async move { drop(ledger.uploads.bytes(&system, id).await) });
        }
        Some(ledger)
    }

    /// Sets the quota of a bucket. Stored data stays, even if it exceeds the new quota.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn set_quota(&self, bucket: &str, quota: Quota) -> Result<(), Error> {
        self.write_quota(bucket, |bucket| bucket.quota = quota).await
    }

    /// Changes the quota of a bucket for an administrator. It stays until the configuration declares another one.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn manage_quota(&self, bucket: &str, change: impl Fn(Quota) -> Quota + Sync) -> Result<(), Error> {
        self.buckets.stored_bucket(bucket).await?.check_undeclared(Setting::Quota)?;
        let write = |bucket: &mut Bucket| {
            bucket.quota = change(bucket.quota);
            bucket.is_quota_managed = bucket.quota != Quota::default();
        };
        self.write_quota(bucket, write).await
    }

    /// Applies a bucket's quota from the configuration, and returns whether it changed. A configuration without limits
    /// leaves a managed quota alone.
    pub async fn configure_quota(&self, bucket: &str, quota: Quota) -> Result<bool, Error> {
        let differs =
            |held: &Bucket| if held.is_quota_managed { quota != Quota::default() } else { held.quota != quota };
        if !differs(&self.buckets.bucket_to_read(bucket).await?) {
            return Ok(false);
        }
        let write = |bucket: &mut Bucket| {
            if differs(bucket) {
                (bucket.quota, bucket.is_quota_managed) = (quota, false);
            }
        };
        self.write_quota(bucket, write).await.map(|()| true)
    }

    /// Records the names of the buckets that have a quota in the configuration.
    pub fn declare_quotas(&self, buckets: Vec<String>) {
        *self.declared.lock() = buckets;
    }

    /// Whether the configuration declares a quota for the bucket, and would therefore undo any other.
    pub fn is_quota_declared(&self, bucket: &str) -> bool {
        self.declared.lock().iter().any(|name| name == bucket)
    }

    async fn write_quota(&self, bucket: &str, write: impl Fn(&mut Bucket) + Sync) -> Result<(), Error> {
        let before = self.buckets.bucket_by_name(bucket).await?;
        if before.quota == Quota::default() {
            self.forget(before.id);
        }
        // The write is repeated after a conflict, and only its last attempt counts.
        let changed = parking_lot::Mutex::new(None);
        let set = |bucket: &mut Bucket| {
            let held = bucket.quota;
            write(bucket);
            *changed.lock() = (bucket.quota != held).then_some(bucket.quota);
            Ok(())
        };
        self.buckets.change_bucket(bucket, set).await?;
        if let Some(Quota { bytes, objects }) = changed.into_inner() {
            let [bytes, objects] = [bytes, objects].map(|limit| limit.map_or("unlimited".into(), |it| it.to_string()));
            let change = format!("set the quota of bucket {bucket} to {bytes} bytes and {objects} objects");
            self.audit.audit_changes("bucket settings", vec![change]);
        }
        Ok(())
    }
}
