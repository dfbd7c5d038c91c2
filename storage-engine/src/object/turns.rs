//! [`Turns`]: lets requests that all need the same change of a document go one after another.
//!
//! Hundreds of them may arrive together, such as the first replicas of a bucket. If all tried compare-and-set, they would abort each
//! other and fill the document with failed attempts. So the first makes the change, and the others find it made. Ballots still decide.
use tokio::sync::{Mutex, MutexGuard};

/// Names share this many lines.
const LINES: usize = 64;

pub(super) struct Turns([Mutex<()>; LINES]);

impl Default for Turns {
    fn default() -> Self {
        Turns(std::array::from_fn(|_| Mutex::default()))
    }
}

impl Turns {
    /// Waits for the turn of this name. Whoever has one must not wait for another.
    pub async fn take(&self, name: &str) -> MutexGuard<'_, ()> {
        self.0[crc_fast::crc32_iscsi(name.as_bytes()) as usize % LINES].lock().await
    }
}
