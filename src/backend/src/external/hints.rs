//! The bounded queue of the keys that a bucket's events have named. Hints for the same key are combined.
use super::events::{Hint, HintKind, Hints};
use super::row::{NULL, Rows};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The maximum number of queued keys. A scan finds the changes of further keys.
const KEYS_MAX: usize = 10_000;
/// With this many keys waiting, a scan may be faster than listing each of them.
const BURST_KEYS: usize = 500;
/// Ceph sends an event before the write is listed, so a hint that found nothing is tried again after these delays.
const RETRY_MILLIS: [u64; 3] = [200, 1000, 3000];
/// The age by which the event for a new object should have arrived.
const EVENT_DUE_MILLIS: u64 = 5000;
/// How long a feed counts as silent without new evidence. Its events may all go to another replicator by then.
const SILENCE_MILLIS: u64 = 3_600_000;

/// The combined hints for one key.
#[derive(Clone)]
pub struct Pending {
    pub last: Hint,
    pub has_attributes: bool,
    /// The number of hints that were combined.
    count: u64,
    received_millis: u64,
    attempts: usize,
    due: Instant,
    is_taken: bool,
}

impl Pending {
    /// Whether the rows show the change that the last hint announced, or `None` if the hint does not identify it.
    fn is_shown_by(&self, rows: &Rows) -> Option<bool> {
        let id = self.last.store_id.as_ref().filter(|id| *id != NULL)?;
        let has_copy = rows.values().flat_map(|row| &row.copies).any(|copy| copy.store_id == *id);
        Some(has_copy != matches!(self.last.kind, HintKind::Removed))
    }

    pub fn is_last_attempt(&self) -> bool {
        self.attempts >= RETRY_MILLIS.len()
    }

    /// Whether there is only one hint, and it is about a new version that the rows have, such as a replica.
    pub fn is_known_to(&self, rows: &Rows) -> bool {
        let is_creation = matches!(self.last.kind, HintKind::Created | HintKind::MarkerCreated);
        self.count == 1 && is_creation && self.is_shown_by(rows) == Some(true)
    }
}

/// The result of refreshing a key for which a hint has arrived.
pub enum Outcome {
    Done,
    /// The announced change may not have been visible yet.
    Unconfirmed,
    /// The key is locked.
    Busy,
    Failed,
}

#[derive(Default)]
struct State {
    keys: BTreeMap<String, Pending>,
    /// When events were last missed, in Unix milliseconds.
    missed_millis: Option<u64>,
    /// When the last hint arrived.
    hinted_millis: u64,
    /// When a scan last found an object after whose write no event had arrived at all.
    silent_millis: Option<u64>,
}

/// The hints of one bucket.
pub struct HintQueue {
    state: Mutex<State>,
    clock: Arc<dyn Clock>,
    pub hinted: Notify,
    pub wants_scan: Notify,
}

impl HintQueue {
    pub fn new(clock: Arc<dyn Clock>) -> HintQueue {
        HintQueue { state: Mutex::default(), clock, hinted: Notify::new(), wants_scan: Notify::new() }
    }

    /// Returns the keys that are waiting or being looked at.
    pub fn keys(&self) -> Vec<String> {
        self.state.lock().keys.keys().cloned().collect()
    }

    pub fn count(&self) -> usize {
        self.state.lock().keys.len()
    }

    /// Takes up to `limit` keys that are due, longest waiting first. Each stays queued until [`HintQueue::finish`].
    pub fn take(&self, limit: usize) -> Vec<Pending> {
        let now = Instant::now();
        let mut state = self.state.lock();
        let mut due: Vec<_> =
            state.keys.values_mut().filter(|pending| !pending.is_taken && pending.due <= now).collect();
        due.sort_by_key(|pending| pending.due);
        let take = |pending: &mut Pending| {
            pending.is_taken = true;
            pending.clone()
        };
        due.into_iter().take(limit).map(take).collect()
    }

    /// Removes a key that was taken, unless it must be looked at again.
    pub fn finish(&self, taken: &Pending, outcome: Outcome) {
        let mut state = self.state.lock();
        let Some(pending) = state.keys.get_mut(&taken.last.key) else { return };
        let delay_millis = match outcome {
            Outcome::Busy => Some(RETRY_MILLIS[0]),
            _ if pending.count != taken.count => Some(0),
            Outcome::Done => None,
            Outcome::Unconfirmed | Outcome::Failed => {
                pending.attempts += 1;
                RETRY_MILLIS.get(taken.attempts).copied()
            }
        };
        if let Some(millis) = delay_millis {
            pending.is_taken = false;
            pending.due = Instant::now() + Duration::from_millis(millis);
            return;
        }
        state.keys.remove(&taken.last.key);
        drop(state);
        if matches!(outcome, Outcome::Failed) {
            self.rescan();
        }
    }

    /// Notes that a scan has found an object that was written at this time, and that the catalog did not have.
    pub fn note_discovery(&self, written_millis: u64) {
        let now = self.clock.now_millis();
        let mut state = self.state.lock();
        let is_unannounced = state.missed_millis.is_some_and(|missed| written_millis > missed.max(state.hinted_millis));
        if is_unannounced && now.saturating_sub(written_millis) > EVENT_DUE_MILLIS {
            state.silent_millis = Some(now);
        }
    }

    /// Asks for a scan that starts after this time, in Unix milliseconds. Asking again does not outdate that scan.
    pub fn rescan_after(&self, millis: u64) {
        let mut state = self.state.lock();
        state.missed_millis = state.missed_millis.max(Some(millis));
        drop(state);
        self.wants_scan.notify_one();
    }

    /// Returns when an event last arrived or may have been missed, in Unix milliseconds.
    pub fn active_millis(&self) -> u64 {
        let state = self.state.lock();
        state.hinted_millis.max(state.missed_millis.unwrap_or(0))
    }

    /// Whether the feed reports nothing although clients write.
    pub fn is_silent(&self) -> bool {
        let state = self.state.lock();
        state.silent_millis.is_some_and(|at| at > state.hinted_millis && self.clock.now_millis() < at + SILENCE_MILLIS)
    }

    /// Returns the earliest time of a change that may be waiting here, given the start of the last complete scan.
    pub fn unread_since(&self, scanned_millis: u64) -> Option<u64> {
        let state = self.state.lock();
        let missed = state.missed_millis.filter(|missed| *missed >= scanned_millis).map(|_| scanned_millis);
        let unread = state.keys.values().filter(|pending| pending.attempts == 0);
        unread.map(|pending| pending.received_millis).chain(missed).min()
    }

    /// Drops what a complete scan has covered, given its start. Returns whether events were missed since then.
    pub fn needs_scan_after(&self, started_millis: u64) -> bool {
        let mut state = self.state.lock();
        state.keys.retain(|_, pending| {
            pending.is_taken || pending.has_attributes || pending.received_millis + RETRY_MILLIS[1] >= started_millis
        });
        state.missed_millis.is_some_and(|missed| missed >= started_millis)
    }
}

impl Hints for HintQueue {
    fn hint(&self, hint: Hint) {
        let mut state = self.state.lock();
        state.hinted_millis = self.clock.now_millis();
        let waiting = state.keys.len();
        let earlier = state.keys.remove(&hint.key);
        if earlier.is_some() || waiting < KEYS_MAX {
            let earlier = earlier.as_ref();
            let pending = Pending {
                has_attributes: matches!(hint.kind, HintKind::Attributes) || earlier.is_some_and(|e| e.has_attributes),
                count: earlier.map_or(1, |earlier| earlier.count + 1),
                received_millis: self.clock.now_millis(),
                attempts: 0,
                due: earlier.map_or_else(Instant::now, |earlier| earlier.due.min(Instant::now())),
                is_taken: earlier.is_some_and(|earlier| earlier.is_taken),
                last: hint,
            };
            state.keys.insert(pending.last.key.clone(), pending);
        }
        drop(state);
        self.hinted.notify_one();
        if waiting >= BURST_KEYS {
            self.rescan();
        }
    }

    fn rescan(&self) {
        self.state.lock().missed_millis = Some(self.clock.now_millis());
        self.wants_scan.notify_one();
    }
}
