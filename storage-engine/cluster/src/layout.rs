//! The nodes of a store, and how its drives and quorums are spread over them. Pure.
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use storage_engine::drive::open::DRIVES_MAX;
use storage_engine::quorum::{Quorum, SetQuorum};

/// With fewer nodes, no parity lets a store write while one of them is down.
pub const NODES_MIN: usize = 4;
/// The number of nodes, from the start of the member list, that elect the primary and can become it.
const VOTERS_MAX: usize = 5;

/// The settings that make a store process one node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// This node's name in `members`.
    pub node: String,
    /// All nodes, in the same order on each. The first node has the first drive slots.
    pub members: Vec<Member>,
    /// The address on which this node accepts connections from the others.
    pub listen: SocketAddr,
}

/// One node of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    /// `host:port`. The host is resolved for each connection, and may change over time.
    pub address: String,
}

/// Why a cluster cannot be formed with these settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    #[error("a store on {0} nodes could not write while one is down; use one node, or at least {NODES_MIN}")]
    TooFewNodes(usize),
    #[error(
        "{nodes} nodes with {each} drives each are not supported; a store has at least one drive per node, and at most {DRIVES_MAX} in all"
    )]
    Drives { nodes: usize, each: usize },
    #[error("parity {parity} is unsafe or impossible on {nodes} nodes with {each} drives each; it must be at least {} to write while a node is down, and at most {}", each * 2, nodes * each / 2)]
    Parity { parity: usize, nodes: usize, each: usize },
    #[error("{0} appears twice in the member list")]
    Duplicate(String),
    #[error("invalid node name {0:?}: expected 1 to 63 letters, digits, dots, hyphens or underscores")]
    Name(String),
    #[error("invalid node address {0:?}: expected host:port, such as node1.example.org:9002 or [fd00::1]:9002")]
    Address(String),
    #[error("this node's name, {0}, is not in the member list")]
    NotListed(String),
}

/// The number of nodes and drives of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub nodes: usize,
    pub drives_per_node: usize,
    pub parity: usize,
}

impl Layout {
    /// Checks a layout. The default parity is that of one machine, or the drives of two nodes if they are more.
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
        let parity = parity.map_or((drives / 2).min(4).max(2 * each), usize::from);
        if !(2 * each..=drives / 2).contains(&parity) {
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

    /// Returns the number of nodes that take part in elections.
    pub fn voters(self) -> usize {
        self.nodes.min(VOTERS_MAX)
    }
}

impl ClusterSettings {
    /// Checks the settings, and returns the layout and this node's position in it.
    ///
    /// # Errors
    /// [`LayoutError`] names the first problem.
    pub fn check(&self, drives_per_node: usize, parity: Option<u8>) -> Result<(Layout, usize), LayoutError> {
        let layout = Layout::new(self.members.len(), drives_per_node, parity)?;
        let mut seen = BTreeSet::new();
        for Member { name, address } in &self.members {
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
        let position = self.members.iter().position(|member| member.name == self.node);
        Ok((layout, position.ok_or_else(|| LayoutError::NotListed(self.node.clone()))?))
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    port.parse::<u16>().is_ok_and(|port| port > 0) && (is_name(host) || text.parse::<SocketAddr>().is_ok())
}
