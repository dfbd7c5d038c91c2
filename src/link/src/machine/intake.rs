//! The reading half of the link's state machine. It queues changes from the change feed and from a backfill, and
//! applies backpressure by deciding whether to read more. `machine/flight.rs` handles sending.
use crate::existing::FIRST_PLACE;
use crate::planted::{self, Planted};
use crate::retry::ROWS_MAX;
use crate::scope::{self, Item};
use crate::{Action, Change, Machine};
use storage_core::feed::Cursor;
use storage_model::version::Version;

/// The most versions that are read and not yet at the peer, as a multiple of the send window. This bounds memory, and
/// is enough to keep the window full while the change feed is read.
const INTAKE_WINDOWS: usize = 4;

impl Machine {
    pub(super) fn take_in(&mut self, changes: Vec<Change>, cursor: Cursor, cuts: &[usize], out: &mut Vec<Action>) {
        if !self.may_send() {
            // The reader was ahead: this batch is dropped, so it must be read again.
            self.is_reading = true;
            self.rewind(out);
            return;
        }

        let newest = changes.iter().map(|c| c.pending_since).max().unwrap_or(0);
        if self.settings.commit_order {
            return self.queue_ordered_batch(changes, cursor, cuts, newest);
        }

        let takes_all = planted::has(Planted::ReplicaResentAsOwn);
        let wanted: Vec<Change> =
            changes.into_iter().filter(|c| takes_all || scope::includes(&self.settings, &c.version)).collect();

        let batch = self.progress.take_in(cursor, wanted.len(), newest);
        for change in wanted {
            let item = Item { change, batch, ticket: self.next_ticket };
            self.next_ticket += 1;
            self.pending.add(item.change.pending_since, item.bytes());
            self.queue.push(item, self.settings.by_arrival);
        }
    }

    /// Queues a batch of changes from the backfill. A batch that arrives after reading was stopped is ignored, because
    /// it will be read again.
    pub(super) fn queue_backfill_batch(&mut self, changes: Vec<Change>, cursor: Cursor, is_last: bool) {
        if !self.existing.is_reading() || !self.may_send() {
            return;
        }

        let newest = changes.iter().map(|c| c.pending_since).max().unwrap_or(0);
        let was_sent = |v: &Version| self.existing.except().is_some_and(|sent| sent.sends_whole(&self.settings, v));
        let since = self.existing.since();
        let is_too_old = |v: &Version| since.is_some_and(|at| v.max_hlc().millis() < at);
        let is_wanted = |c: &Change| {
            scope::includes(&self.settings, &c.version) && !was_sent(&c.version) && !is_too_old(&c.version)
        };
        let wanted: Vec<Change> = changes.into_iter().filter(is_wanted).collect();

        let batch = self.existing.progress.take_in(cursor, wanted.len(), newest);
        for change in wanted {
            // Higher than every ticket of a live change, so it queues behind them.
            let item = Item { change, batch, ticket: FIRST_PLACE + self.next_ticket };
            self.next_ticket += 1;
            self.existing.pending.add(item.change.pending_since, item.bytes());
            self.queue.push(item, self.settings.by_arrival);
        }

        if is_last {
            self.existing.finish_reading();
        }
    }

    /// Whether further changes could be sent and, if they fail, be recorded.
    fn can_take_more(&self) -> bool {
        self.may_send() && self.rows.len() < ROWS_MAX && !self.recorder.is_failing()
    }

    /// Pauses or resumes reading the change feed according to the queue's size. Reading resumes only below half of the
    /// limit, so that it does not flap.
    pub(super) fn set_intake(&mut self, out: &mut Vec<Action>) {
        let bound = self.settings.window_versions.max(1) * INTAKE_WINDOWS;
        // Existing versions have their own bound, and never keep live changes out.
        let existing = usize::try_from(self.existing.pending.versions).unwrap_or(usize::MAX);
        let unordered = (self.queue.len() + self.flights.len()).saturating_sub(existing);
        let load = if self.settings.commit_order { self.sequence.len() } else { unordered };

        let has_room = if self.is_reading { load <= bound } else { load <= bound / 2 };
        let wanted = has_room && self.can_take_more();
        if wanted != self.is_reading {
            self.is_reading = wanted;
            self.is_caught_up = false;
            out.push(Action::Intake(wanted));
        }
    }

    /// Starts or stops reading for the backfill. Reading stops when more backfill versions are waiting than the link
    /// may have in flight at once.
    pub(super) fn set_backfill(&mut self, out: &mut Vec<Action>) {
        let bound = self.settings.window_versions.max(1) as u64;
        let waiting = self.existing.pending.versions;
        let has_room = if self.existing.is_reading() { waiting <= bound } else { waiting <= bound / 2 };

        let may_read = has_room && self.can_take_more();
        out.extend(self.existing.update_reading(may_read).map(Action::Existing));
    }
}
