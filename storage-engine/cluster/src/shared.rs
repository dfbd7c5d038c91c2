//! [`Shared`]: the settings and the state that the control thread and the request tasks of a node both use.
use crate::net::{self, Agreement, Hello, NodeTls, Protocols, Purpose, Socket};
use crate::state::{GroupId, NodeState, Nodes, Peer, key_id};
use crate::{NodePool, Topology, report};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use storage_consensus::Consensus;
use storage_engine::clock::Clock;
use storage_engine::object::Objects;
use storage_engine::object::cluster::{ClusterReport, ClusterView};
use storage_engine::release;
use tokio::sync::{Notify, watch};

pub struct Shared {
    pub topology: Arc<Topology>,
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
    /// Returns this node's pool.
    pub fn pool(&self) -> &NodePool {
        self.topology.pool_with(self.node)
    }

    /// Returns the name of a configured node.
    pub fn name(&self, node: usize) -> &str {
        &self.topology.member(node).name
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
            tokio::time::sleep(storage_engine::listen::DRAIN_MAX).await;
        }
    }

    /// Returns the hello for a connection to the node `called`.
    pub fn hello(&self, called: usize) -> Hello {
        let store = self.nodes.borrow().own().store;
        let agreement = Agreement::new(self.site.clone(), &self.topology, self.node, called, store);
        Hello { protocols: self.protocols, release: release::name().into(), agreement: Some(agreement), purpose: None }
    }

    pub async fn dial(&self, node: usize, purpose: Purpose) -> io::Result<Socket> {
        // A request can come from a node whose pool is not configured here.
        let (_, member) = self.topology.members().find(|(id, _)| *id == node).ok_or(io::ErrorKind::NotFound)?;
        Box::pin(net::connect(&member.address, &self.tls, self.hello(node), purpose)).await
    }

    /// Connects to a node, but gives up as soon as it is known to be down.
    pub async fn dial_while_up(&self, node: usize, purpose: Purpose) -> io::Result<Socket> {
        tokio::select! {
            biased;
            () = self.until_down(node) => Err(io::Error::new(io::ErrorKind::NotConnected, "it is down")),
            socket = self.dial(node, purpose) => socket,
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
        lacking.map(|(node, _)| self.name(node).to_owned()).collect()
    }
}
