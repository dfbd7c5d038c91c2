//! Deliberately injected bugs, which prove that the engine's drive simulation can detect such bugs. They
//! stay disabled until a test enables one for its own thread.

/// Whether this build can enable injected bugs, here and in the crates that use this one. That takes debug assertions and
/// the feature `injected-bugs`, which only tests and the simulations turn on.
pub const IS_COMPILED: bool = cfg!(all(debug_assertions, feature = "injected-bugs"));

/// A bug that tests can inject, named after its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A new drive counts towards quorum before it has been rebuilt.
    BlankVotes,
    /// A drive still counts towards quorum although it has lost the end of its log, or has been replaced.
    StaleVotes,
    /// A rebuild copies records without their shards, and does not mark the shards as missing.
    ShardsForgotten,
    /// A rebuild does not copy tombstones.
    PurgesForgotten,
    /// A drive that counts towards quorum never receives the writes that it missed.
    MissedForGood,
    /// A change is merged into a version, and a drive that lacks the version or one of its flags is not scheduled for
    /// healing.
    HalfJoined,
    /// A write is sent to the drives although too few of them take writes.
    WritesWithoutQuorum,
    /// A write that missed its quorum is not withdrawn.
    RefusedWritesStay,
    /// Compaction frees a log segment without rewriting its live records.
    NothingRestated,
    /// Compaction rewrites a segment's live records, but not their inline shards.
    ShardsNotMoved,
    /// Compaction drops the log entry that records the garbage collection of a version, although older segments still
    /// contain the version.
    ForgottenReturns,
    /// Compaction frees a segment that is newer than the last index checkpoint, and recovery does not notice.
    NoCheckpoint,
    /// After a restart, drives count as complete before they have been compared.
    TrustedAtStart,
    /// A drive that missed a write still counts as complete.
    MissNotCounted,
    /// A write that is still waiting for some drives counts as stored on all of them.
    InFlightIgnored,
    /// A shard that cannot be rebuilt is not added to the list of damaged versions.
    DamageNotListed,
    /// The list of damaged versions is not read after a restart.
    DamageForgotten,
    /// Healing skips a version that changes before healing reaches it.
    MovedEntriesSkipped,
    /// A node still answers the reads of a primary that has been replaced.
    UnfencedReads,
    /// A drive confirms a record although its restart has deleted the shard file.
    AcceptWithoutFile,
    /// Ballots do not carry the primary's term, so two primaries can use the same one.
    EqualBallots,
    /// An attempt is aborted without its mark, so a later primary may adopt it.
    AbortWithoutMark,
    /// An attempt of an earlier primary is never adopted, and blocks its key while a node is down.
    NeverAdopted,
    /// Data that needs more drives than a write quorum is acknowledged by a write quorum.
    NothingStaged,
    /// The writer waits for all drives that its data needs, but its records count as votes from the start.
    StagedVotes,
    /// A drive that missed the completion of an upload frees its shards of the parts.
    SharedShardsFreed,
    /// A read that meets a stub does not look for the version in the other pools again.
    MoveMissed,
    /// A read of several pools is not repeated after a delete has overlapped it.
    DeleteMissed,
    /// A listing continues after the page that reaches furthest, instead of the shortest.
    LongestPage,
    /// A version can be tagged or deleted while it moves to another pool.
    MovesUnlocked,
    /// A version that moves appears in the change feed again.
    MovesRaiseEvents,
    /// A version that has moved, or was overwritten in another pool, also stays where it was.
    SourceKept,
    /// A set drops a tombstone although another one still has the version.
    ForgetsAlone,
    /// A drain does not wait for the writes that have already chosen its pool.
    DrainOvertakesWrites,
    /// A drain moves versions that a change feed consumer has not received.
    DrainOvertakesFeed,
    /// A drain does not move tombstones.
    TombstonesLeft,
    /// A conditional write only tests the set that it writes to.
    PromisesOfOneSet,
    /// A node still heals and cleans up its drives for a primary that has been replaced.
    UnfencedOrders,
    /// Three nodes adopt an attempt without its marks, so a rival on the node that is down is adopted later.
    AdoptionWithoutMarks,
    /// A conditional write on three nodes leaves no absence mark in the sets of which it has too few promises.
    PromisesWithoutMark,
    /// Three nodes free a blob that an attempt on the node that is down may share.
    HiddenSharersIgnored,
    /// A write leaves the range of deleted keys around its key in the cache, so listings skip the new object.
    DeletedRangeKept,
    /// A listing caches a range of deleted keys although one of them was written during its scan.
    WriteDuringScanIgnored,
}

#[cfg(all(debug_assertions, feature = "injected-bugs"))]
mod switch {
    use super::Planted;
    use std::cell::Cell;

    thread_local! { static PLANTED: Cell<Option<Planted>> = const { Cell::new(None) }; }

    /// Enables an injected bug for the current thread. `None` disables it.
    pub fn plant(bug: Option<Planted>) {
        PLANTED.set(bug);
    }
    /// Whether the current thread has enabled this injected bug.
    pub fn has(bug: Planted) -> bool {
        PLANTED.get() == Some(bug)
    }
    /// Wraps `work` so that the current thread's injected bug also applies on the thread that runs it.
    pub fn carry<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
        let planted = PLANTED.get();
        move || {
            plant(planted);
            work()
        }
    }
}
#[cfg(all(debug_assertions, feature = "injected-bugs"))]
pub use switch::{carry, has, plant};

/// Does nothing, because this build has no injected bugs.
#[cfg(not(all(debug_assertions, feature = "injected-bugs")))]
pub fn plant(_: Option<Planted>) {}
/// Whether an injected bug is enabled, which it never is in this build.
#[cfg(not(all(debug_assertions, feature = "injected-bugs")))]
pub const fn has(_: Planted) -> bool {
    false
}
/// Returns `work` unchanged, because this build has no injected bugs.
#[cfg(not(all(debug_assertions, feature = "injected-bugs")))]
pub fn carry<W>(work: W) -> W {
    work
}
