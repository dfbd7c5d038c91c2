//! Decides from the nodes' observations whose network link is bad, and whether the primary should hand over. Pure.
use crate::state::pools::PoolStage;
use crate::state::{NodeState, Nodes};
use std::collections::BTreeSet;

fn reports_bad_link(nodes: &Nodes, of: usize, about: usize) -> bool {
    nodes.state(of).is_some_and(|state| state.bad_links.contains(&about))
}

/// Whether the links between a node and most others are bad, so that the fault is on its side.
fn has_mostly_bad_links(nodes: &Nodes, node: usize) -> bool {
    let others: Vec<usize> = nodes.serving().map(|(other, _)| other).filter(|other| *other != node).collect();
    let bad =
        others.iter().filter(|other| reports_bad_link(nodes, node, **other) || reports_bad_link(nodes, **other, node));
    bad.count() * 2 > others.len()
}

/// Whether a node's link is slow or loses packets. A slow link shows only to the nodes that send much, so one witness is enough
/// if its other links are good.
pub fn has_bad_link(nodes: &Nodes, node: usize) -> bool {
    has_mostly_bad_links(nodes, node)
        || nodes.up().any(|(other, _)| reports_bad_link(nodes, other, node) && !has_mostly_bad_links(nodes, other))
}

/// Returns a node that is better connected than this one. If another node has just handed over for that reason, the links are
/// probably full and not faulty, and the role stays.
pub fn better_primary(nodes: &Nodes) -> Option<usize> {
    let successor = nodes.successor().filter(|node| !has_bad_link(nodes, *node))?;
    let stages = nodes.stages();
    let unreachable = |state: &NodeState| -> BTreeSet<usize> {
        let unreachable = state.unreachable.iter().copied();
        unreachable.filter(|node| stages.of_node(&nodes.topology, *node) == Some(PoolStage::Attached)).collect()
    };
    let (own, its) = (unreachable(nodes.own()), unreachable(nodes.state(successor)?));
    let is_first = nodes.up().all(|(node, state)| node == nodes.own || !state.has_yielded);
    (its.is_subset(&own) && (its != own || (is_first && has_mostly_bad_links(nodes, nodes.own)))).then_some(successor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Peer;
    use crate::{Member, Topology};

    fn seen_by_first(change: impl Fn(usize, &mut NodeState)) -> Nodes {
        let peer = |node| {
            let mut state = NodeState { is_candidate: true, ..NodeState::default() };
            change(node, &mut state);
            (node, Peer::Up { state: state.into(), clock_ahead_seconds: 0 })
        };
        let members = ["a", "b", "c", "d"].map(|name| Member { name: name.into(), address: format!("{name}:1") });
        Nodes {
            topology: Topology::new(&members, 1, None, &[]).unwrap().into(),
            own: 0,
            peers: (0..4).map(peer).collect(),
        }
    }

    #[test]
    fn the_node_in_the_middle_of_the_bad_links_is_blamed_and_only_a_bad_primary_hands_over() {
        let judge = |complaints: &[(usize, usize)], has_yielded| {
            let nodes = seen_by_first(|node, state| {
                state.bad_links = complaints.iter().filter(|(of, _)| *of == node).map(|(_, about)| *about).collect();
                state.has_yielded = has_yielded;
            });
            ((0..4).filter(|node| has_bad_link(&nodes, *node)).collect::<Vec<_>>(), better_primary(&nodes))
        };
        assert_eq!(judge(&[], false), (vec![], None));
        assert_eq!(judge(&[(0, 2)], false), (vec![2], None));
        assert_eq!(judge(&[(0, 1), (0, 2), (0, 3)], false), (vec![0], Some(3)));
        assert_eq!(judge(&[(1, 0), (2, 0)], false), (vec![0], Some(3)));
        assert_eq!(judge(&[(1, 0), (2, 0)], true), (vec![0], None), "the role must not go round");
    }

    #[test]
    fn the_role_moves_to_a_node_that_reaches_more_others() {
        let cut_off = |from: &[usize]| {
            let mut nodes = seen_by_first(|node, state| state.unreachable.extend(from.contains(&node).then_some(3)));
            nodes.peers.insert(3, Peer::silent());
            better_primary(&nodes)
        };
        assert_eq!(cut_off(&[0, 2]), Some(1));
        assert_eq!(cut_off(&[0, 1, 2]), None, "the node is down for all");
    }
}
