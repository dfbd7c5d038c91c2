//! Opens a connection to a peer: connects, authenticates both ends and exchanges Hello frames.
use super::abilities::Abilities;
use super::meter::Meter;
use super::{Connection, Error, Target};
use crate::connection::{self, HANDSHAKE_MAX, read_first_frame, write_first_frame};
use crate::frame::{Hello, Message, PROTOCOL_VERSION, PoolRole, Windows, release_among};
use crate::socket::Socket;
use async_trait::async_trait;
use futures::future::BoxFuture;
use isthmus_report::cause::PeerCause;
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::time::Duration;
use storage_core::identity::{self, Identity};
use storage_core::release::{self, OldRelease};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::task::TaskTracker;

/// A stream of any transport.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// Opens another stream to the same peer.
pub(super) type Opener = Box<dyn Fn() -> BoxFuture<'static, std::io::Result<Box<dyn Stream>>> + Send + Sync>;

/// A failed attempt to connect to a peer, with its cause.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct DialError {
    pub cause: PeerCause,
    pub error: Error,
}

impl DialError {
    fn unreachable(target: &Target, cause: PeerCause, reason: impl ToString) -> Self {
        DialError { cause, error: Error::Unreachable { endpoint: target.endpoint.clone(), reason: reason.to_string() } }
    }

    fn wrong_identity(target: &Target, cause: PeerCause, reason: impl ToString) -> Self {
        DialError {
            cause,
            error: Error::WrongIdentity { endpoint: target.endpoint.clone(), reason: reason.to_string() },
        }
    }

    /// Classifies an error of the TLS handshake.
    fn of_handshake(target: &Target, error: &std::io::Error) -> Self {
        let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
            let is_hang_up = error.kind() == std::io::ErrorKind::UnexpectedEof;
            let cause = if is_hang_up { PeerCause::Tls } else { PeerCause::Unreachable };
            return DialError::unreachable(target, cause, error);
        };
        let cause = match tls {
            rustls::Error::InvalidCertRevocationList(_)
            | rustls::Error::InvalidCertificate(CertificateError::ExpiredRevocationListContext { .. }) => {
                PeerCause::RevocationList
            }
            rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => PeerCause::Identity,
            _ => PeerCause::Tls,
        };
        DialError::wrong_identity(target, cause, error)
    }
}

/// Opens connections to peers. Simulations implement it to replace TCP.
#[async_trait]
pub trait Dial: Send + Sync + 'static {
    /// Connects to a peer over this implementation's transport, authenticates both ends and exchanges Hello frames.
    ///
    /// The attempt takes at most [`HANDSHAKE_MAX`], and dropping it leaves nothing behind. The tasks of the connection run on
    /// `tasks` until it is closed or dropped.
    async fn dial(&self, target: &Target, identity: &Identity, tasks: &TaskTracker) -> Result<Connection, DialError>;
}

/// The default [`Dial`] implementation, which connects to peers over TCP.
pub struct PeerClient;

#[async_trait]
impl Dial for PeerClient {
    async fn dial(&self, target: &Target, identity: &Identity, tasks: &TaskTracker) -> Result<Connection, DialError> {
        let meter = Arc::new(Meter::default());
        let (endpoint, traffic) = (target.endpoint.clone(), meter.traffic.clone());
        let greeted = greet(Socket::connect(&endpoint, traffic.clone()), target, identity, None).await?;
        Ok(greeted.start(meter, tasks).with_more_streams(move || {
            let (endpoint, traffic) = (endpoint.clone(), traffic.clone());
            async move { Socket::connect(&endpoint, traffic).await.map(Socket::tuned) }
        }))
    }
}

impl PeerClient {
    /// Connects to a peer over the stream that `opening` returns, authenticates both ends and exchanges Hello frames.
    ///
    /// # Errors
    /// The connection failed, the server is not the expected site, or its release is too old.
    pub async fn connect_over<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        opening: impl Future<Output = std::io::Result<S>>,
        target: &Target,
        identity: &Identity,
        tasks: &TaskTracker,
    ) -> Result<Connection, DialError> {
        let greeted = greet(opening, target, identity, None).await?;
        Ok(greeted.start(Arc::default(), tasks))
    }
}

/// A connection on which both ends have exchanged Hello frames.
pub(super) struct Greeted<S> {
    pub stream: TlsStream<S>,
    pub greeting: Greeting,
}

/// What the handshakes have shown about the peer.
pub(super) struct Greeting {
    pub windows: Windows,
    pub abilities: Abilities,
    pub release: String,
    pub pool: Option<PoolRole>,
    pub endpoint: String,
    /// Whether the peer announces further endpoints.
    pub has_nodes: bool,
    /// When the peer's certificate expires, in Unix milliseconds.
    pub certificate_until: u64,
    pub round_trip: Duration,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Greeted<S> {
    fn start(self, meter: Arc<Meter>, tasks: &TaskTracker) -> Connection {
        let connection = Connection::start(tokio::io::split(self.stream), self.greeting, meter, None, tasks);
        let shared = connection.shared.clone();
        tasks.spawn(shared.stop.clone().run_until_cancelled_owned(shared.keep_sampling()));
        connection
    }
}

/// Completes the handshakes within [`HANDSHAKE_MAX`].
pub(super) async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    opening: impl Future<Output = std::io::Result<S>>,
    target: &Target,
    identity: &Identity,
    pool: Option<PoolRole>,
) -> Result<Greeted<S>, DialError> {
    let timed_out = |_| DialError::unreachable(target, PeerCause::Unreachable, "the connection attempt timed out");
    tokio::time::timeout(HANDSHAKE_MAX, open(opening, target, identity, pool)).await.map_err(timed_out)?
}

async fn open<S: AsyncRead + AsyncWrite + Unpin>(
    opening: impl Future<Output = std::io::Result<S>>,
    target: &Target,
    identity: &Identity,
    pool: Option<PoolRole>,
) -> Result<Greeted<S>, DialError> {
    let unreachable = |reason: String| DialError::unreachable(target, PeerCause::Unreachable, reason);
    let wrong_identity = |cause, reason: String| DialError::wrong_identity(target, cause, reason);
    let name = ServerName::try_from(target.server_name.clone())
        .map_err(|err| wrong_identity(PeerCause::Unreachable, err.to_string()))?;
    let stream = opening.await.map_err(|err| unreachable(err.to_string()))?;
    let connecting = TlsConnector::from(identity.configs().client).connect(name, stream);
    let mut stream = connecting.await.map_err(|err| DialError::of_handshake(target, &err))?;
    let named = identity::subject_of(stream.get_ref().1.peer_certificates())
        .map_err(|err| wrong_identity(PeerCause::Identity, err.to_string()))?;
    if !target.identities.contains(&named.uri) {
        return Err(wrong_identity(PeerCause::Identity, format!("its certificate was issued for {}", named.uri)));
    }
    let of_instance = target.instance.iter().flat_map(|instance| instance.to_features());
    let features = pool.iter().map(PoolRole::to_feature).chain(of_instance).collect();
    let request = Hello { site: target.site.clone(), features, ..hello() };
    let sent_at = Instant::now();
    write_first_frame(&mut stream, Message::Hello(request)).await.map_err(|err| unreachable(err.to_string()))?;
    let first = read_first_frame(&mut stream).await;
    let (answer, _) = first.map_err(|err| {
        // A TLS 1.3 server rejects a client's certificate after the handshake. The session keeps that error.
        let cause = stream.get_mut().1.process_new_packets().map_or(PeerCause::Tls, |_| PeerCause::Unreachable);
        DialError::unreachable(target, cause, format!("no Hello frame received: {err}"))
    })?;
    let incompatible = |reason: &str| DialError::unreachable(target, PeerCause::Protocol, reason);
    let (windows, features) = match answer.message {
        Message::Hello(hello) if hello.site != target.peer_site => {
            let message = format!("it reports site ID {}, which is not the siteID of the Peer resource", hello.site);
            return Err(wrong_identity(PeerCause::SiteId, message));
        }
        Message::Hello(Hello {
            versions: (PROTOCOL_VERSION, PROTOCOL_VERSION),
            windows: Some(windows),
            features,
            ..
        }) => (connection::check(windows).map_err(|err| unreachable(err.to_string()))?, features),
        Message::Goodbye(reason) if target.instance.as_ref().is_some_and(|it| it.note_refusal(&reason)) => {
            return Err(unreachable(reason));
        }
        // Otherwise a server answers Hello with Goodbye only if one of the two releases is too old for the other.
        Message::Goodbye(reason) => return Err(incompatible(&format!("the peer closed the connection: {reason}"))),
        _ => return Err(incompatible("the peer uses an incompatible protocol version")),
    };

    let release = release_among(&features).ok_or(OldRelease::UNNAMED);
    let release = release.and_then(|name| release::check(&name).map(|()| name)).map_err(|release| DialError {
        cause: PeerCause::OldRelease,
        error: Error::OldRelease { endpoint: target.endpoint.clone(), release },
    })?;

    if let Some(instance) = &target.instance {
        instance.note_admission();
    }

    let greeting = Greeting {
        windows,
        abilities: Abilities::of(&features),
        release,
        pool: PoolRole::among(&features),
        endpoint: target.endpoint.clone(),
        has_nodes: !crate::endpoints::from_features(&features).is_empty(),
        certificate_until: named.not_after_millis,
        round_trip: sent_at.elapsed(),
    };
    Ok(Greeted { stream, greeting })
}

/// Returns a Hello frame that names only the protocol version.
pub(super) fn hello() -> Hello {
    Hello { versions: (PROTOCOL_VERSION, PROTOCOL_VERSION), ..Hello::default() }
}
