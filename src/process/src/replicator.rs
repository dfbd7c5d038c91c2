//! The role `replicator`: a replicator in its own process, which uses its store's private API. The Site resource gives the
//! store's address. The replicator starts without the store and waits for it. `external.rs` runs a replicator on an
//! external store, and `failover.rs` one that keeps its journal in the store.
use super::Failed::{Configuration, Internal};
use super::private_files::PrivateFiles;
use super::remote_store::RemoteStore;
use super::replication::Replication;
use super::{Failed, exit_code, print_problems};
use anyhow::Context;
use futures::future::BoxFuture;
use isthmus_config as config;
use isthmus_support::shutdown;
use std::path::{Path, PathBuf};

/// Runs the `replicator` role until it receives a shutdown signal, and returns the exit code.
pub async fn run(file: Option<&Path>, kubeconfig: Option<PathBuf>) -> u8 {
    match config::replicator(file, kubeconfig) {
        Ok(settings) => exit_code(serve_boxed(settings).await),
        Err(problems) => print_problems(&problems),
    }
}

/// Returns a boxed future, so that this crate compiles it instead of each crate that awaits it.
fn serve_boxed(settings: config::Replicator) -> BoxFuture<'static, Result<(), Failed>> {
    Box::pin(serve(settings))
}

async fn serve(settings: config::Replicator) -> Result<(), Failed> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers").map_err(Internal)?;
    let private_files = PrivateFiles::prepare(None, Some(&settings));
    if settings.journal_in_store {
        return Box::pin(super::failover::serve(settings, private_files, stop)).await;
    }
    let ports_file = settings.ports_file.clone();
    // This may wait for an API server that is unreachable.
    let Some(opened) = stop.run_until_cancelled(Replication::open(settings)).await else { return Ok(()) };
    let replication = opened?;
    if replication.site.external.is_some() {
        return Box::pin(super::external::serve(replication, private_files, Vec::new(), &|_| (), stop)).await;
    }
    let store = RemoteStore::of_site(&replication).await?;
    let replication = replication.bind().await.map_err(Configuration)?;
    private_files.restrict();
    store.announce(&replication.addresses(), ports_file.as_deref())?;
    store.replicate(replication, stop).await;
    tracing::info!("Stopped.");
    Ok(())
}
