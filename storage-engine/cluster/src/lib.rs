//! One store over several nodes.
//!
//! One node, the primary, runs the engine's object layer over the drives of all nodes. The others serve their drives and forward
//! requests. Raft elects the primary, and an epoch on the drives fences the previous one. See `docs/design/nodes.md`.
//!
//! - `node` starts and stops everything, and `shared` holds what its tasks share.
//! - `control` runs on its own thread. It exchanges the nodes' `state`, and founds or joins the Raft group.
//! - `primary` runs a term, and `reader` serves reads without one. Both use [`drives`], and find them through `hosts`.
//! - `route` decides where requests go, and `front` sends them there.
//! - `layout` says which nodes and directories form each pool and erasure set.
//! - `net` makes the connections between nodes, `report` describes the nodes, and [`admin`] has the operator's commands.
//! - [`replicator`] is what the site's replicator needs to run with the primary.
pub mod admin;
mod control;
pub mod drives;
mod front;
mod hosts;
mod layout;
mod net;
mod node;
mod primary;
mod reader;
pub mod replicator;
mod report;
mod route;
mod shared;
mod state;

pub use layout::{
    ClusterSettings, Layout, LayoutError, Member, NODES_MIN, NodePool, NodeSet, PoolLayout, PoolSettings, Topology,
};
pub use net::{PROTOCOLS, Protocols};
pub use node::{ClusterHandle, ClusterNode, StartError};
pub use primary::HANDOVER_WAIT_MAX;
pub use report::NotReady;

use tokio_util::task::AbortOnDropHandle;

/// Starts a task that ends when its handle is dropped.
fn spawn(work: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(futures::FutureExt::boxed(work)))
}

/// Runs `work` on a thread that may block. If the runtime shuts down first, the future never completes.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => std::future::pending().await,
    }
}
