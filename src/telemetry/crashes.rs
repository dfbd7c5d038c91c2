//! The metric that reports a recent crash of this process. Every role registers it.
use isthmus_support::crash;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::fmt;

/// Source of the metric `process_crashed`.
#[derive(Debug)]
pub struct CrashMetrics;

impl Collector for CrashMetrics {
    fn encode(&self, mut to: DescriptorEncoder) -> fmt::Result {
        let help = "1 for an hour after a failed task has ended the process";
        let mut gauge = to.encode_descriptor("process_crashed", help, None, MetricType::Gauge)?;
        gauge.encode_gauge(&i64::from(crash::recent().is_some()))
    }
}
