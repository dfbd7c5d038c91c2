//! A site that runs a release before 0.4.0 is not asked to change anything.
use crate::harness::{async_command, ended};
use axum::http::StatusCode;
use axum::routing::{get, post};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

#[tokio::test]
async fn a_site_before_the_oldest_release_is_refused_before_the_first_change() {
    for (release, refusal) in [
        (None, "it runs a release before 0.4.0, which is no longer supported; upgrade it to 0.4.0 first"),
        (Some("0.3.0+a5ebdd65"), "it runs release 0.3.0, which is no longer supported; upgrade it to 0.4.0 first"),
        (Some("0.4.0+f4218507"), "no such bucket"),
    ] {
        let was_asked = Arc::new(AtomicBool::new(false));
        let seen = was_asked.clone();
        let free = move || {
            seen.store(true, SeqCst);
            async { (StatusCode::NOT_FOUND, "no such bucket") }
        };
        let mut routes = axum::Router::new().route("/buckets/free", post(free));
        if let Some(release) = release {
            routes = routes.route("/software", get(axum::Json(json!({"release": release, "peers": {}}))));
        }
        let dir = tempfile::tempdir().expect("make a directory");
        let socket = dir.path().join("admin.sock");
        let listener = tokio::net::UnixListener::bind(&socket).expect("bind the socket");
        tokio::spawn(async { axum::serve(listener, routes).await });

        let mut command = async_command();
        command.args(["bucket", "free", "photos", "--written-after", "1h", "--yes", "--site"]).arg(&socket);
        let said = ended(&command.output().await.expect("run the command"), 64);
        assert!(said.contains(refusal), "{said}");
        assert_eq!(was_asked.load(SeqCst), refusal == "no such bucket", "{said}");
    }
}
