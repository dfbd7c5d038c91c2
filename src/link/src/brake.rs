//! The mass-delete brake: a circuit breaker that holds back a burst of deletes until an operator releases them.
//!
//! Delete markers and permanent deletes are counted by commit time, so a backlog of several days does not look like a
//! burst. Held deletes use neither retry rows nor memory. Instead, the checkpoint stays before the first held delete,
//! and a release rereads the change feed from there. Other changes continue to replicate, unless the link keeps commit order.
mod passed;

use super::lag::earliest;
use super::retry::RowId;
use super::{Change, Millis};
use passed::Passed;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_model::version::{Origin, Version, VersionKind};

/// A window is counted in this many slots: it slides in steps of 1/64 of its length.
const SLOTS: u64 = 64;
/// The count of current objects may stop once the bucket is known to be so large that even this many times the present
/// number of delete markers would not be a mass delete.
const COUNT_AHEAD: u64 = 4;

/// The thresholds at which the mass-delete brake engages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrakeThresholds {
    /// The threshold as a percentage of the bucket's versions, from 1 to 100. For delete markers, it also applies to the
    /// current objects.
    pub percent: u32,
    pub window_millis: u64,
    /// Fewer deletes than this within the window never engage the brake.
    pub versions_min: u64,
}

impl BrakeThresholds {
    /// Whether `deletes` deletes, `markers` of them delete markers, reach the brake's thresholds in a bucket of size `total`.
    fn is_mass_delete(&self, (deletes, markers): (u64, u64), total: &Total) -> bool {
        let reaches = |part: u64, whole: u64| {
            part >= self.versions_min && u128::from(part) * 100 >= u128::from(self.percent) * u128::from(whole)
        };
        // The markers themselves are versions in the bucket too. One marker hides an object with all its versions.
        reaches(deletes, total.versions.saturating_sub(markers))
            || total.objects.is_some_and(|objects| reaches(markers, objects))
    }
}

/// The state of the mass-delete brake, as saved in the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrakeState {
    /// When the brake engaged, in Unix milliseconds, or `None` if it is not engaged.
    pub engaged_at: Option<Millis>,
    /// The commit time up to which deletes bypass the brake, because an operator released them or they predate the link.
    pub released_through: Millis,
    /// The value of the rule's `brakeRelease` that was last acted on.
    pub release: u64,
}

/// What the brake does with a mass delete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MassDeletes {
    /// The brake holds the deletes until an operator releases them.
    #[default]
    Hold,
    /// The brake only reports the deletes, because a restore can undo them.
    Pass,
}

/// Whether the brake applies to the deletes that a link relays for other sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayedDeletes {
    Counted,
    /// Relayed deletes bypass the brake, because they have already passed the brake at their origin site.
    Trusted,
}

/// The reader that has found a change. Each has its own position in the change feed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reader {
    Live,
    Backfill,
}

/// The action that the mass-delete brake requires for a link's queued deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// No action is needed, and the deletes may be sent.
    Nothing,
    /// The bucket's version count is unknown. `ask` says whether to request it now, and `wait` whether deletes must
    /// wait for it.
    Count { ask: bool, wait: bool },
    /// The brake has just engaged, so the link must discard and reread its queued changes.
    Engaged,
    /// The deletes are a mass delete, but may be sent.
    Passed,
}

/// The number of deletes in each time slot (by commit time), and how many of those are delete markers.
#[derive(Clone, Debug, Default)]
struct Slots(BTreeMap<u64, (u64, u64)>);

/// The deletes that the link has read and not yet sent. Each counts once, however often the change feed returns it. The
/// link's limit on queued changes bounds their number.
#[derive(Debug, Default)]
struct Waiting {
    slots: Slots,
    /// For each waiting delete: the time slot in which it was first counted, and how many times it is queued.
    sightings: BTreeMap<RowId, (u64, u32)>,
}

/// The mass-delete brake of one link, which holds back a burst of deletes until an operator releases them.
#[derive(Debug, Default)]
pub(super) struct Brake {
    state: Option<BrakeState>,
    /// If set, the brake counts only the deletes that were made at the site with this ID.
    pub(super) only_from: Option<Origin>,
    pub(super) mass_deletes: MassDeletes,
    /// The deletes that the peer has applied, by time slot.
    sent: Slots,
    waiting: Waiting,
    passed: Passed,
    /// The highest numbers of deletes and of delete markers within any time window since the brake's last decision.
    peak: (u64, u64),
    total: Option<Total>,
    /// The value of `peak` when the pending count of the bucket was requested, or `None` if no count is pending.
    count_asked_at: Option<(u64, u64)>,
    held_versions: u64,
    held_oldest: Option<Millis>,
    /// Whether each [`Reader`] has found a held delete.
    is_holding: [bool; 2],
}

/// Whether this version is a delete, which an engaged brake holds.
pub fn is_delete(version: &Version) -> bool {
    version.purged().is_some() || is_marker(version)
}

/// Returns when a delete was made. While any link has yet to pass a version, as during a backfill, its permanent delete
/// is pending since the version was written.
fn deleted_at(change: &Change) -> Millis {
    change.pending_since.max(change.version.purged().map_or(0, |purge| purge.hlc.millis()))
}

fn is_marker(version: &Version) -> bool {
    version.purged().is_none() && version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::DeleteMarker)
}

/// Whether a delete is a marker that hid no object, or its removal. It is not counted. An engaged brake still holds it,
/// because at the peer it would take the place of an earlier marker that is held.
fn hides_nothing(version: &Version) -> bool {
    version.birth.as_ref().is_some_and(|birth| birth.hides_nothing())
}

/// The last count of the bucket's versions.
#[derive(Clone, Copy, Debug)]
struct Total {
    versions: u64,
    /// The current objects before the counted markers hid some, if known. It may be a lower bound.
    objects: Option<u64>,
    at: Millis,
    /// The brake's `peak` when this count was requested. The bucket may have grown since.
    count_asked_at: (u64, u64),
}

impl Slots {
    fn add(&mut self, slot: u64, marker: bool) {
        let (deletes, markers) = self.0.entry(slot).or_default();
        (*deletes, *markers) = (*deletes + 1, *markers + u64::from(marker));
    }
    fn remove(&mut self, slot: u64, marker: bool) {
        if let Some((deletes, markers)) = self.0.get_mut(&slot) {
            (*deletes, *markers) = (deletes.saturating_sub(1), markers.saturating_sub(u64::from(marker)));
            if *deletes == 0 {
                self.0.remove(&slot);
            }
        }
    }
    /// Returns the numbers of deletes and of delete markers in the time window that ends with `slot`.
    fn counts_in_window(&self, slot: u64) -> (u64, u64) {
        let window = self.0.range(slot.saturating_sub(SLOTS - 1)..=slot);
        window.fold((0, 0), |(deletes, markers), (_, (d, m))| (deletes + d, markers + m))
    }
}

impl Waiting {
    fn add(&mut self, slot: u64, version: &Version) {
        let (_, sightings) = self.sightings.entry((version.key.clone(), version.id)).or_insert_with(|| {
            self.slots.add(slot, is_marker(version));
            (slot, 0)
        });
        *sightings += 1;
    }
    fn remove(&mut self, version: &Version) {
        let row_id = (version.key.clone(), version.id);
        let Some((slot, sightings)) = self.sightings.get_mut(&row_id) else { return };
        *sightings -= 1;
        if *sightings == 0 {
            self.slots.remove(*slot, is_marker(version));
            self.sightings.remove(&row_id);
        }
    }
}

impl Brake {
    /// Restores the brake from its saved state, which is `None` for a new link.
    pub(super) fn load(state: Option<BrakeState>) -> Self {
        Brake { state, ..Brake::default() }
    }

    /// Returns the brake state to save in the journal, or `None` if the link has not started yet.
    pub(super) fn state(&self) -> Option<BrakeState> {
        self.state
    }
    /// Returns when the brake engaged, or `None` if it is not engaged.
    pub(super) fn engaged_at(&self) -> Option<Millis> {
        self.state.and_then(|k| k.engaged_at)
    }
    /// Returns the number of deletes held since the change feed was last rewound, and the commit time of the oldest.
    pub(super) fn held(&self) -> (u64, Option<Millis>) {
        (self.held_versions, self.held_oldest)
    }

    /// Returns the number of sent or queued deletes that were committed within the brake's time window ending at `now`.
    pub(super) fn recent(&self, now: Millis, terms: &BrakeThresholds) -> u64 {
        let slot = slot(terms, now);
        self.sent.counts_in_window(slot).0 + self.waiting.slots.counts_in_window(slot).0
    }

    /// Initializes the brake of a new link, or releases the held deletes if the rule's `brakeRelease` was increased.
    /// Returns whether an engaged brake was released.
    pub(super) fn begin(&mut self, now: Millis, release: u64) -> bool {
        match &mut self.state {
            None => {
                // Deletes from before the rule do not count.
                self.state = Some(BrakeState { engaged_at: None, released_through: now, release });
                false
            }
            Some(state) if release > state.release => {
                state.release = release;
                self.release(now)
            }
            Some(_) => false,
        }
    }

    /// Releases all deletes committed up to `now`, at an operator's request. Returns whether the brake was engaged.
    pub(super) fn release(&mut self, now: Millis) -> bool {
        let Some(state) = &mut self.state else { return false };
        state.released_through = state.released_through.max(now);
        (self.sent, self.peak, self.total) = (Slots::default(), (0, 0), None);
        state.engaged_at.take().is_some()
    }

    /// Counts the deletes of a batch, and removes those that the brake holds. Returns whether this is the first batch of `reader`
    /// with a held delete. That batch must stay unfinished until a release, so that the reader's cursor does not pass it.
    pub(super) fn remove_held(&mut self, terms: &BrakeThresholds, reader: Reader, changes: &mut Vec<Change>) -> bool {
        let before = changes.len();
        changes.retain(|change| !self.holds(terms, change));
        changes.len() < before && !std::mem::replace(&mut self.is_holding[reader as usize], true)
    }

    /// Counts a delete that the link has read, and returns whether it must be held.
    pub(super) fn holds(&mut self, terms: &BrakeThresholds, change: &Change) -> bool {
        let since = deleted_at(change);
        if !is_delete(&change.version) || self.is_released(since) || self.is_exempt(&change.version) {
            return false;
        }
        if self.engaged_at().is_some() {
            // The link rereads what the peer has not acknowledged. Such a delete was sent below the thresholds.
            if self.passed.contains(&change.version) {
                return false;
            }
            self.held_versions += 1;
            self.held_oldest = earliest(self.held_oldest, Some(change.pending_since));
            return true;
        }
        if hides_nothing(&change.version) {
            return false;
        }
        let slot = slot(terms, since);
        self.waiting.add(slot, &change.version);
        let (sent, waiting) = (self.sent.counts_in_window(slot), self.waiting.slots.counts_in_window(slot));
        self.peak = (self.peak.0.max(sent.0 + waiting.0), self.peak.1.max(sent.1 + waiting.1));
        false
    }

    /// Notes that a change leaves for the peer. If it is a delete, the brake no longer holds it.
    pub(super) fn let_pass(&mut self, version: &Version) {
        if self.state.is_some() && is_delete(version) {
            self.passed.add(version);
        }
    }

    /// Forgets the deletes that have passed. Call it when the link will read none of them again.
    pub(super) fn forget_passed(&mut self) {
        self.passed = Passed::default();
    }

    /// Removes a delete from the count of queued deletes. Set `counts` if the delete was new to the peer, to count it as sent.
    pub(super) fn land(&mut self, terms: &BrakeThresholds, change: &Change, counts: bool) {
        if self.is_released(deleted_at(change)) || self.is_exempt(&change.version) {
            return;
        }
        self.waiting.remove(&change.version);
        if counts && !hides_nothing(&change.version) {
            self.sent.add(slot(terms, deleted_at(change)), is_marker(&change.version));
            // Slots older than two windows are dropped. Only a reader that far behind would still need them.
            let newest = self.sent.0.last_key_value().map_or(0, |(newest, _)| *newest);
            self.sent.0 = self.sent.0.split_off(&newest.saturating_sub(2 * SLOTS));
        }
    }

    /// Resets the counts of queued and held deletes, because the link will reread them from the change feed.
    pub(super) fn forget_waiting(&mut self) {
        (self.waiting, self.peak) = (Waiting::default(), (0, 0));
        (self.held_versions, self.held_oldest) = (0, None);
        self.is_holding = [false; 2];
    }

    /// Resets all delete counts after the brake's thresholds changed, because the old counts are no longer comparable.
    pub(super) fn reset_counts(&mut self) {
        self.forget_waiting();
        (self.sent, self.total) = (Slots::default(), None);
        self.count_asked_at = self.count_asked_at.map(|_| (0, 0));
    }

    /// Returns the number of current objects at which the outstanding count may stop. A count that stops there cannot engage
    /// the brake, and is repeated with a higher limit if the markers keep coming.
    pub(super) fn objects_wanted(&self, terms: &BrakeThresholds) -> u64 {
        let (_, markers) = self.count_asked_at.unwrap_or_default();
        markers.saturating_mul(100 * COUNT_AHEAD) / u64::from(terms.percent.max(1))
    }

    /// Records the size of the bucket, to which the percentage threshold applies.
    pub(super) fn set_bucket_size(&mut self, now: Millis, versions: u64, objects: Option<u64>) {
        let count_asked_at = self.count_asked_at.take().unwrap_or_default();
        let objects = objects.map(|left| left.saturating_add(count_asked_at.1));
        self.total = Some(Total { versions, objects, at: now, count_asked_at });
    }

    /// Decides whether the queued deletes may be sent, need a count of the bucket's versions first, or engage the brake.
    ///
    /// The count is requested once the deletes reach half of `versions_min`, so that they rarely have to wait for it. A
    /// count is valid for one time window. Only a count requested after the deletes reached the threshold can engage
    /// the brake, because the bucket may have grown since an earlier count.
    pub(super) fn decide(&mut self, now: Millis, terms: &BrakeThresholds) -> Decision {
        let peak = self.peak;
        if self.engaged_at().is_some() || peak.0 < terms.versions_min.div_ceil(2) {
            return Decision::Nothing;
        }
        let must_wait = peak.0 >= terms.versions_min;
        match self.total.filter(|total| now.saturating_sub(total.at) < terms.window_millis) {
            Some(total) if terms.is_mass_delete(peak, &total) => {
                if !terms.is_mass_delete(total.count_asked_at, &total) {
                    return self.request_count(true);
                }
                if self.mass_deletes == MassDeletes::Pass {
                    self.peak = (0, 0);
                    return Decision::Passed;
                }
                self.state.get_or_insert_default().engaged_at = Some(now);
                Decision::Engaged
            }
            Some(_) => {
                // This peak has been evaluated. If it were kept, the bucket would be counted again in every window.
                self.peak = (0, 0);
                Decision::Nothing
            }
            None => self.request_count(must_wait),
        }
    }

    fn request_count(&mut self, wait: bool) -> Decision {
        let ask = self.count_asked_at.is_none();
        self.count_asked_at.get_or_insert(self.peak);
        Decision::Count { ask, wait }
    }

    fn is_exempt(&self, delete: &Version) -> bool {
        let marker = delete.birth.as_ref().map(|birth| &birth.order.origin);
        let origin = delete.purged().map(|purge| &purge.origin).or(marker);
        self.only_from.is_some() && self.only_from.as_ref() != origin
    }

    fn is_released(&self, since: Millis) -> bool {
        self.state.is_some_and(|state| since <= state.released_through)
    }
}

fn slot(terms: &BrakeThresholds, since: Millis) -> u64 {
    since / (terms.window_millis / SLOTS).max(1)
}

#[cfg(test)]
mod tests;
