//! The sending side of the peer protocol: one multiplexed connection to a peer, with many versions in flight and
//! acknowledgements in any order.
//!
//! Links decide what to send and when to retry. The client does not reconnect: the owner of a [`Connection`]
//! (`replicator/send/line.rs`) waits for [`Connection::closed`] and then connects again.
mod abilities;
mod pulse;
mod push;
mod requests;

use super::Ack;
use super::connection::{self, Ended, FrameReader, HANDSHAKE_MAX, Outbox, PING_INTERVAL, SILENCE_MAX};
use super::frame::read::ReadAnswer;
use super::frame::reconcile::Answer;
use super::frame::{Frame, Hello, Message, PROTOCOL_VERSION, Windows, frame_bytes, release_among};
use crate::report::cause::PeerCause;
use abilities::Abilities;
pub use abilities::Drilling;
use async_trait::async_trait;
use pulse::Pulse;
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use storage_engine::identity::{self, Identity};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a stopped connection may take to send its last frames.
const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// The maximum number of chunks of large versions in flight on one connection. Each is held in memory and has its own stream.
const PIECES_AT_ONCE: usize = 4;
/// The most bytes of small bodies that are being read or wait for the outbox, on one connection.
const READ_AHEAD_BYTES: usize = 8 << 20;
/// The most reads under way on one connection: half a MiB each, and no more than the other end lets wait.
const READS_AT_ONCE: usize = 16;

/// The peer to connect to, and how it must identify itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The peer's address as `host:port`.
    pub endpoint: String,
    /// The DNS name or IP address that the peer's certificate must contain, usually the endpoint's host.
    pub server_name: String,
    /// The accepted identities. The peer's certificate must contain exactly one URI, which must be one of these.
    pub identities: Vec<String>,
    /// This site's siteID.
    pub site: String,
    /// The siteID that the peer must announce.
    pub peer_site: String,
}

/// An error from connecting to a peer or sending it a request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The peer did not respond or the connection failed. The attempt can be retried.
    #[error("cannot reach {endpoint}: {reason}")]
    Unreachable { endpoint: String, reason: String },
    /// The server is not the site named in the Peer resource. This needs manual action.
    #[error("the peer at {endpoint} failed authentication: {reason}")]
    WrongIdentity { endpoint: String, reason: String },
    /// The connection ended, and whether the version arrived is unknown. Sending it again is safe.
    #[error("lost the connection to the peer: {0}")]
    PeerGone(Ended),
    /// The object data could not be read locally. The transfer was aborted, and the peer stores nothing.
    #[error("cannot read the object data: {0}")]
    Body(#[source] std::io::Error),
    /// This process may no longer own the link. The peer discards the partial version.
    #[error("this process no longer owns the link")]
    NotOwned,
    /// The peer's release does not support key range comparisons.
    #[error("the peer does not support comparisons; upgrade it")]
    NoReconcile,
    /// The peer's release does not support bucket checks.
    #[error("the peer does not support bucket checks; upgrade it")]
    NoBuckets,
    /// The peer's release does not support this kind of drill.
    #[error("the peer does not support {0}; upgrade it")]
    NoDrills(&'static str),
    /// The peer's release does not support content comparisons.
    #[error("the peer does not support content comparisons (compare: Content); upgrade it, or use compare: Checksum")]
    NoContents,
    /// The peer's release does not support a deciding site.
    #[error("the peer does not support conditionalWrites; upgrade it")]
    NoDecidingSite,
    /// The version's metadata alone exceeds the peer's receive window, so it can never be sent.
    #[error("the version's metadata ({bytes} bytes) exceeds the peer's receive window")]
    TooLarge { bytes: usize },
}

impl Error {
    /// Whether the error concerns the connection rather than a particular version.
    pub fn is_peer_gone(&self) -> bool {
        matches!(self, Error::PeerGone(_) | Error::Unreachable { .. } | Error::WrongIdentity { .. })
    }
}

/// A failed attempt to connect to a peer, with its cause.
#[derive(Debug)]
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
            return DialError::unreachable(
                target,
                if is_hang_up { PeerCause::Tls } else { PeerCause::Unreachable },
                error,
            );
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
    async fn dial(&self, target: &Target, identity: &Identity, tasks: &TaskTracker) -> Result<Connection, Error>;

    /// Connects like [`Dial::dial`], and names the cause of a failure. The default knows only the kind of error.
    async fn dial_with_cause(
        &self,
        target: &Target,
        identity: &Identity,
        tasks: &TaskTracker,
    ) -> Result<Connection, DialError> {
        self.dial(target, identity, tasks).await.map_err(|error| match error {
            Error::WrongIdentity { .. } => DialError { cause: PeerCause::Identity, error },
            _ => DialError { cause: PeerCause::Unreachable, error },
        })
    }
}

/// The default [`Dial`] implementation, which connects to peers over TCP.
pub struct PeerClient;

#[async_trait]
impl Dial for PeerClient {
    async fn dial(&self, target: &Target, identity: &Identity, tasks: &TaskTracker) -> Result<Connection, Error> {
        PeerClient::connect(target, identity, tasks).await
    }

    async fn dial_with_cause(
        &self,
        target: &Target,
        identity: &Identity,
        tasks: &TaskTracker,
    ) -> Result<Connection, DialError> {
        establish(open_tcp(target), target, identity, tasks).await
    }
}

impl PeerClient {
    /// Connects, authenticates both ends and exchanges Hello, within 10 s.
    ///
    /// Two tasks of the connection run on `tasks` until it is closed or dropped.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::WrongIdentity`]. Dropping the future leaves nothing behind.
    pub async fn connect(target: &Target, identity: &Identity, tasks: &TaskTracker) -> Result<Connection, Error> {
        PeerClient::connect_over(open_tcp(target), target, identity, tasks).await
    }

    /// Connects to a peer over the stream that `opening` returns, authenticates both ends and exchanges Hello frames.
    ///
    /// # Errors
    /// [`Error::Unreachable`]: the connection failed. [`Error::WrongIdentity`]: the server is not the expected site.
    pub async fn connect_over<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        opening: impl Future<Output = std::io::Result<S>>,
        target: &Target,
        identity: &Identity,
        tasks: &TaskTracker,
    ) -> Result<Connection, Error> {
        establish(opening, target, identity, tasks).await.map_err(|failed| failed.error)
    }
}

async fn open_tcp(target: &Target) -> std::io::Result<TcpStream> {
    let tcp = TcpStream::connect(&target.endpoint).await?;
    tcp.set_nodelay(true)?;
    Ok(tcp)
}

/// Completes the handshakes within [`HANDSHAKE_MAX`], and starts the connection's tasks.
async fn establish<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    opening: impl Future<Output = std::io::Result<S>>,
    target: &Target,
    identity: &Identity,
    tasks: &TaskTracker,
) -> Result<Connection, DialError> {
    let timed_out = |_| DialError::unreachable(target, PeerCause::Unreachable, "the connection attempt timed out");
    let opened = tokio::time::timeout(HANDSHAKE_MAX, open(opening, target, identity)).await.map_err(timed_out)??;
    Ok(Connection::start(opened, tasks))
}

/// A connection after Hello.
struct Opened<S> {
    line: WriteHalf<TlsStream<S>>,
    reader: FrameReader<ReadHalf<TlsStream<S>>>,
    windows: Windows,
    abilities: Abilities,
    release: Option<String>,
    /// Unix milliseconds.
    certificate_until: u64,
}

async fn open<S: AsyncRead + AsyncWrite + Unpin>(
    opening: impl Future<Output = std::io::Result<S>>,
    target: &Target,
    identity: &Identity,
) -> Result<Opened<S>, DialError> {
    let unreachable = |reason: String| DialError::unreachable(target, PeerCause::Unreachable, reason);
    let wrong_identity = |cause, reason: String| DialError::wrong_identity(target, cause, reason);
    let name = ServerName::try_from(target.server_name.clone())
        .map_err(|err| wrong_identity(PeerCause::Unreachable, err.to_string()))?;
    let stream = opening.await.map_err(|err| unreachable(err.to_string()))?;
    let connecting = TlsConnector::from(identity.configs().client).connect(name, stream);
    let line = connecting.await.map_err(|err| DialError::of_handshake(target, &err))?;
    let named = identity::subject_of(line.get_ref().1.peer_certificates())
        .map_err(|err| wrong_identity(PeerCause::Identity, err.to_string()))?;
    if !target.identities.contains(&named.uri) {
        return Err(wrong_identity(PeerCause::Identity, format!("its certificate was issued for {}", named.uri)));
    }
    let (read, mut line) = tokio::io::split(line);
    let hello = hello(&target.site, Vec::new()).encode().map_err(|err| unreachable(err.to_string()))?;
    line.write_all(&hello).await.map_err(|err| unreachable(err.to_string()))?;
    line.flush().await.map_err(|err| unreachable(err.to_string()))?;
    let mut reader = FrameReader::new(read, SILENCE_MAX, Arc::new(AtomicU64::new(0)));
    let (answer, _) = reader
        .next()
        .await
        .map_err(|err| DialError::unreachable(target, err.cause(), format!("no Hello frame received: {err}")))?;
    let (windows, features) = match answer.message {
        Message::Hello(hello) if hello.site != target.peer_site => {
            return Err(wrong_identity(
                PeerCause::SiteId,
                format!("it reports site ID {}, which is not the siteID of the Peer resource", hello.site),
            ));
        }
        Message::Hello(Hello {
            versions: (PROTOCOL_VERSION, PROTOCOL_VERSION),
            windows: Some(windows),
            features,
            ..
        }) => (connection::check(windows).map_err(|err| unreachable(err.to_string()))?, features),
        Message::Goodbye(reason) => {
            let cause = PeerCause::of_message(&reason);
            return Err(DialError::unreachable(target, cause, format!("the peer closed the connection: {reason}")));
        }
        _ => {
            return Err(DialError::unreachable(
                target,
                PeerCause::Protocol,
                "the peer uses an incompatible protocol version",
            ));
        }
    };
    let (abilities, certificate_until) = (Abilities::of(&features), named.not_after_millis);
    Ok(Opened { line, reader, windows, abilities, release: release_among(&features), certificate_until })
}

fn hello(site: &str, links: Vec<String>) -> Frame {
    let versions = (PROTOCOL_VERSION, PROTOCOL_VERSION);
    Frame::connection(Message::Hello(Hello { versions, site: site.into(), links, ..Hello::default() }))
}

/// An open connection to a peer, shared by concurrent transfers. Dropping it closes the connection.
pub struct Connection {
    shared: Arc<Shared>,
}

struct Shared {
    outbox: Outbox,
    windows: Windows,
    abilities: Abilities,
    release: Option<String>,
    pieces: Semaphore,
    reads: Arc<Semaphore>,
    /// Bytes that may still be sent on this connection before the receiver gives credit back.
    credit: Arc<Semaphore>,
    read_ahead: Arc<Semaphore>,
    /// One permit per version that may still be in flight.
    slots: Arc<Semaphore>,
    /// Limits streamed bodies in flight. Their windows together leave a quarter of the connection's window free, so
    /// bodies that the receiver reads slowly never hold up everything else.
    bodies: Semaphore,
    waiting: Mutex<Waiting>,
    pulse: Pulse,
    /// When the peer's certificate expires, Unix milliseconds.
    certificate_until: u64,
    leaving: AtomicBool,
    ended: watch::Sender<Option<Ended>>,
    stop: CancellationToken,
}

/// Streams that wait for an answer, by number.
#[derive(Default)]
struct Waiting {
    last: u32,
    streams: HashMap<u32, Waiter>,
    ended: bool,
}

enum Waiter {
    /// A pushed version; its slot is returned with the ack.
    Push { slot: OwnedSemaphorePermit, credit: Arc<Semaphore>, ack: oneshot::Sender<(Ack, OwnedSemaphorePermit)> },
    /// A request for link epochs.
    Hello(oneshot::Sender<Hello>),
    /// A request that receives an [`Answer`] and the size of its frame in bytes.
    Answer(oneshot::Sender<(Answer, u64)>),
    /// A read of a version that is not here yet. Its permit is released with the answer, even if the caller has given
    /// up.
    Found(oneshot::Sender<ReadAnswer>, OwnedSemaphorePermit),
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Connection {
    fn start<S>(opened: Opened<S>, tasks: &TaskTracker) -> Self
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Opened { mut line, mut reader, windows, abilities, release, certificate_until } = opened;
        let (outbox, mut outgoing) = connection::outbox();
        let turns = (windows.connection_bytes / windows.stream_bytes * 3 / 4).max(1);
        let shared = Arc::new(Shared {
            outbox,
            windows,
            abilities,
            release,
            pieces: Semaphore::new(PIECES_AT_ONCE),
            reads: Arc::new(Semaphore::new(READS_AT_ONCE)),
            credit: Arc::new(Semaphore::new(windows.connection_bytes as usize)),
            read_ahead: Arc::new(Semaphore::new(READ_AHEAD_BYTES)),
            slots: Arc::new(Semaphore::new(windows.streams as usize)),
            bodies: Semaphore::new(turns as usize),
            waiting: Mutex::default(),
            pulse: Pulse::new(),
            certificate_until,
            leaving: AtomicBool::new(false),
            ended: watch::Sender::new(None),
            stop: CancellationToken::new(),
        });
        let writing = shared.clone();
        tasks.spawn(async move {
            let written = AtomicU64::new(0);
            match writing.stop.run_until_cancelled(outgoing.write_to(&mut line, &written)).await {
                Some(result) => {
                    // The other end may have sent acks before it closed: give the reader time to read them.
                    let read = async { writing.ended.subscribe().wait_for(Option::is_some).await.map(drop) };
                    let _ = tokio::time::timeout(FAREWELL_MAX, read).await;
                    writing.end(result.err().unwrap_or(Ended::Stopped));
                }
                None => {
                    let farewell = async { outgoing.flush_to(&mut line).await.ok().map(|()| line.shutdown()) };
                    if let Ok(Some(shutdown)) = tokio::time::timeout(FAREWELL_MAX, farewell).await {
                        let _ = tokio::time::timeout(FAREWELL_MAX, shutdown).await;
                    }
                }
            }
        });
        let reading = shared.clone();
        tasks.spawn(async move {
            let ended = reading.stop.run_until_cancelled(reading.read(&mut reader)).await;
            reading.end(ended.unwrap_or(Ended::Stopped));
        });
        Connection { shared }
    }

    /// Whether the peer supports chunked transfer of large versions.
    pub fn takes_pieces(&self) -> bool {
        self.shared.abilities.takes_pieces
    }

    /// Whether the peer encrypts or rejects versions that must be encrypted. Older releases would store them as
    /// plaintext.
    pub fn encrypts(&self) -> bool {
        self.shared.abilities.encrypts
    }

    /// Whether the peer accepts the removal of a delete marker even if this site may not permanently delete versions there.
    pub fn undeletes(&self) -> bool {
        self.shared.abilities.undeletes
    }

    /// Whether the peer supports a deciding site for conditional writes.
    pub fn decides(&self) -> bool {
        self.shared.abilities.decides
    }

    /// Waits for a permit to send one chunk of a large version. The number of permits is small because each chunk is held in
    /// memory. Fails with [`Error::PeerGone`] if the connection ends.
    pub async fn piece_turn(&self) -> Result<tokio::sync::SemaphorePermit<'_>, Error> {
        self.shared.pieces.acquire().await.map_err(|_| self.shared.gone())
    }

    /// Resolves when the connection has ended, with the reason; immediately if it already has.
    pub async fn closed(&self) -> Ended {
        let mut ended = self.shared.ended.subscribe();
        let seen = ended.wait_for(Option::is_some).await;
        seen.ok().and_then(|e| e.clone()).unwrap_or(Ended::Stopped)
    }

    /// Lists the features of this release that the peer does not support.
    pub fn lacks(&self) -> Vec<&'static str> {
        self.shared.abilities.lacks()
    }

    /// When the peer's certificate expires, Unix milliseconds.
    pub fn certificate_until(&self) -> u64 {
        self.shared.certificate_until
    }

    /// Returns the peer's version and commit, if it has named them.
    pub(crate) fn release(&self) -> Option<String> {
        self.shared.release.clone()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.outbox.control(&Frame::connection(Message::Goodbye("closed".into())));
        self.shared.stop.cancel();
    }
}

impl Shared {
    fn gone(&self) -> Error {
        Error::PeerGone(self.ended.borrow().clone().unwrap_or(Ended::Closed))
    }

    fn register(&self, waiter: Waiter) -> Result<u32, Error> {
        let mut waiting = locked(&self.waiting);
        if waiting.ended {
            return Err(self.gone());
        }
        // Numbers start again after four billion; those still in use are skipped.
        loop {
            waiting.last = waiting.last.wrapping_add(1).max(1);
            if !waiting.streams.contains_key(&waiting.last) {
                break;
            }
        }
        let stream = waiting.last;
        waiting.streams.insert(stream, waiter);
        Ok(stream)
    }

    async fn read<R: AsyncRead + Unpin>(&self, reader: &mut FrameReader<R>) -> Ended {
        let mut ping = tokio::time::interval(PING_INTERVAL);
        ping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        loop {
            let handled = tokio::select! {
                frame = reader.next() => frame.and_then(|(frame, cost)| self.on_frame(frame, cost)),
                _ = ping.tick() => {
                    self.outbox.control(&Frame::connection(Message::Ping(self.pulse.ping())));
                    Ok(())
                }
            };
            if let Err(ended) = handled {
                return ended;
            }
        }
    }

    fn on_frame(&self, frame: Frame, cost: usize) -> Result<(), Ended> {
        self.outbox.check_waiting()?;
        match frame.message {
            Message::Ack(ack) => self.on_ack(frame.stream, ack)?,
            Message::Credit(bytes) => self.on_credit(frame.stream, bytes as usize)?,
            Message::Hello(hello) => match locked(&self.waiting).streams.remove(&frame.stream) {
                Some(Waiter::Hello(tell)) => drop(tell.send(hello)),
                _ => return Err(Ended::Protocol("unexpected Hello frame")),
            },
            // The send fails if the caller has given up, which is fine.
            Message::Answer(answer) => match locked(&self.waiting).streams.remove(&frame.stream) {
                Some(Waiter::Answer(tell)) => drop(tell.send((answer, frame_bytes(cost)))),
                _ => return Err(Ended::Protocol("Answer frame without a matching request")),
            },
            Message::Found(found) => match locked(&self.waiting).streams.remove(&frame.stream) {
                Some(Waiter::Found(tell, _turn)) => drop(tell.send(found)),
                _ => return Err(Ended::Protocol("Found frame without a matching request")),
            },
            Message::Ping(number) => {
                self.outbox.control(&Frame::connection(Message::Pong { number, clock_millis: None }));
            }
            Message::Pong { number, clock_millis } => {
                self.pulse.pong(number, clock_millis);
            }
            Message::Goodbye(reason) => {
                self.leaving.store(true, Ordering::Release);
                if locked(&self.waiting).streams.is_empty() {
                    return Err(Ended::Goodbye(reason));
                }
            }
            Message::Unknown(_) => {}
            Message::Put(_)
            | Message::Data(_)
            | Message::End { .. }
            | Message::Question(_)
            | Message::Bucket(_)
            | Message::Read(_)
            | Message::Contents(_)
            | Message::Roles(_)
            | Message::Drill(_) => {
                return Err(Ended::Protocol("the receiver sent a frame that only a sender may send"));
            }
        }
        Ok(())
    }

    fn on_ack(&self, stream: u32, ack: Ack) -> Result<(), Ended> {
        let mut waiting = locked(&self.waiting);
        match waiting.streams.remove(&stream) {
            // The send fails if the push was dropped; its slot is released all the same.
            Some(Waiter::Push { slot, ack: tell, .. }) => drop(tell.send((ack, slot))),
            _ => return Err(Ended::Protocol("Ack frame for an unknown stream")),
        }
        if waiting.streams.is_empty() && self.leaving.load(Ordering::Acquire) {
            return Err(Ended::Goodbye("all versions were acknowledged".into()));
        }
        Ok(())
    }

    /// Adds credit, but never more than the window, whatever the other end says.
    fn on_credit(&self, stream: u32, bytes: usize) -> Result<(), Ended> {
        let (window, size) = if stream == 0 {
            (self.credit.clone(), self.windows.connection_bytes)
        } else {
            match locked(&self.waiting).streams.get(&stream) {
                Some(Waiter::Push { credit, .. }) => (credit.clone(), self.windows.stream_bytes),
                // The version was acked in the meantime.
                _ => return Ok(()),
            }
        };
        if window.available_permits() + bytes > size as usize {
            return Err(Ended::Protocol("the peer returned more flow-control credit than was used"));
        }
        window.add_permits(bytes);
        Ok(())
    }

    /// Ends the connection: everything that waits for it gets an error.
    fn end(&self, ended: Ended) {
        self.ended.send_if_modified(|seen| {
            let first = seen.is_none();
            seen.get_or_insert(ended);
            first
        });
        self.stop.cancel();
        let streams = {
            let mut waiting = locked(&self.waiting);
            waiting.ended = true;
            std::mem::take(&mut waiting.streams)
        };
        for waiter in streams.into_values() {
            if let Waiter::Push { credit, .. } = waiter {
                credit.close();
            }
        }
        self.credit.close();
        self.read_ahead.close();
        self.slots.close();
        self.bodies.close();
        self.pieces.close();
        self.reads.close();
        self.outbox.close();
    }
}
