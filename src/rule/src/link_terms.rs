//! Decides for each link whether it keeps commit order and sends permanent deletes, from its rule and from what its destination
//! can do. Written and derived rules are treated alike. The result exists only in memory. Pure.
use crate::derived::Acceptance;
use crate::site_replication::ordering::Choices;
use crate::{Destination, Direction, ForeignDoc, Grant, Resources, Rule};
use isthmus_report::consistency::WindowState;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::shared_buckets::Windows;

/// The kinds of destinations that have no recovery window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Windowless {
    /// A site on an external store.
    ExternalSite,
    /// A versioned S3 bucket.
    S3Target,
    /// Azure or Google Cloud Storage, which hold only the current object of each key.
    CloudTarget,
}

impl Windowless {
    /// Whether such a destination hides a permanently deleted version instead of destroying it, and so gets those deletes.
    pub fn hides_deleted(self) -> bool {
        match self {
            Windowless::ExternalSite | Windowless::S3Target => true,
            Windowless::CloudTarget => false,
        }
    }
}

/// What a link gets in addition to what its rule asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    is_ordered: bool,
    sends_deletes: bool,
    /// Whether the link would send permanent deletes only because its peer has not answered yet.
    pub(crate) assumes_deletes: bool,
    /// Whether `versionDeletes` sends permanent deletes to a site that has said that it keeps nothing of them.
    pub(crate) destroys_deleted: bool,
}

impl Rule {
    /// Whether the link to a destination keeps commit order.
    pub fn orders(&self, to: &Destination) -> bool {
        self.commit_order || to.terms.is_ordered
    }

    /// Whether the link to the Peer of this name keeps commit order.
    pub fn orders_to(&self, peer: &str) -> bool {
        self.destinations.iter().any(|to| to.peer == peer && self.orders(to))
    }

    /// Whether the link to a destination sends permanent deletes.
    pub fn sends_deletes(&self, to: &Destination) -> bool {
        self.replicate.version_deletes || to.terms.sends_deletes
    }
}

/// What a site says about one of its buckets to a peer that may write to it. It travels as JSON, so no name may change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    /// Whether the bucket has an explicit window. With any other, a peer of release 0.4.0 would send its earlier deletes.
    pub has_window: bool,
    /// Whether the peer's grant allows any permanent delete.
    pub accepts_deletes: bool,
    /// Whether the site takes permanent deletes and keeps what they delete. `Some(false)` means that the grant refuses deletes,
    /// and `None` that the bucket holds the audit log, or that the replicator or its store is of release 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keeps_deleted: Option<bool>,
    /// Whether `keeps_deleted` is `None` because the bucket holds the audit log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_audit_log: bool,
}

impl Protection {
    fn state(self) -> WindowState {
        match self.keeps_deleted {
            _ if self.has_window && self.accepts_deletes => WindowState::Recoverable,
            Some(true) => WindowState::Recoverable,
            Some(false) => WindowState::DeletesNotGranted,
            None if self.is_audit_log => WindowState::AuditLog,
            None => WindowState::NoWindowAtPeer,
        }
    }
}

/// What a peer has last said about the buckets that written rules send to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    /// The protection of each bucket by its name at the peer.
    pub buckets: BTreeMap<String, Protection>,
    /// Whether the peer can publish changes in batches.
    pub publishes: bool,
}

/// What is known about the destinations of a site's links.
pub struct Knowledge<'a> {
    /// What the peers have said about the buckets of written rules, by the Peer's name.
    pub answers: &'a BTreeMap<String, Answer>,
    /// What the members have said about all shared buckets, by the Peer's name.
    pub members: &'a BTreeMap<String, Acceptance>,
    /// Whether the local store keeps what an import deletes, or `None` until it has answered.
    pub has_default_windows: Option<bool>,
    /// Tells the class of a shared bucket, given the Peer's name and the bucket's.
    pub class_of: &'a dyn Fn(&str, &str) -> Option<String>,
    /// Tells the kind of an external target.
    pub kind_of: fn(&ForeignDoc) -> Windowless,
}

/// What the destination of one link can do.
#[derive(Clone, Copy)]
struct Abilities {
    /// Whether it can undo a permanent delete.
    state: WindowState,
    /// Whether it can publish changes in batches. Without them, commit order takes a round trip for each version.
    publishes: bool,
}

impl Knowledge<'_> {
    /// A peer that has not answered is assumed to be able to do everything, which spares its links a backfill after every
    /// restart. A link that knows better starts with [`crate::plan::LinkView::settings_after`].
    fn abilities(&self, rule: &Rule, to: &Destination, target: Option<&ForeignDoc>) -> Abilities {
        let state_of = |keeps_deleted: Option<bool>| match keeps_deleted {
            Some(true) => WindowState::Recoverable,
            Some(false) => WindowState::NoWindowAtPeer,
            None => WindowState::Unknown,
        };
        if rule.is_import() {
            return Abilities { state: state_of(self.has_default_windows), publishes: false };
        }
        if let Some(target) = target {
            let hides = (self.kind_of)(target).hides_deleted();
            let state = if hides { WindowState::Recoverable } else { WindowState::ExternalTarget };
            return Abilities { state, publishes: false };
        }
        if rule.is_derived() {
            let member = self.members.get(&to.peer);
            let state = state_of(member.map(|it| it.keeps_deleted));
            return Abilities { state, publishes: member.is_none_or(|it| it.publishes) };
        }

        let answer = self.answers.get(&to.peer);
        let state = answer.and_then(|it| it.buckets.get(&to.bucket)).map_or(WindowState::Unknown, |it| it.state());
        Abilities { state, publishes: answer.is_none_or(|it| it.publishes) }
    }

    /// Whether a member has disclosed an explicit window that covers the bucket of a derived rule.
    fn has_member_window(&self, rule: &Rule, to: &Destination) -> bool {
        let Some(member) = self.members.get(&to.peer).filter(|_| rule.is_derived()) else { return false };
        let class = (self.class_of)(&to.peer, &rule.bucket);
        member.windows.recovery_days(&to.bucket, class.as_deref()).is_some()
    }
}

/// Whether the destination of one link can undo permanent deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkWindow {
    pub state: WindowState,
    /// Whether permanent deletes must not leave, because the destination has not said that it can undo them.
    pub withholds_deletes: bool,
}

/// The result of [`apply`].
#[derive(Debug, Default)]
pub struct Applied {
    /// The state of each link, by the rule's UID and the name of the Peer.
    pub links: BTreeMap<(String, String), LinkWindow>,
    /// The buckets to ask each Peer about.
    pub questions: BTreeMap<String, BTreeSet<String>>,
}

/// Sets the terms of all links of the Site named `site`. `windows` are its explicit windows.
pub fn apply(set: &mut Resources, site: &str, windows: &Windows, known: &Knowledge<'_>) -> Applied {
    let orderings = Choices::of(&set.site_groups(site));
    let is_bundled = set.sites.get(site).is_some_and(|own| own.external.is_none());

    let mut applied = Applied::default();
    let mut two_way = Vec::new();
    for rule in set.rules.values_mut().filter(|rule| rule.site == site) {
        let chosen_order = orderings.orders(&rule.bucket, None);
        for position in 0..rule.destinations.len() {
            let to = &rule.destinations[position];
            let there = known.abilities(rule, to, set.foreign.get(&to.peer));

            let withholds_deletes = !rule.replicate.version_deletes && there.state != WindowState::Recoverable;
            let window = LinkWindow { state: there.state, withholds_deletes };
            applied.links.insert((rule.uid.clone(), to.peer.clone()), window);
            if !rule.is_derived() && set.peers.contains_key(&to.peer) {
                applied.questions.entry(to.peer.clone()).or_default().insert(to.bucket.clone());
            }

            let lacks_window = matches!(there.state, WindowState::NoWindowAtPeer | WindowState::AuditLog);
            let keeps_nothing = lacks_window && !known.has_member_window(rule, to);
            let terms = decide(rule, chosen_order, is_bundled, there, keeps_nothing);
            rule.destinations[position].terms = terms;
        }
        if rule.active_active && rule.recovery_window.is_some() && windows.recovery_days(&rule.bucket, None).is_some() {
            two_way.push(rule.clone());
        }
    }

    for rule in &two_way {
        accept_deletes(set, rule);
    }
    applied
}

/// Decides the terms of one link. `chosen_order` is the site's choice for the bucket.
fn decide(rule: &Rule, chosen_order: Option<bool>, is_bundled: bool, there: Abilities, keeps_nothing: bool) -> Terms {
    // An external store does not reveal the order of its writes, a large object would make the synchronous writes behind
    // it time out, and the first delete marker that a grant refuses would stop the whole bucket.
    let refuses_markers = rule.replicate.delete_markers && there.state == WindowState::DeletesNotGranted;
    let suits_order = is_bundled && there.publishes && rule.synchronous.is_none() && !refuses_markers;
    let is_ordered = !rule.is_per_key && !rule.is_import() && chosen_order.unwrap_or(suits_order);

    let may_undo = matches!(there.state, WindowState::Recoverable | WindowState::Unknown);
    let destroys_deleted = keeps_nothing && rule.replicate.version_deletes && rule.direction == Direction::Send;
    let sends_deletes = rule.replicate.delete_markers && may_undo;
    let awaits_peer = there.state == WindowState::Unknown && !rule.is_import();
    let assumes_deletes = sends_deletes && awaits_peer && !rule.replicate.version_deletes;
    Terms { is_ordered, sends_deletes, assumes_deletes, destroys_deleted }
}

/// Widens the grants with which the destinations of a two-way rule write to its bucket, as its `recoveryWindow` did in
/// release 0.4.0. A peer of that release would otherwise stop sending permanent deletes.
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
mod tests;
