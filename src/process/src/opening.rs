//! Answers probes while the drives take long to open, so that an orchestrator waits instead of killing the process.
use super::admin_listener::serve_port;
use super::listener::Listener;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use std::net::SocketAddr;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long the drives may take to open before probes are answered. A faster start binds no port before it has succeeded.
const SLOW_START: Duration = Duration::from_secs(5);

/// Waits for `open`. Meanwhile `/livez` succeeds at `admin`, and every other path returns the progress with status 503.
pub(super) async fn with_probes<T>(admin: SocketAddr, open: impl Future<Output = T>) -> T {
    let probes = async {
        tokio::time::sleep(SLOW_START).await;
        let routes = Router::new().route("/livez", get(|| async { "ok\n" })).fallback(|| async {
            let drives: String = storage_drive::progress::opening().into_values().map(|line| line + "\n").collect();
            (StatusCode::SERVICE_UNAVAILABLE, format!("opening the drives\n{drives}"))
        });
        // The role reports a port that is in use when it binds its own listener.
        if let Ok(listener) = storage_core::listen::bind("admin", admin).await {
            serve_port(Listener::Port(listener.into()), routes, &CancellationToken::new()).await;
        }
    };
    tokio::select! {
        opened = open => opened,
        never = async { probes.await; std::future::pending::<T>().await } => never,
    }
}
