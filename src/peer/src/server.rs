//! The receiving side of the peer protocol: accepts connections, authenticates clients and counts rejections.
//!
//! `server/session.rs` handles the frames of an authenticated peer, and the `Receiver` authorizes each version.
//! `role/replication.rs` starts the server.
mod pools;
mod session;
mod turns;

use super::arrivals::Arrivals;
use super::connection::{Ended, FrameReader, HANDSHAKE_MAX, SENDER_SILENCE_MAX, read_first_frame, write_first_frame};
use super::frame::{self, Hello, Message, PIECES, PROTOCOL_VERSION, PoolRole, Windows};
use super::instances::Presence;
use super::pool::PoolReader;
use super::pool::budget::WINDOW_BYTES_TOTAL;
use super::socket::tune_for_distance;
use super::visit::{self, Reception};
use super::{KnownPeer, Receiver};
use isthmus_report::capability::Capability;
use pools::{Pools, Registration};
use session::Session;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::identity::{self, Identity};
use storage_core::listen::{ACCEPT_PAUSE, Activity, ConnectionSlots, OpenFileLimit, SlotLimits};
use tokio::io::{AsyncRead, AsyncWrite, ReadHalf};
use tokio::net::TcpListener;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a connection must have stayed unauthenticated before a new one may replace it at the connection limit.
const STALL: Duration = Duration::from_secs(2);

/// Limits of the listener; the defaults suit one peer on a long, fast connection.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The flow-control windows of each connection.
    pub windows: Windows,
    /// The maximum number of concurrent connections from all peers. A connection pool counts as one.
    pub connections_max: usize,
    /// The maximum number of concurrent store writes per connection. Further versions wait, bounded by flow control.
    pub receives_max: usize,
    /// Age at which a connection is closed with Goodbye, so that the peer's certificate is checked again regularly.
    pub lifetime: Duration,
    /// How long in-flight versions may take to finish once a graceful close (a Goodbye frame) has started.
    pub drain: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            // 4,096 versions in flight are 20,000 a second at a round trip of 200 ms. 32 MiB hold that many of 4 KiB
            // twice over, or allow 160 MB/s. With 4 MiB per body, four pieces of large versions fill half of that.
            windows: Windows { connection_bytes: 32 << 20, stream_bytes: 4 << 20, streams: 4096 },
            connections_max: 256,
            receives_max: 256,
            lifetime: Duration::from_hours(1),
            drain: Duration::from_secs(10),
        }
    }
}

impl Settings {
    /// Returns the windows of a session. In a pool, data also waits for the slowest member, and a whole chunk of a large version
    /// fits the window of its stream.
    fn windows_of(&self, is_pooled: bool) -> Windows {
        let Windows { connection_bytes, stream_bytes, streams } = self.windows;
        if !is_pooled || connection_bytes as usize > WINDOW_BYTES_TOTAL / 4 {
            return self.windows;
        }
        let streams = (streams * 4).min(1 << 20);
        Windows { connection_bytes: connection_bytes * 4, stream_bytes: stream_bytes * 4, streams }
    }
}

/// Looks up a peer by the URI in its certificate. Returns `None` if no active Peer resource matches or the peer is suspended.
pub type Resolver = Arc<dyn Fn(&str) -> Option<KnownPeer> + Send + Sync>;

storage_core::word_enum! {
    /// Why the peer listener rejected a connection or frame. Used as a metric label.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Refusal {
        /// The TLS handshake failed because the client certificate was missing, expired or signed by an untrusted CA.
        Certificate = "certificate",
        /// The certificate does not contain exactly one URI.
        Name = "name",
        /// The URI in the client certificate matches no Peer resource.
        UnknownPeer = "unknown_peer",
        /// The site ID in Hello does not match the certificate.
        ForgedSite = "forged_site",
        /// The client and this site have no protocol version in common, or the client's release is too old.
        ProtocolVersion = "protocol_version",
        /// The handshake failed or timed out before a valid Hello.
        Handshake = "handshake",
        /// The listener has reached its connection limit.
        ConnectionLimit = "connection_limit",
        /// A frame exceeded the size limit.
        Oversized = "oversized",
        /// A frame could not be decoded.
        Malformed = "malformed",
        /// The peer violated the protocol's rules for flow control, streams or frame order.
        Protocol = "protocol",
        /// A frame of an unknown type was skipped; the connection continues.
        UnknownFrame = "unknown_frame",
    }
    /// The reason's metric label value.
    pub fn label;
    /// All rejection reasons, in declaration order.
    pub const ALL;
}

/// The listener's counters, for `telemetry/metrics.rs`.
#[derive(Debug, Default)]
pub struct Counters {
    refused: [AtomicU64; Refusal::ALL.len()],
    /// The number of currently open connections that have completed the Hello handshake.
    pub connections_open: AtomicU64,
    /// The number of connections that have completed the Hello handshake since the process started.
    pub connections: AtomicU64,
    /// The number of incoming versions passed to the `Receiver`.
    pub versions: AtomicU64,
    /// The number of frame bytes received, excluding TLS overhead.
    pub bytes_in: Arc<AtomicU64>,
    pub bytes_out: Arc<AtomicU64>,
}

impl Counters {
    /// Returns the number of connections or frames rejected for this reason.
    pub fn refused(&self, why: Refusal) -> u64 {
        self.refused[why as usize].load(Ordering::Relaxed)
    }
    fn refuse(&self, why: Refusal) {
        self.refused[why as usize].fetch_add(1, Ordering::Relaxed);
    }
}

/// The peer listener.
pub struct Server {
    /// This site's siteID.
    pub site: String,
    pub identity: Arc<Identity>,
    pub resolver: Resolver,
    pub receiver: Arc<dyn Receiver>,
    pub clock: Arc<dyn Clock>,
    pub settings: Settings,
    pub counters: Arc<Counters>,
    /// The handler for join and setup requests. With `None`, such clients are treated like replication clients.
    pub reception: Option<Arc<dyn Reception>>,
}

/// A caller that was refused before or at Hello, for the counter and the log.
struct RefusedCaller {
    why: Refusal,
    from: String,
    detail: String,
}

/// A source of incoming connections: TCP, or a simulated network.
pub trait Listen: Send + 'static {
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;
    /// Accepts the next connection and returns it with the client's address.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;
}

impl Listen for TcpListener {
    type Stream = tokio::net::TcpStream;
    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        let (tcp, from) = TcpListener::accept(self).await?;
        // If the caller is already gone, the first read will show it.
        tcp.set_nodelay(true).ok();
        tune_for_distance(&tcp);
        Ok((tcp, from))
    }
}

/// A TLS connection whose other end is authenticated.
struct Authenticated<S> {
    connection: TlsStream<S>,
    named: identity::CertificateSubject,
    known: KnownPeer,
}

/// The kind of client that has connected, as known after the TLS handshake.
enum Caller<S> {
    Peer(Authenticated<S>),
    /// A client with a single join or setup request. The peer is `None` if the client sent no certificate.
    Visitor(TlsStream<S>, Option<KnownPeer>),
}

/// An open connection.
enum Opened<S> {
    Session(Arc<Session>, ReadHalf<TlsStream<S>>, Option<Presence>),
    /// The first member of a connection pool, with the pool's session.
    Pool(Arc<Session>, PoolReader, Registration, Option<Presence>),
    /// A further member, which has its own task.
    Member,
    Visitor(TlsStream<S>, Option<KnownPeer>),
}

/// Whether a client's TLS handshake offers the ALPN protocol `what`.
fn offers_protocol<S: AsyncRead + AsyncWrite + Unpin>(started: &StartHandshake<S>, what: &[u8]) -> bool {
    started.client_hello().alpn().is_some_and(|mut offered| offered.any(|name| name == what))
}

/// Whether a TLS handshake failed because the client sent an alert, as it does for a certificate that it does not trust.
fn is_alert(error: &io::Error) -> bool {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(tls, Some(rustls::Error::AlertReceived(_)))
}

/// Records each read from a stream in `arrivals`, once that is set.
fn noting_arrivals<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    stream: S,
    arrivals: Arc<OnceLock<Arc<Arrivals>>>,
) -> impl AsyncRead + AsyncWrite + Unpin + Send + 'static {
    InspectReader::new(stream, move |bytes: &[u8]| {
        if let Some(arrivals) = arrivals.get()
            && !bytes.is_empty()
        {
            arrivals.note();
        }
    })
}

impl Server {
    /// Accepts peer connections until `stop` is cancelled. Open connections then close gracefully on `tasks`.
    pub async fn run(self: Arc<Self>, mut listener: impl Listen, tasks: TaskTracker, stop: CancellationToken) {
        let connections_max = OpenFileLimit::of_process().for_replication(self.settings.connections_max);
        let limits = SlotLimits { connections_max, per_address_max: usize::MAX, stall: STALL, waits_when_full: false };
        let slots = ConnectionSlots::new(limits);
        let pools = Pools::new();
        while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
            let (stream, from) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(listener = "peer", %error, "Failed to accept a connection.");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Some(slot) = slots.take(from.ip()).await else {
                self.counters.refuse(Refusal::ConnectionLimit);
                continue;
            };
            let connection =
                Box::pin(self.clone().serve(stream, from, slot.activity(), pools.clone(), tasks.clone(), stop.clone()));
            let counters = self.counters.clone();
            tasks.spawn(async move {
                if slot.run(connection).await.is_none() {
                    counters.refuse(Refusal::Handshake);
                }
            });
        }
    }

    async fn serve(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        from: SocketAddr,
        activity: Arc<Activity>,
        pools: Arc<Pools>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) {
        let arrivals = Arc::new(OnceLock::new());
        let stream = noting_arrivals(stream, arrivals.clone());
        let opening = tokio::time::timeout(HANDSHAKE_MAX, self.clone().open(stream, from, &arrivals, &pools, &tasks));
        let opened = match stop.run_until_cancelled(opening).await {
            None => return,
            Some(opened) => opened.unwrap_or_else(|_| {
                let detail = "the handshake timed out".into();
                Err(RefusedCaller { why: Refusal::Handshake, from: from.to_string(), detail })
            }),
        };
        // An authenticated peer is never replaced by a new connection.
        if matches!(opened, Ok(Opened::Session(..) | Opened::Pool(..) | Opened::Visitor(_, Some(_)))) {
            activity.clear_stall();
        }
        match opened {
            Ok(Opened::Session(session, reader, presence)) => self.run_session(session, reader, presence, stop).await,
            Ok(Opened::Pool(session, reader, _registration, presence)) => {
                self.run_session(session, reader, presence, stop).await
            }
            Ok(Opened::Member) => {}
            Ok(Opened::Visitor(connection, peer)) => {
                let Some(reception) = &self.reception else { return };
                let visit = visit::receive(connection, from, peer, &**reception);
                let visit = tokio::time::timeout(visit::VISIT_MAX, visit);
                if let Some(Ok(Err(err))) = stop.run_until_cancelled(visit).await {
                    tracing::info!(%from, error = %err, "Failed to answer a join or setup request from another site.");
                }
            }
            Err(refused) => {
                self.counters.refuse(refused.why);
                let RefusedCaller { from, why, detail } = &refused;
                tracing::warn!(from, reason = why.label(), detail, "The peer listener rejected a connection.");
            }
        }
    }

    async fn run_session<R>(
        &self,
        session: Arc<Session>,
        reader: R,
        presence: Option<Presence>,
        stop: CancellationToken,
    ) where
        R: AsyncRead + Unpin,
    {
        self.counters.connections.fetch_add(1, Ordering::Relaxed);
        self.counters.connections_open.fetch_add(1, Ordering::Relaxed);
        let (site, peer) = (&session.known.site, &session.known.peer);
        let pooled = session.pool.is_some();
        tracing::info!(site, peer, pooled, "A peer connected.");
        let reader = FrameReader::new(reader, SENDER_SILENCE_MAX, self.counters.bytes_in.clone());
        let ended = session.run(reader, presence, stop).await;
        self.counters.connections_open.fetch_sub(1, Ordering::Relaxed);
        let why = match &ended {
            Ended::Frame(frame::Error::Oversized { .. }) => Some(Refusal::Oversized),
            Ended::Frame(_) => Some(Refusal::Malformed),
            Ended::Protocol(_) => Some(Refusal::Protocol),
            _ => None,
        };
        if let Some(why) = why {
            self.counters.refuse(why);
            tracing::warn!(site, peer, error = %ended, "Disconnected a peer that violated the protocol.");
        } else {
            tracing::info!(site, peer, pooled, reason = %ended, "A peer disconnected.");
        }
    }

    /// Runs the TLS handshake, checks the name in the certificate, and exchanges Hello. Sets `arrivals` to the record of a
    /// peer that is admitted.
    async fn open<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        self: Arc<Self>,
        stream: S,
        from: SocketAddr,
        arrivals: &OnceLock<Arc<Arrivals>>,
        pools: &Arc<Pools>,
        tasks: &TaskTracker,
    ) -> Result<Opened<S>, RefusedCaller> {
        let refused = |why, detail: String| RefusedCaller { why, from: from.to_string(), detail };
        let caller = self.authenticate(stream).await.map_err(|(why, detail)| refused(why, detail))?;
        let Authenticated { mut connection, named, known } = match caller {
            Caller::Peer(peer) => peer,
            Caller::Visitor(connection, peer) => return Ok(Opened::Visitor(connection, peer)),
        };
        let failed = |err: Ended| refused(Refusal::Handshake, err.to_string());
        let (first, bytes) = read_first_frame(&mut connection).await.map_err(failed)?;
        self.counters.bytes_in.fetch_add(bytes, Ordering::Relaxed);
        let Message::Hello(hello) = first.message else {
            return Err(refused(Refusal::Handshake, "the first frame is not a Hello frame".into()));
        };
        if hello.site != known.site {
            let detail = format!("the client authenticated as {} but claims to be site {}", named.uri, hello.site);
            return Err(refused(Refusal::ForgedSite, detail));
        }
        let (low, high) = hello.versions;
        if !(low..=high).contains(&PROTOCOL_VERSION) {
            write_first_frame(&mut connection, Message::Goodbye(frame::protocol_mismatch())).await.map_err(failed)?;
            let message = format!("the client supports only versions {low} to {high}");
            return Err(refused(Refusal::ProtocolVersion, message));
        }
        if self.receiver.has_old_release(&known.peer) {
            let refusal = frame::old_release(&known.site);
            write_first_frame(&mut connection, Message::Goodbye(refusal.clone())).await.map_err(failed)?;
            return Err(refused(Refusal::ProtocolVersion, refusal));
        }
        let admitted = match self.receiver.instances() {
            Some(all) => all.admit_soon(&known.peer, &hello.features).await,
            None => Ok(None),
        };
        let presence = match admitted {
            Ok(presence) => presence,
            Err(reason) => {
                write_first_frame(&mut connection, Message::Goodbye(reason.into())).await.map_err(failed)?;
                let detail = format!("another process has connected with the identity of site {}", known.site);
                return Err(refused(Refusal::Handshake, detail));
            }
        };
        if let Some(all) = self.receiver.instances() {
            arrivals.get_or_init(|| all.arrivals(&known.peer));
        }
        let expires_in = named.not_after_millis.saturating_sub(self.clock.now_millis());
        let lifetime = self.settings.lifetime.min(Duration::from_millis(expires_in));
        let mut answer = self.hello(&known.site, &hello.links).await;
        let caller = (known, named.uri);
        let chain = connection.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        match PoolRole::among(&hello.features) {
            None => {
                write_first_frame(&mut connection, Message::Hello(answer)).await.map_err(failed)?;
                let (reader, writer) = tokio::io::split(connection);
                Ok(Opened::Session(
                    Session::start(self, caller, chain, writer, None, lifetime, tasks),
                    reader,
                    presence,
                ))
            }
            Some(PoolRole::New) => {
                // TLS has just produced a value that no other replicator or restart of this one will have.
                let id = connection.get_ref().1.export_keying_material([0; 16], b"EXPORTER-isthmus-pool", None);
                let id = hex::encode(id.map_err(|err| refused(Refusal::Handshake, err.to_string()))?);
                answer.features.push(PoolRole::Member(id.clone()).to_feature());
                answer.windows = Some(self.settings.windows_of(true));
                write_first_frame(&mut connection, Message::Hello(answer)).await.map_err(failed)?;
                let (registration, reader, writer) = pools.start(id, caller.clone(), connection, tasks);
                let session =
                    Session::start(self, caller, chain, writer, Some(registration.pool.clone()), lifetime, tasks);
                Ok(Opened::Pool(session, reader, registration, presence))
            }
            Some(PoolRole::Member(id)) => {
                let full = || refused(Refusal::ConnectionLimit, "too many pooled connections".into());
                let admission = pools.admit(&id, &caller).ok_or_else(full)?;
                answer.features.extend(admission.pool.as_ref().map(|_| PoolRole::Member(id).to_feature()));
                write_first_frame(&mut connection, Message::Hello(answer)).await.map_err(failed)?;
                // Its certificate may expire before that of the pool's first member.
                tasks.spawn(tokio::time::timeout(lifetime + self.settings.drain, admission.serve(connection)));
                Ok(Opened::Member)
            }
        }
    }

    /// Runs the TLS handshake and finds the peer that the certificate names.
    async fn authenticate<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> Result<Caller<S>, (Refusal, String)> {
        let configs = self.identity.configs();
        let failed = |err: io::Error| {
            let tls = err.get_ref().is_some_and(|inner| inner.is::<rustls::Error>());
            (if tls { Refusal::Certificate } else { Refusal::Handshake }, err.to_string())
        };
        let started = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await.map_err(failed)?;
        let is_answered = self.reception.is_some();
        let (joins, asks) = (offers_protocol(&started, visit::JOIN), offers_protocol(&started, visit::ASK));
        let (joins, asks) = (joins && is_answered, asks && is_answered);
        let settings = match (joins, asks) {
            (true, _) => visit::settings_for_strangers(&configs.server),
            (_, true) => visit::settings_for_peers(&configs.server),
            _ => configs.server.clone(),
        };
        // A replicator offers no ALPN protocol, unlike an HTTPS client.
        let is_replicator = started.client_hello().alpn().is_none();
        let is_by_name = started.client_hello().server_name().is_some_and(|name| self.is_own_name(name));
        let connection = started.into_stream(settings).await;
        if is_replicator && is_by_name && connection.as_ref().is_err_and(is_alert) {
            self.receiver.note_mistaken_call();
        }
        let connection = connection.map_err(failed)?;
        if joins {
            return Ok(Caller::Visitor(connection, None));
        }
        let chain = connection.get_ref().1.peer_certificates();
        let named = identity::subject_of(chain).map_err(|err| (Refusal::Name, err.to_string()))?;
        let known = (self.resolver)(&named.uri).ok_or_else(|| (Refusal::UnknownPeer, named.uri.clone()))?;
        let vouched = configs.verify_under(&known.authority, chain.unwrap_or_default(), self.clock.now_millis());
        vouched.map_err(|err| (Refusal::Certificate, format!("{}: {err}", named.uri)))?;
        Ok(match asks {
            true => Caller::Visitor(connection, Some(known)),
            false => Caller::Peer(Authenticated { connection, named, known }),
        })
    }

    /// Whether a TLS server name has this site's ID as one of its labels.
    fn is_own_name(&self, name: &str) -> bool {
        name.split('.').any(|label| label == self.site)
    }

    /// Builds the answer to a Hello: this end's windows and abilities, and the epochs asked for.
    async fn hello(&self, asking: &str, links: &[String]) -> Hello {
        let versions = (PROTOCOL_VERSION, PROTOCOL_VERSION);
        let windows = Some(self.settings.windows);
        let features = frame::FEATURES.iter().copied().map(String::from).collect();
        let mut hello = Hello { versions, site: self.site.clone(), windows, features, ..Hello::default() };
        hello.features.push(frame::release_feature());
        hello.features.push(format!("{}{}", frame::STORE, Capability::declare(self.receiver.capabilities())));
        hello.features.extend(self.reception.iter().flat_map(|it| super::endpoints::to_features(it.endpoints())));
        if self.receiver.takes_pieces() {
            hello.features.push(PIECES.into());
        }
        if self.receiver.takes_segments() {
            hello.features.push(frame::SEGMENTS.into());
        }
        if self.receiver.takes_deltas() {
            hello.features.push(frame::DELTAS.into());
        }
        if self.receiver.publishes() {
            hello.features.push(super::ordered::PUBLISHES.into());
        }
        for link in links {
            hello.epochs.insert(link.clone(), self.receiver.highest_epoch(asking, link).await);
        }
        hello
    }
}
