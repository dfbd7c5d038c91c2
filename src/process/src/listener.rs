//! Where a replicator's connections come from: its own ports and socket, or a node that passes them on.
use super::take_or_bind;
use anyhow::Context as _;
use futures::future::BoxFuture;
use isthmus_config as config;
use isthmus_peer::server::Listen;
use isthmus_peer::socket::tune_for_distance;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use storage_core::listen::{Accepted, Acceptor, ListeningSocket, OpenFileLimit, SlotLimits, Stream};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf, split};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

/// How many connections of one listener are passed on at once. A peer's pool has up to 64.
const FORWARDED_CONNECTIONS_MAX: usize = 1024;
const QUEUED_MAX: usize = 64;
const RELAY_BUFFER_BYTES: usize = 64 << 10;

/// An accepted connection.
pub(super) struct Client {
    stream: Box<dyn Stream>,
    pub address: SocketAddr,
    /// The Unix user at the other end of the admin socket.
    pub uid: Option<u32>,
    /// Ends the connection, and wakes its reader.
    cut: Option<(CancellationToken, BoxFuture<'static, ()>)>,
}

impl Client {
    pub fn new(stream: Box<dyn Stream>, address: SocketAddr, uid: Option<u32>) -> Client {
        Client { stream, address, uid, cut: None }
    }

    /// Makes the connection fail once `token` is cancelled.
    pub fn until(self, token: &CancellationToken) -> Client {
        let token = token.child_token();
        Client { cut: Some((token.clone(), Box::pin(token.cancelled_owned()))), ..self }
    }

    /// Copies bytes in both directions until either side closes.
    pub async fn relay(self, other: impl AsyncRead + AsyncWrite) {
        let ((from_client, mut to_client), (from_other, mut to_other)) = (split(self), split(other));
        let mut from_client = BufReader::with_capacity(RELAY_BUFFER_BYTES, from_client);
        let mut from_other = BufReader::with_capacity(RELAY_BUFFER_BYTES, from_other);
        tokio::select! {
            _ = copy(&mut from_client, &mut to_other) => {}
            _ = copy(&mut from_other, &mut to_client) => {}
        }
    }

    fn open_stream(&mut self) -> io::Result<Pin<&mut Box<dyn Stream>>> {
        let is_cut = self.cut.as_ref().is_some_and(|(token, _)| token.is_cancelled());
        if is_cut { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(Pin::new(&mut self.stream)) }
    }
}

/// Flushes after each read, because TLS would otherwise hold the last bytes back.
async fn copy(from: &mut (impl AsyncBufRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    while let bytes @ [_, ..] = from.fill_buf().await? {
        let length = bytes.len();
        to.write_all(bytes).await?;
        to.flush().await?;
        from.consume(length);
    }
    to.shutdown().await
}

impl AsyncRead for Client {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some((_, cancelled)) = &mut self.cut {
            _ = cancelled.as_mut().poll(cx);
        }
        self.open_stream()?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for Client {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.open_stream()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open_stream()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open_stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open_stream()?.poll_shutdown(cx)
    }
}

/// A source of connections. Clones share it.
#[derive(Clone)]
pub(super) enum Listener {
    Peers(Arc<TcpListener>),
    Port(Arc<TcpListener>),
    Socket(Arc<UnixListener>),
    Queue(Arc<Mutex<mpsc::Receiver<Client>>>),
}

impl Listener {
    pub fn queue() -> (mpsc::Sender<Client>, Listener) {
        let (sender, queued) = mpsc::channel(QUEUED_MAX);
        (sender, Listener::Queue(Arc::new(queued.into())))
    }

    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Listener::Peers(listener) | Listener::Port(listener) => listener.local_addr().ok(),
            Listener::Socket(_) | Listener::Queue(_) => None,
        }
    }

    /// Runs `pass_on` for each connection until the future is dropped. Whoever serves them closes those that stall.
    pub async fn pass_on<F: Future<Output = ()> + Send + 'static>(
        self,
        name: &'static str,
        pass_on: impl Fn(Client) -> F,
    ) {
        let connections_max = OpenFileLimit::of_process().for_replication(FORWARDED_CONNECTIONS_MAX);
        let stall = Duration::from_secs(2);
        let limits = SlotLimits { connections_max, per_address_max: usize::MAX, stall, waits_when_full: true };
        let mut acceptor = Acceptor::new(name, self, limits);
        while let Some(Accepted { stream, slot, .. }) = acceptor.accept(&CancellationToken::new()).await {
            let Some(slot) = slot else { continue };
            slot.activity().clear_stall();
            let connection = Box::pin(pass_on(stream));
            acceptor.spawn(async move { _ = slot.run(connection).await });
        }
    }
}

impl ListeningSocket for Listener {
    type Stream = Client;

    async fn next_stream(&self) -> io::Result<(Client, SocketAddr)> {
        let client = match self {
            Listener::Peers(listener) | Listener::Port(listener) => {
                let (tcp, address) = listener.next_stream().await?;
                if matches!(self, Listener::Peers(_)) {
                    tune_for_distance(&tcp);
                }
                Client::new(Box::new(tcp), address, None)
            }
            Listener::Socket(listener) => {
                let (stream, address) = listener.next_stream().await?;
                let uid = stream.peer_cred().ok().map(|peer| peer.uid());
                Client::new(Box::new(stream), address, uid)
            }
            Listener::Queue(queued) => match queued.lock().await.recv().await {
                Some(client) => client,
                None => std::future::pending().await,
            },
        };
        let address = client.address;
        Ok((client, address))
    }
}

impl Listen for Listener {
    type Stream = Client;

    async fn accept(&mut self) -> io::Result<(Client, SocketAddr)> {
        self.next_stream().await
    }
}

/// The three listeners of a replicator.
#[derive(Clone)]
pub(super) struct Listeners {
    pub peers: Listener,
    pub admin: Listener,
    pub socket: Listener,
}

impl Listeners {
    /// Binds the configured addresses, or takes them from `reserved`.
    pub async fn bind(
        settings: &config::Replicator,
        reserved: Vec<std::net::TcpListener>,
    ) -> anyhow::Result<Listeners> {
        let (peers, admin) = bind_ports(settings, reserved).await?;
        Ok(Listeners { peers, admin, socket: bind_socket(&settings.admin_socket)? })
    }
}

/// Binds the ports for peers and for probes, or takes them from `reserved`.
pub(super) async fn bind_ports(
    settings: &config::Replicator,
    mut reserved: Vec<std::net::TcpListener>,
) -> anyhow::Result<(Listener, Listener)> {
    let peers = take_or_bind(&mut reserved, settings.peer_listen, "peers").await?;
    let admin = take_or_bind(&mut reserved, settings.admin_listen, "admin").await?;
    Ok((Listener::Peers(peers.into()), Listener::Port(admin.into())))
}

/// Binds the local socket, after removing one that an earlier process left behind.
pub(super) fn bind_socket(path: &Path) -> anyhow::Result<Listener> {
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        anyhow::bail!("{}: another process is listening on this socket; set a different admin_socket", path.display());
    }
    match std::fs::remove_file(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(e).with_context(|| format!("remove {}", path.display()))?
        }
        _ => {}
    }
    UnixListener::bind(path)
        .map(|socket| Listener::Socket(socket.into()))
        .with_context(|| format!("bind {}", path.display()))
}
