//! Injected bugs (mutants) that show that the simulations in `e2e` can detect such faults. They exist only in builds
//! with debug assertions, and are disabled until a test enables one for its own thread.

/// One planted bug, named after what goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A change that failed gets no row, and the cursor passes it.
    CursorPastFailed,
    /// The floor ignores rows.
    FloorFromCursor,
    /// What is in flight when the peer goes down becomes rows.
    RowForDownPeer,
    /// After a broken connection the feed is read on from where it was, not from the settled cursor.
    NoRewind,
    /// Replicas are sent on as if they were made here.
    ReplicaResentAsOwn,
    /// Rows do not count as lag.
    LagWithoutRows,
    /// A version ahead of the peer's clock is treated as refused.
    ClockAheadParked,
    /// After an expired cursor the link goes on at the head of the feed, and compares nothing.
    ExpiredGoesOn,
    /// A comparison takes versions that both sides hold for equal, whatever their state.
    UnlikeTakenForEqual,
    /// A widened rule does not send the versions that already existed.
    WidenedSendsNothing,
    /// The cursor passes the deletes that the brake holds.
    CursorPastBraked,
    /// A suspended link goes on sending what it had read.
    SuspendedGoesOn,
    /// Guards are not sent to the peer.
    GuardsStayHere,
    /// A row whose retry time is far off, because the clock was set back, is not brought forward.
    WaitsForOldClock,
    /// A parked row stays parked even if the peer does not refuse a newer change of its version.
    ParkedForGood,
    /// A receiver takes versions of other sites from a peer that may only send its own.
    ForeignOriginTaken,
    /// A receiver takes keys outside the prefix it granted.
    PrefixOfGrantIgnored,
    /// A store's clock forgets how far it had come when the store restarts.
    ClockForgotten,
    /// A store does not keep a purge of a version it does not have.
    EarlyPurgeForgotten,
    /// A newer null version of another site overwrites the one that is held.
    HeldNullOverwritten,
    /// An older null version of another site is dropped.
    OlderNullDropped,
    /// A client that overwrites or deletes a null version leaves no tombstone for its displaced form.
    NullLeavesNoTombstone,
    /// An eighth of the credit that is due is never given back.
    CreditLeaked,
    /// A read that is cancelled half way forgets the bytes it had of a frame.
    HalfReadForgotten,
    /// Data frames are sent without waiting for the connection's credit.
    CreditIgnored,
    /// A receiver that closes the connection does not wait for the acks of what it took.
    GoodbyeBeforeAcks,
    /// A body that was cut off by a broken connection counts as complete.
    CutBodyTakenForWhole,
}

#[cfg(debug_assertions)]
mod switch {
    use super::Planted;
    use std::cell::Cell;

    thread_local! { static PLANTED: Cell<Option<Planted>> = const { Cell::new(None) }; }

    /// Switches a planted bug on for this thread, or all off with `None`.
    pub fn plant(bug: Option<Planted>) {
        PLANTED.set(bug);
    }
    pub(crate) fn has(bug: Planted) -> bool {
        PLANTED.get() == Some(bug)
    }
}
#[cfg(debug_assertions)]
pub(crate) use switch::has;
#[cfg(debug_assertions)]
pub use switch::plant;

#[cfg(not(debug_assertions))]
pub(crate) const fn has(_: Planted) -> bool {
    false
}
