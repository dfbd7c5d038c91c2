//! Executes the operator's commands about pools.
use crate::admin::{Answer, PoolCommand};
use crate::shared::Shared;
use crate::state::Nodes;
use crate::state::pools::{self, PoolStage};
use crate::{NodePool, PoolSettings, Topology};
use anyhow::{Context, Error, anyhow, bail, ensure};
use std::path::PathBuf;
use std::time::Duration;
use storage_object::cluster::ClusterView;
use storage_object::pools::PoolId;
use tokio::time::timeout;

/// How long abandoning a pool waits for a primary, which first restores the records of buckets and accounts.
const PRIMARY_WAIT_MAX: Duration = Duration::from_mins(2);
/// How long the drives of a removed pool may take to close.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(30);

pub async fn execute(shared: &Shared, command: PoolCommand) -> Answer {
    let done = match &command {
        PoolCommand::Abandon { pools, is_confirmed } => abandon(shared, pools, *is_confirmed).await,
        _ if shared.nodes().own().group.is_none() => Err(anyhow!("it has not found its store yet")),
        PoolCommand::Add(pool) => add(shared, pool).await,
        PoolCommand::AddDrives { pool, directories, is_confirmed } => {
            add_drives(shared, pool, directories, *is_confirmed).await
        }
        PoolCommand::Forget(id) => forget(shared, *id).await,
    };
    done.map_or_else(|error| Answer::Failed(error.to_string()), |()| Answer::Done(shared.report()))
}

/// Applies a command to the configuration file, and returns the file's pools.
async fn edit_file(shared: &Shared, command: PoolCommand) -> anyhow::Result<Topology> {
    let edit = shared.edit_pools.get().context("it has no configuration file")?.clone();
    crate::blocking(move || edit(&command)).await.map_err(Error::msg)
}

fn check_unused(nodes: &Nodes, id: PoolId) -> anyhow::Result<()> {
    ensure!(nodes.stages().of(id) <= Some(PoolStage::Attached), "the store has had a pool {id}");
    Ok(())
}

/// Adds a pool to the running node, unless it is attached and listed already. Other edits of the file still need a restart.
fn apply(shared: &Shared, pool: NodePool) {
    let mut topology = Topology::clone(&shared.topology());
    if shared.nodes().stages().of(pool.id).is_some() && topology.pool(pool.id).is_some() {
        return;
    }
    topology.pools.retain(|other| other.id != pool.id);
    topology.pools.push(pool);
    topology.pools.sort_by_key(|pool| pool.id);
    shared.set_topology(topology);
}

async fn add(shared: &Shared, pool: &PoolSettings) -> anyhow::Result<()> {
    check_unused(&shared.nodes(), pool.id)?;
    let edited = edit_file(shared, PoolCommand::Add(pool.clone())).await?;
    apply(shared, edited.pool(pool.id).context("its configuration file does not list the pool")?.clone());
    Ok(())
}

async fn add_drives(
    shared: &Shared,
    pool: &PoolSettings,
    directories: &[PathBuf],
    is_confirmed: bool,
) -> anyhow::Result<()> {
    let nodes = shared.nodes();
    check_unused(&nodes, pool.id)?;

    // Nodes may know each other by different addresses, so only the names count.
    let names = || pool.members.iter().map(|member| &member.name);
    let host = nodes.topology.pools.iter().find(|other| other.members.iter().map(|member| &member.name).eq(names()));
    let members = host.context("it has no pool with these nodes")?.members.clone();
    let command = PoolCommand::AddDrives { pool: pool.clone(), directories: directories.to_vec(), is_confirmed };
    let edited = edit_file(shared, command).await?;
    let layout = edited.pool(pool.id).context("its configuration file does not list the pool")?.layout;
    if is_confirmed {
        shared.directories.lock().insert(pool.id, directories.to_vec());
        apply(shared, NodePool { id: pool.id, members, layout });
    }
    Ok(())
}

async fn forget(shared: &Shared, id: PoolId) -> anyhow::Result<()> {
    let nodes = shared.nodes();
    let (stage, listed) = (nodes.stages().of(id), nodes.topology.pool(id));
    let its_nodes = listed.map(|pool| nodes.topology.nodes_of(pool)).unwrap_or_default();
    let do_nodes_stay = its_nodes.clone().any(|node| nodes.stage_of(node) == Some(PoolStage::Attached));
    let has_own_nodes = listed.is_some_and(|pool| nodes.topology.host_pool(pool).id == id);
    match stage {
        Some(PoolStage::Attached | PoolStage::Leaving) => bail!("the store still uses pool {id}"),
        None if has_own_nodes && its_nodes.clone().any(|node| nodes.state(node).is_some()) => {
            bail!("stop the nodes of pool {id} first")
        }
        None if listed.is_some_and(|pool| pools::is_being_attached(&nodes, pool)) => {
            bail!("pool {id} is about to become active; drain it then")
        }
        None | Some(PoolStage::Removed) => {}
    }
    edit_file(shared, PoolCommand::Forget(id)).await?;

    // Removed nodes are listed until the next restart.
    if stage.is_some() && !do_nodes_stay {
        return Ok(());
    }
    shared.set_topology(shared.topology().only(|other| other != id));
    let is_first = id == shared.pool().id;
    let is_closed = |nodes: &Nodes| {
        if is_first { nodes.own().voting_by_set.is_empty() } else { !nodes.own().added_voting.contains_key(&id) }
    };
    timeout(CLOSE_WAIT_MAX, shared.until(&is_closed)).await.map_err(|_| anyhow!("it has not closed the drives yet"))
}

async fn abandon(shared: &Shared, lost: &[PoolId], is_confirmed: bool) -> anyhow::Result<()> {
    let nodes = shared.nodes();
    pools::abandon_obstacle(&nodes, lost).map(Error::msg).map_or(Ok(()), Err)?;
    let Some(mut group) = nodes.latest_group().filter(|_| is_confirmed) else { return Ok(()) };
    let is_new = lost.iter().any(|id| group.map.pools.of(*id) != Some(PoolStage::Removed));
    let term_min = group.map.term + u64::from(is_new);
    lost.iter().for_each(|id| group.map.pools.advance(*id, PoolStage::Removed));
    group.map.abandoned.extend(lost);
    shared.update(|state| state.learn(&group.map));
    let is_voter_lost = |node| group.map.pools.of_node(&nodes.topology, node) == Some(PoolStage::Removed);
    if nodes.topology.pool(group.id.pool).map_or(lost.contains(&group.id.pool), |pool| pool.voters().all(is_voter_lost))
    {
        shared.recover.notify_one();
    }
    let has_primary = |nodes: &Nodes| nodes.primary().is_some_and(|(_, primacy)| primacy.term >= term_min);
    timeout(PRIMARY_WAIT_MAX, shared.until(&has_primary)).await.map_err(|_| {
        anyhow!("the pool is given up, but the store does not serve yet: {}", shared.report().problems.join("; "))
    })
}
