//! Counts the S3 requests of the last hour, for operators who have no Prometheus. Admin requests are not counted.
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

const STEP_SECONDS: u64 = 10;
/// The number of intervals (steps) into which the last hour is divided.
const STEPS_MAX: u64 = 360;
/// The most kinds of failure that one step tells apart, and that a report lists. Further ones are only in the totals.
const KINDS_MAX: usize = 20;
/// The longest error code. During a migration, the old store chooses it.
const CODE_CHARS_MAX: usize = 64;

/// The S3 requests of the last hour. Counting begins when the store starts, or when another node becomes its primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RequestHistory {
    /// The time that the steps cover.
    pub seconds: u64,
    pub step_seconds: u64,
    /// The counts of each step, the oldest first. The last step has not ended yet.
    pub steps: Vec<RequestCounts>,
    /// The most frequent failures, those of the server first.
    pub failures: Vec<FailedRequests>,
}

/// The requests that ended in one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RequestCounts {
    pub requests: u64,
    /// The requests with a 4xx status, except for 404, 412 and 416, which are ordinary answers.
    pub client_errors: u64,
    /// The requests with a 5xx status.
    pub server_errors: u64,
    /// The declared size of the successful requests.
    pub received_bytes: u64,
    /// The declared size of the successful responses.
    pub sent_bytes: u64,
}

/// The requests of one operation that failed in the same way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FailedRequests {
    /// The S3 operation, or `none` if the request was refused before that was known.
    pub operation: String,
    pub status: u16,
    /// The S3 error code; empty if the response had none.
    pub code: String,
    pub requests: u64,
    /// When the last one failed, in Unix milliseconds.
    pub last_at: u64,
}

/// A request that has been answered.
pub(crate) struct Answered<'a> {
    pub operation: &'a str,
    pub status: u16,
    pub code: &'a str,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// The kind of a failed request: its operation, HTTP status and error code.
type FailureKind = (String, u16, String);

/// The number of failures of each kind, and when the last one happened.
type Failures = BTreeMap<FailureKind, (u64, Instant)>;

#[derive(Default)]
struct Step {
    number: u64,
    counts: RequestCounts,
    failures: Failures,
}

/// Produces the [`RequestHistory`] of a store.
pub struct RequestCounter {
    started: Instant,
    /// The steps of the last hour that had requests, the oldest first.
    steps: Mutex<VecDeque<Step>>,
}

impl Default for RequestCounter {
    fn default() -> Self {
        RequestCounter { started: Instant::now(), steps: Mutex::default() }
    }
}

impl RequestCounter {
    pub(crate) fn count(&self, request: &Answered<'_>) {
        let now = Instant::now();
        let number = (now - self.started).as_secs() / STEP_SECONDS;
        let mut steps = self.steps.lock();
        if steps.back().is_none_or(|step| step.number < number) {
            steps.retain(|step| number - step.number < STEPS_MAX);
            steps.push_back(Step { number, ..Step::default() });
        }
        let Step { counts, failures, .. } = steps.back_mut().expect("the current step was added above");

        counts.requests += 1;
        counts.received_bytes = counts.received_bytes.saturating_add(request.received_bytes);
        counts.sent_bytes = counts.sent_bytes.saturating_add(request.sent_bytes);
        match request.status {
            ..400 | 404 | 412 | 416 => return,
            500.. => counts.server_errors += 1,
            _ => counts.client_errors += 1,
        }

        let kind = (request.operation.to_owned(), request.status, request.code.chars().take(CODE_CHARS_MAX).collect());
        if failures.len() < KINDS_MAX || failures.contains_key(&kind) {
            let (requests, last) = failures.entry(kind).or_insert((0, now));
            *requests += 1;
            *last = now;
        }
    }

    /// Returns the history. `now_millis` is the time of the wall clock.
    pub(crate) fn history(&self, now_millis: u64) -> RequestHistory {
        let counted = self.steps.lock();
        let now = Instant::now();
        let seconds = (now - self.started).as_secs();
        let last = seconds / STEP_SECONDS;
        let first = last.saturating_sub(STEPS_MAX - 1);

        let mut steps = vec![RequestCounts::default(); (last - first + 1) as usize];
        let mut failures = Failures::new();
        for step in counted.iter().filter(|step| step.number >= first) {
            steps[(step.number - first) as usize] = step.counts;
            for (kind, (requests, at)) in &step.failures {
                let total = failures.entry(kind.clone()).or_insert((0, *at));
                *total = (total.0 + requests, *at);
            }
        }
        drop(counted);

        let before_now = |age: Duration| now_millis.saturating_sub(age.as_millis() as u64);
        let mut failures = Vec::from_iter(failures.into_iter().map(|((operation, status, code), (requests, at))| {
            FailedRequests { operation, status, code, requests, last_at: before_now(now - at) }
        }));
        failures.sort_by_key(|failure| Reverse((failure.status >= 500, failure.requests)));
        failures.truncate(KINDS_MAX);
        RequestHistory { seconds: seconds - first * STEP_SECONDS, step_seconds: STEP_SECONDS, steps, failures }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    fn put(status: u16, code: &str) -> Answered<'_> {
        Answered { operation: "PutObject", status, code, received_bytes: 3, sent_bytes: 0 }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_counted_in_their_step_and_forgotten_after_an_hour() {
        let counter = RequestCounter::default();
        for status in [200, 404, 412, 403, 403] {
            counter.count(&put(status, "AccessDenied"));
        }
        advance(Duration::from_secs(25)).await;
        counter.count(&put(503, "SlowDown"));

        let history = counter.history(100_000);
        let steps = Vec::from_iter(history.steps.iter().map(|it| (it.requests, it.client_errors, it.server_errors)));
        assert_eq!((history.seconds, steps), (25, vec![(5, 2, 0), (0, 0, 0), (1, 0, 1)]));
        let failures = Vec::from_iter(history.failures.iter().map(|it| (it.status, it.requests, it.last_at)));
        assert_eq!(failures, [(503, 1, 100_000), (403, 2, 75_000)]);

        advance(Duration::from_secs(3_580)).await;
        let history = counter.history(0);
        assert_eq!((history.seconds, history.steps.len(), history.failures.len()), (3_595, 360, 1));
        assert_eq!(history.steps.iter().map(|it| it.received_bytes).sum::<u64>(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn many_kinds_of_failure_are_all_counted_in_bounded_memory() {
        let counter = RequestCounter::default();
        for number in 0..1_000 {
            counter.count(&put(400, &number.to_string()));
        }
        assert_eq!(counter.steps.lock()[0].failures.len(), KINDS_MAX);
        assert_eq!(counter.history(0).steps[0].client_errors, 1_000);
    }
}
