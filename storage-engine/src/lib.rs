//! The storage engine as a library: a versioned object store that is erasure-coded over local drives, with an S3 API
//! and a change feed.
//!
//! The engine knows other sites only by name, and no replication rules. The site that created a version is only an opaque
//! [`version::Origin`].
//!
//! Calls go in one direction: `node` runs the `s3` and `api` listeners, both call `object`, and `object` calls `drive`.
//! `feed` merges the logs of the drives. The modules `lifecycle`, `access` and `percent` are pure: they use no I/O, clock or
//! randomness.
//!
//! # Supported API
//! The documented paths of this crate, `storage-model`, `storage-drive`, `storage-cluster` and `storage-consensus` keep
//! working in later releases. The other `storage-*` crates are internal: their paths can change in any release.
mod compat;

pub use compat::*;
pub use storage_drive as drive;
pub use storage_drive::entropy;
#[doc(hidden)]
pub use storage_drive::sync;
pub use storage_model::{erasure, quorum, record, version, wire};
