//! Metric of spans that were exported or dropped, read at each scrape. It exists only if traces are exported.
//! Registered by the roles.
use super::metrics::{add, counter};
use super::trace::SpanCounts;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use std::fmt;
use std::sync::Arc;

/// Source of the metric `trace_spans`.
#[derive(Debug)]
pub struct SpanMetrics(pub Arc<SpanCounts>);

impl Collector for SpanMetrics {
    fn encode(&self, mut to: DescriptorEncoder) -> fmt::Result {
        let help = "Finished spans, by whether they were exported or dropped";
        let mut spans = counter(&mut to, "trace_spans", help)?;
        for (result, count) in [("exported", self.0.exported()), ("dropped", self.0.dropped())] {
            add(&mut spans, &[("result", result)], count)?;
        }
        Ok(())
    }
}
