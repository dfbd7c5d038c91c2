//! The commands that an operator sends to a node. They use the node port, so they work without a primary or a replicator.
pub use crate::net::{Command, PoolCommand};

use crate::net::{self, Hello, NodeTls, PROTOCOLS, Purpose};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage_core::identity::{self, Identity, IdentityFiles};
use storage_core::release;
use storage_object::cluster::ClusterReport;
use tokio::time::timeout;

/// How long a command may take. The node gives up earlier.
const COMMAND_MAX: Duration = Duration::from_secs(150);

/// A node's answer to a command.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    Done(ClusterReport),
    Failed(String),
}

/// Why a command has not succeeded.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Identity(#[from] identity::Error),
    #[error("cannot reach the node at {address}: {error}")]
    Unreachable { address: String, error: io::Error },
    /// The node has refused the command, or could not complete it.
    #[error("{0}")]
    Failed(String),
}

/// Sends a command to the node at `address` with the store's certificate, and returns the state of the nodes afterwards.
///
/// # Errors
/// [`CommandError`].
pub fn send(
    address: &str,
    files: IdentityFiles,
    command: Command,
) -> BoxFuture<'_, Result<ClusterReport, CommandError>> {
    exchange(address, files, Purpose::Command(command))
}

/// Sends a command about pools, as [`send`] does.
///
/// # Errors
/// [`CommandError`].
pub fn send_for_pools(
    address: &str,
    files: IdentityFiles,
    command: PoolCommand,
) -> BoxFuture<'_, Result<ClusterReport, CommandError>> {
    exchange(address, files, Purpose::Pools(command))
}

fn exchange(
    address: &str,
    files: IdentityFiles,
    purpose: Purpose,
) -> BoxFuture<'_, Result<ClusterReport, CommandError>> {
    Box::pin(async move {
        let tls = NodeTls { authorities: files.authorities.clone(), identity: Arc::new(Identity::load(files).await?) };
        let hello = Hello { protocols: PROTOCOLS, release: release::name().into(), agreement: None, purpose: None };
        let exchange = async {
            let addresses = Vec::from_iter(tokio::net::lookup_host(address).await?);
            let mut socket = net::connect(&addresses, &tls, hello, purpose).await?;
            timeout(COMMAND_MAX, net::receive::<Answer>(&mut socket)).await?
        };
        match exchange.await {
            Ok(Answer::Done(report)) => Ok(report),
            Ok(Answer::Failed(why)) => Err(CommandError::Failed(why)),
            Err(error) => Err(CommandError::Unreachable { address: address.into(), error }),
        }
    })
}
