//! Decides which change a link may send next, preserving per-key order and the bandwidth limit.
//!
//! [`Queue`] holds the changes that are not yet in flight, with one queue per key, so a hot key delays only itself.
//! [`Pacer`] spreads bytes over time. `link/machine.rs` limits how much is in flight at once.
use super::Millis;
use super::scope::Item;
use std::collections::{BTreeMap, VecDeque};

/// The changes waiting to be sent. At most one change per object key is in flight at a time.
#[derive(Debug, Default)]
pub(super) struct Queue {
    lanes: BTreeMap<String, Lane>,
    /// The first change of each lane that has nothing in flight, by ticket: the first entry is the oldest of all.
    ready: BTreeMap<u64, String>,
    len: usize,
}

/// The queued changes of one key. A lane exists while a change of the key is queued or in flight.
#[derive(Debug, Default)]
struct Lane {
    waiting: VecDeque<Item>,
    is_in_flight: bool,
}

impl Queue {
    /// Returns the number of queued changes.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds a change to its key's queue. Changes from the feed keep the order in which they were read, and go before
    /// backfill changes. With `by_arrival`, the key's changes are ordered by version age instead, oldest first.
    pub(super) fn push(&mut self, item: Item, by_arrival: bool) {
        let (key, ticket) = (item.key().to_string(), item.ticket);
        let lane = self.lanes.entry(key.clone()).or_default();
        let is_before = |waiting: &Item| if by_arrival { waiting.is_older(&item) } else { waiting.ticket < ticket };
        let at = lane.waiting.iter().rposition(is_before).map_or(0, |last| last + 1);
        if !lane.is_in_flight && at == 0 {
            if let Some(first) = lane.waiting.front() {
                self.ready.remove(&first.ticket);
            }
            self.ready.insert(ticket, key);
        }
        lane.waiting.insert(at, item);
        self.len += 1;
    }

    /// The oldest change that may be sent.
    pub(super) fn peek(&self) -> Option<&Item> {
        let key = self.ready.values().next()?;
        self.lanes.get(key)?.waiting.front()
    }

    /// All waiting changes.
    pub(super) fn items(&self) -> impl Iterator<Item = &Item> {
        self.lanes.values().flat_map(|lane| &lane.waiting)
    }

    /// The waiting changes of one key, oldest first.
    pub(super) fn of_key(&self, key: &str) -> impl Iterator<Item = &Item> {
        self.lanes.get(key).into_iter().flat_map(|lane| &lane.waiting)
    }

    /// Removes and returns the change that [`Queue::peek`] shows. Its key counts as in flight until [`Queue::land`].
    pub(super) fn pop(&mut self) -> Option<Item> {
        let (_, key) = self.ready.pop_first()?;
        let lane = self.lanes.get_mut(&key).expect("a ready key has a lane");
        lane.is_in_flight = true;
        self.len -= 1;
        Some(lane.waiting.pop_front().expect("a ready lane is not empty"))
    }

    /// Marks `key` as in flight for a retry, which does not come from this queue. Returns `false` if the key is already
    /// in flight.
    pub(super) fn take_off(&mut self, key: &str) -> bool {
        let lane = self.lanes.entry(key.to_string()).or_default();
        if lane.is_in_flight {
            return false;
        }
        lane.is_in_flight = true;
        if let Some(first) = lane.waiting.front() {
            self.ready.remove(&first.ticket);
        }
        true
    }

    /// Marks the transfer for `key` as finished. If `back` is given, that change is requeued at its original position.
    pub(super) fn land(&mut self, key: &str, back: Option<Item>, by_arrival: bool) {
        if let Some(item) = back {
            self.push(item, by_arrival);
        }
        let Some(lane) = self.lanes.get_mut(key) else { return };
        lane.is_in_flight = false;
        if let Some(first) = lane.waiting.front() {
            self.ready.insert(first.ticket, key.to_string());
        } else {
            self.lanes.remove(key);
        }
    }
}

/// A token bucket for a link's bandwidth limit, stored as the time at which the next byte may be sent.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    free_at_micros: u64,
}

/// How much unused bandwidth may be saved up, as a time. 100 ms smooths out timer jitter without allowing a large burst.
const BURST_MICROS: u64 = 100_000;

impl Pacer {
    /// Returns the earliest time at which the bandwidth limit allows the next version to be sent.
    pub(super) fn ready_at(&self) -> Millis {
        self.free_at_micros.div_ceil(1000)
    }

    /// Takes back the charge for bytes that were not sent after all.
    pub(super) fn refund(&mut self, bytes: u64, bytes_per_second: u64) {
        let micros = u128::from(bytes) * 1_000_000 / u128::from(bytes_per_second.max(1));
        self.free_at_micros = self.free_at_micros.saturating_sub(u64::try_from(micros).unwrap_or(u64::MAX));
    }

    /// Charges `bytes` against the limit `bytes_per_second`. A version larger than the burst allowance is still sent at
    /// once, and later versions wait longer.
    pub(super) fn spend(&mut self, now: Millis, bytes: u64, bytes_per_second: Option<u64>) {
        let Some(rate) = bytes_per_second else {
            self.free_at_micros = 0;
            return;
        };
        let floor = now.saturating_mul(1000).saturating_sub(BURST_MICROS);
        let micros = u128::from(bytes) * 1_000_000 / u128::from(rate.max(1));
        let micros = u64::try_from(micros).unwrap_or(u64::MAX);
        self.free_at_micros = self.free_at_micros.max(floor).saturating_add(micros);
    }
}
