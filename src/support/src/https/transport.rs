//! An HTTP client that connects directly or through the proxy that `proxy` chooses.
//!
//! HTTPS is tunnelled with `CONNECT`, so TLS ends at the server. Plain HTTP is sent to the proxy with an absolute URL,
//! because proxies commonly allow `CONNECT` only to port 443.
use super::proxy::{PROXIES, Proxy, is_https};
use super::{CONNECT_MAX, IDLE_MAX, connector, tcp, tls};
use futures::future::BoxFuture;
use hyper::body::{Body, Incoming};
use hyper::header::PROXY_AUTHORIZATION;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tower::util::ServiceFn;
use tower::{BoxError, ServiceExt};

/// The largest buffer of a connection. An import opens hundreds, and the allocator does not reuse buffers from 128 KiB up.
const BUFFER_BYTES_MAX: usize = 96 << 10;

type Socket = MaybeHttpsStream<TokioIo<TcpStream>>;
type Route = fn(Uri) -> BoxFuture<'static, Result<Stream, BoxError>>;

/// A pool of connections for requests with bodies of type `B`. Clones share the pool.
pub struct Transport<B>(Client<HttpsConnector<ServiceFn<Route>>, B>);

impl<B> fmt::Debug for Transport<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl<B> Clone for Transport<B> {
    fn clone(&self) -> Self {
        Transport(self.0.clone())
    }
}

impl<B: Body<Data: Send, Error: Into<BoxError>> + Send + Unpin + 'static> Transport<B> {
    /// A client that trusts the CAs in `ca` (PEM), or the system's if it is `None`.
    ///
    /// # Errors
    /// The CA bundle is invalid.
    pub fn new(ca: Option<&[u8]>) -> anyhow::Result<Self> {
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls(ca)?).https_or_http().enable_http1();
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).http1_max_buf_size(BUFFER_BYTES_MAX);
        Ok(Transport(builder.build(connector.wrap_connector(tower::service_fn(route as Route)))))
    }

    /// Sends a request and returns once the response headers have arrived.
    ///
    /// # Errors
    /// The connection failed, or the proxy refused the request.
    pub async fn send(&self, mut request: Request<B>) -> Result<Response<Incoming>, BoxError> {
        // A request in a tunnel goes to the server, which must not see the proxy's password.
        let forwarder = PROXIES.of(request.uri()).filter(|_| !is_https(request.uri()));
        if let Some(authorization) = forwarder.and_then(|proxy| proxy.authorization.clone()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
        }
        let response = self.0.request(request).await?;
        match forwarder {
            Some(proxy) if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                Err(format!("the proxy {proxy} requires a valid user and password").into())
            }
            _ => Ok(response),
        }
    }
}

/// Opens the connection below the server's TLS.
fn route(server: Uri) -> BoxFuture<'static, Result<Stream, BoxError>> {
    Box::pin(async move {
        let Some(proxy) = PROXIES.of(&server) else {
            return Ok(Stream { socket: tcp().oneshot(server).await?.into(), is_forwarded: false });
        };
        let host = server.host().unwrap_or_default();
        log_first_use(proxy, host);
        let socket = tokio::time::timeout(2 * CONNECT_MAX, connect_through(proxy, &server)).await;
        // One flat message, because some callers show only the innermost cause.
        let socket = socket.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
            let error = anyhow::Error::from_boxed(error);
            format!("cannot reach {host} through the proxy {proxy}: {error:#}; to connect directly, add the host to NO_PROXY")
        })?;
        Ok(Stream { socket, is_forwarded: !is_https(&server) })
    })
}

async fn connect_through(proxy: &Proxy, server: &Uri) -> Result<Socket, BoxError> {
    let dial = tower::service_fn(dial);
    if !is_https(server) {
        return dial.oneshot(proxy.uri.clone()).await;
    }
    let mut tunnel = Tunnel::new(proxy.uri.clone(), dial);
    if let Some(authorization) = &proxy.authorization {
        tunnel = tunnel.with_auth(authorization.clone());
    }
    Ok(tunnel.oneshot(server.clone()).await?)
}

/// Connects to a proxy. The certificate of an `https://` proxy is checked against the system's CAs.
fn dial(proxy: Uri) -> BoxFuture<'static, Result<Socket, BoxError>> {
    Box::pin(async move {
        if is_https(&proxy) {
            let connector = connector(None)?;
            connector.oneshot(proxy).await
        } else {
            Ok(tcp().oneshot(proxy).await?.into())
        }
    })
}

/// Logs once per host that it is proxied. The hosts come from the configuration, so the set stays small.
fn log_first_use(proxy: &Proxy, host: &str) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if LOGGED.lock().insert(host.to_owned()) {
        tracing::info!(host, %proxy, "Connecting through a proxy. To connect directly, add the host to NO_PROXY.");
    }
}

/// A connection that tells hyper whether its requests need absolute URLs.
struct Stream {
    socket: Socket,
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.socket.connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buf)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
