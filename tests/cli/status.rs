//! The status commands tell a section that they could not read from an empty one.
use crate::harness::{async_command, text};
use axum::http::StatusCode;
use axum::routing::get;
use isthmus_report::{PeerReport, SiteReport, StoreReport};

/// Returns the output for a site that answers every request but those for its health and migrations with this status.
async fn run(others: StatusCode, command: &str) -> String {
    let dir = tempfile::tempdir().expect("make a directory");
    let socket = dir.path().join("admin.sock");
    let listener = tokio::net::UnixListener::bind(&socket).expect("bind the socket");
    let peers = vec![PeerReport { peer: "b".into(), ..Default::default() }];
    let report = SiteReport { peers, store: Some(StoreReport::default()), ..Default::default() };
    let routes = axum::Router::new()
        .route("/status", get(axum::Json(report)))
        .route("/migrations", get(r#"[{"buckets": [{"bucket": "logs"}]}]"#))
        .route("/migrations/coverage", get("[]"))
        .fallback(move || async move { (others, "no answer") });
    tokio::spawn(async { axum::serve(listener, routes).await });
    text(&async_command().args(command.split(' ')).arg("--site").arg(&socket).output().await.expect("run the command"))
}

#[tokio::test]
async fn a_section_that_cannot_be_read_is_named() {
    let failing = run(StatusCode::SERVICE_UNAVAILABLE, "status").await;
    let absent = run(StatusCode::NOT_FOUND, "status").await;
    for section in ["site replication", "disks and zones", "external requests", "teams"] {
        assert!(failing.contains(&format!("UNCHECKED  {section}: no answer")), "{failing}");
        assert!(absent.contains(&format!("UNCHECKED  {section}: no answer")), "{absent}");
    }
    let json = run(StatusCode::SERVICE_UNAVAILABLE, "status -o json").await;
    assert!(json.contains("\"site replication: no answer"), "{json}");
}

#[tokio::test]
async fn other_commands_name_the_details_that_they_cannot_read() {
    for (command, section) in [
        ("storage status", "disks and zones"),
        ("migrate status", "external requests"),
        ("peer explain b", "network and backlog"),
    ] {
        let failing = run(StatusCode::SERVICE_UNAVAILABLE, command).await;
        assert!(failing.contains(&format!("UNCHECKED  {section}: no answer")), "{failing}");
    }
    let json = run(StatusCode::SERVICE_UNAVAILABLE, "peer explain b -o json").await;
    assert!(json.contains("\"network and backlog: no answer"), "{json}");
    let json = run(StatusCode::SERVICE_UNAVAILABLE, "migrate status -o json").await;
    assert!(json.contains("\"external requests: no answer"), "{json}");
}
