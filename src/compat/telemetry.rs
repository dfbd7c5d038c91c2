//! The supported items of `isthmus_telemetry`.
pub use isthmus_telemetry::init;
pub mod api_server {
    pub use isthmus_telemetry::api_server::ApiServerMetrics;
}
pub mod catalogue {
    pub use isthmus_telemetry::catalogue::{Described, Kind, Metric, SECTIONS, Section, all, page};
}
pub mod exported_spans {
    pub use isthmus_telemetry::exported_spans::SpanMetrics;
}
pub mod metrics {
    pub use isthmus_telemetry::metrics::{
        CONDITIONAL_CONFLICT, CONFLICTS, CONTENT_TYPE, ConflictLabels, FailedLabels, LimitLabels, Metrics,
        OutcomeLabels, ParkedLabels, PeerLabels, RefusedLabels, ResultLabels, TraceLabels, TransferLabels, registry,
        text,
    };
}
pub mod peer_listener {
    pub use isthmus_telemetry::peer_listener::PeerListenerMetrics;
}
pub mod report_gauges {
    pub use isthmus_telemetry::report_gauges::{FEED_STATES, LINK_STATES, build};
}
pub mod store {
    pub use isthmus_telemetry::store::StoreMetrics;
}
pub mod trace {
    pub use isthmus_telemetry::trace::{Error, SpanCounts, Traces, at_site, counts, flush};
    pub mod span {
        pub use isthmus_telemetry::trace::span::{TARGET, Transfer, Work, apply, push, wait};
    }
}
