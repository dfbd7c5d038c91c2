//! Decides which store a starting node belongs to, and when a Raft group may be founded. Pure.
//!
//! A node writes nothing before it has decided, so a wrong disk or a wrong member list does no harm.
use crate::state::{Directory, Nodes, Stage};
use std::collections::BTreeSet;
use uuid::Uuid;

/// Why no Raft group is founded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("the node is waiting for another node of its store")]
    HasGroup,
    #[error("the store is set up once all nodes are up")]
    NodeMissing,
    #[error("the store is set up once all drive directories are usable and all clocks agree")]
    NodeUnfit,
    #[error("the drives belong to different stores; configure drives of one store only")]
    SeveralStores,
    #[error(
        "only {found} of the {needed} drives needed to convert the store are present; move the others to their nodes"
    )]
    TooFewDrives { found: usize, needed: usize },
    #[error(
        "all drives are empty, but these nodes had a store before; mount its disks. To start with an empty store instead, \
         run every node once with --new-store"
    )]
    Vanished,
}

fn directories(nodes: &Nodes) -> impl Iterator<Item = (usize, &Directory)> {
    nodes.up().flat_map(|(node, state)| state.directories.iter().map(move |directory| (node, directory)))
}

/// Returns the store that most directories belong to.
pub fn usual_store(nodes: &Nodes) -> Option<Uuid> {
    let stores: Vec<Uuid> = directories(nodes).filter_map(|(_, directory)| directory.store).collect();
    stores.iter().copied().find(|store| stores.iter().filter(|other| *other == store).count() * 2 > stores.len())
}

/// Returns the store whose Raft group this node should join. One node's word is only enough if all nodes are up.
pub fn store_to_join(nodes: &Nodes) -> Option<Uuid> {
    let store = usual_store(nodes)?;
    let of_store = || directories(nodes).filter(|(_, directory)| directory.store == Some(store));
    let witnesses: BTreeSet<usize> = of_store().map(|(node, _)| node).collect();
    let is_certain = witnesses.len() >= 2 || nodes.up().count() == nodes.layout.nodes;
    (is_certain && of_store().any(|(_, directory)| directory.has_raft_state)).then_some(store)
}

/// Returns the stage in which the first Raft group begins, and its store unless that is new.
pub fn first_group(nodes: &Nodes) -> Result<(Stage, Option<Uuid>), Obstacle> {
    let all = || directories(nodes).map(|(_, directory)| directory);
    let stores: BTreeSet<Uuid> = all().filter_map(|directory| directory.store).collect();
    if stores.len() > 1 {
        return Err(Obstacle::SeveralStores);
    }
    if all().any(|directory| directory.has_raft_state) || nodes.up().any(|(_, state)| state.store.is_some()) {
        return Err(Obstacle::HasGroup);
    }
    if all().count() < nodes.layout.drives() {
        return Err(Obstacle::NodeMissing);
    }
    if all().any(|directory| directory.problem.is_some())
        || nodes.up().any(|(node, _)| nodes.clock_error(node).is_some())
    {
        return Err(Obstacle::NodeUnfit);
    }
    let (found, needed) = (all().filter(|directory| directory.has_drive).count(), nodes.layout.quorum().k);
    match stores.first() {
        None if nodes.up().any(|(_, state)| state.had_store) => Err(Obstacle::Vanished),
        None => Ok((Stage::Formatting, None)),
        Some(_) if found < needed => Err(Obstacle::TooFewDrives { found, needed }),
        Some(store) => Ok((Stage::Converting, Some(*store))),
    }
}
