//! Leader election and one replicated JSON value for a fixed group of nodes, on openraft.
//!
//! Nodes have the IDs `0..nodes`. The first five vote, and the others are learners. The caller provides the network
//! ([`Transport`]) and the disk ([`StateStore`]).
//!
//! A node that returns blank or with an older state keeps its ID, and the leader catches it up. Raft's guarantees
//! survive one such node among four voters, because any two majorities share two nodes. Among three or five voters they
//! may share only that node, so stored data needs its own fencing.
//!
//! Every future is boxed, so that openraft's generic code is compiled in this crate only.

mod format;
mod lease;
mod network;
mod node;
mod storage;
#[cfg(test)]
mod tests;
mod types;

pub use format::progress_of;

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::node::Node;

/// The network between the nodes. Messages do not name their group, so the transport must keep groups apart.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Delivers `request` to [`Consensus::handle`] on `node` and returns the reply.
    ///
    /// Calls to one node overlap and must not wait for each other. A call may be dropped at any time.
    async fn call(&self, node: usize, request: Vec<u8>) -> io::Result<Vec<u8>>;
}

/// The durable storage of one node.
#[async_trait]
pub trait StateStore: Send + Sync + 'static {
    /// Atomically replaces the whole state, which is durable on return. Calls never overlap. An error stops the node.
    async fn save(&self, state: Value) -> io::Result<()>;
}

/// The arguments of [`Consensus::start`].
pub struct Options {
    /// This node's ID, below `nodes`.
    pub id: usize,
    /// The size of the group, from 3 to 64.
    pub nodes: usize,
    /// The last state passed to [`StateStore::save`], or `None` on a blank node.
    pub saved: Option<Value>,
    pub transport: Arc<dyn Transport>,
    pub store: Arc<dyn StateStore>,
}

/// One node's view of the Raft group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    /// The leader, if it is this node or this node has heard from it recently.
    pub leader: Option<usize>,
    /// The Raft term. A node leads at most once in a term, but a node with a higher ID may succeed it in that term.
    pub term: u64,
    /// The last value that this node has applied and saved.
    pub value: Option<Value>,
    /// False for learners, and for blank nodes that have neither voted nor heard from a leader.
    pub is_voter: bool,
    /// Why Raft has stopped. Shut the node down and start it again.
    pub failure: Option<String>,
}

/// Why an operation on the group failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid node ID {id} in a group of {nodes}: expected 3 to 64 nodes, numbered from 0")]
    InvalidGroup { id: usize, nodes: usize },
    #[error("invalid saved Raft state: {0}")]
    InvalidState(String),
    #[error("invalid Raft message: {0}")]
    InvalidMessage(String),
    #[error("node {0} is not a voter")]
    NotVoter(usize),
    #[error("this node is not the leader, or cannot reach a majority of the voters")]
    NotLeader,
    #[error("the Raft operation timed out; it may still take effect")]
    Timeout,
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

/// One node of the group. Its methods may be called from any Tokio runtime.
#[derive(Clone)]
pub struct Consensus {
    node: Arc<Node>,
    /// Aborts the timers when the last handle is dropped.
    _timers: Arc<JoinSet<()>>,
}

impl Consensus {
    /// Starts the node's tasks on the calling runtime.
    ///
    /// # Errors
    /// Fails if the ID or group size is out of range, or if the saved state is invalid.
    pub fn start(options: Options) -> BoxFuture<'static, Result<Consensus, Error>> {
        Box::pin(async move {
            let node = Arc::new(Node::start(options).await?);
            let mut tasks = JoinSet::new();
            tasks.spawn(node::timers::run(node.clone()));
            Ok(Consensus { node, _timers: Arc::new(tasks) })
        })
    }

    /// Initialises the group. It does nothing on a node that has a log or a vote. If several voters call it, they write the
    /// same first entry and compete in the election.
    ///
    /// # Errors
    /// Fails on a learner, or if the state cannot be saved.
    pub fn found(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.node.found())
    }

    /// Answers a request that another node passed to its [`Transport`].
    ///
    /// # Errors
    /// Fails if the request is invalid or this node has stopped.
    pub fn handle<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(self.node.handle(request))
    }

    /// Subscribes to changes of the view. Borrow it only briefly, because a borrow blocks the node's tasks.
    pub fn view(&self) -> watch::Receiver<View> {
        self.node.view.subscribe()
    }

    /// Reads the value linearizably.
    ///
    /// # Errors
    /// Fails unless a majority confirms that this node leads, or after ten seconds.
    pub fn read(&self) -> BoxFuture<'_, Result<Option<Value>, Error>> {
        Box::pin(self.node.read())
    }

    /// Replaces the value.
    ///
    /// # Errors
    /// Fails unless this node leads, or after ten seconds. A failed write may still take effect.
    pub fn write(&self, value: Value) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.node.write(value))
    }

    /// Returns whether this node leads in `term` and no other node can have been elected yet. It takes no lock.
    ///
    /// The lease begins when the leader has committed its first entry, shortly after the view names it.
    pub fn has_lease(&self, term: u64) -> bool {
        self.node.lease.is_held(term)
    }

    /// Gives up the lease and hands leadership to the voter `to`. A transfer to this node itself does nothing.
    ///
    /// # Errors
    /// Fails unless this node leads and `to` is a voter. If no other node leads after a second, it fails with
    /// [`Error::Timeout`], and the group holds an ordinary election.
    pub fn transfer(&self, to: usize) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.node.transfer(to))
    }

    /// Sets whether this node may start elections, including one for a transfer. The default is true.
    pub fn set_candidate(&self, is_candidate: bool) {
        self.node.set_candidate(is_candidate);
    }

    /// Stops the node. On return no save is running, and none will follow.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.node.shutdown())
    }
}
