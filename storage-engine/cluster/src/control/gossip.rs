//! Every node sends its state directly to every other, on each change and as a heartbeat.
use crate::net::{self, Purpose, Sign, Socket};
use crate::shared::Shared;
use crate::state::{NodeState, Peer};
use futures::future::OptionFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const HEARTBEAT: Duration = Duration::from_millis(250);
/// The interval in which a node's silence is counted. Counting ticks keeps a pause of this node from marking others as down.
const TICK: Duration = Duration::from_millis(125);
/// A node is down after this many ticks without a heartbeat.
const SILENT_TICKS_MAX: u32 = 12;
/// A heartbeat is late if the network has delayed it this much more than the one before.
const LATE: Duration = Duration::from_millis(100);
/// How often the name of a node that is up is resolved again.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before a node that was refused is asked again.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// How long a node may leave its heartbeats unread.
const SEND_MAX: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Heartbeat {
    now_millis: u64,
    /// The sender's state, or `None` if it has not changed since the last heartbeat.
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

/// Follows the addresses and states of the configured nodes.
pub async fn watch_all(shared: &Arc<Shared>) {
    let (mut changes, mut tasks) = (shared.configured.subscribe(), BTreeMap::new());
    loop {
        let topology = changes.borrow_and_update().clone();
        let mut earlier = std::mem::take(&mut tasks);
        for key in topology.members().map(|(node, member)| (node, member.address.clone())) {
            let (shared, (node, address)) = (shared.clone(), key.clone());
            let both = async move {
                let watching = OptionFuture::from((node != shared.node).then(|| watch(&shared, node)));
                tokio::join!(resolve(&shared, node, &address), watching);
            };
            let task = earlier.remove(&key).unwrap_or_else(|| crate::spawn(both));
            tasks.insert(key, task);
        }
        drop(earlier);
        _ = changes.changed().await;
    }
}

/// Keeps a node's address current. One that is down may have moved.
async fn resolve(shared: &Shared, node: usize, address: &str) {
    loop {
        let interval = if shared.resolver.refresh(address).await { RESOLVE_INTERVAL } else { REFUSED_PAUSE };
        sleep(HEARTBEAT).await;
        drop(timeout(interval, shared.until_down(node)).await);
    }
}

/// Follows the state of another node.
async fn watch(shared: &Shared, node: usize) {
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
    let mut last_sent_millis = 0;
    loop {
        let (heartbeat, waited) = next_heartbeat(&mut socket).await?;
        if waited >= Duration::from_millis(heartbeat.now_millis.abs_diff(last_sent_millis)) + LATE {
            shared.link_quality.note(node, Sign::LateHeartbeat);
        }
        last_sent_millis = heartbeat.now_millis;
        state = heartbeat.state.map_or(state, Arc::new);
        let stores = state.store.zip(shared.nodes.borrow().own().store);
        if let Some((its, own)) = stores.filter(|(its, own)| its != own) {
            return Err(net::refusal(format!("its store is \"{its}\", but \"{own}\" was expected")));
        }
        let clock_ahead_seconds = heartbeat.now_millis.wrapping_sub(shared.clock.now_millis()).cast_signed() / 1000;
        set(shared, node, Peer::Up { state: state.clone(), clock_ahead_seconds });
    }
}

/// Returns the next heartbeat, and for how long at least nothing had arrived.
async fn next_heartbeat(socket: &mut Socket) -> io::Result<(Heartbeat, Duration)> {
    let mut next = pin!(net::receive(socket));
    for ticks in 0..SILENT_TICKS_MAX {
        if let Ok(heartbeat) = timeout(TICK, &mut next).await {
            return Ok((heartbeat?, TICK * ticks));
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, "it does not answer"))
}

fn set(shared: &Shared, index: usize, peer: Peer) {
    let Some(before) = shared.nodes.borrow().peers.get(&index).filter(|before| **before != peer).cloned() else {
        return;
    };
    if let Peer::Up { state, .. } = &peer {
        shared.last_seen.lock().insert(index, state.clone());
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
