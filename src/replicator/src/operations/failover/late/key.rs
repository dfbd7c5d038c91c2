//! Concludes from the versions of one key what has become of its late write. Pure.
//!
//! An incident splits the versions in two. Those that *precede* it give the state that the key last had at the lost site. The
//! others *follow* it: covers, the writes of clients, and accepted copies. Each version names the one that was the newest when it
//! was written, its *base*, so every site can tell alike whether clients ever saw the lost site's state.
use crate::operations::restore::versions_read_alike;
use isthmus_report::failover::LateState;
use storage_model::version::{Birth, Hlc, Order, Origin, Version, VersionKind};
use storage_object::recovery_window::source_id;
use storage_object::site_roles::{Incident, Incidents, later_changes};

/// All records of one key, including tombstones, in any order.
pub(super) struct History<'a> {
    pub incidents: &'a Incidents,
    pub incident: &'a Incident,
    pub versions: &'a [Version],
}

/// A key whose late write is pending or has taken effect by itself.
#[derive(Debug)]
pub(super) struct LateKey {
    pub state: LateState,
    /// Whether a client has changed the key since the failover.
    pub is_changed: bool,
    /// The record that the lost site changed last, and when it did.
    pub last_changed: Version,
    pub written_at: u64,
    /// The version or delete marker that was current at the lost site.
    pub wanted: Option<Version>,
    /// The version or delete marker that is current now.
    pub current: Option<Version>,
}

fn order(version: &Version) -> Option<&Order> {
    version.birth.as_ref().map(|birth| &birth.order)
}

/// Returns the version if it is an object, and not a delete marker. Unlike [`Version::is_delete_marker`], this works
/// for tombstones too.
fn object(version: Option<&Version>) -> Option<&Version> {
    version.filter(|it| it.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::Object))
}

pub(super) fn reads_alike(one: Option<&Version>, other: Option<&Version>) -> bool {
    versions_read_alike(object(one), object(other))
}

impl History<'_> {
    /// Returns `None` if the key has no late write, or if that needs no decision any more.
    pub fn late_key(&self) -> Option<LateKey> {
        if self.incident.is_unforced() {
            return self.covered_delete();
        }
        let changes = self.versions.iter().filter_map(|version| Some((self.incident.changed_at(version)?, version)));
        let (written_at, last_changed) = changes.max_by_key(|(at, _)| *at)?;

        // An operator cannot accept what a client has permanently deleted since.
        let wanted = self.state_at_lost_site();
        if wanted.is_some_and(|version| !version.is_live()) {
            return None;
        }

        // The date of a multipart upload is that of its beginning, so only its cover shows that it was late.
        let writes = Vec::from_iter(self.following().filter(|(version, _)| !version.is_expiry_marker()));
        let first_write = writes.iter().min_by_key(|(_, birth)| &birth.order);
        let is_covered = first_write.is_some_and(|(_, birth)| self.is_cover(birth));
        let is_recent = self.incident.spans(written_at);
        let is_own = wanted.and_then(order).is_some_and(|it| it.origin.as_str() == self.incident.site);
        let may_be_late = is_recent || (is_covered && is_own);
        if !may_be_late {
            return None;
        }

        // Clients saw the lost site's state only if it is current, or a later version names it as its base.
        let current = self.versions.iter().filter(|version| version.is_live()).max_by_key(|version| order(version));
        let is_current = current.and_then(order) == wanted.and_then(order);
        let has_replaced_it = |(version, birth): (&Version, &Birth)| {
            // A cover has that base too, if only tags were changed late.
            if self.is_cover(birth) {
                return false;
            }
            // The lost site expires objects before it has the covers.
            let may_have_expired_there = is_covered && is_recent && version.is_expiry_marker();
            !may_have_expired_there && birth.base.as_ref() == wanted.and_then(order)
        };
        let mut successors = self.following().chain(self.born().filter(|(_, birth)| self.is_of_other_loss(birth)));
        let has_taken_effect = writes.is_empty() || is_current || successors.any(has_replaced_it);

        // It does not matter whether an operator has accepted the write, or a client has repeated it.
        if !has_taken_effect && writes.iter().any(|(version, birth)| self.repeats(version, birth, wanted)) {
            return None;
        }

        let has_client_written = writes.iter().any(|(_, birth)| !self.is_cover(birth));
        Some(LateKey {
            state: if has_taken_effect { LateState::InEffect } else { LateState::Pending },
            is_changed: has_client_written || self.has_changed_versions(),
            last_changed: last_changed.clone(),
            written_at,
            wanted: wanted.cloned(),
            current: current.cloned(),
        })
    }

    /// Finds the late delete of an unforced incident. Its cover has its date, so any later write replaces both and settles the key.
    fn covered_delete(&self) -> Option<LateKey> {
        let live = self.born().filter(|(version, _)| version.is_live());
        let (current, cover) = live.max_by_key(|&(_, birth)| &birth.order)?;
        if !self.incident.has_cover(cover) {
            return None;
        }

        let was_there = |(version, birth): &(&Version, &Birth)| {
            let is_late_cover = birth.is_cover() && self.incident.spans(birth.order.hlc.millis());
            // Accepting must not bring back a version that a client has permanently deleted, even after this delete.
            let was_deleted =
                version.purged().is_some_and(|purge| purge.hlc < cover.order.hlc || !purge.origin.is_lifecycle());
            birth.order < cover.order && !is_late_cover && !was_deleted
        };
        let below = self.born().filter(was_there).max_by_key(|&(_, birth)| &birth.order);

        // If that is still the covered object, the delete has not been published yet, or has expired.
        let wanted = below.filter(|(_, birth)| cover.base.as_ref() != Some(&birth.order));
        Some(LateKey {
            state: LateState::Pending,
            is_changed: later_changes(current).next().is_some(),
            last_changed: current.clone(),
            written_at: cover.order.hlc.millis(),
            wanted: wanted.map(|(version, _)| version.clone()),
            current: Some(current.clone()),
        })
    }

    /// Whether a later version is an accepted copy of the state `wanted`, or reads like it.
    fn repeats(&self, version: &Version, birth: &Birth, wanted: Option<&Version>) -> bool {
        // A cover can be a copy of the same version, without its late tags.
        let is_copy = wanted.is_some_and(|it| birth.restored_from() == Some(source_id(it)));
        let is_accepted_copy = is_copy && !self.is_cover(birth);
        is_accepted_copy || reads_alike(wanted, Some(version))
    }

    /// Returns what was current before the changes that the lost site made from a time on. It may be a tombstone by now.
    pub fn state_before(&self, since_millis: u64) -> Option<&Version> {
        let is_undone =
            |origin: &Origin, hlc: Hlc| origin.as_str() == self.incident.site && hlc.millis() >= since_millis;
        let existed = |version: &&Version| {
            let was_created = order(version).is_some_and(|it| !is_undone(&it.origin, it.hlc));
            was_created && version.purged().is_none_or(|purge| is_undone(&purge.origin, purge.hlc))
        };
        self.versions.iter().filter(existed).max_by_key(|version| order(version))
    }

    /// Returns the version or delete marker that the lost site's clients had made current when it stepped down.
    fn state_at_lost_site(&self) -> Option<&Version> {
        let incident = self.incident;
        let was_there = |version: &&Version| {
            let Some(birth) = &version.birth else { return false };
            let Order { origin, hlc, .. } = &birth.order;

            // A site can be lost before it has sent the covers of an earlier incident. They are no client's writes.
            let is_late_cover = birth.is_cover() && origin.as_str() == incident.site && incident.spans(hlc.millis());
            let was_deleted = version.purged().is_some_and(|purge| incident.precedes(&purge.origin, purge.hlc));
            let is_foreign = is_late_cover || version.is_expiry_marker() || self.is_of_other_loss(birth);
            incident.precedes(origin, *hlc) && !was_deleted && !is_foreign
        };
        self.versions.iter().filter(was_there).max_by_key(|version| order(version))
    }

    /// Whether another site wrote a version while it was lost too, so that this incident's site may never have had it.
    fn is_of_other_loss(&self, birth: &Birth) -> bool {
        let Order { origin, hlc, .. } = &birth.order;
        let is_its_late_write = |other: &Incident| {
            let was_still_away = other.returned_at.is_none_or(|end| end > self.incident.forced_at);
            other.site == origin.as_str() && other.spans(hlc.millis()) && was_still_away
        };
        origin.as_str() != self.incident.site && self.incidents.all.iter().any(is_its_late_write)
    }

    fn born(&self) -> impl Iterator<Item = (&Version, &Birth)> {
        self.versions.iter().filter_map(|version| Some((version, version.birth.as_ref()?)))
    }

    /// Lists the versions that were written after the failover, and the markers of lifecycle rules.
    fn following(&self) -> impl Iterator<Item = (&Version, &Birth)> {
        self.born().filter(|(version, birth)| {
            version.is_expiry_marker() || !self.incident.precedes(&birth.order.origin, birth.order.hlc)
        })
    }

    /// Whether a client has changed tags or an ACL, or permanently deleted a version, since the failover.
    fn has_changed_versions(&self) -> bool {
        let mut changes = self.versions.iter().flat_map(later_changes);
        changes.any(|(origin, hlc)| !origin.is_lifecycle() && !self.incident.precedes(origin, hlc))
    }

    /// Whether a version only hides a late write. Release 0.3 did not mark its covers, but each of them repeats its base.
    fn is_cover(&self, birth: &Birth) -> bool {
        if birth.is_cover() {
            return true;
        }
        if !self.incidents.may_be_cover(birth) {
            return false;
        }

        // The cover of a key without versions is a delete marker.
        let Some(base) = &birth.base else { return birth.kind == VersionKind::DeleteMarker };

        // A late permanent delete may have removed the base.
        let live = self.versions.iter().filter(|version| version.is_live());
        let base = live.filter_map(|version| version.birth.as_ref()).find(|other| other.order == *base);
        base.is_none_or(|base| (base.kind, &base.etag) == (birth.kind, &birth.etag))
    }
}

#[cfg(test)]
mod tests;
