//! The metrics on how current this site is, built at each scrape.
use isthmus_report::received::Received;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

pub fn register(all: &mut Registry, peers: &[Received], is_catching_up: Option<bool>) {
    let until = Family::<Vec<(&'static str, String)>, Gauge<f64, AtomicU64>>::default();
    for received in peers {
        if let Some(millis) = received.until {
            until.get_or_create(&vec![("peer", received.peer.clone())]).set(millis as f64 / 1000.0);
        }
    }
    all.register("peer_received_until_timestamp_seconds", "Until when this site has the peer's writes", until);
    if let Some(is_catching_up) = is_catching_up {
        let flag = ConstGauge::new(i64::from(is_catching_up));
        all.register("site_catching_up", "Whether the health URLs fail because the site is behind", flag);
    }
}
