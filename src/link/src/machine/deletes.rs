//! The part of the link's state machine that reports a mass delete, and stops for it if the destination would lose data.
use super::Phase;
use crate::scope::Item;
use crate::{Action, Change, DeleteHold, Machine, Millis, Outcome};

impl Machine {
    /// Starts counting the deletes of a new link, or of one that an operator has resumed after a mass delete.
    pub(super) fn follow_delete_hold(&mut self, now: Millis) {
        let is_new = self.delete_hold.is_none() && self.deletes.is_some();
        let is_engaged = self.delete_hold.is_some_and(|hold| hold.engaged_at.is_some());
        let is_resumed = is_engaged && self.phase == Phase::Running && !self.settings.suspend;
        if is_new || is_resumed {
            self.delete_hold = Some(DeleteHold::released(now));
        }
    }

    /// Counts a change that has reached the destination, if it is a delete that was new there.
    pub(super) fn count_delivered(&mut self, item: &Item, outcome: Outcome) {
        // A comparison finds deletes of any age, which a peer that has lost data gets for the second time.
        let is_from_comparison = item.is_existing() && self.existing.is_comparing();
        if outcome == Outcome::Applied && !is_from_comparison {
            self.count_applied(&item.change);
        }
    }

    pub(super) fn count_applied(&mut self, change: &Change) {
        let after = self.delete_hold.map_or(0, |hold| hold.released_through);
        if let Some(deletes) = &mut self.deletes {
            deletes.add(self.seen_at, &change.version, after);
        }
    }

    /// Asks for the size of the bucket if the deletes may be a mass delete. Returns whether sending must wait for the answer.
    pub(super) fn judge_deletes(&mut self, now: Millis, out: &mut Vec<Action>) -> bool {
        let Some(deletes) = &mut self.deletes else { return false };
        out.extend(deletes.start_count(now).map(|objects_wanted| Action::Count { objects_wanted }));
        (deletes.policy.stops || self.settings.destroys_deleted) && deletes.is_counting()
    }

    pub(super) fn on_counted(&mut self, now: Millis, versions: u64, objects: Option<u64>, out: &mut Vec<Action>) {
        let Some(deletes) = &mut self.deletes else { return };
        if !deletes.finish_count(now, versions, objects) {
            return;
        }

        let stops = deletes.policy.stops || self.settings.destroys_deleted;
        if stops {
            self.delete_hold = Some(DeleteHold::engaged(now));
            self.phase = Phase::Draining;
        }
        out.push(Action::MassDelete { stops });
    }
}
