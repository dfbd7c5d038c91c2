//! Keeps work on thousands of shared accounts from stalling the runtime's other tasks.
use tokio::runtime::{Handle, RuntimeFlavor};

/// The most accounts that are handled without leaving the runtime.
const INLINE_MAX: usize = 200;

/// Runs `work`, which handles `count` accounts. It borrows a transaction, so it cannot move to the blocking pool.
pub(super) fn run<T>(count: usize, work: impl FnOnce() -> T) -> T {
    if count > INLINE_MAX && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}
