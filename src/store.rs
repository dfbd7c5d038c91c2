//! The [`Store`] trait: the replicator's interface to its local store. It hides drives, quorums and S3 requests.
pub mod bundled;
#[cfg(test)]
pub(crate) mod conformance;
pub mod memory;
pub mod s3;

use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::time::Duration;
pub use storage_engine::account::{AccountAnswer, AccountRequest, Accounts};
pub use storage_engine::api::{BucketInfo, DrillReply, DrillRequest, RemoteAnswer, RemoteRead, StoreHealth};
pub use storage_engine::feed::delivery::{Destinations, Progress};
pub use storage_engine::feed::{Backlog, Cursor, FeedBatch, Interest};
pub use storage_engine::object::{
    Applied, Body, BucketDocument, ConsumerUsage, Error, LifecycleAnswer, LifecycleQuestion, PieceLayout, Stretch,
};
pub use storage_engine::s3::provision::settings::{ProvisionAnswer, ProvisionRequest};
use storage_engine::version::{Hlc, Version, VersionId};

/// A store, as its replicator uses it.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// The bucket, or [`Error::NoSuchBucket`].
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error>;
    /// Changes after `cursor` (`None`: from the beginning), at most `limit`; waits until there is one. An empty batch
    /// means that the changes read need not be sent; its cursor is behind them.
    async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
    /// The end of a bucket's feed: everything acked so far lies before it.
    async fn head(&self, bucket: &str) -> Result<Cursor, Error>;
    /// The whole record of a version; `None`: the store has nothing of it.
    async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error>;
    /// The bytes of a version.
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error>;
    /// Joins a version made at another site; its id, order and origin are kept.
    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error>;
    /// Every version of one key that S3 lists, newest first.
    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error>;
    /// The same, but those born before `since` may be left out, so that a long history costs nothing.
    async fn versions_since(&self, bucket: &str, key: &str, _since: Option<Hlc>) -> Result<Vec<Version>, Error> {
        self.versions_of(bucket, key).await
    }
    /// Versions that S3 lists after this one, keys ascending, newest first within a key, at most `limit`.
    async fn list_versions(
        &self,
        bucket: &str,
        after: Option<(String, VersionId)>,
        limit: usize,
    ) -> Result<Vec<Version>, Error>;
    /// All records of about `limit` keys with `prefix` after `after`, tombstones included, keys ascending.
    async fn stretch(&self, bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error>;
    /// Registers a consumer of the feed; returns its committed floor if it was registered before. `keeps_versioning`:
    /// versioning of the bucket cannot be suspended while the consumer exists.
    async fn register(&self, bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
    /// Commits how far a consumer has read (`cursor`), and up to where everything is durable at its destination
    /// (`floor`).
    async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
    /// Reports which versions are at a consumer's destination, and commits `place` (cursor and floor) in the same write.
    /// A store that shows no replication status answers [`Error::Invalid`] and commits nothing.
    async fn commit_progress(
        &self,
        _bucket: &str,
        _consumer: &str,
        _place: Option<(Cursor, Cursor)>,
        _progress: Progress,
    ) -> Result<(), Error> {
        Err(Error::Invalid("this store does not support replication status".into()))
    }
    /// Replaces the destinations of all buckets, which the store shows to S3 clients.
    async fn set_destinations(&self, _destinations: Destinations) -> Result<(), Error> {
        Err(Error::Invalid("this store does not support replication status".into()))
    }
    /// Forgets a consumer.
    async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error>;
    /// The consumers of all buckets; none from a store that keeps none.
    async fn consumers(&self) -> Result<Vec<ConsumerUsage>, Error> {
        Ok(Vec::new())
    }
    /// What the lifecycle of a bucket takes, and how far it is.
    async fn lifecycle(&self, _question: &LifecycleQuestion) -> Result<LifecycleAnswer, Error> {
        Err(Error::Invalid("this store does not support lifecycle queries".into()))
    }
    /// How much of an interest lies behind a cursor.
    async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
    /// Joins a bucket document that was written at another site; returns whether it took effect. Only our own stores
    /// take them.
    async fn join_document(&self, _bucket: &str, _document: BucketDocument) -> Result<bool, Error> {
        Err(Error::Invalid("this store does not support replicated bucket configuration".into()))
    }
    /// Makes a bucket that keeps versions, or has one that is there keep them. `object_lock`: of a new bucket.
    async fn keep_versions(&self, bucket: &str, _object_lock: bool) -> Result<(), Error> {
        Err(Error::Invalid(format!(
            "create bucket {bucket} with versioning at that site first; its store creates buckets only through the S3 \
             API or its configuration file"
        )))
    }
    /// How large versions are transferred in pieces; `None`: only as a whole.
    fn pieces(&self) -> Option<&dyn Pieces> {
        None
    }
    /// How to answer readers that want versions not yet here; `None`: the store asks a peer itself, or not at all.
    fn readers(&self) -> Option<&dyn Readers> {
        None
    }
    /// How a drill writes to the store like a client; `None`: not from here.
    fn client(&self) -> Option<&dyn Client> {
        None
    }
    /// The store's health; `None`: it does not report any.
    async fn health(&self) -> Result<Option<StoreHealth>, Error> {
        Ok(None)
    }
    /// Why the store cannot be reached right now; `None`: it can, or it is in this process.
    fn trouble(&self) -> Option<String> {
        None
    }
}

/// Shows and changes who may sign S3 requests at the own store.
#[async_trait]
pub trait Administration: Send + Sync {
    /// Does what a person asks for; it counts on return. After [`Error::Unavailable`] it may still take effect.
    async fn administer(&self, request: AccountRequest) -> Result<AccountAnswer, Error>;
}

/// Describes and creates the buckets of the local store.
#[async_trait]
pub trait Provisioning: Send + Sync {
    /// Answers the request; `None`: the store is of an earlier version, which does not know such requests.
    async fn provision(&self, request: ProvisionRequest) -> Result<Option<ProvisionAnswer>, Error>;
}

/// Transfers large versions in pieces, so that an interrupted transfer continues where it stopped.
#[async_trait]
pub trait Pieces: Send + Sync {
    /// The bytes of a version in `range`.
    async fn read_range(&self, bucket: &str, key: &str, id: VersionId, range: Range<u64>) -> Result<Body, Error>;
    /// Stores one piece, durable on return. It is invisible until the version is assembled.
    async fn put_piece(
        &self,
        bucket: &str,
        id: VersionId,
        layout: PieceLayout,
        number: u32,
        crc64nvme: u64,
        body: Body,
    ) -> Result<(), Error>;
    /// The numbers of the pieces that are durable here.
    async fn held_pieces(&self, bucket: &str, id: VersionId, layout: PieceLayout) -> Result<Vec<u32>, Error>;
    /// Like [`Store::apply_version`], with the bytes taken from the pieces; `NeedsBody`: some are missing.
    async fn apply_pieces(
        &self,
        bucket: &str,
        version: Version,
        layout: PieceLayout,
        traceparent: Option<String>,
    ) -> Result<Applied, Error>;
    /// Deletes the pieces of versions that were never assembled, if the newest piece was written before this time;
    /// returns how many.
    async fn forget_pieces(&self, bucket: &str, before_millis: u64) -> Result<u64, Error>;
}

/// Lets a replicator answer the readers of a store in another process. That store opens no connections, so its
/// replicator asks what is wanted.
#[async_trait]
pub trait Readers: Send + Sync {
    /// Waits, for `wait` at most, until a reader wants something from one of these buckets. Also tells the store whether
    /// it has lost data and does not have all of it back.
    async fn wanted(
        &self,
        buckets: Vec<String>,
        is_incomplete: bool,
        wait: Duration,
    ) -> Result<Option<RemoteRead>, Error>;
    /// Delivers the answer; with [`RemoteAnswer::Bytes`] also the bytes.
    async fn lend(&self, number: u64, found: RemoteAnswer, body: Body) -> Result<(), Error>;
}

/// What a drill does in its own site's store. It takes the same code paths as S3 requests, but does not go through
/// the S3 listener. It acts on the drill's own bucket, or on its reserved prefix in a user's bucket.
#[async_trait]
pub trait Client: Send + Sync {
    /// Performs one action on a drill's bucket or reserved prefix; nothing else is touched.
    async fn drill(&self, bucket: &str, request: DrillRequest) -> Result<DrillReply, Error>;

    /// Creates a bucket with versioning; [`Error::BucketExists`].
    async fn make_bucket(&self, name: &str) -> Result<(), Error> {
        self.drill(name, DrillRequest::Make).await.map(drop)
    }
    /// Removes a bucket with every version in it. A missing bucket is no error, so the call is safe to repeat.
    async fn remove_bucket(&self, name: &str) -> Result<(), Error> {
        self.drill(name, DrillRequest::Remove).await.map(drop)
    }
    /// Puts an object; returns its version id.
    async fn put(&self, bucket: &str, key: &str, bytes: Bytes) -> Result<VersionId, Error> {
        made_id(self.drill(bucket, DrillRequest::Put { key: key.into(), bytes }).await?)
    }
    /// Deletes the key; returns the version id of the delete marker.
    async fn delete(&self, bucket: &str, key: &str) -> Result<VersionId, Error> {
        made_id(self.drill(bucket, DrillRequest::Delete { key: key.into() }).await?)
    }
    /// Removes every version under a drill's prefix in a user's bucket; versions under object lock are hidden by a
    /// delete marker instead.
    async fn clear(&self, bucket: &str, prefix: &str) -> Result<(), Error> {
        self.drill(bucket, DrillRequest::Clear { prefix: prefix.into() }).await.map(drop)
    }
    /// Refuses the clients of a bucket at the S3 listener, for `ttl` at most; a `ttl` of 0 lifts the fence.
    async fn fence(&self, bucket: &str, drill: &str, shuts_reads: bool, ttl: Duration) -> Result<(), Error> {
        let ttl_millis = ttl.as_millis().try_into().unwrap_or(u64::MAX);
        self.drill(bucket, DrillRequest::Fence { drill: drill.into(), shuts_reads, ttl_millis }).await.map(drop)
    }
    /// Reads the whole latest version.
    async fn read(&self, bucket: &str, key: &str) -> Result<Bytes, Error> {
        match self.drill(bucket, DrillRequest::Read { key: key.into() }).await? {
            DrillReply::Read(bytes) => Ok(bytes),
            other => Err(Error::Invalid(format!("unexpected response from the store: {other:?}"))),
        }
    }
}

fn made_id(done: DrillReply) -> Result<VersionId, Error> {
    match done {
        DrillReply::Made(id) => Ok(id),
        other => Err(Error::Invalid(format!("unexpected response from the store: {other:?}"))),
    }
}
