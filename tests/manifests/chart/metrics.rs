//! Tests the chart's value for compact metrics.
use super::template;

#[test]
#[ignore = "needs Helm"]
fn the_replicator_gets_compact_metrics_only_on_request() {
    let rendered = |values| template("storage", &["crds: {install: false}", values]).expect("valid values");
    // An image of an earlier release refuses the key.
    assert!(!rendered("{}").contains("compact_metrics"));
    assert!(rendered("monitoring: {compactMetrics: true}").contains("\n    compact_metrics: true\n"));
}
