//! [`ClusterNode`]: starts the parts of one node, and stops them in order.
use crate::front::Front;
use crate::hosts::Hosts;
use crate::net::{NodeTls, PROTOCOLS, PoolCommand, Protocols};
use crate::primary::{Leader, Primary};
use crate::reader::Readers;
use crate::report::{self, NotReady};
use crate::route::{self, Route};
use crate::shared::Shared;
use crate::state::{NodeState, Nodes, Peer};
use crate::{ClusterSettings, LayoutError, Topology, control};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_api::serve::ApiSettings;
use storage_core::release;
use storage_node::Standby;
use storage_object::Objects;
use storage_object::cluster::{ClusterReport, ClusterView, NodeRole};
use storage_s3::RoutedConnections;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The connections that may wait between the listener and their server.
const QUEUED_CONNECTIONS: usize = 64;
/// How long a primary that has handed over waits for the others to follow its successor.
const HANDOVER_MAX: Duration = Duration::from_secs(3);

/// Why a node did not start. No drive was changed.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Layout(#[from] LayoutError),
    #[error(transparent)]
    Bind(#[from] io::Error),
    #[error("a node needs a bound S3 listener and private API, and a certificate with exactly one URI")]
    Unprepared,
}

/// One node of a store.
pub struct ClusterNode {
    front: Arc<Front>,
    listener: std::net::TcpListener,
    s3: TcpListener,
    api: TcpListener,
}

impl ClusterNode {
    /// Binds the node port. The store in `standby` must have its private API, with the settings `api`, and must be bound.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn bind(
        standby: Standby,
        api: &ApiSettings,
        cluster: &ClusterSettings,
    ) -> Result<ClusterNode, StartError> {
        let listener = storage_core::listen::bind("the other nodes", cluster.listen).await?.into_std()?;
        ClusterNode::on(listener, standby, api, cluster, PROTOCOLS)
    }

    /// Creates a node on a port that is already bound, which claims to speak the given protocol versions.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn on(
        listener: std::net::TcpListener,
        mut standby: Standby,
        api: &ApiSettings,
        cluster: &ClusterSettings,
        protocols: Protocols,
    ) -> Result<ClusterNode, StartError> {
        listener.set_nonblocking(true)?;
        let (topology, node) = cluster.check(standby.settings().drives.len(), standby.settings().parity)?;
        let directories = topology.directories(node, standby.settings())?;
        let topology = Arc::new(topology);
        let identity = standby.identity().filter(|identity| identity.uri().is_some()).ok_or(StartError::Unprepared)?;
        let tls = NodeTls { identity, authorities: api.files.authorities.clone() };
        let (s3, api) = standby.take_listeners().ok_or(StartError::Unprepared)?;
        let state = NodeState {
            release: release::name().into(),
            protocol: protocols.newest,
            started_millis: standby.objects().now_millis(),
            role: NodeRole::Waiting,
            had_store: standby.settings().had_store,
            pools: topology.pools_with_drives().map(|pool| pool.id).collect(),
            ..NodeState::default()
        };
        let mut peers: BTreeMap<_, _> = topology.members().map(|(node, _)| (node, Peer::silent())).collect();
        peers.insert(node, Peer::Up { state: Arc::new(state), clock_ahead_seconds: 0 });
        let shared = Arc::new(Shared {
            configured: watch::Sender::new(topology.clone()),
            directories: parking_lot::Mutex::new(directories),
            own_pool: topology.pool_with(node).clone(),
            edit_pools: Default::default(),
            resolver: Default::default(),
            link_quality: Default::default(),
            idle_connections: Default::default(),
            last_seen: Default::default(),
            node,
            site: standby.objects().origin().to_string(),
            protocols,
            tls,
            clock: standby.clock(),
            objects: standby.objects().clone(),
            nodes: watch::Sender::new(Nodes { topology, own: node, peers }),
            consensus: Default::default(),
            move_to: Default::default(),
            recover: Default::default(),
            is_responsive: Default::default(),
        });
        standby.objects().cluster.set_cluster(shared.clone());
        route::publish_configuration(&shared, &standby);
        let readers =
            Readers { shared, standby: Arc::new(standby), hosts: Default::default(), current: Default::default() };
        Ok(ClusterNode { front: Arc::new(Front::new(readers)), listener, s3, api })
    }

    /// Names the zone or rack of this node.
    pub fn set_zone(&self, zone: Option<String>) {
        self.front.shared.update(|state| state.zone = zone);
    }

    /// Lets commands add and forget pools. `edit` changes the configuration file, and returns its pools. It may block.
    pub fn edit_pools_with(&self, edit: impl Fn(&PoolCommand) -> Result<Topology, String> + Send + Sync + 'static) {
        _ = self.front.shared.edit_pools.set(Arc::new(edit));
    }

    /// Returns the address of the node port.
    pub fn addr(&self) -> Option<SocketAddr> {
        self.listener.local_addr().ok()
    }

    /// Returns a handle for probes and metrics.
    pub fn handle(&self) -> ClusterHandle {
        ClusterHandle(self.front.clone())
    }

    /// Serves until `stop` is cancelled. The node then hands over the primary role, finishes its requests and closes its drives.
    ///
    /// # Errors
    /// The control thread has failed.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(self.serve(stop))
    }

    async fn serve(self, stop: CancellationToken) -> io::Result<()> {
        let ClusterNode { front, listener, s3, api } = self;
        let Readers { shared, standby, hosts, .. } = &front.readers;
        let (closing, stop_control) = (CancellationToken::new(), CancellationToken::new());
        let _if_dropped = stop_control.clone().drop_guard();
        let (hand_over, accepted) = mpsc::channel(QUEUED_CONNECTIONS);
        let mut control = control::start(shared.clone(), listener, hand_over, stop_control.clone())?;
        let (to_s3, from_nodes) = mpsc::channel(QUEUED_CONNECTIONS);
        let routed = RoutedConnections { router: front.clone(), from_nodes: Mutex::new(from_nodes) };
        let (serving, served) = watch::channel(None);
        let in_order = async {
            let announce = async {
                stop.cancelled().await;
                shared.update(|state| state.is_stopping = true);
            };
            let lead = async {
                Box::pin(run_drives(&front.readers, serving, &stop)).await;
                closing.cancel();
            };
            let widest_set = shared.topology().sets().map(|set| set.layout.drives()).max().unwrap_or_default();
            let s3 = standby.serve_s3(s3, widest_set, routed, &closing);
            let workers = standby.run_workers(front.clone(), &closing);
            tokio::join!(announce, lead, s3, front.serve_api(api, &closing), workers);
            if let Some(hosts) = hosts.get() {
                hosts.close().await;
            }
        };
        tokio::select! {
            () = in_order => {}
            () = front.serve_nodes(accepted, to_s3) => {}
            () = route::follow(&front.readers, served, &front.route, &front.uploads) => {}
            () = route::review(shared, standby) => {}
            ended = &mut control => return ended.unwrap_or_else(|_| Err(io::Error::other("the control thread has panicked"))),
        }
        stop_control.cancel();
        control.await.map_err(io::Error::other)?
    }
}

/// Opens the drives once the store is known, and is the primary whenever it is elected. Returns after `stop` and a handover.
async fn run_drives(readers: &Readers, serving: watch::Sender<Option<Arc<Primary>>>, stop: &CancellationToken) {
    let Readers { shared, standby, .. } = readers;
    stop.run_until_cancelled(shared.until(&|nodes| nodes.own().store.is_some())).await;
    let Some(store) = shared.nodes().own().store else { return };
    let hosts = Hosts::new(shared.clone(), store).await;
    let _opening = crate::spawn(hosts.clone().keep_open());
    let hosts = readers.hosts.get_or_init(|| hosts).clone();
    Leader {
        shared: shared.clone(),
        standby: standby.clone(),
        hosts,
        serving,
        decided: Default::default(),
        yielded_at: Default::default(),
    }
    .run(stop)
    .await;
    let is_handed_over = |nodes: &Nodes| {
        let has_successor = nodes.primary().is_some_and(|(primary, _)| primary != shared.node);
        has_successor || !nodes.has_majority(|state| !state.is_stopping)
    };
    drop(timeout(HANDOVER_MAX, shared.until(&is_handed_over)).await);
}

/// A view of a running node, for probes and metrics. Cheap to clone.
#[derive(Clone)]
pub struct ClusterHandle(pub(crate) Arc<Front>);

impl ClusterHandle {
    /// Returns the state of all nodes, as this one sees it.
    pub fn report(&self) -> ClusterReport {
        self.0.shared.report()
    }

    /// Checks whether this node should get requests.
    ///
    /// # Errors
    /// [`NotReady`] says why not.
    pub fn readiness(&self) -> Result<(), NotReady> {
        report::readiness(&self.0.shared.nodes())
    }

    /// Returns the object layer while this node is the primary. It is only valid for the current term.
    pub fn primary_objects(&self) -> Option<Objects> {
        match &*self.0.route.borrow() {
            Route::Here(primary) => Some(primary.store.objects().clone()),
            _ => None,
        }
    }

    /// Returns the number of S3 requests that another node has answered for this one.
    pub fn forwarded_requests(&self) -> u64 {
        self.0.forwarded.load(Ordering::Relaxed)
    }

    /// Waits until this node is part of a store that has had a primary.
    pub async fn joined(&self) {
        self.0.shared.until(&|nodes| nodes.own().fenced_term > 0).await;
    }
}
