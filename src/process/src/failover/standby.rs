//! The listeners of a replicator that stands by. Peers and commands go to the active one, so that either can be addressed.
use crate::admin_listener::{serve_port, serve_socket};
use crate::listener::{Client, Listeners};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::routing::get;
use axum::{Json, Router};
use isthmus_admin::api::{self as admin_api, ApiError};
use isthmus_backend::bundled::network::NetworkStore;
use isthmus_backend::{ObjectOperations, Store};
use isthmus_report::StoreReport;
use isthmus_telemetry::metrics::CONTENT_TYPE;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

type Refusal = (StatusCode, String);

fn unavailable(why: impl ToString) -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, why.to_string())
}

/// Whether some replicator takes the store's commands.
pub(super) async fn is_served(store: &NetworkStore) -> bool {
    store.send_command("GET", "/livez", "").await.is_ok()
}

/// Serves until `stop` is cancelled. `active` has the peer listener of the active replicator.
pub(super) async fn serve(
    listeners: Listeners,
    store: Arc<NetworkStore>,
    active: watch::Receiver<Option<SocketAddr>>,
    failure: watch::Receiver<Option<String>>,
    stop: &CancellationToken,
) {
    let probes = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(move |store| readyz(store, failure.borrow().clone())))
        .route("/metrics", get(metrics))
        .fallback(|| async { unavailable("this replicator stands by; ask the active one, or run `isthmus status`\n") });
    let commands =
        Router::new().route("/store", get(store_report)).fallback(command).layer(DefaultBodyLimit::disable());
    let commands = admin_api::socket::audited(commands.with_state(store.clone()), store.clone());
    tokio::select! {
        () = listeners.peers.pass_on("peer", |client| relay(client, active.clone())) => {}
        () = serve_port(listeners.admin, probes.with_state(store), stop) => {}
        () = serve_socket(listeners.socket, commands, stop) => {}
    }
}

async fn relay(client: Client, mut active: watch::Receiver<Option<SocketAddr>>) {
    let Some(address) = *active.borrow_and_update() else { return };
    let relay = async {
        if let Ok(tcp) = TcpStream::connect(address).await {
            _ = tcp.set_nodelay(true);
            client.relay(tcp).await;
        }
    };
    tokio::select! {
        () = relay => {}
        _ = active.changed() => {}
    }
}

/// Answers a standby's readiness probe. A standby must be ready, or a rollout would never reach the active replicator. It is not
/// ready before the store answers.
async fn readyz(State(store): State<Arc<NetworkStore>>, failure: Option<String>) -> Result<&'static str, Refusal> {
    store.trouble().or(failure).map_or(Ok(()), |why| Err(unavailable(why)))?;
    store.locations().await.map_err(unavailable)?;
    Ok("standing by\n")
}

/// Answers a standby's scrape with no metrics, because the active replicator has them. Without an active one, the scrape fails,
/// which raises the alert for a missing replicator.
async fn metrics(State(store): State<Arc<NetworkStore>>) -> Result<impl axum::response::IntoResponse, Refusal> {
    let empty = ([(header::CONTENT_TYPE, CONTENT_TYPE)], "# EOF\n");
    is_served(&store).await.then_some(empty).ok_or_else(|| unavailable("no replicator is active\n"))
}

async fn store_report(State(store): State<Arc<NetworkStore>>) -> Result<Json<Option<StoreReport>>, Refusal> {
    Ok(Json(store.health().await.map_err(unavailable)?.map(StoreReport::from)))
}

async fn command(
    State(store): State<Arc<NetworkStore>>,
    method: Method,
    uri: Uri,
    body: String,
) -> Result<String, Refusal> {
    let (status, body) = store.send_command(method.as_str(), &uri.to_string(), &body).await.map_err(unavailable)?;
    match StatusCode::from_u16(status).map_err(unavailable)? {
        StatusCode::OK => Ok(body),
        status => Err((status, serde_json::from_str::<ApiError>(&body).map_or(body, |error| error.message))),
    }
}
