//! Exclusive access to one key, for the code that writes to an external store.
use super::bucket::Bucket;
use super::catalog::Snapshot;
use super::locks::Lock;
use super::observe::{LOCK_WAIT, refresh_locked};
use super::row::{Rows, is_provisional};
use super::{Depth, read};
use crate::s3::listing::Entry;
use crate::{Body, Error};
use storage_model::version::VersionId;

/// Keeps all other tasks and replicators from changing a key's rows until it is dropped.
pub struct KeyGuard<'a> {
    /// The key's rows. Changes take effect with [`KeyGuard::save`].
    pub rows: Rows,
    snapshot: Snapshot,
    bucket: Bucket<'a>,
    _lock: Lock,
}

impl<'a> KeyGuard<'a> {
    pub(super) async fn acquire(bucket: Bucket<'a>, key: &str) -> Result<KeyGuard<'a>, Error> {
        let lock = bucket.catalog.lock(key, LOCK_WAIT).await?;
        let snapshot = bucket.catalog.load(key, None).await?;
        Ok(KeyGuard { rows: snapshot.rows(), snapshot, bucket, _lock: lock })
    }

    /// Saves the rows atomically. It fails if the lease was lost and another replicator has changed them.
    pub async fn save(&mut self) -> Result<(), Error> {
        self.bucket.catalog.save(&mut self.snapshot, &mut self.rows, self.bucket.now_millis()).await
    }

    /// Lists the key, merges the listing into the rows and saves them. Returns the listing, newest first.
    pub async fn refresh(&mut self, depth: Depth) -> Result<Vec<Entry>, Error> {
        Box::pin(refresh_locked(&self.bucket, &mut self.snapshot, &mut self.rows, depth)).await
    }

    /// Completes and saves a version's birth if it is provisional.
    pub async fn prepare(&mut self, id: VersionId) -> Result<(), Error> {
        let Some(row) = self.rows.get_mut(&id).filter(|row| is_provisional(&row.version)) else { return Ok(()) };
        let opened = read::open_row(&self.bucket, row).await?.ok_or_else(read::inconsistent)?;
        row.version.birth = Some(read::digest(opened).await?.0);
        self.save().await
    }

    /// Streams a version's data.
    pub async fn read(&self, id: VersionId) -> Result<Body, Error> {
        let row = self.rows.get(&id).ok_or(Error::NoSuchVersion)?;
        Ok(read::get(&self.bucket, row, None).await?.ok_or_else(read::inconsistent)?.1)
    }
}
