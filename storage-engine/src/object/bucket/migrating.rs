//! Gives a bucket its first migration state, in a way that no local write can be acknowledged and then hidden.
use super::{name, to_content};
use crate::object::migration::Migration;
use crate::object::operation::list::list_versions;
use crate::object::system::document::is_race;
use crate::object::{Bucket, BucketLock, Error, ListQuery, Objects, Versioning};
use std::sync::Arc;

impl Objects {
    /// Creates a bucket together with its migration state, or adds the state to an empty bucket.
    pub(in crate::object) async fn begin_migration(
        &self,
        name: &str,
        object_lock: bool,
        migration: Migration,
    ) -> Result<(), Error> {
        name::check(name)?;
        let buckets = &self.0.buckets;
        let changed = || Error::Unavailable(format!("bucket {name} is being modified concurrently; retry the request"));
        let busy = |error: Error| if is_race(&error) { changed() } else { error };
        let (bucket, seen) = match buckets.stored_bucket(name).await {
            Err(Error::NoSuchBucket(_)) => {
                let versioning = if object_lock { Versioning::Enabled } else { Versioning::Unversioned };
                (Bucket { lock: object_lock.then(BucketLock::default), ..self.new_bucket(name, versioning) }, None)
            }
            Err(error) => return Err(error),
            Ok(held) if held.bucket.migration.is_some() => return Err(changed()),
            Ok(held) => {
                self.check_empty(&held.bucket).await?;
                // As when a bucket is deleted, a write clears this mark before it is acknowledged.
                let marked = to_content(&held.bucket, true);
                let mark = buckets.swap_bucket(name, Some(&held.order), Some(&marked)).await.map_err(busy)?;
                if !self.fences().drain_writes(name).await {
                    return Err(changed());
                }
                self.check_empty(&held.bucket).await?;
                (held.bucket, Some(mark))
            }
        };
        let content = to_content(&Bucket { migration: Some(Arc::new(migration)), ..bucket }, false);
        buckets.swap_bucket(name, seen.as_ref(), Some(&content)).await.map(drop).map_err(busy)
    }

    async fn check_empty(&self, bucket: &Bucket) -> Result<(), Error> {
        let any = ListQuery { limit: 1, versions: true, ..ListQuery::default() };
        if list_versions(&self.0.sets, bucket.id, any).await?.entries.is_empty() {
            return Ok(());
        }
        Err(Error::Conflict(format!(
            "bucket {} already has objects in this store, which a migration would hide; empty or delete it first",
            bucket.name
        )))
    }
}
