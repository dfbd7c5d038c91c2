//! Describes the nodes for operators, and decides whether this one is ready for requests. Pure.
use crate::Member;
use crate::state::founding;
use crate::state::{NodeState, Nodes, Peer, Stage};
use std::collections::BTreeSet;
use storage_engine::object::cluster::{ClusterReport, NodeReport, NodeRole};

/// Why a node should not get requests, and no other node should be stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("stopping")]
    Stopping,
    #[error("waiting for the replicator to check for data loss")]
    Unchecked,
    #[error("waiting for this node's drives to catch up")]
    CatchingUp,
    #[error("a drive of this node has failed or is being rebuilt, so stopping another node would stop writes")]
    DriveMissing,
    #[error("waiting for the other nodes")]
    NoPrimary,
}

pub fn readiness(nodes: &Nodes) -> Result<(), NotReady> {
    let own = nodes.own();
    // After a restart of all nodes, waiting would protect nothing and would keep the store unavailable.
    let has_caught_up = own.has_caught_up || nodes.up().all(|(_, state)| !state.has_caught_up);
    let is_cut_off = nodes.up().any(|(_, state)| state.role == NodeRole::Follower);
    let can_read = nodes.voting_drives() >= nodes.layout.quorum().k && nodes.clock_error(nodes.own).is_none();
    let drives = if uses_up_redundancy(nodes) { Err(NotReady::DriveMissing) } else { Ok(()) };
    match nodes.primary() {
        _ if own.is_stopping => Err(NotReady::Stopping),
        Some((_, primacy)) if primacy.is_unchecked => Err(NotReady::Unchecked),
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
    let is_intact = |state: &NodeState| state.voting_drives == nodes.layout.drives_per_node;
    !is_intact(nodes.own())
        && nodes.voting_drives() < nodes.layout.quorum().write() + nodes.layout.drives_per_node
        && nodes.up().any(|(_, state)| is_intact(state) && state.has_caught_up && !state.is_stopping)
}

/// Whether the store has ever had a primary.
pub fn has_served(nodes: &Nodes) -> bool {
    nodes.up().any(|(_, state)| state.fenced_term > 0)
}

pub fn describe(nodes: &Nodes, members: &[Member]) -> ClusterReport {
    let node = |(node, Member { name, address }): (usize, Member)| {
        let (role, problems) = match &nodes.peers[node] {
            Peer::Up { state, .. } => (state.role, node_problems(nodes, members, node, state)),
            Peer::Down(why) => (NodeRole::Down, vec![why.clone()]),
            Peer::Refused(why) => (NodeRole::Refused, vec![why.clone()]),
        };
        let release = nodes.state(node).map(|state| state.release.clone());
        let slots = nodes.layout.slots_of(node).map(|slot| slot as u32).collect();
        let started_millis = nodes.state(node).map(|state| state.started_millis);
        NodeReport { name, address, role, release, started_millis, slots, problems }
    };
    let mut problems = Vec::from_iter(nodes.primary().is_none().then(|| why_no_primary(nodes)));
    if nodes.latest_group().is_some_and(|group| group.map.stage == Stage::Converting) {
        problems.push(
            "the conversion ends once every drive is in sync; until then, losing a node may lose recent writes".into(),
        );
    }
    ClusterReport {
        reporter: members[nodes.own].name.clone(),
        primary: nodes.primary().map(|(node, _)| members[node].name.clone()),
        term: nodes.up().map(|(_, state)| state.fenced_term).max().unwrap_or_default(),
        nodes: members.iter().cloned().enumerate().map(node).collect(),
        problems,
    }
}

fn node_problems(nodes: &Nodes, members: &[Member], node: usize, state: &NodeState) -> Vec<String> {
    let mut problems = Vec::from_iter(state.raft_problem.clone());
    let expected = nodes.own().store.or_else(|| founding::usual_store(nodes));
    let has_several = founding::first_group(nodes) == Err(founding::Obstacle::SeveralStores);
    for directory in &state.directories {
        match directory.store.filter(|store| has_several && Some(*store) != expected) {
            Some(store) => {
                problems.push(format!("{} belongs to another store, {store}, and is not used", directory.path))
            }
            None => problems.extend(directory.problem.clone()),
        }
    }
    let (voting, all) = (state.voting_drives, nodes.layout.drives_per_node);
    if voting < all && problems.is_empty() && has_served(nodes) {
        problems.push(format!("drives offline or being rebuilt: {} of {all}", all - voting));
    }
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
    for other in state.unreachable.iter().filter(|other| nodes.state(**other).is_some()) {
        problems.push(format!("it cannot connect to {}", members[*other].name));
    }
    problems
}

pub fn why_no_primary(nodes: &Nodes) -> String {
    let (voters, needed) = (nodes.layout.voters(), nodes.layout.voters() / 2 + 1);
    let why = if nodes.own().store.is_none() {
        founding::first_group(nodes).map_or_else(|obstacle| obstacle.to_string(), |_| "it is being set up".into())
    } else if nodes.up().any(|(node, state)| node != nodes.own && state.role == NodeRole::Follower) {
        return "this node cannot reach the primary".into();
    } else if !nodes.has_majority(|_| true) {
        format!("an election needs {needed} of the {voters} voting nodes")
    } else if let Some(problem) = nodes.up().find_map(|(_, state)| state.takeover_problem.clone()) {
        problem
    } else if has_served(nodes) && !nodes.has_majority(|state| state.is_voter || state.group.is_none()) {
        "too many nodes have lost their drives; if those cannot be brought back, run `isthmus store recover`".into()
    } else {
        "an election is in progress".into()
    };
    format!("the store has no primary: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Layout;

    #[test]
    fn during_an_election_only_a_node_with_a_failed_drive_is_unready() {
        let up = |voting_drives| {
            let state =
                NodeState { role: NodeRole::Waiting, voting_drives, has_caught_up: true, ..NodeState::default() };
            Peer::Up { state: state.into(), clock_ahead_seconds: 0 }
        };
        let seen_by = |own| Nodes { layout: Layout::new(4, 2, None).unwrap(), own, peers: [1, 2, 2, 2].map(up).into() };
        assert_eq!(readiness(&seen_by(0)), Err(NotReady::DriveMissing));
        assert_eq!(readiness(&seen_by(1)), Ok(()));
    }
}
