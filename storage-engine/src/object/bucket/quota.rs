//! Bucket quotas: their limits, what counts towards them, and how they are stored in the bucket's system object.
//!
//! `admission` decides whether a write may commit, and `open_uploads` counts the parts of multipart uploads.
mod admission;
mod open_uploads;

pub(in crate::object) use admission::{QuotaWrite, Quotas};

use crate::drive::Count;
use crate::object::{Bucket, Error, Objects};
use admission::Ledger;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How long a health report waits for the first count of open uploads. The report also says which drives are offline, so
/// a long count must not hold it up.
const FIRST_COUNT_WAIT_MAX: Duration = Duration::from_millis(500);

/// The quota of a bucket, where `None` means no limit. Each version counts as an object, but delete markers do not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    pub bytes: Option<u64>,
    pub objects: Option<u64>,
}

/// The number of objects and bytes that a bucket stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketUsage {
    pub bucket: String,
    /// The number of object versions, excluding delete markers.
    pub objects: u64,
    /// The total size of the bucket's versions. If the bucket has a byte quota, the parts of incomplete multipart
    /// uploads are included.
    pub bytes: u64,
    pub quota: Quota,
}

/// An amount that counts towards a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    objects: u64,
    bytes: u64,
}

impl Usage {
    fn plus(self, other: Usage) -> Usage {
        Usage { objects: self.objects.saturating_add(other.objects), bytes: self.bytes.saturating_add(other.bytes) }
    }
    fn minus(self, other: Usage) -> Usage {
        Usage { objects: self.objects.saturating_sub(other.objects), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

impl From<Count> for Usage {
    fn from(count: Count) -> Usage {
        Usage { objects: count.versions.max(0).cast_unsigned(), bytes: count.bytes.max(0).cast_unsigned() }
    }
}

/// The limit that a write would exceed. The text follows the name of the bucket.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("has a quota of {limit} {unit} and uses {used}, but this request adds {growth}; {advice}, or raise the quota")]
struct Exceeded {
    unit: &'static str,
    advice: &'static str,
    limit: u64,
    used: u64,
    growth: u64,
}

impl Quota {
    /// Checks whether a bucket may grow. A limit refuses only growth, even if the bucket is already above it.
    fn check(self, used: Usage, growth: Usage) -> Result<(), Exceeded> {
        let check = |unit, advice, limit: Option<u64>, used: u64, growth: u64| match limit {
            Some(limit) if growth > 0 && used.saturating_add(growth) > limit => {
                Err(Exceeded { unit, advice, limit, used, growth })
            }
            _ => Ok(()),
        };
        check("objects", "delete versions", self.objects, used.objects, growth.objects)?;
        check("bytes", "delete versions, abort open multipart uploads", self.bytes, used.bytes, growth.bytes)
    }
}

const BYTES: &str = "quota_bytes";
const OBJECTS: &str = "quota_objects";

pub(super) fn put_fields(quota: Quota, fields: &mut BTreeMap<String, String>) {
    let stated = [(BYTES, quota.bytes), (OBJECTS, quota.objects)];
    fields.extend(stated.into_iter().filter_map(|(name, most)| Some((name.to_owned(), most?.to_string()))));
}

/// Decodes the quota from the fields of a bucket's system object. The error names the invalid field.
pub(super) fn from_fields(fields: &BTreeMap<String, String>) -> Result<Quota, &'static str> {
    let most = |name: &'static str| fields.get(name).map(|text| text.parse().map_err(|_| name)).transpose();
    Ok(Quota { bytes: most(BYTES)?, objects: most(OBJECTS)? })
}

impl Objects {
    /// Returns the usage of every bucket, sorted by name.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub async fn usage(&self) -> Result<Vec<BucketUsage>, Error> {
        for bucket in self.buckets().await?.iter().filter(|bucket| bucket.quota.bytes.is_some()) {
            self.0.quotas.of(bucket.id).uploads.bytes(&self.0.system, bucket.id).await?;
        }
        self.last_usage().await
    }

    /// Like [`Objects::usage`], but counts open uploads in the background, because that can take long, and reports their
    /// last count. It only waits, briefly, for a bucket whose uploads have not been counted since the store started.
    ///
    /// # Errors
    /// [`Error::Unavailable`], also if such a first count has not finished. A partial list is never returned.
    pub(crate) async fn last_usage(&self) -> Result<Vec<BucketUsage>, Error> {
        let buckets = self.buckets().await?;
        let ledgers: Vec<_> = buckets.iter().map(|bucket| self.count_uploads_in_background(bucket)).collect();
        let deadline = Instant::now() + FIRST_COUNT_WAIT_MAX;
        let mut all = Vec::new();
        for (bucket, ledger) in buckets.into_iter().zip(ledgers) {
            let Usage { objects, mut bytes } = self.0.sets.count(bucket.id).into();
            if let Some(ledger) = ledger {
                let counted = ledger.uploads.last_bytes(deadline).await;
                bytes += counted
                    .map_err(|why| Error::Unavailable(format!("the open uploads of bucket {} {why}", bucket.name)))?;
            }
            all.push(BucketUsage { bucket: bucket.name, objects, bytes, quota: bucket.quota });
        }
        Ok(all)
    }

    /// Starts a count of the bucket's open uploads if the last one is missing or outdated. Returns the ledger that
    /// receives the result, or `None` if the bucket has no byte quota.
    fn count_uploads_in_background(&self, bucket: &Bucket) -> Option<Arc<Ledger>> {
        let ledger = bucket.quota.bytes.map(|_| self.0.quotas.of(bucket.id))?;
        if ledger.uploads.needs_count() {
            let (system, ledger, id) = (self.0.system.clone(), ledger.clone(), bucket.id);
            // If the count fails, the next call starts another one.
            self.0.sets.first().background(0, async move { drop(ledger.uploads.bytes(&system, id).await) });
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
        let write = |bucket: &mut Bucket| {
            bucket.quota = change(bucket.quota);
            bucket.is_quota_managed = bucket.quota != Quota::default();
        };
        self.write_quota(bucket, write).await
    }

    /// Applies a bucket's quota from the configuration, and returns whether it changed. A configuration without limits
    /// leaves a managed quota alone.
    pub(crate) async fn configure_quota(&self, bucket: &str, quota: Quota) -> Result<bool, Error> {
        let differs =
            |held: &Bucket| if held.is_quota_managed { quota != Quota::default() } else { held.quota != quota };
        if !differs(&self.bucket(bucket).await?) {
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
    pub(crate) fn declare_quotas(&self, buckets: Vec<String>) {
        *self.0.quotas.declared.lock().unwrap_or_else(PoisonError::into_inner) = buckets;
    }

    /// Whether the configuration declares a quota for the bucket, and would therefore undo any other.
    pub fn is_quota_declared(&self, bucket: &str) -> bool {
        self.0.quotas.declared.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|name| name == bucket)
    }

    async fn write_quota(&self, bucket: &str, write: impl Fn(&mut Bucket) + Sync) -> Result<(), Error> {
        let before = self.0.buckets.bucket_by_name(bucket).await?;
        if before.quota == Quota::default() {
            self.0.quotas.forget(before.id);
        }
        // The write is repeated after a conflict, and only its last attempt counts.
        let changed = std::sync::Mutex::new(None);
        let set = |bucket: &mut Bucket| {
            let held = bucket.quota;
            write(bucket);
            *changed.lock().unwrap_or_else(PoisonError::into_inner) = (bucket.quota != held).then_some(bucket.quota);
            Ok(())
        };
        self.0.buckets.change_bucket(bucket, set).await?;
        if let Some(Quota { bytes, objects }) = changed.into_inner().unwrap_or_else(PoisonError::into_inner) {
            let [bytes, objects] = [bytes, objects].map(|limit| limit.map_or("unlimited".into(), |it| it.to_string()));
            let change = format!("set the quota of bucket {bucket} to {bytes} bytes and {objects} objects");
            self.audit_changes("bucket settings", vec![change]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_read_as_it_was_written() {
        for quota in
            [Quota::default(), Quota { bytes: Some(0), objects: None }, Quota { bytes: Some(7), objects: Some(9) }]
        {
            let mut fields = BTreeMap::new();
            put_fields(quota, &mut fields);
            assert_eq!(from_fields(&fields), Ok(quota));
        }
        assert_eq!(from_fields(&BTreeMap::from([(BYTES.to_owned(), "many".to_owned())])), Err(BYTES));
    }
}
