//! Exports spans to a collector, through a bounded queue, the SDK's batching thread and our own HTTP client.
//!
//! Spans are dropped and counted if the queue is full or the export fails. Code that creates spans never blocks.
use async_trait::async_trait;
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use isthmus_support::https;
use opentelemetry::Context;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{SpanExporter as Otlp, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

/// Maximum spans that wait or are being sent: a few MiB of memory, enough for several hundred sampled versions.
const WAITING_MAX: u64 = 4096;
/// Longest time for a request, including its answer.
const POST_MAX: Duration = Duration::from_secs(10);
/// Maximum bytes read of an answer, which is normally a few bytes long.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Counters of the spans exported and dropped since the process started.
#[derive(Debug, Default)]
pub struct SpanCounts {
    waiting: AtomicU64,
    exported: AtomicU64,
    dropped: AtomicU64,
}

impl SpanCounts {
    /// Returns the number of spans that the collector accepted.
    pub fn exported(&self) -> u64 {
        self.exported.load(Ordering::Relaxed)
    }
    /// Returns the number of spans dropped because the queue was full or the export failed.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

/// A processor that sends ended spans to `endpoint` and trusts the CAs in `ca`. Must be called inside the runtime.
///
/// # Errors
/// Returns a message that says why the endpoint or the CA is unusable.
pub fn processor(endpoint: &str, ca: Option<&[u8]>, counts: Arc<SpanCounts>) -> Result<Bounded, Box<dyn Error>> {
    let client = Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(https::IDLE_MAX)
        .build(https::connector(ca)?);
    let (url, user) = storage_core::redact::split_user(endpoint);
    let endpoint = storage_core::redact::redact_url(endpoint);
    let client = Poster { client, basic: user.map(https::credentials::basic), runtime: Handle::current() };
    let exporter = Otlp::builder().with_http().with_http_client(client).with_endpoint(url).build()?;
    let exporter = Counted { exporter, endpoint, counts: counts.clone(), fails: AtomicBool::new(false) };
    let queue = usize::try_from(WAITING_MAX).expect("a few thousand");
    let config = BatchConfigBuilder::default().with_max_queue_size(queue).build();
    let inner = BatchSpanProcessor::builder(exporter).with_batch_config(config).build();
    Ok(Bounded { inner, counts, overflows: AtomicBool::new(false) })
}

/// A span processor that drops and counts spans when the export queue is full. The SDK's own queue would drop them without
/// counting.
#[derive(Debug)]
pub struct Bounded {
    inner: BatchSpanProcessor,
    counts: Arc<SpanCounts>,
    /// Whether the overflow was logged.
    overflows: AtomicBool,
}

impl SpanProcessor for Bounded {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if self.counts.waiting.fetch_add(1, Ordering::Relaxed) >= WAITING_MAX {
            self.counts.waiting.fetch_sub(1, Ordering::Relaxed);
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
            if !self.overflows.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    WAITING_MAX,
                    "The span export queue is full and spans are being dropped; lower the sampling ratio."
                );
            }
            return;
        }
        self.inner.on_end(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

/// Counts the spans that the collector took. Logs once when it starts to fail, and once when it works again.
#[derive(Debug)]
struct Counted {
    exporter: Otlp,
    endpoint: String,
    counts: Arc<SpanCounts>,
    fails: AtomicBool,
}

impl SpanExporter for Counted {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len() as u64;
        let result = self.exporter.export(batch).await;
        self.counts.waiting.fetch_sub(spans, Ordering::Relaxed);
        match &result {
            Ok(()) => {
                self.counts.exported.fetch_add(spans, Ordering::Relaxed);
                if self.fails.swap(false, Ordering::Relaxed) {
                    tracing::info!(
                        endpoint = self.endpoint,
                        dropped = self.counts.dropped(),
                        "Span export to the collector has recovered."
                    );
                }
            }
            Err(e) => {
                self.counts.dropped.fetch_add(spans, Ordering::Relaxed);
                if !self.fails.swap(true, Ordering::Relaxed) {
                    tracing::warn!(endpoint = self.endpoint, error = %e, "Cannot export spans to the collector; they are dropped until it recovers.");
                }
            }
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

/// Sends requests on the runtime of the process, because the SDK calls it from a thread of its own.
#[derive(Clone, Debug)]
struct Poster {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    /// Basic authentication from the user information of the endpoint.
    basic: Option<hyper::header::HeaderValue>,
    runtime: Handle,
}

#[async_trait]
impl HttpClient for Poster {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        if let Some(basic) = &self.basic {
            request.headers_mut().entry(hyper::header::AUTHORIZATION).or_insert_with(|| basic.clone());
        }
        let client = self.client.clone();
        let post = async move {
            let response = client.request(request.map(Full::new)).await?;
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?.to_bytes();
            Ok::<_, HttpError>(Response::from_parts(parts, body))
        };
        self.runtime.spawn(async move { tokio::time::timeout(POST_MAX, post).await }).await??
    }
}
