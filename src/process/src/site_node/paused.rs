//! Answers commands and probes while no replicator runs: with the cause, and with what the store itself knows.
use super::host::Host;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use isthmus_report::StoreReport;
use isthmus_report::health::why_paused;
use std::sync::Arc;

/// Returns the routes of the admin port, which is open to the network.
pub fn probes() -> Router {
    let paused = (StatusCode::SERVICE_UNAVAILABLE, "replication is paused; run `isthmus status`\n");
    Router::new().route("/livez", get(|| async { "ok\n" })).fallback(move || async move { paused })
}

/// Returns the routes of the admin socket.
pub fn commands(host: Arc<Host>) -> Router {
    let store = |State(host): State<Arc<Host>>| async move {
        let described = host.handle.describe_store().await;
        described.map(|(health, _)| Json(StoreReport::from(health))).ok_or_else(|| refusal(&host))
    };
    let locations = |State(host): State<Arc<Host>>| async move {
        host.handle.describe_store().await.map(|(_, locations)| Json(locations)).ok_or_else(|| refusal(&host))
    };
    let other = |State(host): State<Arc<Host>>| async move { refusal(&host) };
    Router::new().route("/store", get(store)).route("/locations", get(locations)).fallback(other).with_state(host)
}

fn refusal(host: &Host) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, why_paused(&host.handle.report()))
}
