//! Adds and removes a pool of nodes. Each running node changes its own configuration, and applies it without a restart.
use super::{POLL_INTERVAL, StoreArgs, list};
use crate::serve::site::node::{TOKEN_VARIABLE, current_token};
use crate::shared::client::fresh_status;
use crate::shared::config_file::ConfigFile;
use crate::shared::output;
use crate::shared::socket::Error;
use anyhow::{Context, anyhow};
use isthmus_config::setup::node::members;
use isthmus_config::{self as config, setup};
use isthmus_report::view::store::pools_of;
use isthmus_support::exit;
use isthmus_support::words::shell_word;
use std::path::Path;
use std::time::Duration;
use storage_cluster::admin::{self, Command, CommandError, PoolCommand};
use storage_cluster::{ClusterSettings, LayoutError, Member, PoolSettings};
use storage_core::identity::IdentityFiles;
use storage_object::cluster::{ClusterReport, NodeReport, NodeRole};
use storage_object::pools::PoolId;
use tokio::time::{Instant, sleep};

/// How long a pool may take to join or to leave. The primary first waits for running uploads.
pub(super) const CHANGE_WAIT_MAX: Duration = Duration::from_secs(150);

/// The node whose configuration file the command uses.
pub(super) struct Node {
    pub cluster: ClusterSettings,
    address: String,
    files: IdentityFiles,
}

fn failed(error: CommandError) -> Error {
    match error {
        CommandError::Unreachable { .. } => Error::Unknown(error.into()),
        other => Error::Refused(other.to_string()),
    }
}

fn is_in(node: &NodeReport, pool: PoolId) -> bool {
    pools_of(node).contains(&pool)
}

fn is_only_in(node: &NodeReport, pool: PoolId) -> bool {
    pools_of(node).iter().all(|own| *own == pool)
}

impl Node {
    /// Returns the node that a configuration file describes, or `None` if it is not the file of a node.
    pub fn of(file: &ConfigFile) -> Option<Node> {
        let settings = config::store_text(&file.path, &file.text).ok()?;
        let cluster = settings.cluster?;
        Some(Node { address: cluster.own_member()?.address.clone(), cluster, files: settings.api.files })
    }

    pub async fn report(&self) -> Result<ClusterReport, Error> {
        admin::send(&self.address, self.files.clone(), Command::Status).await.map_err(failed)
    }

    pub async fn send(&self, command: PoolCommand) -> Result<ClusterReport, Error> {
        admin::send_for_pools(&self.address, self.files.clone(), command).await.map_err(failed)
    }

    /// Sends a command about the pool `id` to the nodes of all other pools.
    async fn send_to_others(&self, id: PoolId, command: PoolCommand) -> anyhow::Result<()> {
        self.send_to_each(id, |_| command.clone()).await
    }

    /// Like [`Node::send_to_others`], with a command for each node's name.
    pub async fn send_to_each(&self, id: PoolId, command: impl Fn(&str) -> PoolCommand) -> anyhow::Result<()> {
        let report = admin::send(&self.address, self.files.clone(), Command::Status).await?;
        let mut failures = Vec::new();
        for node in report.nodes.iter().filter(|node| node.role != NodeRole::Removed && !is_only_in(node, id)) {
            let sent = admin::send_for_pools(&node.address, self.files.clone(), command(&node.name)).await;
            failures.extend(sent.err().map(|error| format!("{}: {error}", node.name)));
        }
        anyhow::ensure!(failures.is_empty(), isthmus_support::words::some_of(&failures, "; "));
        Ok(())
    }

    /// Deletes a pool that was never attached from the configuration of all nodes.
    pub async fn withdraw(&self, id: PoolId) -> Result<(), Error> {
        self.send_to_others(id, PoolCommand::Forget(id)).await.map_err(Error::Unknown)
    }

    /// Waits until nothing depends on the nodes of a removed pool, and has the others forget it. Returns what to do next.
    pub async fn release(&self, id: PoolId) -> Result<String, Error> {
        let begun = Instant::now();
        while self.report().await?.nodes.iter().any(|node| is_in(node, id) && node.role != NodeRole::Removed) {
            if begun.elapsed() > CHANGE_WAIT_MAX {
                return Err(Error::Unknown(anyhow!(
                    "the nodes of pool {id} are still needed; see `isthmus storage nodes`"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        let has_own_nodes = self.report().await?.nodes.iter().any(|node| is_in(node, id));
        let forgotten = self.send_to_others(id, PoolCommand::Forget(id)).await;
        Ok(match forgotten {
            Ok(()) if !has_own_nodes => "its drives can be unplugged, and no node has it in its configuration".into(),
            Err(why) if !has_own_nodes => {
                format!("some nodes still list its drives, so repeat the command before you unplug them: {why}")
            }
            Ok(()) => "its nodes can be switched off, and the others no longer have it in their configuration".into(),
            Err(why) => format!("its nodes can be switched off. Some others still list it, which does no harm: {why}"),
        })
    }
}

/// Waits until another pool elects the primary. A caller who may not see the nodes does not wait.
pub(super) async fn until_primary_leaves(site: &Path, id: PoolId) -> Result<(), Error> {
    let begun = Instant::now();
    while begun.elapsed() < CHANGE_WAIT_MAX {
        let cluster = match fresh_status(site).send().await {
            Err(Error::Refused(why)) => {
                eprintln!("UNCHECKED  whether a node of pool {id} is still the primary: {why}");
                return Ok(());
            }
            answer => answer.ok().and_then(|report| report.store?.cluster),
        };
        if cluster.iter().flat_map(|it| &it.nodes).any(|node| node.role == NodeRole::Primary && !is_in(node, id)) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Error::Unknown(anyhow!(
        "pool {id} is drained, but no other pool has a primary yet; see `isthmus storage nodes`"
    )))
}

/// Adds a pool with these nodes, each of which has these drives, and prints the commands that start them.
pub(super) async fn add(
    store: &StoreArgs,
    site: &Path,
    addresses: &[String],
    drives: &[String],
    parity: Option<u8>,
) -> Result<u8, Error> {
    let file = store.file(site)?;
    let Some((node, file)) = file.as_ref().and_then(|file| Some((Node::of(file)?, file))) else {
        return Err(Error::Refused(
            "--nodes needs the store.yaml of a running node; run the command on one, with --config FILE".into(),
        ));
    };
    let members = members::parse(addresses).map_err(|error| Error::Refused(format!("--nodes: {error:#}")))?;
    let drives_per_node = crate::serve::site::expand_drives(drives).map_err(Error::refused)?.len().max(1);
    let used = list(site).await?.pools.iter().map(|pool| pool.id).max();
    let report = node.report().await?;
    let pool = define(&node.cluster, &report, used, PoolSettings { id: 0, members, drives_per_node, parity })?;
    let id = pool.id;
    check_all_up(&report, id)?;
    let mut intended = node.cluster.clone();
    intended.pools.extend(Some(pool.clone()).filter(|pool| !node.cluster.pools.contains(pool)));
    intended.check(file.settings.drives.len(), file.settings.parity).map_err(|error| match &error {
        LayoutError::InPool { error: cause, .. } if matches!(**cause, LayoutError::Duplicate(_)) => {
            Error::Refused(format!("{error}; to add drives to the store's nodes, omit --nodes"))
        }
        _ => Error::Refused(error.to_string()),
    })?;
    // With the pool in this node's file, repeating the command continues with the same one.
    node.send(PoolCommand::Add(pool.clone())).await?;
    node.send_to_others(id, PoolCommand::Add(pool.clone())).await.map_err(|why| {
        Error::Unknown(anyhow!(
            "{why}. Repeat the command once all nodes run this release and can write their configuration"
        ))
    })?;
    let commands = start_commands(file, &node.cluster, &pool, drives).map_err(Error::Unknown)?;
    if store.output.is_data() {
        let outcome = serde_json::json!({ "configured": id, "members": pool.members, "commands": commands });
        output::data(store.output, &outcome);
        return Ok(exit::OK);
    }
    say!("CONFIGURED  all nodes list pool {id}, which takes objects once its own nodes have started");
    for (member, command) in pool.members.iter().zip(&commands) {
        say!("\nOn {}, run:\n  {command}", members::host(member));
    }
    if commands.is_empty() {
        let names = Vec::from_iter(pool.members.iter().map(|member| member.name.as_str())).join(", ");
        say!("\nStart {names} with a copy of {}, in which you set store.drives and cluster.node.", file.path.display());
    }
    Ok(exit::OK)
}

/// Refuses to add the pool `id` while a node of another pool is down.
pub(super) fn check_all_up(report: &ClusterReport, id: PoolId) -> Result<(), Error> {
    let is_down = |node: &&NodeReport| matches!(node.role, NodeRole::Down | NodeRole::Refused);
    let Some(down) = report.nodes.iter().filter(is_down).find(|node| !is_only_in(node, id)) else { return Ok(()) };
    Err(Error::Refused(format!("{} is {}; all nodes must be up to add a pool", down.name, down.role.name())))
}

/// Returns the ID for a new pool. `used` is the highest one that the store has had.
pub(super) fn next_id(cluster: &ClusterSettings, used: Option<PoolId>) -> Result<PoolId, Error> {
    if let Some(PoolSettings { id, .. }) = cluster.pools.iter().find(|other| Some(other.id) > used) {
        return Err(Error::Refused(format!(
            "pool {id} still waits for its nodes; see `isthmus storage nodes`, or run `isthmus storage pool remove {id}`"
        )));
    }
    used.unwrap_or(1).checked_add(1).ok_or_else(|| Error::Refused("the store has used all pool IDs".into()))
}

/// Returns a path for one of several nodes on a machine.
pub(super) fn own_path(path: &str, node: &str) -> String {
    format!("{}-{node}", path.trim_end_matches('/'))
}

/// Gives a new pool its ID and the names of its nodes, or returns the entry that an earlier run has made.
fn define(
    cluster: &ClusterSettings,
    report: &ClusterReport,
    used: Option<PoolId>,
    mut pool: PoolSettings,
) -> Result<PoolSettings, Error> {
    let shape = |pool: &PoolSettings| {
        (Vec::from_iter(pool.members.iter().map(|it| it.address.clone())), pool.drives_per_node, pool.parity)
    };
    let has_own_nodes = |other: &PoolSettings| {
        other.members != cluster.members
            && cluster.pools.iter().all(|it| it.id >= other.id || it.members != other.members)
    };
    if let Some(same) = cluster.pools.iter().find(|other| shape(other) == shape(&pool) && has_own_nodes(other)) {
        return Ok(same.clone());
    }
    pool.id = next_id(cluster, used)?;
    let numbers = report.nodes.iter().filter_map(|node| node.name.strip_prefix("node")?.parse::<u32>().ok());
    let last = numbers.map(u64::from).fold(report.nodes.len() as u64, u64::max);
    (last + 1..).zip(&mut pool.members).for_each(|(number, member)| member.name = format!("node{number}"));
    Ok(pool)
}

/// Returns the command for each new node, or nothing if the configuration was written by hand.
fn start_commands(
    file: &ConfigFile,
    cluster: &ClusterSettings,
    pool: &PoolSettings,
    drives: &[String],
) -> anyhow::Result<Vec<String>> {
    if !setup::node::exists(file.dir()) {
        return Ok(Vec::new());
    }
    let (token, s3) = (current_token(file.dir())?, file.settings.s3_listen);
    let this_node = cluster.own_member().context("the configuration does not list this node")?;
    let command = |member: &Member| {
        // Nodes that share a machine get their own paths and ports.
        let is_shared = members::is_here(member)
            || pool.members.iter().any(|it| it != member && members::host(it) == members::host(member));
        let own = |path: &str| shell_word(&if is_shared { own_path(path, &member.name) } else { path.into() });
        let dir = own(&file.dir().components().as_path().display().to_string());
        let mut command = format!("{TOKEN_VARIABLE}={token} isthmus serve {dir} --node {}", member.name);
        if !drives.is_empty() {
            command += &format!(" --drives {}", Vec::from_iter(drives.iter().map(|pattern| own(pattern))).join(" "));
        }
        let ip = members::client_ip(member, this_node, s3.ip());
        let listen = std::net::SocketAddr::new(ip, if is_shared { 0 } else { s3.port() });
        format!("{command} --listen {}", shell_word(&listen.to_string()))
    };
    Ok(pool.members.iter().map(command).collect())
}
