//! Reports on the network paths to the peers, names what limits each, and measures one on request.
mod measure;

pub(crate) use measure::measure;

use crate::outbound::connections::Connections;
use crate::outbound::links::Links;
use isthmus_peer::client::Connection;
use isthmus_peer::client::meter::{Bottleneck, Totals, TransportStats};
use isthmus_report::LinkReport;
use isthmus_report::transport::{TransportLimit, TransportReport};
use isthmus_rule::Resources;
use isthmus_rule::plan::LinkName;
use std::collections::BTreeMap;

/// About what the metadata of one version takes on the network.
const VERSION_BYTES: u64 = 400;
/// Links with less lag have no backlog, only versions on their way.
const CURRENT_SECONDS: f64 = 2.0;
/// With fewer packets, one retransmission would look like heavy loss.
const PACKETS_PER_SECOND_MIN: f64 = 20.0;

/// Reports on every connected peer site, given the reports of all links.
pub(crate) fn reports(
    connections: &Connections,
    links: &Links,
    reports: &[LinkReport],
) -> Vec<(TransportReport, Totals)> {
    let mut by_peer: BTreeMap<&str, Vec<&LinkReport>> = BTreeMap::new();
    for link in reports {
        by_peer.entry(&link.peer).or_default().push(link);
    }
    let rules = links.applied();
    let mut all = Vec::new();
    for peer in connections.all() {
        let Some(connection) = peer.connection() else { continue };
        let name = &peer.doc.name;
        let stats = connection.stats();
        let reports = by_peer.remove(name.as_str()).unwrap_or_default();
        let mut busy = reports.iter().filter(|link| link.backlog_versions != Some(0));
        let configured = busy.find_map(|link| configured_limit(links, &rules, link, stats.bottleneck));
        let is_current = reports.iter().all(|link| link.lag_seconds.is_some_and(|lag| lag < CURRENT_SECONDS));
        let mut report = describe(name, &connection, stats, limit(stats.bottleneck, configured, is_current));
        report.backlog_seconds = backlog_seconds(&report, &reports);
        all.push((report, stats.totals));
    }
    all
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
    links: &Links,
    rules: &Resources,
    report: &LinkReport,
    bottleneck: Option<Bottleneck>,
) -> Option<TransportLimit> {
    let rule = rules.rules.get(&report.rule)?;
    let watch = links.watch(&LinkName { rule: rule.uid.clone(), peer: report.peer.clone() })?;
    let route = watch.route.borrow().clone()?;
    route.limits.reached().or_else(|| {
        // The link applies its destination's limit itself, by pausing between versions.
        let allowed = rule.destinations.iter().find(|destination| destination.peer == report.peer)?.bandwidth?;
        let is_reached = bottleneck.is_none() || report.traffic?.bytes_per_second.current >= allowed / 2;
        let is_waiting = is_sending(report) && report.backlog_versions? > report.retry_versions;
        (is_reached && is_waiting).then_some(TransportLimit::RuleBandwidth)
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
