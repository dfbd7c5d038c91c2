//! Runs the replicator on a given store: resources, journal, peer and admin listeners, and links. Used by the roles `site`
//! and `replicator`.
use super::Failed;
use super::Failed::{Configuration, Internal};
use super::listener::{Listener, Listeners};
use super::node_hooks::NodeHooks;
use super::own_site::{identity, own_site};
use super::watching::Watching;
use anyhow::{Context, anyhow};
use isthmus_admin::api as admin_api;
use isthmus_admin::handlers;
use isthmus_admin::setup::joining::Invitations;
use isthmus_admin::setup::key_rotation::Rotation;
use isthmus_admin::setup::replication::Consents;
use isthmus_admin::setup::rules::bucket_replication;
use isthmus_admin::setup::site_replication::Introductions;
use isthmus_admin::setup::users::UserState;
use isthmus_admin::setup::{Folder, LocalSite, requests};
use isthmus_admin::status_page::{self, Door};
use isthmus_backend::commands::CommandQueue;
use isthmus_backend::external::{ExternalStore, Purpose};
use isthmus_backend::{Administration, Cursor, Provisioning, Store};
use isthmus_config as config;
use isthmus_journal::{self as journal, Journal};
use isthmus_peer::KnownPeer;
use isthmus_peer::server::{Counters, Server};
use isthmus_replicator::Replicator;
use isthmus_replicator::commands::history::History;
use isthmus_replicator::commands::sites;
use isthmus_replicator::inbound::read::neighbour::Neighbours;
use isthmus_replicator::inbound::read::remote_store;
use isthmus_replicator::monitoring::external_site::{self, ExternalSite};
use isthmus_replicator::operations::remote_uploads::RemoteUploads;
use isthmus_replicator::operations::{failover, migration, teams};
use isthmus_replicator::outbound::compare::proof::Pace;
use isthmus_replicator::outbound::refill;
use isthmus_replicator::outbound::resources::SiteResources;
use isthmus_replicator::outbound::send::claim::{Claims, LeaseTiming};
use isthmus_replicator::sharing::shared_accounts::SharedAccounts;
use isthmus_replicator::sharing::site_sync::SiteSync;
use isthmus_replicator::sharing::team_keys::TeamKeys;
use isthmus_replicator::state::store_users::UserStates;
use isthmus_replicator::state::{accepted_documents, store_users};
use isthmus_report::OtherCertificates;
use isthmus_rule::refs::Refs;
use isthmus_rule::watch_directory::{self, LoadedFolder};
use isthmus_rule::{Resources, SiteDoc, site_replication};
use isthmus_telemetry::exported_spans::SpanMetrics;
use isthmus_telemetry::metrics::Metrics;
use isthmus_telemetry::trace;
use std::sync::Arc;
use storage_core::clock::{Clock, SystemClock};
use storage_core::identity::Identity;
use storage_core::worker::{Worker, Workers};
use storage_model::version::Origin;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

/// A replicator whose resources, certificates and journal are loaded, but whose ports are not bound yet.
pub struct Replication {
    /// The Site resource that this process serves, as loaded at startup.
    pub site: SiteDoc,
    refs: Refs,
    source: Source,
    identity: Arc<Identity>,
    pub(super) journal: Arc<dyn Journal>,
    /// The registry of the replicator's background workers.
    pub(super) workers: Workers,
    pub(super) config: config::Replicator,
}

/// Where the resources come from.
enum Source {
    /// A directory, as it was read at the start.
    Folder(Box<LoadedFolder>),
    /// An API server, which is watched since the start.
    Kubernetes(Watching),
}

/// A replicator whose listeners are bound and which is ready to run.
pub struct Bound {
    opened: Replication,
    other_certificates: OtherCertificates,
    store_end: Option<Cursor>,
    loss: Option<refill::DeclaredLoss>,
    /// The interface that manages the store's users and access keys.
    accounts: Option<Arc<dyn Administration>>,
    provisioning: Option<Arc<dyn Provisioning>>,
    commands: Option<Arc<dyn CommandQueue>>,
    listeners: Listeners,
    node: NodeHooks,
}

impl Replication {
    /// Loads the resources and certificates, and opens the journal.
    ///
    /// # Errors
    /// Returns an error that names the invalid setting or file.
    pub(super) async fn open(settings: config::Replicator) -> Result<Self, Failed> {
        let journal = journal::open(&settings.journal).await.map_err(|e| {
            // An unreachable database is not a mistake in the configuration.
            let kind = if e.is_retryable() { Internal } else { Configuration };
            kind(anyhow::Error::from(e).context("cannot open the journal"))
        })?;
        Replication::with_journal(settings, journal).await
    }

    /// Loads the resources and certificates for a journal that is already open.
    pub(super) async fn with_journal(settings: config::Replicator, journal: Arc<dyn Journal>) -> Result<Self, Failed> {
        let refs = Refs::new(&settings.refs_dir);
        let workers = Workers::new(Arc::new(SystemClock));
        let accepted =
            accepted_documents::load(&*journal).await.context("cannot read the journal").map_err(Internal)?;
        let (site, identity, source) = if let Some(server) = &settings.kubernetes {
            let watching = workers.scope(Watching::begin(server, &settings.journal, accepted, refs.clone())).await?;
            let (site, identity) = watching.own_site(&settings, &refs).await;
            (site, identity, Source::Kubernetes(watching))
        } else {
            let accepted = LoadedFolder::of_rows(accepted).moved_to(&settings.rules_dir);
            let loaded = watch_directory::read(&settings.rules_dir, Some(&accepted));
            let site = own_site(&loaded.snapshot, &settings).map_err(Configuration)?;
            let identity = identity(&site, &refs).await.context("cannot read the site's certificate");
            (site, identity.map_err(Configuration)?, Source::Folder(Box::new(loaded)))
        };
        Ok(Replication { site, refs, source, identity, journal, workers, config: settings })
    }

    /// Returns the current resources.
    pub(super) fn snapshot(&self) -> Resources {
        match &self.source {
            Source::Folder(loaded) => watch_directory::read(&self.config.rules_dir, Some(loaded)).snapshot,
            Source::Kubernetes(watching) => watching.tell.borrow().clone(),
        }
    }

    /// Tells a store in this process about the site's failover groups. Call it before the store serves clients.
    pub(super) async fn declare_groups(&self, store: &dyn Store) {
        let consents = match &self.source {
            Source::Folder(loaded) => failover::consents(&loaded.snapshot, &self.site.name),
            Source::Kubernetes(watching) => failover::consents(&watching.tell.borrow(), &self.site.name),
        };
        // A store that cannot save this accepts no other write either.
        if let Err(error) = failover::declare_groups(store, consents).await {
            tracing::warn!(%error, "Cannot apply the failover groups; will retry.");
        }
    }

    /// Whether a SiteReplication lets peers send their buckets to this site.
    pub(super) fn receives_from_members(&self) -> bool {
        let members = match &self.source {
            Source::Folder(loaded) => site_replication::members(&loaded.snapshot, &self.site.name),
            Source::Kubernetes(watching) => site_replication::members(&watching.tell.borrow(), &self.site.name),
        };
        members.iter().any(|member| member.receives)
    }

    /// Whether the journal records that this site has had a store before.
    pub(super) async fn knows_store(&self) -> Result<bool, Failed> {
        let states = self.journal.verb_states().await.context("cannot read the journal").map_err(Internal)?;
        Ok(refill::knows_store(&states))
    }

    /// Whether the journal records a resync that has not ended.
    pub(super) async fn was_resyncing(&self) -> Result<bool, Failed> {
        let states = self.journal.verb_states().await.context("cannot read the journal").map_err(Internal)?;
        Ok(refill::has_open_loss(&states))
    }

    /// Loads the client certificate and the trusted CAs for connecting to a store in another process.
    ///
    /// # Errors
    /// A certificate file is missing or invalid.
    pub async fn store_identity(&self) -> anyhow::Result<Arc<Identity>> {
        Ok(Arc::new(Identity::load(self.refs.identity(&self.site.api_secret)?).await?))
    }

    /// Creates the client of the Site's external store, without connecting.
    pub(super) async fn external_store(&self, clock: Arc<dyn Clock>) -> anyhow::Result<Arc<ExternalStore>> {
        let doc = self.site.external.as_ref();
        let doc =
            doc.context("the Site selects the bundled store; run `isthmus serve --only replicator --config FILE`")?;
        let settings = external_site::settings(&self.refs, doc).await.map_err(|why| anyhow!("spec.store.s3: {why}"))?;
        let origin = Origin::new(&self.site.site_id);
        Ok(ExternalStore::new(external_site::CATALOG, Purpose::Site, origin, settings, self.journal.clone(), clock))
    }

    /// Binds the peer and admin listeners and the local socket.
    ///
    /// # Errors
    /// An address is already in use.
    pub async fn bind(self) -> anyhow::Result<Bound> {
        self.bind_reserved(Vec::new()).await
    }

    /// Binds the peer and admin listeners and the local socket. An already bound socket in `reserved` is reused if it matches
    /// a configured address.
    pub(super) async fn bind_reserved(self, reserved: Vec<std::net::TcpListener>) -> anyhow::Result<Bound> {
        let listeners = Listeners::bind(&self.config, reserved).await?;
        Ok(self.listening(listeners, NodeHooks::default()))
    }

    pub(super) fn listening(self, listeners: Listeners, node: NodeHooks) -> Bound {
        let other_certificates = Arc::new(Vec::new);
        let (store_end, loss, accounts, provisioning, commands) = (None, None, None, None, None);
        Bound { opened: self, other_certificates, store_end, loss, accounts, provisioning, commands, listeners, node }
    }
}

impl Bound {
    /// Returns the addresses of the bound listeners as JSON.
    pub fn addresses(&self) -> serde_json::Value {
        serde_json::json!({
            "peer": self.listeners.peers.address(), "admin": self.listeners.admin.address(),
            "socket": self.opened.config.admin_socket,
        })
    }

    /// Adds the certificates of the process's other listeners to the site's status report.
    pub fn also_showing(mut self, others: OtherCertificates) -> Self {
        self.other_certificates = others;
        self
    }

    /// Enables the commands that manage the store's users, groups, policies and access keys on the local admin socket.
    pub(crate) fn with_accounts(mut self, accounts: Arc<dyn Administration>) -> Self {
        self.accounts = Some(accounts);
        self
    }

    /// Lets `isthmus replicate` read the settings of the store's buckets and create buckets.
    pub(crate) fn with_provisioning(mut self, provisioning: Arc<dyn Provisioning>) -> Self {
        self.provisioning = Some(provisioning);
        self
    }

    /// Also runs the commands that arrive at the store's admin API.
    pub fn taking_commands(mut self, commands: Arc<dyn CommandQueue>) -> Self {
        self.commands = Some(commands);
        self
    }

    /// Records the position at which the store's change feed ended before the store accepted requests. The replicator detects
    /// data loss from this position.
    pub fn store_ended_at(mut self, end: Cursor) -> Self {
        self.store_end = Some(end);
        self
    }

    /// Records a loss that the operator has declared, and of which the journal knows nothing.
    pub(super) fn after_loss(mut self, loss: Option<refill::DeclaredLoss>) -> Self {
        self.loss = loss;
        self
    }

    /// Replicates until `stop` is cancelled, then drains the links. The health probes keep responding until `ended` is
    /// cancelled.
    pub(crate) async fn run(
        self,
        store: Arc<dyn Store>,
        metrics: Metrics,
        clock: Arc<dyn Clock>,
        tasks: &TaskTracker,
        stop: CancellationToken,
        ended: CancellationToken,
        neighbours: Arc<Neighbours>,
    ) {
        let workers = self.opened.workers.clone();
        let _supervisor = AbortOnDropHandle::new(tokio::spawn(workers.supervise(&stop)));
        workers.scope(self.replicate(store, metrics, clock, tasks, stop, ended, neighbours)).await;
    }

    async fn replicate(
        self,
        store: Arc<dyn Store>,
        mut metrics: Metrics,
        clock: Arc<dyn Clock>,
        tasks: &TaskTracker,
        stop: CancellationToken,
        ended: CancellationToken,
        neighbours: Arc<Neighbours>,
    ) {
        let Bound { opened, other_certificates, store_end, loss, accounts, provisioning, commands, listeners, node } =
            self;
        let Listeners { peers, admin: public, socket: local } = listeners;
        let owns_socket = matches!(local, Listener::Socket(_));
        let Replication { config: settings, site, refs, source, identity, journal, workers } = opened;
        metrics.configure(settings.compact_metrics, clock.clone());
        metrics.collect(isthmus_telemetry::crashes::CrashMetrics);
        let counters = Arc::new(Counters::default());
        metrics.collect(isthmus_telemetry::peer_listener::PeerListenerMetrics(counters.clone()));
        if let Some(counts) = trace::counts() {
            metrics.collect(SpanMetrics(counts));
        }
        if let Source::Kubernetes(watching) = &source {
            metrics.collect(isthmus_telemetry::api_server::ApiServerMetrics {
                cluster: watching.cluster.clone(),
                leadership: watching.leadership(),
            });
        }
        let holder = format!("{}-{}", site.site_id, storage_drive::entropy::id().as_simple());
        let shared = SiteResources {
            store: store.clone(),
            claims: Arc::new(Claims::new(journal.clone(), holder.clone(), LeaseTiming::default())),
            journal,
            clock: clock.clone(),
            metrics: Arc::new(metrics),
            pace: Pace { pause: settings.proof_pause, ..Pace::default() },
        };
        let (tell, mut as_written) = match &source {
            Source::Folder(loaded) => watch::channel(loaded.snapshot.clone()),
            Source::Kubernetes(watching) => (watching.tell.clone(), watching.rules()),
        };
        let with_derived = watch::Sender::new(as_written.borrow_and_update().clone());
        let rules = with_derived.subscribe();
        if let Some(applied) = site.external.clone() {
            let journal = shared.journal.clone();
            let external =
                ExternalSite { site: site.name.clone(), applied, rules: rules.clone(), refs: refs.clone(), journal };
            tasks.spawn(workers.scope(ended.clone().run_until_cancelled_owned(external.run(store.clone()))));
        }
        let has_separate_store = store_end.is_none() && node.files.is_none() && site.external.is_none();
        let replicator =
            Replicator::new(&site, shared, refs.clone(), identity.clone(), rules.clone(), provisioning.clone());
        let had_peers = matches!(&source, Source::Kubernetes(watching) if watching.has_seen_peers());
        let replicator = Arc::new(replicator.also_showing(other_certificates).having_had_peers(had_peers));
        let site_sync = SiteSync::new(site.name.clone(), as_written, with_derived, replicator.members.clone());
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(site_sync.run())));
        let sharing = SharedAccounts::serving(accounts.clone(), replicator.members.clone(), replicator.channel.clone());
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(sharing.run(rules.clone()))));
        if let Source::Kubernetes(watching) = &source {
            replicator.endpoints.namespace.get_or_init(|| watching.cluster.namespace.clone());
        }
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(replicator.endpoints.clone().serve())));
        let team_keys = TeamKeys::serving(accounts.clone(), replicator.channel.clone());
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(team_keys.clone().run())));
        if let Some(end) = store_end {
            replicator.store_ended_at(end);
        }
        if let Some(loss) = loss {
            replicator.declare_loss(loss);
        }
        let (served, serving) = (neighbours.clone(), replicator.clone());
        tasks.spawn(stop.clone().run_until_cancelled_owned(async move { served.serve(serving).await }));
        tasks.spawn(
            workers.scope(stop.clone().run_until_cancelled_owned(remote_store::answer(store.clone(), neighbours))),
        );
        let (publish_users, users) = watch::channel(UserStates::new());
        if let Some(accounts) = &accounts {
            let sync = store_users::sync(rules.clone(), refs.clone(), accounts.clone(), publish_users, stop.clone());
            tasks.spawn(workers.scope(sync));
        }
        let team_files = matches!(source, Source::Folder(_))
            .then(|| teams::Directories { rules: settings.rules_dir.clone(), refs: settings.refs_dir.clone() });
        let applying = replicator.teams.clone().run(team_keys, team_files);
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(applying)));
        let services =
            migration::Services { refs: refs.clone(), accounts: accounts.clone(), provisioning: provisioning.clone() };
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(replicator.migrations.clone().run(services))));
        let uploads = RemoteUploads {
            members: replicator.members.clone(),
            site: site.name.clone(),
            rules: rules.clone(),
            channel: replicator.channel.clone(),
            store: provisioning.clone(),
            lost: replicator.lost_sites(),
        };
        let uploads = handlers::uploads::routes(uploads.start());
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(sites::serve(replicator.clone()))));
        replicator.drill_runner.open(settings.admin_socket.with_file_name("drills"));
        // Notifies the directory watcher that a resource was written.
        let written = node.files.as_ref().map(|files| files.written.clone()).unwrap_or_default();
        let reporting = replicator.clone();
        let invitations = settings.admin_socket.with_file_name("invitations");
        let local_site = Arc::new(LocalSite {
            site: site.name.clone(),
            documents: match &source {
                Source::Folder(_) => {
                    let (rules, refs) = (settings.rules_dir.clone(), settings.refs_dir.clone());
                    Arc::new(Folder { rules, refs, written: written.clone() })
                }
                Source::Kubernetes(watching) => {
                    Arc::new(isthmus_admin::setup::Objects { cluster: watching.cluster.clone(), refs: refs.clone() })
                }
            },
            consents: Consents::in_directory(&invitations),
            invitations: Invitations::in_directory(invitations),
            rules: rules.clone(),
            refs: refs.clone(),
            identity: identity.clone(),
            store: store.clone(),
            user_state: UserState::new(accounts.clone()),
            clock: clock.clone(),
            provisioning,
            report: Box::new(move || reporting.report()),
            turn: Default::default(),
        });
        let following = local_site.clone();
        tasks.spawn(
            workers
                .scope(stop.clone().run_until_cancelled_owned(async move { following.users().follow_users().await })),
        );
        let introductions = Introductions::new(local_site.clone(), replicator.channel.clone());
        let introducing = introductions
            .clone()
            .run(replicator.members.group_conditions.clone(), replicator.members.listed_by_peers.clone());
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(introducing)));
        let owns_secrets = matches!(source, Source::Folder(_));
        let rotation = Arc::new(Rotation { local: local_site.clone(), owns_secrets, has_separate_store });
        tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(rotation.clone().run())));
        if let Some(file) = settings.join_token_file.clone() {
            let local_site = local_site.clone();
            let joined = async move { local_site.joining().join_by_file(&file).await };
            tasks.spawn(workers.scope(stop.clone().run_until_cancelled_owned(joined)));
        }
        let endpoint = Door::of(settings.page_token_file.clone());
        let server = Arc::new(Server {
            site: site.site_id,
            identity: identity.clone(),
            resolver: resolver(rules, refs),
            receiver: replicator.receiver(),
            clock: clock.clone(),
            settings: isthmus_peer::server::Settings::default(),
            counters,
            reception: Some(node.reception(local_site.clone())),
        });
        tasks.spawn(identity.keep_fresh_as(Worker::start("certificate/peer-listener"), stop.clone()));
        // Status is written until the links have drained, so that it includes their last work.
        let drained = CancellationToken::new();
        let watching = match source {
            Source::Folder(loaded) => {
                let refs_dir = Some(settings.refs_dir);
                let watch = watch_directory::watch(settings.rules_dir, refs_dir, *loaded, tell, written, stop.clone());
                tasks.spawn(workers.scope(watch));
                None
            }
            Source::Kubernetes(watching) => {
                watching.lead(holder, replicator.clone(), users, clock, drained.clone());
                Some(watching)
            }
        };
        tasks.spawn(server.run(peers, tasks.clone(), stop.clone()));
        let for_store = node.saving_files(bucket_replication::routes(local_site.clone())).merge(uploads);
        let listeners = AdminListeners { public, local, commands, node, for_store };
        let setup_routes = requests::routes(local_site).merge(requests::group_routes(introductions));
        let setup_routes = setup_routes.merge(requests::key_routes(rotation));
        tasks.spawn(serve_admin(
            listeners,
            replicator.clone(),
            store,
            accounts,
            setup_routes,
            workers,
            endpoint,
            ended,
        ));
        replicator.run(stop).await;
        drained.cancel();
        if let Some(watching) = watching {
            watching.ended().await;
        }
        if owns_socket {
            let _ = std::fs::remove_file(settings.admin_socket);
        }
    }
}

/// Finds the Peer that a certificate belongs to, under the present documents.
fn resolver(rules: watch::Receiver<Resources>, refs: Refs) -> isthmus_peer::server::Resolver {
    Arc::new(move |uri| {
        let snapshot = rules.borrow();
        let peer = snapshot.peers.values().find(|p| p.identities.iter().any(|i| i == uri))?;
        let authority = refs.bundle(peer).ok()?;
        Some(KnownPeer { site: peer.site_id.clone(), peer: peer.name.clone(), authority })
    })
}

/// Where admin requests arrive.
struct AdminListeners {
    /// The routes that only the store calls, on behalf of S3 requests.
    for_store: axum::Router,
    public: Listener,
    local: Listener,
    node: NodeHooks,
    commands: Option<Arc<dyn CommandQueue>>,
}

/// Serves admin requests until `stop`, so that probes are answered while everything else drains.
async fn serve_admin(
    AdminListeners { public, local, commands, node, for_store }: AdminListeners,
    replicator: Arc<Replicator>,
    store: Arc<dyn Store>,
    accounts: Option<Arc<dyn Administration>>,
    setup_routes: axum::Router,
    workers: Workers,
    door: Door,
    stop: CancellationToken,
) {
    let history = Arc::new(History::default());
    let page = |door| status_page::routes(replicator.clone(), history.clone(), door);
    let probes =
        super::admin_listener::serve_port(public, handlers::public(replicator.clone()).merge(page(door)), &stop);
    let accounts = accounts.map_or_else(handlers::accounts::unsupported, handlers::accounts::routes);
    let verbs = handlers::local(replicator.clone()).merge(accounts).merge(page(Door::Local));
    let verbs = verbs.merge(handlers::workers::routes(workers.clone(), store.clone()));
    let verbs = node.saving_files(verbs.merge(setup_routes));
    let relayed =
        commands.map(|queue| admin_api::execute::run(queue, verbs.clone().merge(for_store), SystemClock.now_millis()));
    let relayed = stop.run_until_cancelled(futures::future::OptionFuture::from(relayed));
    // The store has already audited the commands that it relays.
    let verbs = admin_api::socket::audited(verbs, store.clone());
    let verbs = super::admin_listener::serve_socket(local, verbs, &stop);
    tokio::select! {
        () = workers.scope(history.remember(&replicator)) => {}
        _ = async { tokio::join!(probes, verbs, relayed) } => {}
    }
}
