//! The gauges of what recovery windows keep. They are absent while that is unknown, and at a site without a window.
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;
use storage_object::recovery::Recoverable;

pub fn register(all: &mut Registry, buckets: &[Recoverable]) {
    if buckets.is_empty() {
        return;
    }
    let sum = |of: fn(&Recoverable) -> u64| ConstGauge::new(buckets.iter().map(of).sum::<u64>().cast_signed());
    all.register("recoverable_bytes", "Size of the deleted versions that can be restored", sum(|it| it.bytes));
    all.register("recoverable_versions", "Deleted versions that can be restored", sum(|it| it.versions));
    let ratios = Family::<Vec<(&'static str, String)>, Gauge<f64, AtomicU64>>::default();
    for it in buckets {
        let limits = [(it.bytes, it.limit_bytes), (it.versions, it.limit_versions)].into_iter();
        if let Some(ratio) = limits.filter_map(|(used, limit)| Some(used as f64 / limit? as f64)).reduce(f64::max) {
            ratios.get_or_create(&vec![("bucket", it.bucket.clone())]).set(ratio);
        }
    }
    all.register("bucket_recoverable_used_ratio", "Used fraction of the bucket's limit for recoverable data", ratios);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_totals_cover_all_buckets_and_the_ratio_follows_the_closer_limit() {
        let free = Recoverable { bucket: "free".into(), versions: 1, bytes: 30, ..Default::default() };
        let limited =
            Recoverable { bucket: "team".into(), limit_bytes: Some(40), limit_versions: Some(2), ..free.clone() };
        let (mut all, mut text) = (Registry::default(), String::new());
        register(&mut all, &[free, limited]);
        prometheus_client::encoding::text::encode(&mut text, &all).unwrap();
        assert_eq!(
            Vec::from_iter(text.lines().filter(|line| !line.starts_with('#'))),
            ["recoverable_bytes 60", "recoverable_versions 2", "bucket_recoverable_used_ratio{bucket=\"team\"} 0.75"]
        );
    }
}
