//! Says where the drives are, and what the loss of each zone would do. Pure.
use crate::state::pools::PoolStage;
use crate::state::{NodeState, Nodes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_object::locations::{DriveLocation, Locations, Zone};

/// Describes the attached pools. `states` has the last known state of each node.
pub fn locations(nodes: &Nodes, states: &BTreeMap<usize, Arc<NodeState>>) -> Locations {
    let attached = nodes.stages().all_in(PoolStage::Attached);
    let topology = nodes.topology.only(|pool| attached.contains(&pool));
    let zone_of = |node| states.get(&node).and_then(|state| state.zone.as_ref());
    let mut locations = Locations::default();
    for (node, member) in topology.members() {
        for (set, slot) in topology.drives_of(node) {
            let mut drive = DriveLocation::default();
            (drive.drive, drive.node) = (set.drive_number(slot) as u32, member.name.clone());
            drive.path = states.get(&node).and_then(|state| Some(state.directory(node, set, slot)?.path.clone()));
            drive.zone = zone_of(node).cloned();
            locations.drives.push(drive);
        }
    }
    let electing = nodes.electing_pool().map_or(0, |pool| pool.id);
    for name in topology.members().filter_map(|(node, _)| zone_of(node)).collect::<BTreeSet<_>>() {
        let mut zone = Zone::default();
        (zone.data_survives, zone.writes_continue) =
            topology.survives(electing, |node| zone_of(node).is_none_or(|own| own == name));
        zone.name.clone_from(name);
        locations.zones.push(zone);
    }
    locations
}
