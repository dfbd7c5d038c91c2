//! [`PendingOutput`]: how much of a response hyper holds. Left alone, it buffers 400 KiB for a client that reads nothing.
use futures::task::AtomicWaker;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

/// Only the task of the connection uses it, so a flush cannot fall between a check and the registration of the waker.
#[derive(Default)]
pub(crate) struct PendingOutput {
    bytes: AtomicUsize,
    waker: AtomicWaker,
}

impl PendingOutput {
    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn flushed(&self) {
        if self.bytes.load(Relaxed) > 0 {
            self.bytes.store(0, Relaxed);
            self.waker.wake();
        }
    }

    /// Ready if at most `bytes_max` bytes have been added since the last flush.
    pub(crate) fn poll_within(&self, bytes_max: usize, context: &mut Context<'_>) -> Poll<()> {
        if self.bytes.load(Relaxed) <= bytes_max {
            return Poll::Ready(());
        }
        self.waker.register(context.waker());
        Poll::Pending
    }

    pub(crate) async fn until_flushed(&self) {
        std::future::poll_fn(|context| self.poll_within(0, context)).await;
    }
}
