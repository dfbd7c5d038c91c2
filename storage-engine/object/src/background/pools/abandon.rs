//! Gives up pools whose drives are lost, so that the others can be used again.
use super::PoolAdmin;
use crate::Error;
use crate::pool::map::PoolMap;
use crate::pool::{PoolId, PoolState, View};

impl PoolMap {
    /// Returns the map without these pools, or `None` if none of them holds data.
    fn without(&self, lost: &[PoolId]) -> Result<Option<PoolMap>, Error> {
        let mut map = self.clone();
        for (_, pool) in map.pools.iter_mut().filter(|(id, pool)| lost.contains(id) && pool.state.holds_data()) {
            (pool.state, pool.drain, pool.is_lost) = (PoolState::Removed, None, true);
        }
        if map == *self {
            return Ok(None);
        }
        if !map.pools.values().any(|pool| pool.state == PoolState::Active) {
            let last = map.pools.values_mut().rfind(|pool| pool.state.holds_data());
            let last =
                last.ok_or_else(|| Error::Conflict("no other pool holds data, so nothing would be left".into()))?;
            (last.state, last.drain) = (PoolState::Active, None);
        }
        map.emptied.take_if(|set| lost.contains(&set.pool));
        Ok(Some(PoolMap { is_uneven: true, ..map }))
    }
}

impl PoolAdmin {
    /// Removes pools without moving their data. They must not be attached, and nothing else may use the store meanwhile.
    ///
    /// The end of the change feed then shows a loss of data, which makes the replicator resync the site.
    pub async fn abandon_pools(&self, lost: &[PoolId]) -> Result<(), Error> {
        let sets = &self.sets;
        let before = sets.load().await?.map.clone();
        let Some(map) = before.clone().unwrap_or_default().without(lost)? else { return Ok(()) };
        // The map is stored last, so that an interruption never leaves a store without its buckets.
        sets.publish(|view| view.with_map(map));
        let stored = async {
            self.system.copy_from_spares().await?;
            sets.change_map(|_| Ok(())).await
        };
        stored.await.inspect_err(|_| sets.publish(|view| View::new(view.attached.clone(), before)))?;
        tracing::warn!(pools = ?lost, "Pools were abandoned. Their objects are lost, unless a peer has them.");
        Ok(())
    }

    /// Abandons the pools that the store's nodes have given up.
    pub async fn abandon_pools_of_nodes(&self) -> Result<(), Error> {
        let lost = self.cluster.view.get().map(|cluster| cluster.abandoned_pools()).unwrap_or_default();
        if lost.is_empty() { Ok(()) } else { Box::pin(self.abandon_pools(&lost)).await }
    }
}
