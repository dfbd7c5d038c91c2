//! [`KeptShards`]: the amount of deleted data that cannot be freed yet, grouped by the reason for keeping it.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Add;

/// The size of unreferenced shards that cannot be freed yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeptBytes {
    /// Bytes kept because Object Lock may still cancel their deletion.
    pub for_locks: u64,
    /// Bytes kept because a read was in progress.
    pub for_readers: u64,
}

impl Add for KeptBytes {
    type Output = KeptBytes;
    fn add(self, more: KeptBytes) -> KeptBytes {
        KeptBytes { for_locks: self.for_locks + more.for_locks, for_readers: self.for_readers + more.for_readers }
    }
}

/// The unreferenced shards that garbage collection had to keep, by drive.
#[derive(Debug, Default)]
pub struct KeptShards(Mutex<BTreeMap<usize, KeptBytes>>);

impl KeptShards {
    pub fn set(&self, slot: usize, kept: KeptBytes) {
        self.0.lock().insert(slot, kept);
    }

    /// Returns the total over all drives.
    pub fn sum(&self) -> KeptBytes {
        let drives = self.0.lock();
        drives.values().fold(KeptBytes::default(), |sum, kept| sum + *kept)
    }
}
