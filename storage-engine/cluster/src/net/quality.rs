//! [`LinkQuality`]: remembers the signs that the link to another node is slow or loses packets.
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// A link is bad while it has shown one sign this often within [`WINDOW`].
const SIGNS_MIN: usize = 3;
const WINDOW: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sign {
    /// A heartbeat was delayed by as much as a TCP retransmission takes.
    LateHeartbeat,
    SlowTransfer,
}

#[derive(Default)]
pub struct LinkQuality(Mutex<BTreeMap<(usize, Sign), Vec<Instant>>>);

impl LinkQuality {
    pub fn note(&self, node: usize, sign: Sign) {
        self.0.lock().entry((node, sign)).or_default().push(Instant::now());
    }

    pub fn clear(&self, node: usize, sign: Sign) {
        self.0.lock().remove(&(node, sign));
    }

    /// Returns the nodes to which the link is bad.
    pub fn bad_links(&self) -> BTreeSet<usize> {
        let mut signs = self.0.lock();
        signs.values_mut().for_each(|times| times.retain(|at| at.elapsed() < WINDOW));
        signs.iter().filter(|(_, times)| times.len() >= SIGNS_MIN).map(|((node, _), _)| *node).collect()
    }
}
