//! Divides a process's connections and receive memory equally among the pools that are carrying data.
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use storage_core::listen::OpenFileLimit;

/// The most member connections of all pools in one direction. Each takes about 50 KiB for TLS.
const MEMBERS_TOTAL: usize = 1024;
/// The most members of one pool. At 100 ms and 0.1 % loss, one connection with CUBIC carries about 5 Mbit/s.
pub(crate) const MEMBERS_MAX: usize = 256;
/// An idle pool keeps two members, so that it survives the loss of one.
pub(crate) const MEMBERS_MIN: usize = 2;
/// The bytes that all busy pools together may have on their way into this site's store.
pub(crate) const WINDOW_BYTES_TOTAL: usize = 128 << 20;
/// The smallest receive window of a pool. It exceeds the largest frame plus the credit that the receiver has yet to return.
pub(crate) const WINDOW_BYTES_MIN: usize = 10 << 20;

pub(crate) struct Budget {
    pub members_total: usize,
    busy_pools: AtomicUsize,
}

impl Budget {
    /// Creates a budget that fits the open file limit.
    pub fn of_process() -> Arc<Budget> {
        Budget::new(OpenFileLimit::of_process().for_control(MEMBERS_TOTAL))
    }

    pub fn new(members_total: usize) -> Arc<Budget> {
        Arc::new(Budget { members_total, busy_pools: AtomicUsize::new(0) })
    }
}

/// One pool's part of a [`Budget`].
pub(super) struct Share {
    budget: Arc<Budget>,
    is_busy: bool,
}

impl Share {
    pub fn of(budget: Arc<Budget>) -> Share {
        Share { budget, is_busy: false }
    }

    pub fn set_busy(&mut self, is_busy: bool) {
        match (std::mem::replace(&mut self.is_busy, is_busy), is_busy) {
            (false, true) => _ = self.budget.busy_pools.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.budget.busy_pools.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
    }

    pub fn members_max(&self) -> usize {
        (self.budget.members_total / self.pools()).clamp(MEMBERS_MIN, MEMBERS_MAX)
    }

    pub fn window_bytes(&self) -> usize {
        (WINDOW_BYTES_TOTAL / self.pools()).max(WINDOW_BYTES_MIN)
    }

    fn pools(&self) -> usize {
        self.budget.busy_pools.load(Ordering::Relaxed) + usize::from(!self.is_busy)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set_busy(false);
    }
}
