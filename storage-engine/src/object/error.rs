//! The error type of object and bucket operations.
use crate::seal::KeyError;
use crate::version::{VersionId, guard};

/// Why an operation did not happen. There is a variant for each way in which callers react.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("bucket {0} does not exist")]
    NoSuchBucket(String),
    #[error("key does not exist")]
    NoSuchKey,
    #[error("version does not exist")]
    NoSuchVersion,
    #[error("upload does not exist")]
    NoSuchUpload,
    #[error("bucket already exists")]
    BucketExists,
    #[error("invalid bucket name {name:?}: the name {rule}")]
    InvalidBucketName { name: String, rule: &'static str },
    #[error("bucket is not empty")]
    BucketNotEmpty,
    /// Retention or legal hold was requested, but object lock is off.
    #[error("Object Lock is not enabled on bucket {0}")]
    LockMissing(String),
    /// A condition of the request does not hold.
    #[error("precondition failed: {0}")]
    PreconditionFailed(&'static str),
    /// The version named is a delete marker.
    #[error("the version is a delete marker")]
    DeleteMarker { version_id: VersionId, is_latest: bool },
    #[error("part {0} was not uploaded, or its ETag does not match")]
    InvalidPart(u16),
    #[error("parts are not in ascending order")]
    InvalidPartOrder,
    #[error("part {0} is smaller than 5 MiB; only the last part may be smaller")]
    EntityTooSmall(u16),
    /// The body is not what the client stated; nothing was written.
    #[error("{0} does not match the body")]
    BadDigest(String),
    /// The body ended early or was refused; nothing was written.
    #[error("cannot read the request body: {0}")]
    Body(#[source] std::io::Error),
    /// Too few drives answered; the outcome of a write is unknown. Try again.
    #[error("the store is temporarily unavailable: {0}")]
    Unavailable(String),
    /// The store has lost data and does not have all of it back: what is missing here may exist. Try again.
    #[error("the store has lost data and has not finished resyncing it")]
    Incomplete,
    /// No room on a write quorum of drives; nothing was acked.
    #[error("the drives are full")]
    Full,
    /// The bucket has as much as it may have; nothing was written.
    #[error("{0}")]
    QuotaReached(String),
    /// The operation conflicts with another one, or with something that depends on the current state.
    #[error("{0}")]
    Conflict(String),
    /// More than m shards of a block are lost or corrupt.
    #[error("stored data is lost or corrupt: {0}")]
    Corrupt(String),
    /// A tier does not take bytes, or does not give them back. Try again.
    #[error("storage tier {class} failed: {why}")]
    Tier { class: String, why: String },
    /// The cursor belongs to a store that no longer exists: reconcile instead.
    #[error("the change feed cursor has expired")]
    Expired,
    #[error("{0}")]
    Invalid(String),
    /// Something must be encrypted, or is, and the key for it is missing; nothing was written.
    #[error(transparent)]
    Keys(#[from] KeyError),
    /// A client did not send its key, or another one than before; nothing was written.
    #[error("{0}")]
    CustomerKey(&'static str),
    /// Retention or legal hold forbids it; nothing was changed.
    #[error("{0}")]
    Guarded(#[from] guard::GuardRefusal),
}

/// For work that needs this very drive, and is tried again later.
pub(super) fn unavailable(error: crate::drive::Error) -> Error {
    Error::Unavailable(error.to_string())
}
