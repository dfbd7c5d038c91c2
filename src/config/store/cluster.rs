//! The `cluster` section, which makes a store process one node of a store that spans several.
use crate::config::Problems;
use schemars::JsonSchema;
use serde::Deserialize;
use storage_cluster::{ClusterSettings, LayoutError, Member};
use storage_engine::config as engine;

/// The `cluster` section of a store's configuration file.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterFile {
    /// Name of this node in `members`. Default: the host name.
    node: Option<String>,
    /// IP address and port on which the other nodes connect, over mutual TLS with the certificate in `api.tls_dir`.
    /// Default: `0.0.0.0:9002`.
    #[serde(default = "listen")]
    listen: String,
    /// All nodes of the store, at least four, in the same order on every node. Their number cannot change later.
    members: Vec<MemberFile>,
}

/// One entry of `cluster.members`.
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
        let settings = ClusterSettings {
            node: self.node.unwrap_or_else(|| hostname::get().unwrap_or_default().to_string_lossy().into_owned()),
            members: self.members.into_iter().map(|MemberFile { name, address }| Member { name, address }).collect(),
            listen: problems.address("cluster.listen", &self.listen),
        };
        if self.listen.parse::<std::net::SocketAddr>().is_ok_and(|address| address.port() == 0) {
            problems.add("cluster.listen", "invalid port 0: the other nodes need a fixed port, such as 9002".into());
        }
        if let Err(error) = settings.check(store.drives.len(), store.parity) {
            let key = match error {
                // The file may be validated on another machine, so the host name is checked along with the files.
                LayoutError::NotListed(_) if uses_host_name => return settings,
                LayoutError::NotListed(_) => "cluster.node",
                LayoutError::Drives { .. } => "store.drives",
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
    let ClusterSettings { node, members, .. } = settings;
    let message = format!("the host name, {node:?}, is not in the member list; set cluster.node to this node's name");
    members.iter().all(|member| member.name != *node).then_some(("cluster.members", message))
}

fn listen() -> String {
    "0.0.0.0:9002".into()
}
