//! Direct transfers of large bodies between the node that has the client's connection and the drives.
//!
//! The node forwards the request with a ticket, and holds a large request body back. The primary handles the request as usual.
//! When it comes to the body, it sends the node an [`Order`] on another connection. `delegate` is the primary's side, and `orders`
//! receives them. `allowance` keeps a transfer to its bandwidth limits.
mod allowance;
mod delegate;
mod orders;
mod upload;

use super::Front;
use super::forward::{Forwarded, Origin};
use crate::drives::pool_terms;
use delegate::{LENGTH, Order, Outcome};
use futures::future::join_all;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_LENGTH, EXPECT};
use hyper::{Method, Request, Version};
use orders::Ordered;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_drive::entropy;
use storage_object::Objects;
use storage_object::direct::DIRECT_BYTES_MIN;
use storage_s3::direct;
use tokio::sync::oneshot;

/// The requests for which this node offers a direct transfer.
pub struct Transfers {
    /// The next ticket number. It starts at random, so that an order for a request of an earlier process matches no ticket.
    next_ticket: AtomicU64,
    offered: Mutex<BTreeMap<u64, oneshot::Sender<Ordered>>>,
}

impl Transfers {
    pub fn new() -> Transfers {
        let next_ticket = u64::from_le_bytes(entropy::secret()).into();
        Transfers { next_ticket, offered: Mutex::default() }
    }

    /// Issues a ticket, and returns the receiver of the primary's order for it.
    fn offer(&self) -> (Offer<'_>, oneshot::Receiver<Ordered>) {
        let offer = Offer(self, self.next_ticket.fetch_add(1, Ordering::Relaxed));
        let (deliver, delivered) = oneshot::channel();
        self.offered.lock().insert(offer.1, deliver);
        (offer, delivered)
    }

    /// Passes the primary's order to the request with this ticket, if that is still waiting.
    fn deliver(&self, ticket: u64, ordered: Ordered) {
        let request = self.offered.lock().remove(&ticket);
        if let Some(request) = request {
            drop(request.send(ordered));
        }
    }
}

/// Withdraws an offer when it is dropped.
struct Offer<'a>(&'a Transfers, u64);

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.0.offered.lock().remove(&self.1);
    }
}

fn is_large_upload(request: &Request<Incoming>) -> bool {
    let can_wait = request.version() > Version::HTTP_10
        && request.headers().get_all(EXPECT).iter().all(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
    request.method() == Method::PUT
        && can_wait
        && request.body().size_hint().exact().is_none_or(|size| size > DIRECT_BYTES_MIN)
}

impl Front {
    /// Forwards a request to the primary on `node`, and transfers its body if the primary orders that.
    pub(super) async fn forward(&self, node: usize, request: Request<Incoming>, origin: Origin) -> Forwarded {
        if origin.hops == 0 && is_large_upload(&request) {
            return Box::pin(self.forward_upload(node, request, origin)).await;
        }
        if origin.hops > 0 || request.method() != Method::GET {
            return self.forwarder.forward(node, request, origin).await;
        }
        let (offer, delivered) = self.transfers.offer();
        let (head, body) = request.into_parts();
        direct::note_sender(&head);
        let origin = Origin { ticket: Some((self.shared.node, offer.1)), ..origin };
        let mut download = None;
        let transfer = async {
            if let Ok(ordered) = delivered.await {
                download = Box::pin(self.begin_download(ordered)).await;
            }
            std::future::pending().await
        };
        let forwarded = tokio::select! {
            forwarded = self.forwarder.forward(node, Request::from_parts(head, body), origin) => forwarded,
            never = transfer => never,
        };
        let Forwarded::Answered(mut response) = forwarded else { return forwarded };
        if let Some(length) = response.headers_mut().remove(&LENGTH) {
            let Some(body) = download else { return Forwarded::Lost };
            response.headers_mut().insert(CONTENT_LENGTH, length);
            *response.body_mut() = body;
        }
        Forwarded::Answered(response)
    }

    /// Returns an object layer for the shards of all attached sets, unless this node cannot use them yet.
    async fn objects_for_shards(&self) -> Option<Objects> {
        let hosts = self.readers.hosts.get()?;
        let sets = self.shared.nodes.borrow().attached_sets().ok()?;
        let cells: Vec<_> = sets.iter().map(|set| hosts.shard_drives(*set)).collect();
        let mut attaching = Vec::new();
        for (set, drives) in sets.into_iter().zip(&cells) {
            attaching.push(async move { (set.id, drives.get().await) });
        }
        let pools = pool_terms(join_all(attaching).await);
        Some(self.readers.standby.objects().for_pools(&pools))
    }

    /// Starts the download that the primary has ordered, and returns the body of the response.
    async fn begin_download(&self, Ordered { order, limited, mut replies }: Ordered) -> Option<s3s::Body> {
        let Order::Read(order) = order else { return None };
        let objects = self.objects_for_shards().await?;
        self.keep_to_limits(limited, order.range.end.saturating_sub(order.range.start));
        let body = direct::download(&objects, order).await?;
        let (reading, ended) = oneshot::channel::<()>();
        // The primary protects the blobs until the exchange ends.
        tokio::spawn(async move {
            replies.send(&Outcome::Reading).await?;
            let _ = ended.await;
            replies.finish(&objects.direct.take_faults()).await
        });
        Some(s3s::Body::http_body_unsync(body.map_frame(move |frame| (frame, &reading).0)))
    }
}
