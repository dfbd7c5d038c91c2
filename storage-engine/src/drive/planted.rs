//! Deliberately injected bugs, which prove that the drive simulation (`tests/simulator.rs`) can detect such bugs. They
//! are only compiled with debug assertions, and stay disabled until a test enables one for its own thread.

/// One planted bug, named after what goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A new drive votes before it is filled.
    BlankVotes,
    /// A drive that lost the end of its log, or was replaced meanwhile, votes as if nothing had happened.
    StaleVotes,
    /// Records are copied to a new drive, their shards are not, and nobody notes that.
    ShardsForgotten,
    /// What is deleted for good is not copied to a new drive.
    PurgesForgotten,
    /// A drive that votes never gets what it missed.
    MissedForGood,
    /// A drive that lacks a version, or a flag, is not noted when something joins the version.
    HalfJoined,
    /// A segment of the log is freed, and what it still held is not logged again.
    NothingRestated,
    /// The same, but only small shards are forgotten.
    ShardsNotMoved,
    /// A segment of the log is freed that says that a version was forgotten, while earlier ones still have the version.
    ForgottenReturns,
    /// A segment of the log is freed that is newer than the last checkpoint of the index, and a start does not notice.
    NoCheckpoint,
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
    /// The same work with the same bug, for another thread.
    pub(crate) fn carry<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
        let bug = PLANTED.get();
        move || {
            plant(bug);
            work()
        }
    }
}
#[cfg(debug_assertions)]
pub use switch::plant;
#[cfg(debug_assertions)]
pub(crate) use switch::{carry, has};

#[cfg(not(debug_assertions))]
pub(crate) const fn has(_: Planted) -> bool {
    false
}
#[cfg(not(debug_assertions))]
pub(crate) fn carry<W>(work: W) -> W {
    work
}
