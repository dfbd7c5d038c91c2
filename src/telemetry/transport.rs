//! The metrics of the connections to peer sites, built at each scrape. A peer that is down has none.
use isthmus_peer::client::meter::Totals;
use isthmus_report::transport::TransportReport;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

type Labels = Vec<(&'static str, String)>;

pub(super) fn register(all: &mut Registry, peers: &[(TransportReport, Totals)]) {
    let [connections, backlog, limit]: [Family<Labels, Gauge<f64, AtomicU64>>; 3] = Default::default();
    let [sent, received, packets, retransmitted, saved]: [Family<Labels, Counter>; 5] = Default::default();
    for (report, totals) in peers {
        let mut labels = vec![("peer", report.peer.clone())];
        connections.get_or_create(&labels).set(report.connections as f64);
        sent.get_or_create(&labels).inc_by(totals.sent_bytes);
        received.get_or_create(&labels).inc_by(totals.received_bytes);
        saved.get_or_create(&labels).inc_by(totals.compression_saved_bytes);
        if totals.packets > 0 {
            packets.get_or_create(&labels).inc_by(totals.packets);
            retransmitted.get_or_create(&labels).inc_by(totals.retransmitted_packets);
        }
        if let Some(seconds) = report.backlog_seconds {
            backlog.get_or_create(&labels).set(seconds);
        }
        labels.push(("limit", report.limit.describe().0.into()));
        limit.get_or_create(&labels).set(1.0);
    }
    all.register("peer_connections", "Open connections to the peer", connections);
    all.register("peer_backlog_left_seconds", "Time to send the backlog at the current rate", backlog);
    all.register("peer_limited_by", "What limits replication to the peer", limit);
    all.register("peer_sent_bytes", "Bytes sent on the connections to the peer", sent);
    all.register("peer_received_bytes", "Bytes received on the connections to the peer", received);
    all.register("peer_sent_packets", "TCP packets with data sent to the peer", packets);
    all.register("peer_retransmitted_packets", "TCP packets retransmitted to the peer", retransmitted);
    all.register("peer_compression_saved_bytes", "Bytes that compression kept off the network", saved);
}
