//! The nodes of a store, and how its drives and quorums are spread over them. Pure.
mod settings;
mod topology;

pub use settings::{ClusterSettings, Member, PoolSettings};
pub use topology::{NodePool, NodeSet, Topology, pool_of, position_of};

use serde::{Deserialize, Serialize};
use std::ops::Range;
use storage_drive::DRIVES_MAX;
use storage_model::quorum::{Quorum, SetQuorum};
use storage_object::pools::{PoolId, SETS_MAX, split_into_sets};

/// With fewer nodes, no parity lets a store write while one of them is down.
pub const NODES_MIN: usize = 3;
/// The nodes of a pool must fit into one Raft group.
const POOL_NODES_MAX: usize = 64;
/// Every node exchanges heartbeats with every other.
pub const NODES_MAX: usize = 128;
/// The pool with which every store begins.
pub const FIRST_POOL: PoolId = 1;

/// Why a cluster cannot be formed with these settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    #[error(
        "a store on {0} nodes could not write while one is down; use one node, or at least {NODES_MIN}. With two machines, run a site on each, and replicate between them with a synchronous rule"
    )]
    TooFewNodes(usize),
    #[error(
        "{nodes} nodes with {each} drives each are not supported; the drives must divide into at most {SETS_MAX} equal erasure sets of at most {DRIVES_MAX} drives, and a pool of four or more nodes needs at least four of them in each set"
    )]
    Drives { nodes: usize, each: usize },
    #[error("parity {parity} is unsafe or impossible in an erasure set on {nodes} nodes with {each} drives each; it must be at least {each} to survive the loss of a node, and at most {}", nodes * each / 2)]
    Parity { parity: usize, nodes: usize, each: usize },
    #[error("{0} appears twice in the member list")]
    Duplicate(String),
    #[error("invalid node name {0:?}: expected 1 to 63 letters, digits, dots, hyphens or underscores")]
    Name(String),
    #[error("invalid node address {0:?}: expected host:port, such as node1.example.org:9002 or [fd00::1]:9002")]
    Address(String),
    #[error("this node's name, {0}, is not in the member list")]
    NotListed(String),
    #[error("{0} nodes are too many; a pool has at most {POOL_NODES_MAX}, and a store at most {NODES_MAX}")]
    TooManyNodes(usize),
    #[error("invalid pool ID {0}: expected a number from 2 to 255 that no other pool has")]
    PoolId(PoolId),
    #[error("pool {pool}: {error}")]
    InPool { pool: PoolId, error: Box<LayoutError> },
    #[error("this node has {found} drives, but the nodes of pool {pool} have {expected} each")]
    OwnDrives { pool: PoolId, found: usize, expected: usize },
}

/// The number of nodes and drives of one erasure set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub nodes: usize,
    pub drives_per_node: usize,
    pub parity: usize,
}

impl Layout {
    /// Checks a layout. The default parity is that of one machine, or the drives of two nodes if they are more.
    /// It never exceeds half of the drives.
    ///
    /// # Errors
    /// The store could not write while one node is down, or has too many drives.
    pub fn new(nodes: usize, drives_per_node: usize, parity: Option<u8>) -> Result<Layout, LayoutError> {
        let (each, drives) = (drives_per_node, nodes.saturating_mul(drives_per_node));
        if nodes < NODES_MIN {
            return Err(LayoutError::TooFewNodes(nodes));
        }
        if !(1..=DRIVES_MAX).contains(&drives) {
            return Err(LayoutError::Drives { nodes, each });
        }
        let parity = parity.map_or((2 * each).max(4).min(drives / 2), usize::from);
        if !(each..=drives / 2).contains(&parity) {
            return Err(LayoutError::Parity { parity, nodes, each });
        }
        Ok(Layout { nodes, drives_per_node, parity })
    }

    /// Returns the number of drives on all nodes.
    pub fn drives(self) -> usize {
        self.nodes * self.drives_per_node
    }

    /// Returns the drive slots of a node.
    pub fn slots_of(self, node: usize) -> Range<usize> {
        node * self.drives_per_node..(node + 1) * self.drives_per_node
    }

    /// Returns the quorum under which an acknowledged write survives the loss of a node.
    pub fn quorum(self) -> SetQuorum {
        SetQuorum::spread(self.on_one_machine(), self.drives_per_node)
    }

    /// Returns the quorum that the same drives have on one machine.
    pub fn on_one_machine(self) -> Quorum {
        Quorum { n: self.drives(), k: self.drives() - self.parity }
    }
}

/// The nodes and drives of a pool, and how they are divided into equal erasure sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolLayout {
    pub nodes: usize,
    pub drives_per_node: usize,
    pub sets: usize,
    pub set: Layout,
}

impl PoolLayout {
    /// Returns the number of nodes that elect the primary while this pool votes.
    pub fn voters(self) -> usize {
        self.nodes.min(topology::VOTERS_MAX)
    }

    /// Divides a pool into sets. `parity` refers to one set.
    ///
    /// # Errors
    /// The drives do not divide into sets that can write while one node is down.
    pub fn new(nodes: usize, drives_per_node: usize, parity: Option<u8>) -> Result<PoolLayout, LayoutError> {
        if nodes < NODES_MIN {
            return Err(LayoutError::TooFewNodes(nodes));
        }
        if nodes > POOL_NODES_MAX {
            return Err(LayoutError::TooManyNodes(nodes));
        }
        let is_possible = (1..=SETS_MAX * DRIVES_MAX).contains(&drives_per_node);
        let shape = is_possible.then(|| split_into_sets(nodes, drives_per_node)).flatten();
        let shape = shape.ok_or(LayoutError::Drives { nodes, each: drives_per_node })?;
        let set = Layout::new(shape.nodes, shape.drives_per_node, parity)?;
        Ok(PoolLayout { nodes, drives_per_node, sets: shape.sets, set })
    }
}
