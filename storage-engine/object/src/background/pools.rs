//! Adds, drains and abandons pools, and reports their status.
mod abandon;
mod drain;
pub(crate) mod keeper;
pub(crate) mod report;

use crate::Error;
use crate::metadata::bucket::Buckets;
use crate::metadata::cluster::Cluster;
use crate::metadata::feed::Feed;
use crate::metadata::redundancy::RedundancyMonitor;
use crate::metadata::system::SystemObjects;
use crate::metadata::tier::Tiers;
use crate::pool::admin::no_such_pool;
use crate::pool::map::DrainStart;
use crate::pool::{Pool, PoolId, PoolState, Sets};
use crate::set::ErasureSet;
use drain::{Drains, content};
use report::{PoolStatus, SetStatus};
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_model::record::BucketId;
use storage_model::version::Hlc;

/// Drains and abandons pools, and keeps the progress of the drains.
pub struct PoolAdmin {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) redundancy: Arc<RedundancyMonitor>,
    pub(crate) drains: Drains,
}

impl PoolAdmin {
    /// Describes all pools without accessing a drive.
    pub fn statuses(&self) -> Vec<PoolStatus> {
        let view = self.sets.view();
        let describe_set = |set: &Arc<ErasureSet>| {
            let capacity = set.capacity().measure();
            SetStatus {
                id: set.id,
                first_drive: set.drive_number(0),
                drives: set.drives.clone(),
                quorum: set.quorum,
                redundancy: self.redundancy.redundancy_of(set),
                usable_bytes: capacity.usable_bytes,
                free_bytes: capacity.free_bytes,
            }
        };
        let unlisted = match (&view.map, view.attached.len()) {
            (Some(_), _) => PoolState::Joining,
            // A store with one pool usually stores no map.
            (None, 1) => PoolState::Active,
            (None, _) => PoolState::Unknown,
        };
        let describe = |id| PoolStatus {
            id,
            state: view.state(id).unwrap_or(unlisted),
            sets: view.pool(id).iter().flat_map(|pool| &pool.sets).map(describe_set).collect(),
            drain: view.entry(id).and_then(|pool| Some(self.drains.progress(view.pool(id), pool.drain?))),
        };
        let ids = view.entries().map(|(id, _)| id).chain(view.attached.iter().map(|pool| pool.id));
        ids.collect::<BTreeSet<_>>().into_iter().map(describe).collect()
    }

    /// Starts moving everything out of a pool, unless that has begun already.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the other pools cannot take its data. [`Error::Invalid`] for an unknown pool.
    pub async fn drain_pool(&self, id: PoolId) -> Result<(), Error> {
        let sets = &self.sets;
        if !matches!(sets.state_of(id).await?, PoolState::Joining | PoolState::Active) {
            return Ok(());
        }
        let buckets = self.buckets.list_stored().await?;
        let ids = |with_tiered: bool| -> Vec<_> {
            buckets.iter().filter(|bucket| with_tiered || !bucket.uses_tiers).map(|bucket| bucket.id).collect()
        };
        sets.change_map(|map| {
            let view = sets.view();
            let others: Vec<_> = view.with_data().filter(|set| set.id.pool != id && view.is_active(set)).collect();
            if others.is_empty() {
                return Err(Error::Conflict(format!("pool {id} is the only active pool; add another one first")));
            }
            let is_leaving = |pool: &&Pool<_>| pool.id == id || view.state(pool.id) == Some(PoolState::Draining);
            // The system objects include the parts of open uploads.
            let local = [ids(false), vec![BucketId::SYSTEM]].concat();
            let needed: u64 = view.attached.iter().filter(is_leaving).map(|pool| content(pool, &local).1).sum();
            let free: u64 = others.iter().map(|set| set.capacity().measure().free_bytes).sum();
            if needed > free {
                return Err(Error::Conflict(format!(
                    "draining pool {id} needs {} MiB, but the other pools have {} MiB free; add a pool or delete objects",
                    needed.div_ceil(1 << 20),
                    free >> 20
                )));
            }
            let (pool, entry) = view.pool(id).zip(map.pools.get_mut(&id)).ok_or_else(|| no_such_pool(id))?;
            let (versions, bytes) = content(pool, &ids(true));
            match entry.state {
                PoolState::Joining => return Err(Error::Conflict(format!("pool {id} is still being added"))),
                PoolState::Active => {
                    let start = DrainStart { at: sets.clock.tick(Hlc::ZERO).bits(), versions, bytes };
                    (entry.state, entry.drain) = (PoolState::Draining, Some(start));
                }
                PoolState::Draining | PoolState::Drained | PoolState::Removed | PoolState::Unknown => {}
            }
            Ok(())
        })
        .await
    }
}
