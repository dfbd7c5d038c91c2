//! The [`Store`] trait for an external store. Reads go to the catalog.
use super::buckets;
use crate::external::{ExternalStore, is_provisional};
use crate::{
    Applied, Backlog, Body, BucketInfo, Client, ConsumerUsage, Cursor, Error, FeedBatch, Interest, Store, Stretch,
};
use async_trait::async_trait;
use storage_model::version::{Version, VersionId};

#[isthmus_macros::delegate(ExternalStore::METHOD(self, ARGS).await)]
#[async_trait]
#[isthmus_macros::outline]
impl Store for ExternalStore {
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error>;
    async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
    async fn head(&self, bucket: &str) -> Result<Cursor, Error>;
    async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error>;
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error>;
    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error>;
    async fn list_versions(
        &self,
        bucket: &str,
        after: Option<(String, VersionId)>,
        limit: usize,
    ) -> Result<Vec<Version>, Error>;
    async fn stretch(&self, bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error>;
    async fn register(&self, bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
    async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
    async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error>;
    async fn consumers(&self) -> Result<Vec<ConsumerUsage>, Error>;
    async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
    async fn prepare(&self, bucket: &str, version: &Version) -> Result<Option<Version>, Error> {
        if is_provisional(version) { ExternalStore::prepare(self, bucket, version).await.map(Some) } else { Ok(None) }
    }
    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        _traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        super::apply(self, bucket, version, body).await
    }
    async fn keep_versions(&self, bucket: &str, object_lock: bool) -> Result<(), Error> {
        match buckets::create(self, bucket, object_lock).await {
            Err(Error::BucketExists) => buckets::enable_versioning(self, bucket).await,
            created => created,
        }
    }
    fn client(&self) -> Option<&dyn Client> {
        Some(self)
    }
    fn external(&self) -> Option<&ExternalStore> {
        Some(self)
    }
    fn trouble(&self) -> Option<String> {
        self.unreachable()
    }
}
