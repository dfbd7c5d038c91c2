//! The gauge that says whether each link's replica is consistent, built at each scrape.
use crate::compact::NAMED_MAX;
use isthmus_report::consistency::{Consistency, ReplicaState};
use isthmus_report::labels::OTHERS;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

pub(crate) fn register(all: &mut Registry, replicas: &[Consistency], is_compact: bool) {
    let links = Family::<Vec<(&'static str, String)>, Gauge>::default();
    let mut named = 0;
    for it in replicas {
        let is_troubled = it.blocker.is_some() || it.state == ReplicaState::Skipped;
        named += usize::from(is_troubled);
        let is_named = !is_compact || is_troubled && named <= NAMED_MAX;
        let (rule, bucket) = if is_named { (&*it.rule, &*it.bucket) } else { (OTHERS, OTHERS) };
        let is_waiting = it.state == ReplicaState::Consistent && it.blocker.is_some();
        let state = if is_waiting { "Waiting".to_owned() } else { it.state.word() };
        let labels = [("rule", rule), ("bucket", bucket), ("peer", it.peer.as_str()), ("state", state.as_str())];
        links.get_or_create(&labels.map(|(name, value)| (name, value.to_owned())).to_vec()).inc();
    }
    all.register("link_consistency", "Links whose replica is in this state", links);
}
