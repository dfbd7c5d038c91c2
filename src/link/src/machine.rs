//! The link's state machine. Each event updates the state, and a single pass then computes the resulting actions. It
//! never blocks or performs I/O; `replicator/outbound/run.rs` or the simulator drives it.
//!
//! Invariant: a change read from the feed stays outstanding in its batch until it is acknowledged, gets a retry row, or
//! is discarded by a rewind to the checkpoint. No change before a saved cursor can therefore be lost.
use super::existing::{Existing, FIRST_PLACE};
use super::lag::{Pending, earliest};
use super::mass_delete::DeleteCounter;
use super::order::Mode;
use super::planted::{self, Planted};
use super::progress::{LOADED, Progress};
use super::recorder::Recorder;
use super::retry::Rows;
use super::scope::{self, Item};
use super::sequence::Sequence;
use super::window::{Pacer, Queue};
use super::{Action, Checkpoint, DeleteHold, Event, Failure, MassDeletePolicy, Millis, PushId, Reason, Record};
use super::{Row, Settings, SkipCause, Why};
use flight::{Flight, Load};
use ordered::Ordering;
use std::collections::BTreeMap;
use storage_core::feed::Cursor;

mod deletes;
mod delivery;
mod flight;
mod intake;
mod obstacle;
mod ordered;
mod status;
mod version_status;

pub use version_status::VersionStatus;

/// A clock that was set back by less than this is ignored, because timers are then late by at most this long.
const CLOCK_SLACK_MS: Millis = 1_000;

/// What is fixed for the lifetime of a [`Machine`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The random seed, which is used only for retry jitter.
    pub seed: u64,
    /// How the link treats a mass delete, or `None` if it does not count deletes.
    pub mass_deletes: Option<MassDeletePolicy>,
}

impl Options {
    /// The options of a link that does not count deletes.
    pub fn seeded(seed: u64) -> Self {
        Options { seed, mass_deletes: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// The link starts nothing new, and stops once its transfers have ended and its checkpoint is saved.
    Draining,
    Stopped,
}

/// The state machine that replicates one rule to one peer. It performs no I/O: [`Machine::step`] takes an event and
/// returns the actions for the caller to perform. Its other public methods only read.
#[derive(Debug)]
pub struct Machine {
    settings: Settings,
    seed: u64,
    phase: Phase,
    is_peer_up: bool,
    /// Whether the code that runs the link was last asked to read the change feed.
    is_reading: bool,
    is_caught_up: bool,
    queue: Queue,
    /// In commit order, the live changes are here instead of in `queue`.
    sequence: Sequence,
    ordering: Ordering,
    next_ticket: u64,
    flights: BTreeMap<PushId, Flight>,
    in_flight_bytes: u64,
    /// The number of retry rows in flight. It is stored because every response needs it, and `flights` may hold thousands.
    in_flight_rows: usize,
    next_push: PushId,
    /// Changes queued or in flight; rows are counted in `rows`.
    pending: Pending,
    rows: Rows,
    progress: Progress,
    existing: Existing,
    recorder: Recorder,
    pacer: Pacer,
    deletes: Option<DeleteCounter>,
    delete_hold: Option<DeleteHold>,
    /// No push before this time: a push reported that the peer is gone, and `PeerDown` has not come yet.
    paused_until: Millis,
    /// The time of the last wake-up that the link requested with [`Action::WakeAt`].
    woken_at: Option<Millis>,
    /// The time of the last event.
    seen_at: Millis,
    last_error: Option<String>,
}

impl Machine {
    /// Restores a link from its checkpoint and retry rows. The peer is initially considered unreachable.
    pub fn new(settings: Settings, checkpoint: Option<Checkpoint>, rows: Vec<Row>, options: Options) -> Machine {
        let checkpoint = checkpoint.unwrap_or_default();
        let Checkpoint { cursor, floor, committed_through, reach, delete_hold } = checkpoint.clone();
        let mut existing = Existing::load(reach, settings.existing_objects.then(|| settings.scope()));
        let known = Checkpoint { reach: Some(existing.reach()), ..checkpoint };

        // The rule may have changed while no process ran it.
        existing.apply_scope(settings.scope(), cursor.clone(), settings.existing_objects, committed_through);

        Machine {
            progress: Progress::new(cursor, floor, committed_through, rows.len()),
            existing,
            rows: Rows::load(rows, LOADED, settings.by_arrival),
            recorder: Recorder::new(known),
            settings,
            seed: options.seed,
            phase: Phase::Running,
            is_peer_up: false,
            is_reading: false,
            is_caught_up: false,
            queue: Queue::default(),
            sequence: Sequence::default(),
            ordering: Ordering::default(),
            next_ticket: 0,
            flights: BTreeMap::new(),
            in_flight_bytes: 0,
            in_flight_rows: 0,
            next_push: 1,
            pending: Pending::default(),
            pacer: Pacer::default(),
            deletes: options.mass_deletes.map(DeleteCounter::new),
            delete_hold,
            paused_until: 0,
            woken_at: None,
            seen_at: 0,
            last_error: None,
        }
    }

    /// Handles an event and returns the actions that the caller must perform, in order.
    ///
    /// Results of transfers and polls from before a rewind, and of old journal writes, are ignored, so late results are harmless.
    pub fn step(&mut self, now: Millis, event: Event) -> Vec<Action> {
        let mut out = self.advance(now, event);

        if self.take_disturbance() && self.settings.commit_order {
            out.insert(0, Action::OrderLeft);
        }
        self.start_poll(&mut out);
        out
    }

    /// The part of a step that changes what is read, sent and saved.
    fn advance(&mut self, now: Millis, event: Event) -> Vec<Action> {
        let mut out = Vec::new();
        if self.phase == Phase::Stopped {
            return out;
        }

        let was_clock_set_back = now.saturating_add(CLOCK_SLACK_MS) < self.seen_at;
        if was_clock_set_back && !planted::has(Planted::WaitsForOldClock) {
            self.on_clock_back(now);
        }
        self.seen_at = now;

        self.handle(now, event, &mut out);
        self.follow_delete_hold(now);
        self.decide(now, &mut out);
        out
    }

    fn handle(&mut self, now: Millis, event: Event, out: &mut Vec<Action>) {
        match event {
            Event::Changed { changes, cursor, cuts } => self.take_in(changes, cursor, &cuts, out),
            Event::CaughtUp => self.is_caught_up = self.is_reading,
            Event::Expired { head } => self.on_expired(head, out),
            Event::Existing { changes, cursor, is_last } => self.queue_backfill_batch(changes, cursor, is_last),
            Event::Covered { scope } => self.existing.covered_by(&scope, self.settings.scope()),

            Event::PeerUp(mode) => self.on_peer_up(now, mode, out),
            Event::PeerDown => self.on_peer_down(now, out),
            Event::Pushed { id, outcome } => self.on_pushed(id, outcome, out),
            Event::PushFailed { id, failure } => self.on_failed(now, id, failure),
            Event::BytesSaved(bytes) => self.refund(bytes),

            Event::StagingFull { id, why } => self.on_staging_full(now, id, why),
            Event::Polled { run, answer } => self.on_polled(run, answer),
            Event::StagingEnded => self.set_peer_mode(Mode::Serial),
            Event::Skip(which) => {
                let versions = self.skip_selected(now, &which);
                out.push(Action::Skipped { versions, cause: SkipCause::Operator });
            }
            Event::FoundDeleted(deleted) => {
                let versions = self.skip_deleted(now, &deleted);
                out.push(Action::Skipped { versions, cause: SkipCause::Deleted });
            }

            Event::Counted { versions, objects } => self.on_counted(now, versions, objects, out),
            Event::DeletesApplied(deletes) => deletes.iter().for_each(|delete| self.count_applied(delete)),

            Event::Recorded { seq } => self.recorder.recorded(seq),
            Event::RecordFailed { seq } => self.recorder.failed(now, seq),
            Event::RuleAltered(settings) => self.on_rule_altered(now, settings, out),
            Event::Retry(which) => {
                self.rows.release(now, &which);
                self.sequence.failures.release(now, &which);
            }
            Event::Drain => self.phase = Phase::Draining,
            Event::Idle => self.shrink(),
            Event::Tick => {}
        }
    }

    fn on_peer_up(&mut self, now: Millis, mode: Mode, out: &mut Vec<Action>) {
        self.set_peer_mode(mode);

        // This is a new connection and nobody saw the old one break: pushes sent over the old one get no answer.
        if self.is_peer_up {
            self.rewind(out);
        }
        self.is_peer_up = true;
        self.paused_until = now;
    }

    /// What was in flight is still in the change feed, so it needs no retry rows.
    fn on_peer_down(&mut self, now: Millis, out: &mut Vec<Action>) {
        if planted::has(Planted::RowForDownPeer) {
            for id in Vec::from_iter(self.flights.keys().copied()) {
                self.on_failed(now, id, Failure::Retryable(Why::new(Reason::Other, "peer is down")));
            }
        }

        self.is_peer_up = false;
        self.rewind(out);
    }

    /// Frees the memory that empty collections keep after use.
    fn shrink(&mut self) {
        if self.flights.is_empty() && self.queue.len() == 0 && self.pending.versions == 0 {
            (self.flights, self.queue, self.pending) = Default::default();
        }
        self.progress.shrink();
    }

    /// Whether the link may send: it is running and not suspended, and its peer is up. The send window and the
    /// bandwidth limit are checked separately.
    fn may_send(&self) -> bool {
        let is_suspended = self.settings.suspend && !planted::has(Planted::SuspendedGoesOn);
        self.is_peer_up && !is_suspended && self.phase == Phase::Running
    }

    /// Returns the progress tracker (of the backfill or of live changes) that the batch number `place` belongs to.
    fn progress_of(&mut self, place: u64) -> &mut Progress {
        if place >= FIRST_PLACE { &mut self.existing.progress } else { &mut self.progress }
    }

    fn pending_of(&mut self, item: &Item) -> &mut Pending {
        if item.is_existing() { &mut self.existing.pending } else { &mut self.pending }
    }

    /// Discards the changes that are queued or in flight, so that they are reread from the checkpoint's cursor. Retry rows stay.
    fn rewind(&mut self, out: &mut Vec<Action>) {
        let was_ahead = self.is_reading || self.progress.taken() != self.progress.cursor().as_ref();

        // Without their flights, the answers to earlier pushes are ignored.
        self.queue = Queue::default();
        self.begin_run();
        self.flights.clear();
        self.in_flight_bytes = 0;
        self.in_flight_rows = 0;
        self.pending = Pending::default();
        self.is_caught_up = false;

        // The rows of the forgotten batches must go on holding back the floor.
        let taken = self.progress.taken().cloned();
        self.rows.clear_in_flight();
        if let Some(first) = self.progress.rewind() {
            self.rows.reassign_batches(first..FIRST_PLACE);
        }
        if let Some(cursor) = taken.filter(|_| planted::has(Planted::NoRewind)) {
            self.progress.take_in(cursor, 0, 0);
        }
        let (first, was_reading) = self.existing.rewind();
        if let Some(first) = first {
            self.rows.reassign_batches(first..u64::MAX);
        }

        // The readers stop, and `decide` starts them again at the earlier positions.
        if was_reading {
            out.push(Action::Existing(None));
        }
        if self.is_reading {
            self.is_reading = false;
            out.push(Action::Intake(false));
        }
        if was_ahead {
            out.push(Action::Rewind(self.progress.taken().cloned()));
        }
    }

    /// Handles an expired feed cursor: resumes reading at `head`, and starts a comparison with the peer. The comparison
    /// also finds the changes that were in flight.
    fn on_expired(&mut self, head: Cursor, out: &mut Vec<Action>) {
        self.rewind(out);
        self.progress.resume_after_expiry(head.clone());
        if !planted::has(Planted::ExpiredGoesOn) {
            self.existing.compare(head.clone());
        }
        out.push(Action::Rewind(Some(head)));
    }

    fn on_rule_altered(&mut self, now: Millis, settings: Settings, out: &mut Vec<Action>) {
        let is_altered = scope::is_altered(&self.settings, &settings);
        let has_other_order = settings.commit_order != self.settings.commit_order;
        let is_being_suspended = settings.suspend && !self.settings.suspend;
        if is_altered || has_other_order || is_being_suspended {
            self.rewind(out);
        }

        // Versions that have left the rule need no retry, and those that have entered it need a backfill.
        for row in self.rows.outside(&settings.prefix) {
            let entry = self.rows.remove(&row).expect("the row was just listed");
            self.progress_of(entry.place).release(entry.place);
        }
        if is_altered {
            self.existing.apply_scope(settings.scope(), self.progress.cursor(), settings.existing_objects, now);
        }

        if settings.bandwidth != self.settings.bandwidth {
            self.pacer = Pacer::default();
        }
        self.settings = settings;
    }

    /// Shortens every wait that was scheduled before the clock was set back.
    fn on_clock_back(&mut self, now: Millis) {
        self.pacer = Pacer::default();
        self.paused_until = now;
        self.woken_at = None;
        self.rows.limit_waits(now);
        self.sequence.failures.limit_waits(now);
        self.recorder.limit_waits(now);
    }

    /// Appends the actions that the current state requires: transfers, reads, journal writes and the next wake-up.
    fn decide(&mut self, now: Millis, out: &mut Vec<Action>) {
        // What is published counts as delivered, even if the rest of its run must be sent again.
        self.finish_published(out);
        if self.ordering.needs_new_run {
            self.rewind(out);
        }

        let awaits_count = self.judge_deletes(now, out);
        if self.may_send() && now >= self.paused_until && !awaits_count {
            self.push_rows(now, out);
            self.push_ordered(now, out);
            self.push_changes(now, out);
        }

        self.set_intake(out);
        self.set_backfill(out);
        self.existing.close();

        self.record(now, out);
        if self.has_drained() {
            self.phase = Phase::Stopped;
            out.push(Action::Stop);
        }
        self.schedule_wake_up(now, out);
    }

    /// A draining link also waits for a publication that is under way, or the next owner would repeat its changes.
    fn has_drained(&self) -> bool {
        self.phase == Phase::Draining
            && self.flights.is_empty()
            && !self.sequence.awaits_publication()
            && self.recorder.is_idle()
    }

    fn record(&mut self, now: Millis, out: &mut Vec<Action>) {
        out.extend(self.recorder.retry_write(now));
        if !self.recorder.is_idle() {
            return;
        }

        let checkpoint = self.checkpoint();
        if self.rows.has_unsaved_changes() || self.recorder.has_changed(&checkpoint) {
            let (upserts, deletes) = self.rows.take_unsaved_changes();
            out.push(self.recorder.start_write(Record { checkpoint, upserts, deletes }));
        }
    }

    fn checkpoint(&self) -> Checkpoint {
        let cursor = self.progress.cursor();
        let floor = if planted::has(Planted::FloorFromCursor) { cursor.clone() } else { self.floor() };

        // Everything is replicated up to just before the oldest change that is not.
        let oldest = earliest(self.oldest_unfinished(), self.rows.pending.oldest());
        let before_oldest = oldest.map_or(Millis::MAX, |t| t.saturating_sub(1));
        let committed_through =
            self.progress.newest_completed().min(before_oldest).min(self.existing.complete_through());

        let reach = Some(self.existing.reach());
        Checkpoint { cursor, floor, committed_through, reach, delete_hold: self.delete_hold }
    }

    /// Returns the change feed position before which every change is replicated, by live replication and by the
    /// backfill. If both have unfinished work that holds this position back, returns `None` (the start of the feed),
    /// because their positions cannot be ordered.
    pub(super) fn floor(&self) -> Option<Cursor> {
        match (self.existing.holds_floor(), self.progress.has_holds()) {
            (false, _) => self.progress.floor(),
            (true, false) => self.existing.floor(self.progress.floor().as_ref()),
            (true, true) => None,
        }
    }

    /// Asks to be woken when something is next due, unless an earlier wake-up is already set.
    fn schedule_wake_up(&mut self, now: Millis, out: &mut Vec<Action>) {
        let mut at = self.recorder.again_at();
        if self.may_send() {
            let start = self.paused_until.max(self.pacer.ready_at());
            let queue_due = (self.queue.len() + self.sequence.len() > 0 && start > now).then_some(start);
            let next = |rows: &Rows| rows.next_due().map(|due| due.max(start)).filter(|due| *due > now);
            let due = earliest(next(&self.rows), next(&self.sequence.failures));
            at = earliest(at, earliest(queue_due, due));
        }

        let scheduled = self.woken_at.filter(|t| *t > now);
        if let Some(at) = at.filter(|at| scheduled.is_none_or(|scheduled| *at < scheduled)) {
            self.woken_at = Some(at);
            out.push(Action::WakeAt(at));
        } else {
            self.woken_at = scheduled;
        }
    }
}
