//! Detects a mass delete: within a short time, a link delivers deletes for much of its bucket.
//!
//! A delete counts once the destination has applied it, so one that is sent again counts once. It counts at the time when it
//! was made, so a backlog of several days does not look like a burst. `machine/deletes.rs` acts on the result.
use super::Millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_model::version::Version;

/// A window is counted in this many slots, so it slides in steps of 1/64 of its length.
const SLOTS: u64 = 64;
/// The most slots that are remembered. A link that delivers out of order needs more than one window.
const SLOTS_MAX: usize = 256;
/// The count of current objects may stop once the bucket is known to be so large that even this many times the present
/// number of delete markers would not be a mass delete.
const COUNT_AHEAD: u64 = 4;

/// What a link takes for a mass delete, and what it does then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MassDeletePolicy {
    /// The share of the bucket's versions, from 1 to 100. For delete markers, it also applies to the current objects.
    pub percent: u64,
    pub window_millis: u64,
    /// Fewer deletes than this within the window are never a mass delete.
    pub deletes_min: u64,
    /// Whether the link stops with an engaged [`DeleteHold`], because its destination cannot keep what is deleted.
    pub stops: bool,
}

impl MassDeletePolicy {
    /// Deleting half of a bucket within minutes looks like an accident. In a small bucket, a routine cleanup does that too.
    pub const DEFAULT: Self = Self { percent: 50, window_millis: 600_000, deletes_min: 10_000, stops: false };

    fn is_reached(&self, tally: Tally, size: &BucketSize) -> bool {
        let reaches = |part: u64, whole: u64| {
            part >= self.deletes_min && part.saturating_mul(100) >= self.percent.saturating_mul(whole)
        };
        // The markers themselves are versions in the bucket too. One marker hides an object with all its versions.
        reaches(tally.deletes, size.versions.saturating_sub(tally.markers))
            || size.objects.is_some_and(|objects| reaches(tally.markers, objects))
    }
}

/// Whether a link waits for an operator's decision on a mass delete. It is part of the checkpoint, in the form in which releases
/// up to 0.4.0 saved their mass-delete brake.
///
/// The caller must suspend a link whose hold is engaged. A link that runs and is not suspended releases its hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteHold {
    /// When the link found the mass delete, or `None` if it waits for no decision.
    pub engaged_at: Option<Millis>,
    /// Deletes that were made up to this time are not counted, because an operator has accepted them or they predate the link.
    pub released_through: Millis,
    /// A higher `brakeRelease` in the rule means that an operator has released the hold under an earlier release.
    pub release: u64,
    /// Whether the link has been suspended for this hold. If it no longer is, an operator has resumed it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_suspended: bool,
}

impl DeleteHold {
    /// Returns a hold that only resuming the link can end.
    pub fn engaged(at: Millis) -> Self {
        DeleteHold { engaged_at: Some(at), release: u64::MAX, ..DeleteHold::default() }
    }

    pub(crate) fn released(through: Millis) -> Self {
        DeleteHold { released_through: through, ..DeleteHold::default() }
    }

    /// Whether the link has yet to be suspended for this hold. `brake_release` is the rule's `brakeRelease`.
    pub fn needs_suspension(&self, brake_release: u64) -> bool {
        self.engaged_at.is_some() && !self.has_suspended && brake_release <= self.release
    }

    /// Returns the hold of a link that takes over keys from the link with this one, given its `own`.
    pub(crate) fn handed_over(self, own: Option<DeleteHold>) -> DeleteHold {
        if let Some(at) = self.engaged_at {
            return DeleteHold::engaged(at);
        }

        // The deletes in the backlog must not pass for ones that predate the link.
        let own = own.unwrap_or(self);
        DeleteHold { released_through: own.released_through.min(self.released_through), ..own }
    }
}

/// Whether this version is a delete marker, or has been permanently deleted.
pub fn is_delete(version: &Version) -> bool {
    version.purged().is_some() || version.is_delete_marker()
}

/// A number of deletes, and how many of them are delete markers.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    deletes: u64,
    markers: u64,
}

/// The last count of the bucket. It is valid for one window.
#[derive(Clone, Copy, Debug)]
struct BucketSize {
    versions: u64,
    /// The current objects before the counted markers hid some, if known. It may be a lower bound.
    objects: Option<u64>,
    at: Millis,
    /// Whether this count has confirmed a mass delete.
    has_confirmed: bool,
}

/// Counts the deletes that one link delivers. Only a count of the bucket that was requested after those deletes can confirm a
/// mass delete, because the bucket may have grown since an earlier one.
#[derive(Debug)]
pub(super) struct DeleteCounter {
    pub policy: MassDeletePolicy,
    slots: BTreeMap<u64, Tally>,
    /// The fullest window among the deletes that have not been judged yet.
    unjudged: Tally,
    /// The deletes that the outstanding count of the bucket is to judge.
    counting_for: Option<Tally>,
    size: Option<BucketSize>,
}

impl DeleteCounter {
    pub fn new(policy: MassDeletePolicy) -> Self {
        DeleteCounter { policy, slots: BTreeMap::new(), unjudged: Tally::default(), counting_for: None, size: None }
    }

    /// Counts a change that the destination has applied, if it is a delete that was made later than `after`.
    pub fn add(&mut self, now: Millis, version: &Version, after: Millis) {
        let birth = version.birth.as_ref();
        let made = version.purged().map(|purge| purge.hlc).or(birth.map(|birth| birth.order.hlc));
        let made_at = made.map_or(0, |hlc| hlc.millis());
        let hides_nothing = birth.is_some_and(|birth| birth.hides_nothing());
        let is_of_restore = version.purged().is_some_and(|purge| purge.is_of_restore());
        if !is_delete(version) || hides_nothing || is_of_restore || made_at <= after {
            return;
        }

        let slot = self.slot(made_at.min(now));
        let tally = self.slots.entry(slot).or_default();
        tally.deletes += 1;
        tally.markers += u64::from(version.purged().is_none());

        let window = self.window_through(slot);
        if window.deletes > self.unjudged.deletes {
            self.unjudged = window;
        }
        if self.slots.len() > SLOTS_MAX {
            self.slots.pop_first();
        }
    }

    /// Returns the number of counted deletes that were made within the window that ends `now`.
    pub fn recent(&self, now: Millis) -> u64 {
        self.window_through(self.slot(now)).deletes
    }

    pub fn is_counting(&self) -> bool {
        self.counting_for.is_some()
    }

    /// Judges the latest deletes. If the bucket must be counted for that, returns how many current objects need to be found.
    pub fn start_count(&mut self, now: Millis) -> Option<u64> {
        if self.is_counting() {
            return None;
        }

        let tally = std::mem::take(&mut self.unjudged);
        let size = self.size.filter(|size| now.saturating_sub(size.at) < self.policy.window_millis);
        let is_decided = size.is_some_and(|size| size.has_confirmed || !self.policy.is_reached(tally, &size));
        if tally.deletes < self.policy.deletes_min || is_decided {
            return None;
        }

        self.counting_for = Some(tally);
        Some(tally.markers.saturating_mul(100 * COUNT_AHEAD) / self.policy.percent.max(1))
    }

    /// Takes the result of the outstanding count, and returns whether it confirms a mass delete.
    pub fn finish_count(&mut self, now: Millis, versions: u64, objects: Option<u64>) -> bool {
        let Some(tally) = self.counting_for.take() else { return false };
        let objects = objects.map(|left| left.saturating_add(tally.markers));
        let size = BucketSize { versions, objects, at: now, has_confirmed: false };

        let has_confirmed = self.policy.is_reached(tally, &size);
        self.size = Some(BucketSize { has_confirmed, ..size });
        has_confirmed
    }

    fn slot(&self, at: Millis) -> u64 {
        at / (self.policy.window_millis / SLOTS).max(1)
    }

    fn window_through(&self, slot: u64) -> Tally {
        let slots = self.slots.range(slot.saturating_sub(SLOTS - 1)..=slot);
        slots.fold(Tally::default(), |sum, (_, it)| Tally {
            deletes: sum.deletes + it.deletes,
            markers: sum.markers + it.markers,
        })
    }
}
