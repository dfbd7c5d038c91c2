//! The operator's requests about pools, which arrive through the private API and the admin API.
use super::pools::PoolReport;
use crate::pools::PoolId;
use crate::{Error, Objects};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage_core::worker::WorkerError;

/// The name of the worker that attaches the configured pools on one machine.
pub const CONFIGURATION_WORKER: &str = "pool-configuration";

/// A request about pools. Each can be repeated safely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolRequest {
    List,
    Drain(PoolId),
    Cancel(PoolId),
    Remove(PoolId),
}

/// The pools of a store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PoolList {
    /// All pools that the store has or had.
    pub pools: Vec<PoolReport>,
    /// Whether the store runs on several nodes.
    pub spans_nodes: bool,
    /// Why the store refuses all S3 requests, if a pool is missing.
    pub problem: Option<String>,
    /// Why the store cannot apply the pools in its configuration file.
    pub configuration_error: Option<WorkerError>,
}

pub(super) async fn administer_pools(objects: &Objects, request: PoolRequest) -> Result<PoolList, Error> {
    match request {
        PoolRequest::List => drop(Box::pin(objects.sets.load_pools()).await?),
        PoolRequest::Drain(id) => Box::pin(objects.pools.drain_pool(id)).await?,
        PoolRequest::Cancel(id) => Box::pin(objects.sets.cancel_drain(id)).await?,
        PoolRequest::Remove(id) => Box::pin(objects.sets.remove_pool(id)).await?,
    }
    Ok(PoolList {
        pools: objects.pools.statuses().iter().map(PoolReport::from).collect(),
        spans_nodes: objects.cluster.cluster_report().is_some(),
        problem: objects.sets.pools_problem(),
        configuration_error: pool_configuration_error(objects),
    })
}

pub(super) fn pool_configuration_error(objects: &Objects) -> Option<WorkerError> {
    let mut failing = objects.workers().list().into_iter().filter(|worker| worker.consecutive_failures > 0);
    failing.find(|worker| worker.name == CONFIGURATION_WORKER)?.last_error
}
