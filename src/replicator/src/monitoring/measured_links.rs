//! Measures all links of a site on request, for commands such as `isthmus rule lag` and `isthmus failover plan`.
//!
//! A link's periodic measurement can be a second old, so it may miss a write that was acknowledged just before the
//! command. These commands therefore wait for new measurements.
use super::elsewhere::Elsewhere;
use super::link_status::LinkStatus;
use isthmus_link::planted::{self, Planted};
use isthmus_report::LinkReport;
use isthmus_report::link::complete_all;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long to wait for the store and the journal. The CLI waits 10 s for the whole response.
const TIMEOUT: Duration = Duration::from_secs(7);

/// Returns the report of each link, measured after this call began. A link that cannot be measured in time has an unknown
/// lag.
pub(crate) async fn reports(status: &LinkStatus, elsewhere: &Elsewhere) -> Vec<LinkReport> {
    // A measurement from the current millisecond may be older than this call.
    let next_millisecond = status.clock.now_millis() + 1;
    let since = if planted::has(Planted::LagFromLastMeasurement) { 0 } else { next_millisecond };
    sleep(Duration::from_millis(1)).await;
    let (_, others) =
        tokio::join!(timeout(TIMEOUT, status.links.measure(since)), timeout(TIMEOUT, elsewhere.reports()));
    let others = others.unwrap_or_default();
    let mut links: Vec<_> = status.reports().into_iter().map(|link| link.measured_since(since)).collect();
    complete_all(&mut links, &others);
    if planted::has(Planted::StandbyLinksIgnored) {
        links.retain(|link| !link.is_standby());
    }
    links
}
