//! [`Uploads`]: finds a moment at which a term can end without failing a large upload.
//!
//! An upload whose body passes through the primary cannot be committed in a later term, so a planned end waits until none runs.
//! A busy store has no such moment by itself, so new uploads are paused at intervals. All other requests are served meanwhile.
use hyper::body::Body;
use hyper::{Method, Request};
use parking_lot::Mutex;
use std::time::Duration;
use storage_s3::admin::RESERVED_PREFIX;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// A body of up to this size normally arrives while the term ends.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// How long new uploads are paused. It is well below the timeouts of S3 clients.
const PAUSE_SECONDS: u64 = 10;
/// The time from the start of one pause to the start of the next.
const CYCLE_SECONDS: u64 = 40;

/// Whether a request stores so much data that it may outlast the end of a term. The size of a copy is not known yet.
pub fn is_long(request: &Request<impl Body>) -> bool {
    let is_large = || request.body().size_hint().exact().is_none_or(|size| size > SMALL_BYTES_MAX);
    matches!(*request.method(), Method::PUT | Method::POST)
        && (is_large() || request.headers().contains_key("x-amz-copy-source"))
}

/// The uploads of one term.
#[derive(Default)]
pub struct Uploads {
    /// The uploads of any size that began before the term was due to end.
    earlier: TaskTracker,
    /// The long uploads that began afterwards.
    later: TaskTracker,
    ending: Mutex<Option<Ending>>,
}

struct Ending {
    since: Instant,
    /// Set once the earlier uploads have ended. Until then, a pause would achieve nothing.
    pauses_since: Option<Instant>,
}

/// New long uploads must wait.
pub struct Paused;

impl Uploads {
    /// Admits a request. If the term should wait for it, it counts as running until the token is dropped.
    pub fn admit(&self, request: &Request<impl Body>) -> Result<Option<TaskTrackerToken>, Paused> {
        if !matches!(*request.method(), Method::PUT | Method::POST) || request.uri().path().starts_with(RESERVED_PREFIX)
        {
            return Ok(None);
        }
        match &*self.ending.lock() {
            None => Ok(Some(self.earlier.token())),
            Some(_) if !is_long(request) => Ok(None),
            Some(Ending { pauses_since: Some(since), .. })
                if since.elapsed().as_secs() % CYCLE_SECONDS < PAUSE_SECONDS =>
            {
                Err(Paused)
            }
            Some(_) => Ok(Some(self.later.token())),
        }
    }

    /// Notes that the term should end, and returns whether it may do so now.
    pub fn try_end(&self, wait_max: Duration) -> bool {
        let mut ending = self.ending.lock();
        let ending = ending.get_or_insert_with(|| Ending { since: Instant::now(), pauses_since: None });
        let may_end = (self.earlier.is_empty() && self.later.is_empty()) || ending.since.elapsed() >= wait_max;
        // A new pause keeps uploads out until the route has changed.
        if may_end || (self.earlier.is_empty() && ending.pauses_since.is_none()) {
            ending.pauses_since = Some(Instant::now());
        }
        may_end
    }

    /// Notes that the term need not end, and admits all uploads.
    pub fn resume(&self) {
        *self.ending.lock() = None;
    }
}
