//! Serves one authenticated peer connection. Versions are passed to the receiver concurrently, and each is acknowledged
//! as soon as it completes.
//!
//! Memory use is bounded by the flow-control windows announced in Hello: bytes use up credit when they arrive, and the
//! credit is returned once the store has consumed them. Authorization is left to the receiver.
use super::pools::Owner;
use super::turns::Turns;
use super::{Refusal, Server};
use crate::connection::{
    self, CALLS_MAX, Ended, FrameReader, Outbox, Outgoing, PING_INTERVAL, POOLED_BODIES_PER_PRIORITY,
    POOLED_OUTBOX_BYTES, POOLED_READS_MAX, Window,
};
use crate::frame::read::{ReadAnswer, ReadRequest};
use crate::frame::reconcile::Answer;
use crate::frame::{Compression, Frame, Hello, Message, PADDING, Put, PutBody, Windows, old_release};
use crate::governor::Governor;
use crate::instances::{Presence, STILL_CONNECTED};
use crate::ordered::{Slot, take_slot};
use crate::pool::Pool;
use crate::{Ack, Incoming, KnownPeer, Receiver};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use isthmus_link::planted::{self, Planted};
use isthmus_link::{Reason, Why};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use storage_protocol::Body;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum number of comparison and similar requests served concurrently. Each reads from the store's drives.
const QUESTIONS_AT_ONCE: usize = 2;
/// The maximum number of comparison and similar requests that are waiting or being served on one connection. A
/// well-behaved peer requests only a few pages at once.
const QUESTIONS_MAX: usize = 64;
/// How many reads are answered at once, each with at most half a MiB in memory.
const READS_AT_ONCE: usize = 4;
/// The most reads of one connection that wait or are being answered; a well-behaved peer has a quarter of that under
/// way.
const READS_MAX: usize = 64;
/// The most bytes of whole bodies that the store works on at once, for one connection: each takes three times its size there.
const STORING_BYTES: usize = 8 << 20;
/// Smaller bodies do not count against `STORING_BYTES`, so that they never wait behind large ones.
const STORING_BYTES_MIN: usize = 64 << 10;
/// The most streamed bodies that the store works on at once, for a pooled session. It exceeds the number that a sender may leave
/// incomplete, so some of them can always finish.
const POOLED_BODIES_AT_ONCE: usize = 2 * POOLED_BODIES_PER_PRIORITY + 2;
/// How long sending the last frames may take.
const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// When to retry a version that came after Goodbye: by then the sender has connected again.
const RETRY_AFTER_GOODBYE_MS: u64 = 500;
/// How often a busy connection records that its process is heard, and checks that no earlier one has returned.
const RENEW_INTERVAL: Duration = Duration::from_millis(250);
const TOO_LARGE: &str = "the response exceeds the maximum frame size";

/// The server side of an authenticated peer connection that has completed the Hello handshake.
pub(super) struct Session {
    server: Arc<Server>,
    pub(super) known: KnownPeer,
    uri: String,
    /// The certificates that the peer has presented.
    chain: Vec<CertificateDer<'static>>,
    outbox: Outbox,
    governor: Governor,
    /// The pool that carries this session, if it is not on a single connection.
    pub(super) pool: Option<Pool>,
    windows: Windows,
    /// The flow-control window of all streams together.
    window: Window,
    streams: Mutex<HashMap<u32, StreamState>>,
    /// Signals that a stream has ended: a draining connection then checks whether it was the last.
    fewer: Notify,
    receives: Turns,
    storing: Semaphore,
    pooled_bodies: Semaphore,
    questions: Semaphore,
    questions_waiting: AtomicUsize,
    /// A separate limit for proxied reads, so that a waiting S3 client is not delayed by slow comparisons.
    reads: Semaphore,
    /// Reads for a resync wait here first, so that they do not queue ahead of proxied reads.
    resync_reads: Semaphore,
    reads_waiting: AtomicUsize,
    calls: Arc<Semaphore>,
    lifetime: Duration,
    /// Cancelled when the connection has ended: the writer sends what is waiting and stops.
    over: CancellationToken,
    tasks: TaskTracker,
}

/// A version from its Put until both its ack was sent and its End has come.
struct StreamState {
    was_acked: bool,
    /// The body, while it is still arriving.
    body: Option<(mpsc::UnboundedSender<Piece>, Arc<Window>)>,
}

/// The data or the end of a streamed body. Their channel needs no bound, because the stream's flow-control window limits it.
enum Piece {
    Data(Bytes, usize),
    End,
    Aborted,
}

impl Session {
    /// Creates a session, and starts the task that writes its frames.
    pub(super) fn start(
        server: Arc<Server>,
        (known, uri): Owner,
        chain: Vec<CertificateDer<'static>>,
        writer: impl AsyncWrite + Unpin + Send + 'static,
        pool: Option<Pool>,
        lifetime: Duration,
        tasks: &TaskTracker,
    ) -> Arc<Self> {
        let windows = server.settings.windows_of(pool.is_some());
        let (outbox, outgoing) =
            if pool.is_some() { connection::outbox_of(POOLED_OUTBOX_BYTES) } else { connection::outbox() };
        let session = Arc::new(Session {
            pool,
            windows,
            window: Window::new(windows.connection_bytes),
            pooled_bodies: Semaphore::new(POOLED_BODIES_AT_ONCE),
            resync_reads: Semaphore::new(READS_AT_ONCE),
            receives: Turns::new(server.settings.receives_max),
            storing: Semaphore::new(STORING_BYTES),
            questions: Semaphore::new(QUESTIONS_AT_ONCE),
            questions_waiting: AtomicUsize::new(0),
            reads: Semaphore::new(READS_AT_ONCE),
            reads_waiting: AtomicUsize::new(0),
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
            server,
            known,
            uri,
            chain,
            outbox,
            governor: Governor::default(),
            streams: Mutex::default(),
            fewer: Notify::new(),
            lifetime,
            over: CancellationToken::new(),
            tasks: tasks.clone(),
        });
        tasks.spawn(session.clone().write(outgoing, writer));
        session
    }

    /// Writes frames until the connection ends, then flushes the queued frames and closes the TLS session.
    async fn write(self: Arc<Self>, mut outgoing: Outgoing, mut connection: impl AsyncWrite + Unpin) {
        let written = self.server.counters.bytes_out.clone();
        if self.over.run_until_cancelled(outgoing.write_to(&mut connection, &written)).await.is_some() {
            self.over.cancel();
            return;
        }
        let farewell = async {
            outgoing.flush_to(&mut connection).await.ok();
            connection.shutdown().await.ok();
        };
        let _ = tokio::time::timeout(FAREWELL_MAX, farewell).await;
    }

    /// Reads frames until the connection ends; returns the reason. Versions already handed to the receiver are
    /// finished.
    pub(super) async fn run<R>(
        self: &Arc<Self>,
        mut reader: FrameReader<R>,
        presence: Option<Presence>,
        stop: CancellationToken,
    ) -> Ended
    where
        R: AsyncRead + Unpin,
    {
        let ended = self.serve_frames(&mut reader, presence, stop).await;
        // The channels of incomplete bodies close here: the receiver sees an error, never a short body.
        self.streams.lock().clear();
        self.over.cancel();
        if matches!(ended, Ended::Goodbye(_)) {
            // Closing a connection with unread bytes resets it, and the reset may overtake the last acks.
            let _ = tokio::time::timeout(FAREWELL_MAX, reader.discard()).await;
        }
        ended
    }

    /// Verifies the peer's certificate again if the trusted CAs have changed since `checked`.
    fn is_trusted(&self, checked: &mut Option<Arc<ServerConfig>>) -> bool {
        let configs = self.server.identity.configs();
        checked.replace(configs.server.clone()).is_some_and(|before| Arc::ptr_eq(&before, &configs.server))
            || configs.verify_under(&self.known.authority, &self.chain, self.server.clock.now_millis()).is_ok()
    }

    async fn serve_frames<R>(
        self: &Arc<Self>,
        reader: &mut FrameReader<R>,
        presence: Option<Presence>,
        stop: CancellationToken,
    ) -> Ended
    where
        R: AsyncRead + Unpin,
    {
        let mut ping = tokio::time::interval(PING_INTERVAL);
        ping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        let mut pings = 0;
        let mut checked = None;
        let mut leave_at = Instant::now() + self.lifetime;
        let mut leaving = None;
        let mut renew_at = Instant::now();
        loop {
            let reason = tokio::select! {
                            frame = reader.next() => {
                                if let Some(presence) = &presence && frame.is_ok() && renew_at <= Instant::now() {
                                    if !presence.renew() {
                                        return Ended::Goodbye(STILL_CONNECTED.into());
                                    }
                                    renew_at = Instant::now() + RENEW_INTERVAL;
                                }
                                match frame.and_then(|(frame, cost)| self.on_frame(frame, cost, leaving.is_some())) {
                                    Ok(()) => None,
                                    Err(ended) => return ended,
                                }
                            }
                            _ = ping.tick() => {
                                pings += 1;
                                self.outbox.control(&Frame::connection(Message::Ping(pings)));
                                if (self.server.resolver)(&self.uri).as_ref() != Some(&self.known) {
                                    return Ended::Goodbye("the Peer resource for this connection was removed or changed".into());
                                }
                                // The peer may have connected before this site's own connection showed its release.
                                if self.server.receiver.has_old_release(&self.known.peer) {
            let refusal = old_release(&self.known.site);
                                    self.outbox.control(&Frame::connection(Message::Goodbye(refusal.clone())));
                                    return Ended::Goodbye(refusal);
                                }
                                if !self.is_trusted(&mut checked) {
                                    return Ended::Goodbye("the certificate of this connection is no longer trusted".into());
                                }
                                None
                            }
                            () = self.over.cancelled() => return Ended::Closed,
                            () = stop.cancelled(), if leaving.is_none() => Some("the site is shutting down"),
                            () = tokio::time::sleep_until(leave_at) => match leaving {
                                None => Some("the connection reached its maximum age"),
                                Some(reason) => return Ended::Goodbye(format!("{reason}; in-flight transfers were aborted")),
                            },
                            () = self.fewer.notified(), if leaving.is_some() => None,
                        };
            if let Some(reason) = reason {
                self.outbox.control(&Frame::connection(Message::Goodbye(reason.into())));
                leaving = Some(reason);
                leave_at = Instant::now() + self.server.settings.drain;
            }
            if let Some(reason) = leaving
                && (self.streams.lock().is_empty() || planted::has(Planted::GoodbyeBeforeAcks))
            {
                return Ended::Goodbye(reason.into());
            }
        }
    }

    fn on_frame(self: &Arc<Self>, frame: Frame, cost: usize, leaving: bool) -> Result<(), Ended> {
        self.outbox.check_waiting()?;
        let stream = frame.stream;
        match frame.message {
            Message::Put(put) => self.on_put(stream, *put, cost, leaving),
            Message::Data(bytes) => self.on_data(stream, bytes, cost),
            Message::End { aborted } => self.on_end(stream, aborted),
            Message::Hello(hello) if hello.links.is_empty() && !hello.unknown.is_empty() => {
                self.clone().on_call(stream, hello)
            }
            Message::Hello(hello) => {
                self.clone().answer_hello(stream, hello.links);
                Ok(())
            }
            Message::Ping(number) => {
                let clock_millis = Some(self.server.clock.now_millis());
                self.outbox.control(&Frame::connection(Message::Pong { number, clock_millis }));
                Ok(())
            }
            Message::Pong { .. } | Message::Unknown(PADDING) => Ok(()),
            Message::Goodbye(_) => Err(Ended::Closed),
            Message::Question(question) => {
                // A scan of an external store can take hours, and must not hold up the other requests.
                let takes_turn = !question.wants_scan();
                self.clone().on_question(stream, takes_turn, move |session| async move {
                    session.server.receiver.answer(&session.known.site, &session.known.peer, *question).await
                })
            }
            Message::Bucket(ask) => {
                // A check mostly waits for the journal. Taking turns, those of many new links would all time out.
                self.clone().on_question(stream, false, move |session| async move {
                    session.server.receiver.bucket(&session.known.site, &session.known.peer, *ask).await
                })
            }
            Message::Contents(ask) => self.clone().on_question(stream, true, move |session| async move {
                session.server.receiver.contents(&session.known.site, &session.known.peer, *ask).await
            }),
            Message::Drill(ask) => self.clone().on_question(stream, true, move |session| async move {
                session.server.receiver.drill(&session.known.site, &session.known.peer, *ask).await
            }),
            Message::Roles(news) => self.clone().on_question(stream, false, move |session| async move {
                session.server.receiver.roles(&session.known.site, &session.known.peer, news).await
            }),
            Message::Held(ask) => self.clone().on_question(stream, false, move |session| async move {
                Answer::Held(
                    session.server.receiver.held_segments(&session.known.site, &session.known.peer, *ask).await,
                )
            }),
            Message::Unknown(_) => {
                self.server.counters.refuse(Refusal::UnknownFrame);
                Ok(())
            }
            Message::Read(read) => self.clone().on_read(stream, *read),
            Message::Ack(_) | Message::Credit(_) | Message::Answer(_) | Message::Found(_) => {
                Err(Ended::Protocol("the sender sent a frame that only a receiver may send"))
            }
        }
    }

    /// Answers a request for link epochs, on its own task because the journal may have to be read.
    fn answer_hello(self: Arc<Self>, stream: u32, links: Vec<String>) {
        self.tasks.clone().spawn(async move {
            let Ok(_turn) = self.receives.take("").await else { return };
            let message = Message::Hello(self.server.hello(&self.known.site, &links).await);
            self.outbox.control(&Frame { stream, message });
        });
    }

    /// Answers a call on the site channel, on its own task, which ends with the connection.
    fn on_call(self: Arc<Self>, stream: u32, call: Hello) -> Result<(), Ended> {
        let turn = self.calls.clone().try_acquire_owned().map_err(|_| Ended::Protocol("too many concurrent calls"))?;
        let Hello { versions, unknown: request, .. } = call;
        self.tasks.clone().spawn(self.over.clone().run_until_cancelled_owned(async move {
            let unknown = self.server.receiver.call(&self.known.site, &self.known.peer, request).await;
            let message = Message::Hello(Hello { versions, unknown, ..Hello::default() });
            let frame = Frame { stream, message }.encode().ok()?;
            let room = self.outbox.room(&frame).await.ok()?;
            // The peer may call again as soon as it has the response.
            drop(turn);
            self.outbox.data(frame, room);
            Some(())
        }));
        Ok(())
    }

    /// Answers a request on its own task, which ends with the connection.
    fn on_question<F>(
        self: Arc<Self>,
        stream: u32,
        takes_turn: bool,
        ask: impl FnOnce(Arc<Self>) -> F,
    ) -> Result<(), Ended>
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        if self.questions_waiting.fetch_add(1, Ordering::AcqRel) >= QUESTIONS_MAX {
            return Err(Ended::Protocol("too many concurrent requests"));
        }
        let answer = ask(self.clone());
        self.tasks.clone().spawn(async move {
            let answered = async {
                let _turn = if takes_turn { Some(self.questions.acquire().await.ok()?) } else { None };
                Some(answer.await)
            };
            if let Some(Some(answer)) = self.over.run_until_cancelled(answered).await {
                let fits = Frame { stream, message: Message::Answer(answer) };
                let too_large = || Frame { stream, message: Message::Answer(Answer::Unavailable(TOO_LARGE.into())) };
                self.outbox.control(&if fits.encode().is_ok() { fits } else { too_large() });
            }
            self.questions_waiting.fetch_sub(1, Ordering::AcqRel);
        });
        Ok(())
    }

    /// Answers a read, on its own task; the answer waits for room among the data frames.
    fn on_read(self: Arc<Self>, stream: u32, read: ReadRequest) -> Result<(), Ended> {
        let reads_max = if self.pool.is_some() { POOLED_READS_MAX } else { READS_MAX };
        if self.reads_waiting.fetch_add(1, Ordering::AcqRel) >= reads_max {
            return Err(Ended::Protocol("too many concurrent reads"));
        }
        self.tasks.clone().spawn(async move {
            let proxied = async {
                let _queued = self.resync_reads.acquire_many(read.returns.into()).await.ok()?;
                let _turn = self.reads.acquire().await.ok()?;
                let found = self.server.receiver.lend(&self.known.peer, read).await;
                let compression = match &found {
                    ReadAnswer::Version { version, .. } => Compression::of(version, false),
                    _ => Compression::Never,
                };
                let fits = Frame { stream, message: Message::Found(found) }.encode();
                let too_large = || Frame { stream, message: Message::Found(ReadAnswer::Unavailable(TOO_LARGE.into())) };
                let frame = fits.or_else(|_| too_large().encode()).ok()?;
                let is_limited = || self.pool.as_ref().map_or_else(|| self.outbox.is_full(), Pool::is_network_limited);
                let frame = self.governor.compress(frame, compression, is_limited);
                let room = self.outbox.room(&frame).await.ok()?;
                self.outbox.data(frame, room);
                Some(())
            };
            let _ = self.over.run_until_cancelled(proxied).await;
            self.reads_waiting.fetch_sub(1, Ordering::AcqRel);
        });
        Ok(())
    }

    fn on_put(self: &Arc<Self>, stream: u32, mut put: Put, cost: usize, leaving: bool) -> Result<(), Ended> {
        self.charge(cost)?;
        let slot = take_slot(&mut put.unknown).map_err(|_| Ended::Protocol("invalid slot in a Put frame"))?;
        let is_streamed = matches!(put.body, PutBody::Streamed);
        let checked = check_extension(&put, &*self.server.receiver);
        let patch_bytes = put.extension.as_ref().and_then(|it| Some(it.delta.as_ref()?.patch_bytes));
        // The body is taken out of the frame, so that its bytes are freed once the store has erasure-coded them.
        let (sender, body) = match std::mem::replace(&mut put.body, PutBody::None) {
            PutBody::Streamed => {
                let window = Arc::new(Window::new(self.windows.stream_bytes));
                let (tell, pieces) = mpsc::unbounded_channel();
                let body = ArrivingBody {
                    session: self.clone(),
                    stream,
                    window: window.clone(),
                    pieces,
                    patch_bytes_left: patch_bytes,
                    over: false,
                };
                (Some((tell, window)), Some(body.boxed()))
            }
            PutBody::Inline(bytes) => (None, Some(futures::stream::once(async move { Ok(bytes) }).boxed())),
            PutBody::None => (None, None),
        };
        {
            let mut streams = self.streams.lock();
            if stream == 0 || streams.len() >= self.windows.streams as usize {
                return Err(Ended::Protocol("too many versions in flight"));
            }
            if streams.insert(stream, StreamState { was_acked: false, body: sender }).is_some() {
                return Err(Ended::Protocol("duplicate stream ID"));
            }
        }
        if leaving {
            let why = Why::new(Reason::Unavailable, "the connection is closing");
            drop(body);
            self.send_ack(stream, Ack::Retry { after_ms: RETRY_AFTER_GOODBYE_MS, why }, cost);
            return Ok(());
        }
        if let Err(ack) = checked {
            drop(body);
            self.send_ack(stream, ack, cost);
            return Ok(());
        }
        self.server.counters.versions.fetch_add(1, Ordering::Relaxed);
        let session = self.clone();
        self.tasks.spawn(async move { session.receive(stream, put, slot, body, is_streamed, cost).await });
        Ok(())
    }

    /// Hands one version to the receiver. It runs to its end even if the connection ends: a complete version is kept.
    async fn receive(
        &self,
        stream: u32,
        put: Put,
        slot: Option<Slot>,
        body: Option<Body>,
        is_streamed: bool,
        cost: usize,
    ) {
        // A forwarded write can wait for a replicated one, so it must not take the room that this one needs.
        let bytes = if cost < STORING_BYTES_MIN || put.terms.is_some() { 0 } else { cost.min(STORING_BYTES) as u32 };
        let Ok(_room) = self.storing.acquire_many(bytes).await else { return };
        let is_pooled_body = is_streamed && self.pool.is_some() && put.terms.is_none();
        let Ok(_body) = self.pooled_bodies.acquire_many(is_pooled_body.into()).await else { return };
        let Ok(_turn) = self.receives.take(&put.link).await else { return };
        let incoming = Incoming {
            site: self.known.site.clone(),
            peer: self.known.peer.clone(),
            link: put.link,
            epoch: put.epoch,
            bucket: put.bucket,
            version: put.version,
            body,
            portion: put.portion,
            traceparent: put.traceparent,
            relayed: put.relayed,
            extension: put.extension,
        };
        let ack = match (put.terms, slot) {
            (Some(terms), _) => self.server.receiver.decide(incoming, terms).await,
            (None, Some(slot)) => self.server.receiver.stage(incoming, slot).await,
            (None, None) => self.server.receiver.receive(incoming).await,
        };
        self.send_ack(stream, ack, cost);
    }

    /// Sends the ack and releases the stream in one step: the sender may reuse the slot at once, and a connection
    /// that closes after its last stream must have sent the ack.
    fn send_ack(&self, stream: u32, ack: Ack, cost: usize) {
        self.return_credit(cost);
        {
            let mut streams = self.streams.lock();
            if let Some(state) = streams.get_mut(&stream) {
                state.was_acked = true;
                if state.body.is_none() {
                    streams.remove(&stream);
                }
            }
            self.outbox.control(&Frame { stream, message: Message::Ack(ack) });
        }
        self.fewer.notify_one();
    }

    fn on_data(&self, stream: u32, bytes: Bytes, cost: usize) -> Result<(), Ended> {
        self.charge(cost)?;
        let is_wanted = match self.streams.lock().get(&stream) {
            Some(StreamState { body: Some((tell, window)), .. }) => {
                if !window.arrived(cost) {
                    return Err(Ended::Protocol("the stream's flow-control window was exceeded"));
                }
                tell.send(Piece::Data(bytes, cost)).is_ok()
            }
            _ => return Err(Ended::Protocol("Data frame for a stream that is not open")),
        };
        if !is_wanted {
            // The receiver has decided without reading the rest.
            self.return_credit(cost);
        }
        Ok(())
    }

    fn on_end(&self, stream: u32, aborted: bool) -> Result<(), Ended> {
        let mut streams = self.streams.lock();
        let state = streams.get_mut(&stream).ok_or(Ended::Protocol("End frame for a stream that is not open"))?;
        let (tell, _) = state.body.take().ok_or(Ended::Protocol("End frame for a stream that is not open"))?;
        let _ = tell.send(if aborted { Piece::Aborted } else { Piece::End });
        if state.was_acked {
            streams.remove(&stream);
        }
        drop(streams);
        self.fewer.notify_one();
        Ok(())
    }

    fn charge(&self, cost: usize) -> Result<(), Ended> {
        if self.window.arrived(cost) {
            Ok(())
        } else {
            Err(Ended::Protocol("the connection's flow-control window was exceeded"))
        }
    }

    fn return_credit(&self, cost: usize) {
        if let Some(credit) = self.window.consumed(cost) {
            self.outbox.control(&Frame::connection(Message::Credit(credit)));
        }
    }
}

/// Checks that the receiver takes what the extension of a Put needs, and that the extension is consistent. The error is the answer.
fn check_extension(put: &Put, receiver: &dyn Receiver) -> Result<(), Ack> {
    let Some(extension) = &put.extension else { return Ok(()) };
    if let Some(ack) = extension.unsupported(receiver.takes_segments(), receiver.takes_deltas()) {
        return Err(ack);
    }

    let refused = |reason: &str| Ack::Refused(Why::new(Reason::Rejected, reason));
    if put.terms.is_some() {
        return Err(refused("a conditional write can have neither segments nor a patch"));
    }
    let size_bytes = put.version.birth.as_ref().map_or(0, |birth| birth.sent_bytes());
    extension.check(put.portion, &put.body, size_bytes).map_err(refused)
}

/// The body of a streamed version. Reading it gives credit back.
struct ArrivingBody {
    session: Arc<Session>,
    stream: u32,
    window: Arc<Window>,
    pieces: mpsc::UnboundedReceiver<Piece>,
    /// If the body is a patch, how much of it has yet to arrive.
    patch_bytes_left: Option<u64>,
    over: bool,
}

impl Stream for ArrivingBody {
    type Item = Result<Bytes, io::Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.over {
            return Poll::Ready(None);
        }
        let cut = |why| Some(Err(io::Error::new(io::ErrorKind::UnexpectedEof, why)));
        let next = match std::task::ready!(self.pieces.poll_recv(cx)) {
            Some(Piece::Data(bytes, cost)) => {
                if let Some(credit) = self.window.consumed(cost) {
                    let message = Message::Credit(credit);
                    self.session.outbox.control(&Frame { stream: self.stream, message });
                }
                self.session.return_credit(cost);
                let arrived_bytes = bytes.len() as u64;
                if self.patch_bytes_left.is_none_or(|left| arrived_bytes <= left) {
                    self.patch_bytes_left = self.patch_bytes_left.map(|left| left - arrived_bytes);
                    return Poll::Ready(Some(Ok(bytes)));
                }
                cut("the patch is longer than its declared size")
            }
            Some(Piece::End) if self.patch_bytes_left.is_some_and(|left| left > 0) => {
                cut("the patch is shorter than its declared size")
            }
            Some(Piece::End) => None,
            Some(Piece::Aborted) => cut("the sender aborted the transfer"),
            None if planted::has(Planted::CutBodyTakenForWhole) => None,
            None => cut("the connection closed before all object data arrived"),
        };
        self.over = true;
        Poll::Ready(next)
    }
}

/// Gives credit back for bytes that will never be read.
impl Drop for ArrivingBody {
    fn drop(&mut self) {
        self.pieces.close();
        while let Ok(chunk) = self.pieces.try_recv() {
            if let Piece::Data(_, cost) = chunk {
                self.session.return_credit(cost);
            }
        }
    }
}
