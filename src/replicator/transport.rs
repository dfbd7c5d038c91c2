//! Reports on the network paths to the peers, names what limits each, and measures one on request.
use super::connections::Connections;
use super::links::{ActiveLink, Links};
use crate::admin_error::AdminError;
use crate::peer::client::Connection;
use crate::peer::client::meter::{Bottleneck, Totals, TransportStats};
use crate::report::LinkReport;
use crate::report::transport::{MEASURE_SECONDS_MAX, TransportLimit, TransportReport};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// About what the metadata of one version takes on the network.
const VERSION_BYTES: u64 = 400;
/// Links with less lag have no backlog, only versions on their way.
const CURRENT_SECONDS: f64 = 2.0;
/// With fewer packets, one retransmission would look like heavy loss.
const PACKETS_PER_SECOND_MIN: f64 = 20.0;
/// How much test data is sent at once.
const PADDING_BYTES: usize = 64 << 10;

/// Reports on every connected peer site, given the reports of all links.
pub(super) fn reports(
    connections: &Connections,
    links: &Links,
    reports: &[LinkReport],
) -> Vec<(TransportReport, Totals)> {
    let active = links.active();
    let mut all = Vec::new();
    for peer in connections.all() {
        let Some(connection) = peer.connection() else { continue };
        let name = &peer.doc.name;
        let stats = connection.transport();
        let reports: Vec<_> = reports.iter().filter(|link| link.peer == *name).collect();
        let mut of_peer = active.iter().filter(|link| link.view.peer.name() == name);
        let configured = of_peer.find_map(|link| configured_limit(link, &reports, stats.bottleneck));
        let is_current = reports.iter().all(|link| link.lag_seconds.is_some_and(|lag| lag < CURRENT_SECONDS));
        let mut report = describe(name, &connection, stats, limit(stats.bottleneck, configured, is_current));
        report.backlog_seconds = backlog_seconds(&report, &reports);
        all.push((report, stats.totals));
    }
    all
}

/// Fills the link to a peer with test data for `seconds`, within the bandwidth limits of the Peer and the Site. The report covers
/// the second half of that time, when the connections have reached their rate.
pub(super) async fn measure(
    connections: &Connections,
    links: &Links,
    name: &str,
    seconds: u64,
) -> Result<TransportReport, AdminError> {
    if !(2..=MEASURE_SECONDS_MAX).contains(&seconds) {
        return Err(AdminError::Invalid(format!(
            "a measurement takes 2 to {MEASURE_SECONDS_MAX} seconds, not {seconds}"
        )));
    }
    let unknown = || AdminError::NotFound(format!("{name} is not a peer site; run `isthmus status` to list the peers"));
    let connection = connections.get(name).ok_or_else(unknown)?.connection();
    let connection = connection.ok_or_else(|| AdminError::Unavailable(format!("peer {name} is not connected")))?;
    if !connection.supports_pools() {
        return Err(AdminError::Conflict(format!("peer {name} does not support measurements; upgrade it")));
    }
    let limits = links.limits.of_peer(name);
    let fill = async {
        loop {
            limits.pass(PADDING_BYTES as u64).await;
            if let Err(error) = connection.send_padding(PADDING_BYTES).await {
                return AdminError::Unavailable(error.to_string());
            }
        }
    };
    let observe = async {
        let half = Duration::from_secs(seconds) / 2;
        sleep(half).await;
        let (totals, since) = (connection.transport().totals, Instant::now());
        sleep(half).await;
        TransportStats { earlier: Some((totals, since.elapsed())), ..connection.transport() }
    };
    let stats = tokio::select! {
        error = fill => return Err(error),
        stats = observe => stats,
    };
    let is_full = stats.bottleneck == Some(Bottleneck::Network);
    Ok(describe(name, &connection, stats, limits.reached().filter(|_| !is_full).unwrap_or(TransportLimit::Network)))
}

fn describe(peer: &str, connection: &Connection, stats: TransportStats, limit: TransportLimit) -> TransportReport {
    let rate = |of: fn(&Totals) -> u64| {
        stats.earlier.map(|(earlier, age)| (of(&stats.totals) - of(&earlier)) as f64 / age.as_secs_f64())
    };
    let ratio = |part: Option<f64>, whole: Option<f64>| Some(part? / whole.filter(|whole| *whole > 0.0)?);
    let sent = rate(|totals| totals.sent_bytes);
    TransportReport {
        peer: peer.into(),
        connections: stats.connections,
        round_trip_ms: connection.rtt().map(|rtt| rtt.as_secs_f64() * 1000.0),
        base_round_trip_ms: stats.base_round_trip.as_secs_f64() * 1000.0,
        sent_bytes_per_second: sent,
        received_bytes_per_second: rate(|totals| totals.received_bytes),
        retransmitted_ratio: ratio(
            rate(|totals| totals.retransmitted_packets),
            rate(|totals| totals.packets).filter(|rate| *rate >= PACKETS_PER_SECOND_MIN),
        ),
        compression_ratio: ratio(rate(|totals| totals.sent_bytes + totals.compression_saved_bytes), sent),
        backlog_seconds: None,
        limit,
    }
}

/// Returns the configured limit that a link has recently reached.
fn configured_limit(
    link: &ActiveLink,
    reports: &[&LinkReport],
    bottleneck: Option<Bottleneck>,
) -> Option<TransportLimit> {
    let route = link.watch.route.borrow().clone()?;
    route.limits.reached().or_else(|| {
        // The link applies its destination's limit itself, by pausing between versions.
        let allowed = link.view.destination.bandwidth?;
        let report = reports.iter().find(|report| report.rule == link.view.rule.name && is_sending(report))?;
        let is_reached = bottleneck.is_none() || report.traffic?.bytes_per_second.current >= allowed / 2;
        (is_reached && report.backlog_versions? > report.retry_versions).then_some(TransportLimit::RuleBandwidth)
    })
}

fn limit(bottleneck: Option<Bottleneck>, configured: Option<TransportLimit>, is_current: bool) -> TransportLimit {
    match (bottleneck, configured) {
        // Bursts can reach a limit that is above what the network carries.
        (Some(Bottleneck::Network), _) => TransportLimit::Network,
        (_, Some(configured)) => configured,
        _ if is_current => TransportLimit::None,
        (Some(Bottleneck::RoundTrip), _) => TransportLimit::RoundTrip,
        (Some(Bottleneck::Source), _) => TransportLimit::LocalStore,
        (Some(Bottleneck::PeerStore), _) => TransportLimit::PeerStore,
        (None, None) => TransportLimit::Unknown,
    }
}

/// Whether this process will send the link's whole backlog without an operator's help.
fn is_sending(link: &LinkReport) -> bool {
    link.is_pushed_here() && link.suspended.is_none() && !link.is_held() && link.parked_versions == 0
}

fn backlog_seconds(transport: &TransportReport, links: &[&LinkReport]) -> Option<f64> {
    let mut bytes = 0;
    for link in links.iter().filter(|link| link.backlog_versions != Some(0)) {
        bytes += link.backlog_bytes.filter(|_| is_sending(link))? + link.backlog_versions? * VERSION_BYTES;
    }
    match transport.limit {
        _ if bytes == 0 => Some(0.0),
        // The rate then says nothing about what the link can do.
        TransportLimit::None | TransportLimit::Unknown => None,
        _ => Some(bytes as f64 / (transport.sent_bytes_per_second? * transport.compression_ratio?)),
    }
}
