//! The listener of the private API: authenticates callers and serves their requests concurrently.
//!
//! It speaks HTTP/2 over mutual TLS. Each call is its own HTTP request with its own flow control window, so a caller can
//! transfer many versions in parallel on one connection. Their writes share the drives' group commits, as S3 requests do. Only
//! the configured identities are allowed. `node.rs` runs it; `object` and `storage_object::admin::drill` do the work.
mod answer;
mod audit;
mod commands;
mod json;

use super::framing::{self, MessageReader};
use super::message::{
    AUDIT_OPERATION, ApiAnswer, ApiCall, ApiRequest, PATH_PREFIX, PROTOCOL_VERSION, UNKNOWN_OPERATION, status_of,
};
use super::operations::{Payload, account_server, bucket_server, object_server};
use super::remote::RemoteReads;
use super::{DrillReply, PieceRequest, ShownCertificate, StoreHealth};
use answer::{HttpAnswer, RequestOutcome, respond};
use commands::ReplicatorRelease;
use futures::{StreamExt, stream};
use hyper::Method;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage_core::clock::Clock;
use storage_core::identity::{self, Identity, ServerCertificate};
use storage_core::listen::{Accepted, Acceptor, Activity, DRAIN_MAX, HANDSHAKE_MAX, OpenFileLimit, SlotLimits, Stream};
use storage_core::metrics::Metrics;
use storage_core::worker::{Worker, Workers};
use storage_object::{Body, Error, Objects, coordination};
use storage_s3::admin::relay::Relay;
use storage_s3::provision::Provisioner;
use storage_services::account::Accounts;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

/// The maximum number of connections. A replicator holds one, or two while it replaces that.
const CONNECTIONS_MAX: usize = 64;
/// How long a TLS handshake must have taken before a new connection may replace it at that limit.
const STALL: Duration = Duration::from_millis(500);
/// The maximum number of concurrent requests per connection. Further requests wait at the caller.
pub const REQUESTS_MAX: u32 = 2048;
/// The HTTP/2 flow control window of one request. With a round trip of 1 ms, it allows 500 MB/s.
pub const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// Flow control window of a connection: bytes of all its bodies that are not stored yet.
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// The maximum number of bytes of one response that are buffered for sending.
const SEND_BYTES: usize = 512 << 10;
/// The maximum size of an HTTP/2 frame. It spans four TLS records, so that a body needs few frames.
pub const FRAME_BYTES: u32 = 64 << 10;
/// The interval between keep-alive pings, and the timeout after which an unresponsive connection is closed.
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);
pub const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Age at which a connection is closed; callers replace theirs earlier.
const LIFETIME: Duration = Duration::from_hours(1);
/// How long a replicator's poll for proxied reads waits before it returns empty.
const WANTED_MAX: Duration = Duration::from_secs(30);

/// The listen address, TLS files and allowed clients of the private API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiSettings {
    /// The address to listen on. Port 0 selects any free port.
    pub listen: SocketAddr,
    /// The files with the store's certificate and private key, and with the CAs that verify client certificates.
    pub files: identity::IdentityFiles,
    /// The certificate URIs of the clients that may connect. All other clients are refused.
    pub clients: Vec<String>,
}

/// The server for a store's private API, which replicators call over mutual TLS.
pub struct ApiServer {
    objects: Objects,
    /// Reads for the replicator to answer.
    remote_reads: RemoteReads,
    identity: Arc<Identity>,
    /// The certificate of the S3 listener.
    s3: Option<Arc<ServerCertificate>>,
    /// The accounts that CLI commands change through this API.
    accounts: Option<Arc<Accounts>>,
    provisioner: Option<Arc<Provisioner>>,
    /// Admin commands for the replicator to run.
    relay: Relay,
    clients: BTreeSet<String>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    /// The workers that outlast a term on a node of a cluster.
    node_workers: Option<Workers>,
    /// Whether this node has no primary, and only reports on the store.
    is_read_only: bool,
}

impl ApiServer {
    /// Creates a server for `objects` that only accepts `clients`. From then on, the store can ask those clients to fetch a
    /// missing version from another site.
    pub fn new(
        objects: Objects,
        identity: Arc<Identity>,
        clients: Vec<String>,
        metrics: Arc<Metrics>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let remote_reads = RemoteReads::default();
        objects.reader.set_neighbour(Arc::new(remote_reads.clone()));
        ApiServer {
            objects,
            remote_reads,
            identity,
            s3: None,
            accounts: None,
            provisioner: None,
            relay: Relay::default(),
            clients: clients.into_iter().collect(),
            metrics,
            clock,
            node_workers: None,
            is_read_only: false,
        }
    }

    /// Adds the S3 listener's certificate to the health report that callers receive.
    pub fn with_s3_certificate(mut self, s3: Option<Arc<ServerCertificate>>) -> Self {
        self.s3 = s3;
        self
    }

    /// Enables the operations that manage the store's users, groups, policies and access keys.
    pub fn with_accounts(mut self, accounts: Arc<Accounts>) -> Self {
        self.accounts = Some(accounts);
        self
    }

    /// Enables the operations that describe, create and change buckets.
    pub fn with_provisioner(mut self, provisioner: Arc<Provisioner>) -> Self {
        self.provisioner = Some(provisioner);
        self
    }

    /// Lets replicators take the admin commands in this queue.
    pub fn with_relay(mut self, relay: Relay) -> Self {
        self.relay = relay;
        self
    }

    /// The certificates that the listeners of the process show now.
    fn certificates(&self) -> Vec<ShownCertificate> {
        let shown = |whose: &str, (from_millis, until_millis): (u64, u64)| ShownCertificate {
            whose: whose.into(),
            from_millis,
            until_millis,
        };
        let s3 = self.s3.iter().map(|s3| shown("the S3 listener's", s3.valid_millis()));
        s3.chain(self.identity.valid_millis().map(|valid| shown("the private API's", valid))).collect()
    }

    /// Returns the server's TLS identity: its certificate and the CAs that it trusts.
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Serves requests until `stop` is cancelled, then lets the in-flight requests finish.
    pub async fn run(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let connections_max = OpenFileLimit::of_process().for_control(CONNECTIONS_MAX);
        let limits = SlotLimits { connections_max, per_address_max: usize::MAX, stall: STALL, waits_when_full: true };
        let mut acceptor = Acceptor::new("private API", listener, limits);
        let fresh = self.identity.clone().keep_fresh_as(Worker::start("certificate/private-api"), stop.clone());
        let accept = async {
            while let Some(Accepted { stream, client, slot }) = acceptor.accept(&stop).await {
                let Some(slot) = slot else { continue };
                let connection = self.clone().serve(Box::new(stream), client, slot.activity(), stop.clone());
                let metrics = self.metrics.clone();
                acceptor.spawn(async move {
                    if slot.run(connection).await.is_none() {
                        metrics.caller_refused("handshake");
                    }
                });
            }
        };
        tokio::join!(fresh, accept);
        acceptor.drain().await;
    }

    /// Does the TLS handshake and checks that the certificate belongs to an allowed caller.
    async fn authenticate(
        &self,
        tcp: Box<dyn Stream>,
    ) -> Result<(TlsStream<Box<dyn Stream>>, identity::CertificateSubject), (&'static str, String)> {
        let acceptor = TlsAcceptor::from(self.identity.configs().server);
        let line = acceptor.accept(tcp).await.map_err(|err| ("certificate", err.to_string()))?;
        let named = identity::subject_of(line.get_ref().1.peer_certificates());
        let named = named.map_err(|err| ("name", err.to_string()))?;
        if !self.clients.contains(&named.uri) {
            return Err(("unknown_client", format!("{} is not a configured client of the private API", named.uri)));
        }
        Ok((line, named))
    }

    async fn dispatch(
        self: Arc<Self>,
        request: hyper::Request<Incoming>,
        release: &ReplicatorRelease,
        leaving: CancellationToken,
    ) -> HttpAnswer {
        if let Err(refusal) = release.check() {
            return respond(Err(refusal));
        }

        match request.uri().path().strip_prefix(PATH_PREFIX) {
            // These are not counted, because they use no drive, and the S3 listener counts the admin request itself.
            Some("NextCommand" | "CommandReply") => respond(commands::answer(&self, request, release, &leaving).await),
            Some(name) if let Some(name) = json::find(name) => {
                respond(Box::pin(json::answer(&self, name, request.into_body(), &leaving)).await)
            }
            Some(AUDIT_OPERATION) => respond(audit::record(&self, request.into_body()).await),
            // These changes have several steps, so they finish even if the caller goes away.
            Some("Accounts" | "Provision" | "Pools" | "Lifecycle") => {
                let answered = tokio::spawn(audit::answer(self, request, leaving)).await;
                answered.unwrap_or_else(|error| respond(Err(Error::unavailable(error))))
            }
            _ => self.answer(request, &leaving).await,
        }
    }

    /// Reads, answers and counts one request.
    async fn answer(&self, request: hyper::Request<Incoming>, leaving: &CancellationToken) -> HttpAnswer {
        let started = Instant::now();
        let (operation, outcome) = match read(request).await {
            Ok((call, reader)) => (call.operation(), self.ask(call, reader, leaving).await),
            Err(error) => ("Unknown", Err(error)),
        };
        if matches!(outcome, Err(Error::Unavailable(_))) && !leaving.is_cancelled() {
            match operation {
                "Apply" | "ApplyEncrypted" | "Register" | "Commit" | "CommitProgress" | "Deregister"
                | "JoinDocument" | "Scratch" | "PutPiece" | "PutEncryptedPiece" | "ApplyPieces" | "ForgetPieces"
                | "Accounts" | "SetDestinations" | "RestoreData" => self.metrics.write_without_quorum(),
                _ => self.metrics.read_without_quorum(),
            }
        }
        // These wait for others, so their duration says nothing about the store.
        let took = (!matches!(operation, "Changes" | "Wanted" | "Lend" | "Coordinate")).then(|| started.elapsed());
        self.metrics.request(operation, outcome.as_ref().map_or_else(status_of, |_| 200), took, None);
        respond(outcome)
    }

    async fn ask(&self, call: ApiCall, body: MessageReader<Incoming>, leaving: &CancellationToken) -> RequestOutcome {
        let objects = &self.objects;
        if self.is_read_only && !matches!(call, ApiCall::Hello | ApiCall::Health | ApiCall::Workers) {
            return Err(Error::Unavailable("the store has no primary node".into()));
        }
        let answer = match call {
            ApiCall::Hello => ApiAnswer::Hello { protocol: PROTOCOL_VERSION, origin: objects.origin().clone() },
            // The server adds what the object layer does not know to the next three answers.
            ApiCall::Health => {
                ApiAnswer::Health(StoreHealth { certificates: self.certificates(), ..objects.health().await })
            }
            ApiCall::Completeness { result } => {
                Box::pin(objects.completeness.load_completeness()).await?;
                if let Some((state, checked_end)) = result {
                    Box::pin(objects.completeness.set_completeness(state, &checked_end)).await?;
                }
                ApiAnswer::Completeness(objects.completeness.current().map(|state| (state, objects.feed.end())))
            }
            ApiCall::Workers => ApiAnswer::Workers(
                self.node_workers.iter().chain([objects.workers()]).flat_map(Workers::list).collect(),
            ),
            ApiCall::RestoreData { bucket, key, id } => {
                Box::pin(objects.replicas.repair_data(&bucket, &key, id, body.rest())).await?;
                ApiAnswer::Done
            }
            ApiCall::ReadVersion { bucket, key, id, .. } => {
                let (size_bytes, bytes) = objects.reader.version_bytes(&bucket, &key, id).await?;
                return Ok((ApiAnswer::Bytes { size_bytes }, Payload::Bytes(bytes)));
            }
            ApiCall::ReadRange { bucket, key, id, range, .. } => {
                let size_bytes = range.end - range.start;
                let bytes = objects.reader.version_range(&bucket, &key, id, range).await?;
                return Ok((ApiAnswer::Bytes { size_bytes }, Payload::Bytes(bytes)));
            }
            ApiCall::Apply { bucket, version, has_body, traceparent } => {
                let body = has_body.then(|| body.rest());
                ApiAnswer::Applied(objects.replicas.apply(&bucket, *version, body, traceparent).await?)
            }
            ApiCall::Scratch { bucket, request } => match objects.drill(&bucket, request).await? {
                DrillReply::Nothing => ApiAnswer::Done,
                DrillReply::Made(id) => ApiAnswer::Made(id),
                DrillReply::Read(bytes) => {
                    let (size_bytes, bytes) = (bytes.len() as u64, stream::iter([Ok(bytes)]).boxed());
                    return Ok((ApiAnswer::Bytes { size_bytes }, Payload::Bytes(bytes)));
                }
            },
            ApiCall::Piece { bucket, request } => self.ask_piece(&bucket, request, body.rest()).await?,
            ApiCall::Wanted { buckets, is_incomplete, wait_millis } => {
                let wait = Duration::from_millis(wait_millis).min(WANTED_MAX);
                self.remote_reads.set_incomplete(is_incomplete);
                ApiAnswer::Wanted(leaving.run_until_cancelled(self.remote_reads.next(&buckets, wait)).await.flatten())
            }
            ApiCall::Coordinate { request } => {
                let waits = matches!(*request, coordination::Request::NextProposal { .. });
                let coordinating = Box::pin(objects.coordinator.coordinate(*request, Some(body.rest())));
                let (reply, data) = match waits {
                    true => {
                        leaving.run_until_cancelled(coordinating).await.unwrap_or(Ok((coordination::Reply::Done, None)))
                    }
                    false => coordinating.await,
                }?;
                return Ok((ApiAnswer::Coordinated(Box::new(reply)), data.map_or(Payload::Nothing, Payload::Bytes)));
            }
            ApiCall::Lend { number, found } => {
                self.remote_reads.answer(number, found, body.rest()).await;
                ApiAnswer::Done
            }
            ApiCall::Accounts { .. } if self.accounts.is_none() => {
                return Err(Error::Invalid("account management is not available on this store".into()));
            }
            // A poll of the feed waits without a limit, which would keep the connection from closing.
            ApiCall::Changes { .. } => {
                let answered = leaving.run_until_cancelled(self.ask_declared(&call)).await;
                return answered.unwrap_or_else(|| Err(Error::Unavailable("the connection is closing".into())));
            }
            _ => return self.ask_declared(&call).await,
        };
        Ok((answer, Payload::Nothing))
    }

    /// Answers one of [`crate::operations`]. A server that lacks a service does not know its operations.
    async fn ask_declared(&self, call: &ApiCall) -> RequestOutcome {
        if let Some(answer) = object_server::answer_tagged(&self.objects, call).await? {
            return Ok(answer);
        }
        if let Some(provisioner) = &self.provisioner
            && let Some(answer) = bucket_server::answer_tagged(provisioner, call).await?
        {
            return Ok(answer);
        }
        if let Some(accounts) = &self.accounts
            && let Some(answer) = account_server::answer_tagged(accounts, call).await?
        {
            return Ok(answer);
        }
        Err(Error::Invalid(format!("{} {UNKNOWN_OPERATION}", call.operation())))
    }

    /// Answers a request about pieces; `body` holds the bytes of the piece that is stored.
    async fn ask_piece(&self, bucket: &str, request: PieceRequest, body: Body) -> Result<ApiAnswer, Error> {
        Ok(match request {
            PieceRequest::Put { id, layout, number, crc64nvme } => {
                self.objects.replicas.put_piece(bucket, id, layout, number, crc64nvme, body).await?;
                ApiAnswer::Done
            }
            PieceRequest::Held { id, layout } => {
                ApiAnswer::Held(self.objects.replicas.pieces(bucket, id, layout).await?)
            }
            PieceRequest::Apply { version, layout, traceparent } => {
                ApiAnswer::Applied(self.objects.replicas.apply_pieces(bucket, *version, layout, traceparent).await?)
            }
            PieceRequest::Forget { before_millis } => {
                ApiAnswer::Forgotten(self.objects.replicas.forget_pieces(bucket, before_millis).await?)
            }
        })
    }

    /// Creates a server with this one's identity and clients, for the object layer of one term.
    pub fn for_term(&self, objects: Objects, is_read_only: bool) -> ApiServer {
        let clients = self.clients.iter().cloned().collect();
        let server = ApiServer::new(objects, self.identity.clone(), clients, self.metrics.clone(), self.clock.clone());
        ApiServer { s3: self.s3.clone(), node_workers: Some(self.objects.workers().clone()), is_read_only, ..server }
    }

    /// Serves one connection until the caller closes it, it is too old, or `stop`.
    pub async fn serve(
        self: Arc<Self>,
        tcp: Box<dyn Stream>,
        from: SocketAddr,
        activity: Arc<Activity>,
        stop: CancellationToken,
    ) {
        let from = from.to_string();
        let proven = tokio::time::timeout(HANDSHAKE_MAX, self.authenticate(tcp)).await;
        let (line, named) = match proven.unwrap_or_else(|_| Err(("handshake", "the TLS handshake timed out".into()))) {
            Ok(proven) => proven,
            Err((reason, detail)) => {
                self.metrics.caller_refused(reason);
                tracing::warn!(from, reason, detail, "Refused a connection to the private API.");
                return;
            }
        };
        // An authenticated connection is never replaced; HTTP/2 pings detect a dead one.
        activity.clear_stall();
        tracing::info!(from, client = named.uri, "A replicator connected.");
        let expires_in = Duration::from_millis(named.not_after_millis.saturating_sub(self.clock.now_millis()));
        let leaving = stop.child_token();
        let service = {
            let leaving = leaving.clone();
            let release = Arc::new(ReplicatorRelease::default());
            service_fn(move |request| {
                let release = release.clone();
                let server = self.clone();
                let leaving = leaving.clone();
                async move { Ok::<_, Infallible>(server.dispatch(request, &release, leaving).await) }
            })
        };
        let connection = builder().serve_connection(TokioIo::new(line), service);
        let mut connection = std::pin::pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            _ = tokio::time::timeout(LIFETIME.min(expires_in), stop.cancelled()) => {
                leaving.cancel();
                connection.as_mut().graceful_shutdown();
                match tokio::time::timeout(DRAIN_MAX, connection).await {
                    Ok(ended) => ended,
                    Err(_) => return tracing::warn!(from, "Cancelled a replicator's requests that outlasted the drain timeout."),
                }
            }
        };
        match ended {
            Ok(()) => tracing::info!(from, "A replicator disconnected."),
            Err(error) => tracing::info!(from, err = %error, "Connection to a replicator failed."),
        }
    }
}

fn builder() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(REQUESTS_MAX)
        // A caller that cancels all of its requests together is no attacker: it is authenticated.
        .max_pending_accept_reset_streams(REQUESTS_MAX as usize)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .max_send_buf_size(SEND_BYTES)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(SILENCE_MAX);
    builder
}

/// Decodes the call at the start of a request, and returns it with a reader for the rest of the body.
async fn read(request: hyper::Request<Incoming>) -> Result<(ApiCall, MessageReader<Incoming>), Error> {
    let (head, body) = request.into_parts();
    let operation = head.uri.path().strip_prefix(PATH_PREFIX).filter(|_| head.method == Method::POST);
    let unknown = || {
        let (method, path) = (&head.method, head.uri.path());
        Error::Invalid(format!("{method} {path} {UNKNOWN_OPERATION}; it speaks version {PROTOCOL_VERSION}"))
    };
    let operation = operation.ok_or_else(unknown)?;
    let mut reader = MessageReader::new(body);
    let message =
        reader.message().await?.ok_or_else(|| Error::Invalid("the private API request has an empty body".into()))?;
    let question = ApiRequest::from_bytes(operation, &message);
    let question = question.map_err(|err| Error::Invalid(format!("{operation}: {err}")))?;
    Ok((question.ok_or_else(unknown)?.call, reader))
}

const _: () = assert!(framing::MESSAGE_BYTES_MAX < u32::MAX as usize, "a length takes four bytes");
