//! The private API on a node. A follower passes the replicator's bytes to the primary, which authenticates it as usual.
//!
//! A connection ends when the route changes, and the replicator then connects again.
use super::Front;
use crate::net::{Purpose, Socket};
use crate::route::Route;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use storage_core::listen::{Accepted, Acceptor, Activity, SlotLimits};
use storage_node::TermStore;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

const LIMITS: SlotLimits = SlotLimits {
    connections_max: 64,
    per_address_max: usize::MAX,
    stall: Duration::from_millis(500),
    waits_when_full: true,
};
const BUFFER_BYTES: usize = 64 << 10;
/// How long a replicator stays with a node that has no primary. It may reach another node with its next connection.
const READ_ONLY_MAX: Duration = Duration::from_secs(15);
/// How long the requests of a connection may take after its route has changed.
const DRAIN_MAX: Duration = Duration::from_secs(1);

impl Front {
    /// Serves the private API until `stop` is cancelled.
    pub async fn serve_api(self: &Arc<Self>, listener: TcpListener, stop: &CancellationToken) {
        let mut acceptor = Acceptor::new("private API", listener, LIMITS);
        while let Some(Accepted { stream, client, slot }) = acceptor.accept(stop).await {
            let Some(slot) = slot else { continue };
            let connection = Box::pin(self.clone().route_api(Box::new(stream), client, slot.activity()));
            acceptor.spawn(async move {
                slot.run(connection).await;
            });
        }
    }

    async fn route_api(self: Arc<Self>, mut socket: Socket, client: SocketAddr, activity: Arc<Activity>) {
        match self.usable_route(Instant::now()).await {
            Route::Here(_) => self.serve_api_here(socket, client, activity).await,
            Route::To(node) => {
                let Ok(mut primary) = self.shared.dial_while_up(node, Purpose::Api).await else { return };
                // The primary closes a connection that does not authenticate.
                activity.clear_stall();
                let (mut from_client, mut to_client) = tokio::io::split(&mut socket);
                let (mut from_primary, mut to_primary) = tokio::io::split(&mut primary);
                tokio::select! {
                    () = relay(&mut from_client, &mut to_primary) => {}
                    () = relay(&mut from_primary, &mut to_client) => {}
                    () = self.shared.until_down(node) => {}
                }
            }
            // The replicator should look for a node that is part of the store.
            Route::ReadOnly if self.shared.nodes().serving().all(|(node, _)| node != self.shared.node) => {}
            Route::ReadOnly => {
                let Some(reader) = self.readers.get().await else { return };
                let ends = async { drop(timeout(READ_ONLY_MAX, self.until_changed(&Route::ReadOnly)).await) };
                serve_until(&reader.store, socket, client, activity, ends).await;
            }
            Route::Wait => {}
        }
    }

    /// Serves a connection if this node is the primary, and closes it otherwise.
    pub(super) async fn serve_api_here(&self, socket: Socket, client: SocketAddr, activity: Arc<Activity>) {
        let route = self.route.borrow().clone();
        if let Route::Here(primary) = &route {
            let ends = async {
                self.until_changed(&route).await;
                // The last requests of a term may wait for a peer, and so need the replicator.
                if primary.closing.is_cancelled() && primary.has_lease() {
                    primary.ended.cancelled().await;
                }
            };
            serve_until(&primary.store, socket, client, activity, ends).await;
        }
    }
}

/// Copies bytes until either side closes or fails.
async fn relay(from: &mut tokio::io::ReadHalf<&mut Socket>, to: &mut tokio::io::WriteHalf<&mut Socket>) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        if to.write_all(&buffer[..length]).await.is_err() || to.flush().await.is_err() {
            return;
        }
    }
}

async fn serve_until(
    store: &TermStore,
    socket: Socket,
    client: SocketAddr,
    activity: Arc<Activity>,
    ends: impl Future,
) {
    let stop = CancellationToken::new();
    let drained = async {
        ends.await;
        stop.cancel();
        sleep(DRAIN_MAX).await;
    };
    tokio::select! {
        () = store.serve_api(socket, client, activity, stop.clone()) => {}
        () = drained => {}
    }
}
