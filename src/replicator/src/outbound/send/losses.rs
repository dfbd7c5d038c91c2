//! What one link knows about data loss at its two ends. `outbound/refill/links.rs` reports a loss here, and the link's
//! event loop reacts by comparing all keys.
use isthmus_backend::Cursor;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;

/// The time of the most recent data loss at this site (`here`) and at a link's peer (`there`), in Unix milliseconds. 0 means
/// that no data was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    pub here: u64,
    pub there: u64,
}

impl Losses {
    /// Whether the data loss at each end of the link is at least as recent in `self` as in `other`.
    pub fn includes(self, other: Losses) -> bool {
        self.here >= other.here && self.there >= other.there
    }

    /// Returns the more recent data loss of `self` and `other` for each end of the link.
    pub fn join(self, other: Losses) -> Losses {
        Losses { here: self.here.max(other.here), there: self.there.max(other.there) }
    }
}

/// The data losses reported to a running link, and those that it has finished handling.
pub struct LinkLosses {
    /// The data losses after which the link must compare all keys with the peer. The cursor is where the local change feed
    /// ended when they were reported.
    pub heard: watch::Sender<Option<(Losses, Cursor)>>,
    /// The latest data losses after which the link has finished comparing all keys with the peer.
    pub compared: watch::Sender<Losses>,
    /// Whether the link has just been created, and so sends everything without a comparison.
    is_new: AtomicBool,
    /// When the local store last lost data, in Unix milliseconds.
    last_here: Arc<AtomicU64>,
}

impl LinkLosses {
    pub fn new(last_here: Arc<AtomicU64>, is_new: bool) -> Self {
        let (heard, compared) = Default::default();
        LinkLosses { heard, compared, is_new: is_new.into(), last_here }
    }

    /// Whether the link has just begun. Only the first call can return true.
    pub(crate) fn take_is_new(&self) -> bool {
        self.is_new.swap(false, Ordering::Relaxed)
    }

    /// When the local store last lost data, in Unix milliseconds, or 0 if never.
    pub fn last_here(&self) -> u64 {
        self.last_here.load(Ordering::Relaxed)
    }

    /// Whether a version written at `written_at` (Unix milliseconds) predates the local store's last data loss, and so may
    /// have been restored from a peer.
    pub fn may_have_returned(&self, written_at: u64) -> bool {
        written_at < self.last_here.load(Ordering::Relaxed)
    }
}
