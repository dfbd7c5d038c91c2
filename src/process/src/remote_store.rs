//! [`RemoteStore`]: how a replicator reaches a store through its private API, and runs on it.
use super::Failed::{Configuration, Internal};
use super::replication::{Bound, Replication};
use super::{Failed, write_ports};
use anyhow::{Context, anyhow};
use futures::future::BoxFuture;
use isthmus_backend::bundled::network::NetworkStore;
use isthmus_backend::bundled::network::line::Target;
use isthmus_report::{OtherCertificate, Validity};
use isthmus_support::certificate;
use isthmus_telemetry::metrics::Metrics;
use isthmus_telemetry::trace;
use std::path::Path;
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_core::identity::{Identity, IdentityFiles};
use storage_core::worker::Worker;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const NO_CERTIFICATE: &str = "cannot read the client certificate for the store";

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
        Box::pin(replication.run(store, metrics, clock, &self.tasks, stop, self.closed.clone(), Arc::default()))
    }
}
