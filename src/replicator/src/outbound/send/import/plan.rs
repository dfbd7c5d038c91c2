//! Decides what the local record of a version needs in order to match the source. Pure.
//!
//! Tags, locks and deletes are compared by value and stamped here. The catalog's own stamps only say when a change was
//! noticed, and a catalog that is rebuilt has different ones.
use isthmus_link::cover;
use storage_model::version::guard::RetentionMode;
use storage_model::version::{Birth, Guards, Hlc, Order, Origin, Purges, Stamp, Tags, Version, VersionKind, merge};

/// What an import copies, and what it may change in the local bucket.
#[derive(Clone, Debug)]
pub(super) struct Policy {
    pub origin: Origin,
    /// Whether the source also overrides local writes and locks.
    pub is_mirror: bool,
    /// Whether everything that the local bucket has stays as it is, as in a restore from a copy.
    pub only_adds: bool,
    /// Whether a null version that was deleted locally is copied again.
    pub restores: bool,
    pub delete_markers: bool,
    pub version_deletes: bool,
    /// The permanent deletes of data that the catalog noticed before this time are not followed, in Unix milliseconds.
    pub deletes_since: u64,
    pub tags: bool,
    pub locks: bool,
}

/// What to do about one version.
#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Equal,
    /// The sides differ as configured: by the rule, a local lifecycle rule or a local lock.
    Excluded,
    /// The sides differ, and the import cannot or must not change that.
    Stuck(&'static str),
    /// Store this version, with the source's data.
    Copy(Version),
    /// Merge this change, which needs no data. The text names the difference.
    Change(Version, &'static str),
}

impl Policy {
    /// Compares the source's record of a version (`wanted`) with the local one (`held`).
    pub fn plan(&self, wanted: Option<&Version>, held: Option<&Version>, now_millis: u64) -> Step {
        match (live(wanted), live(held)) {
            (None, None) => Step::Equal,
            (None, Some(_)) if self.only_adds => Step::Equal,
            (Some((_, theirs)), Some((_, ours))) if self.only_adds && is_same_write(theirs, ours) => Step::Equal,
            (Some(_), None) if self.only_adds && held.is_some_and(|held| held.purged().is_some()) => Step::Excluded,
            (None, Some((held, ours))) => self.delete(wanted, held, ours, now_millis),
            (Some((wanted, theirs)), Some((held, ours))) if is_same_write(theirs, ours) => {
                self.update(wanted, held, now_millis)
            }
            (Some((wanted, theirs)), _) => self.create(wanted, theirs, held),
        }
    }

    /// Whether the local bucket has a copy's delete marker under another ID. Markers have no metadata, so at a store that
    /// assigns its own IDs, only their position tells. `theirs` and `ours` must include all records of the marker's key.
    pub fn has_marker(&self, marker: &Version, theirs: &[Version], ours: &[Version]) -> bool {
        if !self.only_adds || !marker.is_delete_marker() {
            return false;
        }
        let of_key = |version: &&Version| version.key == marker.key;
        let objects = theirs.iter().filter(of_key).filter(|it| it.is_live() && !it.is_delete_marker());
        let hidden = objects.filter_map(time).filter(|at| Some(*at) < time(marker)).max();
        let next = ours.iter().filter(of_key).filter(|it| time(it) > hidden).min_by_key(|it| time(it));
        next.is_some_and(|next| {
            let is_marker = next.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::DeleteMarker);
            is_marker && theirs.iter().filter(of_key).all(|it| it.id != next.id)
        })
    }

    /// Whether a copy's object is a cover that the local bucket must not get, because it knows the delete of the repeated version
    /// or of a hidden one. `ours` must include all records of the key.
    pub fn is_needless_cover(&self, version: &Version, ours: &[Version]) -> bool {
        if !self.only_adds || !cover::has_form(version) {
            return false;
        }
        let mut of_key = ours.iter().filter(|it| it.key == version.key);
        let Some(original) = of_key.clone().find(|it| cover::date(version.id, &it.key, it.id).is_some()) else {
            return false;
        };
        let is_hidden = |it: &Version| it.purged().is_some() && time(it) > time(original) && time(it) < time(version);
        original.purged().is_some() || of_key.any(is_hidden)
    }

    /// Returns the tombstone that keeps an overwritten null version from being retained under another ID.
    pub fn overwritten(&self, held: &Version, now_millis: u64) -> Option<Version> {
        let is_deleted = held.is_live() && self.deletes(held) && held.guards().permit_purge(now_millis).is_ok();
        held.displaced_tombstone(self.stamp(held, now_millis)).filter(|_| is_deleted)
    }

    fn deletes(&self, held: &Version) -> bool {
        self.version_deletes || self.delete_markers && held.is_delete_marker()
    }

    fn stamp(&self, held: &Version, now_millis: u64) -> Stamp {
        Stamp::new(Hlc::from_millis(now_millis).max(held.max_hlc().next()), self.origin.clone())
    }

    fn create(&self, wanted: &Version, theirs: &Birth, held: Option<&Version>) -> Step {
        if wanted.is_delete_marker() && !self.delete_markers {
            return Step::Excluded;
        }
        let mut birth = theirs.clone();
        let ours = held.and_then(|held| held.birth.as_ref());
        let is_in_the_way = |held: &&Version| {
            if wanted.id.is_null() {
                ours.is_some_and(|ours| ours.order >= theirs.order)
            } else {
                held.is_live() || held.purged().is_some()
            }
        };
        match (held.filter(is_in_the_way), ours) {
            (None, _) => {}
            (Some(held), _) if held.is_by_lifecycle() && !self.is_mirror => return Step::Excluded,
            // The source's timestamps may be too coarse to order two writes of one key.
            (Some(held), Some(ours))
                if wanted.id.is_null()
                    && (self.is_mirror
                        || self.restores && !held.is_live()
                        || ours.order.hlc.millis() == theirs.order.hlc.millis()) =>
            {
                birth.order.hlc = ours.order.hlc.next();
            }
            (Some(held), _) if !held.is_live() => return Step::Stuck("it was permanently deleted at this site"),
            _ if wanted.id.is_null() => return Step::Stuck("a newer write at this site has replaced it"),
            _ => return Step::Stuck("the size or ETag differs under the same version ID"),
        }
        let tags = wanted.tags.clone().filter(|_| self.tags);
        let later_guards = if self.locks { wanted.guards() } else { Guards::default() };
        Step::Copy(Version { birth: Some(birth), tags, later_guards, ..Version::blank(&wanted.key, wanted.id) })
    }

    fn update(&self, wanted: &Version, held: &Version, now_millis: u64) -> Step {
        let stamp = self.stamp(held, now_millis);
        let mut change =
            Version { birth: held.birth.clone().filter(|_| held.id.is_null()), ..Version::blank(&held.key, held.id) };
        let tags = |version: &Version| version.tags.as_ref().map(|tags| tags.set.clone()).unwrap_or_default();
        if self.tags && tags(wanted) != tags(held) {
            change.tags = Some(Tags::new(stamp.clone(), tags(wanted)));
        }
        if self.locks {
            change.later_guards = self.lock_change(&wanted.guards(), &held.guards(), &stamp);
        }
        let mut after = held.clone();
        merge::join(&mut after, &change);
        let lock = |version: &Version| (version.guards().retention_at(now_millis), version.guards().is_held());
        if change.tags.is_some() {
            Step::Change(change, "the tags differ")
        } else if lock(&after) != lock(held) {
            Step::Change(change, "the retention or legal hold differs")
        } else if self.is_mirror && lock(held) != lock(wanted) {
            Step::Stuck("its compliance retention at this site cannot be shortened")
        } else {
            Step::Equal
        }
    }

    /// Returns the change that makes the local lock at least as strict as the source's and, for a mirror, no stricter.
    fn lock_change(&self, wanted: &Guards, held: &Guards, stamp: &Stamp) -> Guards {
        // Merging removes the locks that the source has set and lifted, and leaves those that were set here afterwards.
        let mut all = held.clone();
        all.join(wanted);
        let now = stamp.hlc.millis();
        let stamp = Stamp::new(stamp.hlc.max(all.max_hlc().next()), stamp.origin.clone());
        if all.is_held() != wanted.is_held() && (self.is_mirror || wanted.is_held()) {
            all.join(&all.hold(wanted.is_held(), &stamp));
        }
        let (ours, theirs) = (all.retention_at(now), wanted.retention_at(now));
        let is_weaker = theirs.is_some_and(|theirs| {
            ours.is_none_or(|ours| ours.mode == RetentionMode::Governance && ours.until_millis < theirs.until_millis)
        });
        if (is_weaker || self.is_mirror && ours != theirs)
            && let Ok(change) = all.retain(theirs, true, &stamp)
        {
            all.join(&change);
        }
        all
    }

    fn delete(&self, tombstone: Option<&Version>, held: &Version, ours: &Birth, now_millis: u64) -> Step {
        // The tombstone of a null version names the write that it deletes, so a later local write survives.
        let is_meant = |tombstone: &Version| {
            let deleted = tombstone.birth.as_ref().map(|birth| birth.base.as_ref().unwrap_or(&birth.order));
            tombstone.purged().is_some()
                && (!held.id.is_null()
                    || deleted.is_some_and(|deleted| ours.order.hlc.millis() <= deleted.hlc.millis()))
        };
        if !self.is_mirror && !tombstone.is_some_and(is_meant) {
            let is_expected = !self.version_deletes || held.is_by_lifecycle();
            let stuck = Step::Stuck("it exists only at this site; delete it if it is not needed");
            return if is_expected { Step::Excluded } else { stuck };
        }
        if !self.deletes(held) {
            return Step::Excluded;
        }
        let is_earlier = tombstone.and_then(Version::purged).is_some_and(|it| it.hlc.millis() < self.deletes_since);
        if is_earlier && !held.is_delete_marker() {
            return Step::Stuck("it was deleted at the source before the upgrade; verify with --repair --existing");
        }
        let stamp = self.stamp(held, now_millis).removing(held);
        let mut seen = held.guards();
        if self.is_mirror {
            seen.join(&seen.lift_governance());
            seen.join(&seen.hold(false, &stamp));
        } else if let Some(tombstone) = tombstone.filter(|_| self.locks) {
            seen.join(&tombstone.later_guards);
        }
        if seen.permit_purge(now_millis).is_err() {
            let stuck = Step::Stuck("it was deleted at the source, but is locked at this site");
            return if self.is_mirror { stuck } else { Step::Excluded };
        }
        let blank = Version::blank(&held.key, held.id);
        let change = if held.id.is_null() {
            // The lowest possible order, so that the source's next write of the key sorts above it.
            let order = Order { hlc: ours.order.hlc.next(), origin: self.origin.clone(), version_id: held.id };
            let birth = Birth { base: Some(ours.order.clone()), ..Birth::blank(order, VersionKind::DeleteMarker) };
            Version { birth: Some(birth), purges: stamp.into(), ..blank }
        } else {
            Version { later_guards: seen.clone(), purges: Purges::one(seen, stamp), ..blank }
        };
        Step::Change(change, "it was deleted at the source")
    }
}

/// Returns a version with its creation record, if S3 clients can see it.
pub(super) fn live(version: Option<&Version>) -> Option<(&Version, &Birth)> {
    version.filter(|version| version.is_live()).and_then(|version| Some((version, version.birth.as_ref()?)))
}

fn time(version: &Version) -> Option<Hlc> {
    version.birth.as_ref().map(|birth| birth.order.hlc)
}

/// Whether two creation records describe the same write. A null version that was written again may have the same
/// content and other metadata, so its time counts too.
fn is_same_write(theirs: &Birth, ours: &Birth) -> bool {
    (theirs.kind, theirs.size_bytes, &theirs.etag) == (ours.kind, ours.size_bytes, &ours.etag)
        && (!theirs.order.version_id.is_null() || ours.order.hlc >= theirs.order.hlc)
}

#[cfg(test)]
mod tests;
