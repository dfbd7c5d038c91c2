//! [`Turns`]: serializes concurrent requests that all need the same change to a system object.
//!
//! Hundreds can arrive at once, such as the first replicas for a bucket. If they all tried compare-and-set, they would
//! abort each other and leave many failed attempts behind. Instead, the first request makes the change and the others
//! find it done. This is only an optimization: ballots still guarantee correctness.
use tokio::sync::{Mutex, MutexGuard};

/// Names share this many lines.
const LINES: usize = 64;

pub struct Turns([Mutex<()>; LINES]);

impl Default for Turns {
    fn default() -> Self {
        Turns(std::array::from_fn(|_| Mutex::default()))
    }
}

impl Turns {
    /// Acquires the lock for `name`. The caller must not hold another of these locks, or it may deadlock.
    pub async fn take(&self, name: &str) -> MutexGuard<'_, ()> {
        self.0[crc_fast::crc32_iscsi(name.as_bytes()) as usize % LINES].lock().await
    }
}
