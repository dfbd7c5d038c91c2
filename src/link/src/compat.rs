//! The released interface of a link, whose events and actions cannot grow. It wraps a [`Machine`]. The product does not use it.
//!
//! The methods beside [`Link::step`] change the state at once, but their actions follow at the next step.
mod methods;

use crate::order::{Mode, OrderState, Placement};
use crate::{BackfillScan, BrakeState, Change, Checkpoint, Failure, Holdback, LinkFigures, Machine, MassDeletes};
use crate::{Millis, Options, Outcome, PushId, Record, RetryRequest, Row, Scope, Settings, VersionStatus};
use storage_core::feed::{Cursor, delivery};
use storage_model::version::{Version, VersionId};
use storage_protocol::publication::{Poll, Progress};

/// An input to the link's state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// Changes were read from the change feed, or found by comparing with the peer. `cursor` is the position after the last one.
    Changed { changes: Vec<Change>, cursor: Cursor },
    /// The change feed has been read to its end.
    CaughtUp,
    /// The link's cursor has expired, so missed changes must be found by comparing with the peer. Reading continues
    /// from `head`.
    Expired { head: Cursor },
    /// The backfill (the scan for versions that predate the rule) read these changes. `is_last` means that it has
    /// finished reading.
    Existing { changes: Vec<Change>, cursor: Cursor, is_last: bool },
    /// The peer acknowledged that the version is durable there.
    Pushed { id: PushId, outcome: Outcome },
    /// The push did not succeed.
    PushFailed { id: PushId, failure: Failure },
    /// Journal write number `seq` is durable.
    Recorded { seq: u64 },
    /// Journal write number `seq` failed. The link will request the same write again.
    RecordFailed { seq: u64 },
    /// A timer fired.
    Tick,
    /// The number of versions in the bucket, in response to [`Action::Count`].
    Counted { versions: u64 },
    /// An operator released the deletes held by the mass-delete brake.
    Release,
    /// A full comparison, including versions older than the rule, confirmed that the peer has everything in this scope.
    Covered { scope: Scope },
    /// The rule was changed, suspended or resumed, and these settings now apply.
    RuleAltered(Settings),
    /// An operator asked to retry failed versions now.
    Retry(RetryRequest),
    /// A connection to the peer was established. It replaces any earlier connection and has nothing in flight.
    PeerUp,
    /// The peer is unreachable. Reading stops, and in-flight changes will be reread from the change feed.
    PeerDown,
    /// Finish the in-flight transfers, write a checkpoint and stop.
    Drain,
}

/// An output of the link's state machine, which the caller must perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Send this version now.
    Push { id: PushId, change: Change },
    /// Retry a failed version now, after reading its current record from the store. The link may no longer replicate
    /// that record ([`Link::includes`]), for example because another site's change replaced this site's. In that case,
    /// send nothing and report `Pushed` with [`Outcome::Superseded`].
    PushRow { id: PushId, key: String, version_id: VersionId, pending_since: Millis, traceparent: Option<String> },
    /// Record in the metrics that a version is durable at the peer. `pending_since` is its local commit time.
    Done { outcome: Outcome, pending_since: Millis, bytes: u64 },
    /// Write the checkpoint and retry rows to the journal in one transaction, then send `Recorded { seq }`.
    Record { seq: u64, record: Record },
    /// Send a `Tick` at this time at the latest.
    WakeAt(Millis),
    /// Resume (`true`) or pause (`false`) reading the change feed. A batch that was already read may still be
    /// delivered.
    Intake(bool),
    /// Reread the change feed from this cursor, because the link has discarded everything after it. Batches read before
    /// this action must be dropped, or changes would be skipped.
    Rewind(Option<Cursor>),
    /// Start a backfill scan, or stop it with `None`. Backfill batches read before this action must be dropped.
    Existing(Option<BackfillScan>),
    /// Count the versions in the bucket, then send `Counted`. An estimate is sufficient.
    Count,
    /// The link has stopped: nothing is in flight, and its progress is saved in the journal.
    Stop,
}

/// The state machine that replicates one rule to one peer. It performs no I/O: [`Link::step`] takes an event and
/// returns the actions for the caller to perform.
#[derive(Debug)]
pub struct Link {
    machine: Machine,
    /// What the next events need, and have no field for.
    mode: Mode,
    cuts: Vec<usize>,
    objects: Option<u64>,
    /// The outputs that have no action, until the caller takes them.
    published: Vec<(Change, Outcome)>,
    has_mass_delete: bool,
}

/// Returns the machine inside a link, for the released functions of other crates.
pub fn machine_of(link: &Link) -> &Machine {
    &link.machine
}

impl Link {
    /// Restores a link from its checkpoint and retry rows. The peer is initially considered unreachable.
    ///
    /// `seed` is used only for retry jitter.
    pub fn new(settings: Settings, checkpoint: Option<Checkpoint>, rows: Vec<Row>, seed: u64) -> Link {
        Link {
            machine: Machine::new(settings, checkpoint, rows, Options::seeded(seed)),
            mode: Mode::Serial,
            cuts: Vec::new(),
            objects: None,
            published: Vec::new(),
            has_mass_delete: false,
        }
    }

    /// Handles an event and returns the actions that the caller must perform, in order.
    ///
    /// Results of transfers started before a `PeerDown`, and of old journal writes, are ignored, so late or duplicate
    /// results are harmless.
    pub fn step(&mut self, now: Millis, event: Event) -> Vec<Action> {
        let event = self.complete(event);
        let actions = self.machine.advance(now, event);
        actions.into_iter().filter_map(|action| self.released(action)).collect()
    }

    fn complete(&mut self, event: Event) -> crate::Event {
        use crate::Event as New;
        match event {
            Event::Changed { changes, cursor } => {
                New::Changed { changes, cursor, cuts: std::mem::take(&mut self.cuts) }
            }
            Event::CaughtUp => New::CaughtUp,
            Event::Expired { head } => New::Expired { head },
            Event::Existing { changes, cursor, is_last } => New::Existing { changes, cursor, is_last },
            Event::Pushed { id, outcome } => New::Pushed { id, outcome },
            Event::PushFailed { id, failure } => New::PushFailed { id, failure },
            Event::Recorded { seq } => New::Recorded { seq },
            Event::RecordFailed { seq } => New::RecordFailed { seq },
            Event::Tick => New::Tick,
            Event::Counted { versions } => New::Counted { versions, objects: self.objects.take() },
            Event::Release => New::Release,
            Event::Covered { scope } => New::Covered { scope },
            Event::RuleAltered(settings) => New::RuleAltered(settings),
            Event::Retry(which) => New::Retry(which),
            Event::PeerUp => New::PeerUp(self.mode),
            Event::PeerDown => New::PeerDown,
            Event::Drain => New::Drain,
        }
    }

    /// Converts an action, or keeps it for the method that returns it.
    fn released(&mut self, action: crate::Action) -> Option<Action> {
        use crate::Action as New;
        Some(match action {
            New::Push { id, change, .. } => Action::Push { id, change },
            New::PushRow { id, key, version_id, pending_since, traceparent } => {
                Action::PushRow { id, key, version_id, pending_since, traceparent }
            }
            New::Done { outcome, pending_since, bytes } => Action::Done { outcome, pending_since, bytes },
            New::Record { seq, record } => Action::Record { seq, record },
            New::WakeAt(at) => Action::WakeAt(at),
            New::Intake(is_open) => Action::Intake(is_open),
            New::Rewind(cursor) => Action::Rewind(cursor),
            New::Existing(scan) => Action::Existing(scan),
            New::Count { .. } => Action::Count,
            New::Stop => Action::Stop,
            New::Published { change, outcome } => {
                self.published.push((change, outcome));
                return None;
            }
            New::MassDeletePassed => {
                self.has_mass_delete = true;
                return None;
            }
            // No released event leads to these.
            New::Poll(_) | New::OrderLeft | New::Skipped { .. } | New::SendDeletes { .. } | New::PostponeDeletes => {
                return None;
            }
        })
    }

    /// The position up to which the change feed has been read. Only the store can count the changes after it.
    pub fn cursor(&self) -> Option<&Cursor> {
        self.machine.cursor()
    }

    /// The change feed position before which every change is either replicated or recorded for retry.
    pub fn place(&self) -> Option<Cursor> {
        self.machine.place()
    }

    /// The backfill's current position, while it has more to read.
    pub fn survey(&self) -> Option<BackfillScan> {
        self.machine.survey()
    }

    /// If the bucket was deleted and recreated, returns the rule's generation at the time the link detected that.
    /// Returns `None` once the objects found in the new bucket are replicated.
    pub fn remade(&self) -> Option<u64> {
        self.machine.remade()
    }

    /// Whether this link sends this version, given its current record.
    pub fn includes(&self, version: &Version) -> bool {
        self.machine.includes(version)
    }

    /// The changes that the link is currently holding back.
    pub fn held(&self) -> Holdback {
        self.machine.held()
    }

    /// Returns the link's statistics. They exclude changes after [`Link::cursor`], so the caller adds the store's backlog.
    pub fn shown(&self, now: Millis) -> LinkFigures {
        self.machine.shown(now)
    }

    /// Returns the cutoff time: versions last changed before it are not replicated. `None` if existing versions are
    /// replicated too.
    pub fn copies_since(&self) -> Option<Millis> {
        self.machine.copies_since()
    }

    /// Summarizes which versions have reached the peer. The caller sets `destination` and `start`.
    pub fn delivered(&self, now: Millis) -> delivery::Progress {
        self.machine.delivered(now)
    }

    /// Returns the replication status of `version`, given its current local record.
    pub fn standing(&self, version: &Version) -> VersionStatus {
        self.machine.standing(version)
    }

    /// Lists up to `limit` failed versions, parked ones first.
    pub fn rows(&self, limit: usize) -> Vec<Row> {
        self.machine.rows(limit)
    }

    /// Lists up to `limit` parked versions, newest first.
    pub fn parked(&self, limit: usize) -> Vec<Row> {
        self.machine.parked(limit)
    }
}

impl Link {
    pub fn trust_relayed_deletes(&mut self) {
        self.machine.exempt_relayed_deletes();
    }

    pub fn pass_mass_deletes(&mut self, passes: bool) {
        self.machine.set_mass_deletes(if passes { MassDeletes::Pass } else { MassDeletes::Hold });
    }

    pub fn take_mass_delete(&mut self) -> bool {
        std::mem::take(&mut self.has_mass_delete)
    }

    pub fn objects_wanted(&self) -> u64 {
        self.machine.objects_wanted()
    }

    pub fn objects_counted(&mut self, objects: Option<u64>) {
        self.objects = objects;
    }

    pub fn shrink(&mut self) {
        self.machine.shrink();
    }

    pub fn refund(&mut self, bytes: u64) {
        self.machine.refund(bytes);
    }

    pub fn rewinds(&self) -> u64 {
        self.machine.rewinds()
    }

    pub fn brake_state(&self) -> Option<BrakeState> {
        self.machine.brake_state()
    }

    pub fn set_staging(&mut self, stages: bool) {
        self.mode = if stages { Mode::Staged } else { Mode::Serial };
        self.machine.set_peer_mode(self.mode);
    }

    pub fn cut_next(&mut self, cuts: Vec<usize>) {
        self.cuts = cuts;
    }

    pub fn placement(&self, id: PushId) -> Option<Placement> {
        self.machine.placement(id)
    }

    pub fn defer(&mut self, id: PushId) {
        self.machine.defer(id);
    }

    pub fn poll(&mut self, is_polling: bool) -> Option<Poll> {
        self.machine.next_poll(is_polling)
    }

    pub fn polled(&mut self, run: u64, progress: Progress) {
        self.machine.on_polled(run, progress.into());
    }

    pub fn take_published(&mut self) -> Vec<(Change, Outcome)> {
        std::mem::take(&mut self.published)
    }

    pub fn take_disturbance(&mut self) -> bool {
        self.machine.take_disturbance()
    }

    pub fn blocked_since(&self) -> Option<Millis> {
        self.machine.blocked_since()
    }

    pub fn is_out_of_order(&self, settles_at: Option<Millis>) -> bool {
        self.machine.is_out_of_order(settles_at)
    }

    pub fn order_state(&self) -> Option<OrderState> {
        self.machine.order_state()
    }

    pub fn skip(&mut self, now: Millis, which: &RetryRequest) -> usize {
        self.machine.skip_selected(now, which)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{change, cursor, settings};

    /// Returns a link in commit order with one push on its way to a peer that stages it.
    fn staging() -> (Link, PushId) {
        let mut link = Link::new(Settings { commit_order: true, ..settings() }, None, Vec::new(), 1);
        link.set_staging(true);
        link.step(0, Event::PeerUp);

        let actions = link.step(1, Event::Changed { changes: vec![change(1, "here")], cursor: cursor(1) });
        let Action::Push { id, .. } = actions[0] else { panic!("no push in {actions:?}") };
        (link, id)
    }

    #[test]
    fn a_staged_change_is_delivered_when_the_peer_has_published_it() {
        let (mut link, id) = staging();
        let run = link.placement(id).unwrap().slot.run;
        link.step(2, Event::Pushed { id, outcome: Outcome::Applied });
        assert_eq!((link.place(), link.poll(false).unwrap().staged), (None, 1));

        link.polled(run, Progress { published: 1, ..Progress::default() });
        link.step(3, Event::Tick);
        assert_eq!((link.place(), link.take_published().len()), (Some(cursor(1)), 1));
    }

    #[test]
    fn a_push_that_is_answered_directly_after_staging_has_ended_is_not_delivered() {
        let (mut link, id) = staging();
        link.set_staging(false);
        let actions = link.step(2, Event::Pushed { id, outcome: Outcome::Applied });

        assert_eq!(actions, [Action::Intake(false), Action::Rewind(None), Action::Intake(true)]);
        assert_eq!((link.place(), link.take_published().len()), (None, 0));
    }
}
