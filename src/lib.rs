//! isthmus replicates S3 buckets between sites. At each site, a replicator reads the local store's change feed and
//! sends object versions to other sites over mutual TLS, according to replication rules.
//!
//! `main` and `cli` start a role. `role` runs a store, a replicator, or both in one process. `link` is a pure state
//! machine that makes the replication decisions, and `replicator` performs its I/O through `journal`, `peer` and
//! `store`, with rules loaded by `rule`. See ARCHITECTURE.md for details.
//!
//! Directories group the modules. They are not part of module paths, which the public API and log filters depend on.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

// Helpers that know nothing of the rest. They come first, because every module uses the macros of `words`.
#[macro_use]
#[path = "support/words/mod.rs"]
pub mod words;
#[path = "support/crash.rs"]
mod crash;
#[path = "support/exit.rs"]
pub mod exit;
#[path = "support/https/mod.rs"]
mod https;
#[path = "support/rfc2047.rs"]
mod rfc2047;
#[path = "support/shutdown.rs"]
pub mod shutdown;

// The command line, the processes that it starts, and the Kubernetes controller.
pub mod cli;
pub mod controller;
pub mod role;

// The admin API and the console, and the commands behind them.
#[path = "admin/admin_api/mod.rs"]
mod admin_api;
#[path = "admin/admin_error.rs"]
mod admin_error;
#[path = "admin/admin_routes.rs"]
mod admin_routes;
#[path = "admin/console/mod.rs"]
mod console;
#[path = "admin/joining/mod.rs"]
pub mod joining;

// Moving versions between sites.
#[path = "replication/drill/mod.rs"]
pub mod drill;
#[path = "replication/journal/mod.rs"]
pub mod journal;
#[path = "replication/link/mod.rs"]
pub mod link;
#[path = "replication/peer/mod.rs"]
pub mod peer;
#[path = "replication/replicator/mod.rs"]
pub mod replicator;

// The bundled and external stores, and the services that they use.
#[path = "stores/broker/mod.rs"]
mod broker;
#[path = "stores/migration/mod.rs"]
pub mod migration;
#[path = "stores/store/mod.rs"]
pub mod store;

// Configuration files and resources, and the tools that write them.
#[path = "configuration/certificate.rs"]
pub mod certificate;
#[path = "configuration/config/mod.rs"]
pub mod config;
#[path = "configuration/document/mod.rs"]
pub mod document;
#[path = "configuration/install/mod.rs"]
pub mod install;
#[path = "configuration/rule/mod.rs"]
pub mod rule;
#[path = "configuration/setup/mod.rs"]
pub mod setup;
#[path = "configuration/site_files/mod.rs"]
mod site_files;

// Status, logs, metrics and dashboards.
#[path = "monitoring/dashboard/mod.rs"]
pub mod dashboard;
#[path = "monitoring/report/mod.rs"]
pub mod report;
#[path = "monitoring/telemetry/mod.rs"]
pub mod telemetry;

/// The former name of [`controller`].
pub use controller as leader;
