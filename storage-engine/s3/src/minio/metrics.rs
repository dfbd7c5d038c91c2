//! Renders the store's state under the names of MinIO's version 2 metrics. A value that is not known is left out.
use super::availability::Availability;
use super::health::{self, HealthCheck};
use crate::operation_names;
use std::sync::atomic::Ordering::Relaxed;
use storage_object::cluster::NodeRole;
use storage_object::pools::PoolState;
use storage_object::{BucketUsage, Objects};

/// Renders `/minio/v2/metrics/cluster`.
pub async fn cluster(objects: &Objects) -> String {
    let health = objects.health().await;
    let mut page = Page::new(objects);
    add_capacity(&mut page, objects);
    if health.usage_error.is_none() {
        let versions = health.buckets.iter().map(|bucket| bucket.objects).sum();
        let bytes = health.buckets.iter().map(|bucket| bucket.bytes).sum();
        page.gauge("cluster_bucket_total", "Buckets", health.buckets.len() as u64);
        page.gauge("cluster_usage_total_bytes", "Size of all versions", bytes);
        page.gauge("cluster_usage_object_total", "Objects, counting each version", versions);
        page.gauge("cluster_usage_version_total", "Versions, without delete markers", versions);
    }
    add_health(&mut page, objects);
    add_requests(&mut page, objects);
    page.text
}

/// Renders `/minio/v2/metrics/bucket`.
pub async fn buckets(objects: &Objects) -> String {
    let buckets = objects.health().await.buckets;
    let mut page = Page::new(objects);
    let mut add = |name: &str, help: &str, value: fn(&BucketUsage) -> Option<u64>| {
        let series = buckets.iter().filter_map(|usage| Some((format!("bucket={:?},", usage.bucket), value(usage)?)));
        page.family("gauge", name, help, series);
    };
    add("bucket_usage_total_bytes", "Size of all versions", |usage| Some(usage.bytes));
    add("bucket_usage_object_total", "Objects, counting each version", |usage| Some(usage.objects));
    add("bucket_usage_version_total", "Versions, without delete markers", |usage| Some(usage.objects));
    add("bucket_quota_total_bytes", "Quota", |usage| usage.quota.bytes);
    page.text
}

fn add_capacity(page: &mut Page, objects: &Objects) {
    let (mut raw_total, mut raw_free, mut usable_total, mut usable_free) = (0, 0, 0, 0);
    for pool in objects.pools.statuses().iter().filter(|pool| pool.state.holds_data()) {
        for set in &pool.sets {
            let online = set.drives.iter().filter(|drive| drive.health().offline.is_none()).map(|drive| drive.space());
            let (free, total) = online.fold((0, 0), |sum, space| (sum.0 + space.0, sum.1 + space.1));
            let usable = |raw: u64| raw / set.drives.len().max(1) as u64 * set.quorum.k as u64;
            raw_total += total;
            raw_free += free;
            if pool.state == PoolState::Active {
                usable_total += usable(total);
                usable_free += usable(free);
            }
        }
    }
    page.gauge("cluster_capacity_raw_total_bytes", "Size of the online drives", raw_total);
    page.gauge("cluster_capacity_raw_free_bytes", "Free space of the online drives", raw_free);
    page.gauge("cluster_capacity_usable_total_bytes", "Size of the online drives without parity", usable_total);
    page.gauge("cluster_capacity_usable_free_bytes", "Free space of the online drives without parity", usable_free);
}

fn add_health(page: &mut Page, objects: &Objects) {
    let sets = Availability::of_sets(objects);
    let status = |sets: &[Availability]| usize::from(health::problem(objects, sets, HealthCheck::Write).is_none());
    let total: usize = sets.iter().map(|set| set.total).sum();
    let online: usize = sets.iter().map(|set| set.online).sum();
    let write_quorum = sets.iter().map(|set| set.needed_to_write).max().unwrap_or_default();
    let mut nodes = objects.cluster.cluster_report().map(|report| report.nodes).unwrap_or_default();
    nodes.retain(|node| node.role != NodeRole::Removed);
    let nodes_down = nodes.iter().filter(|node| matches!(node.role, NodeRole::Down | NodeRole::Refused)).count();
    for (name, help, value) in [
        ("drive_total", "Drives", total),
        ("drive_online_total", "Online drives", online),
        ("drive_offline_total", "Drives that are offline or being rebuilt", total - online),
        ("nodes_online_total", "Online nodes", nodes.len().max(1) - nodes_down),
        ("nodes_offline_total", "Offline nodes", nodes_down),
        ("write_quorum", "Drives that a write needs", write_quorum),
        ("health_status", "Whether the store accepts writes", status(&sets)),
    ] {
        page.gauge(&format!("cluster_{name}"), help, value as u64);
    }
    let mut by_set = |name: &str, help: &str, value: &dyn Fn(&Availability) -> usize| {
        let series = sets.iter().map(|set| (format!(r#"pool="{}",set="{}","#, set.pool, set.set), value(set) as u64));
        page.family("gauge", &format!("cluster_health_erasure_set_{name}"), help, series);
    };
    by_set("online_drives", "Online drives", &|set| set.online);
    by_set("healing_drives", "Drives that are being rebuilt", &|set| set.rebuilding);
    by_set("read_quorum", "Drives that a read needs", &|set| set.needed_to_read);
    by_set("write_quorum", "Drives that a write needs", &|set| set.needed_to_write);
    by_set("status", "Whether the set accepts writes", &|set| status(&[*set]));
}

fn add_requests(page: &mut Page, objects: &Objects) {
    let metrics = objects.metrics();
    let counts = metrics.snapshot();
    for (name, help, statuses) in [
        ("s3_requests_total", "S3 requests", 0..600_u16),
        ("s3_requests_errors_total", "S3 requests that failed", 400..600),
        ("s3_requests_4xx_errors_total", "S3 requests with a 4xx status", 400..500),
        ("s3_requests_5xx_errors_total", "S3 requests with a 5xx status", 500..600),
    ] {
        // The same counters also hold the requests of the private API.
        let series = operation_names().chain(["PostObject", "none"]).filter_map(|operation| {
            let count: u64 = counts.requests.get(operation)?.range(statuses.clone()).map(|(_, count)| count).sum();
            Some((format!("api={:?},", api(operation)), count))
        });
        page.family("counter", name, help, series);
    }
    let rejected: u64 = counts.logins_failed.values().sum();
    let sent: u64 = counts.events.values().map(|target| target.taken).sum();
    let refused: u64 = counts.events.values().map(|target| target.refused).sum();
    for (name, help, value) in [
        ("s3_requests_rejected_auth_total", "Requests that failed to authenticate", rejected),
        ("s3_traffic_received_bytes", "Declared size of successful requests", metrics.received_bytes.load(Relaxed)),
        ("s3_traffic_sent_bytes", "Declared size of successful responses", metrics.sent_bytes.load(Relaxed)),
        ("notify_events_sent_total", "Events that targets accepted", sent),
        ("notify_events_errors_total", "Failed deliveries of events", refused),
    ] {
        page.family("counter", name, help, [(String::new(), value)]);
    }
}

/// Returns MinIO's name for an S3 operation.
fn api(operation: &str) -> String {
    let name = match operation {
        "CreateBucket" => "putbucket",
        "CreateMultipartUpload" => "newmultipartupload",
        "DeleteObjects" => "deletemultipleobjects",
        "GetObjectLockConfiguration" => "getbucketobjectlockconfig",
        "ListObjects" => "listobjectsv1",
        "ListParts" => "listobjectparts",
        "PostObject" => "postpolicybucket",
        "PutObjectLockConfiguration" => "putbucketobjectlockconfig",
        "UploadPart" => "putobjectpart",
        "UploadPartCopy" => "copyobjectpart",
        other => other.trim_end_matches("Configuration"),
    };
    name.to_ascii_lowercase()
}

/// Metrics in Prometheus's text format.
struct Page {
    /// The `server` label of every series: the name of the node, or of the site if it has only one.
    server: String,
    text: String,
}

impl Page {
    fn new(objects: &Objects) -> Page {
        let server =
            objects.cluster.cluster_report().map_or_else(|| objects.origin().to_string(), |report| report.reporter);
        Page { server, text: String::new() }
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.family("gauge", name, help, [(String::new(), value)]);
    }

    /// Adds a metric. Each series is given as its labels, each followed by a comma, and its value.
    fn family(&mut self, kind: &str, name: &str, help: &str, series: impl IntoIterator<Item = (String, u64)>) {
        self.text += &format!("# HELP minio_{name} {help}\n# TYPE minio_{name} {kind}\n");
        for (labels, value) in series {
            self.text += &format!("minio_{name}{{{labels}server={:?}}} {value}\n", self.server);
        }
    }
}
