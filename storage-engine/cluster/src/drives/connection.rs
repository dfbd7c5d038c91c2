//! [`Connection`]: the primary's end of a drive connection, which matches replies to their requests.
use super::codec::Wire;
use super::frame::{Inbox, Outbox};
use super::message::Reply;
use super::mirror::RemoteMirror;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_core::listen::Stream;
use storage_model::record::BucketId;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio_util::task::AbortOnDropHandle;

/// A connection to the drives of another node. Dropping it closes it.
pub(super) struct Connection {
    shared: Arc<Shared>,
    task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Shared {
    outbox: Outbox,
    pending: Mutex<Pending>,
    is_closed: AtomicBool,
    has_heard: AtomicBool,
}

#[derive(Default)]
struct Pending {
    sent: u64,
    requests: BTreeMap<u64, (oneshot::Sender<Reply>, UntilReply)>,
}

/// The resources that a request holds until its reply arrives, even if its caller no longer waits.
#[derive(Default)]
pub(super) struct UntilReply {
    pub window: Option<OwnedSemaphorePermit>,
    /// The mirror that the reply to a call updates, and the call's bucket.
    pub mirror: Option<(Arc<RemoteMirror>, BucketId)>,
}

/// The reply to a request that has been sent.
pub(super) struct Awaited(oneshot::Receiver<Reply>);

impl Awaited {
    pub async fn reply(self) -> Reply {
        self.0.await.unwrap_or_else(|_| Reply::Gone("the connection has closed".into()))
    }
}

impl Connection {
    pub fn new(stream: Box<dyn Stream>) -> Connection {
        let shared = Arc::<Shared>::default();
        let (reading, writing) = tokio::io::split(stream);
        let running = shared.clone();
        let task = crate::spawn(async move {
            let ended = tokio::select! {
                ended = running.receive(Inbox::new(reading)) => ended,
                ended = running.outbox.write_to(writing) => ended,
            };
            tracing::debug!(?ended, "A connection to the drives of a node has closed.");
            running.close();
        });
        Connection { shared, task }
    }

    /// Queues a message at once. Messages arrive in the order of these calls.
    pub fn send(&self, message: &impl Wire, kept: UntilReply) -> Awaited {
        let (answer, reply) = oneshot::channel();
        let mut pending = self.shared.pending.lock();
        if !self.is_closed() {
            pending.sent += 1;
            let number = pending.sent;
            pending.requests.insert(number, (answer, kept));
            drop(pending);
            self.shared.outbox.push(number, message);
        }
        Awaited(reply)
    }

    pub fn is_closed(&self) -> bool {
        self.shared.is_closed.load(Ordering::Acquire)
    }

    /// Whether a reply has arrived since the last call.
    pub fn take_heard(&self) -> bool {
        self.shared.has_heard.swap(false, Ordering::Relaxed)
    }

    /// Closes the connection, and fails the requests that are waiting.
    pub fn close(&self) {
        self.task.abort();
        self.shared.close();
    }
}

impl Shared {
    async fn receive(&self, mut inbox: Inbox) -> io::Result<()> {
        loop {
            let (number, reply) = inbox.next::<Reply>().await?;
            self.has_heard.store(true, Ordering::Relaxed);
            let Some((answer, UntilReply { window, mirror })) = self.pending.lock().requests.remove(&number) else {
                return Err(io::Error::other("the node answered a request that was not sent"));
            };
            if let (Some((mirror, bucket)), Reply::Called { head, ceiling, count, .. }) = (mirror, &reply) {
                mirror.note_call(bucket, *head, *ceiling, *count);
            }
            // Sending fails if the caller no longer waits for the reply.
            drop((window, answer.send(reply)));
        }
    }

    fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.pending.lock().requests.clear();
    }
}
