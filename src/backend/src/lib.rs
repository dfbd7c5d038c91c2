//! The [`Store`] trait: the replicator's interface to its local store. It hides drives, quorums and S3 requests.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod audit;
pub mod audit_bucket;
pub mod bundled;
pub mod commands;
pub mod external;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixture;
pub mod forward;
pub mod migration;
pub mod recovery_window;
pub mod s3;
pub mod source;

use async_trait::async_trait;
use bytes::Bytes;
use isthmus_report::capability::Capability;
use std::ops::Range;
use std::time::Duration;
pub use storage_api::operations::{Administration, ObjectOperations, Provisioning, is_unknown_operation};
pub use storage_api::{
    BucketInfo, DrillReply, DrillRequest, LostEntry, LostList, RemoteAnswer, RemoteRead, StoreHealth,
};
pub use storage_core::feed::activity::Activity;
pub use storage_core::feed::delivery::{Destinations, Progress};
pub use storage_core::feed::{Backlog, Cursor, FeedBatch, Interest};
use storage_model::version::{Version, VersionId};
use storage_object::audit::AuditEntry;
use storage_object::copies::{Restore, Restored};
pub use storage_object::{
    Applied, Body, BucketDocument, Completeness, ConsumerUsage, Error, LifecycleAnswer, LifecycleQuestion, PieceLayout,
    Stretch,
};
use storage_object::{coordination, publication};
pub use storage_protocol::early::{self, Held, HeldQuery, OpenWrite, OpenWrites, Segment, WritesQuery};
pub use storage_s3::provision::settings::{ProvisionAnswer, ProvisionRequest};
pub use storage_services::account::{AccountAnswer, AccountRequest, Accounts};

/// The replicator's interface to its local store.
///
/// It has the operations that stream object data, and what each kind of store answers by itself. All others are declared in
/// [`storage_api::operations`], where a new one goes. No method has a default, so that the compiler finds a store that lacks one.
#[async_trait]
pub trait Store: ObjectOperations {
    /// Returns the record to send in place of `version`, or `None` if `version` is final. Call it before a version leaves
    /// the site: an external store knows the checksums of an object only after it has read the data. The result is the
    /// version's current state, so it may be a tombstone.
    async fn prepare(&self, bucket: &str, version: &Version) -> Result<Option<Version>, Error>;
    /// Streams a version's object data.
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error>;
    /// Merges a version from another site into the store, preserving its ID, order and origin.
    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error>;
    /// Lists the versions of one key that are visible to S3 clients, newest first.
    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error>;
    /// Creates a versioned bucket, or enables versioning on an existing one. `object_lock` applies only to a new
    /// bucket.
    async fn keep_versions(&self, bucket: &str, object_lock: bool) -> Result<(), Error>;
    /// Declares what this kind of store can do, for the site's commands and for its peers.
    fn capabilities(&self) -> &'static [Capability];
    /// The interface for chunked transfer of large versions, or `None` if the store does not support it.
    fn pieces(&self) -> Option<&dyn Pieces>;
    /// The interface for proxying the store's reads to peers, or `None` if the store does so itself or not at all.
    fn readers(&self) -> Option<&dyn Readers>;
    /// The interface through which drills write test objects, or `None` if the store does not support it.
    fn client(&self) -> Option<&dyn Client>;
    /// The store as an external S3 store, whose changes are learned from events and scans, or `None` if it is not one.
    fn external(&self) -> Option<&external::ExternalStore>;
    /// Executes a request about conditional or synchronous writes. `body` and the returned body are the data of a forwarded
    /// write. A store that does not support these options returns [`Error::Invalid`].
    async fn coordinate(
        &self,
        request: coordination::Request,
        body: Option<Body>,
    ) -> Result<(coordination::Reply, Option<Body>), Error>;
    /// Gives an existing version its data again, and changes nothing else. The store verifies `body` against its record.
    async fn repair_data(&self, bucket: &str, key: &str, id: VersionId, body: Body) -> Result<(), Error>;
    /// Returns one key to an earlier state by adding a version. `body` has the data of a supplied version.
    async fn restore_version(&self, restore: Restore, body: Option<Body>) -> Result<Restored, Error>;
    /// Stores a replica, but hides it from clients until its batch is published.
    async fn stage_replica(&self, stage: publication::Stage, body: Option<Body>) -> Result<Applied, Error>;
    /// Records an operation in the store's audit log. For a store that cannot have one, it goes to the log of the process.
    fn audit(&self, entry: AuditEntry);
    /// Why the store is currently unreachable, or `None` if it is reachable or in this process.
    fn trouble(&self) -> Option<String>;
    /// Whether the store is unreachable because the TLS handshake or the check of its certificate failed.
    fn has_tls_failed(&self) -> bool;
    /// Identifies the current period of uninterrupted contact with the store, or returns `None` while it is unreachable.
    /// Between two sessions, the store may have restarted or changed its primary, and lost the state in its memory.
    fn session(&self) -> Option<u64>;
}

/// Returns the error of a store that cannot stage replicas. It is temporary, because the link continues without staging once a
/// poll has reported that.
fn cannot_stage() -> Error {
    Error::Unavailable("it cannot stage replicas, because it is external".into())
}

/// Chunked transfer of large versions, so that an interrupted transfer can resume.
#[async_trait]
pub trait Pieces: Send + Sync {
    /// Streams a byte range of a version's object data.
    async fn read_range(&self, bucket: &str, key: &str, id: VersionId, range: Range<u64>) -> Result<Body, Error>;
    /// Stores one chunk durably. It is invisible to clients until the version is assembled.
    async fn put_piece(
        &self,
        bucket: &str,
        id: VersionId,
        layout: PieceLayout,
        number: u32,
        crc64nvme: u64,
        body: Body,
    ) -> Result<(), Error>;
    /// Lists the numbers of the chunks that are durably stored.
    async fn held_pieces(&self, bucket: &str, id: VersionId, layout: PieceLayout) -> Result<Vec<u32>, Error>;
    /// Merges a version from another site into the store, taking its object data from the chunks stored earlier. Returns
    /// `NeedsBody` if some chunks are missing.
    async fn apply_pieces(
        &self,
        bucket: &str,
        version: Version,
        layout: PieceLayout,
        traceparent: Option<String>,
    ) -> Result<Applied, Error>;
    /// Deletes the chunks of unassembled versions whose newest chunk is older than `before_millis`, and returns the
    /// count.
    async fn forget_pieces(&self, bucket: &str, before_millis: u64) -> Result<u64, Error>;

    /// Whether the store has the operations below. With release 0.4.0, they fail with an error for which
    /// [`is_unknown_operation`] holds. A store in another process is assumed to have them until it is first reached.
    fn takes_segments(&self) -> bool;
    /// Waits for changes to the writes whose uploads are not committed yet.
    async fn open_writes(&self, query: WritesQuery) -> Result<OpenWrites, Error>;
    /// Streams a chunk of an open write, or returns [`Error::NoSuchVersion`] if it is not available now.
    async fn read_open(&self, bucket: &str, id: VersionId, number: u32) -> Result<Body, Error>;
    /// Lists the segments of a version. The list is empty if it has none.
    async fn segments(&self, bucket: &str, key: &str, id: VersionId) -> Result<Vec<Segment>, Error>;
    /// Stores one chunk of a sender's segment durably. The layout must name the object's key. An early chunk is refused with
    /// [`Error::Full`] if it would take too much of the free space or exceed the bucket's quota.
    #[allow(clippy::too_many_arguments, reason = "it takes those of `put_piece`, the sender and the urgency")]
    async fn put_segment_piece(
        &self,
        bucket: &str,
        sender: &str,
        id: VersionId,
        layout: PieceLayout,
        number: u32,
        crc64nvme: u64,
        is_early: bool,
        body: Body,
    ) -> Result<(), Error>;
    /// Lists the chunks of a sender's segments that are durably stored, after deleting those that are not to be retained.
    async fn held_segments(&self, query: HeldQuery) -> Result<Held, Error>;
    /// Merges a version from another site into the store, taking its object data from the chunks of the sender's segments.
    /// Returns `NeedsBody` if some chunks are missing.
    async fn apply_segments(
        &self,
        bucket: &str,
        sender: &str,
        version: Version,
        segments: Vec<Segment>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error>;
}

/// Lets a replicator proxy reads for a store in another process. The store never connects to its replicator, so the
/// replicator polls for requests.
#[async_trait]
pub trait Readers: Send + Sync {
    /// Waits up to `wait` for a client read in one of `buckets` that must be proxied to a peer. `is_incomplete` tells the
    /// store that it is still being resynced after data loss.
    async fn wanted(
        &self,
        buckets: Vec<String>,
        is_incomplete: bool,
        wait: Duration,
    ) -> Result<Option<RemoteRead>, Error>;
    /// Returns the result of a proxied read to the store, with the object data for [`RemoteAnswer::Bytes`].
    async fn lend(&self, number: u64, found: RemoteAnswer, body: Body) -> Result<(), Error>;
}

/// The operations that a drill performs on the local store. They use the same code as S3 requests but bypass the S3
/// listener, and affect only the drill's canary bucket or its reserved prefix in a user bucket.
#[async_trait]
pub trait Client: Send + Sync {
    /// Performs one action on a drill's bucket or reserved prefix; nothing else is touched.
    async fn drill(&self, bucket: &str, request: DrillRequest) -> Result<DrillReply, Error>;

    /// Creates a versioned bucket, or fails with [`Error::BucketExists`].
    async fn make_bucket(&self, name: &str) -> Result<(), Error> {
        self.drill(name, DrillRequest::Make).await.map(drop)
    }
    /// Removes a bucket with every version in it. A missing bucket is not an error, so the call is safe to repeat.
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
    /// Makes the S3 listener reject writes to a bucket for at most `ttl`. With `shuts_reads`, reads are rejected too. A `ttl`
    /// of 0 allows all requests again.
    async fn fence(&self, bucket: &str, drill: &str, shuts_reads: bool, ttl: Duration) -> Result<(), Error> {
        let ttl_millis = ttl.as_millis().try_into().unwrap_or(u64::MAX);
        self.drill(bucket, DrillRequest::Fence { drill: drill.into(), shuts_reads, ttl_millis }).await.map(drop)
    }
    /// Reads the complete data of an object's latest version.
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

#[cfg(test)]
mod tests;
