//! The site channel: JSON requests and responses between two sites, by topic, on the connection that replicates.
//!
//! A call and its response are additional fields of two Hello frames on a stream of their own. The response to an
//! unknown topic lacks those fields. Callers are authenticated, and each handler authorizes them.
use super::client::Connection;
use super::ordered::{POLL_TOPIC, Poll, Progress};
use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use isthmus_report::capability::Capability;
use isthmus_support::words::printable;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_model::wire::Fields;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

/// The largest request or response. It must fit into one frame.
pub const BODY_BYTES_MAX: usize = 7 << 20;
/// The most bytes of requests that are being handled, for all peers together.
const HANDLED_BYTES_MAX: usize = 64 << 20;
/// How long a handler may take.
const HANDLER_MAX: Duration = Duration::from_mins(2);
/// How long a poll may take, which includes its wait behind the data on a slow link.
const POLL_MAX: Duration = Duration::from_mins(1);
/// A peer's error message is cut off after this many characters.
const MESSAGE_CHARS_MAX: usize = 2_000;
/// The topics that wait while a peer is held, and how long they wait before they fail.
const HELD_TOPICS: [&str; 3] = ["accounts", "buckets", "offers"];
const HOLD_MAX: Duration = Duration::from_secs(5);

/// The numbers of the fields in a Hello frame.
const TOPIC: u32 = 20;
const BODY: u32 = 21;
const REFUSED: u32 = 22;
const UNAVAILABLE: u32 = 23;

/// The authenticated peer that sent a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The peer's site ID.
    pub site: String,
    /// The name of its Peer resource at this site.
    pub peer: String,
}

/// Why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer is down or did not answer in time. The request may have taken effect.
    #[error("the peer is unreachable: {0}")]
    Unreachable(String),
    /// The peer does not serve the topic, which happens on an external store, or one site cannot decode the other's message.
    #[error(
        "the peer does not support this request; its store may be external, or the sites may run different releases"
    )]
    Unsupported,
    /// The request needs manual action.
    #[error("{0}")]
    Refused(String),
    /// The request may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

/// Finds the connection to a peer by the name of its Peer resource.
#[async_trait]
pub trait Peers: Send + Sync {
    /// Returns the current connection, or why there is none to use.
    fn connection(&self, peer: &str) -> Result<Arc<Connection>, CallError>;
    /// Waits until the peer is connected.
    async fn connected(&self, peer: &str);
    /// Lists what the peer's store could not do when the peer was last connected.
    fn store_lacks(&self, peer: &str) -> Vec<Capability>;
    /// Whether the last attempt to connect to the peer has shown that its release is too old.
    fn has_old_release(&self, peer: &str) -> bool;
}

type Handler = Arc<dyn Fn(Caller, &[u8]) -> BoxFuture<'static, Result<Vec<u8>, CallError>> + Send + Sync>;

/// Sends requests to peers, and passes theirs to the handler of each topic.
pub struct SiteChannel {
    peers: Arc<dyn Peers>,
    /// The handler of each topic, or `None` once the replicator has stopped.
    handlers: Mutex<Option<BTreeMap<&'static str, Handler>>>,
    handled_bytes: Semaphore,
    held: watch::Sender<BTreeSet<String>>,
}

/// Drops the handlers of a channel when it is dropped, because they usually refer to the channel.
pub struct Serving<'a>(&'a SiteChannel);

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        let _handlers = self.0.handlers.lock().take();
    }
}

impl SiteChannel {
    pub fn new(peers: Arc<dyn Peers>) -> Self {
        let handlers = Mutex::new(Some(BTreeMap::new()));
        let handled_bytes = Semaphore::new(HANDLED_BYTES_MAX);
        SiteChannel { peers, handlers, handled_bytes, held: watch::Sender::default() }
    }

    /// Delays the accounts, buckets and objects of exactly these peers, while the sites find out who is still a member.
    pub fn hold(&self, peers: BTreeSet<String>) {
        self.held.send_replace(peers);
    }

    /// Waits briefly while [`SiteChannel::hold`] delays this peer, and fails if it is still delayed afterwards.
    pub async fn until_released(&self, peer: &str) -> Result<(), CallError> {
        let is_held = self.held.borrow().contains(peer);
        if is_held && timeout(HOLD_MAX, self.held.subscribe().wait_for(|held| !held.contains(peer))).await.is_err() {
            return Err(CallError::Unavailable("the sites are still comparing their members".into()));
        }
        Ok(())
    }

    /// Sends a request to the Peer with this name, and waits up to `limit` for the response. Cancel-safe.
    ///
    /// # Errors
    /// Any [`CallError`]. It fails at once while the peer is disconnected.
    pub async fn call<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        peer: &str,
        topic: &str,
        request: &Q,
        limit: Duration,
    ) -> Result<A, CallError> {
        let connection = self.peers.connection(peer)?;
        if HELD_TOPICS.contains(&topic) {
            self.until_released(peer).await?;
        }
        call_on(&connection, topic, request, limit).await
    }

    /// Waits until the peer is connected.
    pub async fn connected(&self, peer: &str) {
        self.peers.connected(peer).await;
    }

    pub fn is_connected(&self, peer: &str) -> bool {
        self.peers.connection(peer).is_ok()
    }

    /// Returns how many milliseconds a connected peer's clock is ahead of `now_millis`, and the round trip of the last ping.
    pub fn clock_offset(&self, peer: &str, now_millis: u64) -> Option<(i64, Duration)> {
        let connection = self.peers.connection(peer).ok()?;
        connection.clock_offset_millis(now_millis).zip(connection.rtt())
    }

    /// Whether the peer's store is known to lack a capability. The peer need not be connected.
    pub fn lacks(&self, peer: &str, capability: Capability) -> bool {
        self.peers.store_lacks(peer).contains(&capability)
    }

    /// Whether the last attempt to connect to the peer has shown that its release is too old.
    pub fn has_old_release(&self, peer: &str) -> bool {
        self.peers.has_old_release(peer)
    }

    /// Whether the peer can publish changes in batches, or `None` if it is not connected.
    pub fn publishes(&self, peer: &str) -> Option<bool> {
        self.peers.connection(peer).ok().map(|connection| connection.publishes())
    }

    /// Registers the handler of a topic, which must happen before the peer listener runs. A handler's future is dropped
    /// when the caller's connection ends.
    pub fn serve<Q, A, F>(&self, topic: &'static str, handler: impl Fn(Caller, Q) -> F + Send + Sync + 'static)
    where
        Q: DeserializeOwned + 'static,
        A: Serialize + 'static,
        F: Future<Output = Result<A, CallError>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |caller: Caller, body: &[u8]| match decode::<Q>(topic, body) {
            Ok(request) => handler(caller, request).map(|result| result.and_then(|it| encode(&it))).boxed(),
            Err(error) => std::future::ready(Err(error)).boxed(),
        });
        if let Some(handlers) = &mut *self.handlers.lock() {
            handlers.insert(topic, handler);
        }
    }

    /// Returns a guard for as long as the replicator runs.
    pub fn serving(&self) -> Serving<'_> {
        Serving(self)
    }

    /// Runs the handler for the fields of a peer's request, and returns the encoded response.
    ///
    /// # Errors
    /// The handler's error, or why it did not run.
    pub async fn handle(&self, caller: Caller, mut request: Fields) -> Result<Vec<u8>, CallError> {
        let (Ok(topic), Ok(Some(body))) = (request.need::<String>(TOPIC), request.take_bytes(BODY)) else {
            return Err(CallError::Unsupported);
        };
        let unavailable = |why: &str| CallError::Unavailable(why.into());
        let handler = self.handlers.lock().as_ref().map(|handlers| handlers.get(topic.as_str()).cloned());
        let handler = handler.ok_or_else(|| unavailable("the peer is shutting down"))?.ok_or(CallError::Unsupported)?;
        let _room =
            self.handled_bytes.try_acquire_many(body.len() as u32).map_err(|_| unavailable("the peer is busy"))?;
        if HELD_TOPICS.contains(&topic.as_str()) {
            let released = self.until_released(&caller.peer).await;
            // A peer that this site cannot call would never be released.
            if self.is_connected(&caller.peer) {
                released?;
            }
        }
        let handling = handler(caller, &body);
        drop((request, body));
        timeout(HANDLER_MAX, handling).await.map_err(|_| unavailable("the request timed out at the peer"))?
    }
}

/// Like [`SiteChannel::call`], for a caller that has the connection.
pub async fn call_on<Q: Serialize + Sync, A: DeserializeOwned>(
    connection: &Connection,
    topic: &str,
    request: &Q,
    limit: Duration,
) -> Result<A, CallError> {
    decode(topic, &call_encoded(connection, topic, encode(request)?, limit).await?)
}

/// Waits briefly until the peer has published more of a run, and returns how far it is.
///
/// # Errors
/// Any [`CallError`]. [`CallError::Unsupported`] means that the peer or its store cannot stage versions.
pub async fn poll_publication(connection: &Connection, poll: &Poll) -> Result<Progress, CallError> {
    let _turn = connection.poll_turn().await;
    call_on(connection, POLL_TOPIC, poll, POLL_MAX).await
}

async fn call_encoded(
    connection: &Connection,
    topic: &str,
    body: Vec<u8>,
    limit: Duration,
) -> Result<Vec<u8>, CallError> {
    let mut request = Fields::default();
    request.put(TOPIC, &topic.to_owned());
    request.put_bytes(BODY, &body);
    drop(body);
    let late = |_| CallError::Unreachable(format!("no response within {limit:?}"));
    let response = timeout(limit, connection.call(request)).await.map_err(late)?;
    read_response(response.map_err(|error| CallError::Unreachable(error.to_string()))?)
}

/// Returns the fields of the Hello frame that answers a call.
pub fn response(result: Result<Vec<u8>, CallError>) -> Fields {
    let mut fields = Fields::default();
    match result {
        Ok(body) => fields.put_bytes(BODY, &body),
        Err(CallError::Unsupported) => {}
        Err(CallError::Refused(why)) => fields.put(REFUSED, &shortened(&why)),
        Err(other) => fields.put(UNAVAILABLE, &shortened(&other.to_string())),
    }
    fields
}

fn read_response(mut fields: Fields) -> Result<Vec<u8>, CallError> {
    if let Ok(Some(why)) = fields.take::<String>(REFUSED) {
        return Err(CallError::Refused(printable(&shortened(&why))));
    }
    if let Ok(Some(why)) = fields.take::<String>(UNAVAILABLE) {
        return Err(CallError::Unavailable(printable(&shortened(&why))));
    }
    fields.take_bytes(BODY).ok().flatten().ok_or(CallError::Unsupported)
}

fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

fn encode(message: &impl Serialize) -> Result<Vec<u8>, CallError> {
    let body = serde_json::to_vec(message).map_err(|e| CallError::Refused(format!("cannot encode a message: {e}")))?;
    if body.len() > BODY_BYTES_MAX {
        let why = format!("a message of {} bytes exceeds the limit of {BODY_BYTES_MAX} bytes", body.len());
        return Err(CallError::Refused(why));
    }
    Ok(body)
}

fn decode<T: DeserializeOwned>(topic: &str, body: &[u8]) -> Result<T, CallError> {
    serde_json::from_slice(body).map_err(|error| {
        // The error's text may quote a secret.
        tracing::debug!(topic, column = error.column(), "Cannot decode a peer's message.");
        CallError::Unsupported
    })
}
