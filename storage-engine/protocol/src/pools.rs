//! The pools and erasure sets in a health report.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use storage_core::feed::sets::PoolId;

/// The stage of a pool's life. The only step backwards is from `Draining` to `Active`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolState {
    /// The pool is read, but takes no data until every reader knows of it.
    Joining,
    Active,
    /// The pool takes no new data, and its versions move to the active pools.
    Draining,
    /// The pool has nothing that the store needs.
    Drained,
    Removed,
    /// The map has not been read yet. This state is only reported, and never stored.
    Unknown,
}

impl PoolState {
    /// Whether the store needs the pool to answer requests.
    pub fn holds_data(self) -> bool {
        !matches!(self, PoolState::Drained | PoolState::Removed)
    }
}

impl fmt::Display for PoolState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            PoolState::Joining => "joining",
            PoolState::Active => "active",
            PoolState::Draining => "draining",
            PoolState::Drained => "drained",
            PoolState::Removed => "removed",
            PoolState::Unknown => "unknown",
        })
    }
}

/// The state and capacity of one pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PoolReport {
    pub id: PoolId,
    /// One of `joining`, `active`, `draining`, `drained`, `removed` and `unknown`.
    #[schemars(with = "String")]
    pub state: PoolState,
    /// The pool's erasure sets; empty if the store does not have its drives.
    pub sets: Vec<SetReport>,
    /// The bytes of object data that the empty pool can hold; absent if unknown, or if the pool was drained.
    pub usable_bytes: Option<u64>,
    /// The bytes of object data that still fit; absent whenever `usable_bytes` is.
    pub free_bytes: Option<u64>,
    /// The progress of the drain; absent unless the pool is draining.
    pub drain: Option<DrainReport>,
}

/// The state of one erasure set. Each set needs its own quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SetReport {
    /// The set's index in its pool, starting at 0.
    pub index: u8,
    /// The number of the set's first drive. The others follow without gaps.
    pub first_drive: u32,
    pub drives: u32,
    pub online_drives: u32,
    /// How many of the drives may fail when redundancy is full.
    pub parity: u32,
    /// How many of the drives must store a write before it is acknowledged.
    pub write_quorum: u32,
    /// How many more of the drives may fail; absent if unknown.
    pub tolerated_failures: Option<u32>,
    /// The bytes of object data that the empty set can hold; 0 if unknown.
    pub usable_bytes: u64,
    /// The bytes of object data that still fit.
    pub free_bytes: u64,
}

/// The progress of a drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DrainReport {
    /// The versions that the pool had when the drain began.
    pub total_versions: u64,
    pub total_bytes: u64,
    pub versions_left: u64,
    pub bytes_left: u64,
    /// Estimated seconds remaining; absent while nothing moves.
    pub seconds_left: Option<u64>,
    /// Why the last pass has left something behind.
    pub waiting_for: Option<String>,
}

impl PoolReport {
    /// Whether the store needs the pool, but does not have its drives.
    pub fn is_missing(&self) -> bool {
        self.state.holds_data() && self.sets.is_empty()
    }
}

impl DrainReport {
    /// Returns the progress by bytes or by versions, whichever is lower. It stays below 100 until the drain has ended.
    pub fn percent(&self) -> f64 {
        let done = |left: u64, total: u64| 100.0 - 100.0 * left as f64 / total.max(1) as f64;
        done(self.bytes_left, self.total_bytes).min(done(self.versions_left, self.total_versions)).clamp(0.0, 99.9)
    }
}
