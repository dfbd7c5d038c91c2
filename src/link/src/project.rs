//! Reduces a version to the parts that a rule replicates (its projection), and hashes the result for comparison with the peer.
//!
//! Both sites apply the same projection, so anything that the rule excludes (by prefix, tags, type of delete or origin
//! site) never counts as a difference. Drive-level state and the bucket's UUID are not part of a [`Version`] and do not
//! affect the hash.
use super::reconcile::{Beside, Core, Item};
use super::scope::{has_tags, sends_purge};
use super::{Filter, Settings};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use storage_model::version::{Guards, Origin, Purges, Stamp, Version, VersionKind};

/// Selects the parts of a version that a rule replicates, so that only those are compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Projection {
    pub prefix: String,
    /// The tags that a version must have to be compared. Empty means no tag filter.
    pub tags: BTreeMap<String, String>,
    /// The filters of higher-priority rules, whose versions are not compared.
    pub yields_to: Vec<Filter>,
    /// The link's source site, which starts the comparison.
    pub source: Origin,
    /// The link's destination site, which responds.
    pub target: Origin,
    /// Whether the source relays other sites' changes. If so, those are compared too, except changes made only at the target.
    pub forward_all: bool,
    pub delete_markers: bool,
    pub version_deletes: bool,
    /// See [`Settings::deletes_since`].
    pub deletes_since: Option<u64>,
    /// Whether object tags are compared.
    pub object_tags: bool,
    /// Whether retention and legal hold are compared.
    pub object_lock: bool,
    /// If set, versions last changed before this time (Unix milliseconds) are not compared, because the rule does not
    /// replicate them.
    pub since: Option<u64>,
}

impl Projection {
    /// Returns the projection that selects everything a link with these settings replicates.
    pub fn of(settings: &Settings) -> Self {
        Projection {
            prefix: settings.prefix.clone(),
            tags: settings.tags.clone(),
            yields_to: settings.yields_to.clone(),
            source: settings.own_origin.clone(),
            target: settings.peer_origin.clone(),
            forward_all: settings.forward_all,
            delete_markers: settings.delete_markers,
            version_deletes: settings.version_deletes,
            deletes_since: settings.deletes_since,
            object_tags: settings.object_tags,
            object_lock: settings.object_lock,
            since: None,
        }
    }

    /// The projection for finding the peer's copies of versions written at this site, regardless of the rule's current
    /// scope.
    pub fn of_own(settings: &Settings) -> Self {
        Projection::of_origin(&settings.prefix, settings.own_origin.as_str(), settings.peer_origin.as_str())
    }

    /// Returns this projection without the rule's exclusions, so that it covers every version and change in the bucket.
    pub fn without_exclusions(&self) -> Self {
        Projection {
            forward_all: self.forward_all,
            ..Projection::of_origin("", self.source.as_str(), self.target.as_str())
        }
    }

    /// Returns the comparison item for the replicated parts of a version, or `None` if the rule does not cover it.
    pub fn item(&self, version: &Version) -> Option<Item> {
        let item = self.projected(version)?.1;
        let twin = version.twin().and_then(|twin| self.projected(&twin)).map(|(_, twin)| Box::new(twin));
        Some(Item { twin, ..item })
    }

    /// Returns a version's comparison item if this projection includes a part of the version that `rule` does not
    /// replicate. Otherwise returns `None`.
    ///
    /// A version deleted here matches one deleted at the peer, regardless of who deleted it there.
    pub fn excluded_by(&self, rule: &Projection, version: &Version) -> Option<Item> {
        let item = self.item(version).filter(|item| item.hash.is_some())?;
        if rule.projected(version).is_some_and(|(_, sent)| sent.hash == item.hash) {
            return None;
        }
        let any_delete = || Beside::with(Core::State(0), Guards::default(), Purges::default());
        Some(if version.purged().is_some() { Item { beside: Some(any_delete()), ..item } } else { item })
    }

    /// Whether the link's delete options let it replicate this permanent delete. The site that made the delete is not checked.
    pub fn sends_purge(&self, purge: &Stamp) -> bool {
        sends_purge(self.delete_markers, self.version_deletes, self.deletes_since, purge)
    }

    /// Returns a version's comparison item at the site that responds to a comparison. The item lists all Object Lock
    /// changes and permanent deletes, so that the requesting site can check that none is missing.
    ///
    /// A version may be older than the rule, or outside its scope at this site. Its state is then left out of digests
    /// but is still included in the item, because the requesting site may have changed the version since.
    pub fn answer(&self, version: &Version) -> Option<Item> {
        let (guards, purges) = (self.replicated_guards(version.guards()), version.purges.clone());
        let Some((core, item)) = self.projected(version) else {
            // The link sends nothing of this version. Still, another site's version here may hold Object Lock changes
            // or permanent deletes that the link sent earlier.
            let has_extras = version.key.starts_with(&self.prefix) && !(guards.is_empty() && purges.is_empty());
            let (key, version_id) = (version.key.clone(), version.id);
            let beside = Some(Beside::with(Core::Absent, guards, purges));
            return has_extras.then_some(Item { key, version_id, hash: None, beside, purged_at: None, twin: None });
        };
        let core = if item.hash.is_some() { item.core() } else { core };
        let is_unsent = item.hash.is_none() && core != Core::Settled;
        let beside =
            if is_unsent { Some(Beside::with(core, guards, purges)) } else { Beside::of(core, guards, purges) };
        Some(Item { beside, ..item })
    }

    fn projected(&self, version: &Version) -> Option<(Core, Item)> {
        if !version.key.starts_with(&self.prefix) {
            return None;
        }
        let (core, sent_part) = self.core_and_part(version)?;
        let hash = sent_part.as_ref().map(hash);
        let beside = sent_part.and_then(|part| Beside::of(core, part.later_guards, part.purges));
        let purged_at = version.purged().map(|purge| purge.hlc.millis());
        Some((core, Item { key: version.key.clone(), version_id: version.id, hash, beside, purged_at, twin: None }))
    }

    /// Whether a version was created, and had its tags or ACL last set, at sites whose changes this link does not send.
    /// The peer may still have older tags or an older ACL from the link's source. The site that set the newer values
    /// must send them.
    pub fn is_overwritten(&self, version: &Version) -> bool {
        let is_others = |origin: &Origin| !self.sends_from(origin);
        version.birth.as_ref().is_some_and(|b| is_others(&b.order.origin))
            && (version.tags.as_ref().is_some_and(|t| is_others(&t.stamp.origin))
                || version.access.as_ref().is_some_and(|a| is_others(&a.stamp.origin)))
    }

    /// Returns the state that is compared for equality, and everything that the link sends of the version, including
    /// Object Lock changes and permanent deletes. If the link sends nothing, the second value is `None` and the first
    /// still describes the stored version.
    fn core_and_part(&self, version: &Version) -> Option<(Core, Option<Version>)> {
        let purges = self.purges(version);
        if let Some(purge) = version.purged() {
            // Only the permanent deletes are compared, because each site may drop the rest of a deleted version at its
            // own time. An Object Lock change that came with another delete has no effect until one voids all deletes.
            let remains = Version { purges, ..Version::blank(&version.key, version.id) };
            let is_sent = !remains.purges.is_empty() && !self.is_too_old(&remains);
            let core = if is_sent && self.sends_from(&purge.origin) { Core::Gone } else { Core::Settled };
            return Some((core, (is_sent && self.covers(version)).then_some(remains)));
        }
        // Each site creates the delete markers of its own lifecycle rules.
        if version.is_expiry_marker() {
            return None;
        }
        if !self.delete_markers && version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::DeleteMarker) {
            return None;
        }
        let (whole, guards) = (self.creation_tags_and_acl(version), self.guards(version));
        let is_born = whole.birth.is_some();
        let is_bare = guards.is_empty() && purges.is_empty();
        let is_blank = !is_born && whole.tags.is_none() && whole.access.is_none();
        if is_blank && is_bare {
            return None;
        }
        let beside = (!is_bare).then(|| hash(&whole));
        let part = Version { later_guards: guards, purges, ..whole };
        let state = || if is_blank { Core::Absent } else { Core::State(beside.unwrap_or_else(|| hash(&part))) };
        if self.is_too_old(&part) {
            return Some((state(), None));
        }
        // Without Object Lock changes and permanent deletes, the hash of the sent part is also the hash of the core.
        let core = if is_bare { Core::Settled } else { state() };
        if self.covers(version) {
            return Some((core, Some(part)));
        }
        // With its local tags, the version is outside the rule. The responding site still reports its state, because
        // the requesting site may have changed the tags since. The same applies if an ACL arrived before the version.
        (is_born || part.access.is_some()).then(|| (state(), None))
    }

    /// Whether the rule covers the version by the tags it has here, and no rule of higher priority does. A tombstone
    /// keeps its tags.
    fn covers(&self, version: &Version) -> bool {
        has_tags(version, &self.tags) && !self.yields_to.iter().any(|higher| higher.covers(version))
    }

    /// Whether the part the link would send is older than what the rule copies.
    fn is_too_old(&self, part: &Version) -> bool {
        self.since.is_some_and(|at| part.max_hlc().millis() < at)
    }

    /// Returns the version reduced to its creation record, tags and ACL, as far as the link sends them.
    fn creation_tags_and_acl(&self, version: &Version) -> Version {
        let mut whole = Version { later_guards: Guards::default(), purges: Purges::default(), ..version.clone() };
        whole.birth.iter_mut().for_each(|birth| birth.guards = Guards::default());
        whole.tags = whole.tags.filter(|_| self.object_tags);
        let is_birth = whole.birth.as_ref().is_some_and(|b| self.sends_from(&b.order.origin));
        let is_tags = whole.tags.as_ref().is_some_and(|t| self.sends_from(&t.stamp.origin));
        let is_access = whole.access.as_ref().is_some_and(|a| self.sends_from(&a.stamp.origin));
        // A relay sends every version in full, unless it was made wholly at the target.
        let is_relayed = self.forward_all && (is_birth || is_tags || is_access);
        whole.birth = whole.birth.filter(|_| is_birth || is_relayed);
        whole.tags = whole.tags.filter(|_| is_tags || is_relayed);
        whole.access = whole.access.filter(|_| is_access || is_relayed);
        if whole.birth.is_none() && whole.tags.is_none() && whole.access.is_none() {
            return Version::blank(&version.key, version.id);
        }
        whole
    }

    /// Whether the link sends changes made at `origin`: the source's own; for a relay all but the target's.
    fn sends_from(&self, origin: &Origin) -> bool {
        if self.forward_all { *origin != self.target && !origin.is_lifecycle() } else { *origin == self.source }
    }

    /// Returns the Object Lock changes that the link sends. Every site forwards all changes that it knows, except those
    /// set at the target. Locks set at a version's creation are included only if the link sends that creation. The
    /// result does not distinguish them from later changes.
    fn guards(&self, version: &Version) -> Guards {
        let mut guards = version.later_guards.clone();
        if let Some(birth) = version.birth.as_ref().filter(|b| self.sends_from(&b.order.origin)) {
            guards.join(&birth.guards);
        }
        self.replicated_guards(guards).without_settings_of(&self.target)
    }

    fn replicated_guards(&self, guards: Guards) -> Guards {
        if self.object_lock { guards } else { Guards::default() }
    }

    /// Returns the version's permanent deletes that the link sends, including those that Object Lock has made void.
    fn purges(&self, version: &Version) -> Purges {
        let mut purges = version.purges.clone();
        purges.retain(|stamp| self.sends_purge(stamp) && self.sends_from(&stamp.origin));
        purges
    }

    /// The projection of everything that the site `source` wrote, for a comparison with the site `target`.
    pub fn of_origin(prefix: &str, source: &str, target: &str) -> Projection {
        Projection {
            prefix: prefix.into(),
            tags: BTreeMap::new(),
            yields_to: Vec::new(),
            source: Origin::new(source),
            target: Origin::new(target),
            forward_all: false,
            delete_markers: true,
            version_deletes: true,
            deletes_since: None,
            object_tags: true,
            object_lock: true,
            since: None,
        }
    }

    /// Extends the projection to what any site wrote, for a restore. It names no target, so older releases refuse it.
    pub fn of_all_origins(self) -> Projection {
        Projection { target: Origin::default(), forward_all: true, ..self }
    }

    /// Whether the projection is one of [`Projection::of_all_origins`].
    pub fn has_all_origins(&self) -> bool {
        self.forward_all && self.target.as_str().is_empty()
    }
}

/// The first 128 bits of SHA-256: sums of them collide by chance once in 2^64 comparisons.
fn hash(version: &Version) -> u128 {
    let digest = Sha256::digest(version.to_bytes());
    let (first, _) = digest.split_first_chunk::<16>().expect("a SHA-256 has 32 bytes");
    u128::from_be_bytes(*first)
}

#[cfg(test)]
mod tests;
