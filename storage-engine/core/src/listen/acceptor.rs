//! [`Acceptor`]: the accept loop of a listener. It applies the connection limits and owns one task for each connection.
use super::{ACCEPT_PAUSE, ConnectionSlot, ConnectionSlots, DRAIN_MAX, SlotLimits};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

/// A listening TCP or Unix socket.
pub trait ListeningSocket: Send + Sync + 'static {
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;
    /// Returns the next connection and the address of its client.
    fn next_stream(&self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;
}

impl ListeningSocket for TcpListener {
    type Stream = TcpStream;
    async fn next_stream(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, client) = self.accept().await?;
        // Without it, small responses wait for the client's delayed acknowledgement. It fails only on a closing socket.
        let _ = stream.set_nodelay(true);
        // A dual-stack listener reports IPv4 clients as `::ffff:a.b.c.d`.
        Ok((stream, SocketAddr::new(client.ip().to_canonical(), client.port())))
    }
}

impl ListeningSocket for UnixListener {
    type Stream = UnixStream;
    async fn next_stream(&self) -> io::Result<(UnixStream, SocketAddr)> {
        Ok((self.accept().await?.0, (Ipv4Addr::LOCALHOST, 0).into()))
    }
}

/// A new connection.
pub struct Accepted<S> {
    pub stream: S,
    pub client: SocketAddr,
    /// The connection's place within the connection limits, or `None` if the limits refuse it.
    pub slot: Option<ConnectionSlot>,
}

/// Accepts the connections of one listener. Dropping it closes them all.
pub struct Acceptor<L> {
    /// The name of the listener in logs.
    name: &'static str,
    socket: L,
    slots: Arc<ConnectionSlots>,
    connections: JoinSet<()>,
}

impl<L: ListeningSocket> Acceptor<L> {
    pub fn new(name: &'static str, socket: L, limits: SlotLimits) -> Self {
        Acceptor { name, socket, slots: ConnectionSlots::new(limits), connections: JoinSet::new() }
    }

    /// Returns the next connection, or `None` after `stop`. While it waits for a slot, further clients wait in the listen queue.
    pub async fn accept(&mut self, stop: &CancellationToken) -> Option<Accepted<L::Stream>> {
        let Acceptor { name, socket, slots, connections } = self;
        let mut next = pin!(async {
            loop {
                match socket.next_stream().await {
                    Ok((stream, client)) => {
                        let slot = slots.take(client.ip()).await;
                        return Accepted { stream, client, slot };
                    }
                    Err(error) => tracing::warn!(listener = *name, %error, "Failed to accept a connection."),
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        });
        loop {
            tokio::select! {
                () = stop.cancelled() => return None,
                Some(ended) = connections.join_next() => propagate_panic(ended),
                accepted = &mut next => return Some(accepted),
            }
        }
    }

    /// Starts the task of a connection.
    pub fn spawn(&mut self, connection: impl Future<Output = ()> + Send + 'static) {
        self.connections.spawn(connection);
    }

    /// Closes the listening socket and waits for the connections to end. Those still open after [`DRAIN_MAX`] are closed.
    pub async fn drain(self) {
        let Acceptor { name, socket, mut connections, .. } = self;
        drop(socket);
        let all = async {
            while let Some(ended) = connections.join_next().await {
                propagate_panic(ended);
            }
        };
        if tokio::time::timeout(DRAIN_MAX, all).await.is_err() {
            let open = connections.len();
            tracing::warn!(
                listener = name,
                connections = open,
                "Cancelled requests that outlasted the shutdown timeout."
            );
            connections.shutdown().await;
        }
    }

    /// Exempts these networks from the limit per address.
    pub fn exempting(self, networks: &[ipnet::IpNet]) -> Acceptor<L> {
        self.slots.exempt(networks);
        self
    }
}

/// Lets the panic of a connection's task end the process, because a restart from the drives is the tested way to recover.
/// A cancelled task is not an error.
fn propagate_panic(ended: Result<(), JoinError>) {
    if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
        resume_unwind(panic);
    }
}
