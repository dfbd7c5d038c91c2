//! The metrics of each team, built at each scrape. The label is `team`, because Prometheus sets `namespace` itself.
use isthmus_report::teams::{TeamUsage, TeamsReport};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

type Gauges = Family<Vec<(&'static str, String)>, Gauge<f64, AtomicU64>>;

pub fn register(all: &mut Registry, report: &TeamsReport) {
    let mut gauges = |name: &str, help: &str, value: fn(&TeamUsage) -> Option<f64>| {
        let family = Gauges::default();
        for usage in &report.namespaces {
            if let Some(value) = value(usage) {
                family
                    .get_or_create(&vec![("team", label(&usage.namespace)), ("class", label(&usage.class))])
                    .set(value);
            }
        }
        all.register(name, help, family);
    };
    gauges("team_buckets", "Buckets of the team, including retained ones", |it| Some(it.buckets as f64));
    gauges("team_used_bytes", "Size of the team's buckets", |it| Some(it.used_bytes as f64));
    gauges("team_allocated_bytes", "Sum of the quotas of the team's buckets", |it| Some(it.allocated_bytes as f64));
    gauges("team_quota_bytes", "Limit for the sum of the quotas", |it| it.quota_bytes.map(|bytes| bytes as f64));
    gauges("team_lag_seconds", "Worst replication lag of the team's buckets", |it| it.lag_seconds);
    gauges("team_unreplicated_buckets", "Buckets whose replication is not healthy", |it| {
        Some(it.unreplicated_buckets as f64)
    });
    let unready = Gauges::default();
    for (namespace, count) in report.unready() {
        unready.get_or_create(&vec![("team", label(namespace))]).set(count as f64);
    }
    all.register("team_resources_not_ready", "Buckets and BucketAccesses that have not taken effect", unready);
}

/// The encoder does not escape labels, and a misnamed directory must not spoil the whole scrape.
fn label(name: &str) -> String {
    name.replace(['"', '\\', '\n'], "_")
}
