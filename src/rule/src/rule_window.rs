//! Gives the written rules that have a `recoveryWindow` what a generated rule gets from a window: commit order, and permanent
//! deletes wherever they can be undone. The changes exist only in memory. Pure.
use crate::site_replication::ordering::Choices;
use crate::{Destination, Grant, Resources, Rule};
use isthmus_report::consistency::WindowState;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::shared_buckets::Windows;

/// What a site says about one of its buckets to a peer that may write to it. It travels as JSON, so no name may change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    pub has_window: bool,
    /// Whether the peer's grant allows permanent deletes.
    pub accepts_deletes: bool,
}

/// What a peer has last said about the buckets that rules send to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    /// The protection of each bucket by its name at the peer.
    pub buckets: BTreeMap<String, Protection>,
    /// Whether the peer can publish changes in batches.
    pub publishes: bool,
}

/// The effect of the recovery windows on one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkWindow {
    pub state: WindowState,
    /// Whether permanent deletes must wait, because only the window asks for them and the peer has not agreed.
    pub withholds_deletes: bool,
}

/// The result of [`apply`].
#[derive(Debug, Default)]
pub struct Applied {
    /// The effect on each link, by the rule's UID and the name of the Peer.
    pub links: BTreeMap<(String, String), LinkWindow>,
    /// The buckets to ask each Peer about.
    pub questions: BTreeMap<String, BTreeSet<String>>,
}

/// Changes the rules of the Site named `site`, and the grants of their two-way peers. `answers` are by the Peer's name.
///
/// A peer that has not answered is assumed to agree, which spares the links a comparison after every restart. Its permanent
/// deletes are withheld meanwhile.
pub fn apply(set: &mut Resources, site: &str, windows: &Windows, answers: &BTreeMap<String, Answer>) -> Applied {
    let orderings = Choices::of(&set.site_groups(site));
    let mut applied = Applied::default();
    let follows_window = |rule: &&Rule| rule.recovery_window.is_some() && rule.site == site && !rule.is_import();
    for mut rule in Vec::from_iter(set.rules.values().filter(follows_window).cloned()) {
        let has_window = windows.recovery_days(&rule.bucket, None).is_some();
        let state_of = |to: &Destination| if has_window { state(to, set, answers) } else { WindowState::NoWindow };
        let states = Vec::from_iter(rule.destinations.iter().map(state_of));

        for (to, &state) in rule.destinations.iter().zip(&states) {
            let withholds_deletes = !rule.replicate.version_deletes && state != WindowState::Recoverable;
            applied.links.insert((rule.uid.clone(), to.peer.clone()), LinkWindow { state, withholds_deletes });
            if has_window && set.peers.contains_key(&to.peer) {
                applied.questions.entry(to.peer.clone()).or_default().insert(to.bucket.clone());
            }
        }
        if !has_window {
            continue;
        }

        let all_can_undo = states.iter().all(|it| matches!(it, WindowState::Recoverable | WindowState::Unknown));
        rule.replicate.version_deletes |= rule.replicate.delete_markers && all_can_undo;

        // Without batches each version takes a round trip, and a large object would make synchronous writes time out.
        let publishes =
            |to: &Destination| set.peers.contains_key(&to.peer) && answers.get(&to.peer).is_none_or(|it| it.publishes);
        let suits_order = rule.synchronous.is_none() && rule.destinations.iter().all(publishes);
        rule.commit_order |= rule.order_with_window.or(orderings.orders(&rule.bucket, None)).unwrap_or(suits_order);

        if rule.active_active {
            accept_deletes(set, &rule);
        }
        set.rules.insert(rule.name.clone(), rule);
    }
    applied
}

/// Says whether a destination can undo the permanent deletes that it is sent.
fn state(to: &Destination, set: &Resources, answers: &BTreeMap<String, Answer>) -> WindowState {
    if !set.peers.contains_key(&to.peer) {
        return WindowState::ExternalTarget;
    }
    let Some(answer) = answers.get(&to.peer) else { return WindowState::Unknown };
    match answer.buckets.get(&to.bucket) {
        None => WindowState::Unknown,
        Some(Protection { has_window: false, .. }) => WindowState::NoWindowAtPeer,
        Some(Protection { accepts_deletes: false, .. }) => WindowState::DeletesNotGranted,
        Some(_) => WindowState::Recoverable,
    }
}

/// Widens the grants with which the destinations of a two-way rule write to its bucket. Their other limits stay.
fn accept_deletes(set: &mut Resources, rule: &Rule) {
    for to in &rule.destinations {
        let Some(peer) = set.peers.get_mut(&to.peer) else { continue };
        let Some(grant) = peer.grant(&rule.bucket).filter(|it| it.deletes && !it.version_deletes) else { continue };
        let wider = Grant { bucket: rule.bucket.clone(), version_deletes: true, ..grant.clone() };
        match peer.inbound.iter_mut().find(|grant| grant.bucket == rule.bucket) {
            Some(grant) => *grant = wider,
            None => peer.inbound.push(wider),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site_replication::recovery_window;

    const HEAD: &str = "apiVersion: replication.isthmus.dev/v1alpha1\nkind: ";

    /// Returns a site whose rule sends `photos` to `ams`, with these further fields, and the other resources in `more`.
    fn site(fields: &str, more: &str) -> Resources {
        let text = format!(
            "{HEAD}Site\nmetadata: {{name: fra}}\nspec:\n  siteID: fra\n  trustDomain: fra.test\n  \
             store: {{apiEndpoint: 'https://fra:1', apiTlsSecretRef: {{name: tls}}}}\n  \
             listener: {{advertisedEndpoint: 'https://fra:2', tlsSecretRef: {{name: tls}}}}\n---\n\
             {HEAD}Peer\nmetadata: {{name: ams}}\nspec:\n  type: Replicator\n  replicator:\n    siteID: ams\n    \
             endpoint: 'https://ams:2'\n    inbound: [{{bucket: 'p*'}}]\n    \
             tls: {{caRef: {{kind: Secret, name: tls}}, identities: ['spiffe://ams.test/site/ams/replicator']}}\n---\n\
             {HEAD}ReplicationRule\nmetadata: {{name: rule}}\n\
             spec: {{siteRef: {{name: fra}}, bucket: photos, {fields}}}\n{more}"
        );
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("all.yaml"), text).unwrap();
        crate::watch_directory::read(dir.path(), None).snapshot
    }

    fn group(fields: &str) -> String {
        format!("---\n{HEAD}SiteReplication\nmetadata: {{name: own}}\nspec: {{siteRef: {{name: fra}}, {fields}}}\n")
    }

    fn answer(has_window: bool, accepts_deletes: bool) -> Option<Answer> {
        let buckets = [("photos".into(), Protection { has_window, accepts_deletes })].into();
        Some(Answer { buckets, publishes: true })
    }

    /// Returns whether the rule is ordered, whether it sends permanent deletes, and what its link knows.
    fn outcome(snapshot: &mut Resources, answer: Option<Answer>) -> (bool, bool, Option<LinkWindow>) {
        assert_eq!(snapshot.problems, []);
        let windows = recovery_window::windows(snapshot, "fra");
        let answers = BTreeMap::from_iter(answer.map(|answer| ("ams".into(), answer)));
        let link = apply(snapshot, "fra", &windows, &answers).links.into_values().next();
        let rule = &snapshot.rules["rule"];
        (rule.commit_order, rule.replicate.version_deletes, link)
    }

    const TO_AMS: &str = "destinations: [{peer: ams}]";

    #[test]
    fn permanent_deletes_go_only_where_they_can_be_undone() {
        use WindowState::*;
        for (answer, is_ordered, has_deletes, state) in [
            (answer(true, true), true, true, Recoverable),
            (None, true, true, Unknown),
            (answer(false, true), true, false, NoWindowAtPeer),
            (answer(true, false), true, false, DeletesNotGranted),
            (answer(false, true).map(|it| Answer { publishes: false, ..it }), false, false, NoWindowAtPeer),
        ] {
            let link = LinkWindow { state, withholds_deletes: state != Recoverable };
            let mut snapshot = site(&format!("{TO_AMS}, recoveryWindow: 7d"), "");
            assert_eq!(outcome(&mut snapshot, answer), (is_ordered, has_deletes, Some(link)));
        }
    }

    #[test]
    fn a_rule_follows_the_window_of_its_site_only_if_it_says_so() {
        let window = group("recoveryWindow: 30d");
        let none = group("buckets: {include: [photos]}, overrides: {recoveryWindow: none}");
        let unordered = group("recoveryWindow: 30d, template: {ordering: None}");
        for (fields, more, expected) in [
            ("", &*window, (false, false)),
            (", recoveryWindow: inherit", &*window, (true, true)),
            (", recoveryWindow: inherit", "", (false, false)),
            (", recoveryWindow: 7d", &*none, (false, false)),
            (", recoveryWindow: inherit", &*unordered, (false, true)),
            (", recoveryWindow: 7d, replicate: {deleteMarkers: Disabled}", "", (true, false)),
            (", recoveryWindow: 7d, orderWithWindow: false", "", (false, true)),
            (", recoveryWindow: 7d, synchronous: {peers: All}", "", (false, true)),
        ] {
            let mut snapshot = site(&format!("{TO_AMS}{fields}"), more);
            let (is_ordered, has_deletes, _) = outcome(&mut snapshot, answer(true, true));
            assert_eq!((is_ordered, has_deletes), expected, "{fields} {more}");
        }
    }

    #[test]
    fn only_a_two_way_rule_widens_a_grant_and_only_for_its_bucket() {
        for (mode, expected) in [("OneWay", false), ("ActiveActive", true)] {
            let mut snapshot = site(&format!("{TO_AMS}, recoveryWindow: 7d, mode: {mode}"), "");
            outcome(&mut snapshot, None);
            let accepts = |bucket| snapshot.peers["ams"].grant(bucket).unwrap().version_deletes;
            assert_eq!((accepts("photos"), accepts("plans")), (expected, false));
        }
    }

    #[test]
    fn the_window_of_a_rule_wins_over_that_of_the_site_even_without_its_peer() {
        let snapshot = site("destinations: [{peer: gone}], recoveryWindow: 7d", &group("recoveryWindow: 30d"));
        let windows = recovery_window::windows(&snapshot, "fra");
        assert_eq!([windows.recovery_days("photos", None), windows.recovery_days("other", None)], [Some(7), Some(30)]);
    }

    #[test]
    fn a_resource_that_only_has_a_window_for_a_bucket_cannot_shorten_that_of_the_site() {
        let of_site = group("recoveryWindow: 30d").replace("name: own", "name: site");
        let snapshot = site(TO_AMS, &(of_site + &group("buckets: {include: [photos]}, recoveryWindow: 1d")));
        assert_eq!(recovery_window::windows(&snapshot, "fra").recovery_days("photos", None), Some(30));
    }

    #[test]
    fn rules_and_grants_decide_the_default_window_even_without_their_peer() {
        use storage_core::shared_buckets::{DEFAULT_DAYS, UNLIMITED_DAYS};
        let days = |fields: &str, bucket: &str| {
            recovery_window::flows(&site(fields, ""), "fra").unwrap().default_days(bucket, true, &[])
        };
        assert_eq!([days(TO_AMS, "photos"), days(TO_AMS, "plans")], [Some(DEFAULT_DAYS), Some(UNLIMITED_DAYS)]);
        assert_eq!(days(TO_AMS, "other"), None);

        let inactive = recovery_window::flows(&site("destinations: [{peer: gone}]", ""), "fra").unwrap();
        assert!(inactive.peers["gone"].sent.contains("photos"));
    }

    #[test]
    fn overrides_need_the_names_of_their_buckets() {
        let snapshot = site(TO_AMS, &group("overrides: {keepVersions: true}"));
        assert!(snapshot.problems[0].message.contains("by name"), "{:?}", snapshot.problems);
    }

    #[test]
    fn the_golden_protection_is_read() {
        let read: Protection = serde_json::from_str(r#"{"has_window": true, "accepts_deletes": true}"#).unwrap();
        assert_eq!(read, Protection { has_window: true, accepts_deletes: true });
    }
}
