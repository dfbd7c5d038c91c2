//! The services of a site that drills use.
use crate::inbound::verifications::Verifications;
use crate::monitoring::link_status::LinkStatus;
use crate::operations::coordination::Coordination;
use crate::operations::failover::Failover;
use crate::outbound::compare::Comparer;
use crate::outbound::connections::Connections;
use crate::outbound::drill_registry::Drills;
use crate::outbound::links::Links;
use crate::outbound::resources::SiteResources;
use crate::state::tasks::Tasks;
use isthmus_rule::Resources;
use std::sync::Arc;
use storage_core::identity::Identity;
use tokio::sync::{Notify, watch};

/// Handles to the services that a drill acts on and measures. It has no state of its own.
pub(crate) struct DrillSite {
    pub site_id: String,
    pub shared: SiteResources,
    /// The certificate of the peer listener, which must outlast a drill.
    pub listener: Arc<Identity>,
    pub rules: watch::Receiver<Resources>,
    pub drills: Arc<Drills>,
    pub connections: Arc<Connections>,
    pub links: Arc<Links>,
    pub status: LinkStatus,
    pub verifications: Arc<Verifications>,
    pub comparer: Comparer,
    pub coordination: Arc<Coordination>,
    pub failover: Arc<Failover>,
    /// Notified when a canary rule appears or ends, so that the links are planned again.
    pub replan: Arc<Notify>,
    pub tasks: Tasks,
}
