//! Decides whether a client reads the same object at two sites, and if not, why.
//!
//! Unlike a projection, this ignores who wrote a version and what a link would send. The rules only explain a difference.
use super::Filter;
use super::hiding::{Hiding, History, order_as_tuple};
use super::scope::sends_deletes_of;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_model::version::{Birth, Hlc, Order, Origin, Version, VersionKind};

/// A key's current version: the object or delete marker that decides what a client reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Current {
    #[serde(with = "order_as_tuple")]
    pub order: Order,
    /// The object's ETag, or `None` for a delete marker.
    pub etag: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

/// What permanently deleted a version: a client or a lifecycle rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Deleter {
    Client,
    Lifecycle,
}

/// What one site has under one key. Its size does not depend on the number of versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyState {
    pub current: Option<Current>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hiding: Option<Hiding>,
    /// See [`History::restored_at`].
    #[serde(skip_serializing_if = "Option::is_none")]
    restored_at: Option<u64>,
    /// See [`History::unmarked_at`].
    #[serde(skip_serializing_if = "Option::is_none")]
    unmarked_at: Option<u64>,
    /// Set if this site has permanently deleted the other site's current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_other: Option<Deleter>,
    /// When it did that, in Unix milliseconds. Release 0.4.0 does not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted_at: Option<u64>,
}

impl KeyState {
    /// Summarizes a key. `other` is its current version at the other site, if that is known.
    pub fn of(history: &History, other: Option<&Current>) -> KeyState {
        let current = history.current().and_then(|version| {
            let birth = version.birth.as_ref()?;
            let etag = (birth.kind == VersionKind::Object).then(|| birth.etag.clone());
            let tags = version.tags.as_ref().map(|tags| tags.set.clone()).unwrap_or_default();
            Some(Current { order: birth.order.clone(), etag, tags })
        });
        let (deleted_other, deleted_at) = other.and_then(|other| deletion(history, &other.order)).unzip();
        let restored_at = history.restored_at().map(Hlc::bits);
        let unmarked_at = history.unmarked_at().map(Hlc::bits);
        KeyState { current, hiding: history.hiding(), restored_at, unmarked_at, deleted_other, deleted_at }
    }

    pub fn object(&self) -> Option<&Current> {
        self.current.as_ref().filter(|current| current.etag.is_some())
    }

    pub fn order(&self) -> Option<&Order> {
        self.current.as_ref().map(|current| &current.order)
    }

    /// Whether the site serves an object that the marker `hiding` has deleted, and that no client has restored at that site.
    pub fn needs(&self, hiding: &Hiding) -> bool {
        let restored_at = if hiding.may_be_erased { self.restored_at } else { self.unmarked_at };
        self.object().is_some_and(|object| hiding.hides(&object.order)) && restored_at < Some(hiding.base.hlc.bits())
    }

    /// Returns the marker that a recovering site stores because of a delete that its peer knows.
    pub fn to_copy<'a>(&'a self, theirs: &'a KeyState) -> Option<CopiedMarker<'a>> {
        let hiding = theirs.hiding.as_ref()?;
        if self.current.is_some() {
            return self.needs(hiding).then_some(CopiedMarker { hiding, is_needed: true });
        }
        let is_unknown = self.hiding.as_ref().is_none_or(|own| own.base.hlc < hiding.base.hlc);
        is_unknown.then_some(CopiedMarker { hiding, is_needed: theirs.current.is_some() })
    }
}

/// A delete marker that a recovering site copies from its peer.
pub struct CopiedMarker<'a> {
    pub hiding: &'a Hiding,
    /// Whether either site has a version that the marker must hide. Otherwise only the marker's tombstone is stored, as
    /// evidence of the delete in case another site comes back with the object.
    pub is_needed: bool,
}

/// Returns what has permanently deleted a version, and when.
fn deletion(history: &History, order: &Order) -> Option<(Deleter, u64)> {
    let birth = Some(Birth::blank(order.clone(), VersionKind::Object));
    let version = Version { birth, ..Version::blank(&history.versions().first()?.key, order.version_id) };
    // Every write of the null version has that ID, so only a tombstone that names this write counts.
    let is_meant =
        |it: &&Version| !it.id.is_null() || it.birth.as_ref().is_some_and(|it| it.base.as_ref() == Some(order));
    let records = [Some(version.id), version.displaced_id()].into_iter().filter_map(|id| history.find(id?));
    let purge = records.filter(is_meant).find_map(Version::purged)?;
    Some((if purge.origin.is_lifecycle() { Deleter::Lifecycle } else { Deleter::Client }, purge.hlc.millis()))
}

/// What one rule sends to the other site.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sending {
    pub rule: String,
    pub bucket: String,
    /// The bucket's name at the destination.
    pub destination: String,
    pub filter: Filter,
    pub delete_markers: bool,
    pub version_deletes: bool,
    /// See [`crate::Settings::deletes_since`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletes_since: Option<u64>,
    pub relays: bool,
    /// The rule skips the versions that were written before this time.
    pub since: Option<u64>,
    /// Whether the link is suspended.
    pub is_held: bool,
}

impl Sending {
    /// Whether the rule sends a key's delete markers. They have no tags, so a filter on tags excludes them.
    pub fn sends_markers_of(&self, key: &str) -> bool {
        self.delete_markers && self.filter.tags.is_empty() && key.starts_with(&self.filter.prefix)
    }
}

/// One of the two sites of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Here,
    There,
}

/// A site, and its rules for the bucket, the highest priority first.
#[derive(Clone, Debug, Default)]
pub struct Party {
    pub site: Origin,
    pub rules: Vec<Sending>,
}

/// What is compared, and what the two sites send each other.
#[derive(Clone, Debug, Default)]
pub struct ComparedPair {
    pub filter: Filter,
    /// The filters of the rules with a higher priority, whose objects are not compared.
    pub yields_to: Vec<Filter>,
    pub here: Party,
    pub there: Party,
    /// When the expiry rules last changed, if the two sites share them. An expiry that was due by then applies at both sites.
    /// Each site applies later expiries itself, because the other may have applied a rule before it learned of its removal.
    pub expiries_until: Option<Hlc>,
}

/// Why a site does not serve what the other one does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A link has yet to deliver the change.
    Pending,
    /// A third site wrote the version, and the rule does not relay it.
    NotRelayed,
    /// The site wrote the version itself, and has lost it.
    Lost,
    /// The site serves a deleted object whose marker is gone.
    Revived,
    /// The version is older than a rule that skips existing objects.
    TooOld,
    /// No rule sends anything to the site.
    OneWay,
    /// The object was deleted or replaced at this site, which only receives it.
    ChangedAtDestination,
    /// The permanent delete is older than the site's upgrade, or than a rule that skips existing objects.
    EarlierPurge,
    /// The site only receives the bucket, and keeps an object that its source's lifecycle rules have expired.
    Archived,
    /// The rule does not send permanent deletes.
    WithheldPurge,
    /// The rule does not send delete markers.
    WithheldMarker,
    /// The other site's own lifecycle rules have expired the object. Between sites that share their rules, `expiry.rs`
    /// replaces this with one of the following causes.
    Expired,
    /// The site has yet to apply an expiry that stands.
    Unexpired,
    /// The site hides an object whose expiry was cancelled.
    Cancelled,
    /// The site's lifecycle rules have permanently deleted an object that is not due at the other site.
    Purged,
}

/// A key under which clients read different things.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    pub key: String,
    /// The site that lacks a change.
    pub side: Side,
    pub cause: Cause,
    /// The version that only one site serves, or the marker that only one has.
    pub version: Order,
    /// The rule that sends the key to `side`.
    pub rule: Option<String>,
    /// The marker that the site needs or, for [`Cause::Cancelled`], must remove.
    pub hiding: Option<Hiding>,
}

fn selects(filter: &Filter, key: &str, object: &Current) -> bool {
    key.starts_with(&filter.prefix) && filter.tags.iter().all(|(name, value)| object.tags.get(name) == Some(value))
}

/// One site's part in the comparison of a key.
#[derive(Clone, Copy)]
struct End<'a> {
    side: Side,
    site: &'a Origin,
    state: &'a KeyState,
    /// The rule that sends the key to the other site.
    rule: Option<&'a Sending>,
}

impl End<'_> {
    fn sends_markers(&self) -> bool {
        self.rule.is_some_and(|rule| rule.sends_markers_of(&rule.filter.prefix))
    }

    /// Whether the site's rule sends its permanent delete of the other site's current version.
    fn sends_purge(&self) -> bool {
        let at = self.state.deleted_at.unwrap_or(u64::MAX);
        let sends = |rule: &Sending| sends_deletes_of(rule.version_deletes, rule.deletes_since, at);
        self.rule.is_some_and(|rule| sends(rule) && rule.since <= Some(at))
    }
}

impl ComparedPair {
    /// Compares one key. Returns `None` if clients read the same, or if the filters leave the key's newest object out.
    pub fn compare(&self, key: &str, here: &KeyState, there: &KeyState) -> Option<Mismatch> {
        let object = here.object().into_iter().chain(there.object()).max_by_key(|object| &object.order)?;
        if !selects(&self.filter, key, object) || self.yields_to.iter().any(|higher| selects(higher, key, object)) {
            return None;
        }
        let [here, there] =
            [(Side::Here, &self.here, here), (Side::There, &self.there, there)].map(|(side, party, state)| End {
                side,
                site: &party.site,
                state,
                rule: party.rules.iter().find(|it| selects(&it.filter, key, object)),
            });
        let (newer, older) = if here.state.order() > there.state.order() { (here, there) } else { (there, here) };
        let newest = newer.state.current.as_ref()?;
        let revived = self.marker_for_revived(here, there).or_else(|| self.marker_for_revived(there, here));
        let (side, cause) = match &revived {
            Some((side, _)) => (*side, Cause::Revived),
            None => explain(newer, older, newest)?,
        };
        let (lacking, other) = if side == Side::Here { (here, there) } else { (there, here) };
        let is_archive = lacking.rule.is_none() && other.rule.is_some();
        let cause = if cause == Cause::Expired && is_archive { Cause::Archived } else { cause };
        let is_about_object = matches!(cause, Cause::Revived | Cause::ChangedAtDestination);
        let version = if is_about_object { object.order.clone() } else { newest.order.clone() };
        let rule = other.rule.map(|it| it.rule.clone());
        let hiding = revived.map(|(_, hiding)| hiding.clone());
        Some(Mismatch { key: key.into(), side, cause, version, rule, hiding })
    }

    /// If `site` serves a deleted object, returns its side and the delete marker that it needs. The marker comes from
    /// its own history or from the `other` site.
    fn marker_for_revived<'a>(&self, site: End<'a>, other: End<'a>) -> Option<(Side, &'a Hiding)> {
        let sends_purge = other.state.deleted_other == Some(Deleter::Client) && other.sends_purge();
        let may_take = |it: &&Hiding| other.sends_markers() && !sends_purge && it.is_shared(self.expiries_until);
        let mut markers = site.state.hiding.iter().chain(other.state.hiding.iter().filter(may_take));
        markers.find(|hiding| site.state.needs(hiding)).map(|hiding| (site.side, hiding))
    }
}

/// Returns the site that lacks a change, and why. `newest` is the current version at `newer`.
fn explain(newer: End<'_>, older: End<'_>, newest: &Current) -> Option<(Side, Cause)> {
    // The ID is left out, because that of a null version can differ between sites.
    let is_same_write = |it: &Current| (it.order.hlc, &it.order.origin) == (newest.order.hlc, &newest.order.origin);
    let is_marker = newest.etag.is_none();
    if !is_marker && older.state.object().is_some_and(|it| is_same_write(it) || it.etag == newest.etag) {
        return None;
    }
    let hidden = older.state.hiding.as_ref().filter(|hiding| hiding.hides(&newest.order));
    let hider = hidden.map(|hiding| if hiding.is_expiry() { Deleter::Lifecycle } else { Deleter::Client });
    let is_expired = is_marker && newer.state.hiding.as_ref().is_some_and(Hiding::is_expiry);
    Some(match (older.state.deleted_other.or(hider), older.rule, newer.rule) {
        (Some(Deleter::Lifecycle), ..) => (newer.side, Cause::Expired),
        (Some(Deleter::Client), None, _) if is_marker => (newer.side, Cause::OneWay),
        (Some(Deleter::Client), None, _) => (older.side, Cause::ChangedAtDestination),
        (Some(Deleter::Client), Some(_), _) if older.sends_purge() || is_marker && older.sends_markers() => {
            (newer.side, Cause::Pending)
        }
        (Some(Deleter::Client), Some(rule), _) if rule.version_deletes || rule.deletes_since.is_some() => {
            (newer.side, Cause::EarlierPurge)
        }
        (Some(Deleter::Client), Some(_), _) => (newer.side, Cause::WithheldPurge),
        (None, ..) if is_expired => (older.side, Cause::Expired),
        (None, ..) if newest.order.origin == *older.site => (older.side, Cause::Lost),
        (None, _, None) if is_marker => (newer.side, Cause::ChangedAtDestination),
        (None, _, None) => (older.side, Cause::OneWay),
        (None, ..) if is_marker && !newer.sends_markers() => (older.side, Cause::WithheldMarker),
        (None, _, Some(rule)) if !rule.relays && newest.order.origin != *newer.site => (older.side, Cause::NotRelayed),
        (None, _, Some(rule)) if Some(newest.order.hlc.millis()) < rule.since => (older.side, Cause::TooOld),
        (None, _, Some(_)) => (older.side, Cause::Pending),
    })
}

#[cfg(test)]
mod tests;
