//! Describes the nodes for operators, and decides whether this one is ready for requests. Pure.
mod zones;

pub use zones::locations;

use crate::state::pools::{self, PoolStage, Unconfigured};
use crate::state::{NodeState, Nodes, Peer, Stage, founding, links};
use crate::{Member, NodePool, NodeSet};
use std::collections::BTreeSet;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_object::cluster::{ClusterReport, NodeReport, NodeRole};
use storage_object::pools::PoolId;
use uuid::Uuid;

/// Why a node should not get requests, and no other node should be stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("stopping")]
    Stopping,
    #[error("waiting for the replicator to check for data loss")]
    Unchecked,
    #[error("waiting for this node's drives to catch up, and for the uploads that began without them")]
    CatchingUp,
    #[error("a drive of this node has failed, is full or is being rebuilt, so stopping another node would stop writes")]
    DriveMissing,
    #[error("waiting for the other nodes")]
    NoPrimary,
    #[error("waiting for this node's pool to be attached; see `isthmus storage nodes`")]
    PoolNotAttached,
    #[error("this node's pool has been removed from the store")]
    PoolRemoved,
    #[error("this node's configuration lacks a pool that the store still uses")]
    PoolUnconfigured,
}

pub fn readiness(nodes: &Nodes) -> Result<(), NotReady> {
    let own = nodes.own();
    // After a restart of all nodes, waiting would protect nothing and would keep the store unavailable.
    let has_caught_up = own.has_caught_up || nodes.serving().all(|(_, state)| !state.has_caught_up);
    let is_cut_off = nodes.up().any(|(_, state)| state.role == NodeRole::Follower);
    let can_read = nodes.has_readable_sets() && nodes.clock_error(nodes.own).is_none();
    let drives = if uses_up_redundancy(nodes) { Err(NotReady::DriveMissing) } else { Ok(()) };
    let stage = nodes.stage_of(nodes.own);
    match nodes.primary() {
        _ if own.is_stopping => Err(NotReady::Stopping),
        None if own.store.is_none() => Err(NotReady::NoPrimary),
        _ if stage.is_none() => Err(NotReady::PoolNotAttached),
        _ if nodes.is_removed(nodes.own) => Err(NotReady::PoolRemoved),
        _ if nodes.attached_sets().is_err() => Err(NotReady::PoolUnconfigured),
        Some((_, primacy)) if primacy.is_unchecked => Err(NotReady::Unchecked),
        Some(_) if !nodes.has_readable_sets() => Err(NotReady::NoPrimary),
        Some(_) if stage == Some(PoolStage::Removed) => Ok(()),
        Some(_) if !has_caught_up => Err(NotReady::CatchingUp),
        Some(_) => drives,
        // Requests wait for the end of an election.
        None if own.role != NodeRole::ReadOnly && own.has_caught_up => drives,
        None if own.role == NodeRole::ReadOnly && can_read && !is_cut_off && has_served(nodes) => Ok(()),
        None => Err(NotReady::NoPrimary),
    }
}

/// Whether this node must count as the one that may be down, which keeps a PodDisruptionBudget from evicting another.
/// It stays ready if no intact node is left to take the requests.
fn uses_up_redundancy(nodes: &Nodes) -> bool {
    let lacks_drive = |node, set: NodeSet| nodes.writable_in(node, set) < set.layout.drives_per_node;
    let is_intact = |node| !nodes.attached_sets_of(node).into_iter().any(|set| lacks_drive(node, set));
    let is_short = |set: NodeSet| {
        let writable: usize = set.nodes().map(|node| nodes.writable_in(node, set)).sum();
        lacks_drive(nodes.own, set) && writable < set.layout.quorum().write() + set.layout.drives_per_node
    };
    nodes.attached_sets_of(nodes.own).into_iter().any(is_short)
        && nodes.serving().any(|(node, state)| is_intact(node) && state.has_caught_up && !state.is_stopping)
}

/// Whether the store has ever had a primary.
pub fn has_served(nodes: &Nodes) -> bool {
    nodes.up().any(|(_, state)| state.fenced_term > 0)
}

pub fn describe(nodes: &Nodes) -> ClusterReport {
    let topology = &nodes.topology;
    let node = |(node, member): (usize, &Member)| {
        let Member { name, address } = member.clone();
        let (role, problems) = match &nodes.peers[&node] {
            _ if nodes.is_removed(node) => (NodeRole::Removed, Vec::new()),
            Peer::Up { state, .. } => (state.role, node_problems(nodes, node, state)),
            Peer::Down(why) => (NodeRole::Down, vec![why.clone()]),
            Peer::Refused(why) => (NodeRole::Refused, vec![why.clone()]),
        };
        let release = nodes.state(node).map(|state| state.release.clone());
        let pools = current_pools(nodes, node);
        let drives = topology.drives_of(node).filter(|(set, _)| pools.contains(&set.id.pool));
        let slots = drives.map(|(set, slot)| set.drive_number(slot) as u32).collect();
        let pool = pools.first().copied().filter(|_| topology.has_added_pools());
        let started_millis = nodes.state(node).map(|state| state.started_millis);
        NodeReport { name, address, pool, role, release, started_millis, slots, problems }
    };
    let mut problems = Vec::from_iter(nodes.primary().is_none().then(|| why_no_primary(nodes)));
    if nodes.latest_group().is_some_and(|group| group.map.stage == Stage::Converting) {
        problems.push(
            "the conversion ends once every drive is in sync; until then, losing a node may lose recent writes".into(),
        );
    }
    if nodes.own().group.is_some() {
        problems.extend(topology.pools_with_drives().filter_map(|pool| pool_problem(nodes, pool)));
    }
    let reporter = topology.member(nodes.own).name.clone();
    let primary = nodes.primary().map(|(node, _)| topology.member(node).name.clone());
    let term = nodes.up().map(|(_, state)| state.fenced_term).max().unwrap_or_default();
    ClusterReport { reporter, primary, term, nodes: topology.members().map(node).collect(), problems }
}

/// Returns the pools by which a node is described. A pool that has left no longer counts on a node that stays.
fn current_pools(nodes: &Nodes, node: usize) -> Vec<PoolId> {
    let (stages, stays) = (nodes.stages(), nodes.stage_of(node) == Some(PoolStage::Attached));
    let pools = nodes.topology.pools_on(node).map(|pool| pool.id);
    pools.filter(|pool| !stays || stages.of(*pool) != Some(PoolStage::Removed)).collect()
}

/// Says what a pool that joins or leaves is waiting for.
fn pool_problem(nodes: &Nodes, pool: &NodePool) -> Option<String> {
    let id = pool.id;
    match nodes.stages().of(id) {
        None => Some(match pools::check_new(nodes, pool) {
            Err(obstacle) => format!("pool {id} is not attached yet: {obstacle}"),
            Ok(()) if pools::is_formatted(nodes, pool) => {
                format!("pool {id} is not attached yet: its drives are ready, and running uploads may finish first")
            }
            Ok(()) => format!("pool {id} is not attached yet: it waits for the primary to set up its drives"),
        }),
        Some(PoolStage::Leaving) => Some(format!("pool {id} is handing the elections over; keep its nodes running")),
        Some(PoolStage::Attached) if nodes.primary().is_some() && !is_readable(nodes, pool) => {
            Some(format!("pool {id} has too few drives online, so no object can be read{}", if_pool_is_lost(nodes)))
        }
        Some(PoolStage::Attached | PoolStage::Removed) => None,
    }
}

fn is_readable(nodes: &Nodes, pool: &NodePool) -> bool {
    nodes.topology.sets_in(pool).all(|set| nodes.voting_drives(set) >= set.layout.quorum().k)
}

/// Returns the advice to append to a message, if some pools can be read and others cannot.
pub fn if_pool_is_lost(nodes: &Nodes) -> String {
    let attached = nodes.stages().all_in(PoolStage::Attached);
    let pools = || attached.iter().filter_map(|id| nodes.topology.pool(*id));
    let lost = pools().find(|pool| !is_readable(nodes, pool)).filter(|_| pools().any(|pool| is_readable(nodes, pool)));
    let advice =
        |pool: &NodePool| format!("; if pool {0} is permanently lost, run `isthmus storage pool abandon {0}`", pool.id);
    lost.map(advice).unwrap_or_default()
}

/// Describes the drives of a node on which the primary cannot write.
fn unwritable_drives(nodes: &Nodes, node: usize, state: &NodeState) -> Vec<String> {
    let Some((_, primacy)) = nodes.primary() else { return Vec::new() };
    let describe = |(set, slot): (NodeSet, usize)| {
        let (drive, at) = (set.drive_number(slot), state.directory(node, set, slot)?);
        Some(format!("drive {drive} ({}) {}", at.path, primacy.unwritable.get(&drive)?))
    };
    nodes.topology.drives_of(node).filter_map(describe).collect()
}

fn node_problems(nodes: &Nodes, node: usize, state: &NodeState) -> Vec<String> {
    let mut problems = Vec::from_iter(state.raft_problem.iter().chain(&state.format_problem).cloned());
    let attached = nodes.stages().all_in(PoolStage::Attached);
    if nodes.own().group.is_some() && !state.pools.is_empty() {
        let lacking = attached.iter().filter(|pool| !state.pools.contains(pool));
        problems.extend(lacking.map(|pool| Unconfigured(*pool).to_string()));
    }
    let expected = nodes.own().store.or_else(|| founding::usual_store(nodes));
    let has_several = founding::first_group(nodes) == Err(founding::Obstacle::SeveralStores);
    for directory in current_pools(nodes, node).into_iter().flat_map(|pool| state.directories_in(node, pool)) {
        match directory.store.filter(|store| has_several && Some(*store) != expected) {
            Some(store) if expected.is_some_and(|own| is_in_other_set(nodes, node, own, store)) => problems
                .push(format!("{} belongs to another erasure set of this store, and is not used", directory.path)),
            Some(store) => {
                problems.push(format!("{} belongs to another store, {store}, and is not used", directory.path))
            }
            None => problems.extend(directory.problem.clone()),
        }
    }
    let voting = nodes.voting_on(node);
    let all: usize = nodes.attached_sets_of(node).iter().map(|set| set.layout.drives_per_node).sum();
    if voting < all && problems.is_empty() && has_served(nodes) {
        problems.push(format!("drives offline or being rebuilt: {} of {all}", all - voting));
    }
    if voting == all {
        problems.extend(unwritable_drives(nodes, node, state));
    }
    if links::has_bad_link(nodes, node) {
        problems.push("its network link is slow or loses packets".into());
    }
    problems.extend(state.resolver_problem.clone());
    problems.extend(state.replicator.iter().flat_map(|replicator| replicator.problems.values().cloned()));
    if let Some(seconds) = nodes.clock_error(node) {
        let (seconds, direction) = (seconds.unsigned_abs(), if seconds > 0 { "ahead of" } else { "behind" });
        problems.push(format!("its clock is {seconds} s {direction} the other nodes, so it cannot be the primary"));
    }
    let primary = nodes.primary().and_then(|(primary, _)| nodes.state(primary));
    if primary.is_some_and(|primary| primary.accounts_digest != state.accounts_digest) {
        problems.push("its configured users, keys or policies differ from those of the primary".into());
    }
    let lacking = nodes.missing_keys(state).into_iter().filter_map(|key| Some(key.rsplit_once(':')?.0));
    for name in lacking.collect::<BTreeSet<_>>() {
        problems.push(format!("its master key {name} is missing, or differs from that of another node"));
    }
    let is_needed = |other| nodes.state(other).is_some() && nodes.stage_of(other) != Some(PoolStage::Removed);
    for other in state.unreachable.iter().filter(|other| is_needed(**other)) {
        problems.push(format!("it cannot connect to {}", nodes.topology.member(*other).name));
    }
    problems
}

/// Whether a drive on `node` that seems to be of the store `found` is one of the store `own`, but in the wrong directory.
fn is_in_other_set(nodes: &Nodes, node: usize, own: Uuid, found: Uuid) -> bool {
    let is_own = |on_disk| nodes.topology.sets().any(|set| set.id.store_id(own) == on_disk);
    nodes.topology.sets_of(node).any(|set| is_own(set.id.store_id(found)))
}

/// Says why the drives of the nodes that are up cannot rebuild the store, if that is so.
pub fn too_few_drives(nodes: &Nodes) -> Option<String> {
    let sets = nodes.attached_sets().ok()?;
    let mut drives = sets.into_iter().map(|set| (nodes.voting_drives(set), set.layout.quorum().k));
    let (found, needed) = drives.find(|(found, needed)| found < needed)?;
    Some(format!("only {found} of the {needed} drives needed to rebuild the data are left"))
}

/// Describes the clocks if they keep every voter that is up from being elected. Two nodes that disagree cannot tell which of them
/// is right, and a primary with a wrong clock would expire objects and end retention periods early.
fn clock_disagreement(nodes: &Nodes) -> Option<String> {
    let voters: Vec<usize> = nodes.voters().filter(|node| nodes.state(*node).is_some()).collect();
    let errors: Vec<i64> = voters.iter().map(|node| nodes.clock_error(*node)).collect::<Option<_>>()?;
    let seconds = errors.into_iter().map(i64::unsigned_abs).max()?;
    let names: Vec<&str> = voters.iter().map(|node| nodes.topology.member(*node).name.as_str()).collect();
    Some(format!(
        "the clocks of {} differ by {seconds} s, and no majority shows which is right; set them to within {} s of each other",
        names.join(", "),
        SKEW_MAX_MILLIS / 1000
    ))
}

pub fn why_no_primary(nodes: &Nodes) -> String {
    let (voters, needed) = (nodes.voters().len(), nodes.voters().len() / 2 + 1);
    let why = if nodes.own().store.is_none() {
        founding::first_group(nodes).map_or_else(|obstacle| obstacle.to_string(), |_| "it is being set up".into())
    } else if let Err(unconfigured) = nodes.attached_sets() {
        return unconfigured.to_string();
    } else if nodes.up().any(|(node, state)| node != nodes.own && state.role == NodeRole::Follower) {
        return "this node cannot reach the primary".into();
    } else if !nodes.has_majority(|_| true) {
        let pool = nodes.electing_pool().filter(|_| nodes.topology.has_added_pools());
        let of_pool = pool.map(|pool| format!(" of pool {}", pool.id)).unwrap_or_default();
        format!("an election needs {needed} of the {voters} voting nodes{of_pool}")
    } else if let Some(disagreement) = clock_disagreement(nodes) {
        disagreement
    } else if let Some(problem) = nodes.up().find_map(|(_, state)| state.takeover_problem.clone()) {
        problem
    } else if !nodes.stages().all_in(PoolStage::Leaving).is_empty() {
        "the elections are moving to another pool".into()
    } else if !nodes.has_majority(|state| state.raft_problem.is_none()) {
        let hindered = nodes.up().filter(|(node, _)| nodes.voters().contains(node));
        let hindered = hindered.filter_map(|(node, state)| {
            Some(format!("{}: {}", nodes.topology.member(node).name, state.raft_problem.as_ref()?))
        });
        format!("too few nodes can vote, so check their disks ({})", hindered.collect::<Vec<_>>().join("; "))
    } else if has_served(nodes) && !nodes.has_majority(|state| state.is_voter || state.group.is_none()) {
        match too_few_drives(nodes).filter(|_| nodes.up().count() == nodes.peers.len()) {
            Some(lack) => format!("too many nodes have lost their drives, and {lack}; bring the lost drives back"),
            None => {
                "too many nodes have lost their drives; if those cannot be brought back, run `isthmus storage recover`"
                    .into()
            }
        }
    } else {
        "an election is in progress".into()
    };
    format!("the store has no primary: {why}{}", if_pool_is_lost(nodes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Topology;

    #[test]
    fn two_nodes_whose_clocks_disagree_say_why_they_elect_no_primary() {
        let up = |clock_ahead_seconds| {
            let state = NodeState { store: Some(Uuid::nil()), ..NodeState::default() };
            Peer::Up { state: state.into(), clock_ahead_seconds }
        };
        let members = ["a", "b", "c"].map(|name| Member { name: name.into(), address: format!("{name}:1") });
        let why = |peers: [Peer; 3]| {
            let topology = Topology::new(&members, 1, None, &[]).unwrap().into();
            why_no_primary(&Nodes { topology, own: 0, peers: (0..).zip(peers).collect() })
        };

        let split = why([up(0), up(90), Peer::silent()]);
        assert!(split.contains("the clocks of a, b differ by 90 s") && split.contains("within 60 s"), "{split}");
        for electable in [[up(0), up(60), Peer::silent()], [up(0), up(90), up(0)]] {
            assert_eq!(why(electable), "the store has no primary: an election is in progress");
        }
    }

    #[test]
    fn during_an_election_only_a_node_with_a_failed_drive_is_unready() {
        let up = |voting_drives| {
            let state = NodeState {
                role: NodeRole::Waiting,
                voting_drives,
                has_caught_up: true,
                store: Some(Uuid::nil()),
                ..NodeState::default()
            };
            Peer::Up { state: state.into(), clock_ahead_seconds: 0 }
        };
        let members = ["a", "b", "c", "d"].map(|name| Member { name: name.into(), address: format!("{name}:1") });
        let topology = || Topology::new(&members, 2, None, &[]).unwrap().into();
        let seen_by = |own| Nodes { topology: topology(), own, peers: (0..).zip([1, 2, 2, 2].map(up)).collect() };
        assert_eq!(readiness(&seen_by(0)), Err(NotReady::DriveMissing));
        assert_eq!(readiness(&seen_by(1)), Ok(()));
    }
}
