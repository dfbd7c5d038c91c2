//! The replicator's metrics, which its services update and which are encoded at each scrape.
//!
//! Times are exported as timestamps instead of ages, so that they stay correct when scraping stops. No label contains an
//! object key. Gauges computed from the status report at each scrape are in `report_gauges.rs`.
use super::catalogue::help;
use super::compact::NAMED_MAX;
use super::link_records::{LagSample, LinkRecords};
use super::link_series::Member;
use super::link_values::{ConflictKind, Gauges, Tombstones, TraceLabels, empty_histogram};
use super::samples::{Samples, seconds};
use super::{redundancy, report_gauges, service_gauges};
use isthmus_drill::Plan;
use isthmus_drill::machine::Step;
use isthmus_drill::report::{Report, Verdict};
use isthmus_link::{Op, Outcome, Reason};
use isthmus_peer::client::meter::Totals;
use isthmus_report::labels::{LIMITS, LinkLabels};
use isthmus_report::lateness::IN_TIME_MS;
use isthmus_report::site_replication::SiteReplicationReport;
use isthmus_report::transport::TransportReport;
use isthmus_report::{LinkReport, SiteReport};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use storage_core::clock::{Clock, SystemClock};

/// Labels of refused frames.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RefusedLabels {
    pub peer: String,
    pub reason: String,
}

/// Bounds of a journal's commit in seconds.
const COMMIT_SECONDS: [f64; 9] = [0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0];

/// Media type of the text that is scraped.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A registry that adds the prefix `isthmus_` to every name and the label `site` to every series. One Prometheus may
/// scrape several sites, whose links can have the same names.
pub fn registry(site: &str) -> Registry {
    let own = ("site".into(), site.to_owned().into());
    Registry::with_prefix_and_labels("isthmus", [own].into_iter())
}

/// Encodes registries as one OpenMetrics text. No name may be in two of them.
pub fn text(registries: &[&Registry]) -> String {
    let mut text = String::new();
    for registry in registries {
        encode_registry(&mut text, registry).expect("a String takes every byte");
    }
    encode_eof(&mut text).expect("a String takes every byte");
    text
}

/// The replicator's metrics.
pub struct Metrics {
    site: String,
    registry: Registry,
    /// Whether the store runs in this process and exports its redundancy itself.
    has_store: bool,
    records: LinkRecords,
    /// Time to commit a checkpoint to the journal, in seconds.
    pub journal_commit: Histogram,
    pub frames_refused: Family<RefusedLabels, Counter>,
    /// The gauges of drills, which keep their values between scrapes.
    drills: Mutex<Samples>,
}

impl Metrics {
    /// Metrics of the site with this siteID. Every link has its own series, unless [`Metrics::configure`] changes that.
    pub fn of(site: &str) -> Self {
        let mut metrics = Metrics {
            site: site.into(),
            registry: registry(site),
            has_store: false,
            records: LinkRecords::new(false, Arc::new(SystemClock)),
            journal_commit: Histogram::new(COMMIT_SECONDS),
            frames_refused: Family::default(),
            drills: Mutex::default(),
        };
        family(&mut metrics.registry, "journal_commit_seconds", metrics.journal_commit.clone());
        family(&mut metrics.registry, "peer_frames_refused", metrics.frames_refused.clone());
        metrics
    }

    /// Applies the configuration key `compact_metrics` and the site's clock. Call it before any link starts.
    pub fn configure(&mut self, is_compact: bool, clock: Arc<dyn Clock>) {
        self.records = LinkRecords::new(is_compact, clock);
    }

    /// Creates the counters of a link at 0, so that rates exist from the start.
    pub fn start_link(&self, link: &LinkLabels) {
        self.records.set(link, |_| ());
    }

    /// Records that this process owns the link.
    pub fn own(&self, link: &LinkLabels, epoch: u64) {
        self.records.set(link, |gauges| gauges.epoch = Some(epoch));
    }

    /// Records that this process does not own the link.
    pub fn disown(&self, link: &LinkLabels) {
        self.records.set(link, |gauges| gauges.epoch = None);
    }

    /// Removes the gauges of a stopped link, because their values are not known.
    pub fn stop_link(&self, link: &LinkLabels) {
        self.records.set(link, |gauges| *gauges = Gauges { epoch: gauges.epoch, ..Gauges::default() });
    }

    /// Records the tombstones found by a full pass of background verification. `oldest_at` is in Unix milliseconds.
    pub fn tombstones(&self, link: &LinkLabels, count: u64, oldest_at: Option<u64>, unacked: u64) {
        self.records.set(link, |gauges| gauges.tombstones = Some(Tombstones { count, unacked, oldest_at }));
    }

    /// Counts a version that is durable at the peer. `trace` is its trace ID, if it was sampled.
    pub fn done(
        &self,
        link: &LinkLabels,
        (op, outcome): (Op, Outcome),
        seconds: f64,
        bytes: u64,
        trace: Option<String>,
    ) {
        self.records.count(link, |counters, transfers| {
            counters.bytes += bytes;
            transfers.versions[op as usize][outcome as usize] += 1;
            transfers.in_time += u64::from(seconds * 1000.0 <= IN_TIME_MS as f64);
            let histogram = transfers.commit_to_ack.get_or_insert_with(empty_histogram);
            histogram.observe(seconds, trace.map(|trace_id| TraceLabels { trace_id }), None);
        });
    }

    /// Counts object data that was sent to a peer site. A measurement without any does not make the link active.
    pub fn sent(&self, link: &LinkLabels, wire_bytes: u64) {
        if wire_bytes > 0 {
            self.records.count(link, |counters, _| counters.wire_bytes += wire_bytes);
        }
    }

    /// Counts the seconds that versions waited at each of [`LIMITS`]. A measurement without any does not make the link
    /// active.
    pub fn throttled(&self, link: &LinkLabels, seconds: [f64; LIMITS.len()]) {
        for (limit, seconds) in seconds.into_iter().enumerate().filter(|(_, seconds)| *seconds > 0.0) {
            self.records.count(link, |counters, _| counters.throttled_seconds[limit] += seconds);
        }
    }

    /// Counts versions that missed the replication SLO. A measurement without any does not make the link active.
    pub fn late(&self, link: &LinkLabels, versions: u64) {
        if versions > 0 {
            self.records.count(link, |_, transfers| transfers.late += versions);
        }
    }

    /// Counts a failed replication attempt.
    pub fn failed(&self, link: &LinkLabels, reason: Reason) {
        self.records.count(link, |_, transfers| transfers.failed[reason as usize] += 1);
    }

    /// Records the backlog of a link. If it is unknown, the last values stay, so the lag derived from the timestamp
    /// keeps growing.
    pub fn show_link(&self, labels: &LinkLabels, report: &LinkReport) {
        self.records.show(labels, report, None);
    }

    /// Records the backlog of a link that falls asleep. Until the next [`Metrics::show_link`], it counts as measured at
    /// `confirmed_at`, in Unix milliseconds.
    pub fn show_idle_link(&self, labels: &LinkLabels, report: &LinkReport, confirmed_at: &Arc<AtomicU64>) {
        self.records.show(labels, report, Some(confirmed_at));
    }

    /// Records the start of a verification pass that found every version at the peer, in Unix milliseconds.
    pub fn verified_at(&self, link: &LinkLabels, millis: u64) {
        self.records.set(link, |gauges| gauges.verified_at = Some(millis));
    }

    /// Counts versions that background verification found missing or different at the peer.
    pub fn differed(&self, link: &LinkLabels, versions: u64) {
        self.records.count(link, |counters, _| counters.differences += versions);
    }

    /// Counts a conflict between two versions of a key.
    pub fn conflict(&self, bucket: &str, kind: ConflictKind) {
        self.records.conflict(bucket, kind);
    }

    /// Records the step that a drill has started.
    pub fn drills_at(&self, plan: &Plan, step: Step) {
        self.drills.lock().set("drill_step", &[&plan.peer, plan.kind.name()], step.number());
    }

    /// Records the results of a finished drill.
    pub fn drilled(&self, report: &Report) {
        let mut all = self.drills.lock();
        let (peer, kind) = (report.plan.peer.as_str(), report.plan.kind.name());
        all.set("drill_step", &[peer, kind], 0);
        all.set("drill_rpo_seconds", &[peer, kind], report.figures.at_risk.as_ref().map(|risk| risk.seconds));
        all.set("drill_rto_seconds", &[peer, kind], report.figures.rto_seconds);
        all.set("drill_rpo_objective_seconds", &[peer, kind], report.rpo_objective_seconds());
        all.set("drill_rto_objective_seconds", &[peer, kind], seconds(report.plan.objectives.rto_millis));
        let result = match report.verdict {
            Verdict::Pass => "pass",
            Verdict::Aborted => "aborted",
            _ => "fail",
        };
        let ended_at = report.ended_at.unwrap_or(report.began_at);
        all.set("drill_last_timestamp_seconds", &[peer, kind, result], seconds(ended_at));
    }

    /// Removes every series of a link whose bucket was permanently deleted, such as a drill's canary bucket.
    pub fn forget_bucket(&self, link: &LinkLabels) {
        self.records.forget(link);
    }

    /// Returns the number of links that this process has started.
    pub fn recorded_links(&self) -> usize {
        self.records.started()
    }

    /// Returns the lag of each link that this process has started. This costs far less than a status report.
    pub fn link_lags(&self) -> Vec<(Arc<LinkLabels>, LagSample)> {
        self.records.lags()
    }

    /// Adds the metrics of another part of the process.
    pub fn collect(&mut self, collector: impl Collector) {
        self.registry.register_collector(Box::new(collector));
    }

    /// Adds the metrics of a store that runs in this process.
    pub fn collect_store(&mut self, store: impl Collector) {
        self.has_store = true;
        self.collect(store);
    }

    /// Encodes all metrics as OpenMetrics text, including those computed from `report`.
    pub fn encode(&self, report: &SiteReport) -> String {
        self.encode_with(report, &[], &SiteReplicationReport::default(), |_| ())
    }

    /// Encodes the metrics of [`Metrics::encode`], those of the connections to peers, and those that `more` registers.
    pub fn encode_with(
        &self,
        report: &SiteReport,
        transports: &[(TransportReport, Totals)],
        members: &SiteReplicationReport,
        more: impl FnOnce(&mut Samples),
    ) -> String {
        let is_compact = self.records.is_compact;
        let mut links = registry(&self.site);
        links.register_collector(Box::new(self.records.scrape(reported_links(report))));

        let mut all = self.drills.lock().clone();
        service_gauges::transport(&mut all, transports);
        service_gauges::members(&mut all, members);
        service_gauges::consistency(&mut all, &report.consistency, is_compact.then_some(NAMED_MAX));
        service_gauges::passes(&mut all, &report.passes);
        more(&mut all);
        let shows_redundancy = !self.has_store && report.store_error.is_none();
        if shows_redundancy && let Some(store) = &report.store {
            redundancy::add(&mut all, store);
        }

        let mut gauges = registry(&report.site);
        gauges.register_collector(Box::new(report_gauges::of(report, is_compact)));
        gauges.register_collector(Box::new(all));
        text(&[&self.registry, &links, &gauges])
    }
}

/// Returns what the status report knows about each link.
fn reported_links(report: &SiteReport) -> HashMap<LinkLabels, Member> {
    // A link does not know that its external bucket may have older, undetected changes. The report does.
    let buckets: HashSet<&String> = report.scans.iter().map(|scan| &scan.bucket).collect();
    let peers: HashSet<&String> = report.scans.iter().filter_map(|scan| scan.peer.as_ref()).collect();
    let member = |link: &LinkReport| {
        let is_scanned = buckets.contains(&link.bucket) || peers.contains(&link.peer);
        let unscanned_since = if is_scanned && link.is_pushed_here() { link.oldest_pending } else { None };
        Member { unscanned_since, ..Member::of(link) }
    };
    report.links.iter().map(|link| (link.labels(), member(link))).collect()
}

fn family(to: &mut Registry, name: &str, metric: impl Metric) {
    to.register(name, help(name), metric);
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::traffic::Traffic;

    #[test]
    fn only_a_link_to_a_site_has_a_series_of_the_bytes_sent() {
        let metrics = Metrics::of("fra");
        let start = |peer: &str, wire_bytes| {
            let labels = LinkLabels { rule: "logs".into(), bucket: "logs".into(), peer: peer.into() };
            metrics.start_link(&labels);
            LinkReport { traffic: Some(Traffic { wire_bytes, ..Traffic::default() }), ..LinkReport::starting(labels) }
        };
        let links = vec![start("busy", Some(0)), start("idle", Some(0)), start("external", None)];
        metrics.sent(&links[0].labels(), 300);
        metrics.sent(&links[0].labels(), 200);

        let shown = metrics.encode(&SiteReport { links, ..SiteReport::default() });
        let value = |peer: &str| {
            let series =
                format!(r#"isthmus_link_wire_bytes_total{{site="fra",rule="logs",bucket="logs",peer="{peer}"}} "#);
            shown.lines().find_map(|line| line.strip_prefix(series.as_str()))
        };
        assert_eq!(["busy", "idle", "external"].map(value), [Some("500"), Some("0"), None], "{shown}");
    }

    #[test]
    fn a_bucket_that_is_gone_leaves_no_series() {
        let metrics = Metrics::of("fra");
        let link = LinkLabels { rule: "canary".into(), bucket: "canary".into(), peer: "ams".into() };
        metrics.start_link(&link);
        metrics.own(&link, 1);
        metrics.done(&link, (Op::Put, Outcome::Applied), 0.1, 7, None);
        metrics.late(&link, 1);
        let shown = metrics.encode(&SiteReport::default());
        assert!(shown.contains(r#"isthmus_link_owned{site="fra",rule="canary""#), "{shown}");
        metrics.forget_bucket(&link);
        let left = metrics.encode(&SiteReport::default());
        assert!(!left.contains("canary"), "{left}");
    }
}
