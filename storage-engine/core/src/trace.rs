//! The engine's tracing hooks.
//!
//! The engine only reports where work starts and ends. The embedding process installs a [`Tracer`], which handles
//! sampling, span names and export. Nothing is recorded without a tracer, or for work that is not sampled.
use std::fmt::Display;
use std::future::Future;
use std::sync::OnceLock;
use storage_model::version::VersionId;
use tracing::Instrument;

/// The process-wide tracer. It is set once, before the first request.
static TRACER: OnceLock<Box<dyn Tracer>> = OnceLock::new();

/// The tracing backend, which decides what is sampled and creates the spans.
pub trait Tracer: Send + Sync {
    /// Starts the span of a client request, whose traceparent is `parent`. Returns `None` if it is not sampled.
    fn request(
        &self,
        operation: &'static str,
        bucket: &str,
        key: &str,
        parent: Option<&str>,
    ) -> Option<Box<dyn TracedWork>>;

    /// Starts the span for committing a version to the drives, as a child of `parent`. Returns `None` if it is not
    /// sampled.
    fn commit(&self, version: VersionId, parent: &str) -> Option<Box<dyn TracedWork>>;
}

/// A trace span, which ends when it is dropped.
pub trait TracedWork: Send + Sync {
    /// Returns the W3C traceparent for child spans.
    fn traceparent(&self) -> String;
    /// Returns the span's trace ID in hexadecimal.
    fn trace_id(&self) -> String;
    /// Records the ID of the version that the operation created.
    fn made(&self, version: VersionId);
    /// Records how many drives had synced the write when it was acknowledged.
    fn acked(&self, acks: usize, drives: usize);
    /// Marks the span as failed, with the given reason.
    fn failed(&self, why: &str);
}

/// Installs the process's tracer. Returns `false`, and keeps the existing one, if a tracer is already installed.
pub fn install(tracer: Box<dyn Tracer>) -> bool {
    TRACER.set(tracer).is_ok()
}

/// Starts a span for a commit, if `parent` is being traced.
pub fn commit(version: VersionId, parent: Option<&str>) -> Option<Box<dyn TracedWork>> {
    TRACER.get()?.commit(version, parent?)
}

/// The tracing state of a client request, which may or may not be sampled.
pub struct TracedRequest {
    work: Option<Box<dyn TracedWork>>,
    traceparent: Option<String>,
}

impl TracedRequest {
    /// Starts tracing a request. `client` is the traceparent that the client sent.
    pub fn begin(operation: &'static str, bucket: &str, key: &str, client: Option<String>) -> Self {
        let work = TRACER.get().and_then(|t| t.request(operation, bucket, key, client.as_deref()));
        let traceparent = work.as_ref().map(|w| w.traceparent()).or(client);
        TracedRequest { work, traceparent }
    }

    /// Returns the request's trace ID, if it is sampled.
    pub fn trace_id(&self) -> Option<String> {
        self.work.as_ref().map(|work| work.trace_id())
    }

    /// Returns the traceparent to store with the version: the request's own, or the client's if the request is not
    /// traced.
    pub fn traceparent(&self) -> Option<String> {
        self.traceparent.clone()
    }

    /// Runs `work` within this request's span, and then ends the span. `version` extracts the created or changed
    /// version from the result. Log lines written meanwhile carry the trace ID.
    pub async fn follow<T, E: Display>(
        self,
        work: impl Future<Output = Result<T, E>>,
        version: impl FnOnce(&T) -> Option<VersionId>,
    ) -> Result<T, E> {
        let Some(traced) = self.work else { return work.await };
        // At level ERROR, so that a log of errors alone shows the trace too.
        let log = tracing::error_span!("request", trace_id = traced.trace_id());
        let done = work.instrument(log).await;
        match &done {
            Ok(value) => version(value).into_iter().for_each(|id| traced.made(id)),
            Err(e) => traced.failed(&e.to_string()),
        }
        done
    }
}
