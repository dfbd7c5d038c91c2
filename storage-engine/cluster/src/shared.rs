//! [`Shared`]: the settings and the state that the control thread and the request tasks of a node both use.
use crate::net::orders::{self, IdleConnections, Subject};
use crate::net::{self, Agreement, Hello, LinkQuality, NodeTls, PoolCommand, Protocols, Purpose, Resolver, Socket};
use crate::state::{GroupId, NodeState, Nodes, Peer, key_id};
use crate::{Member, NodePool, NodeSet, Topology, report};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use storage_consensus::Consensus;
use storage_core::clock::Clock;
use storage_core::release;
use storage_object::Objects;
use storage_object::cluster::{ClusterReport, ClusterView};
use storage_object::locations::Locations;
use storage_object::pools::PoolId;
use tokio::sync::{Notify, watch};

/// Applies a command to the node's configuration file, and returns the pools that the file has afterwards. It may block.
pub type EditPools = Arc<dyn Fn(&PoolCommand) -> Result<Topology, String> + Send + Sync>;

/// This node's part of one erasure set.
#[derive(Clone, PartialEq)]
pub struct OwnSet {
    pub set: NodeSet,
    /// The node's directories in all sets of that pool.
    pub paths: Arc<[PathBuf]>,
}

impl OwnSet {
    /// Iterates over the slots of `node`, each with the position of its directory in `paths`.
    pub fn slots(&self, node: usize) -> impl Iterator<Item = (usize, usize)> + use<> {
        self.set.slots_of(node).zip(self.set.index_on_node * self.set.layout.drives_per_node..)
    }
}

pub struct Shared {
    pub configured: watch::Sender<Arc<Topology>>,
    /// This node's drive directories by pool. An entry is made before its pool is configured.
    pub directories: Mutex<BTreeMap<PoolId, Vec<PathBuf>>>,
    pub own_pool: NodePool,
    pub edit_pools: OnceLock<EditPools>,
    pub resolver: Resolver,
    pub link_quality: LinkQuality,
    pub idle_connections: IdleConnections,
    /// The last state of each node that has answered.
    pub last_seen: Mutex<BTreeMap<usize, Arc<NodeState>>>,
    /// This node's ID.
    pub node: usize,
    pub site: String,
    pub protocols: Protocols,
    pub tls: NodeTls,
    pub clock: Arc<dyn Clock>,
    /// The object layer without drives, which has the node's audit log.
    pub objects: Objects,
    pub nodes: watch::Sender<Nodes>,
    /// This node's part of the Raft group, while it runs.
    pub consensus: watch::Sender<Option<(GroupId, Consensus)>>,
    /// The node to which an operator wants to move the primary.
    pub move_to: watch::Sender<Option<usize>>,
    /// Notified when an operator has asked this node to found a new Raft group.
    pub recover: Notify,
    /// Set regularly by the threads that serve requests, and cleared by the control thread.
    pub is_responsive: AtomicBool,
}

impl Shared {
    /// Returns the pool that has given this node its ID, and whose nodes form its Raft group.
    pub fn pool(&self) -> &NodePool {
        &self.own_pool
    }

    pub fn topology(&self) -> Arc<Topology> {
        self.configured.borrow().clone()
    }

    /// Returns the configured sets in which this node has drives.
    pub fn own_sets(&self) -> Vec<OwnSet> {
        let (topology, directories) = (self.topology(), self.directories.lock());
        let own = |set: NodeSet| Some(OwnSet { set, paths: directories.get(&set.id.pool)?.as_slice().into() });
        topology.sets_of(self.node).filter_map(own).collect()
    }

    /// Replaces the configured pools. Those that are attached must stay as they are.
    pub fn set_topology(&self, topology: Topology) {
        let topology = Arc::new(topology);
        self.nodes.send_modify(|nodes| {
            let peer = |(node, _)| (node, nodes.peers.remove(&node).unwrap_or_else(Peer::silent));
            nodes.peers = topology.members().map(peer).collect();
            nodes.topology = topology.clone();
        });
        self.configured.send_replace(topology.clone());
        self.update(|state| state.pools = topology.pools_with_drives().map(|pool| pool.id).collect());
    }

    /// Returns a node's entry, unless its pool is not configured here.
    fn member(&self, node: usize) -> Option<Member> {
        self.topology().members().find(|(id, _)| *id == node).map(|(_, member)| member.clone())
    }

    /// Returns the name of a configured node.
    pub fn name(&self, node: usize) -> String {
        self.member(node).map(|member| member.name).unwrap_or_default()
    }

    /// Returns the current state of all nodes.
    pub fn nodes(&self) -> Nodes {
        self.nodes.borrow().clone()
    }

    /// Changes what this node tells the others. `change` must not use `self`.
    pub fn update(&self, change: impl FnOnce(&mut NodeState)) {
        self.nodes.send_if_modified(|nodes| {
            let mut state = NodeState::clone(nodes.own());
            change(&mut state);
            let is_changed = state != **nodes.own();
            if is_changed {
                nodes.peers.insert(self.node, Peer::Up { state: Arc::new(state), clock_ahead_seconds: 0 });
            }
            is_changed
        });
    }

    /// Waits until the state of the nodes satisfies `is_reached`.
    pub async fn until(&self, is_reached: &(dyn Fn(&Nodes) -> bool + Sync)) {
        drop(self.nodes.subscribe().wait_for(is_reached).await);
    }

    /// Waits until `node` is no longer up.
    pub async fn until_down(&self, node: usize) {
        self.until(&|nodes| nodes.state(node).is_none()).await;
    }

    /// Waits until `node` is down without having stopped in order. What a stopped node has sent can still be read.
    pub async fn until_silent(&self, node: usize) {
        self.until(&|nodes| nodes.state(node).is_none_or(|state| state.is_stopping)).await;
        if self.nodes.borrow().state(node).is_some() {
            self.until_down(node).await;
            tokio::time::sleep(storage_core::listen::DRAIN_MAX).await;
        }
    }

    /// Returns the hello for a connection to the node `called`.
    pub fn hello(&self, called: usize) -> Hello {
        let store = self.nodes.borrow().own().store;
        let agreement = Agreement::new(self.site.clone(), &self.topology(), self.node, self.name(called), store);
        Hello { protocols: self.protocols, release: release::name().into(), agreement: Some(agreement), purpose: None }
    }

    pub async fn dial(&self, node: usize, purpose: Purpose) -> io::Result<Socket> {
        let addresses = self.resolver.addresses(&self.member(node).ok_or(io::ErrorKind::NotFound)?.address).await?;
        Box::pin(net::connect(&addresses, &self.tls, self.hello(node), purpose)).await
    }

    /// Connects to a node, but gives up as soon as it is known to be down.
    pub async fn dial_while_up(&self, node: usize, purpose: Purpose) -> io::Result<Socket> {
        tokio::select! {
            biased;
            () = self.until_down(node) => Err(io::Error::new(io::ErrorKind::NotConnected, "it is down")),
            socket = self.dial(node, purpose) => socket,
        }
    }

    /// Begins an exchange with a node, if possible on a connection that is open already.
    /// The caller returns the connection to `idle_connections` once the exchange is complete.
    pub async fn begin_exchange(&self, node: usize, subject: &Subject) -> io::Result<Socket> {
        let begin = async {
            if let Some(socket) = self.idle_connections.reuse(node, subject).await {
                return Ok(socket);
            }
            let mut socket = self.dial(node, Purpose::Orders).await?;
            tokio::time::timeout(net::HELLO_MAX, orders::begin(&mut socket, subject)).await??;
            io::Result::Ok(socket)
        };
        tokio::select! {
            biased;
            () = self.until_down(node) => Err(io::Error::new(io::ErrorKind::NotConnected, "it is down")),
            socket = begin => socket,
        }
    }
}

impl ClusterView for Shared {
    fn report(&self) -> ClusterReport {
        report::describe(&self.nodes())
    }

    fn nodes_without_key(&self, name: &str, fingerprint: &str) -> Vec<String> {
        let (nodes, key) = (self.nodes(), key_id(name, fingerprint));
        let lacking = nodes.serving().filter(|(node, state)| *node != self.node && !state.master_keys.contains(&key));
        lacking.map(|(node, _)| self.name(node)).collect()
    }

    fn locations(&self) -> Locations {
        let nodes = self.nodes();
        let mut states = self.last_seen.lock().clone();
        states.insert(self.node, nodes.own().clone());
        report::locations(&nodes, &states)
    }

    fn abandoned_pools(&self) -> Vec<PoolId> {
        self.nodes().latest_group().into_iter().flat_map(|group| group.map.abandoned).collect()
    }
}
