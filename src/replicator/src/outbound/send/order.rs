//! What a link in commit order shares with its transfers and with operators. `run/ordered.rs` is the link's side.
use isthmus_link::RetryRequest;
use isthmus_link::order::{OrderState, Placement};
use isthmus_peer::client::Priority;
use isthmus_peer::ordered::Slot;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::{mpsc, oneshot};

/// A request to skip versions, which is answered with their number.
pub(crate) type Skip = (RetryRequest, oneshot::Sender<usize>);

#[derive(Default)]
pub(crate) struct LinkOrder {
    /// The state as of the link's last report, or `None` if the link is unordered.
    pub shown: Mutex<Option<OrderState>>,
    pub skips: Mutex<Option<mpsc::Sender<Skip>>>,
    /// Whether the store keeps the data of the versions that were deleted or replaced before the link sent them.
    pub keeps_unsent: AtomicBool,
    /// A transfer has left out a version whose data is gone.
    pub has_dropped: AtomicBool,
    /// The number after the last change of this run that was made at this site, and not relayed.
    pub own_end: AtomicU64,
}

impl LinkOrder {
    /// Lets later changes overtake the selected versions. Returns their number, or `None` unless an ordered link runs here.
    pub async fn skip(&self, which: RetryRequest) -> Option<usize> {
        let (reply, answer) = oneshot::channel();
        let skips = self.skips.lock().clone()?;
        skips.send((which, reply)).await.ok()?;
        answer.await.ok()
    }
}

/// The priority with which a version is sent to a peer site, and where the peer is to stage it.
#[derive(Clone, Copy)]
pub(crate) struct Passage {
    pub priority: Priority,
    /// Where the peer stages the version, or `None` if it is to apply it at once.
    pub placement: Option<Placement>,
}

impl Passage {
    pub const BULK: Passage = Passage { priority: Priority::Bulk, placement: None };

    pub fn slot(&self) -> Option<Slot> {
        self.placement.map(|placement| placement.slot)
    }
}
