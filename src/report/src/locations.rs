//! Says in words which drives fail together: those on one file system, and those in one zone.
use isthmus_support::words::some_of;
use std::collections::BTreeSet;
use storage_protocol::locations::{Locations, Zone};

/// Names the drives that share a file system, if any do.
pub fn shared_disks(locations: &Locations) -> Option<String> {
    let group = |drives: &Vec<u32>| format!("drives {}", Vec::from_iter(drives.iter().map(u32::to_string)).join(", "));
    let groups: Vec<String> = locations.shared_file_systems.iter().map(group).collect();
    let each = if groups.len() > 1 { " each" } else { "" };
    (!groups.is_empty())
        .then(|| format!("{}{each} share one file system, and fail together", some_of(&groups, " and ")))
}

/// Says whether the store survives the loss of a zone, if its nodes name any.
pub fn zones(locations: &Locations) -> Option<String> {
    let unnamed: BTreeSet<&str> =
        locations.drives.iter().filter(|it| it.zone.is_none()).map(|it| it.node.as_str()).collect();
    let verdict = zone_verdict(&locations.zones)?;
    if unnamed.is_empty() {
        return Some(verdict);
    }
    Some(format!("the zone of {} is unknown; at worst, {verdict}", some_of(&Vec::from_iter(unnamed), ", ")))
}

pub fn zone_verdict(zones: &[Zone]) -> Option<String> {
    let loss = |effect: &str, has_it: fn(&&Zone) -> bool| {
        let names: Vec<&str> = zones.iter().filter(has_it).map(|zone| zone.name.as_str()).collect();
        (!names.is_empty()).then(|| format!("losing zone {} {effect}", some_of(&names, " or ")))
    };
    let data = loss("loses data", |zone| !zone.data_survives);
    let writes = loss("stops writes", |zone| zone.data_survives && !zone.writes_continue);
    let losses = data.into_iter().chain(writes).reduce(|data, writes| format!("{data}, and {writes}"));
    losses.or_else(|| {
        (!zones.is_empty())
            .then(|| "reads and writes survive the loss of any one zone, while redundancy is full".into())
    })
}
