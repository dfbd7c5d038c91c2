//! The `cluster` section, which makes a store process one node of a store that spans several.
use crate::Problems;
use schemars::JsonSchema;
use serde::Deserialize;
use storage_cluster::{ClusterSettings, LayoutError, Member, PoolSettings};
use storage_services::config as engine;

/// The `cluster` section of a store's configuration file.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterFile {
    /// Name of this node in `members`, or in the members of one of `pools`. Default: the host name.
    node: Option<String>,
    /// Name of this node's zone or rack, for reports on whether the store survives the loss of one. Default: the environment
    /// variable `ISTHMUS_ZONE`, or none.
    #[schemars(length(min = 1, max = 63))]
    pub(super) zone: Option<String>,
    /// IP address and port on which the other nodes connect, over mutual TLS with the certificate in `api.tls_dir`.
    /// Default: `0.0.0.0:9002`.
    #[serde(default = "listen")]
    listen: String,
    /// The nodes of pool 1, at least four, in the same order on every node. Their number cannot change later. Omit the key
    /// once pool 1 has been removed.
    #[serde(default)]
    members: Vec<MemberFile>,
    /// Number of drives on each node of pool 1. Default: the number of this node's `store.drives`.
    drives_per_node: Option<usize>,
    /// The pools of nodes that were added to the store. A new one is attached once all nodes run with it.
    #[serde(default)]
    pools: Vec<NodePoolFile>,
}

/// One entry of `cluster.pools`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NodePoolFile {
    /// ID of the pool, from 2 to 255. The ID of a removed pool cannot be used again.
    id: u8,
    /// The nodes of the pool, at least four, in the same order on every node. Their number cannot change later.
    members: Vec<MemberFile>,
    /// Number of drives on each node of the pool.
    drives_per_node: usize,
    /// Number of parity shards in each erasure set of the pool. Default: half of the drives of a set up to 4, but at
    /// least its drives on two nodes.
    parity: Option<u8>,
}

/// One entry of a member list.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MemberFile {
    /// Name of the node: up to 63 letters, digits, dots, hyphens or underscores.
    name: String,
    /// Host name or IP address, and port, at which the other nodes reach this node's `cluster.listen`.
    address: String,
}

impl ClusterFile {
    /// Converts the section into settings, and checks them against the node's drives. Errors are added to `problems`.
    pub(super) fn resolve(self, store: &engine::Settings, problems: &mut Problems<'_>) -> ClusterSettings {
        let uses_host_name = self.node.is_none();
        let convert = |members: Vec<MemberFile>| -> Vec<Member> {
            members.into_iter().map(|MemberFile { name, address }| Member { name, address }).collect()
        };
        let pool = |NodePoolFile { id, members, drives_per_node, parity }| PoolSettings {
            id,
            members: convert(members),
            drives_per_node,
            parity,
        };
        let settings = ClusterSettings {
            node: self.node.unwrap_or_else(|| hostname::get().unwrap_or_default().to_string_lossy().into_owned()),
            members: convert(self.members),
            drives_per_node: self.drives_per_node,
            pools: self.pools.into_iter().map(pool).collect(),
            listen: problems.address("cluster.listen", &self.listen),
        };
        if self.listen.parse::<std::net::SocketAddr>().is_ok_and(|address| address.port() == 0) {
            problems.add("cluster.listen", "invalid port 0: the other nodes need a fixed port, such as 9002".into());
        }
        for (key, is_set) in
            [("store.parity", store.parity.is_some()), ("cluster.drives_per_node", settings.drives_per_node.is_some())]
        {
            if is_set && settings.members.is_empty() && !settings.pools.is_empty() {
                problems.add(key, "this key describes pool 1, which has no cluster.members; remove it".into());
            }
        }
        if let Err(error) = settings.check(store.drives.len(), store.parity) {
            let key = match error {
                // The file may be validated on another machine, so the host name is checked along with the files.
                LayoutError::NotListed(_) if uses_host_name => return settings,
                LayoutError::NotListed(_) => "cluster.node",
                LayoutError::Drives { .. } if settings.drives_per_node.is_some() => "cluster.drives_per_node",
                LayoutError::Drives { .. } | LayoutError::OwnDrives { .. } => "store.drives",
                LayoutError::PoolId(_) | LayoutError::InPool { .. } => "cluster.pools",
                LayoutError::Parity { .. } => "store.parity",
                _ => "cluster.members",
            };
            problems.add(key, error.to_string());
        }
        settings
    }
}

/// Returns a key and an error message if the node is named after a host that is not a member.
pub(super) fn unlisted_host(settings: &ClusterSettings) -> Option<(&'static str, String)> {
    let node = &settings.node;
    let message = format!("the host name, {node:?}, is not in the member list; set cluster.node to this node's name");
    settings.own_member().is_none().then_some(("cluster.members", message))
}

fn listen() -> String {
    "0.0.0.0:9002".into()
}
