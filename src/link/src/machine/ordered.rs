//! The part of the link's state machine that sends live changes in commit order. Backfills and retry rows stay unordered.
//!
//! A change is numbered, pushed, staged, and counts as delivered only once the peer has published it. A peer that cannot stage
//! gets one change at a time, and its acknowledgement is then the publication. A run keeps the [`Mode`] with which it began, so
//! an acknowledgement always means what it meant when its push was sent.
use super::{Flight, Load};
use crate::order::{Blocker, Disorder, Mode, OrderState, Placement, PollAnswer, Wait};
use crate::planted::{self, Planted};
use crate::scope::{self, Item};
use crate::sequence::{Entry, Stage};
use crate::{Action, Change, Failure, Machine, Millis, Outcome, PushId, Reason, RetryRequest, RowState};
use crate::{SkipCause, Why};
use storage_core::feed::Cursor;
use storage_protocol::publication::PollProblem;

/// The most unanswered polls in one run. A poll starts beside an unanswered one only to report a slot that stays empty.
const POLLS_MAX: usize = 4;

/// The state of a link in commit order that outlasts a rewind.
#[derive(Debug, Default)]
pub(crate) struct Ordering {
    /// The mode of the next run, or `None` until the peer has been connected.
    peer_mode: Option<Mode>,
    /// The changes must be read and numbered again.
    pub(super) needs_new_run: bool,
    /// Whether commit order was broken in a way that [`Machine::disorder`] does not show, and that has yet to be reported.
    was_disturbed: bool,
    /// Whether there was a [`Disorder`] at the last report.
    had_disorder: bool,
}

impl Machine {
    /// Returns where the peer stages a push that is in flight, or `None` if it applies it at once.
    pub fn placement(&self, id: PushId) -> Option<Placement> {
        self.sequence.placement(self.number_of(id)?)
    }

    /// Whether the link still numbers its changes in this run.
    pub fn is_current_run(&self, run: u64) -> bool {
        run == self.sequence.run
    }

    /// Returns the commit time of the change that all others in commit order wait for.
    pub fn blocked_since(&self) -> Option<Millis> {
        self.sequence.blocker().map(|number| self.sequence.get(number).item.change.pending_since)
    }

    /// Whether the next publication leaves the replica inconsistent. Changes committed up to `settles_at` count as out of order.
    pub fn is_out_of_order(&self, settles_at: Option<Millis>) -> bool {
        let is_settling = self.blocked_since().zip(settles_at).is_some_and(|(since, settles_at)| since <= settles_at);
        is_settling || self.disorder().is_some()
    }

    /// Describes a link in commit order. The caller adds [`Disorder::Settling`] and [`Disorder::Unrecorded`].
    pub fn order_state(&self) -> Option<OrderState> {
        if !self.settings.commit_order {
            return None;
        }

        let blocker = self.sequence.blocker().map(|number| {
            let entry = self.sequence.get(number);
            let (key, version_id) = entry.item.row_id();
            Blocker { key, version_id, bytes: entry.item.bytes(), cause: self.wait_of(entry) }
        });
        let is_serial = self.ordering.peer_mode == Some(Mode::Serial);
        Some(OrderState { is_serial, disorder: self.disorder(), blocker })
    }

    /// Returns the kind of change that is being sent outside the order, if there is one.
    fn disorder(&self) -> Option<Disorder> {
        if !self.settings.commit_order {
            None
        } else if self.existing.is_comparing() {
            Some(Disorder::Resync)
        } else if self.existing.holds_floor() {
            Some(Disorder::Backfill)
        } else if self.rows.len() > 0 {
            Some(Disorder::Skipped)
        } else {
            None
        }
    }

    /// Whether commit order was broken since the last call. The replica is then inconsistent until it has all changes
    /// made so far.
    pub(super) fn take_disturbance(&mut self) -> bool {
        // The end of a disorder counts too: its last version was sent in its present state, which may be ahead of the order.
        let has_disorder = self.disorder().is_some();
        let has_begun_or_ended = std::mem::replace(&mut self.ordering.had_disorder, has_disorder) != has_disorder;

        std::mem::take(&mut self.ordering.was_disturbed) || has_begun_or_ended
    }

    fn wait_of(&self, entry: &Entry) -> Wait {
        match self.sequence.failures.get(&entry.item.row_id()) {
            Some(row) if row.state == RowState::Parked => Wait::Parked,
            Some(_) => Wait::Retry,
            None if self.sequence.error.is_some() => Wait::Retry,
            None => Wait::Transfer,
        }
    }

    /// Returns the number of the change that a push carries, unless it has been skipped or forgotten since.
    fn number_of(&self, id: PushId) -> Option<u64> {
        let Load::Ordered(number) = self.flights.get(&id)?.load else { return None };
        Some(number)
    }

    /// Records whether the peer stages changes or applies them at once. A run cannot change its mode, so a new mode ends it.
    pub(super) fn set_peer_mode(&mut self, mode: Mode) {
        // A peer that was rolled back after a crash shows half a batch, until that is sent again.
        let was_rolled_back = self.ordering.peer_mode == Some(Mode::Staged) && mode == Mode::Serial;
        self.ordering.was_disturbed |= was_rolled_back;

        self.ordering.needs_new_run |= self.settings.commit_order && self.ordering.peer_mode != Some(mode);
        self.ordering.peer_mode = Some(mode);
    }

    /// Starts a new run, as part of a rewind. The numbered changes of the previous run are discarded.
    pub(super) fn begin_run(&mut self) {
        self.sequence.restart(self.seen_at, self.ordering.peer_mode.unwrap_or_default());
        self.ordering.needs_new_run = false;
    }

    /// Numbers the changes of one read. Those between two `cuts` form a batch, which the peer shows all at once.
    pub(super) fn queue_ordered_batch(&mut self, changes: Vec<Change>, cursor: Cursor, cuts: &[usize], newest: Millis) {
        let wanted = Vec::from_iter(changes.into_iter().enumerate().filter(|(_, it)| self.includes(&it.version)));
        let read = self.progress.take_in(cursor, wanted.len(), newest);

        let batch_of = |index: usize| if cuts.is_empty() { index } else { cuts.partition_point(|cut| *cut <= index) };
        for batch in wanted.chunk_by(|(one, _), (next, _)| batch_of(*one) == batch_of(*next)) {
            // A relay does not know the order within a batch that it has received, and a serial peer shows every step of it.
            self.ordering.was_disturbed |= self.sequence.mode() == Mode::Serial && batch.len() > 1;

            let mut items = Vec::new();
            for (_, change) in batch {
                let item = Item { change: change.clone(), batch: read, ticket: 0 };
                self.pending.add(change.pending_since, item.bytes());
                items.push(item);
            }
            self.sequence.push_batch(items);
        }
    }

    /// Sends the waiting changes, oldest first, as far as the peer, the window and the bandwidth limit allow.
    pub(super) fn push_ordered(&mut self, now: Millis, out: &mut Vec<Action>) {
        self.sequence.retry(now);

        while let Some(number) = self.sequence.next_ready() {
            let Entry { item, stage, .. } = self.sequence.get(number);
            debug_assert_eq!(*stage, Stage::Waiting, "only a waiting change is ready");

            // A skipped version must not block the link again, after a restart or with a later change.
            let was_skipped = self.rows.len() > 0 && self.rows.get(&item.row_id()).is_some();
            if was_skipped {
                self.skip_change(now, number, SkipCause::Operator);
                self.push_rows(now, out);
                continue;
            }

            let weight = scope::weight(item.bytes());
            if !self.may_start(now, weight) {
                return;
            }

            let change = item.change.clone();
            self.sequence.set(number, Stage::Flying);
            let id = self
                .start_transfer(now, Flight { key: change.version.key.clone(), weight, load: Load::Ordered(number) });
            out.push(Action::Push { id, change, placement: self.sequence.placement(number) });
        }
    }

    /// Handles the peer's acknowledgement of a numbered change.
    pub(super) fn on_staged(&mut self, number: u64, outcome: Outcome) {
        let id = self.sequence.get(number).item.row_id();

        // If the blocker had failed, the others have probably failed for the same reason, which has ended.
        let has_blocker_recovered =
            self.sequence.blocker() == Some(number) && self.sequence.failures.get(&id).is_some();
        if has_blocker_recovered {
            if self.wait_of(self.sequence.get(number)) == Wait::Parked {
                let parked = RetryRequest { parked_only: true, ..RetryRequest::default() };
                self.sequence.failures.release(self.seen_at, &parked);
            }
            self.sequence.failures.retry_all_by(self.seen_at);
        }

        self.sequence.acknowledge(number, outcome);
        self.sequence.forget_failures(&id);
    }

    /// Ends a push for which the peer had no room. It does not count as an attempt.
    pub(super) fn on_staging_full(&mut self, now: Millis, id: PushId, why: Why) {
        // A change that was skipped on its way has a retry row now, and fails like any other.
        let Some(number) = self.number_of(id) else { return self.on_failed(now, id, Failure::Retryable(why)) };
        self.land(id);
        self.sequence.defer(number);
    }

    /// Schedules another attempt with the same state of the version, because its present state belongs to a later change.
    pub(super) fn on_stalled(&mut self, now: Millis, number: u64, failure: &Failure) {
        if planted::has(Planted::CursorPastFailed) {
            return self.on_staged(number, Outcome::Superseded);
        }

        // A grant refuses deletes on purpose, so waiting would hold back the bucket for ever.
        let is_refused_delete = matches!(failure, Failure::Refused(why) if why.is_refused_delete());
        if is_refused_delete && self.skip_all(now, vec![number], SkipCause::RefusedDelete) > 0 {
            return;
        }

        let item = &self.sequence.get(number).item;
        let id = item.row_id();
        let changed = (item.change.pending_since, item.bytes(), item.change.traceparent.clone());

        // The changes of one version are retried together, and count as one attempt.
        let is_counted = self.sequence.has_failed_change(&id);
        self.sequence.set(number, Stage::Failed);
        if is_counted {
            return;
        }

        let failures = &mut self.sequence.failures;
        if failures.get(&id).is_none() {
            failures.make(id.clone(), changed, 0, None);
        }
        failures.fail(&id, now, self.seed, failure);
        self.last_error = failures.get(&id).map(|row| row.last_error.clone());
    }

    /// Keeps a poll open for as long as the run has unpublished changes.
    pub(super) fn start_poll(&mut self, out: &mut Vec<Action>) {
        // Beside an unanswered poll, another one is useful only if it reports new empty slots.
        let would_repeat = self.sequence.open_polls > 0 && !self.sequence.has_omissions;
        if self.sequence.mode() == Mode::Serial || would_repeat || self.sequence.open_polls >= POLLS_MAX {
            return;
        }

        if let Some(poll) = self.sequence.poll() {
            self.sequence.open_polls += 1;
            out.push(Action::Poll(poll));
        }
    }

    pub(super) fn on_polled(&mut self, run: u64, answer: PollAnswer) {
        // The peer reports a partly published batch only once, so the report counts even in the answer to an earlier run.
        self.ordering.was_disturbed |= answer.problem == Some(PollProblem::BatchTorn);

        // The numbers of an earlier run mean other changes.
        if !self.is_current_run(run) {
            return;
        }

        self.sequence.open_polls = self.sequence.open_polls.saturating_sub(1);
        self.sequence.publish(answer.published);
        self.sequence.error = match answer.problem {
            Some(PollProblem::Stalled(message)) => Some(message),
            Some(PollProblem::BatchTorn) | None => None,
        };
        self.ordering.needs_new_run |= answer.is_lost;
    }

    /// Counts the published changes as delivered, which lets the cursor pass them.
    pub(super) fn finish_published(&mut self, out: &mut Vec<Action>) {
        while let Some((item, outcome)) = self.sequence.pop_published() {
            let pending_since = item.change.pending_since;
            let bytes = item.bytes();
            self.pending.remove(pending_since, bytes);
            self.count_delivered(&item, outcome);
            self.progress.finish(item.batch);
            self.clear_error();

            out.push(match self.sequence.mode() {
                Mode::Staged => Action::Published { change: item.change, outcome },
                Mode::Serial => Action::Done { outcome, pending_since, bytes },
            });
        }
    }

    /// Lets later changes overtake those that an operator has selected, and returns their number.
    pub(super) fn skip_selected(&mut self, now: Millis, which: &RetryRequest) -> usize {
        let selected = self.sequence.entries().filter(|(number, entry)| self.is_selected(which, *number, entry));
        let numbers = selected.map(|(number, _)| number).collect();
        self.skip_all(now, numbers, SkipCause::Operator)
    }

    fn is_selected(&self, which: &RetryRequest, number: u64, entry: &Entry) -> bool {
        let version = &entry.item.change.version;
        let has_other_key = which.key.as_ref().is_some_and(|key| *key != version.key);
        let has_other_id = which.version_id.is_some_and(|id| id != version.id);
        if has_other_key || has_other_id {
            return false;
        }

        // A change that is merely waiting for its turn is skipped only if the operator names its key.
        let is_in_the_way = entry.stage == Stage::Failed || self.sequence.blocker() == Some(number);
        let is_named = which.key.is_some() && !matches!(entry.stage, Stage::Staged(_));
        if !is_in_the_way && !is_named {
            return false;
        }

        match self.wait_of(entry) {
            Wait::Parked => true,
            Wait::Transfer | Wait::Retry => !which.parked_only,
        }
    }

    /// Takes a change out of the order, and gives it a retry row.
    pub(super) fn skip_change(&mut self, now: Millis, number: u64, cause: SkipCause) {
        let stage = self.sequence.get(number).stage;

        // The peer gives up a staged change only together with its run. For any other, it is told that the slot stays empty.
        self.ordering.needs_new_run |= matches!(stage, Stage::Staged(_));
        self.sequence.set(number, Stage::Staged(Outcome::Superseded));
        let item = self.sequence.remove(number);

        // The row must exist before the cursor may pass the change.
        let id = item.row_id();
        let is_new = self.rows.get(&id).is_none();
        self.make_row(&id, &item);
        self.progress.finish(item.batch);
        if is_new {
            self.rows.fail(&id, now, self.seed, &Failure::Retryable(Why::new(Reason::Order, cause.message())));
        }
        self.rows.make_due(&id);

        // A transfer that has begun continues, so that the row's next attempt finds its chunks at the peer.
        for flight in self.flights.values_mut() {
            match &flight.load {
                Load::Ordered(flying) if *flying == number => self.in_flight_rows += 1,
                Load::Row(row) if *row == id => {}
                _ => continue,
            }
            flight.load = Load::Outdated(id.clone());
            self.rows.mark_in_flight(&id);
        }
    }
}
