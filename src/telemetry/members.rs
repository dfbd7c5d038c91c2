//! The metrics of site replication, built at each scrape. A lag that is unknown has no series.
use isthmus_report::site_replication::{MemberState, SiteReplicationReport};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

type Gauges = Family<Vec<(&'static str, String)>, Gauge<f64, AtomicU64>>;

pub(super) fn register(all: &mut Registry, report: &SiteReplicationReport) {
    let [ready, settings, accounts, buckets]: [Gauges; 4] = Default::default();
    for member in &report.members {
        let peer = ("peer", member.peer.clone());
        let is_ready = Some(f64::from(member.state == MemberState::Ready));
        let values =
            [(&ready, is_ready), (&settings, member.settings_lag_seconds), (&accounts, member.accounts_lag_seconds)];
        for (family, value) in values {
            if let Some(value) = value {
                family.get_or_create(&vec![peer.clone()]).set(value);
            }
        }
        for (state, count) in [
            ("shared", member.shared.len()),
            ("pending", member.pending.len()),
            ("conflict", member.conflicts.len()),
            ("skipped", member.skipped.len()),
        ] {
            buckets.get_or_create(&vec![peer.clone(), ("state", state.into())]).set(count as f64);
        }
    }
    all.register("member_ready", "1 if both sites consent and exchange their buckets", ready);
    all.register("member_settings_lag_seconds", "Age of the oldest unconfirmed bucket or setting", settings);
    all.register("member_accounts_lag_seconds", "How long the accounts may have differed", accounts);
    all.register("member_buckets", "Buckets that are selected for the peer, by state", buckets);
}
