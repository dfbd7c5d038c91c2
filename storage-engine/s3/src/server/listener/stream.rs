//! [`BudgetedStream`]: keeps hyper's buffers for one connection within the memory budget.
//!
//! hyper doubles its read buffer whenever a read fills it, up to 400 KiB, and keeps it while the connection is open. Short
//! reads therefore keep the buffer small. A connection that uploads fast may take one of a limited number of permits to read at
//! full size, and keeps it until it closes.
use crate::server::budget::Account;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The longest read without a permit. It never fills a buffer of 32 KiB.
const READ_BYTES_MAX: u64 = (32 << 10) - 1;
/// A connection counts as fast if it makes this many long reads within this time.
const FAST: (u32, Duration) = (12, Duration::from_millis(50));

pub(super) struct BudgetedStream<T> {
    io: T,
    account: Arc<Account>,
    large_buffers: Arc<Semaphore>,
    large_buffer: Option<OwnedSemaphorePermit>,
    /// The number of recent long reads, and the time of the first.
    long_reads: (u32, Instant),
}

impl<T> BudgetedStream<T> {
    pub(super) fn new(io: T, account: Arc<Account>, large_buffers: Arc<Semaphore>) -> Self {
        BudgetedStream { io, account, large_buffers, large_buffer: None, long_reads: (0, Instant::now()) }
    }

    fn note_long_read(&mut self) {
        let (count, since) = self.long_reads;
        self.long_reads = if since.elapsed() < FAST.1 { (count + 1, since) } else { (1, Instant::now()) };
        if self.long_reads.0 >= FAST.0 {
            self.large_buffer = self.large_buffers.clone().try_acquire_owned().ok();
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for BudgetedStream<T> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.large_buffer.is_some() || into.remaining() as u64 <= READ_BYTES_MAX {
            return Pin::new(&mut this.io).poll_read(context, into);
        }
        let before = into.filled().len();
        ready!(Pin::new(&mut (&mut this.io).take(READ_BYTES_MAX)).poll_read(context, into))?;
        // TLS delivers at most one record of 16 KiB for each read.
        if (into.filled().len() - before) as u64 >= READ_BYTES_MAX / 2 && this.account.has_reservation() {
            this.note_long_read();
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for BudgetedStream<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(context, bytes)
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write_vectored(context, bytes)
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
    /// hyper flushes only once its write buffer is empty, so a response that has ended no longer takes memory.
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let ends_response = this.account.activity.is_flushing();
        ready!(Pin::new(&mut this.io).poll_flush(context))?;
        this.account.output.flushed();
        if ends_response {
            this.account.release();
        }
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(context)
    }
}
