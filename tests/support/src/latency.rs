//! A proxy that simulates network latency by delaying every byte by half a round trip, with many bytes in flight at
//! once. It can also simulate two kinds of outage.
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::Instant;

/// Maximum bytes under way in each direction. That allows 640 MB/s at 200 ms, so the line is never the limit.
const UNDER_WAY_BYTES: usize = 64 << 20;
/// Maximum bytes read at once.
const READ_BYTES: usize = 64 << 10;

/// State of the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineState {
    /// It works, with this round trip.
    Up(Duration),
    /// The cable is pulled: bytes are lost without an error, and new connections hang.
    Silent,
    /// Nobody listens at the other end: open and new connections are reset.
    Reset,
}

/// The line from one site to another.
pub struct Wire {
    /// Address that the dialling site uses for its peer.
    pub addr: SocketAddr,
    state: Arc<watch::Sender<LineState>>,
    bytes: Arc<AtomicUsize>,
}

impl Wire {
    /// A line to `to`.
    pub async fn start(to: SocketAddr, state: LineState) -> std::io::Result<Wire> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let addr = listener.local_addr()?;
        let (state, changes) = watch::channel(state);
        let bytes = Arc::<AtomicUsize>::default();
        let counter = bytes.clone();
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::spawn(carry(near, to, changes.clone(), counter.clone()));
            }
        });
        Ok(Wire { addr, state: Arc::new(state), bytes })
    }

    /// Returns the bytes that both ends have sent so far.
    pub fn carried(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub fn set(&self, state: LineState) {
        self.state.send_replace(state);
    }
}

/// Forwards one connection until one end closes it or the line is cut.
async fn carry(near: TcpStream, to: SocketAddr, mut state: watch::Receiver<LineState>, bytes: Arc<AtomicUsize>) {
    let _ = near.set_zero_linger();
    // A connection attempt that hangs succeeds once the cable is back, like TCP's next SYN.
    let Ok(now) = state.wait_for(|s| *s != LineState::Silent).await.map(|s| *s) else { return };
    if now == LineState::Reset {
        return;
    }
    let Ok(far) = TcpStream::connect(to).await else { return };
    let _ = far.set_zero_linger();
    for stream in [&near, &far] {
        let _ = stream.set_nodelay(true);
    }
    let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
    let mut resets = state.clone();
    tokio::select! {
        () = pump(near_read, far_write, state.clone(), &bytes) => {}
        () = pump(far_read, near_write, state, &bytes) => {}
        _ = resets.wait_for(|s| *s == LineState::Reset) => {}
    }
}

/// Forwards one direction of a connection.
async fn pump(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, state: watch::Receiver<LineState>, bytes: &AtomicUsize) {
    let room = Arc::new(Semaphore::new(UNDER_WAY_BYTES));
    let (put, mut take) = mpsc::unbounded_channel::<(Instant, Vec<u8>, OwnedSemaphorePermit)>();
    let reading = async move {
        // Lost bytes leave a gap in the stream, so nothing after them may get through on this connection.
        let mut is_broken = false;
        loop {
            let mut piece = vec![0; READ_BYTES];
            let Ok(read @ 1..) = from.read(&mut piece).await else { return };
            piece.truncate(read);
            bytes.fetch_add(read, Relaxed);
            let late = match *state.borrow() {
                LineState::Up(rtt) if !is_broken => rtt / 2,
                _ => {
                    is_broken = true;
                    continue;
                }
            };
            let Ok(room) = room.clone().acquire_many_owned(read as u32).await else { return };
            if put.send((Instant::now() + late, piece, room)).is_err() {
                return;
            }
        }
    };
    let writing = async {
        while let Some((at, piece, _room)) = take.recv().await {
            tokio::time::sleep_until(at).await;
            if to.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    let mut writing = std::pin::pin!(writing);
    tokio::select! {
        // What was sent before the connection closed still arrives.
        () = reading => writing.await,
        () = &mut writing => {}
    }
}
