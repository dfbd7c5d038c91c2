//! [`View`]: the pool map together with the sets that this process has. Each operation uses one view throughout.
use super::map::{PoolEntry, PoolMap};
use super::{KeyHash, Pool, PoolId, PoolState, SetId};
use crate::Error;
use crate::set::ErasureSet;
use std::sync::Arc;
use storage_core::feed::sets::ABANDONED;
use storage_model::record::{BucketId, COLD_COPIES};
use uuid::Uuid;

/// The system objects whose data becomes that of a version. They are stored in that version's set, which their own key does
/// not tell, so they are looked for everywhere.
const WITH_OBJECT_DATA: [&str; 3] = ["upload/", "part/", "piece/"];

pub struct View {
    /// The pools whose drives this process has. The list is sorted by ID, and never empty.
    pub(crate) attached: Vec<Pool<Arc<ErasureSet>>>,
    /// The pool map, or `None` until it has been read.
    pub(crate) map: Option<PoolMap>,
    /// Why requests must be refused.
    pub(crate) problem: Option<String>,
    /// The store's only erasure set with data, or `None` if there are several.
    pub(crate) only: Option<Arc<ErasureSet>>,
}

impl View {
    pub(crate) fn new(mut attached: Vec<Pool<Arc<ErasureSet>>>, map: Option<PoolMap>) -> View {
        attached.sort_by_key(|pool| pool.id);
        let mut view = View { attached, map, problem: None, only: None };
        view.problem = view.map.as_ref().and_then(|map| map.problem(|id| Some(view.pool(id)?.sets.len())));
        let local: Vec<_> = view.in_use().filter(|set| !set.spans_nodes()).collect();
        local.iter().for_each(|set| set.capacity().share_machine_with(local.iter().copied()));
        let only = view.with_data().next().filter(|_| view.with_data().count() == 1).cloned();
        View { only, ..view }
    }

    pub(crate) fn with_map(&self, map: PoolMap) -> View {
        View::new(self.attached.clone(), Some(map))
    }

    pub(crate) fn pool(&self, id: PoolId) -> Option<&Pool<Arc<ErasureSet>>> {
        self.attached.iter().find(|pool| pool.id == id)
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (PoolId, &PoolEntry)> {
        self.map.iter().flat_map(|map| &map.pools).map(|(id, entry)| (*id, entry))
    }

    pub(crate) fn entry(&self, pool: PoolId) -> Option<&PoolEntry> {
        self.map.as_ref()?.pools.get(&pool)
    }

    pub(crate) fn state(&self, pool: PoolId) -> Option<PoolState> {
        self.entry(pool).map(|entry| entry.state)
    }

    pub(crate) fn is_active(&self, set: &ErasureSet) -> bool {
        self.state(set.id.pool) == Some(PoolState::Active)
    }

    /// Returns the pools that a cursor may leave out. A lost pool is not among them, because its changes were not moved.
    pub(crate) fn passed_pools(&self) -> impl Iterator<Item = PoolId> {
        self.retired().map(|id| if self.entry(id).is_some_and(|pool| pool.is_lost) { ABANDONED } else { id })
    }

    /// Returns the pools that were drained or abandoned.
    pub(crate) fn retired(&self) -> impl Iterator<Item = PoolId> {
        self.entries().filter(|(_, entry)| !entry.state.holds_data()).map(|(id, _)| id)
    }

    /// Returns the attached sets, except those that were drained.
    pub(crate) fn in_use(&self) -> impl Iterator<Item = &Arc<ErasureSet>> {
        let pools = self.attached.iter().filter(|pool| self.state(pool.id).is_none_or(PoolState::holds_data));
        pools.flat_map(|pool| &pool.sets)
    }

    fn pools_with_data(&self) -> impl Iterator<Item = &Pool<Arc<ErasureSet>>> {
        self.attached.iter().filter(|pool| self.state(pool.id).is_some_and(PoolState::holds_data))
    }

    /// Returns the sets that may hold versions.
    pub(crate) fn with_data(&self) -> impl Iterator<Item = &Arc<ErasureSet>> {
        self.pools_with_data().flat_map(|pool| &pool.sets)
    }

    /// Returns the one set of each pool that a hash selects.
    pub(crate) fn at(&self, hash: KeyHash) -> Vec<Arc<ErasureSet>> {
        self.pools_with_data().map(|pool| pool.sets[hash.set_index(pool.sets.len())].clone()).collect()
    }

    /// Returns the sets that may hold versions of a key.
    pub(crate) fn for_key(&self, bucket: BucketId, key: &str) -> Vec<Arc<ErasureSet>> {
        if bucket == BucketId::SYSTEM && WITH_OBJECT_DATA.iter().any(|kind| key.starts_with(kind)) {
            return self.with_data().cloned().collect();
        }
        self.at(KeyHash::of_record(bucket, key))
    }

    /// Returns the sets that may hold keys with a prefix.
    pub(crate) fn for_prefix(&self, bucket: BucketId, prefix: &str) -> Vec<Arc<ErasureSet>> {
        let overlaps = |kind: &&str| prefix.starts_with(kind) || kind.starts_with(prefix);
        if bucket == BucketId::SYSTEM && !WITH_OBJECT_DATA.iter().chain([&COLD_COPIES]).any(overlaps) {
            return self.at(KeyHash::SYSTEM);
        }
        self.with_data().cloned().collect()
    }

    pub(crate) fn of_blob(&self, blob: Uuid) -> Result<&Arc<ErasureSet>, Error> {
        let id = SetId::of_blob(blob);
        let set = self.pool(id.pool).and_then(|pool| pool.sets.get(usize::from(id.index)));
        set.ok_or_else(|| Error::unavailable(format!("the data was in {id}, which is gone; retry the request")))
    }
}
