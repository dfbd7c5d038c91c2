//! The [`Source`] trait: what a link needs from the side that it reads, which is the local store or an external bucket.
use super::{Backlog, Body, BucketInfo, Cursor, Error, FeedBatch, Interest, Store, Stretch};
use async_trait::async_trait;
use std::sync::Arc;
use storage_model::version::{Version, VersionId};

/// Buckets with a change feed. Each method has the contract of the [`Store`] method with the same name.
#[async_trait]
pub trait Source: Send + Sync + 'static {
    /// Returns a bucket's settings, or [`Error::NoSuchBucket`].
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error>;
    /// Reads up to `limit` changes after `cursor` (`None` for the beginning), waiting until there is one.
    async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
    /// Returns the end of a bucket's change feed.
    async fn head(&self, bucket: &str) -> Result<Cursor, Error>;
    /// Measures the changes that come after `cursor` and match `interest`.
    async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
    /// Returns a page of the bucket as [`crate::ObjectOperations::stretch`] does, or `None` if the source cannot list its keys.
    async fn records(&self, _bucket: &str, _after: Option<&str>, _limit: usize) -> Result<Option<Stretch>, Error> {
        Ok(None)
    }
    /// Returns a version's record, or `None` if there is none.
    async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error>;
    /// Returns the record to send in place of `version`, or `None` if `version` is final. See [`Store::prepare`].
    async fn prepare(&self, bucket: &str, version: &Version) -> Result<Option<Version>, Error>;
    /// Streams a version's object data.
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error>;
    /// Registers a change feed consumer, and returns its last committed floor if it was already registered.
    async fn register(&self, bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
    /// Commits a consumer's read position, and the position up to which all changes are durable at its destination.
    async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
    /// Removes a change feed consumer.
    async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error>;
}

/// Returns the read side of a site's store.
pub fn of(store: Arc<dyn Store>) -> Arc<dyn Source> {
    Arc::new(Local(store))
}

struct Local(Arc<dyn Store>);

#[isthmus_macros::delegate(self.0.METHOD(ARGS).await)]
#[async_trait]
impl Source for Local {
    async fn records(&self, bucket: &str, after: Option<&str>, limit: usize) -> Result<Option<Stretch>, Error> {
        self.0.stretch(bucket, "", after, limit).await.map(Some)
    }
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error>;
    async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
    async fn head(&self, bucket: &str) -> Result<Cursor, Error>;
    async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
    async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error>;
    async fn prepare(&self, bucket: &str, version: &Version) -> Result<Option<Version>, Error>;
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error>;
    async fn register(&self, bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
    async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
    async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error>;
}
