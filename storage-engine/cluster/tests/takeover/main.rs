//! Simulation of a store on three or four nodes without Raft: any node may take over at any time, and earlier primaries keep serving.
//!
//! It checks these invariants:
//!
//! - The reads, writes and conditional writes of each key are linearizable, whichever node serves them.
//! - With any one node down, every acknowledged write is readable and the change feed delivers it.
//! - Both also hold while a second pool is added, and while drains begin, are cancelled and end.
//!
//! `cluster` runs the nodes over `network`, and `client` records their answers in a `history`. `random` injects faults by a
//! seed, and `directed` has fixed schedules that must expose injected bugs. `wire` tests the encoding of the drive protocol.
//! `low_parity` has the schedules for a parity of one node's drives, and `batch` interrupts a batch of replicas.
//! `repair` has nodes scrub and rebuild their drives, also for a primary that is deposed meanwhile.
//! `three_nodes` hides attempts on the node that is down.
mod batch;
mod client;
mod cluster;
mod directed;
mod history;
mod low_parity;
mod network;
mod random;
mod repair;
mod three_nodes;
mod wire;

use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The longest wait for something that must happen.
const DEADLINE: Duration = Duration::from_mins(1);

/// A broken invariant. A schedule that cannot be set up panics instead, so it never counts as finding a bug.
#[derive(Debug, thiserror::Error)]
enum Violation {
    #[error("the history is not linearizable: {0}")]
    NotLinearizable(String),
    #[error("a read fails although at most one node is down: {0}")]
    Unreadable(String),
    #[error("the change feed lacks acknowledged writes: {0}")]
    FeedStalled(String),
    #[error("a deposed primary has changed a drive: {0}")]
    Unfenced(String),
}

type Verdict = Result<(), Violation>;

/// Runs a simulation on this thread, to which an injected bug is confined.
fn simulate(schedule: impl Future<Output = Verdict>) -> Verdict {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let verdict = runtime.block_on(Box::pin(schedule));
    runtime.shutdown_background();
    verdict
}

/// Polls a condition, and returns whether it came true within `limit`.
async fn within(limit: Duration, mut is_true: impl AsyncFnMut() -> bool) -> bool {
    let poll = async {
        while !is_true().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(limit, Box::pin(poll)).await.is_ok()
}
