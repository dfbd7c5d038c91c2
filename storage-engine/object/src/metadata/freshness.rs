//! Keeps the replicator's verdict on whether the store has caught up with its peers.
//!
//! The verdict is deliberately not saved: a store that starts cannot know what was written elsewhere while it was down.
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage_drive::entropy;

/// Whether a store has what its peers have written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// No replicator has given a verdict since the store started.
    #[default]
    Unchecked,
    Resyncing,
    CatchingUp,
    Current,
}

/// A verdict on one run of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Changes when the store restarts or gets another primary.
    pub session: u64,
    pub freshness: Freshness,
    /// Whether the site offers reads even as a standby, because it is complete and no peer serves clients.
    #[serde(default)]
    pub stands_in: bool,
}

#[derive(Default)]
pub struct LastVerdict(Mutex<Option<Verdict>>);

impl LastVerdict {
    /// Applies `new` unless it concerns an earlier run, and returns the verdict that holds afterwards.
    pub fn update_freshness(&self, new: Option<Verdict>) -> Verdict {
        let first =
            || Verdict { session: entropy::id().as_u64_pair().1, freshness: Freshness::Unchecked, stands_in: false };
        let mut last = self.0.lock();
        let last = last.get_or_insert_with(first);
        *last = new.filter(|new| new.session == last.session).unwrap_or(*last);
        *last
    }
}
