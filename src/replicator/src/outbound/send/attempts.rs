//! Creates trace spans for a link's transfer attempts. Each attempt is a child of the span for the preceding wait, and
//! retries refer to the first attempt. Nothing is stored for versions that are not sampled.
use super::push::Pushed;
use isthmus_link::{Change, Failure, Outcome};
use isthmus_report::labels::LinkLabels;
use isthmus_telemetry::trace::span::{self, Transfer, Work};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_model::version::VersionId;

/// Most sampled versions whose first attempt is remembered. Beyond it one of them is forgotten, and its later
/// attempts are not traced.
const REMEMBERED_MAX: usize = 1024;

/// The key and ID of a version, and the traceparent of the request that changed it. In commit order, several changes of one
/// version can fail together, and each stays in its own trace.
type ChangeKey = (String, VersionId, String);

/// Remembers the earlier traced attempts of versions that have not replicated yet, so that retries can refer to them.
#[derive(Debug, Default)]
pub(crate) struct Attempts(Mutex<BTreeMap<ChangeKey, EarlierAttempts>>);

/// The earlier attempts of one version.
#[derive(Clone, Debug)]
struct EarlierAttempts {
    /// The W3C traceparent of the span in which the version waited to be sent. It is the parent of every attempt.
    under: String,
    /// Traceparent of the first attempt.
    first: String,
    attempts: u32,
}

/// The trace span of a transfer attempt in progress. Dropping it records the attempt as interrupted.
#[derive(Debug)]
pub(crate) struct Attempt {
    of: Arc<Attempts>,
    name: ChangeKey,
    tried: EarlierAttempts,
    work: Option<Work>,
}

impl Attempts {
    /// Starts tracing an attempt to replicate a change. `now` is in Unix milliseconds.
    pub(crate) fn push(self: &Arc<Self>, labels: &LinkLabels, change: &Change, now: u64) -> Option<Attempt> {
        let cause = change.traceparent.as_deref()?;
        let version = &change.version;
        let bytes = version.birth.as_ref().map_or(0, |b| b.size_bytes);
        self.begin(
            &describe_transfer(labels, &version.key, version.id),
            Some((cause, change.pending_since)),
            bytes,
            now,
        )
    }

    /// Starts tracing a retry of a failed version. `now` is in Unix milliseconds. `cause` comes from the retry row, and
    /// holds the original request's `traceparent` and the time since which the version has been pending.
    pub(crate) fn start_retry(
        self: &Arc<Self>,
        labels: &LinkLabels,
        (key, version): (&str, VersionId),
        cause: Option<(&str, u64)>,
        now: u64,
    ) -> Option<Attempt> {
        self.begin(&describe_transfer(labels, key, version), cause, 0, now)
    }

    fn begin(self: &Arc<Self>, way: &Transfer, cause: Option<(&str, u64)>, bytes: u64, now: u64) -> Option<Attempt> {
        let (cause, since) = cause?;
        let name: ChangeKey = (way.key.into(), way.version, cause.into());

        // If the peer was away, the feed yields a change again.
        let tried = self.0.lock().get(&name).cloned();
        let under = match &tried {
            Some(tried) => tried.under.clone(),
            None => span::wait(cause, way, since, now)?,
        };
        let attempts = tried.as_ref().map_or(0, |t| t.attempts) + 1;
        let work = span::push(&under, way, bytes, attempts, tried.as_ref().map(|t| t.first.as_str()))?;
        let first = tried.map_or_else(|| work.traceparent(), |t| t.first);
        let tried = EarlierAttempts { under, first, attempts };
        Some(Attempt { of: self.clone(), name, tried, work: Some(work) })
    }
}

impl Attempt {
    /// Returns the W3C `traceparent` with which the peer continues this trace.
    pub(crate) fn traceparent(&self) -> String {
        self.work.as_ref().expect("the attempt has not ended yet").traceparent()
    }

    /// Returns the tracing span to use for log lines during this attempt to send a version.
    pub(crate) fn in_log(&self) -> tracing::Span {
        self.work.as_ref().expect("the attempt has not ended yet").in_log()
    }

    /// Ends the attempt's span with its result. Returns the trace ID if the attempt succeeded.
    pub(crate) fn ended(mut self, pushed: &Pushed) -> Option<String> {
        let work = self.work.take().expect("the attempt has not ended yet");
        let (outcome, failure) = match pushed {
            Pushed::Done(outcome) => {
                let trace = work.trace_id();
                work.ended(outcome.word(), None);
                self.of.0.lock().remove(&self.name);
                return Some(trace);
            }
            Pushed::Failed(Failure::Retryable(why)) => ("retryable", why.to_string()),
            Pushed::Failed(Failure::Refused(why) | Failure::Denied(why)) => ("refused", why.to_string()),
            Pushed::Failed(Failure::ClockAhead { .. }) => {
                ("clock_ahead", "the version's timestamp is too far ahead of the peer's clock".into())
            }
            Pushed::Failed(Failure::PeerGone) => ("peer_gone", "the connection to the peer was lost".into()),
            Pushed::Fenced { .. } => ("fenced", "the peer reports a newer owner of the link".into()),
        };
        work.ended(outcome, Some(failure));
        self.remember();
        None
    }

    fn remember(&self) {
        let mut known = self.of.0.lock();
        if known.len() >= REMEMBERED_MAX && !known.contains_key(&self.name) {
            known.pop_first();
        }
        known.insert(self.name.clone(), self.tried.clone());
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            work.ended("cut", Some("the connection to the peer was lost, or the link stopped".into()));
            self.remember();
        }
    }
}

/// Records in its trace that the peer has published a staged change. Returns the trace ID if the change is sampled.
pub(crate) fn trace_publication(labels: &LinkLabels, change: &Change, outcome: Outcome, now: u64) -> Option<String> {
    let cause = change.traceparent.as_deref()?;
    let transfer = describe_transfer(labels, &change.version.key, change.version.id);
    span::deliver(cause, &transfer, change.pending_since, now, outcome)
}

fn describe_transfer<'a>(labels: &'a LinkLabels, key: &'a str, version: VersionId) -> Transfer<'a> {
    Transfer { rule: &labels.rule, bucket: &labels.bucket, peer: &labels.peer, key, version }
}
