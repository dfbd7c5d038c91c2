//! Serves the admin port and the admin socket, with a connection limit and timeouts.
use super::listener::Listener;
use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use isthmus_admin::api::socket::SocketUser;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use storage_core::listen::{
    AbandonedRequest, Accepted, Acceptor, Activity, OpenFileLimit, ReadError, SlotLimits, TimeoutStream, http1_server,
    read_limited,
};
use storage_s3::admin::IMPORT_BYTES_MAX;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The maximum number of admin connections. Probes, scrapers and commands need only a few.
const CONNECTIONS_MAX: usize = 128;
/// How long a connection must have stalled before a new one may replace it. It is short, because a liveness probe has to get
/// through a listen queue full of stalled connections.
const STALL: Duration = Duration::from_millis(100);
/// How long a request body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest request body on the admin port. The port is open to the network, and none of its routes takes a large body.
const PORT_BODY_BYTES_MAX: usize = 16 << 10;

/// Serves the admin port until `stop`.
pub(super) async fn serve_port(listener: Listener, routes: Router, stop: &CancellationToken) {
    serve("admin", listener, routes, PORT_BODY_BYTES_MAX, stop).await;
}

/// Serves the admin socket until `stop`.
pub(super) async fn serve_socket(listener: Listener, routes: Router, stop: &CancellationToken) {
    serve("admin socket", listener, routes, IMPORT_BYTES_MAX, stop).await;
}

async fn serve(name: &'static str, socket: Listener, routes: Router, body_bytes_max: usize, stop: &CancellationToken) {
    let connections_max = OpenFileLimit::of_process().for_control(CONNECTIONS_MAX);
    let limits = SlotLimits { connections_max, per_address_max: usize::MAX, stall: STALL, waits_when_full: true };
    let mut acceptor = Acceptor::new(name, socket, limits);
    while let Some(Accepted { stream, slot, .. }) = acceptor.accept(stop).await {
        let Some(slot) = slot else { continue };
        let (routes, activity) = (routes.clone(), slot.activity());
        let user = SocketUser(stream.uid);
        let stream = TokioIo::new(TimeoutStream::new(stream, activity.clone()));
        let abandoned = Arc::new(AbandonedRequest::default());
        let keeper = abandoned.clone();
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(user);
            let is_write = !request.method().is_safe();
            keeper.watch(is_write, Box::pin(answer(routes.clone(), activity.clone(), request, body_bytes_max)))
        });
        let connection = http1_server().serve_connection(stream, service);
        let connection = async move {
            let ended = connection.await;
            abandoned.finish().await;
            ended
        };
        acceptor.spawn(async move {
            if let Some(Err(error)) = slot.run(connection).await {
                tracing::debug!(listener = name, %error, "Admin connection failed.");
            }
        });
    }
}

async fn answer(
    routes: Router,
    activity: Arc<Activity>,
    request: Request<Incoming>,
    body_bytes_max: usize,
) -> Result<Response, Infallible> {
    let (head, body) = request.into_parts();
    activity.begin_request();
    activity.begin_wait();
    let body = read_body(body, body_bytes_max).await;
    activity.clear_stall();
    let response = match body {
        Ok(body) => {
            let handling = TowerToHyperService::new(routes).call(Request::from_parts(head, body));
            handling.await?
        }
        Err(status) => (status, [(header::CONNECTION, "close")]).into_response(),
    };
    // Admin responses are not streamed, so from here on the connection only waits for its client.
    activity.begin_response();
    activity.end_response();
    Ok(response)
}

async fn read_body(body: Incoming, bytes_max: usize) -> Result<Body, StatusCode> {
    match timeout(BODY_TIMEOUT, read_limited(body.into_data_stream(), bytes_max)).await {
        Ok(Ok(bytes)) => Ok(Body::from(bytes)),
        Ok(Err(ReadError::TooLarge)) => Err(StatusCode::PAYLOAD_TOO_LARGE),
        Ok(Err(ReadError::Failed(_))) => Err(StatusCode::BAD_REQUEST),
        Err(_) => Err(StatusCode::REQUEST_TIMEOUT),
    }
}
