//! The state of the S3 listener's memory budget.
use std::sync::atomic::AtomicU64;

/// Gauges and counters that the S3 listener keeps up to date.
#[derive(Debug, Default)]
pub struct MemoryMetrics {
    /// The total memory budget, in bytes.
    pub budget_bytes: AtomicU64,
    /// The part of the budget that transfers can reserve.
    pub reservable_bytes: AtomicU64,
    /// The bytes that transfers have currently reserved.
    pub reserved_bytes: AtomicU64,
    /// Requests that wait for a reservation now.
    pub waiting_requests: AtomicU64,
    /// Requests that got 503 `SlowDown` for lack of memory.
    pub refused_requests: AtomicU64,
    /// Stalled connections that were closed because another client needed their memory or their slot.
    pub stalled_connections_closed: AtomicU64,
}
