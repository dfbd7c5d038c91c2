//! Deliberate bugs that a simulation enables on its own thread, to show that its checks find them.
use std::cell::Cell;
use storage_drive::planted::IS_COMPILED;

/// A deliberate bug in the coordination of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A site that is not the deciding site evaluates conditional writes itself.
    DecidesLocally,
    /// A new deciding site starts without waiting for the writes of the other sites.
    StartsBeforeDrain,
    /// The deciding site continues after it has learned of a newer term.
    IgnoresNewerTerm,
    /// A loser gets 412 before the winning version is readable at its site.
    LoserDoesNotWait,
    /// A synchronous write is acknowledged without a receipt from a destination.
    AcknowledgesWithoutReceipt,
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
pub(super) fn has(bug: Planted) -> bool {
    IS_COMPILED && PLANTED.get() == Some(bug)
}
