//! Defines all spans with their names and attributes, in one file because OpenTelemetry's conventions still change.
//! Spans are created only for sampled work. Object keys are recorded as hashes, and in clear text only at log level
//! DEBUG.
use super::sampler::{format_traceparent, parse};
use super::{Cause, Traces};
use isthmus_link::Outcome;
use isthmus_peer::Ack;
use opentelemetry::trace::{Span, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt, Tracer as _};
use opentelemetry::{Context, KeyValue};
use sha2::{Digest, Sha256};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use storage_model::version::VersionId;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// The `tracing` target of isthmus spans. The exporter selects spans by this target, and the log omits them.
pub const TARGET: &str = "isthmus_trace";

const LINK_WAIT: &str = "link.wait";
const LINK_PUSH: &str = "link.push";
const LINK_DELIVER: &str = "link.deliver";
const PEER_APPLY: &str = "peer.apply";
const STORE_COMMIT: &str = "store.commit";
/// The event that the receiving site shows the change: in `peer.apply`, or in `link.deliver` if the change was staged.
const READABLE: &str = "readable";

const SITE: &str = "isthmus.site";
const BUCKET: &str = "isthmus.bucket";
const KEY: &str = "isthmus.key";
const KEY_HASH: &str = "isthmus.key_hash";
const VERSION_ID: &str = "isthmus.version_id";
const RULE: &str = "isthmus.rule";
const PEER: &str = "isthmus.peer";
const ORIGIN: &str = "isthmus.origin";
const ATTEMPT: &str = "isthmus.attempt";
const BYTES: &str = "isthmus.bytes";
const OUTCOME: &str = "isthmus.outcome";
const ACKS: &str = "isthmus.acks";
const DRIVES: &str = "isthmus.drives";

/// A trace span for one operation. The span ends when it is dropped.
#[derive(Debug)]
pub struct Work {
    span: tracing::Span,
    context: SpanContext,
}

/// A version that a link sends to a peer.
#[derive(Clone, Copy, Debug)]
pub struct Transfer<'a> {
    pub rule: &'a str,
    pub bucket: &'a str,
    pub peer: &'a str,
    pub key: &'a str,
    pub version: VersionId,
}

impl Work {
    fn begin(traces: &Traces, name: &str, kind: &'static str, cause: Cause, attributes: Vec<KeyValue>) -> Work {
        let span = tracing::info_span!(target: TARGET, parent: None, "work", otel.name = name, otel.kind = kind);
        match cause {
            Cause::Remote(parent) => {
                // This fails only under a subscriber without our layer, which exports nothing.
                let _ = span.set_parent(Context::new().with_remote_span_context(parent));
            }
            Cause::Nobody(trace) => super::begin_trace(trace),
        }
        for attribute in attributes.into_iter().chain(traces.site()) {
            span.set_attribute(attribute.key, attribute.value);
        }
        let context = span.context().span().span_context().clone();
        Work { span, context }
    }

    /// Returns the W3C `traceparent` for child spans of this span.
    pub fn traceparent(&self) -> String {
        format_traceparent(&self.context)
    }

    /// Returns the span's trace ID, in hexadecimal.
    pub fn trace_id(&self) -> String {
        self.context.trace_id().to_string()
    }

    /// Returns a logging span that adds the trace ID to every log line within it. Its level is ERROR, so that the ID appears
    /// under any log filter.
    pub fn in_log(&self) -> tracing::Span {
        tracing::error_span!("traced", trace_id = self.trace_id())
    }

    /// Ends the span with an outcome and, for a failure, the reason.
    pub fn ended(self, outcome: &'static str, failure: Option<String>) {
        self.span.set_attribute(OUTCOME, outcome);
        if let Some(why) = failure {
            self.span.set_status(Status::error(why));
        }
    }

    /// Ends the span with the acknowledgement that this site sends to the peer. A staged change is not readable yet.
    pub fn answered(self, ack: &Ack, is_staged: bool) {
        let (outcome, failure) = match ack {
            Ack::Applied if is_staged => ("staged", None),
            Ack::Applied => {
                self.span.add_event(READABLE, Vec::new());
                ("applied", None)
            }
            Ack::AlreadyPresent => ("already_present", None),
            Ack::Superseded => ("superseded", None),
            Ack::NeedsBody => ("needs_body", None),
            Ack::Decided(_) => ("decided", None),
            Ack::NeedsPieces { .. } => ("needs_pieces", None),
            Ack::Refused(why) => ("refused", Some(why.to_string())),
            Ack::Retry { why, .. } => ("retry", Some(why.to_string())),
            Ack::ClockAhead { .. } => {
                ("clock_ahead", Some("the version's timestamp is too far ahead of this site's clock".into()))
            }
            Ack::Fenced { .. } => ("fenced", Some("fenced by a newer owner of the link".into())),
        };
        self.ended(outcome, failure);
    }
}

/// Records a span for the time that a change waited after its commit, from `since` to `now` in Unix milliseconds. `cause` is
/// the `traceparent` of the request that made the change. Returns the `traceparent` for the change's transfer, or `None` if
/// the request is not sampled.
pub fn wait(cause: &str, transfer: &Transfer<'_>, since: u64, now: u64) -> Option<String> {
    let mut span = begin_in_past(LINK_WAIT, cause, transfer, since)?;
    span.end_with_timestamp(time_of(now.max(since)));
    Some(format_traceparent(span.span_context()))
}

/// Records a span from the commit of a staged change until the peer has reported its publication. The arguments are those of
/// [`wait`]. Returns the trace ID, or `None` if the request is not sampled.
pub fn deliver(cause: &str, transfer: &Transfer<'_>, since: u64, now: u64, outcome: Outcome) -> Option<String> {
    let mut span = begin_in_past(LINK_DELIVER, cause, transfer, since)?;
    let end = time_of(now.max(since));

    span.set_attribute(KeyValue::new(OUTCOME, outcome.word()));
    if outcome != Outcome::Superseded {
        span.add_event_with_timestamp(READABLE, end, Vec::new());
    }
    span.end_with_timestamp(end);
    Some(span.span_context().trace_id().to_string())
}

/// Starts a span that is over when it is recorded, so that no `tracing` span could be open during it.
fn begin_in_past(name: &'static str, cause: &str, transfer: &Transfer<'_>, since: u64) -> Option<impl Span> {
    let traces = super::traces()?;
    let parent = traces.traced_parent(cause)?;
    let attributes = transfer_attributes(transfer).into_iter().chain(traces.site()).collect::<Vec<_>>();
    let builder = SpanBuilder::from_name(name).with_kind(SpanKind::Internal).with_start_time(time_of(since));
    let builder = builder.with_attributes(attributes);
    Some(traces.tracer.build_with_context(builder, &Context::new().with_remote_span_context(parent)))
}

fn time_of(unix_millis: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_millis)
}

/// Starts the span of one attempt to send a version. `under` is the `traceparent` of the preceding wait, and retries link to
/// the `first` attempt.
pub fn push(under: &str, transfer: &Transfer<'_>, bytes: u64, attempt: u32, first: Option<&str>) -> Option<Work> {
    let traces = super::traces()?;
    let mut attributes = transfer_attributes(transfer);
    attributes.extend([KeyValue::new(BYTES, number(bytes)), KeyValue::new(ATTEMPT, i64::from(attempt))]);
    let work = Work::begin(traces, LINK_PUSH, "client", Cause::Remote(parse(under)?), attributes);
    if let Some(first) = first.and_then(parse) {
        work.span.add_link(first);
    }
    Some(work)
}

/// Starts the span for applying a version received from a peer. `cause` is the `traceparent` that the peer sent.
pub fn apply(cause: &str, peer: &str, origin: &str, bucket: &str, key: &str, version: VersionId) -> Option<Work> {
    let traces = super::traces()?;
    let cause = traces.traced_parent(cause)?;
    let mut attributes = version_attributes(bucket, key);
    attributes.extend([id(version), KeyValue::new(PEER, peer.to_owned()), KeyValue::new(ORIGIN, origin.to_owned())]);
    Some(Work::begin(traces, PEER_APPLY, "server", Cause::Remote(cause), attributes))
}

impl storage_core::trace::Tracer for &'static Traces {
    fn request(
        &self,
        operation: &'static str,
        bucket: &str,
        key: &str,
        parent: Option<&str>,
    ) -> Option<Box<dyn storage_core::trace::TracedWork>> {
        let cause = self.sampled_cause(parent)?;
        Some(Box::new(Work::begin(self, &format!("S3.{operation}"), "server", cause, version_attributes(bucket, key))))
    }

    fn commit(&self, version: VersionId, parent: &str) -> Option<Box<dyn storage_core::trace::TracedWork>> {
        let cause = Cause::Remote(self.traced_parent(parent)?);
        Some(Box::new(Work::begin(self, STORE_COMMIT, "internal", cause, vec![id(version)])))
    }
}

impl storage_core::trace::TracedWork for Work {
    fn traceparent(&self) -> String {
        Work::traceparent(self)
    }

    fn trace_id(&self) -> String {
        Work::trace_id(self)
    }

    fn made(&self, version: VersionId) {
        self.span.set_attribute(VERSION_ID, version.to_string());
    }

    fn acked(&self, acks: usize, drives: usize) {
        self.span.set_attribute(ACKS, number(acks as u64));
        self.span.set_attribute(DRIVES, number(drives as u64));
    }

    fn failed(&self, why: &str) {
        self.span.set_status(Status::error(why.to_owned()));
    }
}

pub(super) fn site(name: &str) -> KeyValue {
    KeyValue::new(SITE, name.to_owned())
}

fn transfer_attributes(transfer: &Transfer<'_>) -> Vec<KeyValue> {
    let mut attributes = version_attributes(transfer.bucket, transfer.key);
    let link =
        [(RULE, transfer.rule), (PEER, transfer.peer)].map(|(name, value)| KeyValue::new(name, value.to_owned()));
    attributes.extend([id(transfer.version)].into_iter().chain(link));
    attributes
}

fn version_attributes(bucket: &str, key: &str) -> Vec<KeyValue> {
    let hash = hex::encode(&Sha256::digest(key)[..8]);
    let mut attributes = vec![KeyValue::new(BUCKET, bucket.to_owned())];
    if key.is_empty() {
        return attributes; // a request of many keys
    }
    attributes.push(KeyValue::new(KEY_HASH, hash));
    if tracing::enabled!(tracing::Level::DEBUG) {
        attributes.push(KeyValue::new(KEY, key.to_owned()));
    }
    attributes
}

fn id(version: VersionId) -> KeyValue {
    KeyValue::new(VERSION_ID, version.to_string())
}

fn number(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}
