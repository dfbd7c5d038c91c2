//! The metric of connections and frames that the peer listener rejected, read at each scrape. Every reason has a series
//! from the start, at 0. Registered by `role/replication.rs`.
use super::metrics::{add, counter};
use isthmus_peer::server::{Counters, Refusal};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use std::fmt;
use std::sync::Arc;

/// Source of the metric `peer_listener_refused`.
#[derive(Debug)]
pub struct PeerListenerMetrics(pub Arc<Counters>);

impl Collector for PeerListenerMetrics {
    fn encode(&self, mut to: DescriptorEncoder) -> fmt::Result {
        let help = "Connections and frames rejected by the peer listener";
        let mut refused = counter(&mut to, "peer_listener_refused", help)?;
        for why in Refusal::ALL {
            add(&mut refused, &[("reason", why.label())], self.0.refused(why))?;
        }
        Ok(())
    }
}
