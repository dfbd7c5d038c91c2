//! [`ClientUploads`]: finds the nodes that started too late to get their shards of an upload that is still running.
//!
//! Such an upload would fail if one more node stopped, so those nodes are not ready until it has ended.
use crate::state::Nodes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long after a node has opened its drives new uploads may still leave it out.
const ATTACH_MAX: Duration = Duration::from_millis(500);
/// How long uploads can delay a node's readiness.
const DELAY_MAX: Duration = Duration::from_mins(2);

/// The long uploads of this node's clients.
#[derive(Default)]
pub struct ClientUploads {
    /// The start time of each running upload, oldest first.
    running: Mutex<BTreeMap<u64, Instant>>,
    /// Since when each node has had its drives open.
    open_since: Mutex<BTreeMap<usize, Instant>>,
}

/// Counts an upload as running until it is dropped.
pub struct Running<'a>(&'a ClientUploads, u64);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.lock().remove(&self.1);
    }
}

impl ClientUploads {
    pub fn begin(&self) -> Running<'_> {
        let mut running = self.running.lock();
        let number = running.last_key_value().map_or(0, |(last, _)| last + 1);
        running.insert(number, Instant::now());
        Running(self, number)
    }

    /// Returns the nodes that have not caught up, and that a running upload leaves out.
    pub(super) fn missing(&self, nodes: &Nodes) -> BTreeSet<usize> {
        let oldest = self.running.lock().values().next().copied();
        let mut open_since = self.open_since.lock();
        open_since.retain(|node, _| nodes.state(*node).is_some_and(|state| state.fenced_term > 0));
        let mut missing = BTreeSet::new();
        for (node, state) in nodes.up() {
            let since = *open_since.entry(node).or_insert_with(Instant::now);
            let is_left_out = oldest.is_some_and(|begun| begun < since + ATTACH_MAX);
            missing.extend((is_left_out && !state.has_caught_up && since.elapsed() < DELAY_MAX).then_some(node));
        }
        missing
    }
}
