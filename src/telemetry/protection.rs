//! The gauges of the data that no link sends. They are absent while that is unknown, and at a site without peers.
use isthmus_report::protection::{ProtectionReport, UnsentCause};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

pub fn register(all: &mut Registry, report: &ProtectionReport) {
    if report.unknown.is_some() {
        return;
    }
    let value = |number: u64| ConstGauge::new(number.cast_signed());
    all.register("unprotected_buckets", "Buckets that no rule replicates", value(report.unprotected.len() as u64));
    all.register(
        "mass_delete_buckets",
        "Buckets with a recoverable mass delete in the last hour",
        value(report.mass_deletes.len() as u64),
    );
    if let Some(bytes) = report.unprotected.iter().map(|bucket| bucket.bytes).sum::<Option<u64>>() {
        all.register("unprotected_bytes", "Size of the versions in buckets that no rule replicates", value(bytes));
    }
    if let Some(buckets) = &report.unbounded_history {
        let help = "Replicated buckets in which noncurrent versions never expire";
        all.register("unbounded_history_buckets", help, value(buckets.len() as u64));
    }
    let unrelayed = Family::<Vec<(&'static str, String)>, Gauge>::default();
    for unsent in report.unsent.iter().filter(|unsent| unsent.cause == UnsentCause::NotRelayed) {
        unrelayed.get_or_create(&vec![("peer", unsent.peer.clone())]).inc_by(unsent.versions.cast_signed());
    }
    all.register("peer_unrelayed_versions", "Versions of third sites that the peer lacks and no site sends", unrelayed);
}
