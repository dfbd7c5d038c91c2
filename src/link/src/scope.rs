//! Decides whether a link replicates a change, based on its key prefix, tags, type and origin site.
//!
//! This is the only place where the sender prevents replication loops. A change outside the scope is skipped and never
//! delays the link.
use super::{Change, Millis, Settings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_core::feed::Interest;
use storage_model::version::{Stamp, Version, VersionId, VersionKind};

/// The bytes that each version counts against the send window and the bandwidth limit besides its data, so that deletes
/// count too.
const HEAD_BYTES: u64 = 256;

/// Which objects of a bucket a rule covers; all conditions must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    /// The prefix that keys must have.
    pub prefix: String,
    /// The object must have all of these tags.
    pub tags: BTreeMap<String, String>,
}

impl Filter {
    /// Whether the filter covers a version. As in S3, a tag filter excludes delete markers: they have no tags.
    pub fn covers(&self, version: &Version) -> bool {
        version.key.starts_with(&self.prefix) && has_tags(version, &self.tags)
    }
    /// Whether an object could match both filters.
    pub fn meets(&self, other: &Filter) -> bool {
        let prefixes = self.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&self.prefix);
        prefixes && self.tags.iter().all(|(name, value)| other.tags.get(name).is_none_or(|v| v == value))
    }
    /// Whether `outer` covers everything that this filter covers.
    pub fn is_within(&self, outer: &Filter) -> bool {
        let has = |(name, value): (&String, &String)| self.tags.get(name) == Some(value);
        self.prefix.starts_with(&outer.prefix) && outer.tags.iter().all(has)
    }
}

/// Whether the version has all of these tags.
pub(super) fn has_tags(version: &Version, tags: &BTreeMap<String, String>) -> bool {
    let set = version.tags.as_ref().map(|t| &t.set);
    tags.iter().all(|(name, value)| set.and_then(|s| s.get(name)) == Some(value))
}

/// The set of a bucket's changes that a link replicates. It omits the origin site IDs, because they never change while
/// the link exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    pub filter: Filter,
    /// The filters of higher-priority rules, whose versions this link skips.
    pub yields_to: Vec<Filter>,
    pub delete_markers: bool,
    /// Whether permanent deletes of any age are replicated.
    pub version_deletes: bool,
    /// Whether the link sends delete markers, but not even the permanent deletes since the upgrade. A scope that an earlier
    /// release has saved has skipped none of those, so an upgrade does not widen it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_later_deletes: bool,
    /// Whether tags are replicated. Journals from older releases lack this field, and those releases always replicated tags.
    #[serde(default = "default_true")]
    pub object_tags: bool,
    /// Whether retention and legal holds are replicated. Journals from older releases lack this field, and those
    /// releases always replicated both.
    #[serde(default = "default_true")]
    pub object_lock: bool,
    pub forward_all: bool,
}

impl Settings {
    /// The filter with which the store counts this link's backlog. It is coarser than [`Scope`], so the store can
    /// evaluate it quickly.
    pub fn interest(&self) -> Interest {
        let own = (!self.forward_all).then(|| self.own_origin.clone());
        let peer = self.forward_all.then(|| self.peer_origin.clone());
        Interest { prefix: self.prefix.clone(), made_at: own, not_only_at: peer }
    }
    /// Whether the link sends this permanent delete.
    pub fn sends_purge(&self, purge: &Stamp) -> bool {
        sends_purge(self.delete_markers, self.version_deletes, self.deletes_since, purge)
    }
    /// Whether the link sends the permanent deletes of data that were made at this time.
    pub fn sends_deletes_of(&self, at: Millis) -> bool {
        sends_deletes_of(self.version_deletes, self.deletes_since, at)
    }
    /// Whether the link sends the permanent deletes of data that clients make now.
    pub fn sends_deletes(&self) -> bool {
        self.version_deletes || self.deletes_since.is_some()
    }
    /// The scope of changes that a link with these settings replicates.
    pub fn scope(&self) -> Scope {
        Scope {
            filter: Filter { prefix: self.prefix.clone(), tags: self.tags.clone() },
            yields_to: self.yields_to.clone(),
            delete_markers: self.delete_markers,
            version_deletes: self.version_deletes,
            skips_later_deletes: self.delete_markers && !self.sends_deletes(),
            object_tags: self.object_tags,
            object_lock: self.object_lock,
            forward_all: self.forward_all,
        }
    }
}

fn default_true() -> bool {
    true
}

impl Scope {
    /// Whether `outer` is certain to cover everything in this scope. False negatives are possible.
    pub fn is_within(&self, outer: &Scope) -> bool {
        let is_left_out = |left: &Filter| self.yields_to.iter().any(|own| left.is_within(own));
        self.filter.is_within(&outer.filter)
            && (outer.delete_markers || !self.delete_markers)
            && (outer.version_deletes || !self.version_deletes)
            && (outer.has_later_deletes() || !self.has_later_deletes())
            && (outer.object_tags || !self.object_tags)
            && (outer.object_lock || !self.object_lock)
            && (outer.forward_all || !self.forward_all)
            && outer.yields_to.iter().all(|left| !left.meets(&self.filter) || is_left_out(left))
    }

    /// Whether `outer` covers everything in this scope, apart from permanent deletes.
    pub(super) fn has_objects_within(&self, outer: &Scope) -> bool {
        self.is_within(&Scope { version_deletes: true, ..outer.clone() })
    }

    fn has_later_deletes(&self) -> bool {
        self.version_deletes || self.delete_markers && !self.skips_later_deletes
    }

    /// Whether a link with these settings sends this type of version, or its permanent delete, under this scope.
    fn includes_kind(&self, settings: &Settings, version: &Version) -> bool {
        let since = settings.deletes_since.filter(|_| self.has_later_deletes());
        let is_sent = |purge: &Stamp| sends_purge(self.delete_markers, self.version_deletes, since, purge);
        let is_marker = version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::DeleteMarker);
        version.purged().is_none_or(is_sent) && (self.delete_markers || !is_marker)
    }

    /// Whether a link with these settings sends `version` under this scope.
    pub(super) fn includes(&self, settings: &Settings, version: &Version) -> bool {
        self.filter.covers(version)
            && !self.yields_to.iter().any(|higher| higher.covers(version))
            && self.includes_kind(settings, version)
            && is_ours_to_send(settings, self.forward_all, version)
    }

    /// Whether a link with these settings sends `version` under this scope, and the scope excludes none of the version's parts.
    pub(super) fn sends_whole(&self, settings: &Settings, version: &Version) -> bool {
        self.includes(settings, version)
            && (self.object_tags || version.tags.is_none())
            && (self.object_lock || version.guards().is_empty())
    }

    /// Whether an object could be in both scopes.
    pub fn meets(&self, other: &Scope) -> bool {
        // Of two prefixes that meet, the longer one sorts last.
        let prefix = self.filter.prefix.as_str().max(other.filter.prefix.as_str()).to_owned();
        let both =
            Filter { prefix, tags: self.filter.tags.clone().into_iter().chain(other.filter.tags.clone()).collect() };
        self.filter.meets(&other.filter)
            && !self.yields_to.iter().chain(&other.yields_to).any(|left| both.is_within(left))
    }
}

/// Whether a link with these settings sends `version`.
pub fn includes(settings: &Settings, version: &Version) -> bool {
    // The prefix first, before `scope()` copies anything: the feed holds every key of the bucket.
    version.key.starts_with(&settings.prefix) && settings.scope().includes(settings, version)
}

/// Returns why a link with these settings does not replicate `version`, or `None` if it does.
pub fn why_not(settings: &Settings, version: &Version) -> Option<&'static str> {
    let scope = settings.scope();
    let is_marker = version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::DeleteMarker);
    Some(match () {
        () if !version.key.starts_with(&settings.prefix) => "the key does not match the rule's prefix",
        () if !scope.filter.covers(version) => "the version does not have the tags that the rule filters on",
        () if scope.yields_to.iter().any(|higher| higher.covers(version)) => {
            "a rule with higher priority replicates this version"
        }
        () if !settings.delete_markers && is_marker => "the rule does not replicate delete markers",
        () if !scope.includes_kind(settings, version) && settings.sends_deletes() => {
            "the rule does not replicate the permanent deletes from before this site's upgrade"
        }
        () if !scope.includes_kind(settings, version) => "the rule does not replicate permanent deletes",
        () if version.is_by_lifecycle() => {
            "a lifecycle rule made this change, and each site applies lifecycle rules independently"
        }
        () if !is_ours_to_send(settings, settings.forward_all, version) && settings.forward_all => {
            "the version came from this peer"
        }
        () if !is_ours_to_send(settings, settings.forward_all, version) => {
            "the version was neither created nor changed at this site"
        }
        () => return None,
    })
}

/// Whether the version's origin lets the link send it. A relay sends every version that was not written entirely at the
/// peer. Other links send versions written at least partly at this site. Lifecycle changes are never sent, because each
/// site applies its own lifecycle rules.
fn is_ours_to_send(settings: &Settings, forward_all: bool, version: &Version) -> bool {
    if version.is_by_lifecycle() {
        return false;
    }
    if forward_all { !version.is_wholly_of(&settings.peer_origin) } else { version.has_origin(&settings.own_origin) }
}

/// Whether a rule with these options replicates a permanent delete. Removing a delete marker deletes no data, so it is
/// replicated whenever delete markers are.
pub(super) fn sends_purge(delete_markers: bool, version_deletes: bool, since: Option<Millis>, purge: &Stamp) -> bool {
    sends_deletes_of(version_deletes, since, purge.hlc.millis()) || delete_markers && purge.removes_marker()
}

pub(super) fn sends_deletes_of(version_deletes: bool, since: Option<Millis>, at: Millis) -> bool {
    version_deletes || since.is_some_and(|since| since <= at)
}

/// Returns the size of the object data to send, which is 0 for delete markers and permanently deleted versions.
pub(super) fn body_bytes(version: &Version) -> u64 {
    if version.is_live() { version.birth.as_ref().map_or(0, |b| b.size_bytes) } else { 0 }
}

/// The number of bytes that a version counts against bandwidth limits.
pub fn weight_of(version: &Version) -> u64 {
    weight(body_bytes(version))
}

/// Returns the size that a change counts as for the in-flight and bandwidth limits: its object data plus a fixed overhead.
pub(super) fn weight(body_bytes: u64) -> u64 {
    body_bytes.saturating_add(HEAD_BYTES)
}

/// The most that one version counts against the limit on bytes in flight. A larger version is streamed at the peer's
/// pace, and never takes more memory than this.
const STREAMED_BYTES: u64 = 4 << 20;

/// Returns how much of the link's limit on bytes in flight a change of `weight` bytes uses. The value is capped, so
/// that one large object cannot block all others.
pub(super) fn room(weight: u64) -> u64 {
    weight.min(STREAMED_BYTES)
}

/// Whether the old and new settings select different changes. If so, changes that were already read must be filtered again.
pub(super) fn is_altered(old: &Settings, new: &Settings) -> bool {
    let origins = |s: &Settings| (s.own_origin.clone(), s.peer_origin.clone(), s.existing_objects, s.deletes_since);
    old.scope() != new.scope() || origins(old) != origins(new)
}

/// A change that the link has read, with the number of its batch.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) change: Change,
    pub(super) batch: u64,
    /// The change's position in the order in which the link read its changes. It stays the same if the change is requeued.
    pub(super) ticket: u64,
}

impl Item {
    pub(super) fn key(&self) -> &str {
        &self.change.version.key
    }
    pub(super) fn row_id(&self) -> (String, VersionId) {
        (self.key().to_string(), self.change.version.id)
    }
    pub(super) fn bytes(&self) -> u64 {
        body_bytes(&self.change.version)
    }
    /// Whether this change's version is older than `other`'s. For two changes of the same version, whether this one was
    /// read first.
    pub(super) fn is_older(&self, other: &Item) -> bool {
        let age = |item: &Item| (item.change.version.birth.as_ref().map(|b| b.order.clone()), item.ticket);
        age(self) < age(other)
    }
    /// Whether this change belongs to the version with this key and ID.
    pub(super) fn is_of(&self, (key, id): &(String, VersionId)) -> bool {
        self.change.version.id == *id && self.change.version.key == *key
    }
    /// Whether this change comes from a backfill, and therefore has lower priority than live changes.
    pub(super) fn is_existing(&self) -> bool {
        self.batch >= super::existing::FIRST_PLACE
    }
}

#[cfg(test)]
mod tests;
