//! The error type of object and bucket operations.
use storage_core::seal::KeyError;
use storage_drive::interface::RequestError;
use storage_model::version::{VersionId, guard};

/// An error from an object or bucket operation. There is one variant for each way in which callers react.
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
    /// Retention or legal hold was requested, but the bucket does not have Object Lock.
    #[error("Object Lock is not enabled on bucket {0}")]
    LockMissing(String),
    /// A precondition of the request was not met.
    #[error("precondition failed: {0}")]
    PreconditionFailed(&'static str),
    /// The requested version is a delete marker.
    #[error("the version is a delete marker")]
    DeleteMarker { version_id: VersionId, is_latest: bool },
    #[error("part {0} was not uploaded, or its ETag does not match")]
    InvalidPart(u16),
    #[error("parts are not in ascending order")]
    InvalidPartOrder,
    #[error("part {0} is smaller than 5 MiB; only the last part may be smaller")]
    EntityTooSmall(u16),
    /// The parts of an upload are too large together. Nothing was written. The private API recognizes this message.
    #[error("the object would exceed the maximum size of 5 TiB")]
    EntityTooLarge,
    /// The body does not match its declared length or checksum. Nothing was written.
    #[error("{0} does not match the body")]
    BadDigest(String),
    /// The request body ended early or was rejected. Nothing was written.
    #[error("cannot read the request body: {0}")]
    Body(#[source] std::io::Error),
    /// Too few drives answered, or the request conflicted with concurrent requests. The outcome of a write is unknown;
    /// retry.
    #[error("the store is temporarily unavailable: {0}")]
    Unavailable(Unavailability),
    /// The write needs another site, which did not answer in time. The message says whether it may have taken effect; retry.
    #[error("{0}")]
    Replication(String),
    /// The store has lost data and is still resyncing, so an object that is missing here may exist. Retry later.
    #[error("the store has lost data and has not finished resyncing it")]
    Incomplete,
    /// Too few drives have free space for a write quorum. The write was not acknowledged.
    #[error("the drives are full")]
    Full,
    /// The bucket has reached its quota. Nothing was written.
    #[error("{0}")]
    QuotaReached(String),
    /// The operation conflicts with another one, or with something that depends on the current state.
    #[error("{0}")]
    Conflict(String),
    /// Stored data is unreadable: a block has lost more shards than the parity covers, or a system object is malformed.
    #[error("stored data is lost or corrupt: {0}")]
    Corrupt(String),
    /// A storage tier failed to store or return data. Retry later.
    #[error("storage tier {class} failed: {why}")]
    Tier { class: String, why: String },
    /// The change feed cursor can no longer be used, for example because the store was replaced. The reader must
    /// compare the bucket's contents with its own copy instead.
    #[error("the change feed cursor has expired")]
    Expired,
    #[error("{0}")]
    Invalid(String),
    /// The master key that is needed to encrypt or decrypt the data is missing. Nothing was written.
    #[error(transparent)]
    Keys(#[from] KeyError),
    /// The customer-provided key (SSE-C) is missing or wrong. Nothing was written.
    #[error("{0}")]
    CustomerKey(&'static str),
    /// A retention period or legal hold forbids the operation. Nothing was changed.
    #[error("{0}")]
    Guarded(#[from] guard::GuardRefusal),
}

/// How the message of [`Unavailability::ReadOnly`] begins.
const READ_ONLY: &str = "it is read-only";
/// The message of [`Unavailability::Throttled`].
const THROTTLED: &str = "writes arrive faster than space is freed";

/// The cause of an [`Error::Unavailable`]. The private API carries only its message, so the two constants above cannot change.
#[derive(Debug, thiserror::Error)]
pub enum Unavailability {
    /// A write was refused because the store has no write quorum. The message says how many drives are online.
    #[error("{0}")]
    ReadOnly(String),
    /// A write waited too long for compaction. Nothing was written.
    #[error("{}", THROTTLED)]
    Throttled,
    #[error("{0}")]
    Other(String),
}

impl Unavailability {
    /// Reads the cause from the message that another process has sent.
    pub fn decode(message: String) -> Self {
        if message.starts_with(READ_ONLY) {
            Self::ReadOnly(message)
        } else if message == THROTTLED {
            Self::Throttled
        } else {
            Self::Other(message)
        }
    }
}

impl From<&str> for Unavailability {
    fn from(message: &str) -> Self {
        Self::Other(message.to_owned())
    }
}

impl Error {
    /// Returns an [`Error::Unavailable`] whose cause no caller distinguishes.
    pub fn unavailable(why: impl ToString) -> Error {
        Error::Unavailable(Unavailability::Other(why.to_string()))
    }

    /// Returns the error for a write that waited too long for compaction. Nothing was written.
    pub fn throttled() -> Error {
        Error::Unavailable(Unavailability::Throttled)
    }

    /// Whether a write was refused because it waited too long for compaction.
    pub fn is_throttled(&self) -> bool {
        matches!(self, Error::Unavailable(Unavailability::Throttled))
    }

    /// Returns the error for a write that was refused because only `writable` of the `needed` drives take writes.
    pub fn read_only(writable: usize, needed: usize) -> Error {
        let message = format!("{READ_ONLY}, because a write needs {needed} drives and {writable} are online");
        Error::Unavailable(Unavailability::ReadOnly(message))
    }

    /// Whether a write was refused because the store has no write quorum.
    pub fn is_read_only(&self) -> bool {
        matches!(self, Error::Unavailable(Unavailability::ReadOnly(_)))
    }
}

/// Converts a drive error to [`Error::Unavailable`], for work that needs that specific drive and is retried later.
pub fn unavailable(error: impl Into<RequestError>) -> Error {
    Error::unavailable(error.into())
}
