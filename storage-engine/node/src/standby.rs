//! The parts of a store that spans several nodes.
//!
//! Every node keeps a [`Standby`]: a store without drives, which has the listeners, the configuration and the clients of
//! outside services. From it, the node creates a [`TermStore`] whenever it becomes the primary or serves reads without one.
use super::{OpenOptions, StartError, StoreNode, limits, open_audit_log, read_files, volumes};
use futures::future::{BoxFuture, OptionFuture};
use hyper::Request;
use hyper::body::Incoming;
use s3s::{HttpError, HttpResponse};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use storage_api::serve::ApiServer;
use storage_core::clock::Clock;
use storage_core::identity::Identity;
use storage_core::listen::{Activity, Stream};
use storage_core::worker::Worker;
use storage_model::version::Origin;
use storage_object::pools::Pool;
use storage_object::{self as object, Objects, SetInTerm};
use storage_s3::direct::{Allowance, AllowanceRequest};
use storage_s3::{AuditArchive, AuditKeeper, BucketArchive, Connection, RoutedConnections, S3Listener};
use storage_services::account::Accounts;
use storage_services::config::Settings;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How often a node reads its accounts again, whether or not it is the primary.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// How long a takeover waits for the KMS. It then starts with the master keys that the node has already decrypted.
const KEYS_WAIT_MAX: Duration = Duration::from_secs(1);

impl StoreNode {
    /// Creates a store without drives for one node of a cluster. It is configured and bound like any other, and then becomes a
    /// [`Standby`].
    ///
    /// # Errors
    /// [`StartError`]; its text says what to do.
    pub async fn without_drives(
        settings: &Settings,
        clock: Arc<dyn Clock>,
        origin: Origin,
        options: OpenOptions,
    ) -> Result<StoreNode, StartError> {
        // The parity refers to the drives of all nodes.
        Settings { parity: None, ..settings.clone() }.check()?;
        limits::share_among_drives(&settings.limits, settings.all_drives().len());
        let (declared, certificate) = read_files(settings).await?;
        if options.create_drive_directories {
            volumes::create_drive_directories(&settings.all_drives()).await;
        }
        let audit = open_audit_log(settings, &*clock)?;
        let objects = Objects::new(Vec::new(), 0, clock.clone(), origin);
        let accounts = Accounts::new(objects.clone(), declared);
        let node = StoreNode::assemble(objects, accounts, settings, audit, clock, None);
        if let Some(file) = &settings.encryption_keys_file {
            node.objects.keys().set_file(file.clone());
        }
        if settings.encryption_vault.is_none() {
            node.read_master_keys().await;
        }
        Ok(StoreNode { certificate, ..node })
    }
}

/// What a node of a cluster keeps from one term to the next.
///
/// The methods return boxed futures, so that the store is compiled only in this crate.
pub struct Standby {
    node: StoreNode,
    settings: Settings,
    options: OpenOptions,
}

impl Standby {
    /// Wraps a store that [`StoreNode::without_drives`] has created.
    pub fn new(node: StoreNode, settings: Settings, options: OpenOptions) -> Standby {
        Standby { node, settings, options }
    }

    /// Takes the S3 listener and that of the private API. `None` unless both are bound.
    pub fn take_listeners(&mut self) -> Option<(TcpListener, TcpListener)> {
        self.node.listener.take().zip(self.node.api.as_mut()?.listener.take())
    }

    /// Returns the TLS identity of the private API, which the nodes also use among themselves.
    pub fn identity(&self) -> Option<Arc<Identity>> {
        self.node.api_identity()
    }

    /// Returns the node's wall clock.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.node.clock.clone()
    }

    /// Returns the object layer without drives, which has the node's clock, metrics and workers.
    pub fn objects(&self) -> &Objects {
        &self.node.objects
    }

    /// Returns the accounts of this node's configuration.
    pub fn accounts(&self) -> &Accounts {
        &self.node.accounts
    }

    /// Returns the settings with which the node started.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Counts bytes of a direct transfer against the bandwidth limits, which this node keeps from one term to the next.
    pub fn grant(&self, request: &AllowanceRequest) -> Allowance {
        self.node.gate.rates.grant(request)
    }

    /// Serves S3 for a store of `drives` drives until `stop` is cancelled, and lets the requests in progress finish.
    pub fn serve_s3<'a>(
        &'a self,
        listener: TcpListener,
        drives: usize,
        routed: RoutedConnections,
        stop: &'a CancellationToken,
    ) -> BoxFuture<'a, ()> {
        let node = &self.node;
        let s3 = S3Listener { gate: node.gate.clone(), certificate: node.certificate.clone(), metrics: node.metrics() };
        let limits = limits::for_this_process(&node.limits, self.settings.all_drives().len());
        Box::pin(async move { Arc::new(s3).serve(listener, &limits, drives, Some(routed), stop).await })
    }

    /// Reloads the node's files and ships its audit log until `stop` is cancelled.
    pub fn run_workers<'a>(&'a self, archive: Arc<dyn AuditArchive>, stop: &'a CancellationToken) -> BoxFuture<'a, ()> {
        let node = &self.node;
        Box::pin(node.objects.workers().scope(async move {
            let log = node.audit.clone().filter(|_| self.settings.audit_bucket.is_some());
            let keeper = log.map(|log| AuditKeeper::with_archive(log, node.objects(), archive));
            let keep_fresh = |identity: Arc<Identity>| {
                identity.keep_fresh_as(Worker::start("certificate/private-api"), stop.clone())
            };
            let accounts = async {
                let worker = Worker::start("node/accounts-reload");
                loop {
                    sleep(storage_core::clock::poll_interval(RELOAD_INTERVAL)).await;
                    worker.pass(self.reload_accounts()).await;
                }
            };
            tokio::join!(
                node.objects.workers().supervise(stop),
                node.reload_certificate(stop),
                node.keep_master_keys("node/master-keys", stop),
                stop.run_until_cancelled(accounts),
                OptionFuture::from(node.api_identity().map(keep_fresh)),
                OptionFuture::from(keeper.as_ref().map(|keeper| keeper.run(stop))),
                OptionFuture::from(node.audit_sender.as_ref().map(|sender| sender.run(stop))),
            );
        }))
    }

    async fn reload_accounts(&self) {
        if let Some(read) = &self.node.read_again {
            self.node.accounts.read_again(read.clone()).await;
            self.node.gate.rates.reload().await;
        }
    }

    /// Returns the settings as the configuration file has them now, if it can be read.
    async fn reloaded_settings(&self) -> Option<Settings> {
        let read = self.node.read_again.clone()?;
        tokio::task::spawn_blocking(move || read()).await.ok()?.ok()
    }

    fn store_for(&self, pools: &[Pool<SetInTerm>]) -> StoreNode {
        let standby = &self.node;
        let objects = standby.objects.for_pools(pools);
        if !self.options.wait_for_replicator {
            objects.completeness.trust_empty_drives();
        }
        standby.gate.serve_drills_of(&objects);
        let accounts = standby.accounts.for_term(objects.clone());
        let rates = Some(standby.gate.rates.clone());
        let node =
            StoreNode::assemble(objects, accounts, &self.settings, standby.audit.clone(), standby.clock.clone(), rates);
        if let Some(service) = standby.gate.admin.service.get() {
            node.serve_admin(service.clone());
        }
        StoreNode { gate: node.gate.sharing_failures_of(&standby.gate), read_again: standby.read_again.clone(), ..node }
    }

    fn finish(&self, node: StoreNode, is_read_only: bool) -> TermStore {
        let api = self.node.api.as_ref().map(|api| api.server.for_term(node.objects(), is_read_only));
        let api = api.map(|api| api.with_relay(node.relay()));
        let api = api.map(|api| Arc::new(api.with_accounts(node.accounts()).with_provisioner(node.provisioner())));
        let audit = self.settings.audit_bucket.clone().map(|bucket| BucketArchive { objects: node.objects(), bucket });
        TermStore { node, api, audit }
    }

    /// Creates the store of a new primary. What cannot be read or written yet is retried while it runs.
    pub fn begin_pools<'a>(&'a self, pools: &'a [Pool<SetInTerm>]) -> BoxFuture<'a, TermStore> {
        Box::pin(async move {
            let ((), reloaded) = tokio::join!(self.reload_accounts(), self.reloaded_settings());
            let current = reloaded.as_ref().unwrap_or(&self.settings);
            let mut node = self.store_for(pools).with_healing(&self.settings);
            drop(node.objects.sets.load_pools().await);
            if let Err(error) = node.objects.pools.abandon_pools_of_nodes().await {
                tracing::warn!(%error, "Cannot abandon a pool yet.");
            }
            node.send_events_to(&self.settings, &self.node.event_connections);
            node.events.set_allowed_buckets(&current.event_receivers);
            volumes::load_completeness(&node.objects).await;
            drop(timeout(KEYS_WAIT_MAX, node.read_master_keys()).await);
            node.deferred_buckets = node.try_buckets(current).await;
            drop(node.accounts.read_made().await);
            self.finish(node, false)
        })
    }

    /// Creates a store that only reads. It never refreshes its caches, so it must be replaced after a short time.
    pub fn begin_reading_pools(&self, pools: &[Pool<SetInTerm>]) -> TermStore {
        let node = self.store_for(pools);
        // No events arise here, so a client that listens for them must ask again.
        node.events.ends.cancel();
        node.relay().close();
        self.finish(node, true)
    }

    /// Reads what a store from [`Self::begin_reading_pools`] needs before it answers S3 requests.
    ///
    /// # Errors
    /// Too few drives answer.
    pub fn load_for_reading<'a>(&'a self, store: &'a TermStore) -> BoxFuture<'a, Result<(), object::Error>> {
        Box::pin(async move {
            store.node.objects.completeness.track_completeness().await?;
            store.node.accounts.load().await
        })
    }
}

/// The store as one primary, or one read-only node, runs it.
pub struct TermStore {
    node: StoreNode,
    /// The server of the private API, if the node has one.
    api: Option<Arc<ApiServer>>,
    /// The audit bucket, if one is configured.
    pub audit: Option<BucketArchive>,
}

impl TermStore {
    /// Answers one S3 request.
    pub fn answer(
        &self,
        request: Request<Incoming>,
        from: Connection,
    ) -> BoxFuture<'_, Result<HttpResponse, HttpError>> {
        Box::pin(self.node.gate.answer(request, from))
    }

    /// Serves one connection to the private API, from its TLS handshake until it closes or `stop` is cancelled.
    pub fn serve_api(
        &self,
        stream: Box<dyn Stream>,
        from: SocketAddr,
        activity: Arc<Activity>,
        stop: CancellationToken,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(api) = self.api.clone() {
                api.serve(stream, from, activity, stop).await;
            }
        })
    }

    /// Returns the secret key with which a request claims to be signed.
    pub fn secret_of(&self, request: &hyper::http::request::Parts) -> Option<String> {
        storage_s3::direct::secret_of(&self.node.accounts, request, self.node.objects.now_millis())
    }

    /// Returns the object layer.
    pub fn objects(&self) -> &Objects {
        &self.node.objects
    }

    /// Runs the primary's background workers until `stop` is cancelled. The future may be dropped at any time.
    pub fn run_workers<'a>(&'a self, stop: &'a CancellationToken) -> BoxFuture<'a, ()> {
        let event_streams = self.node.events.ends.clone().drop_guard();
        Box::pin(self.node.objects.workers().scope(async move {
            self.node.run_workers(stop).await;
            drop(event_streams);
        }))
    }
}
