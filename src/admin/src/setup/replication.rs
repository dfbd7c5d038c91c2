//! Runs `isthmus replicate BUCKET` at both sites.
//!
//! `replicate` is the local command, and `offer` answers it at the peer. Both change their site through `half`, and end with
//! `finish`, which adds the windows and the `relay`s. `consent` stores a command that waits for the peer's administrator.
//! `terms`, `side`, `decide` and `verdict` are pure.
pub(super) mod consent;
pub(super) mod decide;
pub mod finish;
pub(super) mod half;
mod offer;
pub(super) mod relay;
pub(super) mod replicate;
pub mod side;
pub mod terms;
pub mod verdict;

pub use consent::Consents;

use super::LocalSite;

/// The service that sets up the replication of one bucket with a peer.
#[derive(Clone, Copy)]
pub(super) struct Replication<'a> {
    pub(super) local: &'a LocalSite,
}
