//! The object layer: buckets and object versions on erasure sets of drives.
//!
//! The S3 API and the private API both call the [`Services`] of [`Objects`]. They hold no authoritative state: a quorum of drives makes
//! every decision, using the protocol in `quorum`.
//!
//! Each directory is a layer, and uses only the layers before it. `tests/tidy/object.rs` checks this.
//!
//! 1. `set` is one erasure set: quorum reads and writes of records, and erasure-coded data.
//! 2. `pool` spreads versions over the erasure sets of all pools.
//! 3. `metadata` has the system objects, buckets, change feed consumers, master keys, storage tiers and quotas.
//! 4. `request` executes the reads and writes of clients, and stores the replicas from other sites.
//! 5. `background` heals drives, collects garbage, applies lifecycle rules and drains pools.
//! 6. `objects` creates the services of these layers. Other crates use them as the fields of [`Objects`].
//! 7. `admin` adds the reports and operations of the private API.
//!
//! Calls on rare paths, such as a cache miss or a conflict, are wrapped in `Box::pin`. A future is as large as the largest
//! future that it awaits, so without the box every request would allocate and move the state of those paths too.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod admin;
mod background;
mod body;
mod metadata;
mod objects;
mod pool;
mod request;
mod set;
#[cfg(test)]
mod tests;

// The tests of other crates get only the fixture.
#[cfg(all(not(test), feature = "fixtures"))]
mod tests {
    pub mod fixture;
}
#[cfg(any(test, feature = "fixtures"))]
pub use tests::fixture;

pub use background::collect::Collector;
pub use background::forecast::{CapacityForecast, Outlook};
pub use background::heal::Healer;
pub use background::lifecycle::{self, Expirer, LifecycleAnswer, LifecycleQuestion};
pub use background::recovery_window;
pub use background::tiers::TierKeeper;
pub use background::watchdog::Watchdog;
pub use body::{BodyClaims, ReadRange};
pub use metadata::admission::{Fenced, Fences};
pub use metadata::bucket::document::{AppliedLifecycle, BucketDocument, DocumentKind};
pub use metadata::bucket::lock::{BucketLock, Protection};
pub use metadata::bucket::quota::{BucketUsage, Quota};
pub use metadata::bucket::state::{Bucket, Versioning};
pub use metadata::completeness::{Completeness, gaps};
pub use metadata::condition::Conditions;
pub use metadata::damage::{LostPage, LostVersion};
pub use metadata::feed::consumer::{Consumer, ConsumerUsage};
pub use metadata::feed::ordered;
pub use metadata::packed::stretch::Stretch;
pub use metadata::redundancy::Redundancy;
pub use metadata::site_roles;
pub use metadata::tier::{ColdCopy, Restore, Tier};
pub use metadata::upload::{PartRef, Upload, UploadChecksum};
pub use metadata::{audit, bucket, cluster, freshness, holds, journal, passes, system};
pub use objects::recovery_window::execute_recovery_window;
pub use objects::term::SetInTerm;
pub use objects::{Objects, Services};
pub use request::operation::delete::Deleted;
pub use request::operation::multipart::UploadedPart;
pub use request::operation::put::{NewObject, WrittenVersion};
pub use request::read::list::{ListEntry, ListMarker, ListPage, ListQuery};
pub use request::read::neighbour::{Neighbour, RemoteVersion};
pub use request::read::past::{PastBucket, PastVersion};
pub use request::read::{OpenedVersion, list};
pub use request::replica::apply::Applied;
pub use request::replica::pieces::PieceLayout;
pub use request::{coordination, copies, direct, long_poll, migration, operation, publication};
pub use set::blob::{Pressure, SpoolDirectories, Turn, UploadMemory, digest, with_upload_memory};
pub use storage_core::feed::delivery::{Destination, ObjectFilter};
pub use storage_protocol::{Body, Error, Unavailability, early, locations};

/// The part of scrubbing and healing that a node does for its own drives, on the order of the primary.
pub mod orders {
    pub use super::set::blob::orders::{CarriedOut, ShardSources, carry_out};
}

/// Pools: groups of erasure sets that can be added to a store, and drained, while it runs.
pub mod pools {
    pub use super::background::pools::keeper::PoolKeeper;
    pub use super::background::pools::report::{DrainProgress, PoolStatus, SetStatus};
    pub use super::pool::KeyHash;
    pub use super::pool::{Pool, PoolId, PoolState, SETS_MAX, SetId, SetShape, split_into_sets};
}
