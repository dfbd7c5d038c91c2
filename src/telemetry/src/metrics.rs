//! The replicator's metrics, updated by `replicator.rs` and its submodules and encoded at each scrape.
//!
//! Times are exported as timestamps instead of ages, so that they stay correct when scraping stops. No label contains an
//! object key. Gauges computed from the status report at each scrape are in `telemetry/report_gauges.rs`.
use super::catalogue::help;
use super::compact::NAMED_MAX;
use super::link_records::{Gauges, LagSample, LinkRecords, OUTCOMES, Tombstones, empty_histogram};
use super::link_series::Member;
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
use prometheus_client::metrics::exemplar::HistogramWithExemplars;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use storage_core::clock::Clock;

/// The labels of the counter of replicated versions: the kind of change, and the result at the peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ResultLabels {
    pub bucket: String,
    pub peer: String,
    pub op: &'static str,
    pub result: &'static str,
}

/// The labels of the counter of failed replication attempts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct FailedLabels {
    pub bucket: String,
    pub peer: String,
    pub reason: &'static str,
}

/// Labels of a link's parked versions.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ParkedLabels {
    pub rule: String,
    pub bucket: String,
    pub peer: String,
    pub reason: &'static str,
}

/// Labels of a link and the limit that its versions waited for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct LimitLabels {
    pub rule: String,
    pub bucket: String,
    pub peer: String,
    pub limit: &'static str,
}

/// Labels of all transfers of a bucket to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct TransferLabels {
    pub bucket: String,
    pub peer: String,
}

/// Labels of the SLO counter: bucket, peer, and whether versions were on time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct OutcomeLabels {
    pub bucket: String,
    pub peer: String,
    pub outcome: &'static str,
}

/// Labels of conflicts; `kind` is one of [`CONFLICTS`] or [`CONDITIONAL_CONFLICT`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ConflictLabels {
    pub bucket: String,
    pub kind: &'static str,
}

/// The label of an exemplar, which links a latency sample to its trace.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct TraceLabels {
    pub trace_id: String,
}

/// Label of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PeerLabels {
    pub peer: String,
}

/// Labels of refused frames.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RefusedLabels {
    pub peer: String,
    pub reason: String,
}

/// Bounds of commit-to-ack in seconds. They include 1, 3, 60 and 900, because objectives use these.
pub(super) const SECONDS: [f64; 14] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 3.0, 10.0, 60.0, 300.0, 900.0, 3600.0];

/// Bounds of a journal's commit in seconds.
const COMMIT_SECONDS: [f64; 9] = [0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0];

/// Kinds of conflicts between two versions of a key: both are objects, or one is a delete marker.
pub const CONFLICTS: [&str; 2] = ["concurrent_put", "concurrent_delete"];
/// The kind of conflict between two conditional writes, of which only one should have succeeded.
pub const CONDITIONAL_CONFLICT: &str = "conditional_write";

/// Outcomes of a version: acked within [`IN_TIME_MS`], or not.
pub(super) const IN_TIME: &str = "in_time";
pub(super) const LATE: &str = "late";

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
    /// The per-link records, if [`Metrics::keep_link_records`] has enabled them.
    records: Option<LinkRecords>,
    pub oldest_pending: Family<LinkLabels, Gauge<f64, AtomicU64>>,
    pub backlog_versions: Family<LinkLabels, Gauge>,
    pub backlog_bytes: Family<LinkLabels, Gauge>,
    pub parked: Family<ParkedLabels, Gauge>,
    pub clock_ahead: Family<LinkLabels, Gauge>,
    pub braked: Family<LinkLabels, Gauge>,
    pub verified: Family<LinkLabels, Gauge<f64, AtomicU64>>,
    pub tombstones: Family<LinkLabels, Gauge>,
    pub tombstones_unacked: Family<LinkLabels, Gauge>,
    pub oldest_tombstone: Family<LinkLabels, Gauge<f64, AtomicU64>>,
    pub differences: Family<LinkLabels, Counter>,
    pub throttled: Family<LimitLabels, Counter<f64, AtomicU64>>,
    pub commit_to_ack: Family<TransferLabels, HistogramWithExemplars<TraceLabels>>,
    pub slo: Family<OutcomeLabels, Counter>,
    pub versions: Family<ResultLabels, Counter>,
    pub bytes: Family<LinkLabels, Counter>,
    pub attempts_failed: Family<FailedLabels, Counter>,
    pub conflicts: Family<ConflictLabels, Counter>,
    /// Time to commit a checkpoint to the journal, in seconds.
    pub journal_commit: Histogram,
    pub link_owned: Family<LinkLabels, Gauge>,
    pub link_epoch: Family<LinkLabels, Gauge>,
    pub frames_refused: Family<RefusedLabels, Counter>,
    /// The gauges of drills, which keep their values between scrapes.
    drills: Mutex<Samples>,
}

impl Metrics {
    /// Metrics of the site with this siteID.
    pub fn of(site: &str) -> Self {
        let mut metrics = Metrics {
            site: site.into(),
            registry: registry(site),
            has_store: false,
            records: None,
            oldest_pending: Family::default(),
            backlog_versions: Family::default(),
            backlog_bytes: Family::default(),
            parked: Family::default(),
            clock_ahead: Family::default(),
            braked: Family::default(),
            verified: Family::default(),
            tombstones: Family::default(),
            tombstones_unacked: Family::default(),
            oldest_tombstone: Family::default(),
            differences: Family::default(),
            throttled: Family::default(),
            commit_to_ack: Family::new_with_constructor(empty_histogram),
            slo: Family::default(),
            versions: Family::default(),
            bytes: Family::default(),
            attempts_failed: Family::default(),
            conflicts: Family::default(),
            journal_commit: Histogram::new(COMMIT_SECONDS),
            link_owned: Family::default(),
            link_epoch: Family::default(),
            frames_refused: Family::default(),
            drills: Mutex::default(),
        };
        family(&mut metrics.registry, "journal_commit_seconds", metrics.journal_commit.clone());
        family(&mut metrics.registry, "peer_frames_refused", metrics.frames_refused.clone());
        metrics
    }

    /// Registers the public families of links and conflicts.
    fn register_families(&self, r: &mut Registry) {
        family(r, "link_oldest_pending_timestamp_seconds", self.oldest_pending.clone());
        family(r, "link_backlog_versions", self.backlog_versions.clone());
        family(r, "link_backlog_bytes", self.backlog_bytes.clone());
        family(r, "link_parked_versions", self.parked.clone());
        family(r, "link_clock_ahead_versions", self.clock_ahead.clone());
        family(r, "link_braked_versions", self.braked.clone());
        family(r, "link_verified_timestamp_seconds", self.verified.clone());
        family(r, "link_tombstones", self.tombstones.clone());
        family(r, "link_tombstones_unacked", self.tombstones_unacked.clone());
        family(r, "link_oldest_tombstone_timestamp_seconds", self.oldest_tombstone.clone());
        family(r, "link_differences", self.differences.clone());
        family(r, "link_throttled_seconds", self.throttled.clone());
        family(r, "link_commit_to_ack_seconds", self.commit_to_ack.clone());
        family(r, "link_slo_versions", self.slo.clone());
        family(r, "link_versions", self.versions.clone());
        family(r, "link_bytes", self.bytes.clone());
        family(r, "link_attempts_failed", self.attempts_failed.clone());
        family(r, "conflicts", self.conflicts.clone());
        family(r, "link_owned", self.link_owned.clone());
        family(r, "link_epoch", self.link_epoch.clone());
    }

    /// Keeps one small record per link instead of an entry per series, as every running site does. The public families of links
    /// and conflicts are then unused. `is_compact` is the configuration key `compact_metrics`. Call it before any link starts.
    pub fn keep_link_records(&mut self, is_compact: bool, clock: Arc<dyn Clock>) {
        self.records = Some(LinkRecords::new(is_compact, clock));
    }

    /// Creates the counters of a link at 0, so that rates exist from the start.
    pub fn start_link(&self, link: &LinkLabels) {
        if let Some(records) = &self.records {
            return records.set(link, |_| ());
        }
        for labels in all_results(link) {
            drop(self.versions.get_or_create(&labels));
        }
        for reason in Reason::ALL {
            drop(self.attempts_failed.get_or_create(&failed_labels(link, reason)));
        }
        for kind in CONFLICTS.into_iter().chain([CONDITIONAL_CONFLICT]) {
            drop(self.conflicts.get_or_create(&ConflictLabels { bucket: link.bucket.clone(), kind }));
        }
        drop(self.bytes.get_or_create(link));
        drop(self.differences.get_or_create(link));
        self.throttled(link, [0.0; LIMITS.len()]);
        drop(self.link_owned.get_or_create(link));
        for outcome in [IN_TIME, LATE] {
            drop(self.slo.get_or_create(&outcome_labels(link, outcome)));
        }
        drop(self.commit_to_ack.get_or_create(&transfer_labels(link)));
    }

    /// Records that this process owns the link.
    pub fn own(&self, link: &LinkLabels, epoch: u64) {
        if let Some(records) = &self.records {
            return records.set(link, |gauges| gauges.epoch = Some(epoch));
        }
        self.link_owned.get_or_create(link).set(1);
        self.link_epoch.get_or_create(link).set(epoch.cast_signed());
    }

    /// Records that this process does not own the link.
    pub fn disown(&self, link: &LinkLabels) {
        if let Some(records) = &self.records {
            return records.set(link, |gauges| gauges.epoch = None);
        }
        self.link_owned.get_or_create(link).set(0);
        self.link_epoch.remove(link);
    }

    /// Removes the gauges of a stopped link, because their values are not known.
    pub fn stop_link(&self, link: &LinkLabels) {
        if let Some(records) = &self.records {
            return records.set(link, |gauges| *gauges = Gauges { epoch: gauges.epoch, ..Gauges::default() });
        }
        self.oldest_pending.remove(link);
        self.backlog_versions.remove(link);
        self.backlog_bytes.remove(link);
        for reason in Reason::PARK {
            self.parked.remove(&parked_labels(link, reason));
        }
        self.clock_ahead.remove(link);
        self.braked.remove(link);
        self.verified.remove(link);
        self.tombstones.remove(link);
        self.tombstones_unacked.remove(link);
        self.oldest_tombstone.remove(link);
    }

    /// Records the tombstones found by a full pass of background verification. `oldest_at` is in Unix milliseconds.
    pub fn tombstones(&self, link: &LinkLabels, count: u64, oldest_at: Option<u64>, unacked: u64) {
        if let Some(records) = &self.records {
            return records.set(link, |gauges| gauges.tombstones = Some(Tombstones { count, unacked, oldest_at }));
        }
        self.tombstones.get_or_create(link).set(count.cast_signed());
        self.tombstones_unacked.get_or_create(link).set(unacked.cast_signed());
        match oldest_at {
            Some(at) => _ = self.oldest_tombstone.get_or_create(link).set(at as f64 / 1000.0),
            None => _ = self.oldest_tombstone.remove(link),
        }
    }

    /// Counts a version that is durable at the peer. `trace` is its trace ID, if it was sampled.
    pub fn done(&self, link: &LinkLabels, what: (Op, Outcome), seconds: f64, bytes: u64, trace: Option<String>) {
        if let Some(records) = &self.records {
            return records.done(link, what, seconds, bytes, trace);
        }
        self.versions.get_or_create(&result_labels(link, what)).inc();
        self.bytes.get_or_create(link).inc_by(bytes);
        let exemplar = trace.map(|trace_id| TraceLabels { trace_id });
        self.commit_to_ack.get_or_create(&transfer_labels(link)).observe(seconds, exemplar, None);
        if seconds * 1000.0 <= IN_TIME_MS as f64 {
            self.slo.get_or_create(&outcome_labels(link, IN_TIME)).inc();
        }
    }

    /// Counts the seconds that versions waited at each of [`LIMITS`].
    pub fn throttled(&self, link: &LinkLabels, seconds: [f64; LIMITS.len()]) {
        if let Some(records) = &self.records {
            return records.throttled(link, seconds);
        }
        for (limit, seconds) in LIMITS.into_iter().zip(seconds) {
            self.throttled.get_or_create(&limit_labels(link, limit)).inc_by(seconds);
        }
    }

    /// Counts versions that missed the replication SLO.
    pub fn late(&self, link: &LinkLabels, versions: u64) {
        if let Some(records) = &self.records {
            return records.late(link, versions);
        }
        self.slo.get_or_create(&outcome_labels(link, LATE)).inc_by(versions);
    }

    /// Counts a failed replication attempt.
    pub fn failed(&self, link: &LinkLabels, reason: Reason) {
        if let Some(records) = &self.records {
            return records.count(link, |_, transfers| transfers.failed[reason as usize] += 1);
        }
        self.attempts_failed.get_or_create(&failed_labels(link, reason)).inc();
    }

    /// Records the number of parked versions; `by` maps reason codes to counts.
    pub fn parked(&self, link: &LinkLabels, by: &BTreeMap<String, u64>) {
        if let Some(records) = &self.records {
            return records.set(link, |gauges| gauges.parked = Some(parked_by_reason(by)));
        }
        for (reason, count) in Reason::PARK.into_iter().zip(parked_by_reason(by)) {
            self.parked.get_or_create(&parked_labels(link, reason)).set(count.cast_signed());
        }
    }

    /// Records the backlog of a link. If it is unknown, the last values stay, so the lag derived from the timestamp
    /// keeps growing.
    pub fn show_link(&self, labels: &LinkLabels, report: &LinkReport) {
        if let Some(records) = &self.records {
            return records.show(labels, report, None);
        }
        let (Some(versions), Some(bytes)) = (report.backlog_versions, report.backlog_bytes) else { return };
        let oldest = report.oldest_pending.unwrap_or(report.measured_at) as f64 / 1000.0;
        self.oldest_pending.get_or_create(labels).set(oldest);
        self.backlog_versions.get_or_create(labels).set(versions.cast_signed());
        self.backlog_bytes.get_or_create(labels).set(bytes.cast_signed());
        self.parked(labels, &report.parked_by);
        self.braked.get_or_create(labels).set(report.braked_versions.cast_signed());
        self.clock_ahead.get_or_create(labels).set(report.clock_ahead_versions.cast_signed());
    }

    /// Records the start of a verification pass that found every version at the peer, in Unix milliseconds.
    pub fn verified_at(&self, link: &LinkLabels, millis: u64) {
        match &self.records {
            Some(records) => records.set(link, |gauges| gauges.verified_at = Some(millis)),
            None => _ = self.verified.get_or_create(link).set(millis as f64 / 1000.0),
        }
    }

    /// Counts versions that background verification found missing or different at the peer.
    pub fn differed(&self, link: &LinkLabels, versions: u64) {
        match &self.records {
            Some(records) => records.count(link, |counters, _| counters.differences += versions),
            None => _ = self.differences.get_or_create(link).inc_by(versions),
        }
    }

    /// Counts a conflict. `kind` is one of [`CONFLICTS`] or [`CONDITIONAL_CONFLICT`].
    pub fn conflict(&self, bucket: &str, kind: &'static str) {
        match &self.records {
            Some(records) => records.conflict(bucket, kind),
            None => _ = self.conflicts.get_or_create(&ConflictLabels { bucket: bucket.into(), kind }).inc(),
        }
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
        if let Some(records) = &self.records {
            return records.forget(link);
        }
        for labels in all_results(link) {
            self.versions.remove(&labels);
        }
        for reason in Reason::ALL {
            self.attempts_failed.remove(&failed_labels(link, reason));
        }
        for outcome in [IN_TIME, LATE] {
            self.slo.remove(&outcome_labels(link, outcome));
        }
        for kind in CONFLICTS.into_iter().chain([CONDITIONAL_CONFLICT]) {
            self.conflicts.remove(&ConflictLabels { bucket: link.bucket.clone(), kind });
        }
        self.commit_to_ack.remove(&transfer_labels(link));
        self.bytes.remove(link);
        self.differences.remove(link);
        for limit in LIMITS {
            self.throttled.remove(&limit_labels(link, limit));
        }
        self.link_owned.remove(link);
        self.link_epoch.remove(link);
        self.stop_link(link);
    }

    /// Encodes all metrics as OpenMetrics text, including those computed from `report`.
    pub fn encode(&self, report: &SiteReport) -> String {
        encode_with(self, report, &[], &SiteReplicationReport::default(), |_| ())
    }

    /// Adds the metrics of another part of the process.
    pub fn collect(&mut self, collector: impl Collector) {
        self.registry.register_collector(Box::new(collector));
    }
}

/// Records the backlog of a link that falls asleep. Until the next [`Metrics::show_link`], it counts as measured at
/// `confirmed_at`, in Unix milliseconds.
pub fn show_idle_link(metrics: &Metrics, labels: &LinkLabels, report: &LinkReport, confirmed_at: &Arc<AtomicU64>) {
    match &metrics.records {
        Some(records) => records.show(labels, report, Some(confirmed_at)),
        None => metrics.show_link(labels, report),
    }
}

/// Returns the number of links that have a record.
pub fn recorded_links(metrics: &Metrics) -> usize {
    metrics.records.as_ref().map_or(0, LinkRecords::started)
}

/// Returns the lag of each link that has a record. This costs far less than a status report.
pub fn link_lags(metrics: &Metrics) -> Vec<(Arc<LinkLabels>, LagSample)> {
    metrics.records.as_ref().map(LinkRecords::lags).unwrap_or_default()
}

/// Encodes all metrics like [`Metrics::encode`], those of the connections to peers, and those that `more` registers.
pub fn encode_with(
    metrics: &Metrics,
    report: &SiteReport,
    transports: &[(TransportReport, Totals)],
    members: &SiteReplicationReport,
    more: impl FnOnce(&mut Samples),
) -> String {
    // A link does not know that its external bucket may have older, undetected changes. The report does.
    let buckets: HashSet<&String> = report.scans.iter().map(|scan| &scan.bucket).collect();
    let peers: HashSet<&String> = report.scans.iter().filter_map(|scan| scan.peer.as_ref()).collect();
    let unscanned_since = |link: &LinkReport| {
        let is_scanned = buckets.contains(&link.bucket) || peers.contains(&link.peer);
        link.oldest_pending.filter(|_| is_scanned && link.is_pushed_here())
    };
    let mut links = registry(&metrics.site);
    let mut gauges = if let Some(records) = &metrics.records {
        let member = |link: &LinkReport| Member { unscanned_since: unscanned_since(link), ..Member::of(link) };
        let reported = report.links.iter().map(|link| (link.labels(), member(link))).collect();
        links.register_collector(Box::new(records.scrape(reported)));
        report_gauges::without_links(report, records.is_compact)
    } else {
        for link in report.links.iter().filter(|link| link.is_pushed_here()) {
            // Only the report has the current measurement time of a sleeping link.
            let idle_at = (link.backlog_versions == Some(0)).then_some(link.measured_at);
            if let Some(oldest) = unscanned_since(link).or(idle_at) {
                metrics.oldest_pending.get_or_create(&link.labels()).set(oldest as f64 / 1000.0);
            }
        }
        metrics.register_families(&mut links);
        report_gauges::build(report)
    };
    let mut all = metrics.drills.lock().clone();
    service_gauges::transport(&mut all, transports);
    service_gauges::members(&mut all, members);
    let is_compact = metrics.records.as_ref().is_some_and(|records| records.is_compact);
    service_gauges::consistency(&mut all, &report.consistency, is_compact.then_some(NAMED_MAX));
    service_gauges::passes(&mut all, &report.passes);
    more(&mut all);
    if let Some(store) = report.store.as_ref().filter(|_| !metrics.has_store && report.store_error.is_none()) {
        redundancy::add(&mut all, store);
    }
    gauges.register_collector(Box::new(all));
    text(&[&metrics.registry, &links, &gauges])
}

/// Adds the metrics of a store that runs in this process.
pub fn collect_store(metrics: &mut Metrics, store: impl Collector) {
    metrics.has_store = true;
    metrics.collect(store);
}

/// Returns the parked versions for each of [`Reason::PARK`]. A reason that this version does not know counts as `other`.
pub(super) fn parked_by_reason(by: &BTreeMap<String, u64>) -> [u64; Reason::PARK.len()] {
    let mut others: u64 = by.values().sum();
    Reason::PARK.map(|reason| {
        let count = if reason == Reason::Other { others } else { by.get(reason.word()).copied().unwrap_or(0) };
        others -= count;
        count
    })
}

fn family(to: &mut Registry, name: &str, metric: impl Metric) {
    to.register(name, help(name), metric);
}

fn transfer_labels(link: &LinkLabels) -> TransferLabels {
    TransferLabels { bucket: link.bucket.clone(), peer: link.peer.clone() }
}

fn outcome_labels(link: &LinkLabels, outcome: &'static str) -> OutcomeLabels {
    OutcomeLabels { bucket: link.bucket.clone(), peer: link.peer.clone(), outcome }
}

fn limit_labels(link: &LinkLabels, limit: &'static str) -> LimitLabels {
    let LinkLabels { rule, bucket, peer } = link.clone();
    LimitLabels { rule, bucket, peer, limit }
}

fn result_labels(link: &LinkLabels, (op, outcome): (Op, Outcome)) -> ResultLabels {
    ResultLabels { bucket: link.bucket.clone(), peer: link.peer.clone(), op: op.word(), result: outcome.word() }
}

fn all_results(link: &LinkLabels) -> impl Iterator<Item = ResultLabels> {
    Op::ALL.into_iter().flat_map(move |op| OUTCOMES.map(|outcome| result_labels(link, (op, outcome))))
}

fn failed_labels(link: &LinkLabels, reason: Reason) -> FailedLabels {
    FailedLabels { bucket: link.bucket.clone(), peer: link.peer.clone(), reason: reason.word() }
}

fn parked_labels(link: &LinkLabels, reason: Reason) -> ParkedLabels {
    let LinkLabels { rule, bucket, peer } = link.clone();
    ParkedLabels { rule, bucket, peer, reason: reason.word() }
}

#[cfg(test)]
mod tests {
    use super::*;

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
