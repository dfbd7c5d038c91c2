//! Journal records for external S3 targets: the mapping from local version IDs to the target's version IDs, and
//! incomplete multipart uploads.
//!
//! Both can be rebuilt from the target (`replicator/send/foreign/known.rs`). Losing them costs one request per version
//! and does not create duplicates.
use storage_engine::version::VersionId;

/// One of our versions at a foreign target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapped {
    pub key: String,
    pub version_id: VersionId,
    /// The id that the target gave it.
    pub remote_id: String,
    /// When it was created, as the bits of its HLC: so the newest version of a key is found without reading the
    /// store.
    pub born: u64,
    /// Hash of the state that was sent, as the rule compares it; 0: not known, so it must be compared.
    pub state: u128,
}

/// An unfinished multipart upload at a foreign target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    pub key: String,
    pub version_id: VersionId,
    /// The target's id for the upload; the target also knows which parts it has.
    pub upload_id: String,
}
