//! Answers MinIO's health probes from what this node knows about the others, so that they need no primary. Pure.
use crate::NodeSet;
use crate::report::{self, NotReady};
use crate::state::{NodeState, Nodes, Stage};
use s3s::HttpResponse;
use storage_s3::{HealthCheck, HealthProbe};

/// Answers a probe. Returns `None` if only the primary can, because it knows which drives take writes.
pub fn answer(nodes: &Nodes, probe: HealthProbe) -> Option<HttpResponse> {
    let problem = match probe.check {
        HealthCheck::Live => None,
        HealthCheck::Ready => report::readiness(nodes).err().map(|why| why.to_string()),
        _ if nodes.primary().is_some_and(|(_, primacy)| primacy.is_unchecked) => Some(NotReady::Unchecked.to_string()),
        _ if !can_read(nodes) => Some("this node cannot read from enough drives".to_owned()),
        HealthCheck::Write if nodes.primary().is_none() => Some("this node has no primary".to_owned()),
        check if probe.is_for_maintenance && !can_stop(nodes, check) => {
            Some("too few other nodes are up and in sync".to_owned())
        }
        HealthCheck::Read => None,
        HealthCheck::Write => return None,
    };
    Some(probe.response(problem.as_deref()))
}

fn can_read(nodes: &Nodes) -> bool {
    nodes.has_readable_sets()
        && (nodes.primary().is_some() || report::has_served(nodes) && nodes.clock_error(nodes.own).is_none())
}

/// Whether the other nodes alone would pass `check`.
fn can_stop(nodes: &Nodes, check: HealthCheck) -> bool {
    let stays = |node, state: &NodeState| node != nodes.own && !state.is_stopping && state.has_caught_up;
    let has_drives = |set: NodeSet| {
        let staying = nodes.up().filter(|(node, state)| set.nodes().contains(node) && stays(*node, state));
        let quorum = set.layout.quorum();
        let needed = if check == HealthCheck::Write { quorum.write() } else { quorum.k };
        let drives = |(node, state): (usize, &NodeState)| match check {
            HealthCheck::Write => nodes.writable_in(node, set),
            _ => state.voting_in(set),
        };
        staying.map(drives).sum::<usize>() >= needed
    };
    let can_elect = |pool| nodes.has_majority_in(pool, |node, state| stays(node, state) && state.is_voter);
    let is_enough = nodes.attached_sets().is_ok_and(|sets| sets.into_iter().all(has_drives))
        && (check != HealthCheck::Write || nodes.electing_pool().is_some_and(can_elect));
    is_enough && nodes.latest_group().is_some_and(|group| group.map.stage == Stage::Running)
}
