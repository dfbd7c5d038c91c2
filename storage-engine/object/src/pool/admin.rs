//! The operator's commands for pools, and their status.
use super::map::PoolEntry;
use super::{Pool, PoolId, PoolState, SETS_MAX, SetId, Sets, View};
use crate::Error;
use crate::set::ErasureSet;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::OpenedStore;
use tokio::time::{Instant, sleep};

/// How long removing a pool waits for the downloads and uploads that began in it.
const TRANSFERS_WAIT_MAX: Duration = Duration::from_secs(3);

pub(crate) fn no_such_pool(id: PoolId) -> Error {
    Error::Invalid(format!("the store has no pool {id}"))
}

impl Sets {
    pub(crate) async fn change_pool(
        &self,
        id: PoolId,
        change: impl FnOnce(&mut PoolEntry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.change_map(|map| change(map.pools.get_mut(&id).ok_or_else(|| no_such_pool(id))?)).await
    }

    pub(crate) async fn state_of(&self, id: PoolId) -> Result<PoolState, Error> {
        self.ready().await?.state(id).ok_or_else(|| no_such_pool(id))
    }

    /// Gives a running store on one machine the drives of a pool. [`PoolKeeper`](super::PoolKeeper) adds a new pool to the map.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the ID is in use, or the pool has no sets or too many.
    pub fn attach_pool(&self, pool: Pool<OpenedStore>) -> Result<(), Error> {
        if pool.id == 0 || !(1..=SETS_MAX).contains(&pool.sets.len()) {
            return Err(Error::Invalid(format!("a pool needs an ID from 1, and 1 to {SETS_MAX} erasure sets")));
        }
        if self.view().pool(pool.id).is_some() || self.view().state(pool.id) == Some(PoolState::Removed) {
            return Err(Error::Invalid(format!("the store has or had a pool {}; use another ID", pool.id)));
        }
        let pool = pool.map(|id, opened| {
            let set = ErasureSet::in_slots(opened.slots, opened.parity, self.clock.clone(), self.metrics.clone());
            set.drives.iter().for_each(|drive| self.clock.observe(drive.ceiling()));
            Arc::new(set.in_pool(id, self.pins.clone(), self.activity.clone(), self.skipped.clone()))
        });
        self.publish(|view| {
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
        Ok(self.load().await?.entries().map(|(id, pool)| (id, pool.state)).collect())
    }

    /// Returns why the store refuses all requests, if a pool is missing.
    pub fn pools_problem(&self) -> Option<String> {
        self.view().problem.clone()
    }

    /// Stops a drain. The pool takes new objects again, and what has moved stays where it is.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the drain has finished. [`Error::Invalid`] for an unknown pool.
    pub async fn cancel_drain(&self, id: PoolId) -> Result<(), Error> {
        if matches!(self.state_of(id).await?, PoolState::Joining | PoolState::Active) {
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
        self.change_pool(id, cancel).await
    }

    /// Removes a pool that is drained, and closes its local drives.
    ///
    /// # Errors
    /// [`Error::Conflict`] if it is not drained, or a client still transfers its data. [`Error::Invalid`] for an unknown pool.
    pub async fn remove_pool(&self, id: PoolId) -> Result<(), Error> {
        match self.state_of(id).await? {
            PoolState::Drained | PoolState::Removed => {}
            PoolState::Draining => return Err(Error::Conflict(format!("pool {id} is still draining"))),
            state => {
                return Err(Error::Conflict(format!(
                    "pool {id} is {state}; drain it first, or abandon it if it is lost"
                )));
            }
        }
        self.quiesce().await;
        let begun = Instant::now();
        while self.pins.any(|blob| SetId::of_blob(blob).pool == id) {
            if begun.elapsed() > TRANSFERS_WAIT_MAX {
                let why = format!("a download or upload that began in pool {id} is still running; try again later");
                return Err(Error::Conflict(why));
            }
            sleep(TRANSFERS_WAIT_MAX / 100).await;
        }
        self.change_pool(id, |pool| {
            pool.state = PoolState::Removed;
            Ok(())
        })
        .await?;
        let Some(pool) = self.view().pool(id).cloned() else { return Ok(()) };
        self.publish(|view| {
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
