//! Where the drives of a store are, and which of them fail together.
use super::Objects;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name of the operation in the private API.
pub const OPERATION: &str = "Locations";

/// Where the drives of a store are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Locations {
    /// The drives of a store on several nodes. It is empty on one machine.
    pub drives: Vec<DriveLocation>,
    /// Each group of drives in one erasure set that share a file system.
    pub shared_file_systems: Vec<Vec<u32>>,
    /// The zones that the nodes name.
    pub zones: Vec<Zone>,
}

/// The node and directory of one drive.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DriveLocation {
    pub drive: u32,
    pub node: String,
    /// Absent if the node has not answered since the reporting node started.
    pub path: Option<String>,
    /// Absent if the node names none, or has not answered.
    pub zone: Option<String>,
}

/// What the loss of a zone does to a store whose redundancy is full. Nodes whose zone is unknown count as part of it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Zone {
    pub name: String,
    pub data_survives: bool,
    pub writes_continue: bool,
}

impl Objects {
    /// Returns where the drives are, without accessing one.
    pub fn locations(&self) -> Locations {
        let mut locations = self.0.encryptor.cluster.get().map(|cluster| cluster.locations()).unwrap_or_default();
        for set in self.0.sets.in_use() {
            let mut by_device: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
            for (device, slot) in set.drives.iter().filter_map(|drive| Some((drive.health().device?, drive.slot()))) {
                by_device.entry(device).or_default().push(set.drive_number(slot) as u32);
            }
            locations.shared_file_systems.extend(by_device.into_values().filter(|drives| drives.len() > 1));
        }
        locations.shared_file_systems.sort();
        locations
    }
}
