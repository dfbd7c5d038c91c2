//! Exports traces of sampled requests over OTLP. One trace follows a PUT until the version is readable at the peer;
//! `telemetry/trace/span.rs` defines its spans.
//!
//! Tracing is off unless the OpenTelemetry environment variables set an endpoint (`telemetry/trace/environment.rs`). It
//! never blocks or changes a request.
mod environment;
mod export;
mod sampler;
pub mod span;

pub use environment::Error;
pub use export::SpanCounts;

use environment::ExportSettings;
use opentelemetry::KeyValue;
use opentelemetry::trace::{SpanContext, SpanId, TraceId, TracerProvider};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator, SdkTracer, SdkTracerProvider};
use sampler::Sampler;
use std::cell::Cell;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::text_file;
use tracing_opentelemetry::OpenTelemetryLayer;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{FilterFn, LevelFilter};
use tracing_subscriber::registry::LookupSpan;

/// How long a process waits at its end until the collector has taken the last spans.
const FLUSH_MAX: Duration = Duration::from_secs(2);

static TRACES: OnceLock<Traces> = OnceLock::new();

/// The exporter of a process and its settings.
#[derive(Debug)]
pub struct Traces {
    sampler: Sampler,
    tracer: SdkTracer,
    provider: SdkTracerProvider,
    counts: Arc<SpanCounts>,
    site: OnceLock<KeyValue>,
    ignored: Vec<String>,
}

/// What caused a traced piece of work.
#[derive(Debug)]
enum Cause {
    /// A span, usually of another process.
    Remote(SpanContext),
    /// The work has no traced cause, and begins the trace with this ID.
    Nobody(TraceId),
}

fn traces() -> Option<&'static Traces> {
    TRACES.get()
}

/// Prepares the export if the environment asks for it; returns whether it does.
///
/// # Errors
/// An environment variable with an invalid value.
pub(super) fn start() -> Result<bool, Error> {
    let Some(settings) = environment::read(|name| std::env::var(name).ok())? else { return Ok(false) };
    let traces = Traces::of(&settings)?;
    let is_first = TRACES.set(traces).is_ok();
    if let (true, Some(traces)) = (is_first, TRACES.get()) {
        storage_core::trace::install(Box::new(traces));
    }
    Ok(true)
}

/// Returns the `tracing` layer that passes isthmus spans to the exporter.
pub(super) fn layer<S>() -> Option<impl Layer<S>>
where
    S: tracing::Subscriber + for<'span> LookupSpan<'span>,
{
    Some(layer_of_tracer(&traces()?.tracer))
}

fn layer_of_tracer<S>(tracer: &SdkTracer) -> impl Layer<S> + use<S>
where
    S: tracing::Subscriber + for<'span> LookupSpan<'span>,
{
    let ours = FilterFn::new(|about| about.target() == span::TARGET).with_max_level_hint(LevelFilter::INFO);
    let layer = OpenTelemetryLayer::new(tracer.clone())
        .with_location(false)
        .with_threads(false)
        .with_target(false)
        .with_tracked_inactivity(false);
    layer.with_filter(ours)
}

/// Logs a warning for each ignored OpenTelemetry variable. Call it after logging has started.
pub(super) fn warn_of_ignored_variables() {
    for what in traces().iter().flat_map(|traces| &traces.ignored) {
        tracing::warn!(what, "Ignoring an unsupported OpenTelemetry setting.");
    }
}

/// Adds this site's name to all spans created from now on.
pub fn at_site(name: &str) {
    if let Some(traces) = traces() {
        // A process has one site.
        let _ = traces.site.set(span::site(name));
    }
}

/// Returns the counters of exported and dropped spans, or `None` if trace export is off.
pub fn counts() -> Option<Arc<SpanCounts>> {
    traces().map(|t| t.counts.clone())
}

/// Sends the last spans; gives up after [`FLUSH_MAX`].
pub async fn flush() {
    let Some(traces) = traces() else { return };
    let flushed = tokio::task::spawn_blocking(|| traces.provider.shutdown_with_timeout(FLUSH_MAX)).await;
    if let Ok(Err(e)) = flushed {
        tracing::warn!(error = %e, "Cannot export the remaining spans before shutdown.");
    }
}

impl Traces {
    fn of(settings: &ExportSettings) -> Result<Traces, Error> {
        let ca = settings.ca.as_ref().map(|path| {
            text_file::read_pem(path).map_err(|e| Error {
                variable: "OTEL_EXPORTER_OTLP_CERTIFICATE",
                value: path.display().to_string(),
                why: format!("cannot read the file ({e})"),
                remedy: "set it to a PEM file with the collector's CA, or unset it",
            })
        });
        let ca = ca.transpose()?;
        let counts = Arc::new(SpanCounts::default());
        let processor = export::processor(&settings.endpoint, ca.as_deref(), counts.clone());
        let processor = processor.map_err(|why| Error {
            variable: "OTEL_EXPORTER_OTLP_ENDPOINT",
            value: storage_core::redact::redact_url(&settings.endpoint),
            why: why.to_string(),
            remedy: "check it and the other OTEL_EXPORTER_OTLP variables",
        })?;
        let mut resource = Resource::builder();
        if let Some(name) = settings.service {
            resource = resource.with_service_name(name);
        }
        // Only sampled work gets spans, so the SDK must not sample again.
        let provider = SdkTracerProvider::builder()
            .with_sampler(opentelemetry_sdk::trace::Sampler::AlwaysOn)
            .with_id_generator(Ids)
            .with_resource(resource.build())
            .with_span_processor(processor)
            .build();
        let tracer = provider.tracer("isthmus");
        let ignored = settings.ignored.clone();
        Ok(Traces { sampler: settings.sampler, tracer, provider, counts, site: OnceLock::new(), ignored })
    }

    fn site(&self) -> Option<KeyValue> {
        self.site.get().cloned()
    }

    /// The cause of some work, if the work is traced.
    fn traced_parent(&self, traceparent: &str) -> Option<SpanContext> {
        self.followed(sampler::parse(traceparent)?)
    }

    fn followed(&self, parent: SpanContext) -> Option<SpanContext> {
        self.sampler.takes(parent.trace_id(), Some(parent.is_sampled())).then_some(parent)
    }

    /// Returns the cause of work that may start a new trace, if the work is sampled.
    fn sampled_cause(&self, traceparent: Option<&str>) -> Option<Cause> {
        if let Some(parent) = traceparent.and_then(sampler::parse) {
            return self.followed(parent).map(Cause::Remote);
        }
        let trace = RandomIdGenerator::default().new_trace_id();
        self.sampler.takes(trace, None).then_some(Cause::Nobody(trace))
    }
}

thread_local! {
    /// Id of the trace that begins next on this thread. The sampler decided by this id, so the trace must have it.
    static NEXT_TRACE: Cell<Option<TraceId>> = const { Cell::new(None) };
}

/// Gives this id to the trace that the next span without a parent begins on this thread.
fn begin_trace(trace: TraceId) {
    NEXT_TRACE.set(Some(trace));
}

/// Random ids for spans. A trace gets the id that the sampler decided by.
#[derive(Debug)]
struct Ids;

impl IdGenerator for Ids {
    fn new_trace_id(&self) -> TraceId {
        NEXT_TRACE.take().unwrap_or_else(|| RandomIdGenerator::default().new_trace_id())
    }

    fn new_span_id(&self) -> SpanId {
        RandomIdGenerator::default().new_span_id()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;
    use std::time::Instant;
    use storage_core::trace::Tracer;
    use tracing_subscriber::layer::SubscriberExt;

    const UNSAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";

    /// Traces of a process whose collector does not exist.
    fn exporting(sampler: Sampler) -> &'static Traces {
        let endpoint = "http://127.0.0.1:9/v1/traces".into();
        let traces = Traces::of(&ExportSettings { endpoint, ca: None, sampler, service: None, ignored: Vec::new() })
            .expect("an endpoint");
        Box::leak(Box::new(traces))
    }

    #[tokio::test]
    async fn a_trace_that_begins_here_has_the_id_it_was_sampled_by() {
        let traces = exporting(Sampler::parent_based(0.5));
        let _default =
            tracing::subscriber::set_default(tracing_subscriber::registry().with(layer_of_tracer(&traces.tracer)));
        let begun: Vec<_> = (0..200).filter_map(|_| (&traces).request("PutObject", "b", "k", None)).collect();
        assert!((50..150).contains(&begun.len()), "{} of 200", begun.len());
        for work in &begun {
            let context = sampler::parse(&work.traceparent()).expect("a traceparent");
            assert!(context.is_sampled() && traces.sampler.takes(context.trace_id(), None), "{context:?}");
        }
        assert!((&traces).request("PutObject", "b", "k", Some(UNSAMPLED)).is_none());
    }

    #[tokio::test]
    #[ignore = "a measurement"]
    async fn what_work_that_is_not_sampled_costs() {
        let traces = exporting(Sampler::parent_based(0.0));
        let timed = |what: &str, work: &dyn Fn()| {
            let (began, rounds) = (Instant::now(), 1_000_000);
            (0..rounds).for_each(|_| work());
            println!("{what}: {} ns", began.elapsed().as_nanos() / rounds);
        };
        timed("request without a trace", &|| drop(black_box(traces.sampled_cause(black_box(None)))));
        timed("request of an unsampled trace", &|| drop(black_box(traces.sampled_cause(black_box(Some(UNSAMPLED))))));
        timed("commit or push of one", &|| drop(black_box(traces.traced_parent(black_box(UNSAMPLED)))));
    }
}
