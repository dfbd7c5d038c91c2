//! The read side of an import: presents the catalog of the external bucket to the link under the local bucket's name and ID.
//! A recreated local bucket therefore starts a new link, which copies everything again.
use super::readers::{Leftover, Readers};
use super::{Difference, Error as ImportError, Importer, Kind};
use async_trait::async_trait;
use isthmus_backend::external::{BucketState, Depth, ExternalStore};
use isthmus_backend::s3::Dialect;
use isthmus_backend::source::Source;
use isthmus_backend::{Backlog, Body, BucketInfo, Cursor, Error, FeedBatch, Interest, Stretch};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::version::{Version, VersionId};
use tokio::sync::watch;

/// How long a request waits for the first attempt to load the Peer's credentials.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The external store of one Peer, which all imports from it share.
#[derive(Default)]
pub struct Remote {
    /// The store, or why its credentials cannot be loaded. `None` until the first attempt has ended.
    pub(crate) store: watch::Sender<Option<Result<Arc<ExternalStore>, Arc<anyhow::Error>>>>,
    pub(crate) readers: Arc<Readers>,
}

impl Remote {
    /// Returns the store if it is open.
    pub(crate) fn current(&self) -> Option<Arc<ExternalStore>> {
        self.store.borrow().clone()?.ok()
    }

    /// Returns the store, waiting briefly if it is being opened.
    pub(crate) async fn open(&self) -> Result<Arc<ExternalStore>, Error> {
        if self.store.borrow().is_none() {
            let _ = tokio::time::timeout(OPEN_TIMEOUT, self.store.subscribe().wait_for(Option::is_some)).await;
        }
        let store = self.store.borrow().clone();
        let store = store.ok_or_else(|| Error::Unavailable("the source has not been reached yet".into()))?;
        store.map_err(Error::unavailable)
    }
}

impl Importer {
    /// Returns what the scans know about the source bucket.
    pub(crate) fn state(&self) -> Option<BucketState> {
        self.remote.current()?.state(&self.source_bucket)
    }

    /// Lists these keys at the source again, or all keys for `None`, including their tags and locks. Returns a difference for
    /// each key that cannot be read.
    pub(crate) async fn list_again(&self, keys: Option<&[String]>) -> Result<Vec<Difference>, ImportError> {
        let external = self.remote.open().await.map_err(ImportError::Source)?;
        // A restore never changes the tags or locks of a version, so it saves the requests for them.
        let depth = if self.is_pull { Depth::Listing } else { Depth::Attributes };
        let failed = match keys {
            Some(keys) => external.refresh_readable(&self.source_bucket, keys).await,
            None => external.scan_readable(&self.source_bucket, depth).await,
        };
        let difference = |(key, problem)| {
            let what = format!("it cannot be read at the source: {problem}");
            Difference { key, version_id: VersionId::NULL, kind: Kind::Both, what, wanted: None }
        };
        Ok(failed.map_err(ImportError::Source)?.into_iter().map(difference).collect())
    }

    /// Lists a key at the source again. MinIO may hide it, so that includes asking for each version that the local bucket
    /// has, and for the newer ones with the IDs `written`.
    pub(crate) async fn look_up(&self, key: &str, written: Vec<String>) -> Result<(), Error> {
        let local = self.store.versions_of(&self.bucket, key).await?;
        let local = local.iter().rev().map(|version| Dialect::MinIO.remote_id(version.id));
        let mut ids: Vec<String> = local.filter(|id| !written.contains(id)).collect();
        for id in written {
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
        let external = self.remote.open().await?;
        external.refresh_among(&self.source_bucket, key, &ids).await
    }

    /// Waits while a removed import deletes the catalog of the same bucket. Call it before the link starts.
    pub(crate) async fn until_old_catalog_is_deleted(&self) {
        self.remote.readers.until_usable(&self.source_bucket).await;
    }

    /// Removes what the link leaves in the catalog, unless its rule still reads the bucket. Call it when the link has ended.
    pub(crate) async fn clean_up(&self) {
        let Some(external) = self.remote.current() else { return };
        let removed = match self.remote.readers.leftover(&self.rule_uid, &self.source_bucket) {
            Leftover::Nothing => return,
            Leftover::Consumer => external.deregister(&self.source_bucket, &self.rule_uid).await,
            Leftover::Catalog(_deletion) => external.forget(&self.source_bucket).await,
        };
        if let Err(error) = removed {
            tracing::warn!(bucket = self.source_bucket, %error, "Cannot delete the catalog of a removed import; will retry at the next start.");
        } else {
            tracing::info!(bucket = self.bucket, "Removed an import; its objects are kept.");
        }
    }
}

/// Reports a missing source bucket as unavailable, because the link takes [`Error::NoSuchBucket`] to mean that the
/// local bucket is gone.
fn map_source_error(error: Error) -> Error {
    match error {
        Error::NoSuchBucket(name) => Error::unavailable(format!("bucket {name} does not exist at the source")),
        error => error,
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Source for Importer {
    async fn bucket(&self, _: &str) -> Result<BucketInfo, Error> {
        let bucket = self.store.bucket(&self.bucket).await?;
        self.bucket_id.send_if_modified(|id| std::mem::replace(id, bucket.id.clone()) != bucket.id);
        Ok(bucket)
    }
    async fn changes(&self, _: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error> {
        let mut bucket_id = self.bucket_id.subscribe();
        let external = self.remote.open().await?;
        let mut batch = tokio::select! {
            batch = external.changes(&self.source_bucket, cursor, limit) => batch.map_err(map_source_error)?,
            _ = bucket_id.changed() => return Err(Error::NoSuchBucket(self.bucket.clone())),
        };
        // The link would count the tombstones of overwritten objects as deletes.
        if self.is_unversioned.load(Ordering::Relaxed) {
            batch.events.retain(|event| event.version.id.is_null() || event.version.birth.is_some());
        }
        batch.bucket = self.bucket_id.borrow().clone();
        Ok(batch)
    }
    async fn head(&self, _: &str) -> Result<Cursor, Error> {
        self.remote.open().await?.head(&self.source_bucket).await.map_err(map_source_error)
    }
    async fn backlog(&self, _: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error> {
        self.remote.open().await?.backlog(&self.source_bucket, cursor, interest).await
    }
    async fn records(&self, _: &str, after: Option<&str>, limit: usize) -> Result<Option<Stretch>, Error> {
        self.remote.open().await?.stretch(&self.source_bucket, "", after, limit).await.map(Some)
    }
    async fn stat(&self, _: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error> {
        self.remote.open().await?.stat(&self.source_bucket, key, id).await
    }
    async fn prepare(&self, _: &str, version: &Version) -> Result<Option<Version>, Error> {
        self.remote.open().await?.prepare(&self.source_bucket, version).await.map(Some)
    }
    async fn read_version(&self, _: &str, key: &str, id: VersionId) -> Result<Body, Error> {
        self.remote.open().await?.read_version(&self.source_bucket, key, id).await
    }
    async fn register(&self, _: &str, _: &str, _: bool) -> Result<Option<Cursor>, Error> {
        self.check_migration().await?;
        self.remote.open().await?.register(&self.source_bucket, &self.rule_uid, false).await.map_err(map_source_error)
    }
    async fn commit(&self, _: &str, _: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error> {
        self.remote.open().await?.commit(&self.source_bucket, &self.rule_uid, cursor, floor).await
    }
    async fn deregister(&self, _: &str, _: &str) -> Result<(), Error> {
        self.remote.open().await?.deregister(&self.source_bucket, &self.rule_uid).await
    }
}
