//! Answers the probes, and the requests for the reports of this site.
use crate::Replicator;
use crate::error::AdminError;
use crate::monitoring::transport;
use crate::state::readiness::Phase;
use isthmus_backend::external::events::Events;
use isthmus_report::SiteReport;
use isthmus_report::lost::LostReport;
use isthmus_report::migration::MigrationReport;
use isthmus_report::software::SoftwareReport;
use isthmus_report::transport::TransportReport;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a status request waits for the state of links that other replicators own. The CLI waits 10 s in total.
pub const OTHERS_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of that time it waits for a process that is starting.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Says why peers cannot reach the store through this replicator, if they cannot.
pub fn why_not_ready(replicator: &Replicator) -> Option<String> {
    match replicator.readiness.phase() {
        Phase::Starting => Some("starting".into()),
        Phase::Stopping => Some("stopping".into()),
        Phase::Ready => replicator.local_store().trouble(),
    }
}

/// Says why a load balancer must not send the clients of a bucket, or of the whole site, here.
pub fn why_not_serving(replicator: &Replicator, bucket: Option<&str>) -> Option<String> {
    if !replicator.failover.groups.takes_clients(bucket) {
        return Some("this site is not active".into());
    }
    if replicator.local_store().trouble().is_none() && replicator.received.is_catching_up() != Some(false) {
        return Some("this site is catching up with its peers".into());
    }
    why_not_ready(replicator)
}

/// Returns the site's report. A fresh one first asks the store for its health, and the journal for the links that other
/// replicators own.
pub async fn report(replicator: &Replicator, is_fresh: bool, measures: bool) -> SiteReport {
    let mut others = Vec::new();
    if is_fresh {
        let store = replicator.health.refresh_store(&**replicator.local_store());
        let links = async {
            // A start that takes longer is a finding.
            let _ = timeout(START_TIMEOUT, replicator.readiness.until_started()).await;
            replicator.others().await
        };
        others = tokio::join!(timeout(OTHERS_TIMEOUT, links), store).0.unwrap_or_default();
    }

    let mut report = if measures { replicator.measured_report().await } else { replicator.report() };
    if is_fresh {
        report.complete_links(&others);
    }
    report
}

pub fn software(replicator: &Replicator) -> SoftwareReport {
    let peers = replicator.connections.all().into_iter();
    let peers = peers.map(|peer| (peer.doc.name.clone(), peer.connection().map(|open| open.release().to_owned())));
    SoftwareReport { release: storage_core::release::name().into(), peers: peers.collect() }
}

pub fn transports(replicator: &Replicator) -> Vec<TransportReport> {
    let reports = transport::reports(&replicator.connections, &replicator.links, &replicator.status.reports());
    reports.into_iter().map(|(report, _)| report).collect()
}

pub async fn measure_transport(
    replicator: &Replicator,
    peer: &str,
    seconds: u64,
) -> Result<TransportReport, AdminError> {
    transport::measure(&replicator.connections, &replicator.links, peer, seconds).await
}

pub fn migrations(replicator: &Replicator) -> Vec<MigrationReport> {
    replicator.migrations.reports(&replicator.rules.borrow())
}

pub async fn lost_versions(replicator: &Replicator, after: Option<&str>) -> Result<LostReport, AdminError> {
    replicator.lost_data.report(after).await.map_err(|why| AdminError::Unavailable(why.to_string()))
}

/// Returns the receiver of the notifications of an external store: this site's own, or the one that a peer names.
pub fn external_events(replicator: &Replicator, peer: Option<&str>) -> Option<Arc<Events>> {
    let Some(peer) = peer else { return replicator.local_store().external().map(|store| store.events()) };
    let mut sources = replicator.links.external_sources().into_iter();
    sources.find(|(name, _)| name == peer).map(|(_, store)| store.events())
}
