//! Decides when a pool on several nodes is formatted, attached and released. Pure.
//!
//! The engine's pool map says which pools hold data, but it is on the drives. The stages here are part of the cluster map,
//! and say which drives a primary must take over before it can read anything.
use crate::layout::{FIRST_POOL, pool_of};
use crate::state::{NodeState, Nodes};
use crate::{NodePool, NodeSet, Topology};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::quorum::SetQuorum;
use storage_object::pools::{PoolId, PoolState};

/// What the nodes of a pool do for the store. A pool without a stage is new, and has never held data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolStage {
    /// Every primary takes its drives over. They are never formatted again.
    Attached,
    /// Its drives are no longer used, but no node of another pool has been elected since.
    Leaving,
    /// Nothing depends on its nodes.
    Removed,
}

/// The stage of each pool. Pool 1 is attached unless it is listed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PoolStages(BTreeMap<PoolId, PoolStage>);

/// An attached pool that a node's configuration lacks.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the store still uses pool {0}, but the node's configuration lacks it; add the pool and restart the node")]
pub struct Unconfigured(pub PoolId);

impl PoolStages {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn of(&self, pool: PoolId) -> Option<PoolStage> {
        self.0.get(&pool).copied().or((pool == FIRST_POOL).then_some(PoolStage::Attached))
    }

    /// Returns the earliest stage among the pools on a node: it serves the store until the last of them has left.
    pub fn of_node(&self, topology: &Topology, node: usize) -> Option<PoolStage> {
        let pools = topology.pools_on(node).map(|pool| pool.id).chain([pool_of(node)]);
        pools.filter_map(|pool| self.of(pool)).min()
    }

    /// Returns the pools that are in `stage`, in order.
    pub fn all_in(&self, stage: PoolStage) -> Vec<PoolId> {
        let added = self.0.keys().copied().filter(|pool| *pool != FIRST_POOL);
        [FIRST_POOL].into_iter().chain(added).filter(|pool| self.of(*pool) == Some(stage)).collect()
    }

    /// Moves a pool to `stage`, unless it is already further.
    pub fn advance(&mut self, pool: PoolId, stage: PoolStage) {
        if self.of(pool) < Some(stage) {
            self.0.insert(pool, stage);
        }
    }

    pub fn merge(&mut self, other: &PoolStages) {
        other.0.iter().for_each(|(pool, stage)| self.advance(*pool, *stage));
    }

    /// Returns the sets of the attached pools, in order.
    pub fn attached_sets(&self, topology: &Topology) -> Result<Vec<NodeSet>, Unconfigured> {
        let mut sets = Vec::new();
        for pool in self.all_in(PoolStage::Attached) {
            let configured = topology.pool(pool).filter(|pool| pool.has_drives());
            sets.extend(topology.sets_in(configured.ok_or(Unconfigured(pool))?));
        }
        Ok(sets)
    }
}

/// Why a new pool is not formatted yet. Each variant has the names of the nodes concerned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("these nodes must be restarted with the pool in their configuration: {0}")]
    Unaware(String),
    #[error("these nodes are down or refused: {0}")]
    Down(String),
    #[error("these nodes have an unusable drive directory or a wrong clock: {0}")]
    Unfit(String),
    #[error("these nodes are not connected to all others yet: {0}")]
    Disconnected(String),
    #[error("these nodes are not part of the store, so it cannot use further drives of theirs: {0}")]
    Outside(String),
}

/// Checks that every node could serve the store with this new pool in it.
pub fn check_new(nodes: &Nodes, pool: &NodePool) -> Result<(), Obstacle> {
    let needed = [nodes.stages().all_in(PoolStage::Attached), vec![pool.id]].concat();
    let (topology, own_nodes) = (&nodes.topology, nodes.topology.nodes_of(pool));
    let all: BTreeSet<usize> =
        needed.iter().filter_map(|id| topology.pool(*id)).flat_map(|pool| topology.nodes_of(pool)).collect();
    let check = |obstacle: fn(String) -> Obstacle, applies: &dyn Fn(usize) -> bool| {
        let names: Vec<&str> =
            all.iter().filter(|node| applies(**node)).map(|node| nodes.topology.member(*node).name.as_str()).collect();
        if names.is_empty() { Ok(()) } else { Err(obstacle(names.join(", "))) }
    };
    let is = |node, test: &dyn Fn(&NodeState) -> bool| nodes.state(node).is_some_and(|state| test(state));
    let has_bad_directory = |node, state: &NodeState| {
        let is_foreign = |store| nodes.own().store.is_some_and(|own| own != store);
        state
            .directories_in(node, pool.id)
            .iter()
            .any(|directory| directory.problem.is_some() || directory.store.is_some_and(is_foreign))
    };
    let is_disconnected =
        |state: &NodeState| state.group.is_none() || state.unreachable.iter().any(|other| all.contains(other));
    let is_on_existing_nodes = topology.host_pool(pool).id != pool.id;
    check(Obstacle::Outside, &|node| {
        is_on_existing_nodes && own_nodes.contains(&node) && nodes.stage_of(node) != Some(PoolStage::Attached)
    })?;
    check(Obstacle::Unaware, &|node| is(node, &|state| needed.iter().any(|id| !state.pools.contains(id))))?;
    check(Obstacle::Down, &|node| !is(node, &|state| !state.is_stopping))?;
    check(Obstacle::Unfit, &|node| {
        own_nodes.contains(&node)
            && (is(node, &|state| has_bad_directory(node, state)) || nodes.clock_error(node).is_some())
    })?;
    check(Obstacle::Disconnected, &|node| is(node, &is_disconnected))
}

/// Whether all drives of a new pool are formatted and online.
pub fn is_formatted(nodes: &Nodes, pool: &NodePool) -> bool {
    nodes.topology.sets_in(pool).all(|set| nodes.voting_drives(set) >= set.layout.drives())
}

/// Whether nothing keeps the primary from attaching a new pool at any moment.
pub fn is_being_attached(nodes: &Nodes, pool: &NodePool) -> bool {
    check_new(nodes, pool).is_ok() && nodes.up().all(|(_, state)| state.format_problem.is_none())
}

/// The primary's next actions on pools.
#[derive(Default)]
pub struct Plan {
    /// The new pools whose nodes may format their directories.
    pub format: Vec<PoolId>,
    /// A change that needs a new term.
    pub change: Option<(PoolId, PoolStage)>,
}

/// Compares the configured pools with the `stages` of the current term, and with the engine's `stored` map.
pub fn plan(nodes: &Nodes, stages: &PoolStages, stored: &BTreeMap<PoolId, PoolState>) -> Plan {
    let mut plan = Plan::default();
    for pool in nodes.topology.pools_with_drives() {
        let stage = match (stages.of(pool.id), stored.get(&pool.id)) {
            (None | Some(PoolStage::Attached), Some(PoolState::Drained | PoolState::Removed)) => {
                let mut remaining = stages.clone();
                remaining.advance(pool.id, PoolStage::Leaving);
                let do_voters_leave = remaining.of_node(&nodes.topology, nodes.own) != Some(PoolStage::Attached);
                if do_voters_leave && next_electing_pool(nodes).is_none() {
                    continue;
                }
                PoolStage::Leaving
            }
            // A recovery has lost the pool's stage. Its empty directories are lost drives, and must not be formatted.
            (None, Some(state)) if state.holds_data() => PoolStage::Attached,
            (None, None) if check_new(nodes, pool).is_ok() => {
                if !is_formatted(nodes, pool) {
                    plan.format.push(pool.id);
                    continue;
                }
                PoolStage::Attached
            }
            _ => continue,
        };
        plan.change.get_or_insert((pool.id, stage));
    }
    plan
}

/// Returns the pool to which this node's pool can hand the elections now. The newest is likely to stay longest.
pub fn next_electing_pool(nodes: &Nodes) -> Option<PoolId> {
    let attached = nodes.stages().all_in(PoolStage::Attached);
    let hosts = attached.iter().filter_map(|id| nodes.topology.pool(*id)).map(|pool| nodes.topology.host_pool(pool));
    let others = hosts.filter(|pool| !pool.nodes().contains(&nodes.own));
    let can_vote = |_, state: &NodeState| state.group.is_some() && !state.is_stopping;
    others.filter(|pool| nodes.has_majority_in(pool, can_vote)).map(|pool| pool.id).max()
}

/// Whether the nodes of a pool may format their empty directories. Only a primary knows that a pool has never held data.
pub fn may_format(nodes: &Nodes, pool: PoolId) -> bool {
    nodes.stages().of(pool).is_none() && nodes.primary().is_some_and(|(_, primacy)| primacy.formatting.contains(&pool))
}

/// Says why these pools cannot be abandoned by this node, if they cannot.
pub fn abandon_obstacle(nodes: &Nodes, lost: &[PoolId]) -> Option<String> {
    let stages = nodes.stages();
    let has = |pool: PoolId, needed: fn(SetQuorum) -> usize| {
        let is_enough = |set: NodeSet| nodes.voting_drives(set) >= needed(set.layout.quorum());
        nodes.topology.pool(pool).is_some_and(|pool| nodes.topology.sets_in(pool).all(is_enough))
    };
    let (given_up, kept): (Vec<_>, Vec<_>) =
        stages.all_in(PoolStage::Attached).into_iter().partition(|id| lost.contains(id));
    let own = nodes.topology.pool_with(nodes.own);
    let is_only_cut_off = |(node, _): &(usize, _)| {
        let is_seen = |pool: PoolId| {
            nodes.up().any(|(_, other)| other.pools.contains(&pool) && !other.unreachable.contains(node))
        };
        nodes.state(*node).is_none()
            && nodes.topology.pools_on(*node).any(|pool| given_up.contains(&pool.id) && is_seen(pool.id))
    };
    let has_kept_pool = nodes.topology.pools_on(nodes.own).any(|pool| kept.contains(&pool.id));
    Some(if nodes.own().group.is_none() {
        "this node has not found its store yet".into()
    } else if let Some(id) = lost.iter().find(|id| stages.of(**id).is_none()) {
        format!("the store has never used a pool {id}")
    } else if let Some(id) = given_up.iter().find(|id| has(**id, |quorum| quorum.k)) {
        format!("pool {id} has enough drives to be read; replace its lost nodes and drives, or drain it")
    } else if let Some((_, member)) = nodes.topology.members().find(is_only_cut_off) {
        format!("other nodes still reach {}; check the network of this node", member.name)
    } else if nodes.serving().any(|(_, state)| state.release != nodes.own().release) {
        "the nodes run different releases; finish the upgrade first".into()
    } else if kept.is_empty() {
        "no other pool holds data, so nothing would be left".into()
    } else if let Some(id) = kept.iter().find(|id| !has(**id, |quorum| quorum.write())) {
        format!("pool {id} has too few drives online; bring them back, or name that pool too if it is lost")
    } else if !has_kept_pool || !own.voters().contains(&nodes.own) {
        "run the command on one of the first five nodes of a remaining pool".into()
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::PoolCommand;
    use crate::state::{ClusterMap, Group, GroupId, Peer, Stage};
    use crate::{Member, PoolSettings};
    use uuid::Uuid;

    /// Returns the first node's view of two pools of four nodes, of which pool 2 is down. `change` edits the last node of pool 1.
    fn without_second_pool(change: impl Fn(&mut NodeState)) -> Nodes {
        let members = |names: [&str; 4]| names.map(|name| Member { name: name.into(), address: format!("{name}:1") });
        let second =
            PoolSettings { id: 2, members: members(["e", "f", "g", "h"]).to_vec(), drives_per_node: 1, parity: None };
        let topology = Topology::new(&members(["a", "b", "c", "d"]), 1, None, &[second]).unwrap();
        let lost = topology.pool(2).unwrap().nodes();
        let mut map = ClusterMap::new(Stage::Running);
        map.pools.advance(2, PoolStage::Attached);
        let store = Uuid::from_u128(1);
        let id = GroupId { generation: 0, id: Uuid::from_u128(2), pool: FIRST_POOL };
        let healthy = NodeState {
            release: "1.0.0".into(),
            store: Some(store),
            group: Some(Group { store, id, map }),
            unreachable: lost.clone().collect(),
            voting_drives: 1,
            pools: vec![FIRST_POOL, 2],
            ..NodeState::default()
        };
        let mut last = healthy.clone();
        change(&mut last);
        let states = [healthy.clone(), healthy.clone(), healthy, last];
        let up = states.map(|state| Peer::Up { state: state.into(), clock_ahead_seconds: 0 });
        let peers = up.into_iter().enumerate().chain(lost.map(|node| (node, Peer::silent()))).collect();
        Nodes { topology: topology.into(), own: 0, peers }
    }

    #[test]
    fn golden_messages_about_added_drives_keep_their_meaning() {
        let member = Member { name: "a".into(), address: "a:1".into() };
        let pool = PoolSettings { id: 2, members: vec![member], drives_per_node: 1, parity: None };
        let command = r#"{"add_drives":{"pool":{"id":2,"members":[{"name":"a","address":"a:1"}],"drives_per_node":1},
            "directories":["/new"],"is_confirmed":true}}"#;
        let expected = PoolCommand::AddDrives { pool, directories: vec!["/new".into()], is_confirmed: true };
        assert_eq!(serde_json::from_str::<PoolCommand>(command).unwrap(), expected);

        let state = r#"{"added_directories":{"2":[{"path":"/new"}]},"added_voting":{"2":[1]},"format_problem":"why"}"#;
        let state: NodeState = serde_json::from_str(state).unwrap();
        assert_eq!((state.directories_in(0, 2)[0].path.as_str(), state.added_voting[&2][0]), ("/new", 1));
        assert_eq!(state.format_problem.as_deref(), Some("why"));
    }

    #[test]
    fn the_golden_state_of_a_node_announces_that_it_takes_orders() {
        let state = NodeState { protocol: crate::PROTOCOLS.newest, ..NodeState::default() };
        assert_eq!(serde_json::to_value(state).unwrap()["protocol"], 2);
    }

    #[test]
    fn a_pool_is_not_abandoned_by_a_node_that_is_only_cut_off_from_it() {
        assert_eq!(abandon_obstacle(&without_second_pool(|_| {}), &[2]), None);
        let nodes = without_second_pool(|state| state.unreachable.truncate(3));
        let obstacle = abandon_obstacle(&nodes, &[2]);
        assert_eq!(obstacle.as_deref(), Some("other nodes still reach h; check the network of this node"));
    }

    #[test]
    fn a_pool_is_not_abandoned_while_the_nodes_run_different_releases() {
        let nodes = without_second_pool(|state| state.release = "1.1.0".into());
        let obstacle = abandon_obstacle(&nodes, &[2]);
        assert_eq!(obstacle.as_deref(), Some("the nodes run different releases; finish the upgrade first"));
    }
}
