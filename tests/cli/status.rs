//! `isthmus status` tells a section that it could not read from an empty one.
use crate::process::{async_command, text};
use axum::http::StatusCode;
use axum::routing::get;
use isthmus::report::SiteReport;

/// Returns the output for a site that answers every request but the one for its health with this status.
async fn status(others: StatusCode, format: &str) -> String {
    let dir = tempfile::tempdir().expect("make a directory");
    let socket = dir.path().join("admin.sock");
    let listener = tokio::net::UnixListener::bind(&socket).expect("bind the socket");
    let routes = axum::Router::new().route("/status", get(|| async { axum::Json(SiteReport::default()) }));
    let routes = routes.fallback(move || async move { (others, "no answer") });
    tokio::spawn(async { axum::serve(listener, routes).await });
    text(&async_command().args(["status", "-o", format, "--socket"]).arg(&socket).output().await.expect("run status"))
}

#[tokio::test]
async fn a_section_that_cannot_be_read_is_named_unless_the_release_lacks_it() {
    let failing = status(StatusCode::SERVICE_UNAVAILABLE, "table").await;
    let older = status(StatusCode::NOT_FOUND, "table").await;
    for section in ["site replication", "disks and zones", "external requests", "teams"] {
        assert!(failing.contains(&format!("UNCHECKED  {section}: no answer")), "{failing}");
        assert!(!older.contains(section), "{older}");
    }
    let json = status(StatusCode::SERVICE_UNAVAILABLE, "json").await;
    assert!(json.contains("\"site replication: no answer"), "{json}");
}
