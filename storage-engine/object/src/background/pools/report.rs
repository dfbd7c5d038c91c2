//! The public description of a store's pools and erasure sets.
use crate::Redundancy;
use crate::pool::{PoolId, PoolState, SetId};
use std::sync::Arc;
use storage_drive::interface::Drive;
use storage_model::quorum::SetQuorum;

/// One pool, as the store knows it now.
#[derive(Clone)]
pub struct PoolStatus {
    pub id: PoolId,
    pub state: PoolState,
    /// Empty if this process does not have the pool's drives.
    pub sets: Vec<SetStatus>,
    /// Set while the pool is draining.
    pub drain: Option<DrainProgress>,
}

/// One erasure set.
#[derive(Clone)]
pub struct SetStatus {
    pub id: SetId,
    /// The number of the drive in slot 0. Pool 1 numbers its drives from 0, pool 2 from 2000, pool 3 from 3000.
    pub first_drive: usize,
    /// Indexed by slot.
    pub drives: Vec<Arc<dyn Drive>>,
    pub quorum: SetQuorum,
    pub redundancy: Redundancy,
    /// The bytes of object data that the empty set can hold.
    pub usable_bytes: u64,
    /// The bytes of object data that still fit.
    pub free_bytes: u64,
}

/// How far the drain of a pool is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainProgress {
    /// The object versions that the pool had when the drain began, and their size.
    pub total_versions: u64,
    pub total_bytes: u64,
    pub versions_left: u64,
    pub bytes_left: u64,
    /// `None` while nothing moves.
    pub seconds_left: Option<u64>,
    /// Why the last pass has left something behind.
    pub waiting_for: Option<String>,
}
