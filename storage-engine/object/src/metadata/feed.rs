//! Serves the change feed of a bucket, and tracks its consumers and what they have delivered.
mod activity;
mod backlog;
mod changes;
pub(crate) mod consumer;
mod delivery;
mod end;
pub(crate) mod floors;
mod follow;
pub mod ordered;
mod recent;
pub(crate) mod unsent;

use super::bucket::Buckets;
use super::system::SystemObjects;
use crate::pool::Sets;
use delivery::DeliveryCache;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// The state of the change feeds of all buckets: what was delivered, and to which consumers.
pub struct Feed {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    buckets: Arc<Buckets>,
    /// Rotates which set a reader serves first, so that a small limit starves none.
    turn: AtomicUsize,
    /// Counts the new consumers and the floors that moved back. Either outdates a snapshot of the floors.
    rewinds: AtomicUsize,
    recent_consumers: recent::RecentConsumers,
    /// The cache of replication destinations and consumer progress.
    deliveries: DeliveryCache,
    activity: activity::Served,
    unsent: unsent::Unsent,
}

impl Feed {
    pub(crate) fn new(sets: Arc<Sets>, system: Arc<SystemObjects>, buckets: Arc<Buckets>) -> Self {
        let (turn, rewinds, recent_consumers, deliveries, activity, unsent) = Default::default();
        Feed { sets, system, buckets, turn, rewinds, recent_consumers, deliveries, activity, unsent }
    }
}
