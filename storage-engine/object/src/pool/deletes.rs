//! Tells a reader of several pools whether a delete has overlapped its read (commit protocol rule 46).
//!
//! Pools are not read at one instant. If a client writes a version to one pool and then deletes the previous one in another, a
//! read can come too early for the first and too late for the second. Only one process writes, so its memory is enough to notice.
use super::KeyHash;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use storage_drive::planted::{self, Planted};
use tokio::sync::{RwLock, RwLockReadGuard};

/// The number of entries that the keys share.
const ENTRIES: usize = 4_096;

#[derive(Default)]
struct Entry {
    /// The number of the last delete.
    last: AtomicU64,
    gate: RwLock<()>,
}

#[derive(Default)]
pub(super) struct Deletes {
    count: AtomicU64,
    entries: OnceLock<Box<[Entry]>>,
}

impl Deletes {
    fn entry(&self, key: &str) -> &Entry {
        let entries = self.entries.get_or_init(|| (0..ENTRIES).map(|_| Entry::default()).collect());
        &entries[KeyHash::of(key).set_index(ENTRIES)]
    }

    /// Must be called before each write that may delete a version of the key.
    pub(super) async fn announce(&self, key: &str) {
        let entry = self.entry(key);
        let _no_reader = entry.gate.write().await;
        entry.last.store(self.count.fetch_add(1, SeqCst) + 1, SeqCst);
    }

    /// Returns how many deletes have begun.
    pub(super) fn count(&self) -> u64 {
        self.count.load(SeqCst)
    }

    /// Whether a delete of the key may have begun since [`Deletes::count`] returned `count`.
    pub(super) fn has_begun_since(&self, count: u64, key: &str) -> bool {
        self.count() > count && self.entry(key).last.load(SeqCst) > count && !planted::has(Planted::DeleteMissed)
    }

    /// Delays new deletes of the key, so that a second read is enough however busy the key is.
    pub(super) async fn delay(&self, key: &str) -> RwLockReadGuard<'_, ()> {
        self.entry(key).gate.read().await
    }
}
