//! Hidden methods that were released. The product uses the functions that they call.
use crate::link_records::LagSample;
use crate::metrics::{Metrics, collect_store, encode_with, link_lags, recorded_links, show_idle_link};
use crate::samples::Samples;
use isthmus_peer::client::meter::Totals;
use isthmus_report::labels::LinkLabels;
use isthmus_report::site_replication::SiteReplicationReport;
use isthmus_report::transport::TransportReport;
use isthmus_report::{LinkReport, SiteSnapshot};
use prometheus_client::collector::Collector;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

#[deprecated(note = "internal to isthmus")]
impl Metrics {
    pub fn show_idle_link(&self, labels: &LinkLabels, report: &LinkReport, confirmed_at: &Arc<AtomicU64>) {
        show_idle_link(self, labels, report, confirmed_at);
    }

    pub fn recorded_links(&self) -> usize {
        recorded_links(self)
    }

    pub fn lags(&self) -> Vec<(Arc<LinkLabels>, LagSample)> {
        link_lags(self)
    }

    pub fn encode_with(
        &self,
        snapshot: &SiteSnapshot,
        transports: &[(TransportReport, Totals)],
        members: &SiteReplicationReport,
        more: impl FnOnce(&mut Samples),
    ) -> String {
        encode_with(self, snapshot, transports, members, more)
    }

    pub fn collect_store(&mut self, store: impl Collector) {
        collect_store(self, store);
    }
}
