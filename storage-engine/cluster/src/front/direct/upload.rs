//! A direct upload, on the node that has the client's connection.
//!
//! The shard files belong to no term. If the primary changes while they are written, this node finishes them, repeats the request
//! at the new primary, and reads the body back from them. That is safe as long as the old primary cannot have committed: either it
//! has said so, or it was never told that the files are complete.
use super::delegate::{Failure, Order, Outcome, REPEAT};
use super::orders::Ordered;
use crate::front::Front;
use crate::front::forward::{Forwarded, Origin, SharedBody, Upstream};
use crate::route::Route;
use futures::future::FusedFuture;
use futures::{FutureExt, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, EXPECT, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, StatusCode};
use parking_lot::Mutex;
use std::io;
use storage_object::Objects;
use storage_object::direct::{WriteOrder, WrittenBody};
use storage_s3::direct;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How many primaries one upload is sent to.
const ATTEMPTS_MAX: usize = 4;

struct Upload {
    head: Parts,
    body: SharedBody,
    /// The result of writing the body to the drives, once the body has been read.
    received: Option<Result<(Objects, (WriteOrder, WrittenBody)), Failure>>,
}

/// The progress of one attempt to send an upload to a primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The primary may read the body itself.
    Offered,
    Writing,
    /// The primary may know the outcome, and so may commit.
    Reported,
    /// The primary must not learn the outcome.
    Withdrawn,
}

impl Front {
    /// Forwards a large upload to the primary on `node`, and to its successors if that is safe.
    pub(super) async fn forward_upload(&self, node: usize, request: Request<Incoming>, origin: Origin) -> Forwarded {
        let Ok(mut upstream) = self.forwarder.upstream(node).await else { return Forwarded::Repeatable(request) };
        let (head, body) = request.into_parts();
        direct::note_sender(&head);
        let mut upload = Upload { head, body: SharedBody::new(body), received: None };
        for attempt in 0..ATTEMPTS_MAX {
            match self.attempt(upstream, &mut upload, origin).await {
                // The signature may have expired meanwhile, and clients do not retry after that error.
                Some(Forwarded::Answered(response)) if attempt > 0 && response.status() == StatusCode::FORBIDDEN => {
                    break;
                }
                Some(forwarded) => return forwarded,
                None => {}
            }
            let Some(next) = self.connect_to_primary().await else { break };
            upstream = next;
        }
        Forwarded::Lost
    }

    /// Waits for a primary, which may be this node.
    async fn connect_to_primary(&self) -> Option<Upstream> {
        let begun = Instant::now();
        loop {
            let route = self.usable_route(begun).await;
            let node = match route {
                Route::Here(_) => self.shared.node,
                Route::To(node) => node,
                Route::Wait | Route::ReadOnly => return None,
            };
            if let Ok(upstream) = self.forwarder.upstream(node).await {
                return Some(upstream);
            }
            self.pause(&route).await;
        }
    }

    /// Sends the request once. Returns `None` if that had no effect, and can be repeated.
    async fn attempt(&self, upstream: Upstream, upload: &mut Upload, origin: Origin) -> Option<Forwarded> {
        let (offer, delivered) = self.transfers.offer();
        let origin = Origin { ticket: Some((self.shared.node, offer.1)), can_repeat: true, ..origin };
        let mut head = upload.head.clone();
        head.headers.entry(EXPECT).or_insert(HeaderValue::from_static("100-continue"));
        let body = match upload.received {
            None => UnsyncBoxBody::new(upload.body.clone()),
            Some(_) => UnsyncBoxBody::new(StreamBody::new(stream::iter([Err(io::Error::other("the body is gone"))]))),
        };
        let phase = Mutex::new(Phase::Offered);
        let (note_taken, taken) = oneshot::channel();
        let mut transfer = async { self.store(delivered.await.ok()?, upload, &phase, note_taken).await }.boxed().fuse();
        let mut sending = self.forwarder.send(upstream, head, body, origin, Some(taken)).boxed();
        let response = tokio::select! {
            response = &mut sending => response,
            _ = &mut transfer => if *phase.lock() == Phase::Withdrawn { return None } else { sending.await },
        };
        let reached = std::mem::replace(&mut *phase.lock(), Phase::Withdrawn);
        match response {
            Some(mut response) if !response.headers().contains_key(&REPEAT) => {
                drop(transfer);
                // The primary may close its connection because it has not read the body. The client's can stay open.
                if matches!(upload.received, Some(Ok(_))) {
                    response.headers_mut().remove(CONNECTION);
                }
                Some(Forwarded::Answered(response))
            }
            None if reached != Phase::Writing => Some(Forwarded::Lost),
            _ => {
                if reached == Phase::Writing && !transfer.is_terminated() {
                    transfer.await;
                }
                None
            }
        }
    }

    /// Executes the primary's order to store a body, and reports the outcome unless the primary has changed. `note_taken` is
    /// signalled when the first bytes of the client's body are read, after which the order cannot be declined.
    async fn store(
        &self,
        Ordered { order, limited, replies }: Ordered,
        upload: &mut Upload,
        phase: &Mutex<Phase>,
        note_taken: oneshot::Sender<()>,
    ) -> Option<()> {
        let Order::Write { order, secret } = order else { return None };
        let term = || self.shared.nodes.borrow().primary().map(|(_, primacy)| primacy.term);
        let ordered_in = term();
        *phase.lock() = Phase::Writing;
        let written = match (self.objects_for_shards().await, &upload.received) {
            (_, Some(Err(failure))) => Some(Err(failure.clone())),
            (None, _) => None,
            (Some(objects), Some(Ok((source, earlier)))) => {
                Some(objects.direct.store_again(order, &source.sets, earlier).await.map_err(Failure::from))
            }
            (Some(objects), None) => {
                let mut note_taken = Some(note_taken);
                let body = upload.body.clone().inspect_frame(move |_| _ = note_taken.take().map(|note| note.send(())));
                let request = Request::from_parts(upload.head.clone(), UnsyncBoxBody::new(body));
                self.keep_to_limits(limited, order.size_bytes);
                let domains = &self.readers.standby.settings().s3_domains;
                let written = direct::upload(&objects, domains, request, secret, order.clone()).await;
                let written = written.map(|written| written.map_err(Failure::from));
                upload.received = written.clone().map(|written| Ok((objects, (order, written?))));
                written
            }
        };
        let is_withdrawn = *phase.lock() == Phase::Withdrawn || (ordered_in.is_some() && term() != ordered_in);
        *phase.lock() = if is_withdrawn { Phase::Withdrawn } else { Phase::Reported };
        let outcome = match written {
            _ if is_withdrawn => return None,
            None => Outcome::Declined,
            Some(Ok(written)) => Outcome::Written(written),
            Some(Err(failure)) => Outcome::Failed(failure),
        };
        replies.finish(&outcome).await.ok()
    }
}
