//! [`Front`]: takes the requests that arrive at this node, and sends them along the current route.
//!
//! `s3` routes S3 requests, and `forward` passes them to another node. `api` does the same for the replicator's connections,
//! and `audit` for finished audit files. `direct` keeps large bodies away from the primary. `health` answers probes.
mod api;
mod audit;
mod direct;
mod forward;
mod health;
mod s3;

use crate::control::DataConnection;
use crate::layout::NODES_MAX;
use crate::net::{self, Purpose, Socket};
use crate::reader::Readers;
use crate::route::{ClientUploads, Route};
use crate::shared::Shared;
use forward::Forwarder;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::listen::{Accepted, Acceptor, Activity, ListeningSocket, SlotLimits};
use storage_object::pools::SetId;
use tokio::net::TcpStream;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The longest time that a request waits for a route.
const ROUTE_WAIT_MAX: Duration = Duration::from_secs(8);
/// How long a request waits for another route before it tries the same one again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The limits of data connections. Those for S3 count only until they are authenticated.
const LIMITS: SlotLimits = SlotLimits {
    connections_max: 512,
    per_address_max: usize::MAX,
    stall: Duration::from_secs(2),
    waits_when_full: true,
};
/// The connections that another node keeps to one set: two for direct transfers, and two as the primary or a reader.
const CONNECTIONS_PER_SET: usize = 4;

pub struct Front {
    pub shared: Arc<Shared>,
    pub readers: Readers,
    pub route: watch::Sender<Route>,
    /// The number of S3 requests that were passed to another node.
    pub forwarded: AtomicU64,
    pub uploads: ClientUploads,
    /// Takes the connections from the replicators of other nodes.
    pub to_replicator: OnceLock<mpsc::Sender<Socket>>,
    forwarder: Forwarder,
    transfers: direct::Transfers,
}

/// The data connections that the control thread has accepted.
struct HandedOver(Mutex<mpsc::Receiver<DataConnection>>);

impl ListeningSocket for HandedOver {
    type Stream = TcpStream;

    async fn next_stream(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (tcp, client) = self.0.lock().await.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok((TcpStream::from_std(tcp)?, client))
    }
}

impl Front {
    pub fn new(readers: Readers) -> Front {
        let shared = readers.shared.clone();
        let (route, forwarded, uploads, to_replicator) = Default::default();
        let (forwarder, transfers) = (Forwarder::new(shared.clone()), direct::Transfers::new());
        Front { forwarder, shared, readers, route, forwarded, uploads, to_replicator, transfers }
    }

    /// Waits for a usable route. Returns [`Route::Wait`] only if the request, which began at `begun`, has waited too long.
    async fn usable_route(&self, begun: Instant) -> Route {
        while begun.elapsed() < ROUTE_WAIT_MAX {
            let route = self.route.borrow().clone();
            match &route {
                Route::Here(primary) if primary.has_lease() => return route,
                Route::To(_) | Route::ReadOnly => return route,
                Route::Here(_) | Route::Wait => self.pause(&route).await,
            }
        }
        Route::Wait
    }

    /// Waits briefly for a route other than `current`.
    async fn pause(&self, current: &Route) {
        drop(timeout(RETRY_PAUSE, self.until_changed(current)).await);
    }

    async fn until_changed(&self, current: &Route) {
        drop(self.route.subscribe().wait_for(|route| route != current).await);
    }

    /// Serves the data connections of other nodes until the future is dropped. Those for S3 go to the S3 listener.
    pub async fn serve_nodes(
        self: &Arc<Self>,
        accepted: mpsc::Receiver<DataConnection>,
        s3: mpsc::Sender<(Socket, SocketAddr)>,
    ) {
        let for_drives = CONNECTIONS_PER_SET * NODES_MAX * self.shared.topology().sets_of(self.shared.node).count();
        let limits = SlotLimits { connections_max: LIMITS.connections_max + for_drives, ..LIMITS };
        let mut acceptor = Acceptor::new("node", HandedOver(Mutex::new(accepted)), limits);
        while let Some(Accepted { stream, client, slot }) = acceptor.accept(&CancellationToken::new()).await {
            let Some(slot) = slot else { continue };
            let connection = Box::pin(self.clone().serve_node(stream, client, slot.activity(), s3.clone()));
            acceptor.spawn(async move {
                if let Some(Err(error)) = slot.run(connection).await {
                    tracing::debug!(%client, %error, "A connection from another node has failed.");
                }
            });
        }
    }

    async fn serve_node(
        self: Arc<Self>,
        tcp: TcpStream,
        client: SocketAddr,
        activity: Arc<Activity>,
        s3: mpsc::Sender<(Socket, SocketAddr)>,
    ) -> io::Result<()> {
        let (socket, purpose) = net::accept(tcp, &self.shared.tls, self.shared.hello(self.shared.node)).await?;
        activity.clear_stall();
        match (purpose, self.readers.hosts.get()) {
            (Purpose::Drives, Some(hosts)) => hosts.serve(SetId::FIRST, socket).await?,
            (Purpose::SetDrives(set), Some(hosts)) => hosts.serve(set, socket).await?,
            (Purpose::S3, _) => s3.send((socket, client)).await.map_err(|_| io::ErrorKind::BrokenPipe)?,
            (Purpose::Replicator, _) if let Some(replicator) = self.to_replicator.get() => {
                replicator.send(socket).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
            (Purpose::Api, _) => self.serve_api_here(socket, client, activity).await,
            (Purpose::Transfer(ticket), _) => drop(self.receive_order(ticket, None, socket).await?),
            (Purpose::Orders, _) => self.serve_orders(socket),
            (Purpose::Audit(file), _) => self.receive_audit_file(file, socket).await?,
            _ => return Err(io::ErrorKind::Unsupported.into()),
        }
        Ok(())
    }
}
