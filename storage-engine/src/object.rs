//! The object layer: buckets and versions over one set of drives, one file per operation.
//!
//! [`Objects`] is what the S3 front door and the replicator's API call. It keeps no state that decides anything: every
//! decision is taken by a quorum of drives, by the rules of `quorum`.
//!
//! - Objects: `put`, `get`, `delete`, `list`, `tag`, `lock`, `multipart`; `condition` tests If-Match and
//!   If-None-Match.
//! - Replication: `apply`, `null` and `pieces` take versions from other sites; `changes`, `backlog`, `end` and `consumer` serve
//!   the change feed; `scan` gives all that is held of a range of keys, with the tombstones that were `packed`; `delivery`
//!   knows the replication status of versions.
//! - Buckets: `bucket`; `fence` turns clients of a bucket away for a while.
//! - Drives: `heal` fills new ones and gives the others what they missed; `collect` frees what nobody needs, except what
//!   `pins` says is in use.
//! - Age: `lifecycle` removes what the rules of a bucket say, or moves its bytes to a `tier`.
//! - Below them: `ballot` and `join` write a record, `resolve` reads and decides a key, `flags` tells it what was just
//!   written, `blob` stores and reads bytes, `document` keeps the store's own records, `turns` spares races about them;
//!   `master_keys` knows which keys may encrypt.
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
