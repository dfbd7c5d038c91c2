//! How much object data an erasure set can hold.
use super::ErasureSet;
use crate::drive::Space;
use crate::quorum::SetQuorum;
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
    /// Measures the capacity.
    pub(crate) fn capacity(&self) -> Capacity {
        let spaces = self.drives.iter().map(|drive| drive.space()).filter(|(_, total)| *total > 0);
        let room = |(free, total)| (Space::from((total, total)).room_bytes(), Space::from((free, total)).room_bytes());
        let (usable, free): (Vec<u64>, Vec<u64>) = spaces.map(room).unzip();
        let capacity =
            Capacity { usable_bytes: data_bytes(self.quorum, usable), free_bytes: data_bytes(self.quorum, free) };
        *self.last_capacity.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), capacity));
        capacity
    }

    /// Returns the capacity of a moment ago.
    pub(crate) fn recent_capacity(&self) -> Capacity {
        let last = *self.last_capacity.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.filter(|(at, _)| at.elapsed() < RECENT).map_or_else(|| self.capacity(), |(_, capacity)| capacity)
    }
}

/// Returns how much data fits on drives with this much room. They fill evenly until fewer than a write quorum have room left, and
/// with low parity each full drive costs a data shard. A drive whose room is unknown is assumed to be as small as the smallest.
fn data_bytes(quorum: SetQuorum, mut room: Vec<u64>) -> u64 {
    room.resize(quorum.n, room.iter().copied().min().unwrap_or(0));
    room.sort_unstable();
    let (mut bytes, mut filled) = (0_u64, 0);
    for (working, room) in (quorum.write()..=quorum.n).rev().zip(room) {
        bytes = bytes.saturating_add((room - filled).saturating_mul(quorum.data_shards_for(working) as u64));
        filled = room;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::Quorum;

    #[test]
    fn small_drives_limit_a_set_once_they_cost_the_quorum_or_data_shards() {
        let (usual, low_parity) =
            (SetQuorum::spread(Quorum { n: 4, k: 2 }, 1), SetQuorum::spread(Quorum { n: 4, k: 3 }, 1));
        assert_eq!(data_bytes(usual, vec![100, 10, 100, 100]), 200);
        assert_eq!(data_bytes(usual, vec![100, 10, 20, 100]), 40);
        assert_eq!(data_bytes(low_parity, vec![100, 10, 100, 100]), 3 * 10 + 2 * 90);
        assert_eq!(data_bytes(low_parity, vec![100, 100, 100]), 300);
        assert_eq!(data_bytes(usual, Vec::new()), 0);
    }
}
