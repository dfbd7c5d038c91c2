//! Maintains the connection to a store in another process: reconnects indefinitely, verifies the store's identity with
//! a Hello request, and replaces the connection before it reaches its maximum age.
use super::exchange;
use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls_pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage_api::framing::framed;
use storage_api::message::{ApiAnswer, ApiCall, ApiRequest, PROTOCOL_VERSION, UNKNOWN_OPERATION};
use storage_api::operations::is_unknown_operation;
use storage_api::serve::{FRAME_BYTES, KEEP_ALIVE, SILENCE_MAX, STREAM_WINDOW_BYTES};
use storage_core::identity::{self, Identity};
use storage_core::listen::HANDSHAKE_MAX;
use storage_core::release::OldRelease;
use storage_model::wire::Fields;
use storage_object::{Error, early, recovery_window};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The first pause between two attempts to connect.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause: a store that comes back is found within two seconds.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Age at which a connection is replaced: before the store closes it after an hour, so that no request has to wait.
const RENEW: Duration = Duration::from_mins(50);
/// Limit on answer bytes that arrived and were not yet read, for the whole connection. It is so large that it never
/// applies: a body that is read slowly, for a slow peer, must not hold up other answers. Memory is bounded by the
/// links' windows and by each stream's own window.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
/// The most bytes of one request that are buffered for sending.
const SEND_BYTES: usize = 512 << 10;

/// The body of a request.
pub type AskBody = UnsyncBoxBody<Bytes, io::Error>;
/// Sends requests on a connection; cheap to clone.
pub type Sender = http2::SendRequest<AskBody>;

/// The store to connect to, and how it must identify itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The store's address as `host:port`.
    pub endpoint: String,
    /// The host name that the store's certificate must contain.
    pub server_name: String,
    /// The identity that must be the only URI in the store's certificate.
    pub identity: String,
    /// The site ID that the store must report, which is that of this replicator's site.
    pub origin: String,
}

/// The state of the connection to a store in another process.
#[derive(Clone)]
pub enum Line {
    /// The store is not connected, for the given reason.
    Down(String),
    Up {
        /// A counter that increases with each new connection.
        number: u64,
        sender: Sender,
    },
}

/// Maintains the connection until `stop`. Cancel-safe. Connections run on `tasks`, and a replaced one stays open until
/// its requests finish.
pub async fn keep(
    target: Target,
    identity: Arc<Identity>,
    connection: watch::Sender<Line>,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    maintain(target, identity, connection, watch::Sender::default(), tasks, stop).await;
}

/// Why an attempt to connect to the store failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    /// The TLS handshake or the check of the store's certificate failed.
    #[error("{0}")]
    Tls(String),
    #[error("{0}")]
    Other(String),
}

impl DialError {
    fn other(error: impl ToString) -> Self {
        DialError::Other(error.to_string())
    }
}

/// The past failures of the connection.
#[derive(Clone, Copy, Default)]
pub(super) struct Failures {
    /// Whether the last attempt to connect failed in TLS.
    pub in_tls: bool,
    /// How often a connection was lost or could not be made. Replacing an old connection does not count.
    pub count: u64,
    /// Whether the store that was reached last did not know the operations on segments.
    pub lacks_segments: bool,
}

/// Maintains the connection like [`keep`], and also publishes its failures.
pub(super) async fn maintain(
    target: Target,
    identity: Arc<Identity>,
    connection: watch::Sender<Line>,
    failures: watch::Sender<Failures>,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let mut pauses = backoff();
    let mut number = 0;
    let mut replaced = None;
    loop {
        let dialling = async {
            let (sender, running) = dial(replaced.take(), &target, &identity, &tasks).await?;
            let lacks_segments = lacks_segments(sender.clone()).await?;
            failures.send_modify(|failures| failures.lacks_segments = lacks_segments);
            Ok::<_, DialError>((sender, running))
        };
        let Some(dialled) = stop.run_until_cancelled(dialling).await else { break };
        failures.send_modify(|failures| failures.in_tls = matches!(dialled, Err(DialError::Tls(_))));
        let why = match dialled {
            Ok((sender, mut running)) => {
                (pauses, number) = (backoff(), number + 1);
                connection.send_replace(Line::Up { number, sender: sender.clone() });
                tracing::info!(endpoint = target.endpoint, "Connected to the store.");
                let ended = tokio::select! {
                    () = stop.cancelled() => break,
                    () = tokio::time::sleep(RENEW) => {
                        replaced = Some(sender);
                        continue;
                    }
                    ended = &mut running => ended,
                };
                let why = match ended {
                    Ok(Ok(())) => "the store closed the connection".to_owned(),
                    Ok(Err(err)) => err.to_string(),
                    Err(err) => err.to_string(),
                };
                tracing::warn!(
                    endpoint = target.endpoint,
                    reason = why,
                    "The connection to the store closed; reconnecting."
                );
                why
            }
            Err(error) => {
                let why = error.to_string();
                if !matches!(&*connection.borrow(), Line::Down(before) if *before == why) {
                    tracing::warn!(
                        endpoint = target.endpoint,
                        error = why,
                        "Cannot reach the store; replication is paused."
                    );
                }
                why
            }
        };
        connection.send_replace(Line::Down(why));
        failures.send_modify(|failures| failures.count += 1);
        let pause = pauses.next().unwrap_or(PAUSE_MAX);
        if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            break;
        }
    }
    connection.send_replace(Line::Down("this process is stopping".into()));
}

/// Connects to the store. If the new connection has `replaced` another, that one must still work, because otherwise the store may
/// have restarted or changed its primary in between.
pub(super) async fn dial(
    replaced: Option<Sender>,
    target: &Target,
    identity: &Identity,
    tasks: &TaskTracker,
) -> Result<(Sender, JoinHandle<hyper::Result<()>>), DialError> {
    let (sender, connection) = connect(target, identity).await?;
    let running = tasks.spawn(connection);
    greet(target, sender.clone()).await?;
    check_release(sender.clone()).await?;
    if let Some(replaced) = replaced {
        greet(target, replaced).await?;
    }
    Ok((sender, running))
}

/// Checks that the other end is this site's store and speaks the same protocol version.
async fn greet(target: &Target, sender: Sender) -> Result<(), DialError> {
    let hello = framed(&ApiRequest::from(ApiCall::Hello).to_bytes());
    let body = Full::new(hello).map_err(|never| match never {}).boxed_unsync();
    let asked = tokio::time::timeout(HANDSHAKE_MAX, exchange(sender, ApiCall::Hello.operation(), body));
    let answered = asked.await.map_err(|_| DialError::other("the store did not respond to the Hello request"))?;
    let answered = answered.map_err(|broken| DialError::Other(broken.0))?;
    match answered.map_err(DialError::other)?.0 {
        ApiAnswer::Hello { protocol, .. } if protocol != PROTOCOL_VERSION => Err(DialError::Other(format!(
            "the store uses protocol version {protocol}, but this process uses {PROTOCOL_VERSION}; run the same \
             isthmus version for both"
        ))),
        ApiAnswer::Hello { origin, .. } if origin.as_str() != target.origin => Err(DialError::Other(format!(
            "the store belongs to site {origin}, but this replicator serves {}; fix origin in the store's \
             configuration or apiEndpoint in the Site resource",
            target.origin
        ))),
        ApiAnswer::Hello { .. } => Ok(()),
        _ => Err(DialError::other("unexpected response to the Hello request")),
    }
}

/// Checks that the store runs 0.4.0 or later.
///
/// The Hello reply is the same in every release. So this sends the name of a request that came with 0.4.0, without its fields.
/// Every store refuses that before it does any work, but only an older one says that it does not know the name.
async fn check_release(sender: Sender) -> Result<(), DialError> {
    // A node without a primary answers that it is unavailable. It closes the connection once it has one.
    match probe(sender, recovery_window::OPERATION, br#"{"removal":null}"#).await? {
        Some(Error::Invalid(why)) if why.contains("unknown variant") || why.contains(UNKNOWN_OPERATION) => {
            Err(DialError::Other(format!("the replicator refuses the store: {}", OldRelease::UNNAMED)))
        }
        _ => Ok(()),
    }
}

/// Whether the store lacks the operations on segments, as 0.4.0 does. The request is an empty set of tagged fields, which such a
/// store decodes before it looks at the name.
async fn lacks_segments(sender: Sender) -> Result<bool, DialError> {
    let request = Fields::default().to_bytes();
    Ok(probe(sender, early::HELD_OPERATION, &request).await?.as_ref().is_some_and(is_unknown_operation))
}

/// Sends a request that no store executes, and returns the store's refusal.
async fn probe(sender: Sender, operation: &str, request: &[u8]) -> Result<Option<Error>, DialError> {
    let body = Full::new(framed(request)).map_err(|never| match never {}).boxed_unsync();
    let asked = tokio::time::timeout(HANDSHAKE_MAX, exchange(sender, operation, body));
    let answered = asked.await.map_err(|_| DialError::other("the store did not respond after the Hello request"))?;
    Ok(answered.map_err(|broken| DialError::Other(broken.0))?.err())
}

type Connection = http2::Connection<TokioIo<tokio_rustls::client::TlsStream<TcpStream>>, AskBody, TokioExecutor>;

/// Opens a TCP connection and completes the TLS and HTTP/2 handshakes, all within [`HANDSHAKE_MAX`].
async fn connect(target: &Target, identity: &Identity) -> Result<(Sender, Connection), DialError> {
    const TIMED_OUT: &str = "the handshake timed out";
    let deadline = Instant::now() + HANDSHAKE_MAX;
    let name = ServerName::try_from(target.server_name.clone()).map_err(DialError::other)?;
    let tcp = timeout_at(deadline, TcpStream::connect(&target.endpoint)).await;
    let tcp = tcp.map_err(|_| DialError::other(TIMED_OUT))?.map_err(DialError::other)?;
    tcp.set_nodelay(true).map_err(DialError::other)?;
    let connection = timeout_at(deadline, TlsConnector::from(identity.configs().client).connect(name, tcp)).await;
    let connection = connection
        .map_err(|_| DialError::Tls(TIMED_OUT.into()))?
        .map_err(|err| DialError::Tls(format!("TLS: {err}")))?;
    let named = identity::subject_of(connection.get_ref().1.peer_certificates())
        .map_err(|err| DialError::Tls(err.to_string()))?;
    if named.uri != target.identity {
        let message = format!("the store's certificate was issued for {}, expected {}", named.uri, target.identity);
        return Err(DialError::Tls(message));
    }
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .max_send_buf_size(SEND_BYTES)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(SILENCE_MAX)
        .keep_alive_while_idle(true);
    let started = timeout_at(deadline, builder.handshake(TokioIo::new(connection))).await;
    started.map_err(|_| DialError::Tls(TIMED_OUT.into()))?.map_err(DialError::other)
}

fn backoff() -> backon::ExponentialBackoff {
    let range = ExponentialBuilder::default().with_min_delay(PAUSE_MIN).with_max_delay(PAUSE_MAX);
    range.with_jitter().without_max_times().build()
}
