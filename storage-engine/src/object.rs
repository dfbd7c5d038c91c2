//! The object layer: buckets and object versions on one set of drives, with one file per operation.
//!
//! The S3 API and the private API both call [`Objects`]. It holds no authoritative state: a quorum of drives makes
//! every decision, using the protocol in `quorum`.
//!
//! - Objects: `put`, `get`, `delete`, `list`, `tag`, `lock` and `multipart`. `condition` evaluates If-Match and
//!   If-None-Match.
//! - Replication: `apply`, `null` and `pieces` store versions from other sites. `changes`, `backlog`, `end` and
//!   `consumer` serve the change feed. `scan` returns the full state of a key range, including `packed` tombstones.
//!   `delivery` reports the replication status.
//! - Buckets: `bucket` manages them, and `fence` rejects client requests during a failover drill.
//! - Maintenance: `heal` rebuilds new drives and repairs missed writes. `collect` is the garbage collector, and `pins`
//!   protects blobs that are in use.
//! - Lifecycle: `lifecycle` expires versions, or moves their data to a storage `tier`.
//! - Building blocks: `ballot` and `join` do quorum writes, `resolve` does quorum reads, and `flags` remembers recent
//!   commits for it. `blob` stores object data, `document` stores system objects, `turns` serializes contended updates
//!   to them, and `master_keys` loads the encryption keys.
pub(crate) mod apply;
pub(crate) mod backlog;
mod backpressure;
pub(crate) mod ballot;
pub(crate) mod blob;
pub(crate) mod body;
pub mod bucket;
pub(crate) mod changes;
pub(crate) mod collect;
pub(crate) mod condition;
pub(crate) mod consumer;
pub(crate) mod delete;
mod delivery;
pub(crate) mod document;
pub(crate) mod end;
pub(crate) mod error;
pub(crate) mod fence;
#[cfg(test)]
pub(crate) mod fixture;
mod flags;
pub(crate) mod get;
pub(crate) mod heal;
pub(crate) mod join;
mod last_errors;
pub mod lifecycle;
pub(crate) mod list;
pub(crate) mod lock;
pub(crate) mod master_keys;
pub(crate) mod multipart;
pub(crate) mod neighbour;
mod null;
pub(crate) mod objects;
mod older;
mod packed;
pub(crate) mod pieces;
pub(crate) mod pins;
pub(crate) mod put;
pub(crate) mod resolve;
pub(crate) mod scan;
pub(crate) mod tag;
#[cfg(test)]
mod tests;
mod tier;
mod turns;

pub use crate::feed::delivery::{Destination, ObjectFilter};
pub use apply::Applied;
pub use body::{Body, BodyClaims};
pub use bucket::document::{BucketDocument, DocumentKind};
pub use bucket::lock::{BucketLock, Protection};
pub use bucket::quota::{BucketUsage, Quota};
pub use bucket::state::{Bucket, Versioning};
pub use collect::Collector;
pub use condition::Conditions;
pub use consumer::{Consumer, ConsumerUsage};
pub use delete::Deleted;
pub use error::Error;
pub use fence::{Fenced, Fences};
pub use get::OpenedVersion;
pub use heal::Healer;
pub use lifecycle::{Expirer, LifecycleAnswer, LifecycleQuestion};
pub use list::{ListEntry, ListMarker, ListPage, ListQuery};
pub use multipart::{PartRef, Upload, UploadChecksum, UploadedPart};
pub use neighbour::{Neighbour, ReadRange, RemoteVersion};
pub(crate) use objects::Inner;
pub use objects::Objects;
pub use pieces::PieceLayout;
pub use put::{NewObject, WrittenVersion};
pub use scan::Stretch;
pub use tier::{ColdCopy, Restore, Tier, TierKeeper};
