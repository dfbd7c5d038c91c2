//! Everything that can happen to a link.
use crate::order::{Mode, PollAnswer};
use crate::{Change, Failure, Outcome, PushId, RetryRequest, Scope, Settings, Why};
use storage_core::feed::Cursor;
use storage_model::version::VersionId;

/// An input to the link's state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// Changes were read from the change feed. `cursor` is the position after the last one.
    ///
    /// In commit order, `cuts` has the lengths of the prefixes that the peer may show. If it is empty, every prefix may be shown.
    Changed { changes: Vec<Change>, cursor: Cursor, cuts: Vec<usize> },
    /// The change feed has been read to its end.
    CaughtUp,
    /// The link's cursor has expired, so missed changes must be found by comparing with the peer. Reading continues
    /// from `head`.
    Expired { head: Cursor },
    /// The backfill (the scan for versions that predate the rule) read these changes. `is_last` means that it has
    /// finished reading.
    Existing { changes: Vec<Change>, cursor: Cursor, is_last: bool },
    /// The peer acknowledged that the version is durable there or, if the push had a placement, only that it is staged.
    Pushed { id: PushId, outcome: Outcome },
    /// The push did not succeed.
    PushFailed { id: PushId, failure: Failure },
    /// The peer has no room to stage the push until it has published more. This does not count as an attempt, unless the
    /// change was skipped on its way.
    StagingFull { id: PushId, why: Why },
    /// The peer took this many bytes from its own data, so they do not count against the bandwidth limit.
    BytesSaved(u64),
    /// The peer answered an [`Action::Poll`](crate::Action::Poll) of this run, or the poll failed.
    Polled { run: u64, answer: PollAnswer },
    /// The connected peer can no longer stage changes, because its store was rolled back to an earlier release.
    StagingEnded,
    /// Journal write number `seq` is durable.
    Recorded { seq: u64 },
    /// Journal write number `seq` failed. The link will request the same write again.
    RecordFailed { seq: u64 },
    /// A timer fired.
    Tick,
    /// The link has nothing to do, so it may free the memory that its empty collections keep.
    Idle,
    /// The numbers of versions and, if known, of current objects, in response to [`Action::Count`](crate::Action::Count).
    Counted { versions: u64, objects: Option<u64> },
    /// A full comparison, including versions older than the rule, confirmed that the peer has everything in this scope.
    Covered { scope: Scope },
    /// The rule was changed, suspended or resumed, and these settings now apply.
    RuleAltered(Settings),
    /// An operator asked to retry failed versions now.
    Retry(RetryRequest),
    /// An operator asked to let later changes overtake the selected ones, which become retry rows. Without a key, only the
    /// blocker and failed changes are selected.
    Skip(RetryRequest),
    /// These versions, which hold up a link in commit order, have been permanently deleted since they were read.
    FoundDeleted(Vec<(String, VersionId)>),
    /// The caller has sent these permanent deletes ahead of the link, to free a full peer, and they were new to it.
    DeletesApplied(Vec<Change>),
    /// A connection to the peer was established. It replaces any earlier connection and has nothing in flight.
    PeerUp(Mode),
    /// The peer is unreachable. Reading stops, and in-flight changes will be reread from the change feed.
    PeerDown,
    /// Finish the in-flight transfers, write a checkpoint and stop.
    Drain,
}
