//! Tracks the total size of the parts in a bucket's incomplete multipart uploads, for quotas.
//!
//! The total is a cache of what the drives hold, not a running sum. It is read in full after a restart, and afterwards
//! only changed uploads are read again, so a failed or cancelled request cannot make it drift.
use crate::Error;
use crate::metadata::system::SystemObjects;
use crate::metadata::upload::size::{open_upload_size, open_upload_sizes};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use storage_model::record::BucketId;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The most changed uploads that are remembered. Beyond it, the next count reads all uploads.
const CHANGED_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct OpenUploads {
    /// Bytes by upload ID; `None` until all uploads have been read.
    sizes: tokio::sync::Mutex<Option<BTreeMap<String, u64>>>,
    /// The key and ID of each upload that changed since it was read.
    changed: Mutex<BTreeSet<(String, String)>>,
    /// The result of the last complete count. Until there is one, the error of the last attempt, if any.
    last_bytes: watch::Sender<Option<Result<u64, NotCounted>>>,
}

/// Why the size of a bucket's open uploads is unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum NotCounted {
    #[error("are still being counted")]
    Running,
    #[error("could not be counted: {0}")]
    Failed(String),
}

impl OpenUploads {
    pub(super) fn mark_changed(&self, key: &str, upload: &str) {
        let mut changed = self.changed.lock();
        if changed.len() < CHANGED_MAX {
            changed.insert((key.to_owned(), upload.to_owned()));
        }
    }

    /// Returns the result of the last complete count, and waits for the first count until `deadline`.
    pub(super) async fn last_bytes(&self, deadline: Instant) -> Result<u64, NotCounted> {
        let mut last_bytes = self.last_bytes.subscribe();
        let counted = timeout_at(deadline, last_bytes.wait_for(Option::is_some)).await;
        let counted = counted.ok().and_then(|counted| counted.ok()?.clone());
        counted.ok_or(NotCounted::Running)?
    }

    /// Whether the last count is missing or outdated, and no other count is running.
    pub(super) fn needs_count(&self) -> bool {
        self.sizes.try_lock().is_ok_and(|sizes| sizes.is_none() || !self.changed.lock().is_empty())
    }

    /// Returns the total size of the parts in the bucket's incomplete multipart uploads.
    pub(super) async fn bytes(&self, system: &SystemObjects, bucket: BucketId) -> Result<u64, Error> {
        let mut cached = self.sizes.lock().await;
        let changed = std::mem::take(&mut *self.changed.lock());
        // The cache stays empty if this call fails or is cancelled.
        let sizes = match cached.take().filter(|_| changed.len() < CHANGED_MAX) {
            None => open_upload_sizes(system, bucket).await.inspect_err(|error| self.note_failure(error))?,
            Some(mut sizes) => {
                for (key, upload) in changed {
                    match open_upload_size(system, bucket, &key, &upload).await? {
                        0 => sizes.remove(&upload),
                        bytes => sizes.insert(upload, bytes),
                    };
                }
                sizes
            }
        };
        let bytes = cached.insert(sizes).values().sum();
        self.last_bytes.send_replace(Some(Ok(bytes)));
        Ok(bytes)
    }

    /// Records a failed count, unless an earlier one has succeeded.
    fn note_failure(&self, error: &Error) {
        self.last_bytes.send_modify(|last| {
            if !matches!(last, Some(Ok(_))) {
                *last = Some(Err(NotCounted::Failed(error.to_string())));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::{Set, body};
    use crate::{BodyClaims, NewObject, Quota, Versioning};

    #[tokio::test]
    async fn usage_is_unknown_after_a_restart_until_open_uploads_are_counted() {
        let set = Set::new();
        let before = set.start();
        let bucket = before.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
        before.quotas.set_quota("bucket", Quota { bytes: Some(9), objects: None }).await.unwrap();
        let upload = before.operations.create_upload("bucket", "k", NewObject::default(), None, None).await.unwrap();
        before
            .operations
            .upload_part("bucket", "k", &upload.id, 1, BodyClaims::default(), body("12345"))
            .await
            .unwrap();

        let after = set.start();
        let ledger = after.quotas.of(bucket.id);
        let slow_count = ledger.uploads.sizes.lock().await;
        let health = after.health().await;
        assert!(health.usage_error.is_some_and(|why| why.contains("still being counted")));
        assert_eq!((health.buckets, health.drives.len()), (Vec::new(), 4));
        drop(slow_count);
        assert_eq!(after.quotas.usage().await.unwrap()[0].bytes, 5);

        let _slow_recount = ledger.uploads.sizes.lock().await;
        assert_eq!(after.health().await.buckets[0].bytes, 5, "a later count is not waited for");
    }
}
