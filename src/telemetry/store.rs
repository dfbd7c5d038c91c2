//! Metrics of a store node, `isthmus_store_*`, read at each scrape. Registered by `role/site.rs` and `role/store.rs`.
use super::metrics::{TraceLabels, add, counter};
use super::{nodes, pools, redundancy};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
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
use storage_object::pools::PoolStatus;

/// Upper bounds of the request histogram in seconds; the last bucket has none.
const SECONDS: [f64; 12] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];

/// Label of an operation. The S3 codec and the private API have a fixed number of them.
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
        let snapshot = self.metrics.snapshot();
        let mut requests = counter(&mut to, "store_requests", "Requests, by operation and HTTP status")?;
        for (operation, by_code) in &snapshot.requests {
            for (code, count) in by_code {
                add(&mut requests, &[("operation", operation), ("code", &code.to_string())], *count)?;
            }
        }
        let help = "Time until the response headers are sent";
        self.seconds.0.encode(to.encode_descriptor("store_request_seconds", help, None, MetricType::Histogram)?)?;
        // These counters cover all erasure sets. Their label stays, because queries rely on it.
        let mut failures =
            counter(&mut to, "store_quorum_failures", "Requests that failed to reach a quorum of drives")?;
        let kinds = [
            ("read", snapshot.reads_without_quorum),
            ("write", snapshot.writes_without_quorum),
            ("resolve", snapshot.attempts_unresolved),
        ];
        for (kind, count) in kinds {
            add(&mut failures, &[("set", "0"), ("kind", kind)], count)?;
        }
        let help = "Writes acknowledged before every drive had stored them";
        let mut below = counter(&mut to, "store_commits_below_target", help)?;
        add(&mut below, &[("set", "0")], snapshot.commits_below_target)?;
        let help = "Permanent deletes overridden by a concurrent retention period or legal hold";
        let mut voided = counter(&mut to, "store_purges_voided", help)?;
        add(&mut voided, &[], snapshot.purges_voided)?;
        let help = "Objects, versions and uploads removed or transitioned by lifecycle rules";
        let mut removed = counter(&mut to, "store_lifecycle_removals", help)?;
        for (kind, count) in &snapshot.removed_by_lifecycle {
            add(&mut removed, &[("kind", kind)], *count)?;
        }
        let mut repaired = counter(&mut to, "store_scrub_repairs", "Corruption found by scrubbing, by repair result")?;
        for (result, count) in [("mended", snapshot.pieces_mended), ("failed", snapshot.shards_lost)] {
            add(&mut repaired, &[("result", result)], count)?;
        }
        let help = "Failed TLS handshakes on the S3 listener";
        let mut handshakes = counter(&mut to, "store_handshakes_failed", help)?;
        add(&mut handshakes, &[], snapshot.handshakes_failed)?;
        let mut logins = counter(&mut to, "store_logins_failed", "S3 requests that failed authentication")?;
        for (reason, count) in &snapshot.logins_failed {
            add(&mut logins, &[("reason", reason)], *count)?;
        }
        let help = "Bucket notification events that were delivered (taken) or failed and will be retried (refused)";
        let mut events = counter(&mut to, "store_events", help)?;
        for (receiver, counts) in &snapshot.events {
            for (result, count) in [("taken", counts.taken), ("refused", counts.refused)] {
                add(&mut events, &[("receiver", receiver), ("result", result)], count)?;
            }
        }
        let help = "1 if events are queued because the notification target rejects them";
        let mut refuses = to.encode_descriptor("store_event_receiver_refuses", help, None, MetricType::Gauge)?;
        for (receiver, counts) in &snapshot.events {
            refuses.encode_family(&[("receiver", receiver.as_str())])?.encode_gauge(&i64::from(counts.refuses))?;
        }
        self.encode_filters(&mut to)?;
        self.encode_memory(&mut to)?;
        let mut limited = counter(&mut to, "store_rate_limited_requests", "S3 requests that a rate limit refused")?;
        for (limit, count) in self.metrics.rate_limited() {
            add(&mut limited, &[("limit", limit)], count)?;
        }
        self.encode_certificates(&mut to)?;
        let mut refused = counter(&mut to, "store_callers_refused", "Clients rejected by the private API")?;
        for (reason, count) in &snapshot.callers_refused {
            add(&mut refused, &[("reason", reason)], *count)?;
        }
        let objects = match &self.cluster {
            Some(cluster) => {
                nodes::encode(cluster, &mut to)?;
                cluster.primary_objects()
            }
            None => Some(self.objects.clone()),
        };
        let Some(objects) = objects else { return Ok(()) };
        let report = objects.store_health().into();
        redundancy::encode(&report, &mut to)?;
        pools::encode(&report, &mut to)?;
        self.encode_drives(&objects.pools(), &mut to)
    }
}

impl StoreMetrics {
    /// The memory budget of the S3 listener.
    fn encode_memory(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let memory = &self.metrics.memory;
        let read = |value: &AtomicU64| value.load(Ordering::Relaxed);
        let set = |mut gauge: MetricEncoder<'_>, value: &AtomicU64| gauge.encode_gauge(&read(value).cast_signed());
        let help = "Memory budget of the S3 listener";
        set(to.encode_descriptor("store_memory_budget_bytes", help, None, MetricType::Gauge)?, &memory.budget_bytes)?;
        let help = "Part of the memory budget that transfers can reserve";
        let reservable = to.encode_descriptor("store_memory_reservable_bytes", help, None, MetricType::Gauge)?;
        set(reservable, &memory.reservable_bytes)?;
        let help = "Memory that transfers have reserved";
        let reserved = to.encode_descriptor("store_memory_reserved_bytes", help, None, MetricType::Gauge)?;
        set(reserved, &memory.reserved_bytes)?;
        let help = "S3 requests currently waiting for memory";
        let waiting = to.encode_descriptor("store_memory_waiting_requests", help, None, MetricType::Gauge)?;
        set(waiting, &memory.waiting_requests)?;
        let help = "S3 requests that got 503 SlowDown for lack of memory";
        add(&mut counter(to, "store_memory_refusals", help)?, &[], read(&memory.refused_requests))?;
        let help = "Stalled S3 connections that were closed to serve another client";
        add(&mut counter(to, "store_stalled_connections_closed", help)?, &[], read(&memory.stalled_connections_closed))
    }

    /// The request metrics that buckets ask for.
    fn encode_filters(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let filters = self.metrics.filters.read();
        let mut requests =
            counter(to, "store_bucket_requests", "Requests that match a bucket's request metrics filter")?;
        for ((bucket, filter), count) in &filters {
            for ((operation, code), count) in &count.requests {
                let code = code.to_string();
                add(
                    &mut requests,
                    &[("bucket", bucket), ("filter", filter), ("operation", operation), ("code", &code)],
                    *count,
                )?;
            }
        }
        let mut bytes = counter(
            to,
            "store_bucket_transferred_bytes",
            "Request and response bytes that match a bucket's request metrics filter",
        )?;
        for ((bucket, filter), count) in &filters {
            for (direction, count) in [("up", count.uploaded_bytes), ("down", count.downloaded_bytes)] {
                add(&mut bytes, &[("bucket", bucket), ("filter", filter), ("direction", direction)], count)?;
            }
        }
        Ok(())
    }

    /// From when and until when the certificate of each listener is valid. A listener without one has no series.
    fn encode_certificates(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let s3 = self.certificate.as_ref().map(|certificate| ("s3", certificate.valid_millis()));
        let api = self.api.as_ref().and_then(|identity| Some(("api", identity.valid_millis()?)));
        let valid: Vec<(&str, (u64, u64))> = s3.into_iter().chain(api).collect();
        let help = "Start of the validity of the listener's certificate";
        let mut issued =
            to.encode_descriptor("store_certificate_issued_timestamp_seconds", help, None, MetricType::Gauge)?;
        for (listener, (from, _)) in &valid {
            issued.encode_family(&[("listener", *listener)])?.encode_gauge(&(*from as f64 / 1000.0))?;
        }
        let help = "Expiry time of the listener's certificate";
        let mut expiry =
            to.encode_descriptor("store_certificate_expiry_timestamp_seconds", help, None, MetricType::Gauge)?;
        for (listener, (_, until)) in &valid {
            expiry.encode_family(&[("listener", *listener)])?.encode_gauge(&(*until as f64 / 1000.0))?;
        }
        Ok(())
    }

    fn encode_drives(&self, pools: &[PoolStatus], to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let sets = pools.iter().filter(|pool| pool.state.holds_data()).flat_map(|pool| &pool.sets);
        let all: Vec<_> = sets.flat_map(|set| (set.first_drive..).zip(&set.drives)).collect();
        let drives: Vec<(String, DriveStatus, (u64, u64))> =
            all.iter().map(|(number, d)| (number.to_string(), d.health(), d.space())).collect();
        let help = "1 for the drive's current state; filled means rebuilding";
        let mut states = to.encode_descriptor("store_drive_state", help, None, MetricType::Gauge)?;
        for (drive, health, _) in &drives {
            let is_filled = health.healing.is_some_and(|healing| healing.stage == HealingStage::Filled);
            let is_offline = health.offline.is_some() && !is_filled;
            let states_held = [("online", health.offline.is_none()), ("offline", is_offline), ("filled", is_filled)];
            for (state, holds) in states_held {
                let labels = [("drive", drive.as_str()), ("state", state)];
                states.encode_family(&labels)?.encode_gauge(&i64::from(holds))?;
            }
        }
        let help = "Completed fraction of the drive's rebuild or catch-up; absent if the drive is in sync";
        let mut healed = to.encode_descriptor("store_drive_healed_ratio", help, None, MetricType::Gauge)?;
        for (drive, health, _) in &drives {
            let Some(healing) = health.healing.filter(|healing| healing.stage != HealingStage::Compared) else {
                continue;
            };
            healed
                .encode_family(&[("drive", drive.as_str())])?
                .encode_gauge(&(f64::from(healing.permille) / 1000.0))?;
        }
        let help = "Start time of the drive's last complete scrub";
        let mut scrubbed =
            to.encode_descriptor("store_drive_scrubbed_timestamp_seconds", help, None, MetricType::Gauge)?;
        for (number, drive) in all {
            let at = drive.standing().scrub.whole_millis;
            if at > 0 {
                let slot = number.to_string();
                scrubbed.encode_family(&[("drive", slot.as_str())])?.encode_gauge(&(at as f64 / 1000.0))?;
            }
        }
        let mut free =
            to.encode_descriptor("store_drive_free_bytes", "Free space on the drive", None, MetricType::Gauge)?;
        // A size of 0 means unknown, as for the drives of a node that is down. They must not look full.
        for (drive, _, (bytes, _)) in drives.iter().filter(|(_, _, (_, total))| *total > 0) {
            free.encode_family(&[("drive", drive.as_str())])?.encode_gauge(&bytes.cast_signed())?;
        }
        let help = "Estimated bytes of garbage in the commit log";
        let mut dead = to.encode_descriptor("store_log_dead_bytes", help, None, MetricType::Gauge)?;
        for (drive, health, _) in &drives {
            let bytes = health.dead_log_bytes.cast_signed();
            dead.encode_family(&[("drive", drive.as_str())])?.encode_gauge(&bytes)?;
        }
        let (help, kept) = ("Bytes of deleted versions that cannot be reclaimed yet", self.metrics.kept.sum());
        let mut staying = to.encode_descriptor("store_kept_dead_bytes", help, None, MetricType::Gauge)?;
        for (reason, bytes) in [("lock", kept.for_locks), ("reader", kept.for_readers)] {
            staying.encode_family(&[("reason", reason)])?.encode_gauge(&bytes.cast_signed())?;
        }
        let help = "Duration of each commit log fsync";
        let mut fsync = to.encode_descriptor("store_log_fsync_seconds", help, None, MetricType::Histogram)?;
        for (drive, health, _) in &drives {
            let Some(seconds) = &health.fsync_seconds else { continue };
            encode_histogram(&mut fsync.encode_family(&[("drive", drive.as_str())])?, seconds)?;
        }
        let help = "Records committed per commit log fsync";
        let mut group = to.encode_descriptor("store_group_commit_records", help, None, MetricType::Histogram)?;
        for (drive, health, _) in &drives {
            let Some(records) = &health.group_commit_records else { continue };
            encode_histogram(&mut group.encode_family(&[("drive", drive.as_str())])?, records)?;
        }
        Ok(())
    }
}

fn encode_histogram(to: &mut MetricEncoder<'_>, values: &Distribution) -> fmt::Result {
    let bounds = values.bounds.iter().copied().chain([f64::INFINITY]);
    let buckets: Vec<(f64, u64)> = bounds.zip(values.counts.iter().copied()).collect();
    to.encode_histogram::<NoLabelSet>(values.sum, values.counts.iter().sum(), &buckets, None)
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
