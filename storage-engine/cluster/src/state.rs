//! What each node tells the others about itself, and the conclusions that follow from it. Pure.
//!
//! These types are sent and saved as JSON. Adjacent releases ignore the fields that they do not know.
pub mod founding;
pub mod links;
pub mod pools;

use crate::layout::{FIRST_POOL, pool_of};
use crate::{Layout, NodePool, NodeSet, Topology};
use pools::{PoolStage, PoolStages};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::quorum::SetQuorum;
use storage_object::cluster::NodeRole;
use storage_object::pools::PoolId;
use uuid::Uuid;

/// The cluster map, which Raft replicates. Each of its fields only ever increases, so any two copies can be merged.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterMap {
    /// The last term that was given to a primary.
    pub term: u64,
    pub stage: Stage,
    #[serde(default, skip_serializing_if = "PoolStages::is_empty")]
    pub pools: PoolStages,
    /// The Raft group to which a leaving pool has last handed the elections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<GroupId>,
    /// The pools that were removed without a drain, because their drives are lost.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub abandoned: BTreeSet<PoolId>,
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
    pub fn new(stage: Stage) -> ClusterMap {
        let (pools, abandoned, unknown) = Default::default();
        ClusterMap { term: 0, stage, pools, successor: None, abandoned, unknown }
    }

    pub fn quorum(&self, layout: Layout) -> SetQuorum {
        if self.stage == Stage::Converting { layout.on_one_machine().into() } else { layout.quorum() }
    }

    /// Returns the later of two maps, with everything that either knows about pools.
    pub fn later(self, other: ClusterMap) -> ClusterMap {
        let (mut later, earlier) =
            if (other.stage, other.term) > (self.stage, self.term) { (other, self) } else { (self, other) };
        later.pools.merge(&earlier.pools);
        later.abandoned.extend(earlier.abandoned);
        later.successor = later.successor.max(earlier.successor);
        later
    }
}

/// Identifies a Raft group. A node leaves its group for a greater one of the same store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupId {
    /// The number of times that the store was recovered, or has moved its elections to another pool.
    pub generation: u64,
    pub id: Uuid,
    /// The pool whose nodes form the group.
    #[serde(default = "first_pool")]
    pub pool: PoolId,
}

/// Returns the pool that is meant by a release that names none.
pub fn first_pool() -> PoolId {
    FIRST_POOL
}

/// The Raft group that a node belongs to or follows, and the last map that the node knows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    pub store: Uuid,
    pub id: GroupId,
    pub map: ClusterMap,
}

/// The contents of one drive directory, as its node reports them.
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

/// The state of its term that a primary publishes to the other nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Primacy {
    pub term: u64,
    /// The handles of the drives that have every write.
    pub in_sync: Vec<u64>,
    /// Whether the store refuses S3 requests until its replicator has checked it.
    pub is_unchecked: bool,
    /// The new pools whose nodes may format their empty directories.
    pub formatting: Vec<PoolId>,
    /// The pools that are drained, and that the operator has not removed yet.
    pub drained: Vec<PoolId>,
    /// By drive number, why a drive takes no writes.
    pub unwritable: BTreeMap<usize, String>,
}

/// The state of the site's replicator on one node, as that node publishes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicatorState {
    /// Whether a replicator on this node accepts connections.
    pub is_running: bool,
    /// Whether that replicator has a journal outside the store.
    pub is_independent: bool,
    /// The port on which the node accepts peers.
    pub peer_port: Option<u16>,
    /// What an operator must fix, by subject.
    pub problems: BTreeMap<String, String>,
}

/// The state that a node publishes to the other nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeState {
    pub release: String,
    /// The newest version of the node protocol that the node speaks. A node on 0.4.0 sends orders only if this is at least 2.
    pub protocol: u32,
    pub started_millis: u64,
    pub role: NodeRole,
    /// The directories in the node's first pool.
    pub directories: Vec<Directory>,
    /// The directories in each pool that was added to the node.
    pub added_directories: BTreeMap<PoolId, Vec<Directory>>,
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
    /// The voting drives in the node's first pool.
    pub voting_drives: usize,
    /// The voting drives in each set of that pool. A release that knows only one set leaves it empty.
    pub voting_by_set: Vec<usize>,
    /// The voting drives in each set of each pool that was added to the node.
    pub added_voting: BTreeMap<PoolId, Vec<usize>>,
    /// The pools in the node's configuration. A release that knows only one pool leaves it empty.
    pub pools: Vec<PoolId>,
    /// Whether the node's drives have been in sync at some time since it started.
    pub has_caught_up: bool,
    pub primacy: Option<Primacy>,
    /// The master keys that the node has loaded, each as `name:fingerprint`.
    pub master_keys: Vec<String>,
    pub accounts_digest: String,
    pub raft_problem: Option<String>,
    /// Why the node cannot format its directories for a new pool.
    pub format_problem: Option<String>,
    pub takeover_problem: Option<String>,
    pub resolver_problem: Option<String>,
    pub zone: Option<String>,
    /// The nodes to which the link is slow or loses packets.
    pub bad_links: BTreeSet<usize>,
    /// Whether the node has recently given up the primary role because of its links.
    pub has_yielded: bool,
    /// The nodes that started while an upload that is still running here had already begun.
    pub missed_by_uploads: BTreeSet<usize>,
    /// The state of the node's replicator, or `None` if the node cannot run one.
    pub replicator: Option<ReplicatorState>,
}

impl NodeState {
    /// Returns the node's voting drives in one of its sets.
    pub fn voting_in(&self, set: NodeSet) -> usize {
        if set.id.pool == pool_of(set.first_node) {
            return self.voting_by_set.get(set.index_on_node).copied().unwrap_or(self.voting_drives);
        }
        self.added_voting.get(&set.id.pool).and_then(|sets| sets.get(set.index_on_node)).copied().unwrap_or_default()
    }

    /// Returns the directories in one pool. `node` is the ID of the node whose state this is.
    pub fn directories_in(&self, node: usize, pool: PoolId) -> &[Directory] {
        if pool == pool_of(node) {
            return &self.directories;
        }
        self.added_directories.get(&pool).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the directory for one slot of a set, if the node has surveyed it.
    pub fn directory(&self, node: usize, set: NodeSet, slot: usize) -> Option<&Directory> {
        let index = set.index_on_node * set.layout.drives_per_node + slot - set.slots_of(node).start;
        self.directories_in(node, set.id.pool).get(index)
    }

    /// Adds what `map` says to the map that the node publishes.
    pub fn learn(&mut self, map: &ClusterMap) {
        self.group = self.group.take().map(|group| Group { map: group.map.later(map.clone()), ..group });
    }
}

/// The last known state of one node, as another node sees it.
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

impl Peer {
    pub fn silent() -> Peer {
        Peer::Down("it has not answered yet".into())
    }
}

/// All nodes, as one of them sees them.
#[derive(Clone, Debug)]
pub struct Nodes {
    pub topology: Arc<Topology>,
    pub own: usize,
    /// By node ID. This node is always up.
    pub peers: BTreeMap<usize, Peer>,
}

impl Nodes {
    /// Returns the state of a node that is up.
    pub fn state(&self, node: usize) -> Option<&Arc<NodeState>> {
        match self.peers.get(&node)? {
            Peer::Up { state, .. } => Some(state),
            Peer::Down(_) | Peer::Refused(_) => None,
        }
    }

    pub fn own(&self) -> &Arc<NodeState> {
        self.state(self.own).expect("a node is always up in its own view")
    }

    /// Iterates over the nodes that are up, including this one.
    pub fn up(&self) -> impl Iterator<Item = (usize, &NodeState)> {
        self.peers.keys().filter_map(|&node| Some((node, &**self.state(node)?)))
    }

    /// Iterates over the nodes of the attached pools that are up. Nodes that join or leave must not outvote them.
    pub fn serving(&self) -> impl Iterator<Item = (usize, &NodeState)> {
        let stages = self.stages();
        self.up().filter(move |(node, _)| stages.of_node(&self.topology, *node) == Some(PoolStage::Attached))
    }

    /// Returns the earliest stage among the pools on a node.
    pub fn stage_of(&self, node: usize) -> Option<PoolStage> {
        self.stages().of_node(&self.topology, node)
    }

    /// Returns the sets of the attached pools in which a node has drives.
    pub fn attached_sets_of(&self, node: usize) -> Vec<NodeSet> {
        let stages = self.stages();
        self.topology.sets_of(node).filter(|set| stages.of(set.id.pool) == Some(PoolStage::Attached)).collect()
    }

    /// Returns a node's voting drives in the attached pools.
    pub fn voting_on(&self, node: usize) -> usize {
        let voting = |set| self.state(node).map_or(0, |state| state.voting_in(set));
        self.attached_sets_of(node).into_iter().map(voting).sum()
    }

    fn groups(&self) -> impl Iterator<Item = &Group> {
        self.up().filter_map(|(_, state)| state.group.as_ref()).filter(|group| Some(group.store) == self.own().store)
    }

    fn latest_group_id(&self) -> Option<GroupId> {
        self.groups().flat_map(|group| [Some(group.id), group.map.successor]).flatten().max()
    }

    /// Returns the latest stage that any node knows of each pool.
    pub fn stages(&self) -> PoolStages {
        let mut stages = PoolStages::default();
        self.groups().for_each(|group| stages.merge(&group.map.pools));
        stages
    }

    /// Returns the sets of the attached pools, unless this node cannot know where all of them are.
    pub fn attached_sets(&self) -> Result<Vec<NodeSet>, pools::Unconfigured> {
        self.stages().attached_sets(&self.topology)
    }

    /// Returns the pool that holds the elections, if it is configured.
    pub fn electing_pool(&self) -> Option<&NodePool> {
        self.topology.pool(self.latest_group_id().map_or(FIRST_POOL, |group| group.pool))
    }

    /// Returns the nodes that elect the primary.
    pub fn voters(&self) -> std::ops::Range<usize> {
        self.electing_pool().map(NodePool::voters).unwrap_or_default()
    }

    /// Whether a majority of the voting positions is up and satisfies `counts`.
    pub fn has_majority(&self, counts: impl Fn(&NodeState) -> bool) -> bool {
        self.electing_pool().is_some_and(|pool| self.has_majority_in(pool, |_, state| counts(state)))
    }

    /// Whether a majority of a pool's voting positions is up and satisfies `counts`.
    pub fn has_majority_in(&self, pool: &NodePool, counts: impl Fn(usize, &NodeState) -> bool) -> bool {
        let counted = pool.voters().filter(|node| self.state(*node).is_some_and(|state| counts(*node, state)));
        counted.count() * 2 > pool.voters().len()
    }

    /// Returns the node that claims the latest term.
    pub fn primary(&self) -> Option<(usize, &Primacy)> {
        self.up()
            .filter_map(|(node, state)| Some((node, state.primacy.as_ref()?)))
            .max_by_key(|(_, primacy)| primacy.term)
    }

    /// Returns the latest group of this node's store, with the latest map that any node knows.
    pub fn latest_group(&self) -> Option<Group> {
        let map = self.groups().map(|group| group.map.clone()).reduce(ClusterMap::later)?;
        Some(Group { store: self.own().store?, id: self.latest_group_id()?, map })
    }

    pub fn voting_drives(&self, set: NodeSet) -> usize {
        set.nodes().filter_map(|node| self.state(node)).map(|state| state.voting_in(set)).sum()
    }

    /// Returns the drives of a node in one of its sets that take writes, in its own view and in that of the primary.
    pub fn writable_in(&self, node: usize, set: NodeSet) -> usize {
        let primacy = self.primary().map(|(_, primacy)| primacy);
        let is_writable = |slot: &usize| primacy.is_none_or(|it| !it.unwritable.contains_key(&set.drive_number(*slot)));
        self.state(node).map_or(0, |state| state.voting_in(set).min(set.slots_of(node).filter(is_writable).count()))
    }

    /// Whether all pools on a node have left the store. The nodes of a drained pool take requests until the operator removes it.
    pub fn is_removed(&self, node: usize) -> bool {
        let has_drained_pool =
            |primacy: &Primacy| self.topology.pools_on(node).any(|pool| primacy.drained.contains(&pool.id));
        let is_drained = self.primary().is_some_and(|(_, primacy)| has_drained_pool(primacy));
        self.stage_of(node) == Some(PoolStage::Removed) && !(is_drained && self.state(node).is_some())
    }

    /// Whether every attached set has enough voting drives to decode its objects.
    pub fn has_readable_sets(&self) -> bool {
        self.attached_sets().is_ok_and(|sets| sets.iter().all(|set| self.voting_drives(*set) >= set.layout.quorum().k))
    }

    /// Whether this node's clock and configuration allow it to be the primary.
    pub fn is_fit(&self) -> bool {
        self.clock_error(self.own).is_none() && self.attached_sets().is_ok()
    }

    /// Returns by how many seconds a node's clock is ahead of the median, if it disagrees with at least half of the nodes.
    pub fn clock_error(&self, node: usize) -> Option<i64> {
        let ahead = |peer: &Peer| match peer {
            Peer::Up { clock_ahead_seconds, .. } => Some(*clock_ahead_seconds),
            Peer::Down(_) | Peer::Refused(_) => None,
        };
        let own = ahead(&self.peers[&node])?;
        let differences =
            self.serving().filter_map(|(other, _)| ahead(&self.peers[&other])).map(|other| own.saturating_sub(other));
        let mut large: Vec<i64> =
            differences.filter(|seconds| seconds.unsigned_abs() > SKEW_MAX_MILLIS / 1000).collect();
        large.sort_unstable();
        large.get(large.len() / 2).copied().filter(|_| large.len() * 2 >= self.serving().count())
    }

    /// Whether this node lacks a master key that most nodes have, so that it could not decrypt their objects.
    pub fn lacks_usual_key(&self) -> bool {
        let holders = |key: &String| self.serving().filter(|(_, state)| state.master_keys.contains(key)).count();
        self.missing_keys(self.own()).into_iter().any(|key| holders(key) * 2 > self.serving().count())
    }

    /// Returns the master keys that some node has, but not the one in `state`.
    pub fn missing_keys(&self, state: &NodeState) -> BTreeSet<&String> {
        let in_use = self.serving().flat_map(|(_, other)| &other.master_keys);
        in_use.filter(|key| !state.master_keys.contains(key)).collect()
    }

    /// Returns the node that should be the next primary. During a rollout, the one that started last is already updated.
    pub fn successor(&self) -> Option<usize> {
        let candidates =
            self.up().filter(|(node, state)| *node != self.own && state.is_candidate && !state.is_stopping);
        let candidates = candidates.filter(|(node, _)| pool_of(*node) == pool_of(self.own));
        let rank = |(node, state): &(usize, &NodeState)| {
            let has_good_links = !links::has_bad_link(self, *node);
            (has_good_links, Reverse(state.unreachable.len()), state.has_caught_up, state.started_millis)
        };
        candidates.max_by_key(rank).map(|(node, _)| node)
    }
}

/// Returns the entry of a master key in [`NodeState::master_keys`].
pub fn key_id(name: &str, fingerprint: &str) -> String {
    format!("{name}:{fingerprint}")
}
