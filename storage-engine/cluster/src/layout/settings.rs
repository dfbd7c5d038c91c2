//! [`ClusterSettings`]: the configured pools and their members, and the checks that turn them into a [`Topology`].
use super::{FIRST_POOL, LayoutError, NODES_MAX, NodePool, PoolLayout, Topology, pool_of};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use storage_object::pools::PoolId;
use storage_services::config::Settings;

/// The settings that make a store process one node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// This node's name in the member list of its pool.
    pub node: String,
    /// The nodes of pool 1, in the same order on each node. Empty once no pool uses them.
    pub members: Vec<Member>,
    /// The drives on each node of pool 1. `None` means as many as this node has, and 0 that only later pools use the nodes.
    pub drives_per_node: Option<usize>,
    /// The other pools.
    pub pools: Vec<PoolSettings>,
    /// The address on which this node accepts connections from the others.
    pub listen: SocketAddr,
}

/// A pool that was added to a store. With the `members` of an earlier pool, it consists of further drives of those nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSettings {
    pub id: PoolId,
    pub members: Vec<Member>,
    pub drives_per_node: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parity: Option<u8>,
}

/// One node of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    /// `host:port`. The host is resolved in the background, and its address may change over time.
    pub address: String,
}

impl ClusterSettings {
    /// Returns the settings of a node in a store that has only pool 1.
    pub fn new(node: String, members: Vec<Member>, listen: SocketAddr) -> ClusterSettings {
        ClusterSettings { node, members, drives_per_node: None, pools: Vec::new(), listen }
    }

    /// Returns this node's entry in the member lists.
    pub fn own_member(&self) -> Option<&Member> {
        let added = self.pools.iter().flat_map(|pool| &pool.members);
        self.members.iter().chain(added).find(|member| member.name == self.node)
    }

    /// Checks the settings of a node with `drives` directories in its first pool, and returns the topology and the node's ID in it. `parity`
    /// is that of pool 1.
    ///
    /// # Errors
    /// [`LayoutError`] names the first problem.
    pub fn check(&self, drives: usize, parity: Option<u8>) -> Result<(Topology, usize), LayoutError> {
        let topology = Topology::new(&self.members, self.drives_per_node.unwrap_or(drives), parity, &self.pools)?;
        let node = topology.members().find(|(_, member)| member.name == self.node).map(|(node, _)| node);
        let node = node.ok_or_else(|| LayoutError::NotListed(self.node.clone()))?;
        let expected = topology.pool_with(node).layout.drives_per_node;
        if drives != expected {
            return Err(LayoutError::OwnDrives { pool: pool_of(node), found: drives, expected });
        }
        Ok((topology, node))
    }
}

impl Topology {
    /// Checks the pools of a store. The first three arguments describe pool 1, which may be absent if there are others.
    ///
    /// # Errors
    /// [`LayoutError`] names the first problem.
    pub fn new(
        members: &[Member],
        drives_per_node: usize,
        parity: Option<u8>,
        added: &[PoolSettings],
    ) -> Result<Topology, LayoutError> {
        let mut seen = BTreeSet::new();
        let mut checked = |id, members: &[Member], drives_per_node, parity| -> Result<NodePool, LayoutError> {
            // The last pool on these nodes has drives, and checks the list.
            let is_host = added.iter().any(|later| later.id > id && later.members == members);
            if is_host && drives_per_node == 0 {
                return Ok(NodePool::without_drives(id, members));
            }
            let layout = PoolLayout::new(members.len(), drives_per_node, parity)?;
            if !is_host {
                check_members(members, &mut seen)?;
            }
            Ok(NodePool { id, members: members.to_vec(), layout })
        };
        let mut pools = Vec::new();
        if !members.is_empty() || added.is_empty() {
            pools.push(checked(FIRST_POOL, members, drives_per_node, parity)?);
        }
        for pool in added {
            if pool.id <= FIRST_POOL || pools.iter().any(|other| other.id == pool.id) {
                return Err(LayoutError::PoolId(pool.id));
            }
            let in_pool = |error| LayoutError::InPool { pool: pool.id, error: Box::new(error) };
            pools.push(checked(pool.id, &pool.members, pool.drives_per_node, pool.parity).map_err(in_pool)?);
        }
        pools.sort_by_key(|pool| pool.id);
        let topology = Topology { pools };
        let nodes = topology.members().count();
        if nodes > NODES_MAX { Err(LayoutError::TooManyNodes(nodes)) } else { Ok(topology) }
    }

    /// Returns a node's directories by pool. `store.drives` has those of its first pool, and `store.pools` the others.
    ///
    /// # Errors
    /// The node has too few or too many directories for a pool.
    pub fn directories(&self, node: usize, store: &Settings) -> Result<BTreeMap<PoolId, Vec<PathBuf>>, LayoutError> {
        let is_added_here = |id| id != pool_of(node) && self.pools_on(node).any(|pool| pool.id == id);
        if let Some(other) = store.pools.iter().find(|pool| !is_added_here(pool.id)) {
            return Err(LayoutError::OwnDrives { pool: other.id, found: other.drives.len(), expected: 0 });
        }
        let mut directories = BTreeMap::new();
        for pool in self.pools_on(node) {
            let added = store.pools.iter().find(|added| added.id == pool.id).map(|added| added.drives.clone());
            let paths = if pool.id == pool_of(node) { store.drives.clone() } else { added.unwrap_or_default() };
            let (found, expected) = (paths.len(), pool.layout.drives_per_node);
            if found != expected {
                return Err(LayoutError::OwnDrives { pool: pool.id, found, expected });
            }
            directories.insert(pool.id, paths);
        }
        Ok(directories)
    }
}

/// Checks the names and addresses of a pool, and adds them to those that were `seen` in other pools.
fn check_members(members: &[Member], seen: &mut BTreeSet<String>) -> Result<(), LayoutError> {
    for Member { name, address } in members {
        if name.len() > 63 || !is_name(name) {
            return Err(LayoutError::Name(name.clone()));
        }
        if !is_address(address) {
            return Err(LayoutError::Address(address.clone()));
        }
        if let Some(twice) = [name, address].into_iter().find(|text| !seen.insert(text.to_ascii_lowercase())) {
            return Err(LayoutError::Duplicate(twice.clone()));
        }
    }
    Ok(())
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    port.parse::<u16>().is_ok_and(|port| port > 0) && (is_name(host) || text.parse::<SocketAddr>().is_ok())
}
