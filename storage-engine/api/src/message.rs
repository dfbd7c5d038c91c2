//! The request and reply types of the private API and their wire format. This module uses no I/O, clock or randomness.
//!
//! A request consists of an operation name in the URL path and tagged fields ([`Fields`]); a reply has only fields. A
//! field number has the same meaning in every operation and every release. Unknown fields are preserved
//! ([`ApiRequest::unknown`], [`ApiReply::unknown`]). Each reply type documents what follows it in the body.
pub mod drill;
mod error;
pub mod piece;
pub mod remote;
mod reply;
mod request;
pub(super) mod tag;

use super::{
    BucketInfo, DrillRequest, LostList, PieceRequest, PoolList, PoolRequest, RemoteAnswer, RemoteRead, StoreHealth,
};
pub use error::{error_from_bytes, error_to_bytes, status_of};
pub use reply::{event_from_bytes, event_to_bytes};
use std::ops::Range;
use storage_core::feed::delivery::{Destinations, Progress};
use storage_core::feed::{Backlog, Cursor, Interest};
use storage_core::worker::WorkerStatus;
use storage_model::version::{Hlc, Origin, Stamp, Version, VersionId};
use storage_model::wire::Fields;
use storage_object::coordination;
use storage_object::migration::{MigrationRequest, MigrationStatus};
use storage_object::{
    Applied, BucketDocument, Completeness, ConsumerUsage, DocumentKind, LifecycleAnswer, LifecycleQuestion,
};
use storage_s3::admin::relay::Command;
use storage_s3::provision::settings::{ProvisionAnswer, ProvisionRequest};
use storage_services::account::{AccountAnswer, AccountRequest};

/// The private API version that this build uses, as both client and server.
pub const PROTOCOL_VERSION: u32 = 1;
/// The URL path prefix of all operations. The operation's name follows it.
pub const PATH_PREFIX: &str = "/v1/";
/// The words with which a store refuses an operation that it lacks. They are part of the protocol and must not change,
/// because a replicator has no other way to tell this from an invalid request.
pub const UNKNOWN_OPERATION: &str = "is no operation of this store";
/// The HTTP trailer that reports an error in the middle of a body. Its value is the encoded error in base64.
pub const ERROR_TRAILER: &str = "isthmus-error";
/// The operation that writes an [`AuditEntry`](storage_object::audit::AuditEntry). Its message is the entry as JSON.
pub const AUDIT_OPERATION: &str = "Audit";
/// The HTTP header with the audit entry of the command behind a request. A response has it if the store wrote that entry.
pub const AUDIT_HEADER: &str = "isthmus-audit";

/// A private API operation and its arguments. Each variant is named after its operation on the wire.
#[derive(Clone, Debug, PartialEq)]
pub enum ApiCall {
    /// Requests the store's name and protocol version.
    Hello,
    /// Reports the state of the store's drives, pools and buckets.
    Health,
    /// Describes a bucket, with its replicated configurations.
    Bucket { bucket: String },
    /// Long-polls the change feed and returns at most `limit` changes.
    Changes { bucket: String, cursor: Option<Cursor>, limit: u32 },
    /// Returns the position at the end of a bucket's change feed.
    Head { bucket: String },
    /// Returns a version's record, without its data.
    Stat { bucket: String, key: String, id: VersionId },
    /// Reads a version's data.
    ReadVersion {
        bucket: String,
        key: String,
        id: VersionId,
        /// Always set, because a store of 0.4.0 otherwise refuses an encrypted version.
        knows_encryption: bool,
    },
    /// Reads a byte range of a version.
    ReadRange {
        bucket: String,
        key: String,
        id: VersionId,
        range: Range<u64>,
        /// Always set, because a store of 0.4.0 otherwise refuses an encrypted version.
        knows_encryption: bool,
    },
    /// Stores a replica from another site. If `has_body` is set, the object data follows the request.
    Apply { bucket: String, version: Box<Version>, has_body: bool, traceparent: Option<String> },
    /// Lists the live versions of a key. Those older than `since` may be left out.
    VersionsOf {
        bucket: String,
        key: String,
        /// Versions created before this time may be omitted.
        since: Option<Hlc>,
    },
    /// Lists a page of a bucket's versions.
    VersionsAfter { bucket: String, after: Option<(String, VersionId)>, limit: u32 },
    /// Returns the full replicated state, including tombstones, of about `limit` keys that begin with `prefix` and sort
    /// after `after`.
    Stretch { bucket: String, prefix: String, after: Option<String>, limit: u32 },
    /// Registers a change feed consumer, and returns its saved position if it has one.
    Register { bucket: String, consumer: String, keeps_versioning: bool },
    /// Saves how far a consumer has read the change feed, and how far it has durably processed the changes.
    Commit { bucket: String, consumer: String, cursor: Cursor, floor: Cursor },
    /// Reports which versions a change feed consumer has replicated to its destination. If `place` is set, it also saves two
    /// positions in the feed: how far the consumer has read, and how far it has durably processed the changes.
    CommitProgress { bucket: String, consumer: String, place: Option<(Cursor, Cursor)>, progress: Box<Progress> },
    /// Replaces the replication destinations of all buckets.
    SetDestinations { destinations: Destinations },
    /// Removes a change feed consumer.
    Deregister { bucket: String, consumer: String },
    /// Lists the change feed consumers of all buckets.
    Consumers,
    /// Measures the changes after `cursor` that match `interest`.
    Backlog { bucket: String, cursor: Option<Cursor>, interest: Interest },
    /// Merges a bucket configuration that was written at another site.
    JoinDocument { bucket: String, document: BucketDocument },
    /// Executes a step of a failover drill.
    Scratch { bucket: String, request: DrillRequest },
    /// Executes a step of a resumable transfer.
    Piece { bucket: String, request: PieceRequest },
    /// Long-polls for a client read in one of these buckets that the store cannot serve. The replicator proxies it to another
    /// site.
    Wanted {
        buckets: Vec<String>,
        /// Whether the store has lost data and has not finished resyncing it.
        is_incomplete: bool,
        wait_millis: u64,
    },
    /// Describes, creates or changes a bucket.
    Provision { request: ProvisionRequest },
    /// Lists or changes the store's users, groups, policies and access keys.
    Accounts { request: AccountRequest },
    /// Reports what a bucket's lifecycle rules would remove.
    Lifecycle { question: LifecycleQuestion },
    /// Lists or changes the pools.
    Pools { request: PoolRequest },
    /// Delivers the result of a read that the replicator proxied to another site. Any object data follows the request.
    Lend { number: u64, found: RemoteAnswer },
    /// Reads or changes the migration state of a bucket.
    Migration { bucket: String, request: Box<MigrationRequest> },
    /// Coordinates writes with other sites. The data of a forwarded write follows the message.
    Coordinate { request: Box<coordination::Request> },
    /// Lists the migration states of all buckets.
    Migrations,
    /// Long-polls for a command that arrived at the admin API. `replicator` names the calling process.
    NextCommand { replicator: String },
    /// Delivers the HTTP status of a command. The response body follows the request.
    CommandReply { id: String, status: u16 },
    /// Lists the store's background workers.
    Workers,
    /// Asks whether the store is complete. `result` first applies the outcome of a check for data loss, and names the end of
    /// the change feed that was checked.
    Completeness { result: Option<(Completeness, Cursor)> },
    /// Lists the lost versions after a position that the previous page returned.
    LostVersions { after: Option<String> },
    /// Gives an existing version its data again. The object data follows the request.
    RestoreData { bucket: String, key: String, id: VersionId },
}

/// A private API request, including the fields that this release does not know.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiRequest {
    pub call: ApiCall,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

impl From<ApiCall> for ApiRequest {
    fn from(call: ApiCall) -> Self {
        ApiRequest { call, unknown: Fields::default() }
    }
}

/// The result of a private API operation.
#[derive(Clone, Debug, PartialEq)]
pub enum ApiAnswer {
    Hello {
        protocol: u32,
        origin: Origin,
    },
    Bucket(BucketInfo),
    /// A reply that is followed by change feed events, one message each, until the end of the body.
    Changes {
        cursor: Cursor,
        bucket: String,
    },
    Version(Option<Box<Version>>),
    /// A reply that is followed by this many bytes of object data.
    Bytes {
        size_bytes: u64,
    },
    Applied(Applied),
    /// A reply that is followed by versions, one message each, until the end of the body.
    Versions,
    Cursor(Option<Cursor>),
    Done,
    Backlog(Backlog),
    /// The ID of the version that was created.
    Made(VersionId),
    /// The reply to a key range scan. Versions follow it, one message each, until the end of the body. The scan is complete
    /// up to the key in this reply, or to the end of the bucket if there is no such key.
    Stretch {
        through: Option<String>,
    },
    /// The numbers of the chunks of a resumable transfer that are stored durably.
    Held(Vec<u32>),
    /// The number of abandoned transfer chunks that were deleted.
    Forgotten(u64),
    /// A read for the replicator to proxy, or `None` if the poll timed out.
    Wanted(Option<RemoteRead>),
    Health(StoreHealth),
    Provision(Box<ProvisionAnswer>),
    Consumers(Vec<ConsumerUsage>),
    Accounts(AccountAnswer),
    Lifecycle(Box<LifecycleAnswer>),
    Pools(Box<PoolList>),
    Workers(Vec<WorkerStatus>),
    /// The store's state and the end of its change feed, or `None` if it does not track its completeness.
    Completeness(Option<(Completeness, Cursor)>),
    LostVersions(LostList),
    /// The reply to [`ApiCall::Coordinate`]. The data of a forwarded write follows the message.
    Coordinated(Box<coordination::Reply>),
    /// The states that were asked for. A bucket without a migration has none.
    Migrations(Vec<MigrationStatus>),
    /// A command for the replicator, or `None` if the poll timed out.
    Command(Option<Command>),
}

/// A private API reply, including the fields that this release does not know.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiReply {
    pub answer: ApiAnswer,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

impl From<ApiAnswer> for ApiReply {
    fn from(answer: ApiAnswer) -> Self {
        ApiReply { answer, unknown: Fields::default() }
    }
}

/// A bucket configuration on the wire: its kind, HLC bits, origin and text.
type DocumentRow = (String, u64, String, Option<String>);

fn row(document: &BucketDocument) -> DocumentRow {
    let BucketDocument { kind, stamp, text } = document;
    (kind.name().to_owned(), stamp.hlc.bits(), stamp.origin.as_str().to_owned(), text.clone())
}

/// Converts rows to bucket configurations. Kinds that this release does not know are left out.
fn documents(rows: Vec<DocumentRow>) -> Vec<BucketDocument> {
    let document = |(kind, hlc, origin, text): DocumentRow| {
        let stamp = Stamp::new(Hlc::from_bits(hlc), Origin::new(&origin));
        Some(BucketDocument { kind: DocumentKind::named(&kind)?, stamp, text })
    };
    rows.into_iter().filter_map(document).collect()
}
