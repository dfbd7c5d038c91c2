//! The storage engine as a library: a versioned object store that is erasure-coded over local drives, with an S3 API
//! and a change feed.
//!
//! The engine knows nothing about sites, peers or replication rules. The site that created a version is only an opaque
//! [`version::Origin`].
//!
//! Calls go in one direction: `node` runs the `s3` and `api` listeners, both call `object`, and `object` calls `drive`.
//! `feed` merges the logs of the drives. The modules `version`, `record`, `wire`, `quorum`, `erasure`, `lifecycle` and
//! `access` are pure: they use no I/O, clock or randomness.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod node;

pub mod api;
pub mod s3;

pub mod event;
pub mod object;

pub mod feed;

pub mod drive;

pub mod erasure;
pub mod lifecycle;
pub mod quorum;
pub mod record;
pub mod version;
pub mod wire;

pub mod access;
pub mod account;
pub mod clock;
pub mod config;
pub mod entropy;
pub mod identity;
pub mod listen;
pub mod metrics;
pub mod seal;
pub mod trace;

#[cfg(test)]
#[path = "../tests/fuzz/mod.rs"]
mod fuzz;
