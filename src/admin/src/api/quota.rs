//! Reads and changes bucket quotas at run time. The routes authorize the caller.
use crate::operations::BucketQuota;
use storage_object::{Error, Quota};
use storage_s3::admin::AdminCall;

/// Returns the quota of a bucket.
///
/// # Errors
/// [`Error::NoSuchBucket`], [`Error::Unavailable`].
pub async fn get(call: &AdminCall, bucket: &str) -> Result<BucketQuota, Error> {
    let held = call.objects.buckets.bucket_to_read(bucket).await?;
    let declared_in = if call.objects.quotas.is_quota_declared(bucket) {
        Some(call.accounts.place().to_owned())
    } else if held.is_migrating() {
        Some("the store that the bucket is migrating from".to_owned())
    } else {
        call.objects.buckets.quota_resource(bucket).await?
    };
    Ok(BucketQuota { bytes: held.quota.bytes, objects: held.quota.objects, declared_in })
}

/// Replaces both limits of a bucket, and returns the new quota.
///
/// # Errors
/// As [`get`], and [`Error::Invalid`] if a different quota is declared elsewhere.
pub async fn set(call: &AdminCall, bucket: &str, quota: BucketQuota) -> Result<BucketQuota, Error> {
    update(call, bucket, |_| Quota { bytes: quota.bytes, objects: quota.objects }).await?;
    get(call, bucket).await
}

/// Changes a quota atomically. Asking for the declared quota succeeds, so that a setup script may repeat it.
pub(super) async fn update(
    call: &AdminCall,
    bucket: &str,
    change: impl Fn(Quota) -> Quota + Sync,
) -> Result<(), Error> {
    let BucketQuota { bytes, objects, declared_in } = get(call, bucket).await?;
    let held = Quota { bytes, objects };
    match declared_in {
        None => call.objects.quotas.manage_quota(bucket, change).await,
        Some(_) if change(held) == held => Ok(()),
        Some(place) => {
            Err(Error::Invalid(format!("the quota of bucket {bucket} is declared in {place}; change it there")))
        }
    }
}
