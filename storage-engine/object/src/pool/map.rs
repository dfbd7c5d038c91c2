//! [`PoolMap`]: which pools a store has, and their states. Pure.
use super::{PoolId, SetId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
pub use storage_protocol::pools::PoolState;

/// The pools that a store has ever had. It is stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PoolMap {
    /// The generation of the map, which is a reading of the store's clock. The highest one is current, and 0 means that
    /// the map was never stored.
    pub(crate) generation: u64,
    pub(crate) pools: BTreeMap<PoolId, PoolEntry>,
    /// Whether some set was found with an older generation, so that the map must be stored again.
    #[serde(skip)]
    pub(crate) is_uneven: bool,
    /// A set that lacks the map although it has had it.
    #[serde(skip)]
    pub(crate) emptied: Option<SetId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PoolEntry {
    pub(crate) sets: usize,
    pub(crate) state: PoolState,
    /// Whether each of its sets is known to have stored some generation of the map.
    pub(crate) has_map: bool,
    pub(crate) drain: Option<DrainStart>,
    /// Whether the pool was removed without a drain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_lost: bool,
}

/// What a pool contained when its drain began.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct DrainStart {
    /// A reading of the store's clock, which tells this drain from an earlier one that was cancelled.
    pub(crate) at: u64,
    pub(crate) versions: u64,
    pub(crate) bytes: u64,
}

impl PoolEntry {
    pub(crate) fn new(sets: usize, state: PoolState) -> PoolEntry {
        PoolEntry { sets, state, has_map: false, drain: None, is_lost: false }
    }
}

impl PoolMap {
    /// Returns the map of a store that has never stored one.
    pub(crate) fn of_first(pool: PoolId, sets: usize) -> PoolMap {
        PoolMap { pools: [(pool, PoolEntry::new(sets, PoolState::Active))].into(), ..PoolMap::default() }
    }

    pub(crate) fn holds_data(&self, pool: PoolId) -> bool {
        self.pools.get(&pool).is_some_and(|entry| entry.state.holds_data())
    }

    /// Returns the current map. `found` has the copy, or its absence, of each set that could be read.
    pub(crate) fn current(found: &[(SetId, Option<PoolMap>)], unstored: PoolMap) -> PoolMap {
        let newest = found.iter().filter_map(|(_, map)| map.as_ref()).max_by_key(|map| map.generation);
        let Some(map) = newest else { return unstored };
        let needed = || found.iter().filter(|(set, _)| map.holds_data(set.pool));
        let emptied = needed().find(|(set, copy)| copy.is_none() && map.pools[&set.pool].has_map);
        let sets: usize = map.pools.values().filter(|pool| pool.state.holds_data()).map(|pool| pool.sets).sum();
        let is_uneven = needed().filter(|(_, copy)| copy.as_ref() == Some(map)).count() < sets;
        PoolMap { is_uneven, emptied: emptied.map(|(set, _)| *set), ..map.clone() }
    }

    /// Returns why a process cannot serve the store. `attached` returns the number of sets that it has of a pool.
    pub(crate) fn problem(&self, attached: impl Fn(PoolId) -> Option<usize>) -> Option<String> {
        let mut needed = self.pools.iter().filter(|(_, pool)| pool.state.holds_data());
        let missing = needed.find_map(|(id, pool)| match attached(*id) {
            None => Some(format!("pool {id} is part of the store, but its drives are not configured or not available")),
            Some(sets) if sets != pool.sets => Some(format!(
                "pool {id} has {} erasure sets, but {sets} are configured; restore its list of drives",
                pool.sets
            )),
            Some(_) => None,
        });
        missing.or_else(|| self.emptied.map(|set| format!("the drives of {set} are empty; mount its original disks")))
    }
}
