//! Direct transfers of large bodies between the node that has the client's connection and the drives.
//!
//! The node forwards the request with a ticket, and holds a large request body back. The primary handles the request as usual.
//! When it comes to the body, it connects back to the node and sends an [`Order`]. `delegate` is the primary's side.
mod delegate;

use super::Front;
use super::forward::{Forwarded, Origin, SharedBody};
use crate::drives::{ClusterDrives, pool_terms};
use crate::net::{self, HELLO_MAX, Socket};
use crate::{Topology, lock};
use delegate::{Failure, LENGTH, Order, Outcome};
use futures::future::join_all;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONNECTION, CONTENT_LENGTH, EXPECT};
use hyper::http::request::Parts;
use hyper::{Method, Request, Version};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_engine::entropy;
use storage_engine::object::Objects;
use storage_engine::object::direct::DIRECT_BYTES_MIN;
use storage_engine::object::pools::SetId;
use storage_engine::s3::direct;
use tokio::sync::{OnceCell, oneshot};
use tokio::time::timeout;

/// The requests for which this node offers a direct transfer.
pub struct Transfers {
    /// It starts at random, so that an order for a request of an earlier process finds no ticket.
    next_ticket: AtomicU64,
    offered: Mutex<BTreeMap<u64, oneshot::Sender<Socket>>>,
    drives: BTreeMap<SetId, OnceCell<ClusterDrives>>,
}

impl Transfers {
    pub fn new(topology: &Topology) -> Transfers {
        let next_ticket = u64::from_le_bytes(entropy::secret()).into();
        let drives = topology.sets().map(|set| (set.id, OnceCell::new())).collect();
        Transfers { next_ticket, offered: Mutex::default(), drives }
    }

    /// Passes the primary's connection to the request with this ticket, if that is still waiting.
    pub fn deliver(&self, ticket: u64, socket: Socket) {
        drop(lock(&self.offered).remove(&ticket).map(|request| request.send(socket)));
    }
}

/// Withdraws an offer when it is dropped.
struct Offer<'a>(&'a Transfers, u64);

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        lock(&self.0.offered).remove(&self.1);
    }
}

/// What this node has done for a request.
enum Transferred {
    Downloading(s3s::Body),
    Uploaded,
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
        let is_upload = is_large_upload(&request);
        if origin.hops > 0 || !(is_upload || request.method() == Method::GET) {
            return self.forwarder.forward(node, request, origin, None).await;
        }
        let offer = Offer(&self.transfers, self.transfers.next_ticket.fetch_add(1, Ordering::Relaxed));
        let (deliver, delivered) = oneshot::channel();
        lock(&self.transfers.offered).insert(offer.1, deliver);
        let (head, body) = request.into_parts();
        direct::note_sender(&head);
        let upload = is_upload.then(|| (head.clone(), SharedBody::default()));
        let origin = Origin { ticket: Some((self.shared.node, offer.1)), ..origin };
        let held_back = upload.as_ref().map(|(_, body)| body);
        let mut transferred = None;
        let transfer = async {
            if let Ok(socket) = delivered.await {
                Box::pin(self.follow_order(socket, upload.clone(), &mut transferred)).await;
            }
            std::future::pending().await
        };
        let forwarded = tokio::select! {
            forwarded = self.forwarder.forward(node, Request::from_parts(head, body), origin, held_back) => forwarded,
            never = transfer => never,
        };
        let Forwarded::Answered(mut response) = forwarded else { return forwarded };
        match (response.headers_mut().remove(&LENGTH), transferred) {
            (Some(length), Some(Transferred::Downloading(body))) => {
                response.headers_mut().insert(CONTENT_LENGTH, length);
                *response.body_mut() = body;
            }
            (Some(_), _) => return Forwarded::Lost,
            // The primary closes its connection because it has not read the body. The client's can stay open.
            (None, Some(Transferred::Uploaded)) => drop(response.headers_mut().remove(CONNECTION)),
            (None, _) => {}
        }
        Forwarded::Answered(response)
    }

    /// Returns an object layer for the shards of all attached sets, unless this node cannot use them yet.
    async fn objects_for_shards(&self) -> Option<Objects> {
        let hosts = self.readers.hosts.get()?;
        let sets = self.shared.nodes.borrow().attached_sets().ok()?;
        let mut attaching = Vec::new();
        for set in sets {
            let drives = self.transfers.drives.get(&set.id)?;
            attaching.push(async move {
                (set.id, drives.get_or_init(|| ClusterDrives::for_shards(hosts.placement(set))).await)
            });
        }
        let pools = pool_terms(join_all(attaching).await);
        Some(self.readers.standby.objects().for_pools(&pools))
    }

    /// Carries out the primary's order. `transferred` is set before the primary learns of it, and so before it responds.
    async fn follow_order(
        &self,
        mut socket: Socket,
        upload: Option<(Parts, SharedBody)>,
        transferred: &mut Option<Transferred>,
    ) -> Option<()> {
        let order = net::receive::<Order>(&mut socket).await.ok()?;
        let Some(objects) = self.objects_for_shards().await else {
            return net::send(&mut socket, &Outcome::Declined).await.ok();
        };
        match order {
            Order::Read(order) => {
                let body = direct::download(&objects, order).await?;
                let (reading, ended) = oneshot::channel::<()>();
                let body = body.map_frame(move |frame| (frame, &reading).0);
                *transferred = Some(Transferred::Downloading(s3s::Body::http_body_unsync(body)));
                // The primary protects the blobs for as long as this connection is open.
                tokio::spawn(async move {
                    net::send(&mut socket, &Outcome::Reading).await?;
                    let _ = ended.await;
                    timeout(HELLO_MAX, net::send(&mut socket, &objects.take_faults())).await?
                });
                Some(())
            }
            Order::Write { order, secret } => {
                let request = upload.map(|(head, body)| Request::from_parts(head, UnsyncBoxBody::new(body)))?;
                let domains = &self.readers.standby.settings().s3_domains;
                let outcome = match direct::upload(&objects, domains, request, secret, order).await {
                    None => Outcome::Declined,
                    Some(Err(error)) => Outcome::Failed(Failure::from(error)),
                    Some(Ok(written)) => {
                        *transferred = Some(Transferred::Uploaded);
                        Outcome::Written(written)
                    }
                };
                net::send(&mut socket, &outcome).await.ok()
            }
        }
    }
}
