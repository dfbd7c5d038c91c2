//! The store node: opens the drives, binds the S3 listener and the optional private API, runs them together with the
//! background workers, and stops them in order.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

mod buckets;
mod cgroup;
mod healers;
mod limits;
mod pools;
mod standby;
mod volumes;

use futures::future::{BoxFuture, OptionFuture, join_all};
use healers::Healers;
use pools::ConfiguredPools;
pub use pools::{abandon_pools, read_pool_map, readable_pools};
pub use standby::{Standby, TermStore};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_api::serve as api;
use storage_core::clock::Clock;
use storage_core::identity::{self, Identity, ServerCertificate};
use storage_core::listen::bind;
use storage_core::metrics::Metrics;
use storage_core::seal::{KeyService, key_file, service};
use storage_core::text_file;
use storage_core::worker::{self, Worker};
use storage_drive::{self as drive, Drive};
use storage_model::version::Origin;
use storage_object::pools::PoolKeeper;
use storage_object::{self as object, Collector, Expirer, Objects, TierKeeper};
use storage_s3::{self as s3, AuditKeeper, AuditLog, AuditReceiver, AuditSender, InventoryWriter};
use storage_services::account::{Accounts, Declaration, ReadAgain, SecretError};
use storage_services::config::{self, Settings};
use storage_services::event::{EventReceiver, EventRegistry, EventSenders};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
pub use volumes::OpenOptions;

/// How often the file of the master keys is read again.
const KEYS_INTERVAL: Duration = Duration::from_mins(1);
/// How often the master key file is read again while there is a problem with the keys.
const KEYS_RETRY: Duration = Duration::from_secs(3);

/// How long a start waits for new drives to be formatted. The healer finishes that in the background.
const NEW_DRIVES_WAIT_MAX: Duration = Duration::from_secs(3);

/// Why a node did not start. No port was bound.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings are invalid.
    #[error(transparent)]
    Settings(#[from] config::Invalid),
    /// The drives cannot be opened as a store.
    #[error(transparent)]
    Drives(#[from] drive::OpenError),
    /// A pool that the store needs, or that is newly configured, cannot be used.
    #[error("{0}")]
    Pools(String),
    /// A secret key cannot be read.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The master keys cannot be read.
    #[error("cannot read the master keys in {}: {why}", .file.display())]
    MasterKeys { file: PathBuf, why: String },
    /// The audit log directory cannot be written.
    #[error("cannot open the audit log in {}", .folder.display())]
    Audit { folder: PathBuf, source: io::Error },
    /// A configured bucket could not be created.
    #[error("cannot create bucket {name}")]
    Bucket { name: String, source: object::Error },
    /// The certificate of the S3 listener cannot be used.
    #[error(
        "cannot load the certificate of the S3 listener: {0}; s3_tls_dir must contain tls.crt, a PEM file with the \
         listener's certificate first, and tls.key, the key of that certificate"
    )]
    Certificate(identity::Error),
    /// The TLS certificate, key or CAs of the private API cannot be used.
    #[error("cannot set up TLS for the private API: {0}")]
    Identity(#[from] identity::Error),
}

/// A store: its drives, its object layer and its S3 handler.
pub struct StoreNode {
    objects: Objects,
    accounts: Arc<Accounts>,
    /// The function that reloads the configured users, or `None` if they are never reloaded.
    read_again: Option<ReadAgain>,
    gate: s3::RequestGate,
    limits: config::Limits,
    clock: Arc<dyn Clock>,
    listen: SocketAddr,
    listener: Option<TcpListener>,
    /// The certificate of the S3 listener. Without one, the listener serves plain HTTP.
    certificate: Option<Arc<ServerCertificate>>,
    api: Option<Api>,
    /// The healers of the erasure sets, or `None` if the drives are never replaced.
    healer: Option<Healers>,
    /// The configured pools, or `None` unless the node has opened its drives itself.
    configured_pools: Option<ConfiguredPools>,
    /// The task that archives the audit log, or `None` if the log stays in its directory.
    audit_keeper: Option<AuditKeeper>,
    audit: Option<Arc<AuditLog>>,
    audit_sender: Option<AuditSender>,
    events: Arc<EventRegistry>,
    /// The tasks that deliver bucket events, or `None` if events are not delivered. They are then kept for their targets.
    event_senders: Option<EventSenders>,
    /// The connection to each notification target, by name.
    event_connections: BTreeMap<String, Arc<dyn EventReceiver>>,
    /// The configured buckets that could not be created or updated at startup.
    deferred_buckets: Vec<config::BucketSettings>,
}

/// The private API, if the node has one.
struct Api {
    server: Arc<api::ApiServer>,
    listen: SocketAddr,
    listener: Option<TcpListener>,
}

impl StoreNode {
    /// Opens the drives and creates the configured buckets; binds no port.
    ///
    /// # Errors
    /// [`StartError`]; its text says what to do. The drives are unchanged.
    pub async fn open(settings: &Settings, clock: Arc<dyn Clock>, origin: Origin) -> Result<StoreNode, StartError> {
        StoreNode::open_with(settings, clock, origin, OpenOptions::default()).await
    }

    /// Opens the store like [`StoreNode::open`], and treats empty volumes as `options` say.
    ///
    /// # Errors
    /// As [`StoreNode::open`].
    pub async fn open_with(
        settings: &Settings,
        clock: Arc<dyn Clock>,
        origin: Origin,
        options: OpenOptions,
    ) -> Result<StoreNode, StartError> {
        settings.check()?;
        let (declared, certificate) = read_files(settings).await?;
        if options.create_drive_directories {
            volumes::create_drive_directories(&settings.all_drives()).await;
        }
        let (configured, pools) = ConfiguredPools::open(settings).await?;
        let audit = open_audit_log(settings, &*clock)?;
        let objects = Objects::over_pools(pools, clock.clone(), origin);
        let accounts = Accounts::new(objects.clone(), declared);
        let node = StoreNode::assemble(objects, accounts, settings, audit, clock, None).with_healing(settings);
        if let Err(error) = Box::pin(configured.complete(&node.objects)).await {
            node.close().await;
            return Err(error);
        }
        let audit_keeper = node.audit.clone().zip(settings.audit_bucket.clone());
        let audit_keeper = audit_keeper.map(|(log, bucket)| AuditKeeper::new(log, node.objects.clone(), bucket));
        let node = StoreNode { certificate, audit_keeper, configured_pools: Some(configured), ..node };
        if !options.wait_for_replicator {
            node.objects.completeness.trust_empty_drives();
        }
        volumes::load_completeness(&node.objects).await;
        if let Some(file) = &settings.encryption_keys_file {
            node.objects.keys().set_file(file.clone());
        }
        if settings.encryption_vault.is_none() {
            node.read_master_keys().await;
        }
        let node = match node.make_buckets(settings).await {
            Ok(deferred_buckets) => StoreNode { deferred_buckets, ..node },
            Err(error) => {
                node.close().await;
                return Err(error);
            }
        };
        // If too few drives answer, the accounts are loaded later, while the node runs.
        let _ = node.accounts.read_made().await;
        Ok(node)
    }

    fn with_healing(self, settings: &Settings) -> StoreNode {
        StoreNode { healer: Some(Healers::start(self.objects(), settings, self.gate.rates.rebuild.clone())), ..self }
    }

    /// Creates a node on drives that are already open, with a plain HTTP S3 listener. `users` maps access keys to secret
    /// keys.
    pub fn over(
        drives: Vec<Arc<dyn Drive>>,
        parity: usize,
        settings: &Settings,
        users: BTreeMap<String, String>,
        clock: Arc<dyn Clock>,
        origin: Origin,
    ) -> StoreNode {
        let objects = Objects::new(drives, parity, clock.clone(), origin);
        let accounts = Accounts::new(objects.clone(), Declaration::with_secrets(settings, users));
        StoreNode::assemble(objects, accounts, settings, None, clock, None)
    }

    fn assemble(
        objects: Objects,
        accounts: Accounts,
        settings: &Settings,
        audit: Option<Arc<AuditLog>>,
        clock: Arc<dyn Clock>,
        rates: Option<Arc<s3::RateLimiter>>,
    ) -> StoreNode {
        let rates = rates.unwrap_or_else(|| s3::RateLimiter::new(objects.metrics().clone()));
        let accounts = Arc::new(accounts);
        let events =
            Arc::new(EventRegistry::new(&settings.event_receivers).with_minio_format(settings.minio_event_format));
        let gate = s3::limited_gate(objects.clone(), accounts.clone(), settings, audit.clone(), events.clone(), rates);
        let (limits, listen) = (settings.limits.clone(), settings.s3_listen);
        StoreNode {
            objects,
            accounts,
            read_again: None,
            gate,
            limits,
            clock,
            listen,
            listener: None,
            certificate: None,
            api: None,
            healer: None,
            configured_pools: None,
            audit_keeper: None,
            audit,
            audit_sender: None,
            events,
            event_senders: None,
            event_connections: BTreeMap::new(),
            deferred_buckets: Vec::new(),
        }
    }

    /// Adds a private API for a replicator in another process; binds no port yet.
    ///
    /// # Errors
    /// [`StartError::Identity`], naming the file.
    pub async fn serve_api(&mut self, settings: &api::ApiSettings) -> Result<(), StartError> {
        let identity = Arc::new(Identity::load(settings.files.clone()).await?);
        let (objects, metrics) = (self.objects.clone(), self.metrics());
        let server = api::ApiServer::new(objects, identity, settings.clients.clone(), metrics, self.clock.clone())
            .with_s3_certificate(self.certificate.clone())
            .with_accounts(self.accounts.clone())
            .with_relay(self.relay())
            .with_provisioner(self.provisioner());
        self.api = Some(Api { server: Arc::new(server), listen: settings.listen, listener: None });
        Ok(())
    }

    /// Makes the running node reload its users, groups, policies and secret key files with `read`. `place` is the path of the
    /// configuration file, for messages.
    pub fn reading_again(mut self, place: &Path, read: ReadAgain) -> StoreNode {
        self.accounts.declared_in(place.display().to_string());
        self.read_again = Some(read);
        self
    }

    /// Applies the rate limits that `read` returns. They are read again whenever the configuration is
    /// ([`reading_again`](Self::reading_again)). Only the first call has an effect.
    pub async fn limit_rates(&self, read: config::ReadRateLimits) {
        self.gate.rates.read_from(read);
        self.gate.rates.reload().await;
    }

    /// Sends the audit log, if it is enabled, to `receiver` while the node runs.
    ///
    /// # Errors
    /// The saved delivery position cannot be read.
    pub fn send_audit_to(&mut self, receiver: Arc<dyn AuditReceiver>) -> io::Result<()> {
        self.audit_sender = self.audit.clone().map(|log| AuditSender::new(log, receiver)).transpose()?;
        Ok(())
    }

    /// Delivers bucket events to the configured notification targets while the node runs. `connections` holds the connection
    /// to each target, by name.
    pub fn send_events_to(&mut self, settings: &Settings, connections: &BTreeMap<String, Arc<dyn EventReceiver>>) {
        let first_user = settings.users.first().map_or("isthmus", |user| &user.name);
        let (objects, book) = (self.objects.clone(), self.events.clone());
        let names = (settings.region.as_str(), first_user);
        self.event_connections = connections.clone();
        self.event_senders = Some(EventSenders::new(objects, book, &settings.event_receivers, connections, names));
    }

    /// Sets the service that answers admin requests at the S3 endpoint. Only the first call has an effect.
    pub fn serve_admin(&self, service: Arc<dyn s3::admin::AdminService>) {
        _ = self.gate.admin.service.set(service);
    }
    /// Returns the queue of admin commands, for a replicator in the same process.
    pub fn relay(&self) -> s3::admin::relay::Relay {
        self.gate.admin.relay.clone()
    }
    /// Returns the means to connect to the S3 listener from within this process.
    pub fn local_connector(&self) -> s3::LocalConnector {
        self.gate.local.clone()
    }

    /// The object layer, for a replicator in the same process.
    pub fn objects(&self) -> Objects {
        self.objects.clone()
    }
    /// Returns the store's users, groups, policies and access keys.
    pub fn accounts(&self) -> Arc<Accounts> {
        self.accounts.clone()
    }
    /// Returns the service that describes and creates buckets, for a replicator in the same process.
    pub fn provisioner(&self) -> Arc<s3::provision::Provisioner> {
        self.gate.provisioner.clone()
    }
    /// Returns the task that writes scheduled S3 Inventory reports.
    pub fn inventory_writer(&self) -> InventoryWriter {
        InventoryWriter::of(&self.gate)
    }
    /// Returns the store's metrics.
    pub fn metrics(&self) -> Arc<Metrics> {
        self.objects.metrics().clone()
    }
    /// The certificate of the S3 listener, if it speaks TLS.
    pub fn certificate(&self) -> Option<Arc<ServerCertificate>> {
        self.certificate.clone()
    }
    /// Returns the TLS identity of the private API, if the node serves that API.
    pub fn api_identity(&self) -> Option<Arc<Identity>> {
        self.api.as_ref().map(|api| api.server.identity().clone())
    }

    /// Serves S3 on a listener that is already bound to the configured address.
    pub fn use_s3_listener(&mut self, listener: TcpListener) {
        self.listener = Some(listener);
    }

    /// Binds the listeners. Clients can connect from now on; they are served once [`run`](Self::run) is called.
    ///
    /// # Errors
    /// An address is in use or not local; the error names it.
    pub async fn bind(&mut self) -> io::Result<()> {
        if self.listener.is_none() {
            self.listener = Some(bind("S3", self.listen).await?);
        }
        if let Some(api) = &mut self.api {
            api.listener = Some(bind("the private API", api.listen).await?);
        }
        Ok(())
    }
    /// Address of the S3 listener; `None` before [`bind`](Self::bind).
    pub fn s3_addr(&self) -> Option<SocketAddr> {
        self.listener.as_ref().and_then(|l| l.local_addr().ok())
    }
    /// Address of the private API; `None` before [`bind`](Self::bind) or without one.
    pub fn api_addr(&self) -> Option<SocketAddr> {
        self.api.as_ref()?.listener.as_ref().and_then(|l| l.local_addr().ok())
    }

    /// Serves until `stop` is cancelled, finishes requests, and closes the drives. Binds first if [`bind`](Self::bind)
    /// was not called.
    ///
    /// If the future is dropped, the effect is that of a kill: everything acked is durable.
    ///
    /// # Errors
    /// The listener could not be bound; the drives are closed.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, io::Result<()>> {
        // Boxed, so that the store is compiled once and with this package's settings, not in each crate that awaits it.
        let workers = self.objects.workers().clone();
        Box::pin(workers.scope(self.serve(stop)))
    }

    async fn serve(mut self, stop: CancellationToken) -> io::Result<()> {
        if let Some(healer) = &self.healer {
            drop(tokio::time::timeout(NEW_DRIVES_WAIT_MAX, healer.look_at_vacant()).await);
        }
        let bound = if self.listener.is_none() { self.bind().await } else { Ok(()) };
        let api = self.api.take().and_then(|api| Some((api.server, api.listener?)));
        let api = async {
            if let Some((server, listener)) = api {
                server.run(listener, stop.clone()).await;
            }
        };
        let listener = self.listener.take();
        let s3 = async {
            if let Some(listener) = listener {
                let (gate, certificate, metrics) = (self.gate.clone(), self.certificate.clone(), self.metrics());
                let s3 = Arc::new(s3::S3Listener { gate, certificate, metrics });
                let limits = limits::for_this_process(&self.limits, self.objects.sets.drives().len());
                tokio::join!(self.reload_certificate(&stop), s3.run(listener, &limits, &stop));
            }
        };
        tokio::join!(api, s3, self.run_workers(&stop));
        self.close().await;
        bound
    }

    /// Runs the background workers until `stop` is cancelled.
    async fn run_workers(&self, stop: &CancellationToken) {
        let supervisor = self.objects.workers().supervise(stop);
        let heal = OptionFuture::from(self.healer.as_ref().map(|healer| healer.run(stop)));
        let (collector, expirer) = (Collector::new(self.objects.clone()), Expirer::new(self.objects.clone()));
        let accounts = self.accounts.keep_fresh(self.read_again.clone(), stop);
        let keep_audit = OptionFuture::from(self.audit_keeper.as_ref().map(|keeper| keeper.run(stop)));
        let send_audit = OptionFuture::from(self.audit_sender.as_ref().map(|sender| sender.run(stop)));
        let send_events = OptionFuture::from(self.event_senders.as_ref().map(|senders| senders.run(stop)));
        let end_listening = async {
            stop.cancelled().await;
            self.events.ends.cancel();
            self.relay().close();
        };
        let events = async { tokio::join!(send_events, end_listening) };
        let keep_keys = self.keep_master_keys("master-keys", stop);
        let keep_quotas = self.keep_buckets(self.read_again.clone(), stop);
        let (tiers, inventories) = (TierKeeper::new(self.objects()), self.inventory_writer());
        let pools = PoolKeeper::new(self.objects());
        let configured = self.configured_pools.as_ref();
        let attach = configured.map(|pools| Box::pin(pools.run(&self.objects, self.read_again.clone(), stop)));
        let chores = async {
            tokio::join!(
                supervisor,
                stop.run_until_cancelled(self.objects.coordinator.site_roles.watch_for_pauses()),
                collector.run(stop),
                self.objects.publisher.run(stop),
                expirer.run(stop),
                self.objects.audit.delete_log().run(stop),
                tiers.run(stop),
                inventories.run(stop),
                OptionFuture::from(attach),
                pools.run(stop)
            )
        };
        let loading = stop.run_until_cancelled(volumes::finish_loading(&self.objects));
        let forecast = stop.run_until_cancelled(self.objects.forecaster.sample_growth());
        tokio::join!(loading, forecast, heal, accounts, keep_audit, send_audit, events, keep_keys, keep_quotas, chores);
    }

    /// Sets the KMS that decrypts the master keys. If the KMS is unreachable, the store starts without the keys and retries.
    pub async fn open_keys_by(&self, service: Box<dyn KeyService>) {
        self.objects.keys().set_service(service);
        self.read_master_keys().await;
    }

    /// Reads the master keys, and logs what is wrong with them when that changes.
    async fn read_master_keys(&self) {
        let before = self.objects.keys().held().troubles.clone();
        drop(self.objects.encryptor.read_master_keys().await); // it is among the troubles
        let troubles = self.objects.keys().held().troubles.clone();
        if !troubles.is_empty() {
            worker::fail_quietly(troubles.join("; "));
        }
        if troubles != before {
            match troubles.is_empty() {
                true => tracing::info!("All master keys are available again."),
                false => {
                    tracing::error!(
                        troubles = troubles.join("; "),
                        "Master keys are unavailable, so some encrypted objects cannot be read or written."
                    )
                }
            }
        }
    }

    /// Reads the master keys again, so that a new one is used without a restart.
    async fn keep_master_keys(&self, name: &str, stop: &CancellationToken) {
        if self.objects.keys().file().is_none() {
            return;
        }
        let worker = Worker::start(name);
        let keep = async {
            // The keys were first read before the node started to run.
            let at_start = self.objects.keys().held().troubles.join("; ");
            if !at_start.is_empty() {
                worker.sync_pass(|| worker::fail_quietly(at_start));
            }
            loop {
                // A takeover may have started without waiting for the keys.
                let is_unchecked = !self.objects.sets.drives().is_empty() && self.objects.keys().check().is_err();
                let is_troubled = is_unchecked || !self.objects.keys().held().troubles.is_empty();
                tokio::time::sleep(if is_troubled { KEYS_RETRY } else { KEYS_INTERVAL }).await;
                worker.pass(self.read_master_keys()).await;
            }
        };
        stop.run_until_cancelled(keep).await;
    }

    /// Reads the certificate of the S3 listener again while its files change.
    async fn reload_certificate(&self, stop: &CancellationToken) {
        if let Some(certificate) = &self.certificate {
            certificate.keep_fresh(stop).await;
        }
    }

    async fn close(&self) {
        // Requests can end after the workers.
        self.objects.audit.delete_log().finish().await;
        self.objects.sets.settle().await;
        join_all(self.objects.sets.drives().iter().filter_map(|d| d.maintenance()).map(|d| d.close())).await;
    }
}

/// Checks that the files named in the settings, such as secret keys and the S3 listener's certificate, can be loaded. It
/// opens no drive.
///
/// # Errors
/// [`StartError`], naming the file.
pub async fn check_files(settings: &Settings) -> Result<(), StartError> {
    read_files(settings).await.map(drop)
}

fn open_audit_log(settings: &Settings, clock: &dyn Clock) -> Result<Option<Arc<AuditLog>>, StartError> {
    let Some(folder) = &settings.audit_dir else { return Ok(None) };
    let log = AuditLog::open(folder, clock.now_millis());
    Ok(Some(Arc::new(log.map_err(|source| StartError::Audit { folder: folder.clone(), source })?)))
}

/// The users with their secrets, and the certificate of the S3 listener.
type SecretFiles = (Declaration, Option<Arc<ServerCertificate>>);

async fn read_files(settings: &Settings) -> Result<SecretFiles, StartError> {
    if let Some(file) = &settings.encryption_keys_file {
        let text = text_file::read_async(file).await.map_err(|e| e.to_string());
        let failed = |why| StartError::MasterKeys { file: file.clone(), why };
        let lines = text.and_then(|text| key_file::parse(&text)).map_err(failed)?;
        match (&settings.encryption_vault, lines.last()) {
            (None, _) => _ = service::open(lines, None).await.map_err(failed)?,
            (Some(_), Some(key_file::KeyLine::Plain(key))) => {
                let how = "add a line name:vault:v1:… from `vault write -f transit/datakey/wrapped/KEY`";
                return Err(failed(format!(
                    "the newest key, {}, is not encrypted under store.encryption_vault; {how}",
                    key.name
                )));
            }
            (Some(_), _) => {}
        }
    }
    let declared = Declaration::read(settings).await?;
    let certificate = match &settings.s3_tls_dir {
        Some(folder) => Some(Arc::new(ServerCertificate::load(folder).await.map_err(StartError::Certificate)?)),
        None => None,
    };
    Ok((declared, certificate))
}
