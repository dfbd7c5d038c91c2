//! [`Uploads`]: finds a moment at which a term can end without failing a large upload.
//!
//! An upload cannot be committed in a later term. A change of the pools is not urgent, so it waits until no upload is running.
//! A busy store has no such moment by itself, so new uploads are paused at intervals. All other requests are served meanwhile.
use crate::lock;
use hyper::body::Body;
use hyper::{Method, Request};
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// A body of up to this size normally arrives while the term ends.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// How long new uploads are paused. It is well below the timeouts of S3 clients.
const PAUSE_SECONDS: u64 = 10;
/// The time from the start of one pause to the start of the next.
const CYCLE_SECONDS: u64 = 40;
/// The term ends after the fourth pause even if uploads are running, because a store that is filling up needs its new pool.
const WAIT_MAX: Duration = Duration::from_secs(3 * CYCLE_SECONDS + PAUSE_SECONDS);

/// Whether a request stores so much data that it may outlast the end of a term. The size of a copy is not known yet.
pub fn is_long(request: &Request<impl Body>) -> bool {
    let is_large = || request.body().size_hint().exact().is_none_or(|size| size > SMALL_BYTES_MAX);
    matches!(*request.method(), Method::PUT | Method::POST)
        && (is_large() || request.headers().contains_key("x-amz-copy-source"))
}

/// The long uploads of one term.
#[derive(Default)]
pub struct Uploads {
    running: TaskTracker,
    /// Set while the term is waiting to end.
    ending_since: Mutex<Option<Instant>>,
}

impl Uploads {
    /// Counts an upload as running until the token is dropped. Returns `None` while new uploads are paused.
    pub fn admit(&self) -> Option<TaskTrackerToken> {
        let ending_since = lock(&self.ending_since);
        let is_paused = ending_since.is_some_and(|since| since.elapsed().as_secs() % CYCLE_SECONDS < PAUSE_SECONDS);
        (!is_paused).then(|| self.running.token())
    }

    /// Notes that the term should end, and returns whether it may do so now.
    pub fn try_end(&self) -> bool {
        let mut ending_since = lock(&self.ending_since);
        let waited = ending_since.get_or_insert_with(Instant::now).elapsed();
        let may_end = self.running.is_empty() || waited >= WAIT_MAX;
        if may_end {
            // A new pause keeps uploads out until the route has changed.
            *ending_since = Some(Instant::now());
        }
        may_end
    }

    /// Notes that the term need not end, and admits all uploads.
    pub fn resume(&self) {
        *lock(&self.ending_since) = None;
    }
}
