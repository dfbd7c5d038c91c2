//! Passes requests to replicators by long polling, because a store never connects to a replicator.
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// Numbered requests of type `R`, each with a channel of type `C` for its answer.
pub struct PollQueue<R, C> {
    /// The requests that no replicator has taken yet, oldest first.
    waiting: Mutex<VecDeque<(u64, R)>>,
    channels: Mutex<BTreeMap<u64, C>>,
    added: Notify,
}

impl<R, C> Default for PollQueue<R, C> {
    fn default() -> Self {
        PollQueue { waiting: Mutex::default(), channels: Mutex::default(), added: Notify::new() }
    }
}

impl<R, C> PollQueue<R, C> {
    /// Queues a request, unless `limit` requests are waiting. The number must be random, so that a late answer for an
    /// earlier process or primary matches no request of this one.
    pub fn push(self: &Arc<Self>, number: u64, request: R, channel: C, limit: usize) -> Option<Queued<R, C>> {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= limit {
            return None;
        }
        waiting.push_back((number, request));
        self.channels.lock().insert(number, channel);
        self.added.notify_waiters();
        Some(Queued { queue: self.clone(), number })
    }

    /// Takes the oldest wanted request, or returns `None` if none arrives within `wait`. Cancel-safe.
    pub async fn next(&self, wait: Duration, is_wanted: impl Fn(&R) -> bool) -> Option<R> {
        poll(&self.added, wait, || self.take(|(_, request)| is_wanted(request))).await
    }

    /// Takes the channel for the answer to a request, unless its sender has given up.
    pub fn channel(&self, number: u64) -> Option<C> {
        self.channels.lock().remove(&number)
    }

    fn take(&self, is_wanted: impl Fn(&(u64, R)) -> bool) -> Option<R> {
        let mut waiting = self.waiting.lock();
        let position = waiting.iter().position(is_wanted)?;
        waiting.remove(position).map(|(_, request)| request)
    }

    /// Returns the numbers of waiting and of unanswered requests.
    #[cfg(any(test, feature = "fixtures"))]
    pub fn counts(&self) -> (usize, usize) {
        (self.waiting.lock().len(), self.channels.lock().len())
    }
}

/// Calls `take` now and after each change, until it returns a value or `wait` has passed. Cancel-safe.
pub async fn poll<T>(changes: &Notify, wait: Duration, take: impl Fn() -> Option<T>) -> Option<T> {
    let taken = async {
        loop {
            let changed = changes.notified();
            if let Some(value) = take() {
                return value;
            }
            changed.await;
        }
    };
    timeout(wait, taken).await.ok()
}

/// A request in a [`PollQueue`]. Dropping it removes the request.
pub struct Queued<R, C> {
    queue: Arc<PollQueue<R, C>>,
    number: u64,
}

impl<R, C> Queued<R, C> {
    /// Removes the request if no replicator has taken it, and returns whether it did.
    pub(crate) fn withdraw(&self) -> bool {
        self.queue.take(|(number, _)| *number == self.number).is_some()
    }
}

impl<R, C> Drop for Queued<R, C> {
    fn drop(&mut self) {
        self.withdraw();
        self.queue.channel(self.number);
    }
}

/// Whether a replicator is polling, or when it last was.
#[derive(Default)]
pub struct Presence {
    open_polls: usize,
    last_seen: Option<Instant>,
}

impl Presence {
    pub fn begin_poll(&mut self) {
        self.open_polls += 1;
    }

    pub fn end_poll(&mut self) {
        *self = Presence { open_polls: self.open_polls - 1, last_seen: Some(Instant::now()) };
    }

    pub fn is_within(&self, time: Duration) -> bool {
        self.open_polls > 0 || self.last_seen.is_some_and(|seen| seen.elapsed() < time)
    }
}

/// Runs a function when a future ends or is dropped.
pub struct OnDrop<F: FnMut()>(pub F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
