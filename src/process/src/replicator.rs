//! The role `replicator`: a replicator in its own process, which uses its store's private API. The Site resource gives the
//! store's address. The replicator starts without the store and waits for it. `external.rs` runs a replicator on an
//! external store, and `failover.rs` one that keeps its journal in the store.
use super::Failed::{Configuration, Internal};
use super::private_files::PrivateFiles;
use super::replication::{Bound, Replication};
use super::{Failed, exit_code, print_problems, write_ports};
use anyhow::{Context, anyhow};
use futures::future::BoxFuture;
use isthmus_backend::bundled::network::NetworkStore;
use isthmus_backend::bundled::network::line::Target;
use isthmus_config as config;
use isthmus_report::{OtherCertificate, Validity};
use isthmus_support::{certificate, shutdown};
use isthmus_telemetry::metrics::Metrics;
use isthmus_telemetry::trace;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_core::identity::{Identity, IdentityFiles};
use storage_core::worker::Worker;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const NO_CERTIFICATE: &str = "cannot read the client certificate for the store";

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

/// A replicator's connection to the private API of its store. It ends when this value is dropped.
pub(super) struct RemoteStore {
    pub store: Arc<NetworkStore>,
    /// Ends the connection.
    pub closed: CancellationToken,
    target: Target,
    identity: Arc<Identity>,
    tasks: TaskTracker,
}

impl Drop for RemoteStore {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

impl RemoteStore {
    /// Connects to the store that the Site resource names.
    pub async fn of_site(replication: &Replication) -> Result<RemoteStore, Failed> {
        let site = &replication.site;
        site.check_bundled().map_err(|message| Configuration(anyhow!(message)))?;
        let identity = replication.store_identity().await.context(NO_CERTIFICATE).map_err(Configuration)?;
        let target = Target {
            identity: certificate::store_id(&site.trust_domain, &site.site_id),
            endpoint: site.api_endpoint.clone(),
            server_name: site.api_server_name.clone(),
            origin: site.site_id.clone(),
        };
        Ok(RemoteStore::connect(replication, target, identity))
    }

    /// Connects to the node in this process, with that node's certificate. Those of all nodes are valid for `localhost`.
    pub async fn of_node(
        replication: &Replication,
        endpoint: String,
        files: IdentityFiles,
    ) -> Result<RemoteStore, Failed> {
        replication.site.check_bundled().map_err(|message| Configuration(anyhow!(message)))?;
        let identity = Identity::load(files).await.context(NO_CERTIFICATE).map_err(Configuration)?;
        let origin = replication.site.site_id.clone();
        let target =
            Target { identity: identity.uri().unwrap_or_default(), endpoint, server_name: "localhost".into(), origin };
        Ok(RemoteStore::connect(replication, target, Arc::new(identity)))
    }

    fn connect(replication: &Replication, target: Target, identity: Arc<Identity>) -> RemoteStore {
        let (tasks, closed) = (TaskTracker::new(), CancellationToken::new());
        let (reloaded, until) = (identity.clone(), closed.clone());
        let reloading = async move { reloaded.keep_fresh_as(Worker::start("certificate/store-client"), until).await };
        tasks.spawn(replication.workers.scope(reloading));
        let store = Arc::new(NetworkStore::start(target.clone(), identity.clone(), &tasks, closed.clone()));
        RemoteStore { store, closed, target, identity, tasks }
    }

    /// Logs the replicator's addresses, and writes them to the file of bound ports.
    pub fn announce(&self, addresses: &serde_json::Value, ports_file: Option<&Path>) -> Result<(), Failed> {
        tracing::info!(site = self.target.origin, store = self.target.endpoint, %addresses, "Listening.");
        write_ports(ports_file, addresses).map_err(Internal)
    }

    /// Runs the replicator until `stop` is cancelled and its links have drained.
    pub fn replicate(&self, replication: Bound, stop: CancellationToken) -> BoxFuture<'_, ()> {
        let (site, store, identity) = (&self.target.origin, self.store.clone(), self.identity.clone());
        trace::at_site(site);
        let replication = replication.also_showing(Arc::new(move || {
            let shown = identity.valid_millis().map(Validity::from);
            Vec::from_iter(shown.map(|holds| OtherCertificate { whose: "the private API client's".into(), holds }))
        }));
        let replication =
            replication.with_accounts(store.clone()).with_provisioning(store.clone()).taking_commands(store.clone());
        let (metrics, clock) = (Metrics::of(site), Arc::new(SystemClock));
        Box::pin(replication.run_on(store, metrics, clock, &self.tasks, stop, self.closed.clone(), Arc::default()))
    }
}
