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

use super::{BucketInfo, DrillRequest, PieceRequest, RemoteAnswer, RemoteRead, StoreHealth};
use crate::account::{AccountAnswer, AccountRequest};
use crate::feed::delivery::{Destinations, Progress};
use crate::feed::{Backlog, Cursor, Interest};
use crate::object::{Applied, BucketDocument, ConsumerUsage, DocumentKind, LifecycleAnswer, LifecycleQuestion};
use crate::s3::provision::settings::{ProvisionAnswer, ProvisionRequest};
use crate::version::{Hlc, Origin, Stamp, Version, VersionId};
use crate::wire::Fields;
pub use error::{error_from_bytes, error_to_bytes, status_of};
pub use reply::{event_from_bytes, event_to_bytes};
use std::ops::Range;

/// The protocol version this build speaks, as client and as server.
pub const PROTOCOL_VERSION: u32 = 1;
/// The path of an operation is this and its name.
pub const PATH_PREFIX: &str = "/v1/";
/// Trailer of a body that broke off: the fields of the error, in base64.
pub const ERROR_TRAILER: &str = "isthmus-error";

/// What a caller asks for. Each variant has the name of its operation on the wire.
#[derive(Clone, Debug, PartialEq)]
pub enum ApiCall {
    /// Asks for the store's name and protocol version.
    Hello,
    Health,
    Bucket {
        bucket: String,
    },
    /// Waits until there is a change; at most `limit`.
    Changes {
        bucket: String,
        cursor: Option<Cursor>,
        limit: u32,
    },
    Head {
        bucket: String,
    },
    Stat {
        bucket: String,
        key: String,
        id: VersionId,
    },
    ReadVersion {
        bucket: String,
        key: String,
        id: VersionId,
        /// The caller knows that some versions must be encrypted wherever they go.
        knows_encryption: bool,
    },
    /// Some of the bytes of a version.
    ReadRange {
        bucket: String,
        key: String,
        id: VersionId,
        range: Range<u64>,
        /// As for ReadVersion.
        knows_encryption: bool,
    },
    /// If `has_body`, the bytes follow the request.
    Apply {
        bucket: String,
        version: Box<Version>,
        has_body: bool,
        traceparent: Option<String>,
    },
    VersionsOf {
        bucket: String,
        key: String,
        /// Those born before may be left out; an older store sends them.
        since: Option<Hlc>,
    },
    VersionsAfter {
        bucket: String,
        after: Option<(String, VersionId)>,
        limit: u32,
    },
    /// All that is held of about `limit` keys with `prefix` after `after`.
    Stretch {
        bucket: String,
        prefix: String,
        after: Option<String>,
        limit: u32,
    },
    Register {
        bucket: String,
        consumer: String,
        keeps_versioning: bool,
    },
    Commit {
        bucket: String,
        consumer: String,
        cursor: Cursor,
        floor: Cursor,
    },
    /// Reports which versions are at the consumer's destination, and commits `place` (cursor and floor) if it is given.
    CommitProgress {
        bucket: String,
        consumer: String,
        place: Option<(Cursor, Cursor)>,
        progress: Box<Progress>,
    },
    /// Replaces the destinations of all buckets.
    SetDestinations {
        destinations: Destinations,
    },
    Deregister {
        bucket: String,
        consumer: String,
    },
    /// Asks for the consumers of all buckets.
    Consumers,
    Backlog {
        bucket: String,
        cursor: Option<Cursor>,
        interest: Interest,
    },
    /// Joins a bucket document that was written at another site.
    JoinDocument {
        bucket: String,
        document: BucketDocument,
    },
    /// A step of a failover drill.
    Scratch {
        bucket: String,
        request: DrillRequest,
    },
    Piece {
        bucket: String,
        request: PieceRequest,
    },
    /// Waits at most this long for a read of one of these buckets that another site may answer.
    Wanted {
        buckets: Vec<String>,
        /// The store has lost data and does not have all of it back.
        is_incomplete: bool,
        wait_millis: u64,
    },
    /// Describes, creates or changes a bucket.
    Provision {
        request: ProvisionRequest,
    },
    /// Shows or changes who may sign S3 requests.
    Accounts {
        request: AccountRequest,
    },
    /// Asks what the lifecycle of a bucket takes.
    Lifecycle {
        question: LifecycleQuestion,
    },
    /// Answers such a read. The bytes follow the request if some were asked for and found.
    Lend {
        number: u64,
        found: RemoteAnswer,
    },
}

/// A request with all of its fields.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiRequest {
    pub call: ApiCall,
    /// Fields of a later version.
    pub unknown: Fields,
}

impl From<ApiCall> for ApiRequest {
    fn from(call: ApiCall) -> Self {
        ApiRequest { call, unknown: Fields::default() }
    }
}

/// What a call returns.
#[derive(Clone, Debug, PartialEq)]
pub enum ApiAnswer {
    Hello {
        protocol: u32,
        origin: Origin,
    },
    Bucket(BucketInfo),
    /// Events follow, one message each, to the end of the body.
    Changes {
        cursor: Cursor,
        bucket: String,
    },
    Version(Option<Box<Version>>),
    /// This number of bytes follows.
    Bytes {
        size_bytes: u64,
    },
    Applied(Applied),
    /// Versions follow, one message each, to the end of the body.
    Versions,
    Cursor(Option<Cursor>),
    Done,
    Backlog(Backlog),
    /// The version that was made.
    Made(VersionId),
    /// Versions follow, one message each, to the end of the body. They are complete up to this key; `None`: to the
    /// last key of the bucket.
    Stretch {
        through: Option<String>,
    },
    /// The pieces that are durable here, by number.
    Held(Vec<u32>),
    /// How many were forgotten.
    Forgotten(u64),
    /// A read for the replicator to answer; `None`: none came in time.
    Wanted(Option<RemoteRead>),
    Health(StoreHealth),
    Provision(Box<ProvisionAnswer>),
    Consumers(Vec<ConsumerUsage>),
    Accounts(AccountAnswer),
    Lifecycle(Box<LifecycleAnswer>),
}

/// A reply with all of its fields.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiReply {
    pub answer: ApiAnswer,
    /// Fields of a later version.
    pub unknown: Fields,
}

impl ApiCall {
    /// Name of the operation: the last part of the path, and a label in the metrics.
    pub fn operation(&self) -> &'static str {
        match self {
            ApiCall::Hello => "Hello",
            ApiCall::Health => "Health",
            ApiCall::Bucket { .. } => "Bucket",
            ApiCall::Changes { .. } => "Changes",
            ApiCall::Head { .. } => "Head",
            ApiCall::Stat { .. } => "Stat",
            ApiCall::ReadVersion { .. } => "ReadVersion",
            ApiCall::ReadRange { .. } => "ReadRange",
            // An earlier store would keep the bytes plain; it does not know this name.
            ApiCall::Apply { version, .. }
                if version.birth.as_ref().is_some_and(|birth| birth.encryption.is_some()) =>
            {
                "ApplyEncrypted"
            }
            ApiCall::Apply { .. } => "Apply",
            ApiCall::VersionsOf { .. } => "VersionsOf",
            ApiCall::VersionsAfter { .. } => "VersionsAfter",
            ApiCall::Stretch { .. } => "Stretch",
            ApiCall::Register { .. } => "Register",
            ApiCall::Commit { .. } => "Commit",
            ApiCall::CommitProgress { .. } => "CommitProgress",
            ApiCall::SetDestinations { .. } => "SetDestinations",
            ApiCall::Deregister { .. } => "Deregister",
            ApiCall::Consumers => "Consumers",
            ApiCall::Backlog { .. } => "Backlog",
            ApiCall::JoinDocument { .. } => "JoinDocument",
            ApiCall::Scratch { .. } => "Scratch",
            ApiCall::Piece { request, .. } => request.operation(),
            ApiCall::Wanted { .. } => "Wanted",
            ApiCall::Provision { .. } => "Provision",
            ApiCall::Accounts { .. } => "Accounts",
            ApiCall::Lifecycle { .. } => "Lifecycle",
            ApiCall::Lend { .. } => "Lend",
        }
    }
}

impl From<ApiAnswer> for ApiReply {
    fn from(answer: ApiAnswer) -> Self {
        ApiReply { answer, unknown: Fields::default() }
    }
}

/// Kind, HLC bits, origin, text.
type DocumentRow = (String, u64, String, Option<String>);

fn row(document: &BucketDocument) -> DocumentRow {
    let BucketDocument { kind, stamp, text } = document;
    (kind.name().to_owned(), stamp.hlc.bits(), stamp.origin.as_str().to_owned(), text.clone())
}

/// Documents from rows. Kinds that this build does not know are left out.
fn documents(rows: Vec<DocumentRow>) -> Vec<BucketDocument> {
    let document = |(kind, hlc, origin, text): DocumentRow| {
        let stamp = Stamp::new(Hlc::from_bits(hlc), Origin::new(&origin));
        Some(BucketDocument { kind: DocumentKind::named(&kind)?, stamp, text })
    };
    rows.into_iter().filter_map(document).collect()
}
