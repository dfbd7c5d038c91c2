//! [`Topology`]: which nodes form each pool, and which of their directories form each erasure set.
//!
//! A node's ID follows from its pool and its position there, so nodes whose configurations list different pools agree on it.
//! In pool 1, the ID is the position.
//!
//! A pool that has the same members as an earlier one consists of further drives of those nodes. The earlier pool is its *host
//! pool*, and gives the nodes their IDs and their Raft group. A host pool that is removed therefore stays, without drives.
use super::{FIRST_POOL, Layout, Member, PoolLayout};
use std::ops::Range;
use storage_drive::folder::SetLayout;
use storage_object::pools::{PoolId, SetId};
use uuid::Uuid;

/// The node IDs that are reserved for each pool. IDs are sent and saved, so this must not change.
const IDS_PER_POOL: usize = 256;
/// The number of nodes, from the start of a pool's member list, that can elect the primary and become it.
pub(super) const VOTERS_MAX: usize = 5;

/// Returns the pool that has given a node its ID.
pub fn pool_of(node: usize) -> PoolId {
    ((node / IDS_PER_POOL) as PoolId).wrapping_add(FIRST_POOL)
}

/// Returns a node's position in the member list of its pool, which is also its ID in Raft.
pub fn position_of(node: usize) -> usize {
    node % IDS_PER_POOL
}

/// The pools in one node's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    /// Sorted by ID.
    pub pools: Vec<NodePool>,
}

/// The nodes of one pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePool {
    pub id: PoolId,
    pub members: Vec<Member>,
    pub layout: PoolLayout,
}

/// Where the drives of one erasure set are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeSet {
    pub id: SetId,
    pub layout: Layout,
    pub first_node: usize,
    /// The position of this set among its pool's sets on each node. The first one has the pool's first directories.
    pub index_on_node: usize,
}

impl Topology {
    /// Returns a pool, if it is configured.
    pub fn pool(&self, id: PoolId) -> Option<&NodePool> {
        self.pools.iter().find(|pool| pool.id == id)
    }

    /// Returns the first pool on the nodes of a configured pool. That is the pool itself, unless it was added to existing nodes.
    pub fn host_pool<'a>(&'a self, pool: &'a NodePool) -> &'a NodePool {
        self.pools.iter().find(|other| other.shares_nodes_with(pool)).unwrap_or(pool)
    }

    /// Returns the IDs of the nodes that have a pool's drives.
    pub fn nodes_of(&self, pool: &NodePool) -> Range<usize> {
        self.host_pool(pool).nodes()
    }

    /// Iterates over the pools in which a node has drives. There are none if the node is not configured.
    pub fn pools_on(&self, node: usize) -> impl Iterator<Item = &NodePool> {
        let host = self.pool(pool_of(node));
        self.pools_with_drives().filter(move |pool| host.is_some_and(|host| host.shares_nodes_with(pool)))
    }

    pub(crate) fn pools_with_drives(&self) -> impl Iterator<Item = &NodePool> {
        self.pools.iter().filter(|pool| pool.has_drives())
    }

    /// Returns the topology in which only the pools that are `kept` have drives. Their nodes keep their IDs.
    pub(crate) fn only(&self, is_kept: impl Fn(PoolId) -> bool) -> Topology {
        let is_host =
            |pool: &NodePool| self.pools_with_drives().any(|it| is_kept(it.id) && self.host_pool(it).id == pool.id);
        let mut pools = Vec::new();
        for pool in &self.pools {
            if is_kept(pool.id) && pool.has_drives() {
                pools.push(pool.clone());
            } else if is_host(pool) {
                pools.push(NodePool::without_drives(pool.id, &pool.members));
            }
        }
        Topology { pools }
    }

    /// Returns the pool that has given a node its ID.
    ///
    /// # Panics
    /// The ID is not from this topology.
    pub fn pool_with(&self, node: usize) -> &NodePool {
        self.pool(pool_of(node)).expect("the node is in a configured pool")
    }

    /// Returns the name and address of a node whose ID is from this topology.
    pub fn member(&self, node: usize) -> &Member {
        &self.pool_with(node).members[position_of(node)]
    }

    /// Iterates over the nodes of all pools, with their IDs.
    pub fn members(&self) -> impl Iterator<Item = (usize, &Member)> {
        let hosts = self.pools.iter().filter(|pool| self.host_pool(pool).id == pool.id);
        hosts.flat_map(|pool| pool.nodes().zip(&pool.members))
    }

    /// Iterates over the sets of all pools.
    pub fn sets(&self) -> impl Iterator<Item = NodeSet> {
        self.pools.iter().flat_map(|pool| self.sets_in(pool))
    }

    /// Iterates over the sets of one pool.
    pub fn sets_in(&self, pool: &NodePool) -> impl Iterator<Item = NodeSet> + use<> {
        pool.sets_from(self.nodes_of(pool).start)
    }

    /// Iterates over the sets in which a node has drives.
    pub fn sets_of(&self, node: usize) -> impl Iterator<Item = NodeSet> {
        self.sets().filter(move |set| set.nodes().contains(&node))
    }

    /// Iterates over the set and the slot of each directory of a node, in the order of the pools.
    pub fn drives_of(&self, node: usize) -> impl Iterator<Item = (NodeSet, usize)> {
        self.sets_of(node).flat_map(move |set| set.slots_of(node).map(move |slot| (set, slot)))
    }

    /// Returns whether all data is still readable, and whether writes continue, without the nodes for which `is_lost` is true.
    /// `electing` is the pool that elects the primary.
    pub fn survives(&self, electing: PoolId, is_lost: impl Fn(usize) -> bool) -> (bool, bool) {
        let left = |nodes: Range<usize>| nodes.filter(|node| !is_lost(*node)).count();
        let drives = |set: NodeSet| left(set.nodes()) * set.layout.drives_per_node;
        let can_elect = self.pool(electing).is_some_and(|pool| left(pool.voters()) * 2 > pool.voters().len());
        let data = self.sets().all(|set| drives(set) >= set.layout.quorum().k);
        (data, can_elect && self.sets().all(|set| drives(set) >= set.layout.quorum().write()))
    }

    /// Whether any pool other than the first is configured.
    pub fn has_added_pools(&self) -> bool {
        self.pools.iter().any(|pool| pool.id != FIRST_POOL)
    }
}

impl NodePool {
    pub(super) fn without_drives(id: PoolId, members: &[Member]) -> NodePool {
        let layout = PoolLayout { nodes: members.len(), drives_per_node: 0, sets: 0, set: Layout::default() };
        NodePool { id, members: members.to_vec(), layout }
    }

    /// Whether the pool is more than a list of nodes for later pools.
    pub(crate) fn has_drives(&self) -> bool {
        self.layout.sets > 0
    }

    /// Two member lists of a topology are either equal or disjoint, so one name decides.
    fn shares_nodes_with(&self, other: &NodePool) -> bool {
        self.members.first().map(|member| &member.name) == other.members.first().map(|member| &member.name)
    }

    /// Returns the IDs that the pool gives its nodes. For a pool on existing nodes, use [`Topology::nodes_of`].
    pub fn nodes(&self) -> Range<usize> {
        let first = usize::from(self.id - FIRST_POOL) * IDS_PER_POOL;
        first..first + self.members.len()
    }

    /// Returns the nodes that vote while this pool holds the elections.
    pub fn voters(&self) -> Range<usize> {
        let nodes = self.nodes();
        nodes.start..nodes.end.min(nodes.start + VOTERS_MAX)
    }

    /// Returns the number that orders the fences of two voters with the same term. It is unique among 51 consecutive pools.
    pub(crate) fn fence_rank(&self, node: usize) -> u8 {
        (usize::from(self.id - FIRST_POOL) * VOTERS_MAX + position_of(node)) as u8
    }

    /// Iterates over the pool's sets. For a pool on existing nodes, use [`Topology::sets_in`].
    pub fn sets(&self) -> impl Iterator<Item = NodeSet> {
        self.sets_from(self.nodes().start)
    }

    /// Assigns the sets to the nodes from `first_node` on. Drives are formatted for this assignment, so it must not change.
    fn sets_from(&self, first_node: usize) -> impl Iterator<Item = NodeSet> + use<> {
        let (pool, PoolLayout { drives_per_node, sets, set: layout, .. }) = (self.id, self.layout);
        let sets_per_node = drives_per_node / layout.drives_per_node.max(1);
        (0..sets).map(move |index| NodeSet {
            id: SetId { pool, index: index as u8 },
            layout,
            first_node: first_node + index / sets_per_node * layout.nodes,
            index_on_node: index % sets_per_node,
        })
    }
}

impl NodeSet {
    /// Returns the IDs of the set's nodes.
    pub fn nodes(self) -> Range<usize> {
        self.first_node..self.first_node + self.layout.nodes
    }

    /// Returns the slots of one of the set's nodes.
    pub fn slots_of(self, node: usize) -> Range<usize> {
        self.layout.slots_of(node - self.first_node)
    }

    /// Returns the store-wide number of the drive in `slot`.
    pub fn drive_number(self, slot: usize) -> usize {
        self.id.first_drive(self.layout.drives()) + slot
    }

    /// Returns what the superblocks of this set say in the store with this ID.
    pub fn on_disk(self, store: Uuid) -> SetLayout {
        let drives = self.layout.drives() as u8;
        SetLayout { store: self.id.store_id(store), drives, parity: self.layout.parity as u8 }
    }
}
