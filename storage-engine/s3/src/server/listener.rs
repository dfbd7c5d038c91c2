//! The S3 listener: accepts connections within their limits and the memory budget, terminates TLS if it has a certificate,
//! and passes each request to the [`RequestGate`]. `node.rs` runs it.
//!
//! An error or a panic on a connection closes only that connection.
mod exchange;
mod local;
mod routed;
mod stream;
mod tls;

pub use local::{LocalConnector, LocalReservation};
pub use routed::{RequestRouter, RoutedConnections};

use super::budget::{Account, BudgetShares, MemoryPool};
use super::gate::RequestGate;
use crate::security::access::{Connection, is_write};
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use routed::Handler;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_core::identity::ServerCertificate;
use storage_core::listen::{
    AbandonedRequest, Accepted, Acceptor, ConnectionSlot, HANDSHAKE_MAX, OpenFileLimit, SlotLimits, Stream,
    TimeoutStream, http1_server,
};
use storage_core::metrics::Metrics;
use storage_drive::descriptors;
use storage_object::SpoolDirectories;
use storage_services::config::Limits;
use stream::BudgetedStream;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// How long a connection must have stalled before it is closed for another client. It allows for a few retransmissions.
const STALL: Duration = Duration::from_secs(2);
/// The most unsent data in a socket (`TCP_NOTSENT_LOWAT`). By default Linux wakes a writer only after a third of a send buffer
/// of several MiB has drained, so a slow but steady reader would look stalled. Data in flight is not limited.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// The state that all connections of the S3 listener share.
pub struct S3Listener {
    pub gate: RequestGate,
    /// The TLS certificate. Without one, the listener serves plain HTTP.
    pub certificate: Option<Arc<ServerCertificate>>,
    pub metrics: Arc<Metrics>,
}

/// The state of one connection to the S3 listener.
struct Session {
    listener: Arc<S3Listener>,
    handler: Arc<Handler>,
    account: Arc<Account>,
    large_buffers: Arc<Semaphore>,
    client: IpAddr,
    stop: CancellationToken,
}

impl S3Listener {
    /// Serves connections until `stop`, then lets the requests in progress finish.
    pub async fn run(self: Arc<Self>, listener: TcpListener, limits: &Limits, stop: &CancellationToken) {
        // An upload goes to one erasure set.
        let sets = self.gate.objects.pools.statuses().into_iter().flat_map(|pool| pool.sets);
        let drives = sets.map(|set| set.drives.len()).max().unwrap_or_default();
        self.serve(listener, limits, drives, None, stop).await;
    }

    /// Serves like [`run`](Self::run) on a store of `drives` drives. With `routed`, its router answers instead of the gate.
    pub async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        limits: &Limits,
        drives: usize,
        routed: Option<RoutedConnections>,
        stop: &CancellationToken,
    ) {
        let shares = BudgetShares::of(limits);
        self.metrics.memory.budget_bytes.store(shares.total_bytes, Relaxed);
        self.metrics.memory.reservable_bytes.store(shares.pool_bytes, Relaxed);
        let files_of_drives = descriptors::of_drives(self.gate.drive_paths.len());
        let files_max = OpenFileLimit::of_process().for_spools(shares.connections_max as usize, files_of_drives);
        let spools = SpoolDirectories::new(&self.gate.drive_paths, files_max);
        let pool = MemoryPool::new(shares.pool_bytes, drives, spools, STALL, self.metrics.clone());
        self.gate.local.use_pool(pool.clone(), shares.pool_bytes);
        self.gate.serve_drills_of(&self.gate.objects);
        let large_buffers = Arc::new(Semaphore::new(shares.large_buffers));
        let connections_max = shares.connections_max as usize;
        let per_address_max = limits.connections_per_address_max as usize;
        let slots = SlotLimits { connections_max, per_address_max, stall: STALL, waits_when_full: true };
        let session = |handler: &Arc<Handler>, slot: &ConnectionSlot, client: SocketAddr| Session {
            listener: self.clone(),
            handler: handler.clone(),
            account: Account::new(pool.clone(), slot.client(), slot.activity()),
            large_buffers: large_buffers.clone(),
            client: client.ip(),
            stop: stop.clone(),
        };
        let handler = Arc::new(match &routed {
            Some(routed) => Handler::ForClient(routed.router.clone()),
            None => Handler::Gate(self.gate.clone()),
        });
        let from_nodes = SlotLimits { per_address_max: usize::MAX, ..slots };
        let serve_nodes = async {
            let Some(routed) = routed else { return };
            let handler = Arc::new(Handler::ForNode(routed.router.clone()));
            let mut acceptor = Acceptor::new("forwarded s3", routed, from_nodes);
            while let Some(Accepted { stream, client, slot }) = acceptor.accept(stop).await {
                let Some(slot) = slot else { continue };
                acceptor.spawn(session(&handler, &slot, client).run_established(stream, slot, false));
            }
            acceptor.drain().await;
        };
        let serve_local = async {
            let mut acceptor = Acceptor::new("local s3", self.gate.local.clone(), from_nodes);
            while let Some(Accepted { stream, client, slot }) = acceptor.accept(stop).await {
                let Some(slot) = slot else { continue };
                let is_encrypted = self.certificate.is_some();
                acceptor.spawn(session(&handler, &slot, client).run_established(Box::new(stream), slot, is_encrypted));
            }
            acceptor.drain().await;
        };
        let serve = async {
            let mut acceptor = Acceptor::new("s3", listener, slots).exempting(self.gate.proxies.networks());
            while let Some(Accepted { stream, client, slot }) = acceptor.accept(stop).await {
                let Some(slot) = slot else {
                    self.refuse(&stream, client);
                    continue;
                };
                acceptor.spawn(session(&handler, &slot, client).run(stream, slot));
            }
            acceptor.drain().await;
        };
        tokio::select! {
            _ = async { tokio::join!(serve, serve_nodes, serve_local) } => {}
            () = pool.reclaim() => {}
        }
    }

    /// Sends 503 to a client with too many connections, if its socket takes the response at once. Over TLS the connection is
    /// only closed, because a response would need the handshake that the limit is meant to save.
    fn refuse(&self, stream: &TcpStream, client: SocketAddr) {
        tracing::debug!(%client, "Refused an S3 connection: the address has reached connections_per_address_max.");
        if self.certificate.is_some() {
            return;
        }
        let body = "<?xml version=\"1.0\" encoding=\"UTF-8\"?><Error><Code>SlowDown</Code>\
                    <Message>Too many connections from this address; please use fewer.</Message></Error>";
        let answer = format!(
            "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/xml\r\ncontent-length: {}\r\n\
             connection: close\r\n\r\n{body}",
            body.len()
        );
        let _ = stream.try_write(answer.as_bytes()); // the connection is closed either way
    }
}

impl Session {
    async fn run(self, stream: TcpStream, slot: ConnectionSlot) {
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX); // the connection works without it
        // Boxed, because each future that wraps another one would otherwise hold a copy of its state.
        if slot.run(self.account.clone().scope(Box::pin(self.serve(stream)))).await.is_none() {
            self.listener.metrics.memory.stalled_connections_closed.fetch_add(1, Relaxed);
            tracing::debug!(client = %self.client, "Closed a stalled S3 connection to serve another client.");
        }
    }

    async fn run_established(self, stream: Box<dyn Stream>, slot: ConnectionSlot, is_encrypted: bool) {
        slot.run(self.account.clone().scope(Box::pin(self.serve_http(stream, is_encrypted)))).await;
    }

    /// Serves the connection until the client closes it, or until its current request has finished after `stop`.
    async fn serve(&self, stream: TcpStream) {
        let Some(certificate) = &self.listener.certificate else { return self.serve_http(stream, false).await };
        let handshake = tls::handshake(stream, certificate.config(), HANDSHAKE_MAX);
        match self.stop.run_until_cancelled(handshake).await {
            Some(Ok(stream)) => self.serve_http(Box::new(stream) as Box<dyn Stream>, true).await,
            Some(Err(error)) => {
                self.listener.metrics.handshake_failed();
                tracing::debug!(client = %self.client, %error, "TLS handshake with an S3 client failed.");
            }
            None => {}
        }
    }

    async fn serve_http(&self, stream: impl Stream, is_encrypted: bool) {
        let from = Connection { client: self.client, is_encrypted };
        let stream = TimeoutStream::new(stream, self.account.activity.clone());
        let stream = BudgetedStream::new(stream, self.account.clone(), self.large_buffers.clone());
        let (handler, account) = (self.handler.clone(), self.account.clone());
        let abandoned = Arc::new(AbandonedRequest::default());
        let keeper = abandoned.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let is_write = is_write(request.method());
            keeper.watch(is_write, Box::pin(exchange::answer(handler.clone(), account.clone(), request, from)))
        });
        let ended = {
            let mut connection = std::pin::pin!(http1_server().serve_connection(TokioIo::new(stream), service));
            tokio::select! {
                ended = connection.as_mut() => ended,
                () = self.stop.cancelled() => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            }
        };
        if let Err(error) = ended {
            tracing::debug!(client = %self.client, %error, "S3 connection failed.");
        }
        // A write that still waits for a primary must not start later, when it could overwrite the client's next one.
        if self.account.has_begun_write() {
            abandoned.finish().await;
        }
    }
}
