//! Logs, traces and metrics. `main.rs` starts logging and tracing with [`init`], the roles (`role.rs`) register the
//! metrics, and `isthmus_admin::handlers` serves them. Telemetry never affects the behaviour of the process.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod api_server;
pub mod catalogue;
mod compact;
pub mod crashes;
pub mod dashboard;
pub mod exported_spans;
mod filter;
pub mod link_records;
mod link_series;
mod link_values;
mod log;
pub mod metrics;
pub mod peer_listener;
mod pools;
mod redundancy;
mod report_gauges;
mod samples;
pub mod service_gauges;
pub mod store;
pub mod trace;

pub use link_values::ConflictKind;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::FilterExt;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Starts logging to standard error: text on a terminal, JSON elsewhere, filtered by `ISTHMUS_LOG`. Also starts the
/// export of traces if the environment asks for it. Must be called inside the runtime, which sends the traces.
///
/// # Errors
/// An environment variable with an invalid value. Nothing was started.
pub fn init() -> Result<(), trace::Error> {
    let is_traced = trace::start()?;
    let filter = filter::parse(std::env::var("ISTHMUS_LOG").ok().as_deref());
    let ceiling = filter::ceiling(filter.max_level_hint().unwrap_or(LevelFilter::TRACE));
    let directives = filter.to_string();
    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
    // Tests call this more than once. The first subscriber stays, so errors are ignored.
    if is_traced {
        // Spans go to the exporter and not into the log.
        let off = format!("{}=off", trace::span::TARGET).parse().expect("a target and a level");
        let log = log::to(std::io::stderr, is_terminal);
        let spans = tracing_subscriber::registry().with(trace::layer());
        spans.with(log.with_filter(filter.add_directive(off).and(ceiling))).try_init().ok();
        trace::warn_of_ignored_variables();
    } else {
        let log = log::to(std::io::stderr, is_terminal);
        tracing_subscriber::registry().with(log).with(ceiling).with(filter).try_init().ok();
    }
    filter::warn_about_limited(&directives);
    Ok(())
}
