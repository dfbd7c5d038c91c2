//! The recovery windows of a site, from its SiteReplications, BucketClasses and rules, and the flows that decide the default
//! ones. Pure.
use super::SiteGroup;
use crate::days::window_days;
use crate::resource::site_replication::{BucketOverrides, Buckets};
use crate::{Resources, Rule};
use isthmus_report::Kind;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use storage_core::bucket_pattern;
use storage_core::shared_buckets::{Flows, NamedWindow, Overrides, Window, Windows};

/// The `recoveryWindow` of a rule that means the same as none at all.
pub const INHERIT: &str = "inherit";

/// The recovery window that a ReplicationRule gives its bucket.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleWindow {
    /// The name of the Site resource.
    pub site: String,
    pub bucket: String,
    pub days: u32,
}

impl RuleWindow {
    /// Returns the window that a rule gives its bucket. A rule that inherits its window gives none.
    pub fn of(rule: &Rule) -> Option<RuleWindow> {
        let days = window_days(&rule.recovery_window)?;
        Some(RuleWindow { site: rule.site.clone(), bucket: rule.bucket.clone(), days })
    }
}

/// Returns the explicit windows of the Site named `site`. None depends on a peer, so that no peer can end one by leaving.
pub fn windows(snapshot: &Resources, site: &str) -> Windows {
    windows_with(snapshot, site, &snapshot.site_groups(site))
}

/// Returns the windows that the Site named `site` would have with these SiteReplications.
pub fn windows_with(snapshot: &Resources, site: &str, groups: &[SiteGroup]) -> Windows {
    let is_bundled = snapshot.sites.get(site).is_some_and(|own| own.external.is_none());
    if !is_bundled {
        return Windows::default();
    }

    let of_groups = groups.iter().filter_map(|SiteGroup { spec, .. }| {
        let (days, history_days) = (window_days(&spec.recovery_window)?, window_days(&spec.history_window));
        let Buckets { include, exclude } = spec.buckets.clone();
        Some(Window { include, exclude, class: None, days, history_days })
    });
    let of_classes = snapshot.classes(site).into_iter().filter_map(|class| class.terms().window);
    let general = of_groups.chain(of_classes).collect();

    // Overrides come first, so that a command can change the window of a bucket whose rule is in Git.
    let mut named = overrides(groups);
    let rules = snapshot.rules.values().chain(snapshot.inactive_rules.values()).filter(|rule| rule.site == site);
    let mut of_rules = Vec::from_iter(rules.filter_map(|rule| Some((&rule.name, RuleWindow::of(rule)?))));
    of_rules.sort_by_key(|(rule, window)| (Reverse(window.days), *rule));
    for (rule, window) in of_rules {
        let own = named.entry(window.bucket.clone()).or_default();
        own.recovery.get_or_insert(NamedWindow { days: Some(window.days), resource: describe(Kind::Rule, rule) });
    }
    Windows { general, named }
}

/// Returns what the written rules and grants of the Site named `site` exchange with each peer, or `None` if it has no bundled
/// store. An inactive rule counts too, and an import receives from its source.
pub fn flows(snapshot: &Resources, site: &str) -> Option<Flows> {
    if snapshot.sites.get(site)?.external.is_some() {
        return None;
    }

    let mut flows = Flows::default();
    for rule in snapshot.rules.values().chain(snapshot.inactive_rules.values()).filter(|rule| rule.site == site) {
        for far in &rule.destinations {
            let of_peer = flows.peers.entry(far.peer.clone()).or_default();
            let buckets = if rule.is_import() { &mut of_peer.received } else { &mut of_peer.sent };
            buckets.insert(rule.bucket.clone());
        }
    }
    for peer in snapshot.peers.values().filter(|peer| !peer.inbound.is_empty()) {
        let of_peer = flows.peers.entry(peer.name.clone()).or_default();
        for grant in &peer.inbound {
            of_peer.receive(&grant.bucket);
        }
    }
    Some(flows)
}

/// Collects `spec.overrides` by bucket. If resources contradict each other, the one that keeps the most wins.
fn overrides(groups: &[SiteGroup]) -> BTreeMap<String, Overrides> {
    let mut named = BTreeMap::<String, Overrides>::new();
    for SiteGroup { name, spec, .. } in groups {
        let Some(chosen) = spec.overrides.as_ref().filter(|it| **it != BucketOverrides::default()) else { continue };
        let resource = describe(Kind::SiteReplication, name);
        let days = window_days(&chosen.recovery_window);
        let Buckets { include, exclude } = &spec.buckets;
        for bucket in include.iter().filter(|bucket| !bucket_pattern::any_matches(exclude, bucket)) {
            let own = named.entry(bucket.clone()).or_default();
            if chosen.recovery_window.is_some() && own.recovery.as_ref().is_none_or(|other| other.days < days) {
                own.recovery = Some(NamedWindow { days, resource: resource.clone() });
            }
            if chosen.keep_versions {
                own.kept_by = Some(resource.clone());
            }
        }
    }
    named
}

fn describe(kind: Kind, name: &str) -> String {
    format!("{} {name}", kind.word())
}
