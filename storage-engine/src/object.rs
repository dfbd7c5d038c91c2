//! The object layer: buckets and object versions on erasure sets of drives.
//!
//! The S3 API and the private API both call [`Objects`]. It holds no authoritative state: a quorum of drives makes
//! every decision, using the protocol in `quorum`. `objects` lists the parts that it is composed of.
//!
//! - `operation` has the requests of clients, and `bucket` manages buckets.
//! - `replica` stores versions from other sites, and `feed` serves the change feed.
//! - `heal` rebuilds new drives and repairs missed writes, and `collect` is the garbage collector. `lifecycle` expires
//!   versions, or moves their data to a storage `tier`.
//! - `damage` lists the versions that are damaged or lost, and `redundancy` tells how many more drives may fail.
//! - `audit` passes changes to the audit log.
//! - `forecast` estimates when the store will be full.
//! - `term` creates the object layer of a store that spans nodes, and `cluster` describes those nodes.
//!   `direct` lets them transfer large bodies for the primary.
//! - `migration` keeps the state of buckets whose requests go to another store until a cutover.
//! - `coordination` makes writes wait for other sites: for the deciding site, or for synchronous replication.
//! - `watchdog` takes hung drives offline and marks slow ones.
//! - `system` stores the store's own metadata as system objects.
//! - `encryption` manages the master keys, and encrypts and decrypts object data.
//! - `pools` spreads versions over the erasure sets, and adds and drains pools of them.
//! - `set` does the quorum reads and writes, and stores object data. It knows nothing of the modules above.
//!
//! Calls on rare paths, such as a cache miss or a conflict, are wrapped in `Box::pin`. A future is as large as the largest
//! future that it awaits, so without the box every request would allocate and move the state of those paths too.
pub mod audit;
mod body;
pub mod bucket;
pub mod cluster;
mod collect;
pub mod coordination;
mod damage;
pub mod direct;
mod encryption;
mod error;
mod feed;
#[cfg(test)]
pub(crate) mod fixture;
mod forecast;
mod heal;
pub mod journal;
pub mod lifecycle;
pub mod locations;
pub mod migration;
mod objects;
pub(crate) mod operation;
pub mod pools;
mod problems;
mod redundancy;
mod replica;
mod set;
pub(crate) mod system;
mod term;
#[cfg(test)]
mod tests;
mod tier;
mod watchdog;

pub use crate::feed::delivery::{Destination, ObjectFilter};
pub use body::{Body, BodyClaims};
pub use bucket::document::{BucketDocument, DocumentKind};
pub use bucket::fence::{Fenced, Fences};
pub use bucket::lock::{BucketLock, Protection};
pub use bucket::quota::{BucketUsage, Quota};
pub use bucket::state::{Bucket, Versioning};
pub use collect::Collector;
pub use damage::{LostPage, LostVersion};
pub use error::Error;
pub use feed::consumer::{Consumer, ConsumerUsage};
pub use forecast::{CapacityForecast, Outlook};
pub use heal::Healer;
pub use lifecycle::{Expirer, LifecycleAnswer, LifecycleQuestion};
pub use objects::Objects;
use objects::Store;
pub use operation::condition::Conditions;
pub use operation::delete::Deleted;
pub use operation::get::OpenedVersion;
pub use operation::list::{ListEntry, ListMarker, ListPage, ListQuery};
pub use operation::multipart::{PartRef, Upload, UploadChecksum, UploadedPart};
pub use operation::put::{NewObject, WrittenVersion};
pub use redundancy::Redundancy;
pub use replica::apply::Applied;
pub use replica::completeness::Completeness;
pub use replica::neighbour::{Neighbour, ReadRange, RemoteVersion};
pub use replica::pieces::PieceLayout;
pub use replica::stretch::Stretch;
pub(crate) use set::blob::{Pressure, SpoolDirectories, Turn, UploadMemory, digest, with_upload_memory};
pub use term::Term;
pub use tier::{ColdCopy, Restore, Tier, TierKeeper};
pub use watchdog::Watchdog;
