//! The role `site` on one of several nodes: a store node and, on one of them, the site's replicator.
//!
//! The replicator uses the private API of its own node, which forwards to the primary.
use super::Failed::{self, Configuration, Internal};
use super::replicator::{self, LocalNode};
use super::store::node;
use super::{exit_code, print_problems};
use crate::{config, shutdown};
use anyhow::Context;
use serde_json::{Value as Json, json};
use std::net::TcpListener;
use std::path::Path;
use storage_engine::node::OpenOptions;
use tokio_util::sync::CancellationToken;

/// Runs the node that `file` configures, and a replicator if `replicator_file` exists. Returns the exit code after a shutdown
/// signal. The other arguments are those of [`super::site::run_on`].
pub async fn run(
    file: &Path,
    replicator_file: &Path,
    new_store: bool,
    reserved: Vec<TcpListener>,
    listening: &(dyn Fn(&Json) + Sync),
) -> u8 {
    let replicator = replicator_file.exists().then(|| config::replicator(Some(replicator_file), None));
    match (config::store(file), replicator.transpose()) {
        (Ok(store), Ok(replicator)) => {
            exit_code(serve(file, store, replicator_file, replicator, new_store, reserved, listening).await)
        }
        (Err(problems), _) | (_, Err(problems)) => print_problems(&problems),
    }
}

async fn serve(
    file: &Path,
    mut store: config::Store,
    replicator_file: &Path,
    replicator: Option<config::Replicator>,
    new_store: bool,
    mut reserved: Vec<TcpListener>,
    listening: &(dyn Fn(&Json) + Sync),
) -> Result<(), Failed> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers").map_err(Internal)?;
    let cluster = store.cluster.take().context("a node needs a `cluster` section").map_err(Configuration)?;
    let (site, name, files) = (store.origin.clone(), cluster.node.clone(), store.api.files.clone());
    // The links need the node while they drain, so it stops after the replicator.
    let stop_node = if replicator.is_some() { CancellationToken::new() } else { stop.clone() };
    let options = OpenOptions::default();
    let (bound, handle, node) =
        Box::pin(node::start(file, store, cluster, new_store, options, &mut reserved, stop_node.clone())).await?;
    let announce = |replicator: &Json| {
        listening(&json!({
            "site": site, "node": name, "s3": bound["s3"], "probes": bound["admin"], "admin": replicator["admin"],
            "console_url": bound["console_url"],
        }));
    };
    let Some(settings) = replicator else {
        announce(&Json::Null);
        return node.await;
    };
    let endpoint = bound["api"].as_str().context("the private API is not bound").map_err(Internal)?.to_owned();
    let local = LocalNode { handle, endpoint, files, reserved, listening: &announce };
    let (stored, replicated) = tokio::join!(
        async {
            let _then = stop.clone().drop_guard();
            node.await
        },
        async {
            let _then = stop_node.drop_guard();
            Box::pin(replicator::serve_until(settings, Some(replicator_file), stop.clone(), Some(local))).await
        },
    );
    replicated.and(stored)
}
