//! Describes the pools and erasure sets for a health report.
use crate::pools::{DrainProgress, PoolStatus, SetStatus};
pub use storage_protocol::pools::{DrainReport, PoolReport, SetReport};

impl From<&PoolStatus> for PoolReport {
    fn from(pool: &PoolStatus) -> Self {
        let is_known =
            pool.state.holds_data() && !pool.sets.is_empty() && pool.sets.iter().all(|set| set.usable_bytes > 0);
        let sum =
            |bytes: fn(&SetStatus) -> u64| is_known.then(|| pool.sets.iter().map(bytes).fold(0, u64::saturating_add));
        let sets = pool.sets.iter().map(SetReport::from).collect();
        let usable_bytes = sum(|set| set.usable_bytes);
        let drain = pool.drain.clone().map(DrainReport::from);
        PoolReport { id: pool.id, state: pool.state, sets, usable_bytes, free_bytes: sum(|set| set.free_bytes), drain }
    }
}

impl From<&SetStatus> for SetReport {
    fn from(set: &SetStatus) -> Self {
        SetReport {
            index: set.id.index,
            first_drive: set.first_drive as u32,
            drives: set.drives.len() as u32,
            online_drives: set.drives.iter().filter(|drive| drive.health().offline.is_none()).count() as u32,
            parity: set.redundancy.parity,
            write_quorum: set.quorum.write() as u32,
            tolerated_failures: set.redundancy.tolerated_failures,
            usable_bytes: set.usable_bytes,
            free_bytes: set.free_bytes,
        }
    }
}

impl From<DrainProgress> for DrainReport {
    fn from(drain: DrainProgress) -> Self {
        let DrainProgress { total_versions, total_bytes, versions_left, bytes_left, seconds_left, waiting_for } = drain;
        DrainReport { total_versions, total_bytes, versions_left, bytes_left, seconds_left, waiting_for }
    }
}
