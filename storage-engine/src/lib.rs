//! The storage engine as a library: a versioned object store that is erasure-coded over local drives, with an S3 API
//! and a change feed.
//!
//! The engine knows other sites only by name, and no replication rules. The site that created a version is only an opaque
//! [`version::Origin`].
//!
//! Calls go in one direction: `node` runs the `s3` and `api` listeners, both call `object`, and `object` calls `drive`.
//! `feed` merges the logs of the drives. The modules `lifecycle`, `access` and `percent` are pure: they use no I/O, clock or
//! randomness. The drive and the data model are crates of their own, which this one re-exports.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod node;

pub mod api;
pub mod s3;

pub mod event;
pub mod object;

pub mod feed;

pub use storage_drive as drive;
pub use storage_drive::entropy;
#[doc(hidden)]
pub use storage_drive::sync;
pub use storage_model::{erasure, quorum, record, version, wire};

pub mod access;
pub mod account;
#[doc(hidden)]
pub mod bucket_pattern;
pub mod clock;
pub mod config;
#[doc(hidden)]
pub mod durable;
pub mod identity;
pub mod lifecycle;
pub mod listen;
pub mod metrics;
pub mod percent;
#[doc(hidden)]
pub mod release;
pub mod seal;
#[doc(hidden)]
pub mod shared_buckets;
#[doc(hidden)]
pub mod team_buckets;
pub mod trace;
pub mod worker;
