//! isthmus replicates S3 buckets between sites. At each site, a replicator reads the local store's change feed and
//! sends object versions to other sites over mutual TLS, according to replication rules.
//!
//! [`cli`] starts a role. [`role`] runs a store, a replicator, or both in one process. [`link`] is a pure state
//! machine that makes the replication decisions, and [`replicator`] performs its I/O through [`journal`], [`peer`] and
//! [`store`], with rules loaded by [`rule`]. See ARCHITECTURE.md for details.
//!
//! # Supported API
//! The documented paths of this crate keep working in later releases. The code is in the `isthmus-*` crates, which are
//! internal: their paths can change in any release.
mod compat;

pub use compat::*;
/// The former name of [`controller`].
pub use controller as leader;
