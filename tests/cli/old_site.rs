//! A site that runs a release before 0.4.0, or whose release is unknown, is not asked for a change that it could misunderstand.
use crate::harness::{async_command, ended};
use axum::http::{StatusCode, Uri};
use axum::routing::{get, post};
use isthmus_admin::api::{PERMISSIONS, PREFIX};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

#[tokio::test]
async fn a_site_before_the_oldest_release_is_refused_before_the_first_change() {
    let answer = |status, body: &str| Some((status, body.to_owned()));
    let report = |release: &str| answer(StatusCode::OK, &json!({"release": release, "peers": {}}).to_string());
    for (software, code, refusal) in [
        (None, 64, "it runs a release before 0.4.0, which is no longer supported; upgrade it to 0.4.0 first"),
        (
            report("0.3.0+a5ebdd65"),
            64,
            "it runs release 0.3.0, which is no longer supported; upgrade it to 0.4.0 first",
        ),
        (answer(StatusCode::OK, "{}"), 2, "cannot tell which release the site at"),
        (answer(StatusCode::SERVICE_UNAVAILABLE, "no replicator is active"), 2, "no replicator is active"),
        (report("0.4.0+f4218507"), 64, "no such bucket"),
    ] {
        let was_asked = Arc::new(AtomicBool::new(false));
        let seen = was_asked.clone();
        let free = move || {
            seen.store(true, SeqCst);
            async { (StatusCode::NOT_FOUND, "no such bucket") }
        };
        let mut routes = axum::Router::new().route("/buckets/free", post(free));
        if let Some(software) = software {
            routes = routes.route("/software", get(software));
        }
        let dir = tempfile::tempdir().expect("make a directory");
        let socket = dir.path().join("admin.sock");
        let listener = tokio::net::UnixListener::bind(&socket).expect("bind the socket");
        tokio::spawn(async { axum::serve(listener, routes).await });

        let mut command = async_command();
        command.args(["bucket", "free", "photos", "--written-after", "1h", "--yes", "--site"]).arg(&socket);
        let said = ended(&command.output().await.expect("run the command"), code);
        assert!(said.contains(refusal), "{said}");
        assert_eq!(was_asked.load(SeqCst), refusal == "no such bucket", "{said}");
    }
}

#[tokio::test]
async fn an_erasure_names_its_time_to_a_site_whose_release_the_caller_may_not_ask_for() {
    // Such a site does not tell its time, and its admin API refuses the parameters that it does not know.
    let requests = Arc::new(Mutex::new(Vec::<String>::new()));
    let seen = requests.clone();
    let answer = move |uri: Uri| {
        let target = uri.to_string();
        let (status, body) = if target.contains("/erasures") {
            (StatusCode::NOT_FOUND, json!({"code": "NoSuchRoute", "message": "no such route"}))
        } else if target.contains("through_millis") {
            (StatusCode::BAD_REQUEST, json!({"code": "InvalidRequest", "message": "unknown parameter through_millis"}))
        } else {
            (StatusCode::OK, json!({"site": "fra", "versions": 1}))
        };
        seen.lock().expect("lock the requests").push(target);
        async move { (status, axum::Json(body)) }
    };
    let permissions = json!({"user": "ann", "actions": []});
    let routes = axum::Router::new().route(PERMISSIONS, get(axum::Json(permissions))).fallback(answer);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let url = format!("http://{}", listener.local_addr().expect("read the address"));
    tokio::spawn(async { axum::serve(listener, routes).await });

    let mut command = async_command();
    command.envs([("ISTHMUS_ACCESS_KEY", "ann"), ("ISTHMUS_SECRET_KEY", "the-secret-of-ann")]);
    command.args(["object", "erase", "photos/cat.jpg", "--yes", "--site"]).arg(&url);
    let said = ended(&command.output().await.expect("run the command"), 1);
    assert!(said.contains("UNKNOWN  fra: it may still have the data: unknown parameter through_millis"), "{said}");
    assert!(said.contains("cannot continue an erasure by itself"), "{said}");

    // A request for the release would be denied, and appear in the audit log.
    for target in requests.lock().expect("lock the requests").iter() {
        let routes = [format!("{PREFIX}/objects/erase?"), format!("{PREFIX}/erasures?")];
        assert!(routes.iter().any(|route| target.starts_with(route)), "{target}");
        assert!(target.contains("dry_run=true") || target.contains("through_millis=0"), "{target}");
    }
}
