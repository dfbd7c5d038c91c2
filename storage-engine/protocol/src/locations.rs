//! Where the drives of a store are, and which of them fail together.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the operation in the private API.
pub const OPERATION: &str = "Locations";

/// Where the drives of a store are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Locations {
    /// The drives of the store.
    pub drives: Vec<DriveLocation>,
    /// Each group of drives in one erasure set that share a file system.
    pub shared_file_systems: Vec<Vec<u32>>,
    /// The zones that the nodes name.
    pub zones: Vec<Zone>,
}

/// The node and directory of one drive.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DriveLocation {
    pub drive: u32,
    /// Empty on one machine.
    pub node: String,
    /// Absent if the node has not answered since the reporting node started.
    pub path: Option<String>,
    /// Absent if the node names none, or has not answered.
    pub zone: Option<String>,
}

/// What the loss of a zone does to a store whose redundancy is full. Nodes whose zone is unknown count as part of it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Zone {
    pub name: String,
    pub data_survives: bool,
    pub writes_continue: bool,
}
