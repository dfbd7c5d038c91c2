//! Streams the S3 requests to administrators who watch them.
//!
//! While nobody watches, a request only reads one counter. Otherwise it appends itself to a bounded buffer of each watcher,
//! and so never waits for one. A watcher whose buffer was full is told how many requests it has missed.
mod request;

pub(crate) use request::RequestHead;
pub use request::WatchedRequest;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

pub(crate) const WATCHERS_MAX: usize = 16;
/// The size at which a watcher's buffer is full.
const BUFFER_BYTES: usize = 1 << 20;
/// An idle stream gets an empty line after this time, so that proxies keep it open and its reader knows that it works.
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Selects and formats what one watcher gets. Each method returns one line, without its line break.
pub trait WatchFormat: Send + Sync + 'static {
    fn wants(&self, request: &WatchedRequest) -> bool;
    /// The first line, which may be empty.
    fn started(&self) -> String;
    fn request(&self, request: &WatchedRequest) -> String;
    fn missed(&self, requests: u64) -> String;
}

/// The watchers of one store.
#[derive(Default)]
pub struct Watchers {
    count: AtomicUsize,
    all: Mutex<Vec<Arc<Watcher>>>,
}

struct Watcher {
    format: Box<dyn WatchFormat>,
    buffer: Mutex<Buffer>,
    added: Notify,
}

#[derive(Default)]
struct Buffer {
    lines: String,
    /// The number of requests that were dropped after these lines, because the buffer was full.
    missed: u64,
}

/// The registration of one watcher in [`Watchers`]. Dropping it removes the watcher.
struct Subscription {
    watchers: Arc<Watchers>,
    watcher: Arc<Watcher>,
}

impl Watchers {
    pub(crate) fn is_watched(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn publish(&self, request: &WatchedRequest) {
        let all = self.all.lock().clone();
        for watcher in all.iter().filter(|watcher| watcher.format.wants(request)) {
            watcher.add(request);
        }
    }

    /// Returns the lines for a new watcher, or `None` if there are too many. They end with `ends`, after `duration`,
    /// or once `is_allowed` fails.
    pub(crate) fn watch(
        self: &Arc<Self>,
        format: Box<dyn WatchFormat>,
        is_allowed: impl Fn() -> bool + Send + 'static,
        ends: CancellationToken,
        duration: Option<Duration>,
    ) -> Option<BoxStream<'static, Bytes>> {
        let first = format.started() + "\n";
        let watcher = Arc::new(Watcher { format, buffer: Mutex::default(), added: Notify::new() });
        let mut all = self.all.lock();
        if all.len() >= WATCHERS_MAX {
            return None;
        }
        all.push(watcher.clone());
        self.count.store(all.len(), Ordering::Relaxed);
        drop(all);

        let subscription = Subscription { watchers: self.clone(), watcher };
        let later = stream::unfold((subscription, is_allowed), |(subscription, is_allowed)| async move {
            let lines = subscription.watcher.take().await;
            is_allowed().then_some((lines, (subscription, is_allowed)))
        });
        let end = async move { _ = timeout(duration.unwrap_or(Duration::MAX), ends.cancelled()).await };
        Some(stream::iter([first]).chain(later.take_until(end)).map(Bytes::from).boxed())
    }
}

impl Watcher {
    fn add(&self, request: &WatchedRequest) {
        let mut buffer = self.buffer.lock();
        if buffer.lines.len() >= BUFFER_BYTES {
            buffer.missed += 1;
            return;
        }
        drop(buffer);

        let line = self.format.request(request) + "\n";
        self.buffer.lock().lines.push_str(&line);
        self.added.notify_one();
    }

    /// Waits for lines, and empties the buffer.
    async fn take(&self) -> String {
        _ = timeout(KEEP_ALIVE, self.added.notified()).await;
        let Buffer { mut lines, missed } = std::mem::take(&mut *self.buffer.lock());
        if missed > 0 {
            lines += &self.format.missed(missed);
        }
        if !lines.ends_with('\n') {
            lines.push('\n');
        }
        lines
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut all = self.watchers.all.lock();
        all.retain(|watcher| !Arc::ptr_eq(watcher, &self.watcher));
        self.watchers.count.store(all.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives each failed request a line of a quarter of the buffer.
    struct Large;

    impl WatchFormat for Large {
        fn wants(&self, request: &WatchedRequest) -> bool {
            request.status >= 400
        }
        fn started(&self) -> String {
            "started".into()
        }
        fn request(&self, _: &WatchedRequest) -> String {
            "x".repeat(BUFFER_BYTES / 4)
        }
        fn missed(&self, requests: u64) -> String {
            format!("missed {requests}")
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_watcher_is_told_how_many_of_its_requests_it_missed() {
        let watchers = Arc::new(Watchers::default());
        let mut lines = watchers.watch(Box::new(Large), || true, CancellationToken::new(), None).unwrap();
        for status in [200, 404].repeat(10) {
            watchers.publish(&WatchedRequest { status, ..WatchedRequest::default() });
        }

        assert_eq!(lines.next().await.unwrap(), "started\n");
        let text = String::from_utf8(lines.next().await.unwrap().into()).unwrap();
        assert_eq!((text.lines().count(), text.lines().last()), (5, Some("missed 6")));
        assert_eq!(lines.next().await.unwrap(), "\n");
    }

    #[tokio::test(start_paused = true)]
    async fn watchers_are_limited_and_end_with_their_permission_or_the_store() {
        let (watchers, ends) = (Arc::new(Watchers::default()), CancellationToken::new());
        let watch = |is_allowed: bool| watchers.watch(Box::new(Large), move || is_allowed, ends.clone(), None);
        assert_eq!(watch(false).unwrap().count().await, 1);
        assert!(!watchers.is_watched());

        let all = Vec::from_iter(std::iter::from_fn(|| watch(true)));
        assert_eq!(all.len(), WATCHERS_MAX);
        ends.cancel();
        assert_eq!(stream::iter(all).flatten().count().await, WATCHERS_MAX);
        assert!(!watchers.is_watched());
    }
}
