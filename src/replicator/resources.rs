//! The components that the replicator shares with its links: store, journal, clock, metrics and link leases.
use super::compare::proof::Pace;
use super::send::claim::Claims;
use crate::journal::Journal;
use crate::store::Store;
use crate::telemetry::metrics::Metrics;
use std::sync::Arc;
use storage_engine::clock::Clock;

/// What all links of a site share.
#[derive(Clone)]
pub struct SiteResources {
    pub store: Arc<dyn Store>,
    pub journal: Arc<dyn Journal>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    /// The links this process owns.
    pub claims: Arc<Claims>,
    /// How much load the continuous proof may cause.
    pub pace: Pace,
}
