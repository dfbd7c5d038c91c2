//! How much object data an erasure set can hold.
use super::ErasureSet;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage_drive::Space;
use storage_model::quorum::SetQuorum;
use tokio::time::Instant;

/// How long the placement of new data reuses a capacity measurement, which costs a system call for each drive.
const MEASUREMENT_LIFETIME: Duration = Duration::from_millis(100);

/// Bytes of object data, without parity and without the drives' reserves.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Capacity {
    pub(crate) usable_bytes: u64,
    pub(crate) free_bytes: u64,
}

/// The state of [`CapacityMeter`].
#[derive(Default)]
pub(super) struct LastCapacity {
    measured: Mutex<Option<(Instant, Capacity)>>,
    /// The other sets on this machine, whose drives may be on the same file systems.
    neighbours: Mutex<Vec<Weak<ErasureSet>>>,
}

/// The service that measures how much object data an erasure set can hold.
#[derive(Clone, Copy)]
pub(crate) struct CapacityMeter<'s> {
    pub(super) set: &'s ErasureSet,
}

impl CapacityMeter<'_> {
    pub(crate) fn share_machine_with<'a>(self, sets: impl Iterator<Item = &'a Arc<ErasureSet>>) {
        let others = sets.filter(|set| set.id != self.set.id).map(Arc::downgrade).collect();
        *self.set.last_capacity.neighbours.lock() = others;
    }

    fn devices(self) -> Vec<Option<u64>> {
        self.set.drives.iter().map(|drive| drive.health().device).collect()
    }

    /// Measures the capacity. The drives on one file system get equal parts of it.
    pub(crate) fn measure(self) -> Capacity {
        let own = self.devices();
        let neighbours = self.set.last_capacity.neighbours.lock().clone();
        let others: Vec<_> =
            neighbours.iter().filter_map(Weak::upgrade).flat_map(|set| set.capacity().devices()).collect();
        let spaces = self.set.drives.iter().map(|drive| drive.space()).zip(&own).filter(|((_, total), _)| *total > 0);
        let room = |((free, total), device): (_, &Option<u64>)| {
            let sharers = own.iter().chain(&others).filter(|other| other.is_some() && *other == device).count().max(1);
            let part = |bytes| Space::from((bytes, total)).room_bytes() / sharers as u64;
            (part(total), part(free))
        };
        let (usable, free): (Vec<u64>, Vec<u64>) = spaces.map(room).unzip();
        let capacity = Capacity {
            usable_bytes: usable_data_bytes(self.set.quorum, usable),
            free_bytes: usable_data_bytes(self.set.quorum, free),
        };
        *self.set.last_capacity.measured.lock() = Some((Instant::now(), capacity));
        capacity
    }

    /// Returns a recent measurement of the capacity, which may be cached.
    pub(crate) fn recent(self) -> Capacity {
        let last = *self.set.last_capacity.measured.lock();
        last.filter(|(at, _)| at.elapsed() < MEASUREMENT_LIFETIME)
            .map_or_else(|| self.measure(), |(_, capacity)| capacity)
    }
}

/// Returns how much object data fits on drives that have `room` bytes free. They fill evenly until fewer than a write
/// quorum have space left, and with low parity each full drive costs a data shard. A drive whose free space is unknown
/// is assumed to be as small as the smallest.
fn usable_data_bytes(quorum: SetQuorum, mut room: Vec<u64>) -> u64 {
    room.resize(quorum.n, room.iter().copied().min().unwrap_or(0));
    room.sort_unstable();
    let mut bytes = 0_u64;
    let mut filled = 0;
    for (working, room) in (quorum.write()..=quorum.n).rev().zip(room) {
        bytes = bytes.saturating_add((room - filled).saturating_mul(quorum.data_shards_for(working) as u64));
        filled = room;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::quorum::Quorum;

    #[test]
    fn small_drives_limit_a_set_once_they_cost_the_quorum_or_data_shards() {
        let (usual, low_parity) =
            (SetQuorum::spread(Quorum { n: 4, k: 2 }, 1), SetQuorum::spread(Quorum { n: 4, k: 3 }, 1));
        assert_eq!(usable_data_bytes(usual, vec![100, 10, 100, 100]), 200);
        assert_eq!(usable_data_bytes(usual, vec![100, 10, 20, 100]), 40);
        assert_eq!(usable_data_bytes(low_parity, vec![100, 10, 100, 100]), 3 * 10 + 2 * 90);
        assert_eq!(usable_data_bytes(low_parity, vec![100, 100, 100]), 300);
        assert_eq!(usable_data_bytes(usual, Vec::new()), 0);
    }
}
