//! The metric of connections and frames that the peer listener rejected, read at each scrape. Every reason has a series
//! from the start, at 0. Registered by `process/replication.rs`.
use super::samples::Samples;
use isthmus_peer::server::{Counters, Refusal};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use std::fmt;
use std::sync::Arc;

/// Source of the metric `peer_listener_refused`.
#[derive(Debug)]
pub struct PeerListenerMetrics(pub Arc<Counters>);

impl Collector for PeerListenerMetrics {
    fn encode(&self, to: DescriptorEncoder) -> fmt::Result {
        let mut all = Samples::default();
        for why in Refusal::ALL {
            all.set("peer_listener_refused", &[why.label()], self.0.refused(why));
        }
        all.encode(to)
    }
}
