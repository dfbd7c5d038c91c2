//! The released types and functions that name a store, apart from the comparisons and the receiver.
use crate::admin;
use crate::inbound::read::lend::{self, PeerReader};
use crate::inbound::read::neighbour::Neighbours;
use crate::inbound::read::remote_store;
use crate::outbound::compare::proof::Pace;
use crate::outbound::refill::Refill;
use crate::outbound::resources;
use crate::outbound::run::Command;
use crate::outbound::run::owner::{self, LinkPath};
use crate::outbound::send::claim::Claims;
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::foreign::gate;
use crate::outbound::send::push::Route;
use isthmus_backend::compat::{Administration, Adopted, Store, adopt, adopt_administration};
use isthmus_journal::Journal;
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use isthmus_report::{ConditionReport, LinkReport};
use isthmus_rule::plan::LinkView;
use isthmus_rule::refs::Refs;
use isthmus_telemetry::metrics::Metrics;
use std::sync::Arc;
use storage_core::clock::Clock;
use tokio::sync::{mpsc, watch};

/// The components shared by all links of a site.
#[derive(Clone)]
pub struct SiteResources {
    pub store: Arc<dyn Store>,
    pub journal: Arc<dyn Journal>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    /// The links this process owns.
    pub claims: Arc<Claims>,
    /// The rate limits of background verification.
    pub pace: Pace,
}

impl SiteResources {
    pub(crate) fn into_product(self) -> resources::SiteResources {
        let SiteResources { store, journal, clock, metrics, claims, pace } = self;
        resources::SiteResources { store: adopt(store), journal, clock, metrics, claims, pace }
    }
}

/// Runs a link whenever this process can acquire its lease, until the link has drained or is removed from its rule.
/// Cancel-safe: versions sent after the last checkpoint are resent.
pub async fn own(
    shared: SiteResources,
    view: LinkView,
    path: LinkPath,
    commands: mpsc::Receiver<Command>,
    shown: watch::Sender<LinkReport>,
    route: watch::Sender<Option<Arc<Route>>>,
) {
    owner::own(shared.into_product(), view, path, commands, shown, route).await;
}

/// The task that health-checks a link's target bucket and allows or pauses sending. `E` is the form in which errors
/// are published.
pub struct Gate<E = String> {
    pub store: Arc<dyn Store>,
    pub journal: Arc<dyn Journal>,
    pub clock: Arc<dyn Clock>,
    pub refs: Refs,
    /// The link's current configuration.
    pub view: watch::Receiver<LinkView>,
    pub far: watch::Sender<Option<FarEnd>>,
    pub trouble: watch::Sender<Option<E>>,
    /// Conditions that an operator must fix.
    pub unfit: watch::Sender<Vec<ConditionReport>>,
}

impl Gate {
    /// Runs the health checks until the future is dropped.
    pub async fn keep(self) {
        let Gate { store, journal, clock, refs, view, far, trouble, unfit } = self;
        let gate = gate::Gate { store: adopt(store), journal, clock, refs, view, far, trouble, unfit };
        gate.check_forever().await;
    }
}

impl Refill {
    /// Creates an empty tracker. [`Refill::learn`] loads the state from the journal.
    pub fn new(store: Arc<dyn Store>, journal: Arc<dyn Journal>, clock: Arc<dyn Clock>) -> Self {
        Refill::of(adopt(store), journal, clock)
    }
}

/// Serves a proxied read for an authenticated peer. A version that the peer may not read is reported as nonexistent.
pub async fn lend(store: &dyn Store, reader: Option<PeerReader>, peer: &str, read: ReadRequest) -> ReadAnswer {
    lend::lend(&Adopted(store), reader, peer, read).await
}

/// Proxies the reads of a store in another process until the future is dropped, which abandons reads in progress.
/// Returns immediately if the store proxies its own reads.
pub async fn proxy_reads(store: Arc<dyn Store>, neighbours: Arc<Neighbours>) {
    remote_store::answer(adopt(store), neighbours).await;
}

/// The admin route for the user, group, policy and key commands.
pub fn account_routes(store: Arc<dyn Administration>) -> axum::Router {
    admin::accounts::routes(adopt_administration(store))
}
