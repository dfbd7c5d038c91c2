//! Prepares a failover. `group` writes the FailoverGroup resource. `readiness` finds what a peer lacks to take over, and uses
//! `batch` and `restrictions` for the settings of buckets, and `endpoint` for those of the S3 endpoint.
pub(super) mod batch;
pub(super) mod endpoint;
pub(super) mod group;
pub mod readiness;
mod restrictions;

use super::LocalSite;

/// The service that finds what a peer lacks to take over, and answers the same check from peers.
#[derive(Clone, Copy)]
pub(super) struct ReadinessCheck<'a> {
    pub(super) local: &'a LocalSite,
}
