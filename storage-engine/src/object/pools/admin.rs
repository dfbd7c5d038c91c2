//! The operator's commands for pools, and their status.
use super::drain::content;
use super::map::{DrainStart, PoolEntry};
use super::{Pool, PoolId, PoolState, PoolStatus, SETS_MAX, SetId, SetStatus, Sets, View};
use crate::drive::OpenedStore;
use crate::object::set::ErasureSet;
use crate::object::{Error, Objects};
use crate::record::BucketId;
use crate::version::Hlc;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long removing a pool waits for the downloads and uploads that began in it.
const TRANSFERS_WAIT_MAX: Duration = Duration::from_secs(3);

fn no_such_pool(id: PoolId) -> Error {
    Error::Invalid(format!("the store has no pool {id}"))
}

impl Sets {
    pub(super) async fn change_pool(
        &self,
        id: PoolId,
        change: impl FnOnce(&mut PoolEntry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.change_map(|map| change(map.pools.get_mut(&id).ok_or_else(|| no_such_pool(id))?)).await
    }

    async fn state_of(&self, id: PoolId) -> Result<PoolState, Error> {
        self.ready().await?.state(id).ok_or_else(|| no_such_pool(id))
    }
}

impl Objects {
    /// Gives a running store on one machine the drives of a pool. [`PoolKeeper`](super::PoolKeeper) adds a new pool to the map.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the ID is in use, or the pool has no sets or too many.
    pub fn attach_pool(&self, pool: Pool<OpenedStore>) -> Result<(), Error> {
        let sets = &self.0.sets;
        if pool.id == 0 || !(1..=SETS_MAX).contains(&pool.sets.len()) {
            return Err(Error::Invalid(format!("a pool needs an ID from 1, and 1 to {SETS_MAX} erasure sets")));
        }
        if sets.view().pool(pool.id).is_some() || sets.view().state(pool.id) == Some(PoolState::Removed) {
            return Err(Error::Invalid(format!("the store has or had a pool {}; use another ID", pool.id)));
        }
        let pool = pool.map(|id, opened| {
            let set = ErasureSet::in_slots(opened.slots, opened.parity, sets.clock.clone(), sets.metrics.clone());
            set.drives.iter().for_each(|drive| sets.clock.observe(drive.ceiling()));
            Arc::new(set.in_pool(id, sets.pins.clone(), sets.activity.clone()))
        });
        sets.publish(|view| {
            // A pool that was missing may have a newer map, or may have been emptied.
            let map = view.map.clone().filter(|_| view.problem.is_none());
            View::new(view.attached.iter().cloned().chain([pool]).collect(), map)
        });
        Ok(())
    }

    /// Returns the states in the stored pool map, even if some of its pools are missing.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no set that has the current map can be read.
    pub async fn load_pools(&self) -> Result<BTreeMap<PoolId, PoolState>, Error> {
        Ok(self.0.sets.load().await?.entries().map(|(id, pool)| (id, pool.state)).collect())
    }

    /// Returns why the store refuses all requests, if a pool is missing.
    pub fn pools_problem(&self) -> Option<String> {
        self.0.sets.view().problem.clone()
    }

    /// Describes all pools without accessing a drive.
    pub fn pools(&self) -> Vec<PoolStatus> {
        let view = self.0.sets.view();
        let describe_set = |set: &Arc<ErasureSet>| {
            let capacity = set.capacity();
            SetStatus {
                id: set.id,
                first_drive: set.drive_number(0),
                drives: set.drives.clone(),
                quorum: set.quorum,
                redundancy: self.redundancy_of(set),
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
            drain: view.entry(id).and_then(|pool| Some(self.0.sets.drains.progress(view.pool(id), pool.drain?))),
        };
        let ids = view.entries().map(|(id, _)| id).chain(view.attached.iter().map(|pool| pool.id));
        ids.collect::<BTreeSet<_>>().into_iter().map(describe).collect()
    }

    /// Starts moving everything out of a pool, unless that has begun already.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the other pools cannot take its data. [`Error::Invalid`] for an unknown pool.
    pub async fn drain_pool(&self, id: PoolId) -> Result<(), Error> {
        let sets = &self.0.sets;
        if !matches!(sets.state_of(id).await?, PoolState::Joining | PoolState::Active) {
            return Ok(());
        }
        let buckets = self.buckets().await?;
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
            let free: u64 = others.iter().map(|set| set.capacity().free_bytes).sum();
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

    /// Stops a drain. The pool takes new objects again, and what has moved stays where it is.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the drain has finished. [`Error::Invalid`] for an unknown pool.
    pub async fn cancel_drain(&self, id: PoolId) -> Result<(), Error> {
        if matches!(self.0.sets.state_of(id).await?, PoolState::Joining | PoolState::Active) {
            return Ok(());
        }
        let cancel = |pool: &mut PoolEntry| {
            if !pool.state.holds_data() {
                return Err(Error::Conflict(format!(
                    "pool {id} is already {}; to use its drives again, empty them and add them as a new pool",
                    pool.state
                )));
            }
            (pool.state, pool.drain) = (PoolState::Active, None);
            Ok(())
        };
        self.0.sets.change_pool(id, cancel).await
    }

    /// Removes a pool that is drained, and closes its local drives.
    ///
    /// # Errors
    /// [`Error::Conflict`] if it is not drained, or a client still transfers its data. [`Error::Invalid`] for an unknown pool.
    pub async fn remove_pool(&self, id: PoolId) -> Result<(), Error> {
        let sets = &self.0.sets;
        match sets.state_of(id).await? {
            PoolState::Drained | PoolState::Removed => {}
            PoolState::Draining => return Err(Error::Conflict(format!("pool {id} is still draining"))),
            state => {
                return Err(Error::Conflict(format!(
                    "pool {id} is {state}; drain it first, or abandon it if it is lost"
                )));
            }
        }
        sets.quiesce().await;
        let begun = Instant::now();
        while sets.pins.any(|blob| SetId::of_blob(blob).pool == id) {
            if begun.elapsed() > TRANSFERS_WAIT_MAX {
                let why = format!("a download or upload that began in pool {id} is still running; try again later");
                return Err(Error::Conflict(why));
            }
            sleep(TRANSFERS_WAIT_MAX / 100).await;
        }
        sets.change_pool(id, |pool| {
            pool.state = PoolState::Removed;
            Ok(())
        })
        .await?;
        let Some(pool) = sets.view().pool(id).cloned() else { return Ok(()) };
        sets.publish(|view| {
            View::new(view.attached.iter().filter(|pool| pool.id != id).cloned().collect(), view.map.clone())
        });
        for set in &pool.sets {
            set.settle().await;
            // The drives of a node are closed when it stops.
            let local = set.drives.iter().filter(|_| !set.spans_nodes()).filter_map(|drive| drive.maintenance());
            join_all(local.map(|drive| drive.close()).collect::<Vec<_>>()).await;
        }
        tracing::info!(pool = id, "The pool was removed.");
        Ok(())
    }
}
