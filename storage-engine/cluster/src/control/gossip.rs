//! Every node sends its state directly to every other, on each change and as a heartbeat.
use crate::net::{self, Purpose, Socket};
use crate::shared::Shared;
use crate::state::{NodeState, Peer};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const HEARTBEAT: Duration = Duration::from_millis(250);
/// A node is down after this many missed heartbeats. They are counted singly, so a pause of this node blames nobody.
const MISSED_MAX: u32 = 6;
/// The pause before a node that was refused is asked again.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// How long a node may leave its heartbeats unread.
const SEND_MAX: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Heartbeat {
    now_millis: u64,
    /// `None` if the state has not changed.
    state: Option<NodeState>,
}

/// Sends this node's state until the connection fails.
pub async fn publish(shared: &Shared, mut socket: Socket) -> io::Result<()> {
    let mut sent = None;
    loop {
        let own = shared.nodes.borrow().own().clone();
        let state = (sent.as_ref() != Some(&own)).then(|| NodeState::clone(&own));
        timeout(SEND_MAX, net::send(&mut socket, &Heartbeat { now_millis: shared.clock.now_millis(), state }))
            .await??;
        drop(timeout(HEARTBEAT, shared.until(&|nodes| !Arc::ptr_eq(nodes.own(), &own))).await);
        sent = Some(own);
    }
}

/// Follows the state of another node.
pub async fn watch(shared: &Shared, node: usize) {
    loop {
        let Err(error) = follow(shared, node).await;
        let is_refused = error.kind() == io::ErrorKind::InvalidData;
        set(shared, node, if is_refused { Peer::Refused(error.to_string()) } else { Peer::Down(error.to_string()) });
        sleep(if is_refused { REFUSED_PAUSE } else { HEARTBEAT }).await;
    }
}

async fn follow(shared: &Shared, node: usize) -> io::Result<Infallible> {
    let mut socket = shared.dial(node, Purpose::State).await?;
    let mut state = Arc::<NodeState>::default();
    loop {
        let heartbeat = next_heartbeat(&mut socket).await?;
        state = heartbeat.state.map_or(state, Arc::new);
        let stores = state.store.zip(shared.nodes.borrow().own().store);
        if let Some((its, own)) = stores.filter(|(its, own)| its != own) {
            return Err(net::refusal(format!("its store is \"{its}\", but \"{own}\" was expected")));
        }
        let clock_ahead_seconds = heartbeat.now_millis.wrapping_sub(shared.clock.now_millis()).cast_signed() / 1000;
        set(shared, node, Peer::Up { state: state.clone(), clock_ahead_seconds });
    }
}

async fn next_heartbeat(socket: &mut Socket) -> io::Result<Heartbeat> {
    let mut next = pin!(net::receive(socket));
    for _ in 0..MISSED_MAX {
        if let Ok(heartbeat) = timeout(HEARTBEAT, &mut next).await {
            return heartbeat;
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, "it does not answer"))
}

fn set(shared: &Shared, index: usize, peer: Peer) {
    let before = shared.nodes.borrow().peers[&index].clone();
    if before == peer {
        return;
    }
    let node = shared.name(index);
    match (&before, &peer) {
        (Peer::Up { .. }, Peer::Down(error)) => tracing::warn!(node, error, "A node is down."),
        (Peer::Down(_) | Peer::Refused(_), Peer::Up { .. }) => tracing::info!(node, "A node is up."),
        (_, Peer::Refused(error)) => tracing::error!(node, error, "A node does not match this one, and is refused."),
        _ => {}
    }
    shared.nodes.send_modify(|nodes| drop(nodes.peers.insert(index, peer)));
}
