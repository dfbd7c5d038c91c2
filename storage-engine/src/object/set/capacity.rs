//! How much object data an erasure set can hold.
use super::ErasureSet;
use crate::drive::Space;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How long placement uses a measurement, which costs a system call for each drive.
const RECENT: Duration = Duration::from_millis(100);

/// Bytes of object data, without parity and without the drives' reserves.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Capacity {
    pub(crate) usable_bytes: u64,
    pub(crate) free_bytes: u64,
}

#[derive(Default)]
pub(super) struct LastCapacity(Mutex<Option<(Instant, Capacity)>>);

impl ErasureSet {
    /// Measures the capacity. Every object needs room on a write quorum, so the smallest drive of the largest quorum decides.
    pub(crate) fn capacity(&self) -> Capacity {
        let spaces = self.drives.iter().map(|drive| drive.space()).filter(|(_, total)| *total > 0);
        let room = |(free, total)| (Space::from((total, total)).room_bytes(), Space::from((free, total)).room_bytes());
        let (usable, free): (Vec<u64>, Vec<u64>) = spaces.map(room).unzip();
        let of_set = |mut bytes: Vec<u64>| {
            bytes.sort_unstable();
            let deciding = bytes.get(bytes.len().saturating_sub(self.quorum.write()));
            deciding.map_or(0, |bytes| bytes.saturating_mul(self.quorum.k as u64))
        };
        let capacity = Capacity { usable_bytes: of_set(usable), free_bytes: of_set(free) };
        *self.last_capacity.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), capacity));
        capacity
    }

    /// Returns the capacity of a moment ago.
    pub(crate) fn recent_capacity(&self) -> Capacity {
        let last = *self.last_capacity.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.filter(|(at, _)| at.elapsed() < RECENT).map_or_else(|| self.capacity(), |(_, capacity)| capacity)
    }
}
