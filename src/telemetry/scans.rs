//! Metrics of the scans and events of external buckets, derived from the status report at each scrape.
use isthmus_report::ScanReport;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

/// Labels of an external bucket. `peer` is empty for the site's own store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ScanLabels {
    peer: String,
    bucket: String,
}

/// Adds the metrics of these buckets.
pub(super) fn add(all: &mut Registry, scans: &[ScanReport]) {
    let [started, duration] = [(); 2].map(|()| Family::<ScanLabels, Gauge<f64, AtomicU64>>::default());
    let [failing, events_up] = [(); 2].map(|()| Family::<ScanLabels, Gauge>::default());
    let events = Family::<ScanLabels, Counter>::default();
    for scan in scans {
        let labels = ScanLabels { peer: scan.peer.clone().unwrap_or_default(), bucket: scan.bucket.clone() };
        for (gauge, millis) in [(&started, scan.scanned_at), (&duration, scan.duration_millis)] {
            if let Some(millis) = millis {
                gauge.get_or_create(&labels).set(millis as f64 / 1000.0);
            }
        }
        failing.get_or_create(&labels).set(i64::from(scan.is_failing()));
        if scan.events.is_some() || scan.events_error.is_some() {
            events_up.get_or_create(&labels).set(i64::from(scan.has_events()));
            events.get_or_create(&labels).inc_by(scan.events_received);
        }
    }
    all.register("external_scan_timestamp_seconds", "When the last complete scan started", started);
    all.register("external_scan_duration_seconds", "How long the last complete scan took", duration);
    all.register("external_scan_failing", "1 if the bucket cannot be scanned, or its scan is overdue", failing);
    all.register("external_events_up", "1 unless the bucket's events are known to fail", events_up);
    all.register("external_events", "Events received from the external store", events);
}
