//! isthmus replicates buckets between sites. On each site a replicator reads the change feed of its own store and
//! pushes versions to other sites over mutual TLS, as the rules say.
//!
//! From the top: `main` and `cli` start a role. `role` runs a store node and a replicator in one process, or either by
//! itself. `replicator` does the I/O for the pure state machine in `link`, through `journal`, `peer`, `store` and the
//! watchers of `rule`, which do not know each other. ARCHITECTURE.md has the details.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

// Fixtures that tests share with benchmarks refer to this crate as `isthmus`.
#[cfg(test)]
extern crate self as isthmus;

// Declared first, because every module uses its macros.
#[macro_use]
pub mod words;

mod broker;
pub mod certificate;
pub mod cli;
pub mod config;
pub mod dashboard;
pub mod document;
pub mod drill;
pub mod exit;
mod https;
pub mod install;
pub mod joining;
pub mod journal;
pub mod leader;
pub mod link;
pub mod peer;
pub mod replicator;
pub mod report;
pub mod role;
pub mod rule;
pub mod setup;
pub mod shutdown;
pub mod store;
pub mod telemetry;
