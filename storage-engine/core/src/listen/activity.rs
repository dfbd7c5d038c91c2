//! [`Activity`]: what a connection is doing, and for how long it has stalled.
//!
//! A connection stalls while it waits for its client, or for memory, without transferring [`PROGRESS_BYTES`]. Time that the
//! store itself needs does not count. Stalled connections are closed early only when another client needs their slot or
//! their memory. The state is kept in atomics, so that a request takes no lock.
use futures::future::AbortHandle;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::time::Instant;

/// Transferring this much ends a stall. Single bytes do not, so a client gains nothing by trickling them.
const PROGRESS_BYTES: u64 = 32 << 10;
const NOT_WAITING: u64 = u64::MAX;

/// The state of one connection.
pub struct Activity {
    opened: Instant,
    /// When the current wait began, in microseconds after `opened`.
    waiting_since_micros: AtomicU64,
    /// The earlier waits and the bytes since the last progress.
    waited_micros: AtomicU64,
    transferred_bytes: AtomicU64,
    /// Counts the starts of requests and of responses, so it is odd while a handler runs.
    turn: AtomicU64,
    /// The response is complete, but part of it may still be buffered.
    is_flushing: AtomicBool,
    task: AbortHandle,
}

impl Activity {
    /// A new connection, which waits for its first request.
    pub(crate) fn new(task: AbortHandle) -> Activity {
        Activity {
            opened: Instant::now(),
            waiting_since_micros: AtomicU64::new(0),
            waited_micros: AtomicU64::new(0),
            transferred_bytes: AtomicU64::new(0),
            turn: AtomicU64::new(0),
            is_flushing: AtomicBool::new(false),
            task,
        }
    }

    fn micros(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.opened).as_micros()).unwrap_or(NOT_WAITING - 1)
    }

    /// Notes that a request has been read and its handler starts.
    pub fn begin_request(&self) {
        self.turn.fetch_add(1, Relaxed);
        self.is_flushing.store(false, Relaxed);
        self.clear_stall();
    }

    /// Notes that the handler has returned a response.
    pub fn begin_response(&self) {
        self.turn.fetch_add(1, Relaxed);
        self.clear_stall();
    }

    /// Notes that the whole response has been handed to the connection.
    pub fn end_response(&self) {
        self.is_flushing.store(true, Relaxed);
    }

    /// Whether the next successful flush ends a response.
    pub fn is_flushing(&self) -> bool {
        self.is_flushing.load(Relaxed)
    }

    /// Records that the connection's write buffer was flushed. If that ends a response, the connection now waits for the next
    /// request.
    pub(super) fn flushed(&self) {
        if self.is_flushing() {
            self.is_flushing.store(false, Relaxed);
            self.clear_stall();
            self.begin_wait();
        }
    }

    pub(super) fn turn(&self) -> u64 {
        self.turn.load(Relaxed)
    }

    /// Records that the connection is not waiting, and resets its stall time.
    pub fn clear_stall(&self) {
        self.waiting_since_micros.store(NOT_WAITING, Relaxed);
        self.waited_micros.store(0, Relaxed);
        self.transferred_bytes.store(0, Relaxed);
    }

    /// Starts counting stall time, unless it is already being counted.
    pub fn begin_wait(&self) {
        if self.waiting_since_micros.load(Relaxed) == NOT_WAITING {
            self.waiting_since_micros.store(self.micros(Instant::now()), Relaxed);
        }
    }

    /// Stops counting stall time, if it is being counted.
    pub fn end_wait(&self) {
        let since = self.waiting_since_micros.load(Relaxed);
        if since != NOT_WAITING {
            self.waiting_since_micros.store(NOT_WAITING, Relaxed);
            self.waited_micros.fetch_add(self.micros(Instant::now()).saturating_sub(since), Relaxed);
        }
    }

    /// Counts bytes of a request body or a response.
    pub fn transferred(&self, bytes: usize) {
        let total = self.transferred_bytes.load(Relaxed) + bytes as u64;
        if total < PROGRESS_BYTES {
            self.transferred_bytes.store(total, Relaxed);
        } else {
            self.transferred_bytes.store(0, Relaxed);
            self.waited_micros.store(0, Relaxed);
        }
    }

    /// Returns for how long the connection has stalled, or zero if it is not waiting now.
    pub fn stalled_for(&self, now: Instant) -> Duration {
        match self.waiting_since_micros.load(Relaxed) {
            NOT_WAITING => Duration::ZERO,
            since => Duration::from_micros(self.waited_micros.load(Relaxed) + self.micros(now).saturating_sub(since)),
        }
    }

    /// Closes the connection by cancelling its task.
    pub fn close(&self) {
        self.task.abort();
    }

    pub fn is_closing(&self) -> bool {
        self.task.is_aborted()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn only_waits_count_as_a_stall_and_only_real_progress_ends_it() {
        let activity = Activity::new(AbortHandle::new_pair().0);
        let stalled = || activity.stalled_for(Instant::now()).as_secs();
        activity.begin_request();
        advance(Duration::from_secs(9)).await;
        assert_eq!(stalled(), 0, "the store is working");
        for seconds in 1..=3 {
            activity.begin_wait();
            advance(Duration::from_secs(1)).await;
            assert_eq!(stalled(), seconds, "single bytes are no progress");
            activity.end_wait();
            activity.transferred(1);
        }
        activity.transferred(PROGRESS_BYTES as usize);
        activity.begin_wait();
        assert_eq!(stalled(), 0);
    }
}
