//! Makes the last event of a key agree with what clients read, although the versions of other sites arrive in any order.
//!
//! The decisions use only the key's versions. Each version names its *base*, the newest one that its writer had. A *cover* is
//! a version that repeats the key's state, so that a late write does not become current.
//!
//! - Another site's change has no event if it was already hidden when it arrived, by a cover or by a version of this site.
//! - A cover has an event only if it corrects what the target was told, as it does at the site that made the late write.
//! - If the event of an older version follows that of the current one, the latter is repeated.
use super::changes::{DeliveryCursor, VersionChange, all_of};
use super::name::EventName;
use std::collections::VecDeque;
use std::sync::Arc;
use storage_model::version::{Birth, Order, Origin, Version, VersionKind};
use storage_object::recovery_window::source_id;
use storage_object::{Error, Objects};

/// The undelivered events of one key, in order.
pub(super) type KeyChanges = VecDeque<(Arc<Version>, VersionChange)>;

/// A notification target or a listener.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    /// The site at which the target is subscribed.
    pub here: &'a Origin,
    pub takes_replicated: bool,
    pub told: &'a DeliveryCursor,
}

impl Target<'_> {
    /// Whether an event may be for this target. A cover can concern it whichever site has written that.
    pub fn may_want(&self, version: &Version, change: &VersionChange) -> bool {
        self.takes(change) || is_new_cover(version, change)
    }

    fn takes(&self, change: &VersionChange) -> bool {
        self.takes_replicated || change.origin == *self.here
    }

    /// Returns the events to deliver for the `changes` of one key.
    pub async fn events(self, objects: &Objects, bucket: &str, changes: KeyChanges) -> Result<KeyChanges, Error> {
        let Some(key) = changes.front().map(|(version, _)| version.key.clone()) else { return Ok(changes) };
        let has_cover = changes.iter().any(|(version, change)| is_new_cover(version, change));
        let has_replicated = changes.iter().any(|(_, change)| change.origin != *self.here);

        // What this site's clients write is in order, and needs no read. Only a cover needs the key's tombstones.
        let versions = if has_cover {
            let mut versions = Box::pin(objects.packs.stretch(bucket, &key, None, 1)).await?.versions;
            versions.retain(|version| version.key == key && !version.is_stub());
            versions
        } else if has_replicated {
            let oldest = changes.iter().filter_map(|(version, _)| order(version)).map(|it| it.hlc).min();
            Box::pin(objects.reader.versions_since(bucket, &key, oldest)).await?
        } else {
            return Ok(changes);
        };
        Ok(self.decide(changes, &versions))
    }

    /// Decides on the `changes` of a key. `versions` has at least the live versions that are newer than the changed ones.
    fn decide(&self, mut changes: KeyChanges, versions: &[Version]) -> KeyChanges {
        changes.retain(|(version, change)| {
            if !is_new_cover(version, change) {
                return change.origin == *self.here || !self.is_hidden(version, change, versions);
            }
            let changes_key = !repeats_base(version, versions);
            (changes_key && self.takes(change)) || self.knows_hidden_change(version, versions)
        });
        let repeated = self.current_again(&changes, versions);
        changes.extend(repeated);
        changes
    }

    /// Whether the clients of this site never saw another site's change as the state of its key.
    fn is_hidden(&self, version: &Version, change: &VersionChange, versions: &[Version]) -> bool {
        versions.iter().filter(|it| it.is_live() && !it.is_expiry_marker()).any(|above| {
            let Some(birth) = &above.birth else { return false };
            if birth.is_cover() {
                return hides(above, version, change);
            }

            // A base says nothing about the versions that were permanently deleted by then.
            let is_overtaken = version.is_live() && order(version).is_some_and(|it| birth.overtakes(it));
            birth.order.origin == *self.here && is_overtaken
        })
    }

    /// Whether the target has had an event that a cover takes back. It gets every event of this site's clients.
    fn knows_hidden_change(&self, cover: &Version, versions: &[Version]) -> bool {
        versions.iter().any(|version| {
            let is_known = |it: &VersionChange| it.origin == *self.here || self.told.has_told(version.id, it);
            all_of(version).iter().any(|change| is_known(change) && hides(cover, version, change))
        })
    }

    /// Returns the event of the current version, if the `changes` would leave the target with an older one.
    fn current_again(&self, changes: &KeyChanges, versions: &[Version]) -> Option<(Arc<Version>, VersionChange)> {
        let (last, _) = changes.iter().rfind(|(_, change)| change.name.adds_version())?;
        let current = versions.iter().filter(|it| it.is_live()).max_by_key(|it| order(it))?;
        let birth = current.birth.as_ref()?;
        let change = all_of(current).into_iter().find(|it| it.name.adds_version())?;

        // An expiry marker is taken back when a version arrives that is newer than the expired one.
        let is_stale_expiry = current.is_expiry_marker() && order(last) > birth.base.as_ref();
        let is_outdated = order(last) < order(current) && !is_stale_expiry;

        // Any other event is still ahead in the change feed. That of a cover may have been left out.
        let has_passed =
            if birth.is_cover() { !repeats(current, last) } else { self.told.may_have_told(current.id, &change) };
        (is_outdated && has_passed).then(|| (Arc::new(current.clone()), change))
    }
}

fn order(version: &Version) -> Option<&Order> {
    version.birth.as_ref().map(|birth| &birth.order)
}

fn is_new_cover(version: &Version, change: &VersionChange) -> bool {
    change.name.adds_version() && version.birth.as_ref().is_some_and(Birth::is_cover)
}

/// Whether a cover reads like `version`.
fn repeats(cover: &Version, version: &Version) -> bool {
    let (Some(birth), Some(other)) = (&cover.birth, &version.birth) else { return false };
    match birth.kind {
        VersionKind::DeleteMarker => other.kind == VersionKind::DeleteMarker,
        VersionKind::Object => birth.restored_from() == Some(source_id(version)),
    }
}

/// Whether a cover has left its key as the clients of its site read it. One that undoes a write has not.
fn repeats_base(cover: &Version, versions: &[Version]) -> bool {
    let Some(birth) = &cover.birth else { return false };
    let earlier = || versions.iter().filter(|it| order(it).is_some_and(|at| Some(at) <= birth.base.as_ref()));
    let live = earlier().filter(|it| it.is_live()).max_by_key(|it| order(it));
    if live.is_none() && birth.kind == VersionKind::DeleteMarker {
        return true;
    }

    // A late permanent delete may since have removed the version that was current.
    earlier().any(|it| order(it) >= live.and_then(order) && repeats(cover, it))
}

/// Whether a cover keeps another site's `change` of `version` from the clients.
fn hides(cover: &Version, version: &Version, change: &VersionChange) -> bool {
    let Some(birth) = &cover.birth else { return false };
    if change.origin == birth.order.origin || change.at > birth.order.hlc {
        return false;
    }
    if order(version).is_some_and(|it| birth.overtakes(it)) {
        return true;
    }

    // The cover has the state that its source had before the change.
    let tags = |it: &Version| it.tags.as_ref().map(|tags| tags.set.clone()).unwrap_or_default();
    let access = |it: &Version| it.access.as_ref().map(|list| list.text.clone());
    match change.name {
        EventName::RemovedForGood => {
            let is_base = birth.base.as_ref() == order(version);
            repeats(cover, version) && (is_base || birth.kind == VersionKind::Object)
        }
        EventName::TagsPut | EventName::TagsDeleted => repeats(cover, version) && tags(cover) != tags(version),
        EventName::AccessListPut => repeats(cover, version) && access(cover) != access(version),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
