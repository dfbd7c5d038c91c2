//! Everything that a link asks its caller to do.
use crate::order::Placement;
use crate::{BackfillScan, Change, Millis, Outcome, PushId, Record};
use storage_core::feed::Cursor;
use storage_model::version::VersionId;
use storage_protocol::publication::Poll;

/// An output of the link's state machine, which the caller must perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Send this version now. With a placement the peer is to stage it, and otherwise to apply it at once.
    Push { id: PushId, change: Change, placement: Option<Placement> },
    /// Retry a failed version now, after reading its current record from the store. The link may no longer replicate
    /// that record ([`Machine::includes`](crate::Machine::includes)), for example because another site's change replaced this site's. In that case,
    /// send nothing and report `Pushed` with [`Outcome::Superseded`].
    PushRow { id: PushId, key: String, version_id: VersionId, pending_since: Millis, traceparent: Option<String> },
    /// Record in the metrics that a version is durable at the peer. `pending_since` is its local commit time.
    Done { outcome: Outcome, pending_since: Millis, bytes: u64 },
    /// A staged change is now visible and durable at the peer. It gets no [`Action::Done`].
    Published { change: Change, outcome: Outcome },
    /// Add the link's names to this question, send it to the peer, and answer with `Polled`. It must wait until every earlier
    /// [`Action::OrderLeft`] is saved, because it lets the peer pass skipped versions.
    Poll(Poll),
    /// Save in the store that the replica is inconsistent until it has all changes made so far. This is the first action of its
    /// step, because an [`Action::Record`] may remove the last evidence that a change was sent out of commit order.
    OrderLeft,
    /// This many versions have become retry rows, in response to `Skip` or `FoundDeleted`.
    Skipped { versions: usize, cause: SkipCause },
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
    /// Count the versions in the bucket, then send `Counted`. An estimate is sufficient, and the count of current objects may
    /// stop at `objects_wanted`.
    Count { objects_wanted: u64 },
    /// Report a mass delete. If the link `stops` for it, start it again after [`Action::Stop`], as a suspended link.
    MassDelete { stops: bool },
    /// The link has stopped: nothing is in flight, and its progress is saved in the journal.
    Stop,
}

/// Why later changes may overtake a version in commit order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipCause {
    Operator,
    /// The peer cannot take the version, which has been deleted since. Its retry sends only the delete.
    Deleted,
    /// The version is a delete, and the peer's grant refuses deletes.
    RefusedDelete,
}

impl SkipCause {
    /// The error that the version's retry row shows.
    pub(crate) fn message(self) -> &'static str {
        match self {
            SkipCause::Operator => "skipped by an operator, and now sent out of order",
            SkipCause::Deleted => "deleted before the peer could take it",
            SkipCause::RefusedDelete => "the peer's inbound entry does not allow deletes",
        }
    }
}
