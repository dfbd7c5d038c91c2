//! The sending side of the peer protocol: one multiplexed connection to a peer, with many versions in flight and
//! acknowledgements in any order. `client/pooling.rs` adds a second session for bulk data where the link needs one.
//!
//! Links decide what to send and when to retry. The client does not reconnect: the owner of a [`Connection`]
//! (`replicator/outbound/send/line.rs`) waits for [`Connection::closed`] and then connects again.
mod abilities;
mod dial;
mod flow;
mod members;
pub mod meter;
mod pooling;
mod pulse;
mod push;
mod requests;

use super::Ack;
use super::connection::{
    self, Ended, FrameReader, Outbox, PING_INTERVAL, POOLED_OUTBOX_BYTES, SENDER_SILENCE_MAX, SILENCE_MAX,
};
use super::frame::read::ReadAnswer;
use super::frame::reconcile::Answer;
use super::frame::{Frame, Hello, Message, frame_bytes};
use super::instances::Instance;
use super::pool::Pool;
use abilities::Abilities;
pub use dial::{Dial, DialError, PeerClient};
use dial::{Greeting, Opener};
use flow::{Flow, check_credit};
use isthmus_report::capability::Capability;
use meter::Meter;
use parking_lot::Mutex;
use pooling::Pooling;
pub use pooling::Priority;
use pulse::Pulse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::release::OldRelease;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a stopped connection may take to send its last frames.
const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// The maximum number of chunks of large versions that are held in memory for one peer.
const CHUNKS_AT_ONCE: usize = 4;
/// The ranges of half a MiB that all readers of a distant peer together may request ahead, beyond a few each.
const EXTRA_READS: usize = 88;
/// A peer may be silent for this many round trips, in which TCP retransmits a packet about three times.
const SILENT_ROUND_TRIPS_MAX: u32 = 20;
/// The first pings follow each other without a pause, to find the shortest round trip before data fills a queue.
const FIRST_PINGS: u64 = 3;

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
    /// This replicator, by which the peer tells it from a started copy of the site.
    pub instance: Option<Arc<Instance>>,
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
    /// The peer must be upgraded before the sites can replicate.
    #[error("refused the peer at {endpoint}: {release}")]
    OldRelease { endpoint: String, release: OldRelease },
    /// The connection ended, and whether the version arrived is unknown. Sending it again is safe.
    #[error("lost the connection to the peer: {0}")]
    PeerGone(Ended),
    /// The object data could not be read locally. The transfer was aborted, and the peer stores nothing.
    #[error("cannot read the object data: {0}")]
    Body(#[source] std::io::Error),
    /// This process may no longer own the link. The peer discards the partial version.
    #[error("this process no longer owns the link")]
    NotOwned,
    /// The version's metadata alone exceeds the peer's receive window, so it can never be sent.
    #[error("the version's metadata ({bytes} bytes) exceeds the peer's receive window")]
    TooLarge { bytes: usize },
}

impl Error {
    /// Whether the error concerns the connection rather than a particular version.
    pub fn is_peer_gone(&self) -> bool {
        matches!(
            self,
            Error::PeerGone(_) | Error::Unreachable { .. } | Error::WrongIdentity { .. } | Error::OldRelease { .. }
        )
    }
}

/// An open connection to a peer, shared by concurrent transfers. Dropping it closes the connection.
pub struct Connection {
    shared: Arc<Shared>,
    opener: Option<Opener>,
}

/// Tells a connection from every other, without keeping it open.
pub struct ConnectionId(std::sync::Weak<Shared>);

impl PartialEq for ConnectionId {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

/// One session of the protocol, over the main connection or over a pool.
struct Shared {
    outbox: Outbox,
    flow: Flow,
    abilities: Abilities,
    release: String,
    endpoint: String,
    has_nodes: bool,
    pieces: Arc<Semaphore>,
    extra_reads: Arc<Semaphore>,
    /// In the main session, the state that opens and holds the pooled session.
    pooling: OnceLock<Pooling>,
    /// In the pooled session, its pool.
    pool: Option<Pool>,
    meter: Arc<Meter>,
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
    /// A call on the site channel. Its permit is released with the answer.
    Call(oneshot::Sender<Hello>, OwnedSemaphorePermit),
    /// A request that receives an [`Answer`] and the size of its frame in bytes. Its permit is released with the answer.
    Answer(oneshot::Sender<(Answer, u64)>, OwnedSemaphorePermit),
    /// A read of a version that is not here yet. Its permit is released with the answer, even if the caller has given
    /// up.
    Found(oneshot::Sender<ReadAnswer>, OwnedSemaphorePermit),
}

impl Connection {
    pub fn id(&self) -> ConnectionId {
        ConnectionId(Arc::downgrade(&self.shared))
    }

    fn start(
        (reader, mut connection): (impl AsyncRead + Unpin + Send + 'static, impl AsyncWrite + Unpin + Send + 'static),
        greeting: Greeting,
        meter: Arc<Meter>,
        pool: Option<Pool>,
        tasks: &TaskTracker,
    ) -> Self {
        let Greeting { windows, abilities, release, endpoint, has_nodes, certificate_until, round_trip, .. } = greeting;
        let ((outbox, mut outgoing), silence_max) = match pool {
            Some(_) => (connection::outbox_of(POOLED_OUTBOX_BYTES), SENDER_SILENCE_MAX),
            None => (connection::outbox(), SILENCE_MAX),
        };
        let mut reader = FrameReader::new(reader, silence_max, Arc::default());
        let shared = Arc::new(Shared {
            outbox,
            flow: Flow::new(windows, pool.is_some()),
            abilities,
            release,
            endpoint,
            has_nodes,
            pieces: Arc::new(Semaphore::new(CHUNKS_AT_ONCE)),
            extra_reads: Arc::new(Semaphore::new(EXTRA_READS)),
            pooling: OnceLock::new(),
            pool,
            meter,
            waiting: Mutex::default(),
            pulse: Pulse::new(round_trip),
            certificate_until,
            leaving: AtomicBool::new(false),
            ended: watch::Sender::new(None),
            stop: CancellationToken::new(),
        });
        let writing = shared.clone();
        tasks.spawn(async move {
            let written = AtomicU64::new(0);
            match writing.stop.run_until_cancelled(outgoing.write_to(&mut connection, &written)).await {
                Some(result) => {
                    // The other end may have sent acks before it closed: give the reader time to read them.
                    let read = async { writing.ended.subscribe().wait_for(Option::is_some).await.map(drop) };
                    let _ = tokio::time::timeout(FAREWELL_MAX, read).await;
                    writing.end(result.err().unwrap_or(Ended::Stopped));
                }
                None => {
                    let farewell =
                        async { outgoing.flush_to(&mut connection).await.ok().map(|()| connection.shutdown()) };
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
        Connection { shared, opener: None }
    }

    /// Whether the peer supports chunked transfer of large versions.
    pub fn takes_pieces(&self) -> bool {
        self.shared.abilities.takes_pieces
    }

    /// Whether the peer stores chunks of segments, and assembles versions from them.
    pub fn takes_segments(&self) -> bool {
        self.shared.abilities.takes_segments
    }

    /// Whether the peer expands a body that is a patch.
    pub fn takes_deltas(&self) -> bool {
        self.shared.abilities.takes_deltas
    }

    /// Whether data waits for the network, in either session.
    pub fn is_network_limited(&self) -> bool {
        self.shared.is_network_limited() || self.shared.pooled_session().is_some_and(|it| it.is_network_limited())
    }

    /// Whether spending CPU time to save bytes pays now: the network is the limit, or the connection's share of a core is not used up.
    pub fn is_saving_worthwhile(&self) -> bool {
        self.shared.meter.governor.has_time() || self.is_network_limited()
    }

    /// Counts CPU time that was spent on saving bytes against the connection's share of a core.
    pub fn note_saving_time(&self, time: Duration) {
        self.shared.meter.governor.spend(time);
    }

    /// Whether the peer stages the versions that have a slot.
    pub fn publishes(&self) -> bool {
        self.shared.abilities.publishes
    }

    /// Waits for a permit to send one chunk of a large version. The number of permits is small because each chunk is held in
    /// memory. Fails with [`Error::PeerGone`] if the connection ends.
    pub async fn chunk_turn(&self) -> Result<OwnedSemaphorePermit, Error> {
        self.shared.pieces.clone().acquire_owned().await.map_err(|_| self.shared.peer_gone_error())
    }

    /// Resolves when the connection has ended, with the reason; immediately if it already has.
    pub async fn closed(&self) -> Ended {
        let mut ended = self.shared.ended.subscribe();
        let seen = ended.wait_for(Option::is_some).await;
        seen.ok().and_then(|e| e.clone()).unwrap_or(Ended::Stopped)
    }

    /// When the peer's certificate expires, Unix milliseconds.
    pub fn certificate_until(&self) -> u64 {
        self.shared.certificate_until
    }

    /// Lists what the peer's store has declared that it cannot do.
    pub fn store_lacks(&self) -> Vec<Capability> {
        self.shared.abilities.store_lacks.clone()
    }

    /// Whether the peer announced the end of the connection, as it does every hour and when it stops, and then closed it.
    pub fn ended_as_announced(&self) -> bool {
        self.shared.leaving.load(Ordering::Acquire)
            && matches!(*self.shared.ended.borrow(), Some(Ended::Goodbye(_) | Ended::Closed))
    }

    /// Returns the peer's version and commit.
    pub fn release(&self) -> &str {
        &self.shared.release
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.outbox.control(&Frame::connection(Message::Goodbye("closed".into())));
        self.shared.stop.cancel();
    }
}

impl Shared {
    fn peer_gone_error(&self) -> Error {
        Error::PeerGone(self.ended.borrow().clone().unwrap_or(Ended::Closed))
    }

    fn is_network_limited(&self) -> bool {
        self.pool.as_ref().map_or_else(|| self.outbox.is_full(), Pool::is_network_limited)
    }

    fn register(&self, waiter: Waiter) -> Result<u32, Error> {
        let mut waiting = self.waiting.lock();
        if waiting.ended {
            return Err(self.peer_gone_error());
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
                    self.ping_after(Duration::ZERO);
                    Ok(())
                }
            };
            match handled {
                Err(Ended::Silent) if reader.extend_timeout(|heard_at| self.down_at(heard_at)) => {}
                Err(ended) => return ended,
                Ok(()) => {}
            }
        }
    }

    /// Returns when a peer that was last heard at `heard_at` counts as down. Progress of its pool shows that the link is only
    /// congested.
    fn down_at(&self, heard_at: Instant) -> Instant {
        let alive_at = self.pool_snapshot().and_then(|pool| pool.busy_at).map_or(heard_at, |at| at.max(heard_at));
        let silence_max = SILENCE_MAX.max(self.pulse.round_trip().base * SILENT_ROUND_TRIPS_MAX);
        (alive_at + silence_max).min(heard_at + SENDER_SILENCE_MAX)
    }

    /// Sends a ping if the last one is at least `pause` old.
    fn ping_after(&self, pause: Duration) {
        if self.pulse.since_ping() >= pause {
            self.outbox.control(&Frame::connection(Message::Ping(self.pulse.ping())));
        }
    }

    fn on_frame(&self, frame: Frame, cost: usize) -> Result<(), Ended> {
        self.outbox.check_waiting()?;
        match frame.message {
            Message::Ack(ack) => self.on_ack(frame.stream, ack)?,
            Message::Credit(bytes) => self.on_credit(frame.stream, bytes as usize)?,
            Message::Hello(hello) => match self.waiting.lock().streams.remove(&frame.stream) {
                Some(Waiter::Hello(tell)) => drop(tell.send(hello)),
                Some(Waiter::Call(tell, _turn)) => drop(tell.send(hello)),
                _ => return Err(Ended::Protocol("unexpected Hello frame")),
            },
            // The send fails if the caller has given up, which is fine.
            Message::Answer(answer) => match self.waiting.lock().streams.remove(&frame.stream) {
                Some(Waiter::Answer(tell, _turn)) => drop(tell.send((answer, frame_bytes(cost)))),
                _ => return Err(Ended::Protocol("Answer frame without a matching request")),
            },
            Message::Found(found) => match self.waiting.lock().streams.remove(&frame.stream) {
                Some(Waiter::Found(tell, _turn)) => drop(tell.send(found)),
                _ => return Err(Ended::Protocol("Found frame without a matching request")),
            },
            Message::Ping(number) => {
                self.outbox.control(&Frame::connection(Message::Pong { number, clock_millis: None }));
            }
            Message::Pong { number, clock_millis } => {
                self.pulse.pong(number, clock_millis);
                if number < FIRST_PINGS && self.pooling.get().is_some() {
                    self.ping_after(Duration::ZERO);
                }
            }
            Message::Goodbye(reason) => {
                self.leaving.store(true, Ordering::Release);
                if self.waiting.lock().streams.is_empty() {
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
            | Message::Held(_)
            | Message::Drill(_) => {
                return Err(Ended::Protocol("the receiver sent a frame that only a sender may send"));
            }
        }
        Ok(())
    }

    fn on_ack(&self, stream: u32, ack: Ack) -> Result<(), Ended> {
        let mut waiting = self.waiting.lock();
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

    fn on_credit(&self, stream: u32, bytes: usize) -> Result<(), Ended> {
        if stream == 0 {
            return self.flow.add_credit(bytes);
        }
        // Without a waiter, the version was acknowledged in the meantime.
        if let Some(Waiter::Push { credit, .. }) = self.waiting.lock().streams.get(&stream) {
            check_credit(credit, bytes, self.flow.windows.stream_bytes)?;
            credit.add_permits(bytes);
        }
        Ok(())
    }

    /// Ends the connection: everything that waits for it gets an error.
    fn end(&self, ended: Ended) {
        self.ended.send_if_modified(|seen| {
            let first = seen.is_none();
            seen.get_or_insert(ended.clone());
            first
        });
        self.stop.cancel();
        let streams = {
            let mut waiting = self.waiting.lock();
            waiting.ended = true;
            std::mem::take(&mut waiting.streams)
        };
        for waiter in streams.into_values() {
            if let Waiter::Push { credit, .. } = waiter {
                credit.close();
            }
        }
        self.flow.close();
        self.pieces.close();
        self.outbox.close();
        self.close_pool(&ended);
    }
}
