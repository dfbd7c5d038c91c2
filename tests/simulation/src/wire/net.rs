//! Adapts turmoil's simulated network and clock to the peer protocol, and adds connections that break or stall after a number of
//! bytes, often in the middle of a frame. `wire/storm.rs` schedules the faults.
use super::locked;
use super::rng::Rng;
use async_trait::async_trait;
use isthmus_peer::client::{Connection, Dial, DialError, PeerClient, Target};
use isthmus_peer::server::Listen;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use storage_core::clock::Clock;
use storage_core::identity::Identity;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::task::TaskTracker;
use turmoil::net::{TcpListener, TcpStream};

/// The port on which every site listens.
pub const PORT: u16 = 7443;

/// The simulated clock, shared by all hosts.
pub struct WorldClock {
    /// Unix milliseconds when the simulation began.
    pub began: u64,
}

impl Clock for WorldClock {
    fn now_millis(&self) -> u64 {
        let since = turmoil::sim_elapsed().unwrap_or_default();
        self.began + u64::try_from(since.as_millis()).expect("a simulation is shorter than an age")
    }
}

/// The peer listener of the simulated host on which it is bound.
pub struct Wire(TcpListener);

impl Wire {
    pub async fn bind() -> io::Result<Wire> {
        Ok(Wire(TcpListener::bind(("0.0.0.0", PORT)).await?))
    }
}

impl Listen for Wire {
    type Stream = TcpStream;
    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        self.0.accept().await
    }
}

/// Connects to peers over the simulated network. While `breaks` is set, most connections break after some bytes.
pub struct Caller {
    pub breaks: AtomicBool,
    /// How many connections broke in that way.
    pub broken: Arc<AtomicU64>,
    rng: Mutex<Rng>,
    has_pools: AtomicBool,
}

impl Caller {
    pub fn new(rng: Rng) -> Self {
        Caller {
            breaks: AtomicBool::new(false),
            broken: Default::default(),
            rng: Mutex::new(rng),
            has_pools: false.into(),
        }
    }
    /// Lets later connections open pools. A third of their members stall or break after some bytes, whatever `breaks` says.
    pub(crate) fn set_pools(&self, has_pools: bool) {
        self.has_pools.store(has_pools, Ordering::Relaxed);
    }
    fn budget(&self) -> Option<u64> {
        let mut rng = locked(&self.rng);
        let (breaks, bytes) = (rng.chance(800), rng.range(3_000, 600_000));
        (breaks && self.breaks.load(Ordering::Relaxed)).then_some(bytes)
    }
}

#[async_trait]
impl Dial for Caller {
    async fn dial(&self, target: &Target, identity: &Identity, tasks: &TaskTracker) -> Result<Connection, DialError> {
        let opening = BreakingStream::open(target.endpoint.clone(), self.budget(), false, self.broken.clone());
        let connection = PeerClient::connect_over(opening, target, identity, tasks).await?;
        if !self.has_pools.load(Ordering::Relaxed) {
            return Ok(connection);
        }
        let (endpoint, broken) = (target.endpoint.clone(), self.broken.clone());
        let rng = Mutex::new(Rng::new(locked(&self.rng).bits()));
        Ok(connection.with_more_streams(move || {
            let mut rng = locked(&rng);
            let left = rng.chance(333).then(|| rng.range(1_000, 400_000));
            BreakingStream::open(endpoint.clone(), left, rng.chance(500), broken.clone())
        }))
    }
}

/// A stream that fails after `left` bytes, counted in both directions; `None`: never.
struct BreakingStream {
    stream: TcpStream,
    left: Option<u64>,
    /// Whether it then hangs, instead of being reset.
    stalls: bool,
    broken: Arc<AtomicU64>,
}

impl BreakingStream {
    async fn open(endpoint: String, left: Option<u64>, stalls: bool, broken: Arc<AtomicU64>) -> io::Result<Self> {
        let (host, port) = endpoint.rsplit_once(':').unwrap_or_default();
        let stream = TcpStream::connect((host, port.parse().unwrap_or(PORT))).await?;
        Ok(BreakingStream { stream, left, stalls, broken })
    }
    /// How many bytes may pass now, at most `wanted`.
    fn may_pass(&self, wanted: usize) -> Poll<io::Result<usize>> {
        Poll::Ready(match self.left {
            Some(0) if self.stalls => return Poll::Pending,
            Some(0) => Err(io::ErrorKind::ConnectionReset.into()),
            Some(left) => Ok(wanted.min(usize::try_from(left).unwrap_or(usize::MAX))),
            None => Ok(wanted),
        })
    }
    fn passed(&mut self, count: usize) {
        if let Some(left) = &mut self.left {
            let was_whole = *left > 0;
            *left = left.saturating_sub(count as u64);
            if was_whole && *left == 0 {
                self.broken.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

impl AsyncRead for BreakingStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.may_pass(1))?;
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        let count = buf.filled().len() - before;
        self.passed(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BreakingStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let count = ready!(self.may_pass(bytes.len()))?;
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &bytes[..count]))?;
        self.passed(written);
        Poll::Ready(Ok(written))
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
