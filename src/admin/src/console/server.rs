//! The console's listener, with a connection limit, timeouts and optional TLS.
use super::{Console, routes};
use axum::body::Body;
use axum::response::Response;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::service_fn;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use storage_core::listen::{
    AbandonedRequest, Accepted, Acceptor, Activity, HANDSHAKE_MAX, OpenFileLimit, SlotLimits, Stream, TimeoutStream,
    http1_server,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// The maximum number of connections. A browser opens up to six. At the limit, a new connection replaces an idle one.
const CONNECTIONS_MAX: usize = 256;
/// How long a connection must have been idle before it may be replaced.
const STALL: Duration = Duration::from_secs(1);
/// The limit of hyper's buffers for a connection. It holds the largest request head.
const BUFFER_BYTES: usize = 64 << 10;

pub async fn serve(console: Arc<Console>, listener: TcpListener) {
    let connections_max = OpenFileLimit::of_process().for_control(CONNECTIONS_MAX);
    let limits = SlotLimits { connections_max, per_address_max: usize::MAX, stall: STALL, waits_when_full: true };
    let mut acceptor = Acceptor::new("console", listener, limits);
    while let Some(Accepted { stream, client, slot }) = acceptor.accept(&CancellationToken::new()).await {
        let Some(slot) = slot else { continue };
        let connection = Box::pin(serve_connection(console.clone(), stream, client, slot.activity()));
        acceptor.spawn(async move {
            if let Some(Err(error)) = slot.run(connection).await {
                tracing::debug!(%client, %error, "Console connection failed.");
            }
        });
    }
}

async fn serve_connection(
    console: Arc<Console>,
    tcp: TcpStream,
    client: SocketAddr,
    activity: Arc<Activity>,
) -> anyhow::Result<()> {
    let stream: Box<dyn Stream> = match &console.certificate {
        Some(certificate) => {
            let handshake = TlsAcceptor::from(certificate.config()).accept(tcp);
            Box::new(tokio::time::timeout(HANDSHAKE_MAX, handshake).await??)
        }
        None => Box::new(tcp),
    };
    let stream = TokioIo::new(TimeoutStream::new(stream, activity.clone()));
    let abandoned = Arc::new(AbandonedRequest::default());
    let keeper = abandoned.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        // A form can take several requests to the store, such as creating a bucket and enabling its versioning.
        let is_form = request.method() == Method::POST;
        keeper.watch(is_form, Box::pin(answer(console.clone(), request, client, activity.clone())))
    });
    let ended = http1_server().max_buf_size(BUFFER_BYTES).serve_connection(stream, service).await;
    abandoned.finish().await;
    Ok(ended?)
}

async fn answer(
    console: Arc<Console>,
    request: Request<Incoming>,
    client: SocketAddr,
    activity: Arc<Activity>,
) -> Result<Response<ReportingBody>, Infallible> {
    activity.begin_request();
    let response = Box::pin(routes::answer(&console, request.map(Body::new), client, &activity)).await;
    activity.begin_response();
    Ok(response.map(|body| ReportingBody(body, activity)))
}

/// A response body that reports when hyper has taken all of it.
struct ReportingBody(Body, Arc<Activity>);

impl hyper::body::Body for ReportingBody {
    type Data = bytes::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.0).poll_frame(context)
    }
    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for ReportingBody {
    fn drop(&mut self) {
        self.1.end_response();
    }
}
