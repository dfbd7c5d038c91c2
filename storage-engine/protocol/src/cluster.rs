//! The report on the nodes of a store that spans several.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a store's nodes, as one of them sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterReport {
    /// The node that made this report.
    pub reporter: String,
    /// The name of the primary. Without one, the store accepts no writes.
    pub primary: Option<String>,
    /// A counter that increases with every takeover.
    pub term: u64,
    pub nodes: Vec<NodeReport>,
    /// Problems of the store as a whole, such as why it has no primary.
    pub problems: Vec<String>,
}

/// The state of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeReport {
    pub name: String,
    pub address: String,
    /// The first pool in which the node has drives. It is absent while the store has only pool 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool: Option<u8>,
    pub role: NodeRole,
    /// The node's release, or `None` if it cannot be reached.
    pub release: Option<String>,
    /// When the node started, in Unix milliseconds, or `None` if it cannot be reached.
    pub started_millis: Option<u64>,
    /// The store-wide numbers of the node's drives.
    pub slots: Vec<u32>,
    /// Why the node is down or refused, or what an operator must fix there.
    pub problems: Vec<String>,
}

storage_core::word_enum! {
    /// What a node does in its store.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "kebab-case")]
    pub enum NodeRole {
        /// It coordinates all requests.
        Primary = "primary",
        /// It serves its drives, and forwards requests to the primary.
        Follower = "follower",
        /// It has no primary, and serves reads if it reaches enough drives.
        ReadOnly = "read-only",
        /// It is starting, or waiting for an election.
        Waiting = "waiting",
        /// It answers, but its configuration, store or release does not match.
        Refused = "refused",
        /// It does not answer.
        Down = "down",
        /// Its pool has been removed, and nothing depends on it. It can be switched off.
        Removed = "removed",
        /// A later release has reported a role that this one does not know.
        #[default]
        #[serde(other)]
        Unknown = "unknown",
    }
    /// Returns the role's name in reports and metrics.
    pub fn name;
}
