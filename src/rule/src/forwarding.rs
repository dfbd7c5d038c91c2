//! Chooses the default of a rule's `forward`. An off-site copy should hold the whole bucket, whichever site wrote it, whereas
//! sites that send to each other need no relay. Pure.
use super::index::Index;
use super::{Rule, RuleSet};
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// Keeps `forward: Own` in a rule that was active with that value. Earlier releases stored that default, and an upgrade must not
/// begin to send other sites' data. `last` is the active version of the resource `json`.
pub(super) fn inherit(json: &mut Json, last: &Json) {
    if json["spec"].get("forward").is_none() && last["spec"]["forward"] == "Own" {
        json["spec"]["forward"] = "Own".into();
    }
}

/// Applies the default to the rules with the given names. `sharing` returns the peers that site replication lets write to a
/// rule's bucket, whose grants are not in the set.
pub(super) fn apply_default(set: &mut RuleSet, names: &BTreeSet<String>, sharing: impl Fn(&Rule) -> Vec<String>) {
    let index = Index::of(set);
    for name in names {
        let Some(rule) = set.rules.get(name) else { continue };
        let granted = set.peers.values().filter(|peer| index.grant(peer, &rule.bucket).is_some());
        let writers = granted.map(|peer| peer.name.clone()).chain(sharing(rule)).collect();
        if forwards_all(rule, set, &writers) {
            set.rules.entry(name.clone()).and_modify(|rule| rule.forward_all = true);
        }
    }
}

/// Whether a rule forwards by default. `writers` are the peers that may write to its bucket.
fn forwards_all(rule: &Rule, set: &RuleSet, writers: &BTreeSet<String>) -> bool {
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
