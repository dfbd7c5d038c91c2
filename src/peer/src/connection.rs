//! Connection code shared by sender and receiver: a writer task that coalesces small frames, a reader with an idle
//! timeout, and credit-based flow control. `peer/client.rs` and `peer/server.rs` interpret the frames.
use super::frame::{self, CREDIT_PER_FRAME, Frame, Message, Windows};
use bytes::{Buf, Bytes, BytesMut};
use isthmus_link::planted::{self, Planted};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

/// The ping interval. Two pings fit in [`SILENCE_MAX`], so one late response does not cause a timeout.
pub const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The idle timeout after which a sender considers its peer down. Any received byte resets it, so slow connections stay
/// up. It is extended on a very long link, and while the peer's connection pool makes progress.
pub const SILENCE_MAX: Duration = Duration::from_secs(4);
/// The idle timeout after which a receiver closes the connection. It is longer than the sender's, because the receiver
/// is not waiting for anything, and TCP can need this long to repair repeated losses on a congested link.
pub const SENDER_SILENCE_MAX: Duration = Duration::from_secs(30);
/// The combined timeout for TCP connect, TLS handshake and Hello, so that an idle client cannot hold a connection slot.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The maximum size of a Data frame, small enough for many transfers to interleave on a slow connection.
pub const DATA_BYTES_MAX: usize = 256 << 10;
/// The largest object body that is sent inline in its Put frame. Larger bodies are streamed in Data frames.
pub const INLINE_BYTES_MAX: u64 = 1 << 20;
/// The most bytes of frames that wait for the writer; further senders wait in their own tasks. Twice the largest
/// inline body, so that one is written while the next is prepared.
const OUTBOX_BYTES: usize = 2 << 20;
/// The most bytes of frames that wait for the writer in a pooled session. Its link may be so slow that an urgent frame
/// must not find more ahead of it.
pub(super) const POOLED_OUTBOX_BYTES: usize = 2 * DATA_BYTES_MAX + 1024;
/// How many bodies of each of the two priorities a sender may have partly sent in a pooled session.
pub(super) const POOLED_BODIES_PER_PRIORITY: usize = 6;
/// The most reads that may wait or be answered in a pooled session.
pub(super) const POOLED_READS_MAX: usize = 256;
/// The most unanswered calls of the site channel on one connection.
pub(super) const CALLS_MAX: usize = 128;
/// The most credit that a receiver collects before it returns it. A sender may be using only a part of a large window.
const OWED_BYTES_MAX: u64 = 1 << 20;
/// Waiting frames are joined into one write of up to about this size: 16 TLS records.
const WRITE_BYTES: usize = 256 << 10;
/// The most control frames that may wait for an end that does not read them. One that respects its windows causes at
/// most one ack per stream.
const CONTROL_FRAMES_MAX: usize = 1 << 16;
/// The size of one read.
const READ_BYTES: usize = 128 << 10;

/// Why a connection ended; used by both ends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Ended {
    #[error("the remote side closed the connection")]
    Closed,
    #[error("connection error: {0}")]
    Io(String),
    #[error("timed out waiting for data from the remote side")]
    Silent,
    #[error(transparent)]
    Frame(#[from] frame::Error),
    /// The remote side violated the protocol.
    #[error("protocol violation: {0}")]
    Protocol(&'static str),
    /// The remote side closed the connection gracefully with a Goodbye frame, and all in-flight requests have finished.
    #[error("the remote side closed the connection gracefully: {0}")]
    Goodbye(String),
    /// The connection was closed locally.
    #[error("the connection was closed locally")]
    Stopped,
}

impl From<std::io::Error> for Ended {
    fn from(err: std::io::Error) -> Self {
        match err.kind() {
            std::io::ErrorKind::UnexpectedEof => Ended::Closed,
            _ => Ended::Io(err.to_string()),
        }
    }
}

/// A queue of frames for the connection's writer task; cheap to clone. Control frames and data frames each keep their
/// order.
#[derive(Clone)]
pub struct Outbox {
    /// Ping, Pong, Credit, Ack, Goodbye: few and small (one Ack per stream, one Credit per eighth of a window).
    /// Written before data, so that neither pings nor credit wait behind bodies.
    control: mpsc::UnboundedSender<Bytes>,
    control_waiting: Arc<AtomicUsize>,
    /// Put, Data, End. Bounded by `room`; an End needs no room, and each stream has only one.
    data: mpsc::UnboundedSender<(Bytes, Option<OwnedSemaphorePermit>)>,
    room: Arc<Semaphore>,
    size_bytes: usize,
}

/// The receiving end of an [`Outbox`], from which the connection's writer task takes frames.
pub struct Outgoing {
    control: mpsc::UnboundedReceiver<Bytes>,
    control_waiting: Arc<AtomicUsize>,
    data: mpsc::UnboundedReceiver<(Bytes, Option<OwnedSemaphorePermit>)>,
    /// Frames taken from the lanes and not yet written; kept if a write is cancelled half way.
    buffer: BytesMut,
    /// A frame of [`WRITE_BYTES`] or more, which follows the buffer and is not copied into it.
    large: Bytes,
}

/// Creates an empty [`Outbox`] and the receiving end for the connection's writer task.
pub fn outbox() -> (Outbox, Outgoing) {
    outbox_of(OUTBOX_BYTES)
}

/// Creates an [`Outbox`] for `size_bytes` of data frames.
pub(super) fn outbox_of(size_bytes: usize) -> (Outbox, Outgoing) {
    let (control, control_rx) = mpsc::unbounded_channel();
    let (data, data_rx) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(size_bytes));
    let control_waiting = Arc::new(AtomicUsize::new(0));
    let outgoing = Outgoing {
        control: control_rx,
        control_waiting: control_waiting.clone(),
        data: data_rx,
        buffer: BytesMut::with_capacity(2 * WRITE_BYTES),
        large: Bytes::new(),
    };
    (Outbox { control, control_waiting, data, room, size_bytes }, outgoing)
}

impl Outbox {
    /// Queues a small control frame. The frame is discarded if the connection has ended.
    pub fn control(&self, frame: &Frame) {
        if let Ok(bytes) = frame.encode() {
            self.control_waiting.fetch_add(1, Ordering::Relaxed);
            let _ = self.control.send(bytes);
        }
    }

    /// Checks that the remote side is reading its responses.
    ///
    /// # Errors
    /// [`Ended::Protocol`]: too many responses are queued.
    pub fn check_waiting(&self) -> Result<(), Ended> {
        if self.control_waiting.load(Ordering::Relaxed) > CONTROL_FRAMES_MAX {
            return Err(Ended::Protocol("the remote side is not reading responses"));
        }
        Ok(())
    }

    /// Closes the outbox, so that every task waiting for space gets an error.
    pub fn close(&self) {
        self.room.close();
    }

    /// Waits for space in the outbox, in FIFO order. Cancel-safe.
    pub async fn room(&self, bytes: &Bytes) -> Result<OwnedSemaphorePermit, Ended> {
        let wanted = u32::try_from(bytes.len().min(self.size_bytes)).expect("the outbox is below 4 GiB");
        self.room.clone().acquire_many_owned(wanted).await.map_err(|_| Ended::Stopped)
    }

    /// Whether frames wait because the connection does not take them.
    pub fn is_full(&self) -> bool {
        self.room.available_permits() < DATA_BYTES_MAX
    }

    /// Queues an encoded data frame.
    pub fn data(&self, bytes: Bytes, room: OwnedSemaphorePermit) {
        let _ = self.data.send((bytes, Some(room)));
    }

    /// Queues an End frame after the Data frames of its stream. It never waits, because it is called from `Drop`.
    pub fn end(&self, stream: u32, aborted: bool) {
        let end = Frame { stream, message: Message::End { aborted } };
        if let Ok(bytes) = end.encode() {
            let _ = self.data.send((bytes, None));
        }
    }
}

impl Outgoing {
    /// Writes queued frames to `connection` until it fails or every [`Outbox`] is dropped, coalescing frames into
    /// one write. Adds the number of bytes written to `written`. Cancel-safe: the next call resumes a partial write.
    ///
    /// # Errors
    /// [`Ended`]: the connection broke.
    pub async fn write_to<W: AsyncWrite + Unpin>(
        &mut self,
        connection: &mut W,
        written: &AtomicU64,
    ) -> Result<(), Ended> {
        loop {
            if self.unwritten() == 0 {
                let first = tokio::select! {
                    biased;
                    Some(bytes) = self.control.recv() => {
                        self.control_waiting.fetch_sub(1, Ordering::Relaxed);
                        bytes
                    }
                    Some((bytes, _room)) = self.data.recv() => bytes,
                    else => return Ok(()),
                };
                self.add(first);
            }
            self.gather();
            let count = self.unwritten();
            self.write_buffer(connection).await?;
            written.fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    /// Writes all frames that are currently queued to the connection, then returns.
    ///
    /// # Errors
    /// [`Ended`]: the connection broke.
    pub async fn flush_to<W: AsyncWrite + Unpin>(&mut self, connection: &mut W) -> Result<(), Ended> {
        self.gather();
        while self.unwritten() > 0 {
            self.write_buffer(connection).await?;
            self.gather();
        }
        Ok(())
    }

    fn unwritten(&self) -> usize {
        self.buffer.len() + self.large.len()
    }

    /// Writes all frames that were taken from the lanes.
    async fn write_buffer<W: AsyncWrite + Unpin>(&mut self, connection: &mut W) -> Result<(), Ended> {
        connection.write_all_buf(&mut (&mut self.buffer).chain(&mut self.large)).await?;
        connection.flush().await?;
        // A consumed `Bytes` keeps its memory until it is dropped.
        self.large = Bytes::new();
        Ok(())
    }

    fn add(&mut self, frame: Bytes) {
        match frame.len() < WRITE_BYTES {
            true => self.buffer.extend_from_slice(&frame),
            false => self.large = frame,
        }
    }

    /// Joins waiting frames into the buffer, control frames first, up to [`WRITE_BYTES`] plus one frame.
    fn gather(&mut self) {
        while self.large.is_empty() && self.buffer.len() < WRITE_BYTES {
            if let Ok(bytes) = self.control.try_recv() {
                self.control_waiting.fetch_sub(1, Ordering::Relaxed);
                self.add(bytes);
            } else if let Ok((bytes, _room)) = self.data.try_recv() {
                self.add(bytes);
            } else {
                return;
            }
        }
    }
}

/// Reads the first frame of a connection and not a byte more, because a pool's records may follow. Also returns the frame's size.
pub(super) async fn read_first_frame(stream: &mut (impl AsyncRead + Unpin)) -> Result<(Frame, u64), Ended> {
    let mut buffer = BytesMut::new();
    loop {
        if let Some((frame, cost)) = Frame::decode(&mut buffer)? {
            return Ok((frame, frame::frame_bytes(cost)));
        }
        let missing = frame::missing_bytes(&buffer)?;
        if (&mut *stream).take(missing as u64).read_buf(&mut buffer).await? == 0 {
            return Err(Ended::Closed);
        }
    }
}

pub(super) async fn write_first_frame(stream: &mut (impl AsyncWrite + Unpin), message: Message) -> Result<(), Ended> {
    stream.write_all(&Frame::connection(message).encode()?).await?;
    Ok(stream.flush().await?)
}

/// Reads frames from a connection.
pub struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
    silence_max: Duration,
    /// When the idle timeout expires. Only received bytes postpone it, and a new read does not.
    silent_at: Instant,
    heard_at: Instant,
    read: Arc<AtomicU64>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Creates a reader that fails after `silence_max` without a byte, and adds the bytes it reads to `read`.
    pub fn new(stream: R, silence_max: Duration, read: Arc<AtomicU64>) -> Self {
        let heard_at = Instant::now();
        let silent_at = heard_at + silence_max;
        FrameReader { stream, buffer: BytesMut::with_capacity(READ_BYTES), silence_max, silent_at, heard_at, read }
    }

    /// Sets the idle timeout to the time that `deadline` computes from the arrival of the last byte. Returns whether
    /// that time is still in the future.
    pub(super) fn extend_timeout(&mut self, deadline: impl FnOnce(Instant) -> Instant) -> bool {
        self.silent_at = deadline(self.heard_at);
        self.silent_at > Instant::now()
    }

    /// Reads the next frame and returns it with its flow-control cost. Cancel-safe.
    ///
    /// # Errors
    /// [`Ended`]: no more frames will come.
    pub async fn next(&mut self) -> Result<(Frame, usize), Ended> {
        loop {
            if let Some(frame) = Frame::decode(&mut self.buffer)? {
                return Ok(frame);
            }
            frame::make_room(&mut self.buffer, READ_BYTES);
            let earlier = planted::has(Planted::HalfReadForgotten).then(|| self.buffer.split());
            let read = tokio::time::timeout_at(self.silent_at, self.stream.read_buf(&mut self.buffer));
            let count = read.await.map_err(|_| Ended::Silent)??;
            if let Some(earlier) = earlier {
                let received = std::mem::replace(&mut self.buffer, earlier);
                self.buffer.unsplit(received);
            }
            if count == 0 {
                return Err(Ended::Closed);
            }
            self.heard_at = Instant::now();
            self.silent_at = self.heard_at + self.silence_max;
            self.read.fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    /// Reads and discards incoming data until the remote side closes the connection.
    pub async fn discard(&mut self) {
        self.buffer.reserve(READ_BYTES);
        while self.stream.read_buf(&mut self.buffer).await.is_ok_and(|count| count > 0) {
            self.buffer.clear();
        }
    }
}

/// The receiver's side of a flow-control window: how much the sender may still send, and how much credit is due to be
/// returned.
pub struct Window {
    size: u64,
    /// Bytes that the sender may still send.
    open: AtomicU64,
    /// Bytes consumed here whose credit was not yet given back.
    owed: AtomicU64,
}

impl Window {
    pub fn new(size: u32) -> Self {
        Window { size: size.into(), open: AtomicU64::new(size.into()), owed: AtomicU64::new(0) }
    }

    /// Accounts for received bytes. Returns `false` if the sender exceeded its credit.
    pub fn arrived(&self, cost: usize) -> bool {
        let spend = |open: u64| open.checked_sub(cost as u64);
        self.open.try_update(Ordering::AcqRel, Ordering::Acquire, spend).is_ok()
    }

    /// Records that received bytes were consumed. Returns the flow-control credit to send back once an eighth of the
    /// window or 1 MiB has accumulated. That threshold keeps the sender from stalling, and keeps the number of Credit frames
    /// low.
    pub fn consumed(&self, cost: usize) -> Option<u32> {
        let owed = self.owed.fetch_add(cost as u64, Ordering::AcqRel) + cost as u64;
        if owed < OWED_BYTES_MAX.min(self.size / 8) {
            return None;
        }
        let owed = self.owed.swap(0, Ordering::AcqRel);
        self.open.fetch_add(owed, Ordering::AcqRel);
        let owed = if planted::has(Planted::CreditLeaked) { owed / 8 * 7 } else { owed };
        u32::try_from(owed).ok().filter(|o| *o > 0)
    }
}

/// Validates the window sizes that the remote side announced. A window that is too small would block a frame forever.
///
/// # Errors
/// [`Ended::Protocol`].
pub fn check(windows: Windows) -> Result<Windows, Ended> {
    if (windows.connection_bytes as usize) < 1 << 20
        || (windows.stream_bytes as usize) < 64 << 10
        || windows.stream_bytes > windows.connection_bytes / 2
        || windows.connection_bytes > 1 << 30
        || windows.streams == 0
        || windows.streams > 1 << 20
    {
        return Err(Ended::Protocol("flow-control window sizes are out of range"));
    }
    Ok(windows)
}

/// Returns the maximum payload of a Data frame. It is at most half a stream's flow-control window, so that one frame can be
/// in transit while the previous one is consumed.
pub fn data_bytes(windows: Windows) -> usize {
    DATA_BYTES_MAX.min(windows.stream_bytes as usize / 2 - CREDIT_PER_FRAME)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn small_and_large_frames_arrive_in_order_however_often_both_ends_are_interrupted() {
        let sizes =
            [3, WRITE_BYTES, 70_000, 1 << 20, 1 << 20, READ_BYTES - 10, READ_BYTES - 11, 0, WRITE_BYTES - 11, 9];
        let data = |size| Message::Data((0..size).map(|at| (at % 251) as u8).collect());
        let sent: Vec<Frame> = (1..).zip(sizes).map(|(stream, size)| Frame { stream, message: data(size) }).collect();
        let ((outbox, mut outgoing), (mut near, far)) = (outbox(), tokio::io::duplex(50_000));
        sent.iter().for_each(|frame| outbox.data.send((frame.encode().unwrap(), None)).unwrap());
        let (mut reader, mut arrived) = (FrameReader::new(far, SILENCE_MAX, Arc::default()), Vec::new());
        for _ in 0..200 {
            assert_eq!(outgoing.write_to(&mut near, &AtomicU64::new(0)).now_or_never(), None);
            arrived.extend(reader.next().now_or_never().map(|read| read.unwrap().0));
            tokio::task::yield_now().await;
        }
        assert!(arrived == sent, "{} of {} frames, or other bytes", arrived.len(), sent.len());
    }
}
