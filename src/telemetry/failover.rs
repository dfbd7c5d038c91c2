//! The metrics of failover groups, built at each scrape. A site without a group has none.
use isthmus_report::failover::{GroupReport, Role};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

type Gauges = Family<Vec<(&'static str, String)>, Gauge<f64, AtomicU64>>;

pub fn register(all: &mut Registry, groups: &[GroupReport]) {
    let [roles, term, problems, missing, members, received]: [Gauges; 6] = Default::default();
    for report in groups {
        let group = || ("group", report.group.clone());
        for role in Role::ALL {
            roles.get_or_create(&vec![group(), ("role", role.name().into())]).set(f64::from(role == report.role));
        }
        term.get_or_create(&vec![group()]).set(report.term as f64);
        problems.get_or_create(&vec![group()]).set(report.problems.len() as f64);
        for peer in report.peers.iter().filter(|_| report.active_site.is_some()) {
            let role = if report.active_site.as_ref() == Some(peer) { Role::Active } else { Role::Standby };
            let labels = vec![group(), ("peer", peer.clone()), ("role", role.name().into())];
            members.get_or_create(&labels).set(f64::from(report.is_usable(peer)));
        }
        if let Some(millis) = report.received_until {
            received.get_or_create(&vec![group()]).set(millis as f64 / 1000.0);
        }
        for outage in report.outages.iter().filter(|outage| outage.returned_at.is_none()) {
            if let Some(millis) = outage.missing_since {
                missing.get_or_create(&vec![group(), ("peer", outage.site.clone())]).set(millis as f64 / 1000.0);
            }
        }
    }
    all.register("failover_role", "1 for this site's role in the group", roles);
    all.register("failover_member_up", "1 if the member answers and its store can write", members);
    all.register("failover_received_until_timestamp_seconds", "Until when a standby has all writes", received);
    all.register("failover_term", "The group's term", term);
    all.register("failover_problems", "Problems of the group that need an operator", problems);
    all.register("failover_missing_since_timestamp_seconds", "From when a lost site's writes may be missing", missing);
}
