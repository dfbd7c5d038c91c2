//! Turns: memory that a transfer holds only while it reads from or writes to the drives.
//!
//! A transfer that waits for a turn holds only a lasting reservation, and those always leave room for the largest turn.
//! A transfer that has a turn ends it when its client keeps it waiting. Transfers therefore cannot deadlock.
use super::ledger::Class;
use super::{Account, MIB, Need, SMALL_BYTES};
use crate::error::NoMemory;
use futures::future::BoxFuture;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use storage_object::{Pressure, SpoolDirectories, Turn, UploadMemory};

/// One stripe, its ciphertext and its shards.
const STRIPE_TURN_BYTES: u64 = 4 * MIB;

impl Account {
    /// The ID under which the pool knows this account's turn.
    pub(super) fn turn_id(&self) -> u64 {
        !self.id
    }

    /// Waits for a turn. If the future is dropped, the turn may have been granted, and must be released.
    pub(crate) async fn take_turn(&self, need: Need) -> Result<(), NoMemory> {
        self.has_turn.store(true, Relaxed);
        self.pool.reserve(self, need, true).await.inspect_err(|_| self.was_refused.store(true, Relaxed))
    }

    pub(crate) fn release_turn(&self) {
        if self.has_turn.load(Relaxed) {
            self.has_turn.store(false, Relaxed);
            self.pool.release(self.turn_id());
        }
    }

    /// Notes the size of the request body. It is `u64::MAX` if the request states none.
    pub(crate) fn expect_body(&self, size_bytes: u64) {
        self.body_bytes.store(size_bytes, Relaxed);
    }

    /// Notes that the operation stores the request body as object data.
    pub(crate) fn offer_upload(&self) {
        self.offers_upload.store(self.body_bytes.load(Relaxed) > SMALL_BYTES, Relaxed);
    }

    /// Whether the object layer reserves the memory for the request body.
    pub(crate) fn takes_turns(&self) -> bool {
        self.takes_turns.load(Relaxed)
    }
}

impl UploadMemory for Account {
    fn claim_upload(&self) -> bool {
        let is_offered = self.offers_upload.swap(false, Relaxed);
        if is_offered {
            // A form may have reserved memory while its fields were read.
            self.release();
            self.takes_turns.store(true, Relaxed);
        }
        is_offered
    }

    fn begin_turn(&self, turn: Turn) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let whole = self.upload(self.body_bytes.load(Relaxed));
            // An upload with large signed chunks has reserved all that it needs.
            if self.covers(whole) {
                return Ok(());
            }
            let need = match turn {
                Turn::Pipeline => whole,
                Turn::Stripe => Need { bytes: whole.bytes.min(STRIPE_TURN_BYTES), class: Class::Spooled },
            };
            self.take_turn(need).await.map_err(io::Error::from)
        })
    }

    fn end_turn(&self) {
        self.release_turn();
    }

    fn pause_reading(&self) {
        self.activity.end_wait();
    }

    fn pressure(&self) -> Pressure {
        self.pool.pressure()
    }

    fn spools(&self) -> Arc<SpoolDirectories> {
        self.pool.spools.clone()
    }
}
