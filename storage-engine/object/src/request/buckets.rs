//! Changes to a bucket that depend on its objects, its consumers or the master keys, such as deleting it or starting its migration.
use super::read::list::list_versions;
use super::uploads::Uploads;
use crate::metadata::bucket::migration::Migration;
use crate::metadata::bucket::state::{DefaultEncryption, StoredBucket};
use crate::metadata::bucket::{Buckets, name, to_content};
use crate::metadata::encryption::Encryptor;
use crate::metadata::feed::Feed;
use crate::metadata::system::SystemObjects;
use crate::metadata::system::document::{DocumentContent, RACES_MAX, is_race};
use crate::pool::Sets;
use crate::{Bucket, BucketLock, Error, ListQuery, Versioning};
use std::sync::Arc;
use storage_model::record::BucketId;

/// Checks a change to a bucket against the rest of the store, and applies it.
pub struct BucketAdmin {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) encryptor: Arc<Encryptor>,
    pub(crate) uploads: Arc<Uploads>,
}

impl BucketAdmin {
    /// Creates a bucket together with its migration state, or adds the state to an empty bucket.
    pub(crate) async fn begin_migration(
        &self,
        name: &str,
        object_lock: bool,
        migration: Migration,
    ) -> Result<(), Error> {
        name::check(name)?;
        let buckets = &self.buckets;
        let changed = || Error::unavailable(format!("bucket {name} is being modified concurrently; retry the request"));
        let busy = |error: Error| if is_race(&error) { changed() } else { error };
        let (bucket, sharing, seen) = match buckets.stored_bucket(name).await {
            Err(Error::NoSuchBucket(_)) => {
                let versioning = if object_lock { Versioning::Enabled } else { Versioning::Unversioned };
                (
                    Bucket { lock: object_lock.then(BucketLock::default), ..self.buckets.new_bucket(name, versioning) },
                    None,
                    None,
                )
            }
            Err(error) => return Err(error),
            Ok(held) if held.bucket.migration.is_some() => return Err(changed()),
            Ok(held) => {
                self.check_empty(&held.bucket).await?;
                // As when a bucket is deleted, a write clears this mark before it is acknowledged.
                let marked = held.content(true);
                let mark = buckets.swap_bucket(name, Some(&held.order), Some(&marked)).await.map_err(busy)?;
                if !buckets.fences.drain_writes(name).await {
                    return Err(changed());
                }
                self.check_empty(&held.bucket).await?;
                (held.bucket, held.sharing, Some(mark))
            }
        };
        let content = to_content(&Bucket { migration: Some(Arc::new(migration)), ..bucket }, sharing.as_deref(), false);
        buckets.swap_bucket(name, seen.as_ref(), Some(&content)).await.map(drop).map_err(busy)
    }

    async fn check_empty(&self, bucket: &Bucket) -> Result<(), Error> {
        let any = ListQuery { limit: 1, versions: true, ..ListQuery::default() };
        if list_versions(&self.sets, bucket.id, any).await?.entries.is_empty() {
            return Ok(());
        }
        Err(Error::Conflict(format!(
            "bucket {} already has objects in this store, which a migration would hide; empty or delete it first",
            bucket.name
        )))
    }

    /// Deletes an empty bucket, along with its incomplete multipart uploads.
    ///
    /// # Errors
    /// - [`Error::NoSuchBucket`].
    /// - [`Error::BucketNotEmpty`] if any version or delete marker exists.
    /// - [`Error::Conflict`] if the bucket was written to or modified concurrently; retry.
    pub async fn delete_bucket(&self, name: &str) -> Result<(), Error> {
        let mut held = self.buckets.stored_bucket(name).await?;
        for _ in 0..RACES_MAX {
            held.check_unclaimed()?;
            match self.delete_stored_bucket(&held).await {
                Err(err) if is_race(&err) => {}
                deleted => return deleted,
            }
            // Replication changes a bucket just after its creation, which the client cannot know.
            match self.buckets.stored_bucket(name).await {
                Ok(now) if now.bucket.id == held.bucket.id => held = now,
                _ => break,
            }
        }
        Err(Error::Conflict(format!("bucket {name} is being modified concurrently; retry the request")))
    }

    /// Deletes an empty bucket. It fails as a lost race if the bucket has changed since it was read.
    pub async fn delete_stored_bucket(&self, held: &StoredBucket) -> Result<(), Error> {
        let name = &held.bucket.name;
        let mark = self.buckets.swap_bucket(name, Some(&held.order), Some(&held.content(true))).await?;
        let any = ListQuery { limit: 1, versions: true, ..ListQuery::default() };
        if !list_versions(&self.sets, held.bucket.id, any).await?.entries.is_empty() {
            // Somebody may have removed the mark already.
            match self.buckets.swap_bucket(name, Some(&mark), Some(&held.content(false))).await {
                Err(err) if !is_race(&err) => return Err(err),
                _ => return Err(Error::BucketNotEmpty),
            }
        }
        record_deleted_bucket(&self.system, held.bucket.id).await?;
        Box::pin(self.buckets.keep_bucket(held)).await?;
        Box::pin(self.buckets.note_deletion(held)).await?;
        self.buckets.swap_bucket(name, Some(&mark), None).await?;
        self.uploads.end_bucket(held.bucket.id);
        Ok(())
    }

    /// Enables or suspends versioning on somebody's request. From then on, no window expires the bucket's old versions.
    ///
    /// # Errors
    /// - [`Error::Conflict`] when suspending, if a change feed consumer or Object Lock requires versioning.
    /// - [`Error::Invalid`] for [`Versioning::Unversioned`], because S3 does not allow going back to it.
    pub async fn set_versioning(&self, name: &str, versioning: Versioning) -> Result<(), Error> {
        let bucket = self.buckets.bucket_by_name(name).await?;
        if versioning != Versioning::Enabled {
            self.check_unreplicated(&bucket).await?;
        }
        self.buckets
            .change_bucket(name, |bucket| {
                if versioning == Versioning::Unversioned && bucket.versioning != Versioning::Unversioned {
                    return Err(Error::Invalid(
                        "versioning cannot be disabled once it has been enabled; suspend it instead".into(),
                    ));
                }
                if versioning != Versioning::Enabled {
                    check_unlocked(bucket)?;
                }
                bucket.versioning = versioning;
                bucket.is_versioning_requested |= versioning != Versioning::Unversioned;
                Ok(())
            })
            .await
    }

    /// Enables versioning because replication needs it, which does not count as a request.
    pub async fn enable_versioning_automatically(&self, name: &str) -> Result<(), Error> {
        let enable = |bucket: &mut Bucket| {
            bucket.versioning = Versioning::Enabled;
            Ok(())
        };
        self.buckets.change_bucket(name, enable).await
    }

    /// Checks that a bucket's versioning may be suspended.
    pub async fn check_suspension(&self, bucket: &Bucket) -> Result<(), Error> {
        check_unlocked(bucket)?;
        self.check_unreplicated(bucket).await
    }

    async fn check_unreplicated(&self, bucket: &Bucket) -> Result<(), Error> {
        let name = &bucket.name;
        if self.buckets.enforces_versioning(name).await? {
            return Err(Error::Conflict(format!(
                "versioning of bucket {name} must stay enabled while a BucketClass or a SiteReplication selects it"
            )));
        }
        if self.feed.needs_versioning(bucket.id).await? {
            return Err(Error::Conflict(format!(
                "versioning of bucket {name} must stay enabled while the bucket is replicated"
            )));
        }
        Ok(())
    }

    /// Sets the bucket's default encryption for new versions. Existing versions are not changed.
    ///
    /// # Errors
    /// [`Error::Keys`] if the store has no suitable master key. Also [`Error::NoSuchBucket`] and
    /// [`Error::Unavailable`].
    pub async fn set_encryption(&self, bucket: &str, encryption: Option<DefaultEncryption>) -> Result<(), Error> {
        if encryption.is_some() {
            self.encryptor.keys.check()?;
        }
        let change = |bucket: &mut Bucket| {
            bucket.encryption = encryption.clone();
            Ok(())
        };
        self.buckets.change_bucket(bucket, change).await
    }
}

fn check_unlocked(bucket: &Bucket) -> Result<(), Error> {
    if bucket.lock.is_some() {
        return Err(Error::Conflict(format!(
            "versioning of bucket {} must stay enabled because the bucket has Object Lock",
            bucket.name
        )));
    }
    Ok(())
}

/// The key prefix of the system objects that list deleted buckets whose tombstones are not garbage-collected yet.
pub(crate) const FORMER: &str = "former-bucket/";

/// Records that the bucket is being deleted, so that its remaining tombstones can be garbage-collected.
async fn record_deleted_bucket(system: &SystemObjects, bucket: BucketId) -> Result<(), Error> {
    let key = format!("{FORMER}{}", bucket.0.as_simple());
    system.put_document(&key, &DocumentContent::default()).await.map(drop)
}
