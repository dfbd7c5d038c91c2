//! Computes which links to start, update and stop when the rule set changes. `replicator/outbound/links.rs` applies the changes
//! in order.
//!
//! An updated link keeps its cursor, and a stopped link drains. Each link works out its own backfill
//! (`link/existing.rs`), because rules can also change while no process is running.
use super::index::Index;
use super::{Destination, FarDoc, Filter, Resources, Rule, SiteDoc, link_settings};
use isthmus_link as link;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a link within a site by its rule and peer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkName {
    /// The UID of the link's rule.
    pub rule: String,
    /// Name of the Peer.
    pub peer: String,
}

/// An action on one link that results from a change of the rule set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Drain the link and remove its cursor, so that the store retains no changes for it.
    Stop(LinkName),
    /// Start the link, from its saved cursor if it has one.
    Start(LinkName),
    /// Update the running link's settings.
    Alter(LinkName),
}

/// All configuration that a link depends on. The link is updated only when this changes.
#[derive(Clone, Debug, PartialEq)]
pub struct LinkView {
    pub rule: Rule,
    pub destination: Destination,
    pub site: SiteDoc,
    /// The destination's Peer. Of its grants it has only the one that applies to the rule's bucket, under that name.
    pub peer: FarDoc,
    /// Filters of rules with a higher priority that send to the same peer.
    pub yields_to: Vec<Filter>,
}

impl LinkView {
    /// Settings of the link's state machine.
    pub fn settings(&self) -> link::Settings {
        let yields_to = self.yields_to.clone();
        link::Settings { yields_to, ..link_settings(&self.rule, &self.destination, &self.site, &self.peer) }
    }
    /// Returns the settings of a link that has run before. If it has `skipped_deletes`, it goes on doing so until its peer
    /// answers, because sending them again begins with a backfill.
    pub fn settings_after(&self, skipped_deletes: bool) -> link::Settings {
        let mut settings = self.settings();
        if skipped_deletes && self.destination.terms.assumes_deletes {
            (settings.version_deletes, settings.deletes_since) = (false, None);
        }
        settings
    }
    /// Whether the link keeps commit order.
    pub fn is_ordered(&self) -> bool {
        self.rule.orders(&self.destination)
    }
    /// Whether the peer writes the rule's keys too, and the sites choose the deciding site for them by themselves.
    pub fn has_automatic_role(&self) -> bool {
        let (rule, FarDoc::Site(peer)) = (&self.rule, &self.peer) else { return false };
        // A grant lets the peer write the same keys, whatever the mode of the rule.
        let prefix = &rule.filter.prefix;
        let overlaps = |granted: &str| granted.starts_with(prefix.as_str()) || prefix.starts_with(granted);
        let is_two_way = rule.active_active || peer.grant(&rule.bucket).is_some_and(|grant| overlaps(&grant.prefix));
        let has_own_choice = rule.deciding_site.is_some() || rule.decides_locally;
        is_two_way && !has_own_choice && !rule.is_import() && self.site.external.is_none()
    }
    /// The destination's name in the journal. If the Peer's site or the destination bucket changes, the name changes
    /// and the link starts from scratch.
    pub fn far_end(&self) -> String {
        let from = if self.rule.is_import() { "from:" } else { "" };
        format!("{}@{from}{}/{}", self.peer.name(), self.peer.site_id(), self.destination.bucket)
    }
    /// Whether the bucket or the site differs at either end, which makes the old link's progress meaningless.
    fn has_other_ends(&self, other: &Self) -> bool {
        self.rule.direction != other.rule.direction
            || (&self.rule.bucket, &self.destination.bucket, self.peer.site_id(), &self.site.site_id)
                != (&other.rule.bucket, &other.destination.bucket, other.peer.site_id(), &other.site.site_id)
    }
}

/// The links of a Site that should run.
pub fn links(set: &Resources, site: &str) -> BTreeMap<LinkName, LinkView> {
    views(set, &Index::of(set), site, |_| true)
}

/// Returns at least those links of a Site that import a bucket.
pub fn imports(set: &Resources, site: &str) -> BTreeMap<LinkName, LinkView> {
    let buckets: BTreeSet<&String> =
        set.rules.values().filter(|rule| rule.is_import()).map(|rule| &rule.bucket).collect();
    links_of_buckets(set, site, &buckets)
}

/// Returns the links of a Site for some of its buckets.
pub fn links_of_buckets(set: &Resources, site: &str, buckets: &BTreeSet<&String>) -> BTreeMap<LinkName, LinkView> {
    if buckets.is_empty() {
        return BTreeMap::new();
    }
    views(set, &Index::of(set), site, |bucket| buckets.contains(bucket))
}

/// Returns the links of the local buckets that `selects` accepts.
fn views(
    set: &Resources,
    index: &Index,
    site: &str,
    selects: impl Fn(&String) -> bool,
) -> BTreeMap<LinkName, LinkView> {
    let Some(own) = set.sites.get(site) else { return BTreeMap::new() };
    let view = |(rule, destination): (&Rule, &Destination)| {
        let peer = match set.peers.get(&destination.peer) {
            Some(peer) => FarDoc::Site(peer.narrowed(&rule.bucket, index.grant(peer, &rule.bucket))),
            None => set.far(&destination.peer)?,
        };
        let name = LinkName { rule: rule.uid.clone(), peer: peer.name().into() };
        let yields_to = higher_among(index.rules(set, &rule.bucket), rule, peer.name());
        let (rule, destination) = (rule.clone(), destination.clone());
        Some((name, LinkView { rule, destination, site: own.clone(), peer, yields_to }))
    };
    set.links_of(site).filter(|(rule, _)| selects(&rule.bucket)).filter_map(view).collect()
}

/// Returns the filters of the rules with a higher priority that send the same bucket to the same peer. `others` must include
/// all rules of the bucket.
///
/// If several rules cover an object, only the one with the highest priority applies, even where it replicates less.
/// Overlapping rules never have the same priority (`validate.rs`).
fn higher_among<'a>(others: impl Iterator<Item = &'a Rule>, rule: &Rule, peer: &str) -> Vec<Filter> {
    let is_higher = |other: &&Rule| {
        (&other.site, &other.bucket) == (&rule.site, &rule.bucket)
            && other.direction == rule.direction
            && other.priority > rule.priority
            && other.destinations.iter().any(|d| d.peer == peer)
            && other.filter.meets(&rule.filter)
    };
    others.filter(is_higher).map(|other| other.filter.clone()).collect()
}

/// Computes the links of a Site to start, update and stop when the resources change from `old` to `new`. Also returns the new
/// views of at least the links that start or are updated.
pub fn changes(old: &Resources, new: &Resources, site: &str) -> (Vec<Change>, BTreeMap<LinkName, LinkView>) {
    let [before, after] = affected(old, new, site);
    let mut changes = Vec::new();
    for (name, view) in &before {
        if after.get(name).is_none_or(|next| next.has_other_ends(view)) {
            changes.push(Change::Stop(name.clone()));
        }
    }
    for (name, view) in &after {
        match before.get(name).filter(|previous| !previous.has_other_ends(view)) {
            None => changes.push(Change::Start(name.clone())),
            Some(previous) if previous == view => {}
            Some(_) => changes.push(Change::Alter(name.clone())),
        }
    }
    (changes, after)
}

/// Returns all links of the buckets that a change of the rule set may affect, before and after the change.
pub fn affected(old: &Resources, new: &Resources, site: &str) -> [BTreeMap<LinkName, LinkView>; 2] {
    let (old_index, new_index) = (Index::of(old), Index::of(new));
    let peers = |set: &Resources| set.peers.values().map(|peer| peer.without_grants()).collect::<Vec<_>>();
    let affects_all = old.sites != new.sites || old.foreign != new.foreign || peers(old) != peers(new);
    let regranted: Vec<_> =
        old.peers.values().zip(new.peers.values()).filter(|(a, b)| a.inbound != b.inbound).collect();
    let is_affected = |bucket: &&String| {
        affects_all
            || old_index.rules(old, bucket).ne(new_index.rules(new, bucket))
            || regranted.iter().any(|(a, b)| old_index.grant(a, bucket) != new_index.grant(b, bucket))
    };
    let affected: BTreeSet<&String> = old_index.buckets().chain(new_index.buckets()).filter(is_affected).collect();
    let before = views(old, &old_index, site, |bucket| affected.contains(bucket));
    let after = views(new, &new_index, site, |bucket| affected.contains(bucket));
    [before, after]
}

#[cfg(test)]
mod tests;
