//! [`Orders`]: the shards that this node verifies, rebuilds and repairs for the primary of one session.
//!
//! An order only writes shards. A rebuilt shard counts once the primary has inserted its record, which the drive checks
//! against its epoch. A shard that belongs inside that record waits here for it. The primary limits how many do.
use super::shard_drives::ShardDrives;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use storage_drive::interface::RequestError;
use storage_drive::local::LocalDrive;
use storage_model::quorum::participant::{DriveOp, DriveRequest};
use storage_object::orders::{ShardSources, carry_out};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The shard maintenance requests (orders) that the primary has not ended yet, by their numbers.
#[derive(Default)]
pub(super) struct Orders(Mutex<HashMap<u64, Order>>);

struct Order {
    /// The handle of the drive.
    handle: u64,
    ended: CancellationToken,
    inline_shard: Option<(Uuid, Bytes)>,
}

/// A shard maintenance request (order) that has been registered, so that the primary can cancel it.
pub(super) struct BegunOrder<'a> {
    orders: &'a Orders,
    number: u64,
    ended: CancellationToken,
}

impl Orders {
    pub fn begin(&self, number: u64, handle: u64) -> BegunOrder<'_> {
        let ended = CancellationToken::new();
        self.0.lock().insert(number, Order { handle, ended: ended.clone(), inline_shard: None });
        BegunOrder { orders: self, number, ended }
    }

    /// Cancels an order if it is running, and discards its inline shard.
    pub fn end(&self, number: u64) {
        let order = self.0.lock().remove(&number);
        order.iter().for_each(|order| order.ended.cancel());
    }

    /// Discards all inline shards. The end of the session cancels the orders that are running.
    pub fn end_all(&self) {
        self.0.lock().clear();
    }

    /// Adds the inline shards of these orders to an `insert`. Returns `None` unless each order has one for this drive.
    pub fn add_shards(&self, handle: u64, mut request: DriveRequest, numbers: &[u64]) -> Option<DriveRequest> {
        let DriveOp::Insert { shards, .. } = &mut request.op else { return None };
        let orders = self.0.lock();
        for number in numbers {
            let order = orders.get(number).filter(|order| order.handle == handle)?;
            shards.push(order.inline_shard.clone()?);
        }
        Some(request)
    }
}

impl BegunOrder<'_> {
    /// Executes the order, and returns the outcome for the primary. Returns `None` as soon as the order or its session ends.
    pub async fn carry_out(
        self,
        order: &[u8],
        drive: &LocalDrive,
        others: Option<Arc<ShardDrives>>,
        session_ended: &CancellationToken,
    ) -> Result<Option<Bytes>, RequestError> {
        let done = tokio::select! {
            biased;
            () = session_ended.cancelled() => return Ok(None),
            () = self.ended.cancelled() => return Ok(None),
            done = carry_out(order, drive, sources(others)).boxed() => done?,
        };

        if let Some(order) = self.orders.0.lock().get_mut(&self.number) {
            order.inline_shard = done.inline_shard;
        }
        Ok(Some(done.outcome))
    }
}

/// Attaches the other drives, from which shards are rebuilt. The future is boxed, because attaching uses sessions recursively.
fn sources(others: Option<Arc<ShardDrives>>) -> BoxFuture<'static, Option<ShardSources>> {
    Box::pin(async move {
        let others = others?;
        let term = &others.get().await.term;
        Some(ShardSources::new(&term.slots, term.local_slots.clone()))
    })
}
