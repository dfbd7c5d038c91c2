//! The state for early chunks: the data of an upload that is sent to a peer site before the upload is complete.
//!
//! `follow` tells each link about the open writes of its bucket, and the link's `ledger` decides what to send and to clean up.
//! `spare_time` lets acknowledged changes go first. `push/early.rs` sends the chunks, and `push/chunks.rs` completes the version.
pub(crate) mod follow;
pub(crate) mod ledger;
pub(crate) mod spare_time;

use crate::state::signals::{Signal, Updates};
use isthmus_backend::{Held, OpenWrite, Segment};
use isthmus_peer::client::ConnectionId;
use ledger::{Landing, Ledger};
use parking_lot::Mutex;
use spare_time::{SpareTime, Waiting};
use std::sync::Arc;
use storage_core::clock::Clock;
use storage_model::version::VersionId;
use tokio::sync::Notify;

/// The most early chunks that one link has sent and that await their acknowledgement.
pub(crate) const IN_FLIGHT_MAX: usize = 6;
/// Smaller versions never use early chunks, so that they need not look for any.
pub(crate) const VERSION_BYTES_MIN: u64 = 1 << 20;
/// How long chunks stay after their write has ended. It covers the difference between this clock and the store's.
const KEEP_ENDED_MILLIS: u64 = 2_000;
/// How long chunks stay if a restart has lost the record of their write, because its client may still complete the upload.
const KEEP_FORGOTTEN_MILLIS: u64 = 10 * 60 * 1000;

/// A link's state for early chunks. Only links to sites have one.
#[derive(Clone, Default)]
pub struct Early(Option<Arc<LinkUploads>>);

impl Early {
    pub(crate) fn uploads(&self) -> Option<&Arc<LinkUploads>> {
        self.0.as_ref()
    }

    /// Counts acknowledged data as waiting for the network until the result is dropped.
    pub(crate) fn note_waiting(&self, bytes: u64) -> Option<Waiting> {
        Some(self.uploads()?.spare_time.note_waiting(bytes))
    }

    /// Waits until the link may have early chunks to send or to clean up. Cancel-safe.
    pub(crate) async fn changed(&self) {
        match self.uploads() {
            Some(uploads) => uploads.changed().await,
            None => std::future::pending().await,
        }
    }
}

/// What a link's sender of early chunks shares with the transfers of its versions.
pub(crate) struct LinkUploads {
    pub ledger: Mutex<Ledger>,
    pub spare_time: Arc<SpareTime>,
    pub clock: Arc<dyn Clock>,
    /// The connection, the link name and the epoch under which the peer has last listed its chunks.
    pub asked: tokio::sync::Mutex<Option<(ConnectionId, String, u64)>>,
    signal: Signal,
    landed: Notify,
}

/// An early chunk on its way. Dropping it records `landing` in the ledger.
pub(crate) struct InFlight<'a> {
    uploads: &'a LinkUploads,
    pub write: Arc<OpenWrite>,
    pub number: u32,
    pub landing: Landing,
}

impl InFlight<'_> {
    pub fn size_bytes(&self) -> u64 {
        self.write.segment.range(self.number).map_or(0, |range| range.end - range.start)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.uploads.ledger.lock().land(self.write.segment.id, self.number, self.landing);
        self.uploads.landed.notify_waiters();
    }
}

impl LinkUploads {
    fn new(spare_time: Arc<SpareTime>, clock: Arc<dyn Clock>) -> Self {
        let (ledger, asked, signal, landed) = Default::default();
        LinkUploads { ledger, spare_time, clock, asked, signal, landed }
    }

    /// Changes the ledger, and wakes the link.
    pub fn update(&self, change: impl FnOnce(&mut Ledger)) {
        change(&mut self.ledger.lock());
        self.signal.raise(Updates::OBJECTS);
    }

    /// Returns whether the ledger has been updated since the last call.
    pub fn take_update(&self) -> bool {
        self.signal.take() != Updates::NONE
    }

    /// Waits for an update that has not been taken. Cancel-safe.
    pub async fn changed(&self) {
        self.signal.wait(|updates| updates != Updates::NONE).await;
    }

    /// Takes the next chunk to send from the writes that the link wants.
    pub fn begin(&self, is_wanted: impl Fn(&OpenWrite) -> bool) -> Option<InFlight<'_>> {
        let (write, number) = self.ledger.lock().begin(is_wanted)?;
        Some(InFlight { uploads: self, write, number, landing: Landing::Failed })
    }

    /// Returns whether the peer has a chunk, after waiting for it if it is on its way.
    pub async fn has_delivered(&self, id: VersionId, number: u32) -> bool {
        loop {
            let landed = self.landed.notified();
            let is_in_flight = self.ledger.lock().is_in_flight(id, number);
            if !is_in_flight {
                return self.ledger.lock().is_held(id, number);
            }
            landed.await;
        }
    }

    /// Leaves the rest of these segments to the transfer of their version.
    pub fn claim(&self, key: &str, segments: &[Segment]) {
        let needed_until = self.clock.now_millis() + KEEP_ENDED_MILLIS;
        self.update(|ledger| ledger.claim(key, segments, needed_until));
    }

    /// Records the peer's list of its chunks.
    pub fn learn(&self, held: Held) {
        let needed_until = self.clock.now_millis() + KEEP_FORGOTTEN_MILLIS;
        self.update(|ledger| ledger.learn(held, needed_until));
    }
}
