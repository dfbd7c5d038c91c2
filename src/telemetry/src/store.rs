//! Metrics of a store node, `isthmus_store_*`, read at each scrape. Registered by `process/site.rs` and `process/store.rs`.
use super::link_series::describe;
use super::link_values::TraceLabels;
use super::samples::{Samples, seconds};
use super::{pools, redundancy};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::exemplar::HistogramWithExemplars;
use prometheus_client::metrics::family::Family;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_cluster::ClusterHandle;
use storage_core::identity::{Identity, ServerCertificate};
use storage_core::metrics::{Distribution, Metrics, Times};
use storage_drive::{DriveStatus, HealingStage};
use storage_node::StoreNode;
use storage_object::Objects;
use storage_object::cluster::NodeRole::{Down, Follower, Primary, ReadOnly, Refused, Removed, Unknown, Waiting};

/// Upper bounds of the request histogram in seconds; the last bucket has none.
const SECONDS: [f64; 12] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];

/// Label of an operation. The S3 API and the private API have a fixed number of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabels {
    operation: String,
}

/// Times of requests, by operation. Each bucket of the histogram shows the trace of its newest sampled request.
#[derive(Clone, Debug)]
struct Seconds(Family<OperationLabels, HistogramWithExemplars<TraceLabels>>);

impl Default for Seconds {
    fn default() -> Self {
        Seconds(Family::new_with_constructor(|| HistogramWithExemplars::new(SECONDS.into_iter())))
    }
}

impl Times for Seconds {
    fn took(&self, operation: &str, seconds: f64, trace_id: Option<&str>) {
        let exemplar = trace_id.map(|id| TraceLabels { trace_id: id.to_owned() });
        let labels = OperationLabels { operation: operation.to_owned() };
        self.0.get_or_create(&labels).observe(seconds, exemplar, None);
    }
}

/// Source of all metrics of a store node.
pub struct StoreMetrics {
    metrics: Arc<Metrics>,
    seconds: Seconds,
    objects: Objects,
    /// The running node, if the store spans several. `objects` then has no drives.
    cluster: Option<ClusterHandle>,
    /// Certificate of the S3 listener, if it uses TLS.
    certificate: Option<Arc<ServerCertificate>>,
    /// Identity of the private API, if there is one.
    api: Option<Arc<Identity>>,
}

impl StoreMetrics {
    /// Creates the metrics of `node`, and starts timing its requests.
    pub fn of(node: &StoreNode) -> Self {
        let (metrics, seconds) = (node.metrics(), Seconds::default());
        metrics.time_with(Box::new(seconds.clone()));
        let (certificate, api) = (node.certificate(), node.api_identity());
        StoreMetrics { metrics, seconds, objects: node.objects(), cluster: None, certificate, api }
    }

    /// Adds the metrics of a cluster's nodes. Drives and redundancy are then reported only while this node is the primary.
    pub fn in_cluster(self, cluster: ClusterHandle) -> Self {
        StoreMetrics { cluster: Some(cluster), ..self }
    }
}

impl fmt::Debug for StoreMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoreMetrics({})", self.objects.origin())
    }
}

impl Collector for StoreMetrics {
    fn encode(&self, mut to: DescriptorEncoder) -> fmt::Result {
        self.seconds.0.encode(describe(&mut to, "store_request_seconds", MetricType::Histogram)?)?;
        let mut all = Samples::default();
        self.add_counters(&mut all);
        self.add_listeners(&mut all);
        self.cluster.iter().for_each(|cluster| add_nodes(&mut all, cluster));
        let objects = self.cluster.as_ref().map_or_else(|| Some(self.objects.clone()), ClusterHandle::primary_objects);
        if let Some(objects) = objects {
            let report = objects.store_health().into();
            redundancy::add(&mut all, &report);
            pools::add(&mut all, &report);
            let kept = self.metrics.kept.sum();
            all.set("store_kept_dead_bytes", &["lock"], kept.for_locks);
            all.set("store_kept_dead_bytes", &["reader"], kept.for_readers);
            let drives = add_drives(&mut all, &objects);
            histograms(&mut to, "store_log_fsync_seconds", &drives, |it| it.fsync_seconds.as_ref())?;
            histograms(&mut to, "store_group_commit_records", &drives, |it| it.group_commit_records.as_ref())?;
        }
        all.encode(to)
    }
}

impl StoreMetrics {
    fn add_counters(&self, all: &mut Samples) {
        let snapshot = self.metrics.snapshot();
        for (operation, by_code) in &snapshot.requests {
            for (code, count) in by_code {
                all.set("store_requests", &[operation, &code.to_string()], *count);
            }
        }
        // These counters cover all erasure sets. Their label stays, because queries rely on it.
        all.set("store_quorum_failures", &["0", "read"], snapshot.reads_without_quorum);
        all.set("store_quorum_failures", &["0", "write"], snapshot.writes_without_quorum);
        all.set("store_quorum_failures", &["0", "resolve"], snapshot.attempts_unresolved);
        all.set("store_commits_below_target", &["0"], snapshot.commits_below_target);
        all.set("store_purges_voided", &[], snapshot.purges_voided);
        all.set("store_scrub_repairs", &["mended"], snapshot.pieces_mended);
        all.set("store_scrub_repairs", &["failed"], snapshot.shards_lost);
        all.set("store_handshakes_failed", &[], snapshot.handshakes_failed);
        for (kind, count) in &snapshot.removed_by_lifecycle {
            all.set("store_lifecycle_removals", &[kind], *count);
        }
        for (reason, count) in &snapshot.logins_failed {
            all.set("store_logins_failed", &[reason], *count);
        }
        for (reason, count) in &snapshot.callers_refused {
            all.set("store_callers_refused", &[reason], *count);
        }
        for (receiver, counts) in &snapshot.events {
            all.set("store_events", &[receiver, "taken"], counts.taken);
            all.set("store_events", &[receiver, "refused"], counts.refused);
            all.set("store_event_receiver_refuses", &[receiver], counts.refuses);
        }
        for ((bucket, filter), count) in &self.metrics.filters.read() {
            for ((operation, code), count) in &count.requests {
                all.set("store_bucket_requests", &[bucket, filter, operation, &code.to_string()], *count);
            }
            all.set("store_bucket_transferred_bytes", &[bucket, filter, "up"], count.uploaded_bytes);
            all.set("store_bucket_transferred_bytes", &[bucket, filter, "down"], count.downloaded_bytes);
        }
    }

    /// Adds the limits of the S3 listener, and the validity of each listener's certificate, if it has one.
    fn add_listeners(&self, all: &mut Samples) {
        let memory = &self.metrics.memory;
        let read = |value: &AtomicU64| value.load(Ordering::Relaxed);
        all.set("store_memory_budget_bytes", &[], read(&memory.budget_bytes));
        all.set("store_memory_reservable_bytes", &[], read(&memory.reservable_bytes));
        all.set("store_memory_reserved_bytes", &[], read(&memory.reserved_bytes));
        all.set("store_memory_waiting_requests", &[], read(&memory.waiting_requests));
        all.set("store_memory_refusals", &[], read(&memory.refused_requests));
        all.set("store_stalled_connections_closed", &[], read(&memory.stalled_connections_closed));
        for (limit, count) in self.metrics.rate_limited() {
            all.set("store_rate_limited_requests", &[limit], count);
        }
        let s3 = self.certificate.as_ref().map(|certificate| ("s3", certificate.valid_millis()));
        let api = self.api.as_ref().and_then(|identity| Some(("api", identity.valid_millis()?)));
        for (listener, (from, until)) in s3.into_iter().chain(api) {
            all.set("store_certificate_issued_timestamp_seconds", &[listener], seconds(from));
            all.set("store_certificate_expiry_timestamp_seconds", &[listener], seconds(until));
        }
    }
}

/// Adds the nodes as this one sees them. The label is `member`, because Kubernetes scrape configurations often set `node`.
fn add_nodes(all: &mut Samples, cluster: &ClusterHandle) {
    let report = cluster.report();
    for node in &report.nodes {
        for role in [Primary, Follower, ReadOnly, Waiting, Refused, Down, Removed, Unknown] {
            all.set("store_node_role", &[&node.name, role.name()], node.role == role);
        }
        all.set("store_node_problems", &[&node.name], node.problems.len());
    }
    all.set("store_cluster_problems", &[], report.problems.len());
    all.set("store_has_primary", &[], report.primary.is_some());
    all.set("store_term", &[], report.term);
    all.set("store_forwarded_requests", &[], cluster.forwarded_requests());
}

/// Adds the gauges of the drives, and returns the label and status of each.
fn add_drives(all: &mut Samples, objects: &Objects) -> Vec<(String, DriveStatus)> {
    let pools = objects.pools.statuses();
    let sets = pools.iter().filter(|pool| pool.state.holds_data()).flat_map(|pool| &pool.sets);
    let mut drives = Vec::new();
    for (number, drive) in sets.flat_map(|set| (set.first_drive..).zip(&set.drives)) {
        let (slot, health) = (number.to_string(), drive.health());
        let is_filled = health.healing.is_some_and(|healing| healing.stage == HealingStage::Filled);
        all.set("store_drive_state", &[&slot, "online"], health.offline.is_none());
        all.set("store_drive_state", &[&slot, "offline"], health.offline.is_some() && !is_filled);
        all.set("store_drive_state", &[&slot, "filled"], is_filled);
        let healing = health.healing.filter(|healing| healing.stage != HealingStage::Compared);
        all.set("store_drive_healed_ratio", &[&slot], healing.map(|healing| f64::from(healing.permille) / 1000.0));
        let scrubbed_at = drive.standing().scrub.whole_millis;
        all.set("store_drive_scrubbed_timestamp_seconds", &[&slot], (scrubbed_at > 0).then(|| seconds(scrubbed_at)));
        // A size of 0 means unknown, as for the drives of a node that is down. They must not look full.
        let (free, total) = drive.space();
        all.set("store_drive_free_bytes", &[&slot], (total > 0).then_some(free));
        all.set("store_log_dead_bytes", &[&slot], health.dead_log_bytes);
        drives.push((slot, health));
    }
    drives
}

/// Encodes a histogram for each drive that has it.
fn histograms(
    to: &mut DescriptorEncoder<'_>,
    name: &str,
    drives: &[(String, DriveStatus)],
    of: fn(&DriveStatus) -> Option<&Distribution>,
) -> fmt::Result {
    let mut family = describe(to, name, MetricType::Histogram)?;
    for (drive, values) in drives.iter().filter_map(|(drive, health)| Some((drive, of(health)?))) {
        let bounds = values.bounds.iter().copied().chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(values.counts.iter().copied()).collect();
        let count = values.counts.iter().sum();
        family.encode_family(&[("drive", drive)])?.encode_histogram::<NoLabelSet>(values.sum, count, &buckets, None)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sampled_request_leaves_its_trace_in_its_bucket_and_the_others_none() {
        let seconds = Seconds::default();
        seconds.took("PutObject", 0.004, Some("0af7651916cd43dd8448eb211c80319c"));
        seconds.took("PutObject", 0.2, None);
        let mut registry = crate::metrics::registry("fra");
        registry.register("store_request_seconds", "Seconds", seconds.0.clone());
        let shown = crate::metrics::text(&[&registry]);
        let bucket = |le: &str| {
            let le = format!("le=\"{le}\"");
            let found = shown.lines().find(|line| line.contains("operation=\"PutObject\"") && line.contains(&le));
            found.and_then(|line| line.split_once("} ")).unwrap_or_else(|| panic!("no {le} in\n{shown}")).1.to_owned()
        };
        assert!(bucket("0.005").starts_with("1 # {trace_id=\"0af7651916cd43dd8448eb211c80319c\"} 0.004"), "{shown}");
        assert_eq!((bucket("0.25"), bucket("0.0025")), ("2".into(), "0".into()));
    }
}
