//! Serves the change feed of a bucket, and tracks its consumers and what they have delivered.
mod activity;
mod backlog;
mod changes;
pub(super) mod consumer;
mod delivery;
mod end;
pub(super) mod floors;
mod follow;

use super::pools::Sets;
use super::system::SystemObjects;
use delivery::DeliveryCache;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// The state of the change feeds of all buckets: what was delivered, and to which consumers.
pub(super) struct Feed {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    /// Rotates which set a reader serves first, so that a small limit starves none.
    turn: AtomicUsize,
    /// The cache of replication destinations and consumer progress.
    deliveries: DeliveryCache,
    activity: activity::Served,
}

impl Feed {
    pub(super) fn new(sets: Arc<Sets>, system: Arc<SystemObjects>) -> Self {
        let (turn, deliveries, activity) = Default::default();
        Feed { sets, system, turn, deliveries, activity }
    }
}
