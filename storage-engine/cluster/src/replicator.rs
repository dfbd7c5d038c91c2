//! What the site's replicator needs from a node to run with the primary: the terms, the other nodes' replicators, and
//! connections to them.
pub use crate::state::ReplicatorState;

use crate::net::Purpose;
use crate::route::Route;
use crate::state::Nodes;
use crate::{ClusterHandle, Member};
use futures::future::BoxFuture;
use std::io;
use storage_api::StoreHealth;
use storage_core::listen::Stream;
use storage_object::Objects;
use storage_object::locations::Locations;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// A node of the store, with the state of its replicator.
#[derive(Clone, Debug)]
pub struct ReplicatorNode {
    pub id: usize,
    pub member: Member,
    pub is_own: bool,
    pub is_up: bool,
    pub is_primary: bool,
    /// Whether its pool has left the store.
    pub is_removed: bool,
    /// The state of the node's replicator, or `None` if the node is down or cannot run one.
    pub state: Option<ReplicatorState>,
}

fn describe(nodes: &Nodes) -> Vec<ReplicatorNode> {
    let primary = nodes.primary().map(|(node, _)| node);
    let node = |(id, member): (usize, &Member)| ReplicatorNode {
        id,
        member: member.clone(),
        is_own: id == nodes.own,
        is_up: nodes.state(id).is_some(),
        is_primary: primary == Some(id),
        is_removed: nodes.is_removed(id),
        state: nodes.state(id).and_then(|state| state.replicator.clone()),
    };
    nodes.topology.members().map(node).collect()
}

impl ClusterHandle {
    /// Says that this node can run the replicator, and passes the connections from other nodes to `connections`. Call it before
    /// the node runs.
    pub fn offer_replicator(&self, connections: mpsc::Sender<Box<dyn Stream>>) {
        _ = self.0.to_replicator.set(connections);
        self.update_replicator(|_| ());
    }

    /// Changes what this node tells the others about its replicator.
    pub fn update_replicator(&self, change: impl FnOnce(&mut ReplicatorState)) {
        self.0.shared.update(|state| change(state.replicator.get_or_insert_default()));
    }

    /// Returns all configured nodes.
    pub fn replicator_nodes(&self) -> Vec<ReplicatorNode> {
        describe(&self.0.shared.nodes())
    }

    /// Waits until `find` finds something among the nodes.
    pub async fn until_replicators<T>(&self, find: impl Fn(Vec<ReplicatorNode>) -> Option<T>) -> T {
        let mut changes = self.0.shared.nodes.subscribe();
        loop {
            if let Some(found) = find(self.replicator_nodes()) {
                return found;
            }
            _ = changes.changed().await;
        }
    }

    /// Waits until a node is down.
    pub async fn until_down(&self, node: usize) {
        self.0.shared.until_down(node).await;
    }

    /// Opens an authenticated connection to the replicator of a node, which may be this one.
    ///
    /// # Errors
    /// The node is down.
    pub fn connect_to_replicator(&self, node: usize) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(self.0.shared.dial_while_up(node, Purpose::Replicator))
    }

    /// Whether this node has given up waiting for a primary.
    pub fn is_read_only(&self) -> bool {
        *self.0.route.borrow() == Route::ReadOnly
    }

    /// Waits until this node is the primary. Returns the object layer of the term, and a token that is cancelled at its end.
    pub async fn next_term(&self) -> (Objects, CancellationToken) {
        let mut route = self.0.route.subscribe();
        loop {
            if let Route::Here(primary) = &*route.borrow_and_update()
                && !primary.closing.is_cancelled()
            {
                return (primary.store.objects().clone(), primary.ended.child_token());
            }
            _ = route.changed().await;
        }
    }

    /// Describes the store as the primary, or else from the drives that this node can read. `None` if it has no store yet.
    pub fn describe_store(&self) -> BoxFuture<'_, Option<(StoreHealth, Locations)>> {
        Box::pin(async move {
            let reader;
            let objects = match self.primary_objects() {
                Some(objects) => objects,
                None => {
                    reader = self.0.readers.get().await?;
                    reader.store.objects().clone()
                }
            };
            Some((objects.health().await, objects.cluster.locations()))
        })
    }
}
