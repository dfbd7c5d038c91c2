//! isthmus replicates S3 buckets between sites. At each site, a replicator reads the local store's change feed and
//! sends object versions to other sites over mutual TLS, according to replication rules.
//!
//! `main` and `cli` start a role. `role` runs a store, a replicator, or both in one process. `link` is a pure state
//! machine that makes the replication decisions, and `replicator` performs its I/O through `journal`, `peer` and
//! `store`, with rules loaded by `rule`. See ARCHITECTURE.md for details.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

// Declared first, because every module uses its macros.
#[macro_use]
pub mod words;

mod admin_api;
mod admin_error;
mod admin_routes;
mod broker;
pub mod certificate;
pub mod cli;
pub mod config;
mod console;
pub mod controller;
pub mod dashboard;
pub mod document;
pub mod drill;
pub mod exit;
mod https;
pub mod install;
pub mod joining;
pub mod journal;
pub mod link;
pub mod migration;
pub mod peer;
pub mod replicator;
pub mod report;
mod rfc2047;
pub mod role;
pub mod rule;
pub mod setup;
pub mod shutdown;
mod site_files;
pub mod store;
pub mod telemetry;

/// The former name of [`controller`].
pub use controller as leader;
