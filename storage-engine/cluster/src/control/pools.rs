//! Executes the operator's commands about pools.
use crate::admin::{Answer, PoolCommand};
use crate::shared::Shared;
use crate::state::Nodes;
use crate::state::pools::{self, PoolStage};
use anyhow::{Context, Error, anyhow, bail};
use std::time::Duration;
use storage_engine::object::cluster::ClusterView;
use storage_engine::object::pools::PoolId;
use tokio::time::timeout;

/// How long abandoning a pool waits for a primary, which first restores the records of buckets and accounts.
const PRIMARY_WAIT_MAX: Duration = Duration::from_secs(120);

pub async fn execute(shared: &Shared, command: PoolCommand) -> Answer {
    let done = match &command {
        PoolCommand::Abandon { pools, is_confirmed } => abandon(shared, pools, *is_confirmed).await,
        PoolCommand::Add(pool) => configure(shared, pool.id, command).await,
        PoolCommand::Forget(id) => configure(shared, *id, command).await,
    };
    done.map_or_else(|error| Answer::Failed(error.to_string()), |()| Answer::Done(shared.report()))
}

/// Changes the entry of the pool `id` in the configuration file, and then in the running node.
async fn configure(shared: &Shared, id: PoolId, command: PoolCommand) -> anyhow::Result<()> {
    let nodes = shared.nodes();
    let (stage, listed) = (nodes.stages().of(id), nodes.topology.pool(id));
    let has_nodes_up = listed.is_some_and(|pool| pool.nodes().any(|node| nodes.state(node).is_some()));
    match (&command, stage) {
        _ if nodes.own().group.is_none() => bail!("it has not found its store yet"),
        (PoolCommand::Add(_), Some(PoolStage::Leaving | PoolStage::Removed)) => {
            bail!("the store has had a pool {id}");
        }
        (PoolCommand::Forget(_), Some(PoolStage::Attached | PoolStage::Leaving)) => {
            bail!("the store still uses pool {id}");
        }
        (PoolCommand::Forget(_), None) if has_nodes_up => bail!("stop the nodes of pool {id} first"),
        _ => {}
    }
    let edit = shared.edit_pools.get().context("it has no configuration file")?.clone();
    let edited = crate::blocking(move || edit(&command)).await.map_err(Error::msg)?;
    // Other edits of the file still need a restart, and removed nodes are listed until then.
    if stage.is_none() || listed.is_none() {
        let mut topology = crate::Topology::clone(&shared.topology());
        topology.pools.retain(|pool| pool.id != id);
        topology.pools.extend(edited.pool(id).cloned());
        topology.pools.sort_by_key(|pool| pool.id);
        shared.set_topology(topology);
    }
    Ok(())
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
    if lost.contains(&group.id.pool) {
        shared.recover.notify_one();
    }
    let has_primary = |nodes: &Nodes| nodes.primary().is_some_and(|(_, primacy)| primacy.term >= term_min);
    timeout(PRIMARY_WAIT_MAX, shared.until(&has_primary)).await.map_err(|_| {
        anyhow!("the pool is given up, but the store does not serve yet: {}", shared.report().problems.join("; "))
    })
}
