//! The role `replicator`: a replicator in its own process, which uses its store's private API. The Site resource gives the
//! store's address. The replicator starts without the store and waits for it. `external.rs` runs a replicator on an
//! external store.
use super::Failed;
use super::Failed::{Configuration, Internal};
use super::private_files::PrivateFiles;
use super::replication::Replication;
use super::{exit_code, print_problems, write_ports};
use crate::certificate;
use crate::config;
use crate::report::{OtherCertificate, Validity};
use crate::shutdown;
use crate::store::bundled::network::NetworkStore;
use crate::store::bundled::network::line::Target;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::trace;
use anyhow::{Context, anyhow};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_engine::clock::{Clock, SystemClock};
use storage_engine::identity::{Identity, IdentityFiles};
use storage_engine::worker::Worker;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Runs the `replicator` role until it receives a shutdown signal, and returns the exit code.
pub async fn run(file: Option<&Path>, kubeconfig: Option<PathBuf>) -> u8 {
    match config::replicator(file, kubeconfig) {
        Ok(settings) => exit_code(serve(settings, file).await),
        Err(problems) => print_problems(&problems),
    }
}

async fn serve(settings: config::Replicator, file: Option<&Path>) -> Result<(), Failed> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers").map_err(Internal)?;
    serve_until(settings, file, stop, None).await
}

/// A store node in this process, which the replicator uses instead of the store that the Site resource names.
pub(super) struct LocalNode<'a> {
    pub handle: storage_cluster::ClusterHandle,
    /// The address of the node's private API.
    pub endpoint: String,
    /// The node's certificate, which the replicator presents too. Those of all nodes are valid for `localhost`.
    pub files: IdentityFiles,
    /// Listeners that were bound in advance.
    pub reserved: Vec<std::net::TcpListener>,
    /// Called with the replicator's addresses once it listens.
    pub listening: &'a (dyn Fn(&serde_json::Value) + Sync),
}

/// Runs the replicator until `stop` is cancelled and its links have drained.
pub(super) async fn serve_until(
    settings: config::Replicator,
    file: Option<&Path>,
    stop: CancellationToken,
    mut node: Option<LocalNode<'_>>,
) -> Result<(), Failed> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let ports_file = settings.ports_file.clone();
    let private_files = PrivateFiles::prepare(None, Some(&settings));
    // This may wait for an API server that is away.
    let Some(opened) = stop.run_until_cancelled(Replication::open(settings, file)).await else { return Ok(()) };
    let replication = opened?;
    if replication.site.external.is_some() && node.is_none() {
        return Box::pin(super::external::serve(replication, private_files, Vec::new(), &|_| (), stop)).await;
    }
    replication.site.check_bundled().map_err(|message| Configuration(anyhow!(message)))?;
    let identity = match &node {
        Some(node) => Identity::load(node.files.clone()).await.map(Arc::new).map_err(anyhow::Error::from),
        None => replication.store_identity().await,
    };
    let identity = identity.context("cannot read the client certificate for the store").map_err(Configuration)?;
    let site = replication.site.clone();
    let workers = replication.workers.clone();
    let mut target = Target {
        identity: certificate::store_id(&site.trust_domain, &site.site_id),
        endpoint: site.api_endpoint,
        server_name: site.api_server_name,
        origin: site.site_id.clone(),
    };
    let mut reserved = Vec::new();
    if let Some(node) = &mut node {
        let identity = identity.uri().unwrap_or_default();
        target = Target { identity, endpoint: node.endpoint.clone(), server_name: "localhost".into(), ..target };
        reserved.append(&mut node.reserved);
    }

    let replication = replication.bind_reserved(reserved).await.map_err(Configuration)?;
    private_files.restrict();
    let addresses = replication.addresses();
    tracing::info!(site = site.site_id, store = target.endpoint, %addresses, "Listening.");
    write_ports(ports_file.as_deref(), &addresses).map_err(Internal)?;
    if let Some(node) = node {
        (node.listening)(&addresses);
        // Every worker would log a warning, which hides the commands that were just printed for the other nodes.
        stop.run_until_cancelled(node.handle.joined()).await;
    }

    trace::at_site(&site.site_id);
    let tasks = TaskTracker::new();
    // While they drain, the links still need the store.
    let drained = CancellationToken::new();
    let (reloaded, until) = (identity.clone(), stop.clone());
    tasks.spawn(
        workers.scope(async move { reloaded.keep_fresh_as(Worker::start("certificate/store-client"), until).await }),
    );
    let to_store = identity.clone();
    let replication = replication.also_showing(Arc::new(move || {
        let shown = to_store.valid_millis().map(Validity::from);
        shown.into_iter().map(|holds| OtherCertificate { whose: "the private API client's".into(), holds }).collect()
    }));
    let store = Arc::new(NetworkStore::start(target, identity, &tasks, drained.clone()));
    let replication =
        replication.administering(store.clone()).provisioning(store.clone()).taking_commands(store.clone());
    let neighbours = Arc::default();
    replication.run(store, Metrics::of(&site.site_id), clock, &tasks, stop, drained.clone(), neighbours).await;
    drained.cancel();
    tracing::info!("Stopped.");
    Ok(())
}
