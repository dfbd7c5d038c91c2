//! What each node tells the others about itself, and the conclusions that follow from it. Pure.
//!
//! These types are sent and saved as JSON. Adjacent releases ignore the fields that they do not know.
pub mod founding;

use crate::Layout;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_engine::clock::SKEW_MAX_MILLIS;
use storage_engine::object::cluster::NodeRole;
use storage_engine::quorum::SetQuorum;
use uuid::Uuid;

/// The cluster map, which Raft replicates. Its term and its stage only ever increase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterMap {
    /// The last term that was given to a primary.
    pub term: u64,
    pub stage: Stage,
    /// The fields of a later release, which are preserved.
    #[serde(flatten)]
    pub unknown: serde_json::Map<String, serde_json::Value>,
}

/// How far the setup of a store has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The store is new, and the nodes format their drives.
    Formatting,
    /// The drives come from one machine. They keep its quorums until every drive has every write.
    Converting,
    Running,
}

impl ClusterMap {
    pub fn quorum(&self, layout: Layout) -> SetQuorum {
        if self.stage == Stage::Converting { layout.on_one_machine().into() } else { layout.quorum() }
    }

    /// Returns the later of two maps.
    pub fn later(self, other: ClusterMap) -> ClusterMap {
        if (other.stage, other.term) > (self.stage, self.term) { other } else { self }
    }
}

/// Identifies a Raft group. A node leaves its group for a greater one of the same store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupId {
    /// The number of times that the store was recovered.
    pub generation: u64,
    pub id: Uuid,
}

/// A node's Raft group, and the last map that the node knows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    pub store: Uuid,
    pub id: GroupId,
    pub map: ClusterMap,
}

/// What one drive directory contains.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Directory {
    pub path: String,
    /// The store that its drive or its Raft state belongs to.
    pub store: Option<Uuid>,
    pub has_drive: bool,
    pub has_raft_state: bool,
    /// Why the directory cannot be used.
    pub problem: Option<String>,
}

/// What a primary says about its term.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Primacy {
    pub term: u64,
    /// The handles of the drives that have every write.
    pub in_sync: Vec<u64>,
    /// Whether the store refuses S3 requests until its replicator has checked it.
    pub is_unchecked: bool,
}

/// What a node tells the others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeState {
    pub release: String,
    pub started_millis: u64,
    pub role: NodeRole,
    pub directories: Vec<Directory>,
    /// Whether the node remembers having been part of a store.
    pub had_store: bool,
    /// The store that the node has decided to be part of.
    pub store: Option<Uuid>,
    pub group: Option<Group>,
    /// Whether the node votes in elections. One that has lost its Raft state does not, until a leader has reached it.
    pub is_voter: bool,
    pub is_candidate: bool,
    pub is_stopping: bool,
    /// The nodes to which this one cannot connect.
    pub unreachable: Vec<usize>,
    /// The highest term that has fenced the node's drives.
    pub fenced_term: u64,
    pub voting_drives: usize,
    /// Whether the node's drives have been in sync at some time since it started.
    pub has_caught_up: bool,
    pub primacy: Option<Primacy>,
    /// The master keys that the node has loaded, each as `name:fingerprint`.
    pub master_keys: Vec<String>,
    pub accounts_digest: String,
    pub raft_problem: Option<String>,
    pub takeover_problem: Option<String>,
}

/// What is known about one node.
#[derive(Clone, Debug, PartialEq)]
pub enum Peer {
    /// `clock_ahead_seconds` is relative to this node's clock.
    Up {
        state: Arc<NodeState>,
        clock_ahead_seconds: i64,
    },
    Down(String),
    Refused(String),
}

/// All nodes, as one of them sees them.
#[derive(Clone, Debug)]
pub struct Nodes {
    pub layout: Layout,
    pub own: usize,
    /// Indexed by node. This node is always up.
    pub peers: Vec<Peer>,
}

impl Nodes {
    /// Returns the state of a node that is up.
    pub fn state(&self, node: usize) -> Option<&Arc<NodeState>> {
        match self.peers.get(node)? {
            Peer::Up { state, .. } => Some(state),
            Peer::Down(_) | Peer::Refused(_) => None,
        }
    }

    pub fn own(&self) -> &Arc<NodeState> {
        self.state(self.own).expect("a node is always up in its own view")
    }

    /// Iterates over the nodes that are up, including this one.
    pub fn up(&self) -> impl Iterator<Item = (usize, &NodeState)> {
        (0..self.peers.len()).filter_map(|node| Some((node, &**self.state(node)?)))
    }

    /// Whether a majority of the voting positions is up and satisfies `counts`.
    pub fn has_majority(&self, counts: impl Fn(&NodeState) -> bool) -> bool {
        self.up().filter(|(node, state)| *node < self.layout.voters() && counts(state)).count() * 2
            > self.layout.voters()
    }

    /// Returns the node that claims the latest term.
    pub fn primary(&self) -> Option<(usize, &Primacy)> {
        self.up()
            .filter_map(|(node, state)| Some((node, state.primacy.as_ref()?)))
            .max_by_key(|(_, primacy)| primacy.term)
    }

    /// Returns the latest group of this node's store, with the latest map that any node knows.
    pub fn latest_group(&self) -> Option<Group> {
        let groups = self.up().filter_map(|(_, state)| state.group.clone());
        let groups = groups.filter(|group| Some(group.store) == self.own().store);
        groups.reduce(|a, b| Group { store: a.store, id: a.id.max(b.id), map: a.map.later(b.map) })
    }

    pub fn voting_drives(&self) -> usize {
        self.up().map(|(_, state)| state.voting_drives).sum()
    }

    /// Returns by how many seconds a node's clock is ahead of the median, if it disagrees with at least half of the nodes.
    pub fn clock_error(&self, node: usize) -> Option<i64> {
        let ahead = |peer: &Peer| match peer {
            Peer::Up { clock_ahead_seconds, .. } => Some(*clock_ahead_seconds),
            Peer::Down(_) | Peer::Refused(_) => None,
        };
        let own = ahead(&self.peers[node])?;
        let differences = self.peers.iter().filter_map(ahead).map(|other| own.saturating_sub(other));
        let mut large: Vec<i64> =
            differences.filter(|seconds| seconds.unsigned_abs() > SKEW_MAX_MILLIS / 1000).collect();
        large.sort_unstable();
        (large.len() * 2 >= self.up().count()).then(|| large[large.len() / 2])
    }

    /// Whether this node lacks a master key that most nodes have, so that it could not decrypt their objects.
    pub fn lacks_usual_key(&self) -> bool {
        let holders = |key: &String| self.up().filter(|(_, state)| state.master_keys.contains(key)).count();
        self.missing_keys(self.own()).into_iter().any(|key| holders(key) * 2 > self.up().count())
    }

    /// Returns the master keys that some node has, but not the one in `state`.
    pub fn missing_keys(&self, state: &NodeState) -> BTreeSet<&String> {
        self.up().flat_map(|(_, other)| &other.master_keys).filter(|key| !state.master_keys.contains(key)).collect()
    }

    /// Returns the node that should be the next primary. During a rollout, the one that started last is already updated.
    pub fn successor(&self) -> Option<usize> {
        let candidates =
            self.up().filter(|(node, state)| *node != self.own && state.is_candidate && !state.is_stopping);
        candidates.max_by_key(|(_, state)| (state.has_caught_up, state.started_millis)).map(|(node, _)| node)
    }
}

/// Returns the entry of a master key in [`NodeState::master_keys`].
pub fn key_id(name: &str, fingerprint: &str) -> String {
    format!("{name}:{fingerprint}")
}
