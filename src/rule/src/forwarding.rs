//! Chooses the default of a rule's `forward`. An off-site copy should hold the whole bucket, whichever site wrote it, whereas
//! sites that send to each other need no relay. Pure.
use super::index::Index;
use super::site_replication::members;
use super::{Resources, Rule};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// Keeps `forward: Own` in a rule that was active with that value. Earlier releases stored that default, and an upgrade must not
/// begin to send other sites' data. `last` is the active version of the resource `json`.
pub(super) fn inherit(json: &mut Json, last: &Json) {
    if json["spec"].get("forward").is_none() && last["spec"]["forward"] == "Own" {
        json["spec"]["forward"] = "Own".into();
    }
}

/// Decides what the rules that omit `forward` send, which depends on who else writes to their buckets.
pub(super) fn apply_default(set: &mut Resources) {
    let index = Index::of(set);
    let members = BTreeMap::from_iter(set.sites.keys().map(|site| (site, members(set, site))));

    let decide = |rule: &Rule| {
        let granted = set.peers.values().filter(|peer| index.grant(peer, &rule.bucket).is_some());
        // The grants of site replication are derived later, so the Peers do not have them yet.
        let sharing = members.get(&rule.site).into_iter().flatten().filter(|it| it.grant(&rule.bucket, None).is_some());
        let writers = granted.map(|peer| peer.name.clone()).chain(sharing.map(|member| member.peer.clone())).collect();
        forwards_all(rule, set, &writers)
    };
    let decisions = Vec::from_iter(set.rules.values().filter(|rule| rule.awaits_default_forward).map(decide));

    let undecided = set.rules.values_mut().filter(|rule| rule.awaits_default_forward);
    for (rule, forward_all) in undecided.zip(decisions) {
        rule.forward_all = forward_all;
        rule.awaits_default_forward = false;
    }
}

/// Whether a rule forwards by default. `writers` are the peers that may write to its bucket.
fn forwards_all(rule: &Rule, set: &Resources, writers: &BTreeSet<String>) -> bool {
    if rule.active_active || rule.is_import() {
        return false;
    }
    let peers = || rule.destinations.iter().map(|to| &to.peer);
    // A site that writes back is part of a mesh, and its grant would refuse what the other writers send there themselves.
    let feeds_mesh = writers.len() > 1 && peers().any(|peer| writers.contains(peer));
    let has_target = peers().any(|peer| set.foreign.contains_key(peer));
    let has_archive = !writers.is_empty() && peers().any(|peer| !writers.contains(peer));
    !feeds_mesh && (has_target || has_archive)
}
