//! [`Turns`]: serializes concurrent requests that all need the same change to a system object.
//!
//! Hundreds can arrive at once, such as the first replicas for a bucket. If they all tried compare-and-set, they would
//! abort each other and leave many failed attempts behind. Instead, the first request makes the change and the others
//! find it done. For them it is only an optimization: ballots still guarantee correctness.
use tokio::sync::{Mutex, MutexGuard};

/// Locks by name. The names share `LINES` locks.
pub struct Turns<const LINES: usize = 64>(Box<[Mutex<()>]>);

impl<const LINES: usize> Default for Turns<LINES> {
    fn default() -> Self {
        Turns((0..LINES).map(|_| Mutex::default()).collect())
    }
}

impl<const LINES: usize> Turns<LINES> {
    /// Waits until everybody who holds a lock now has released it.
    pub(crate) async fn wait_for_all(&self) {
        for line in &self.0 {
            drop(line.lock().await);
        }
    }

    /// Acquires the lock for `name`. The caller must not hold another of these locks, or it may deadlock.
    pub async fn take(&self, name: &str) -> MutexGuard<'_, ()> {
        self.0[crc_fast::crc32_iscsi(name.as_bytes()) as usize % LINES].lock().await
    }
}
