//! Adds a pool that consists of further drives of the store's nodes. Every node checks its part before any of them changes.
use super::nodes::{CHANGE_WAIT_MAX, Node, check_all_up, next_id, own_path};
use super::{POLL_INTERVAL, StoreArgs, find, list};
use crate::serve::site::expand_drives;
use crate::shared::config_file::ConfigFile;
use crate::shared::socket::Error;
use anyhow::anyhow;
use isthmus_config::setup::node::members;
use isthmus_report::health::node_findings;
use isthmus_support::exit;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use storage_api::PoolList;
use storage_cluster::admin::PoolCommand;
use storage_cluster::{Member, PoolLayout, PoolSettings};
use storage_object::cluster::ClusterReport;
use storage_object::pools::{PoolId, PoolState};
use tokio::time::{Instant, sleep};

/// Adds these drives to every node of the pool of the node with this file, and waits until they are in use.
pub(super) async fn add(
    store: &StoreArgs,
    site: &Path,
    (node, file): (&Node, &ConfigFile),
    patterns: &[String],
    parity: Option<u8>,
) -> Result<u8, Error> {
    let (topology, own) =
        node.cluster.check(file.settings.drives.len(), file.settings.parity).map_err(Error::refused)?;
    let members = topology.pool_with(own).members.clone();
    let directories = directories_by_node(&members, patterns)?;
    let own_directories = &directories[&node.cluster.node];
    let drives_per_node = own_directories.len();
    PoolLayout::new(members.len(), drives_per_node, parity).map_err(Error::refused)?;

    // With the pool in this node's file, repeating the command continues with the same one.
    let pools = list(site).await?;
    let is_wanted = |id| find(&pools, id).is_none_or(|it| matches!(it.state, PoolState::Joining | PoolState::Active));
    let id = match file.settings.pools.iter().find(|pool| pool.drives == *own_directories && is_wanted(pool.id)) {
        Some(same) => same.id,
        None => next_id(&node.cluster, pools.pools.iter().map(|pool| pool.id).max())?,
    };
    let pool = PoolSettings { id, members, drives_per_node, parity };
    let command = |name: &str, is_confirmed| {
        let directories = directories.get(name).cloned().unwrap_or_default();
        PoolCommand::AddDrives { pool: pool.clone(), directories, is_confirmed }
    };

    let report = node.report().await?;
    check_all_up(&report, id)?;
    let checked = node.send(command(&node.cluster.node, false)).await;
    checked.map_err(|error| explain_refusal(error, &report))?;
    let checked = node.send_to_each(id, |name| command(name, false)).await;
    checked.map_err(|why| Error::Refused(format!("nothing has changed: {why}")))?;

    node.send(command(&node.cluster.node, true)).await?;
    node.send_to_each(id, |name| command(name, true)).await.map_err(|why| {
        Error::Unknown(anyhow!("{why}. Repeat the command, or undo it with `isthmus storage pool remove {id}`"))
    })?;
    let pools = until_active(site, node, id).await?;
    store.print(&format!("ADDED  pool {id} is active, and every node lists it in its configuration"), &pools);
    Ok(exit::OK)
}

/// Returns the new directories by the name of their node. Nodes that share a machine get their own paths.
fn directories_by_node(all: &[Member], patterns: &[String]) -> Result<BTreeMap<String, Vec<PathBuf>>, Error> {
    let paths = expand_drives(patterns).map_err(Error::refused)?;
    let mut directories = BTreeMap::new();
    for member in all {
        let is_neighbour = |other: &Member| {
            members::host(other) == members::host(member) || (members::is_here(member) && members::is_here(other))
        };
        let is_shared = all.iter().any(|other| other != member && is_neighbour(other));
        let own = |path: &PathBuf| {
            if is_shared { PathBuf::from(own_path(&path.to_string_lossy(), &member.name)) } else { path.clone() }
        };
        directories.insert(member.name.clone(), paths.iter().map(own).collect());
    }
    Ok(directories)
}

/// Says why this node has not accepted the pool.
fn explain_refusal(error: Error, report: &ClusterReport) -> Error {
    match error {
        Error::Refused(why) => Error::Refused(format!("nothing has changed: {}: {why}", report.reporter)),
        error => error,
    }
}

async fn until_active(site: &Path, node: &Node, id: PoolId) -> Result<PoolList, Error> {
    let begun = Instant::now();
    while begun.elapsed() < CHANGE_WAIT_MAX {
        // The store does not answer while its next term begins.
        if let Ok(pools) = list(site).await
            && find(&pools, id).is_some_and(|pool| pool.state == PoolState::Active)
        {
            return Ok(pools);
        }
        sleep(POLL_INTERVAL).await;
    }
    let problems: Vec<String> = node_findings(&node.report().await?).into_iter().map(|it| it.message).collect();
    Err(Error::Unknown(anyhow!(
        "pool {id} is not active after {}s, and the store keeps trying to add it: {}",
        CHANGE_WAIT_MAX.as_secs(),
        problems.join("; ")
    )))
}
