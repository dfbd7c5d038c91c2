//! Injected bugs (mutants) that show that the simulations in `tests/simulation` can detect such faults. They exist only in builds
//! for tests, and are disabled until a test enables one for its own thread.
use std::cell::Cell;
use storage_drive::planted::IS_COMPILED;

/// An injected bug, named after its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A failed change is not recorded for retry, and the link's cursor moves past it.
    CursorPastFailed,
    /// The checkpoint's `floor` moves past failed versions as if they were replicated.
    FloorFromCursor,
    /// In-flight versions are recorded as failed when the peer goes down.
    RowForDownPeer,
    /// After a connection failure, reading continues without rewinding to the checkpoint.
    NoRewind,
    /// Replicas are forwarded as if they were local writes.
    ReplicaResentAsOwn,
    /// Failed versions do not count towards lag.
    LagWithoutRows,
    /// A version ahead of the peer's clock is treated as refused.
    ClockAheadParked,
    /// After its cursor expires, the link skips to the end of the feed without comparing.
    ExpiredGoesOn,
    /// A comparison treats versions that both sides have as equal, even if their states differ.
    UnlikeTakenForEqual,
    /// A widened rule does not send the versions that already existed.
    WidenedSendsNothing,
    /// A suspended link keeps sending the changes it has already read.
    SuspendedGoesOn,
    /// Retention and legal holds are not replicated.
    GuardsStayHere,
    /// A retry that is scheduled too far ahead, because the clock was set back, is not rescheduled.
    WaitsForOldClock,
    /// A parked version stays parked even after a newer change to it is sent and the peer does not refuse that change.
    ParkedForGood,
    /// A receiver accepts other sites' versions from a peer that may send only its own.
    ForeignOriginTaken,
    /// A receiver accepts keys outside the granted prefix.
    PrefixOfGrantIgnored,
    /// A store's hybrid logical clock is reset by a restart.
    ClockForgotten,
    /// A store drops a permanent delete that arrives before its version.
    EarlyPurgeForgotten,
    /// A newer null version from another site overwrites the locally stored one.
    HeldNullOverwritten,
    /// An older null version of another site is dropped.
    OlderNullDropped,
    /// Overwriting or deleting a null version leaves no tombstone for its derived ID, under which another site may have kept it.
    NullLeavesNoTombstone,
    /// An eighth of the flow-control credit is never returned.
    CreditLeaked,
    /// A cancelled read loses the partial frame it had received.
    HalfReadForgotten,
    /// Data frames are sent without waiting for the connection's credit.
    CreditIgnored,
    /// A receiver closes the connection before sending its outstanding acknowledgements.
    GoodbyeBeforeAcks,
    /// A body that was cut off by a broken connection counts as complete.
    CutBodyTakenForWhole,
    /// `lag` leaves out the links that another process owns.
    StandbyLinksIgnored,
    /// `lag` uses the last periodic measurement instead of a new one.
    LagFromLastMeasurement,
    /// Between two counts of a backfill, the age of its unread versions is forgotten.
    BackfillAgeForgotten,
    /// `explain` reports a version that was permanently deleted at the peer as replicated.
    DeletedAtPeerIsThere,
    /// `verify` ignores a difference if the version changed between its two comparisons.
    ChangedDifferenceIgnored,
    /// A link's last measurement stays valid however old it is.
    StaleMeasurementTrusted,
    /// An external store is written to without recording the intent first.
    IntentNotSaved,
    /// An old version that arrives late stays the current version of an external store.
    LateVersionStaysCurrent,
    /// An external store's key is not listed again after a replica is written.
    RacingWriteUnseen,
}

thread_local! { static PLANTED: Cell<Option<Planted>> = const { Cell::new(None) }; }

/// Enables an injected bug for this thread, or disables it with `None`. It has no effect unless [`IS_COMPILED`] is true.
pub fn plant(bug: Option<Planted>) {
    if IS_COMPILED {
        PLANTED.set(bug);
    }
}

/// Whether the current thread has enabled this injected bug.
#[inline]
pub fn has(bug: Planted) -> bool {
    IS_COMPILED && PLANTED.get() == Some(bug)
}
