//! The requests that read and change the migration state of a bucket, and their answers.
//!
//! They are sent as JSON over the private API, and some are stored, so a field must never be renamed.
use crate::metadata::bucket::migration::{MigrationPhase, OldBucket, WriteMark};
use serde::{Deserialize, Serialize};

/// A request about the migration of one bucket. A change that names a `revision` fails with `Error::Conflict` unless
/// that is still the revision of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationRequest {
    /// Reads the state.
    Status,
    /// Starts to forward, after checking that this store can list the old bucket. A missing bucket is created: unversioned,
    /// or versioned with Object Lock. An existing one must be empty, or have been rolled back from the same old bucket.
    /// Repeating the request replaces the credentials and the CA, and leaves a completed migration as it is.
    Start { name: String, old: OldBucket, object_lock: bool },
    /// Replaces the credentials and the CA without changing the phase, also after a rollback.
    Renew { old: OldBucket },
    /// Makes new writes wait for `millis`, or with `uploads_only` just new multipart uploads. Afterwards they are forwarded
    /// again. Consecutive holds end at most [`HOLD_MILLIS_MAX`] after the first began.
    Hold { revision: u64, millis: u64, uploads_only: bool },
    /// Ends a hold early.
    Release { revision: u64 },
    /// Reads the state with [`MigrationStatus::written`].
    Written { since: WriteMark },
    /// Reads the state with [`MigrationStatus::uploads`], and asks the old store about each upload.
    Uploads,
    /// Serves the bucket locally, and forgets the credentials. It requires an uninterrupted hold, no write in flight, no
    /// write after `compared`, and no open upload unless `abandon_uploads` is set.
    Complete { revision: u64, compared: WriteMark, abandon_uploads: bool },
    /// Marks the local copy as stale. Requests are still forwarded. A completed migration cannot be rolled back.
    RollBack { revision: u64 },
    /// Completes the migration without any check, and serves whatever the local copy has. Use it if the old store is gone,
    /// or to delete the copy after a rollback.
    Abandon { revision: u64 },
}

/// The migration state of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationStatus {
    pub bucket: String,
    /// The name that the migration was started with.
    pub name: String,
    pub phase: MigrationPhase,
    /// Whether the migration was completed by [`MigrationRequest::Abandon`].
    pub is_abandoned: bool,
    /// Increases whenever the phase changes or a hold is renewed.
    pub revision: u64,
    /// The old bucket, without its credentials.
    pub old: OldBucket,
    /// When the phase began, in Unix milliseconds.
    pub since_millis: u64,
    /// The time until the hold ends, or 0 without a hold.
    pub hold_left_millis: u64,
    /// The number of forwarded writes that have not ended. A hold has drained when it is 0.
    pub writes_in_flight: u64,
    /// The end of the log of forwarded writes. A write is logged when it ends.
    pub mark: WriteMark,
    /// The number of requests that were sent to the old store since this process began to serve the bucket.
    pub forwarded_requests: u64,
    /// Why a request could not be forwarded, if that has happened in the last minute.
    pub last_error: Option<String>,
    pub written: Option<WrittenKeys>,
    pub uploads: Option<Vec<OpenUpload>>,
}

/// The keys that forwarded writes may have changed after a [`WriteMark`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WrittenKeys {
    /// The keys, sorted and without duplicates.
    pub keys: Vec<String>,
    /// The entries of `keys` that have a write that the old store never answered. Its client got an error, but it may
    /// still take effect.
    pub unknown: Vec<String>,
    /// Whether keys are missing, because there were too many or the mark belongs to another log.
    pub has_overflowed: bool,
}

/// A multipart upload that went through this store and is still open at the old store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenUpload {
    pub key: String,
    pub upload_id: String,
    /// The time since this store last forwarded a request for the upload, at most since its process started.
    pub idle_millis: u64,
}

/// The name of a [`ForwardingRequest`] in the private API.
pub const FORWARDING_OPERATION: &str = "forwarding";

/// A request about forwarding that does not change the phase of a migration.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ForwardingRequest {
    /// Reads the oldest receipts of a bucket's forwarded writes.
    Receipts { bucket: String },
    /// Removes the batches of receipts that were read last.
    RemoveReceipts { bucket: String, ids: Vec<String> },
    /// Turns `minio_compatibility` on for the buckets from this old store, and for new buckets.
    FromMinio { url: String },
}

/// The answer to a [`ForwardingRequest`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ForwardingAnswer {
    pub batches: Vec<ReceiptBatch>,
    /// Whether [`ForwardingRequest::FromMinio`] has taken effect, which the configuration can prevent.
    pub is_like_minio: bool,
}

/// What the old store has answered to one write. It is stored as JSON, so a field must never be renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipt {
    pub key: String,
    /// The old store's version ID. It is empty for a null version.
    pub version_id: String,
    /// The ETag of a null version, if listings are known to show the same one.
    pub etag: String,
    /// Whether the write has changed an existing version, for example its tags.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_update: bool,
    /// When the write deleted the version permanently, in Unix milliseconds. Earlier releases take it for an update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<u64>,
}

/// Receipts that are removed together, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReceiptBatch {
    pub id: String,
    pub receipts: Vec<Receipt>,
}
