//! The store's metrics as plain counters and histograms. The process that embeds the store renders them for Prometheus.
pub mod filters;
pub mod kept;
pub mod memory;

pub use storage_drive::histogram::{Distribution, FSYNC_BOUNDS, GROUP_BOUNDS, Histogram};

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Receives the duration and trace ID of each request. The embedding process exports them.
pub trait Times: Send + Sync + std::fmt::Debug {
    /// Records a request's time until its response headers. `trace_id` is set if the request was sampled.
    fn took(&self, operation: &str, seconds: f64, trace_id: Option<&str>);
}

/// Counters of one store.
#[derive(Debug, Default)]
pub struct Metrics {
    /// The unreferenced shards that cannot be freed yet.
    pub kept: kept::KeptShards,
    /// The memory budget of the S3 listener.
    pub memory: memory::MemoryMetrics,
    /// The number of requests by operation and HTTP status. It is bounded, because both come from fixed sets.
    requests: Mutex<BTreeMap<String, BTreeMap<u16, u64>>>,
    /// The total size of the bodies of successful S3 requests.
    pub received_bytes: AtomicU64,
    /// The total size of the bodies of successful S3 responses.
    pub sent_bytes: AtomicU64,
    times: OnceLock<Box<dyn Times>>,
    reads_without_quorum: AtomicU64,
    writes_without_quorum: AtomicU64,
    attempts_unresolved: AtomicU64,
    commits_below_target: AtomicU64,
    purges_voided: AtomicU64,
    pieces_mended: AtomicU64,
    shards_lost: AtomicU64,
    handshakes_failed: AtomicU64,
    /// Callers refused by the private API.
    callers_refused: Reasons,
    /// S3 requests that failed to authenticate.
    logins_failed: Reasons,
    /// S3 requests that a rate limit has refused.
    rate_limited: Reasons,
    /// The number of lifecycle actions by kind.
    removed_by_lifecycle: Reasons,
    /// The counters by notification target. The map is bounded, because the configuration names the targets.
    events: Mutex<BTreeMap<String, EventCounts>>,
    pub filters: filters::FilterCounts,
}

/// The delivery counters of one notification target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventCounts {
    pub taken: u64,
    /// The number of failed delivery attempts. Each event is retried until it is accepted.
    pub refused: u64,
    /// Whether the target is currently rejecting events, so that they are queued.
    pub refuses: bool,
}

/// Counters by reason. All reasons are constants.
#[derive(Debug, Default)]
struct Reasons(Mutex<BTreeMap<&'static str, u64>>);

impl Reasons {
    fn count(&self, reason: &'static str) {
        *self.0.lock().entry(reason).or_default() += 1;
    }
    /// Returns the counts, with 0 for each of the `known` reasons that has not occurred.
    fn read(&self, known: &[&'static str]) -> BTreeMap<&'static str, u64> {
        let mut counts = self.0.lock().clone();
        known.iter().for_each(|reason| _ = counts.entry(*reason).or_default());
        counts
    }
}

/// The reasons why the private API refuses a caller, as metric label values.
pub const CALLER_REFUSALS: [&str; 4] = ["handshake", "certificate", "name", "unknown_client"];

/// The reasons why an S3 request fails authentication: a wrong secret or unknown user (not distinguished), client clock
/// skew, a missing or expired signature, and too many earlier failures.
pub const LOGIN_FAILURES: [&str; 4] = ["signature", "clock", "denied", "too_often"];

/// The kinds of lifecycle action that are counted: transitions to a tier, expired objects, deleted noncurrent versions,
/// expired delete markers and aborted uploads.
pub const LIFECYCLE_REMOVALS: [&str; 5] = ["moved", "expired", "purged", "marker", "upload"];

/// The counters at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct MetricsSnapshot {
    /// Requests by operation and HTTP status.
    pub requests: BTreeMap<String, BTreeMap<u16, u64>>,
    /// Requests that found too few drives to read from.
    pub reads_without_quorum: u64,
    /// Requests that found too few drives to write to; the write may still take effect.
    pub writes_without_quorum: u64,
    /// Interrupted writes that a later reader or writer could neither commit nor abort, because too few drives
    /// answered.
    pub attempts_unresolved: u64,
    /// Writes since startup that were acknowledged although at least one drive did not store their metadata or shard. Drives
    /// that hang are not counted, and healing does not reduce the count.
    pub commits_below_target: u64,
    /// Permanent deletes that were cancelled by a retention or legal hold set concurrently at another site.
    pub purges_voided: u64,
    /// The number of corrupt shard pieces (a shard's part of one stripe) that scrubbing has repaired.
    pub pieces_mended: u64,
    /// Damaged shards that scrubbing could not repair, because too few other shards are intact.
    pub shards_lost: u64,
    /// S3 clients whose TLS handshake failed: they did not speak TLS, took too long, or did not trust the certificate.
    pub handshakes_failed: u64,
    /// Callers refused by the private API, by reason. Every reason in [`CALLER_REFUSALS`] has an entry from the start.
    pub callers_refused: BTreeMap<&'static str, u64>,
    /// S3 requests that failed to authenticate, by reason. Every reason in [`LOGIN_FAILURES`] has an entry from the start.
    pub logins_failed: BTreeMap<&'static str, u64>,
    /// Lifecycle actions by kind. Every one of [`LIFECYCLE_REMOVALS`] is present from the start.
    pub removed_by_lifecycle: BTreeMap<&'static str, u64>,
    /// Event delivery counters by notification target.
    pub events: BTreeMap<String, EventCounts>,
}

impl Metrics {
    /// Returns the number of S3 requests that each kind of rate limit has refused.
    pub fn rate_limited(&self) -> BTreeMap<&'static str, u64> {
        self.rate_limited.read(&["user_requests", "user_bytes", "bucket_requests", "bucket_bytes"])
    }

    /// Passes the durations of requests to `times` from now on. Only the first call counts.
    pub fn time_with(&self, times: Box<dyn Times>) {
        // The process sets it once; a second value can be dropped.
        let _ = self.times.set(times);
    }
    /// Counts a completed request. `took` is its duration, or `None` if the duration does not reflect the store's
    /// performance.
    pub fn request(&self, operation: &str, status: u16, took: Option<Duration>, trace_id: Option<&str>) {
        let mut requests = self.requests.lock();
        if !requests.contains_key(operation) {
            requests.insert(operation.to_owned(), BTreeMap::new());
        }
        let codes = requests.get_mut(operation).expect("the entry was inserted above");
        *codes.entry(status).or_default() += 1;
        drop(requests);
        if let (Some(took), Some(times)) = (took, self.times.get()) {
            times.took(operation, took.as_secs_f64(), trace_id);
        }
    }
    /// Counts a request that found too few drives to read from.
    pub fn read_without_quorum(&self) {
        self.reads_without_quorum.fetch_add(1, Ordering::Relaxed);
    }
    /// Counts a request that found too few drives to write to.
    pub fn write_without_quorum(&self) {
        self.writes_without_quorum.fetch_add(1, Ordering::Relaxed);
    }
    /// Counts an interrupted write that could neither be committed nor aborted.
    pub fn attempt_unresolved(&self) {
        self.attempts_unresolved.fetch_add(1, Ordering::Relaxed);
    }
    /// Counts damaged pieces of shards that were repaired.
    pub fn mended(&self, pieces: u64) {
        self.pieces_mended.fetch_add(pieces, Ordering::Relaxed);
    }
    /// Counts a damaged shard that could not be repaired.
    pub fn shard_lost(&self) {
        self.shards_lost.fetch_add(1, Ordering::Relaxed);
    }
    /// Counts an S3 client whose TLS handshake failed.
    pub fn handshake_failed(&self) {
        self.handshakes_failed.fetch_add(1, Ordering::Relaxed);
    }
    /// Counts a caller that the private API refused.
    pub fn caller_refused(&self, reason: &'static str) {
        self.callers_refused.count(reason);
    }
    /// Counts an S3 request that failed to authenticate; `reason` is one of [`LOGIN_FAILURES`].
    pub fn login_failed(&self, reason: &'static str) {
        self.logins_failed.count(reason);
    }
    /// Counts a lifecycle action. `what` is one of [`LIFECYCLE_REMOVALS`].
    pub fn removed_by_lifecycle(&self, what: &'static str) {
        self.removed_by_lifecycle.count(what);
    }
    /// Counts an event that a notification target accepted or rejected.
    pub fn event(&self, receiver: &str, is_taken: bool) {
        self.count_event(receiver, |counts| if is_taken { counts.taken += 1 } else { counts.refused += 1 });
    }
    /// Records whether a notification target is currently rejecting events.
    pub fn receiver_refuses(&self, receiver: &str, refuses: bool) {
        self.count_event(receiver, |counts| counts.refuses = refuses);
    }
    fn count_event(&self, receiver: &str, count: impl FnOnce(&mut EventCounts)) {
        let mut events = self.events.lock();
        count(events.entry(receiver.to_owned()).or_default());
    }
    /// Counts a write that was acknowledged but is incomplete on some drive.
    pub fn committed_below_target(&self) {
        self.commits_below_target.fetch_add(1, Ordering::Relaxed);
    }
    /// Counts a permanent delete that was cancelled by a retention or legal hold.
    pub fn purge_voided(&self) {
        self.purges_voided.fetch_add(1, Ordering::Relaxed);
    }
    /// Returns the current values of all counters.
    pub fn snapshot(&self) -> MetricsSnapshot {
        let requests = self.requests.lock();
        MetricsSnapshot {
            requests: requests.clone(),
            reads_without_quorum: self.reads_without_quorum.load(Ordering::Relaxed),
            writes_without_quorum: self.writes_without_quorum.load(Ordering::Relaxed),
            attempts_unresolved: self.attempts_unresolved.load(Ordering::Relaxed),
            commits_below_target: self.commits_below_target.load(Ordering::Relaxed),
            callers_refused: self.callers_refused.read(&CALLER_REFUSALS),
            logins_failed: self.logins_failed.read(&LOGIN_FAILURES),
            removed_by_lifecycle: self.removed_by_lifecycle.read(&LIFECYCLE_REMOVALS),
            events: self.events.lock().clone(),
            purges_voided: self.purges_voided.load(Ordering::Relaxed),
            pieces_mended: self.pieces_mended.load(Ordering::Relaxed),
            shards_lost: self.shards_lost.load(Ordering::Relaxed),
            handshakes_failed: self.handshakes_failed.load(Ordering::Relaxed),
        }
    }

    /// Counts a request that a rate limit has refused.
    pub fn note_rate_limited(&self, limit: &'static str) {
        self.rate_limited.count(limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    /// Records the durations it receives.
    #[derive(Debug, Default)]
    struct RecordedTimes(Arc<Mutex<Vec<(String, f64, Option<String>)>>>);

    impl Times for RecordedTimes {
        fn took(&self, operation: &str, seconds: f64, trace_id: Option<&str>) {
            self.0.lock().push((operation.to_owned(), seconds, trace_id.map(str::to_owned)));
        }
    }

    #[test]
    fn requests_are_counted_and_their_times_are_reported_with_their_trace() {
        let (metrics, kept) = (Metrics::default(), RecordedTimes::default());
        let times = kept.0.clone();
        metrics.request("GetObject", 200, Some(Duration::from_secs(1)), None);
        metrics.time_with(Box::new(kept));
        metrics.request("GetObject", 503, Some(Duration::from_secs(31)), Some("a trace"));
        metrics.request("Changes", 200, None, None);
        let seen = metrics.snapshot();
        let (get, changes) = (&seen.requests["GetObject"], &seen.requests["Changes"]);
        assert_eq!((get[&200], get[&503], changes[&200]), (1, 1, 1));
        let times = times.lock().clone();
        assert_eq!(times, [("GetObject".to_owned(), 31.0, Some("a trace".to_owned()))], "a wait is no slow request");
        assert_eq!(seen.callers_refused.len(), CALLER_REFUSALS.len(), "they are there before they happen");
    }

    #[test]
    fn a_value_falls_into_the_first_bucket_that_holds_it() {
        let histogram = Histogram::new(&FSYNC_BOUNDS);
        [0.0001, 0.00011, 7.0].into_iter().for_each(|value| histogram.observe(value));
        let seen = histogram.read();
        assert_eq!((seen.counts[0], seen.counts[1], seen.counts[10]), (1, 1, 1));
        assert!((seen.sum - 7.00021).abs() < 1e-6);
    }
}
