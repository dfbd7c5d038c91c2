//! Receives the primary's orders and passes each to its request. On the primary, it answers the requests for allowances.
use super::delegate::Order;
use crate::front::Front;
use crate::net::orders::{Subject, next_subject};
use crate::net::{self, HELLO_MAX, Socket};
use serde::Serialize;
use std::io;
use std::sync::{Arc, Weak};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The primary's order to transfer the body of a forwarded request, with the connection for the replies.
pub struct Ordered {
    pub order: Order,
    /// The user and the bucket of the request, if a bandwidth limit applies to it.
    pub limited: Option<[Option<String>; 2]>,
    pub replies: Replies,
}

/// The connection for the replies to an order. Dropping it before [`finish`](Self::finish) tells the primary
/// that the transfer has failed.
pub struct Replies {
    socket: Socket,
    give_back: oneshot::Sender<Socket>,
}

impl Replies {
    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        timeout(HELLO_MAX, net::send(&mut self.socket, message)).await?
    }

    /// Sends the last message, and frees the connection for the next order.
    pub async fn finish(mut self, message: &impl Serialize) -> io::Result<()> {
        self.send(message).await?;
        drop(self.give_back.send(self.socket));
        Ok(())
    }
}

impl Front {
    /// Serves a connection for orders in a task of its own. Like those for S3, it must not count against the limit of data
    /// connections, because slow clients would then keep out the connections to the drives.
    pub(in crate::front) fn serve_orders(self: &Arc<Self>, socket: Socket) {
        tokio::spawn(serve_exchanges(Arc::downgrade(self), socket));
    }

    /// Reads an order, and passes it to the request with this ticket if that is still waiting. Returns the receiver of the
    /// connection, which comes back if the exchange is completed.
    pub(in crate::front) async fn receive_order(
        &self,
        ticket: u64,
        limited: Option<[Option<String>; 2]>,
        mut socket: Socket,
    ) -> io::Result<oneshot::Receiver<Socket>> {
        let order = timeout(HELLO_MAX, net::receive(&mut socket)).await??;
        let (give_back, given_back) = oneshot::channel();
        self.transfers.deliver(ticket, Ordered { order, limited, replies: Replies { socket, give_back } });
        Ok(given_back)
    }
}

/// Returns when the connection has failed or expired, or the node has stopped.
async fn serve_exchanges(front: Weak<Front>, mut socket: Socket) -> Option<()> {
    loop {
        match next_subject(&mut socket).await.ok()? {
            Subject::Transfer { ticket, limited } => {
                let given_back = front.upgrade()?.receive_order(ticket, limited, socket).await.ok()?;
                socket = given_back.await.ok()?;
            }
            Subject::Allowance(request) => {
                let allowance = front.upgrade()?.readers.standby.grant(&request);
                net::send(&mut socket, &allowance).await.ok()?;
            }
        }
    }
}
