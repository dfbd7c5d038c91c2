//! Computes the status of a SiteReplication resource, without I/O.
use super::condition::{ConditionDraft, consistent, first_failing, verdict};
use super::kstatus::conditions;
use super::rule::replicating;
use super::stalled::stalled;
use super::team::bounded;
use super::view::View;
use isthmus_report::consistency::summary;
use isthmus_report::site_replication::{Allowed, MemberReport, SiteReplicationReport};
use isthmus_rule::resource::site_replication::{SitePeerStatus, SiteReplicationStatus};
use isthmus_rule::site_replication::{SiteGroup, is_generated};
use isthmus_rule::watch_kube::Object;

/// Returns the status of a resource whose active version is among `groups`. It is Ready once every peer has agreed, both
/// directions were read back, and no link is stalled.
pub(crate) fn status(
    view: &View<'_>,
    object: &Object,
    groups: &[SiteGroup],
    report: &SiteReplicationReport,
) -> SiteReplicationStatus {
    let spec = groups.iter().find(|group| group.name == object.name).map(|group| &group.spec);
    let names = Vec::from_iter(spec.iter().flat_map(|spec| &spec.peers).map(|peer| &peer.name));
    let mut states = Vec::from_iter(names.iter().map(|name| peer_ready_condition(view, report.member(name))));
    // A message may name many links, and the API server limits its size.
    states.iter_mut().for_each(|state| state.message = bounded(&state.message));
    let resource = format!("{}/{}", object.kind, object.name);
    let recovers = spec.is_some_and(|spec| spec.recovery_window.is_some());
    let orders = spec.is_some_and(|spec| spec.template.ordering.is_some());
    let other = view.report.problems.conditions.iter().find(|condition| condition.resource == resource);
    let mut all = Vec::from(view.validity(object));
    all.push(first_failing(&all).or_else(|| first_failing(&states)).unwrap_or_else(|| match other {
        Some(problem) => verdict("Ready", "False", problem.code().word(), &problem.message),
        None if names.is_empty() && recovers => verdict("Ready", "True", "RecoveryWindow", ""),
        None if names.is_empty() && orders => verdict("Ready", "True", "Ordering", ""),
        None if names.is_empty() => verdict("Ready", "False", "NoPeers", "spec.peers is empty"),
        None => verdict("Ready", "True", "Replicating", ""),
    }));
    let agreed = Vec::from_iter(names.iter().filter_map(|name| report.member(name)).map(MemberReport::agreed));
    let has_window = recovers || spec.is_some_and(|spec| spec.history_window.is_some());
    all.push(history_bounded(has_window, view.report.external_store.is_some(), &agreed));
    let replicas = view.report.consistency.iter().filter(|it| is_generated(&it.rule) && names.contains(&&it.peer));
    all.extend(summary(replicas).map(consistent));
    let peers_ready = format!("{}/{}", states.iter().filter(|state| state.is_true()).count(), states.len());
    let peers = names.into_iter().zip(states).map(|(name, state)| SitePeerStatus {
        name: name.clone(),
        reason: state.reason,
        message: state.message,
    });
    let observed_generation = i64::try_from(object.generation).ok();
    let conditions = conditions(all, object, view.now);
    SiteReplicationStatus { observed_generation, conditions, peers_ready, peers: peers.collect() }
}

/// Says whether a window expires old versions. `agreed` has the terms with each peer.
fn history_bounded(has_window: bool, is_external: bool, agreed: &[Allowed]) -> ConditionDraft {
    let only_receives = agreed.iter().any(|it| it.receives) && !agreed.iter().any(|it| it.sends && it.receives);
    let unbounded = |message: &str| verdict("HistoryBounded", "False", "NoHistoryWindow", message);
    if has_window {
        verdict("HistoryBounded", "True", "HistoryWindow", "")
    } else if is_external {
        unbounded("an external store has no recovery window, so only its own lifecycle rules expire old versions")
    } else if only_receives {
        unbounded("the default recovery window has no time limit at a site that only receives")
    } else {
        verdict("HistoryBounded", "True", "DefaultWindow", "")
    }
}

fn peer_ready_condition(view: &View<'_>, member: Option<&MemberReport>) -> ConditionDraft {
    let Some(member) = member else {
        return verdict("Ready", "Unknown", "NotActive", "the peer is not an active member");
    };
    if let Some(problem) = member.conditions().first() {
        return verdict("Ready", "False", problem.code().word(), &problem.message);
    }
    let links =
        Vec::from_iter(view.report.links.iter().filter(|link| link.peer == member.peer && is_generated(&link.rule)));
    replicating(&[stalled(&links, view.report)], false, &links)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_window_bounds_neither_a_backup_nor_an_external_store() {
        let two_way = Allowed { sends: true, receives: true, ..Allowed::default() };
        assert!(history_bounded(false, false, &[two_way]).is_true());
        assert!(!history_bounded(false, true, &[two_way]).is_true());
        assert!(!history_bounded(false, false, &[Allowed { sends: false, ..two_way }]).is_true());
    }
}
