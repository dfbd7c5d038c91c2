//! Frames on a drive connection: a 4-byte big-endian length, the number of the request, and a message.
//!
//! All frames that are ready leave in one write, so a busy store needs far fewer system calls than it sends requests.
use super::codec::Wire;
use super::output::Output;
use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use storage_core::listen::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::Notify;

const LENGTH_BYTES: usize = 4;
/// The usual size of the read buffer.
const READ_BYTES: usize = 64 << 10;
/// The most memory that is allocated for bytes that have not arrived.
const SPARE_BYTES_MAX: usize = 2 << 20;

/// The frames that wait to be written. Their senders limit how much that is.
#[derive(Default)]
pub(super) struct Outbox {
    bytes: Mutex<Output>,
    filled: Notify,
}

impl Outbox {
    pub fn push(&self, number: u64, message: &impl Wire) {
        let mut bytes = self.bytes.lock();
        let (start, header) = (bytes.len(), bytes.copied.len());
        bytes.copied.extend_from_slice(&[0; LENGTH_BYTES]);
        number.put(&mut bytes);
        message.put(&mut bytes);
        // An empty frame is malformed, so a message that is too long ends the connection.
        let length = u32::try_from(bytes.len() - start - LENGTH_BYTES).unwrap_or(0);
        bytes.copied[header..header + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        drop(bytes);
        if start == 0 {
            self.filled.notify_one();
        }
    }

    /// Writes frames until the connection fails.
    pub async fn write_to(&self, mut stream: WriteHalf<Box<dyn Stream>>) -> io::Result<()> {
        let mut batch = Output::default();
        loop {
            self.filled.notified().await;
            // The tasks that are ready to run add their frames first.
            tokio::task::yield_now().await;
            std::mem::swap(&mut batch, &mut *self.bytes.lock());
            let mut slices: Vec<_> = batch.slices().filter(|slice| !slice.is_empty()).map(IoSlice::new).collect();
            let mut unwritten = &mut slices[..];
            while !unwritten.is_empty() {
                match stream.write_vectored(unwritten).await? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    written => IoSlice::advance_slices(&mut unwritten, written),
                }
            }
            stream.flush().await?;
            batch.clear();
        }
    }
}

/// Reads the frames of a connection.
pub(super) struct Inbox {
    stream: ReadHalf<Box<dyn Stream>>,
    buffer: BytesMut,
}

impl Inbox {
    pub fn new(stream: ReadHalf<Box<dyn Stream>>) -> Inbox {
        Inbox { stream, buffer: BytesMut::new() }
    }

    /// Returns the next message with its number. The future may be dropped at any time.
    pub async fn next<T: Wire>(&mut self) -> io::Result<(u64, T)> {
        loop {
            let length = self.buffer.first_chunk().map_or(0, |length| u32::from_be_bytes(*length) as usize);
            let lacking = (LENGTH_BYTES + length).saturating_sub(self.buffer.len());
            if lacking == 0 {
                self.buffer.advance(LENGTH_BYTES);
                let message = Wire::decode(&self.buffer.split_to(length).freeze());
                return message.ok_or_else(|| io::Error::other("the node sent a malformed message"));
            }
            if self.buffer.capacity() - self.buffer.len() < lacking.min(SPARE_BYTES_MAX) {
                self.buffer.reserve(lacking.clamp(READ_BYTES, SPARE_BYTES_MAX));
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
