//! The retry queue: one row for each version that failed while the peer was reachable. It decides when to retry a
//! version and when to park it for an operator.
//!
//! Retries use exponential backoff with full jitter. The jitter is a hash of the version ID, attempt number and seed,
//! so runs are reproducible. A row is removed only when the version reaches the peer or the rule no longer covers it.
use super::lag::Pending;
use super::planted::{self, Planted};
use super::{Failure, Millis, Reason, RetryRequest, Row, RowState, Why};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::feed::Cursor;
use storage_model::version::VersionId;

/// The maximum number of retry rows per link, about 5 MiB. At this limit the link stops reading new changes.
pub const ROWS_MAX: usize = 10_000;
/// The shortest pause before another attempt.
const BACKOFF_MIN_MS: Millis = 100;
/// The longest pause: a peer that recovers is used again within five minutes.
const BACKOFF_MAX_MS: Millis = 5 * 60 * 1000;
/// The longest wait before retrying a version that is dated ahead of the peer's clock, which may be corrected at any moment.
const CLOCK_WAIT_MAX_MS: Millis = 60_000;
/// A version is parked after this many refusals in a row. A single refusal may only mean that a grant has yet to apply.
const REFUSALS_MAX: u32 = 5;
/// A version is parked after this many permission errors in a row. The attempts take about a quarter of an hour, which
/// is how long new permissions may need to propagate.
const DENIALS_MAX: u32 = 16;
/// The text stored in `last_error` while a version's timestamp is too far ahead of the peer's clock.
pub(super) const CLOCK_AHEAD: &str = "clock_ahead";

/// The text stored in `last_error` while a version waits for an older version of its key.
const WAITS_FOR_OLDER_VERSION: &str = "waiting for an older version of the same key that failed to replicate";

/// Identifies a retry row by object key and version ID.
pub(super) type RowId = (String, VersionId);
/// The values that a failed change contributes to its retry row: commit time, size in bytes and W3C traceparent.
pub(super) type Changed = (Millis, u64, Option<String>);

/// A retry row together with its in-memory state, which is not saved in the journal.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) row: Row,
    /// The number of the change batch that this row belongs to. The checkpoint's low-water mark stays before that batch.
    pub(super) place: u64,
    /// Refusals in a row. A restart resets the count, which parks a version later, never sooner.
    refusals: u32,
    is_in_flight: bool,
    /// Whether the version gets one more attempt although it is parked.
    is_probed: bool,
}

/// A link's retry queue, with one row for each failed version.
#[derive(Debug, Default)]
pub(super) struct Rows {
    rows: BTreeMap<RowId, Entry>,
    due: BTreeSet<(Millis, RowId)>,
    /// The retry rows that have changed since the last journal write was built.
    touched: BTreeSet<RowId>,
    pub(super) pending: Pending,
    parked: BTreeMap<Reason, u64>,
    clock_ahead: u64,
    /// Whether the peer orders versions by arrival. If so, only the longest-waiting retry row of each key may be due.
    by_arrival: bool,
}

impl Rows {
    /// Restores the retry queue from the rows saved in the journal.
    pub(super) fn load(rows: Vec<Row>, place: u64, by_arrival: bool) -> Self {
        let mut loaded = Rows { by_arrival, ..Rows::default() };
        for row in rows {
            loaded.put(Entry { row, place, refusals: 0, is_in_flight: false, is_probed: false });
        }
        loaded
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }
    pub(super) fn parked(&self) -> u64 {
        self.parked.values().sum()
    }
    /// Returns the number of parked versions for each reason code.
    pub(super) fn parked_by(&self) -> &BTreeMap<Reason, u64> {
        &self.parked
    }
    pub(super) fn clock_ahead(&self) -> u64 {
        self.clock_ahead
    }
    /// Returns the number of failed versions that will be retried automatically.
    pub(super) fn retrying(&self) -> u64 {
        self.pending.versions - self.parked()
    }
    pub(super) fn get(&self, id: &RowId) -> Option<&Row> {
        self.rows.get(id).map(|e| &e.row)
    }

    /// Whether another version of this key has a retry row.
    pub(super) fn has_other_of_key(&self, key: &str, id: VersionId) -> bool {
        self.of_key(key).any(|entry| entry.row.version_id != id)
    }
    fn of_key<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Entry> {
        let from = (key.to_string(), VersionId::from_bytes([0; 16]));
        self.rows.range(from..).map(|(_, entry)| entry).take_while(move |entry| entry.row.key == key)
    }
    /// Marks a new retry row as waiting for other failed versions of the same key. A row that already has an error
    /// keeps that error and its reason code.
    pub(super) fn wait(&mut self, id: &RowId, now: Millis) {
        self.touched.insert(id.clone());
        self.alter(id, |e| {
            if e.row.last_error.is_empty() {
                (e.row.last_error, e.row.reason, e.row.next_attempt) =
                    (WAITS_FOR_OLDER_VERSION.into(), Reason::Order, now);
            }
        });
    }

    /// Returns up to `limit` retry rows that are due, earliest due first.
    pub(super) fn due(&self, now: Millis, limit: usize) -> Vec<RowId> {
        self.due.iter().take_while(|(at, _)| *at <= now).take(limit).map(|(_, id)| id.clone()).collect()
    }
    /// Returns when the next retry is due, if any is scheduled.
    pub(super) fn next_due(&self) -> Option<Millis> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Brings forward retries that are scheduled too far ahead because the clock was set back.
    pub(super) fn limit_waits(&mut self, now: Millis) {
        self.retry_all_by(now.saturating_add(CLOCK_WAIT_MAX_MS));
    }

    /// Brings one retry forward to `latest`, unless the version was refused: it would then be parked too early.
    pub(super) fn retry_by(&mut self, id: &RowId, latest: Millis) {
        if self.rows.get(id).is_some_and(|e| e.refusals == 0 && e.row.next_attempt > latest) {
            self.alter(id, |e| e.row.next_attempt = latest);
        }
    }

    /// Schedules one attempt for a version that is parked for lack of a grant. It stays parked if it is refused again.
    pub(super) fn probe_grant(&mut self, id: &RowId, at: Millis) {
        let awaits_grant = |e: &Entry| e.row.state == RowState::Parked && e.row.reason == Reason::Grant;
        if self.rows.get(id).is_some_and(|e| awaits_grant(e) && !e.is_probed) {
            self.alter(id, |e| (e.is_probed, e.row.next_attempt) = (true, at));
        }
    }

    pub(super) fn retry_all_by(&mut self, latest: Millis) {
        let too_late: Vec<RowId> =
            self.due.iter().rev().take_while(|(at, _)| *at > latest).map(|(_, id)| id.clone()).collect();
        for id in too_late {
            self.alter(&id, |e| e.row.next_attempt = latest);
        }
    }

    /// Marks a retry row as in flight. It is not due again until [`Rows::land`] or [`Rows::fail`] is called.
    pub(super) fn mark_in_flight(&mut self, id: &RowId) {
        self.alter(id, |e| e.is_in_flight = true);
    }
    /// Marks a retry row as no longer in flight, without counting a failed attempt.
    pub(super) fn land(&mut self, id: &RowId) {
        self.alter(id, |e| e.is_in_flight = false);
    }

    /// Records a failed attempt for a retry row, and either schedules the next attempt or parks the version.
    pub(super) fn fail(&mut self, id: &RowId, now: Millis, seed: u64, failure: &Failure) {
        self.touched.insert(id.clone());
        self.alter(id, |e| {
            e.is_in_flight = false;
            e.is_probed = false;
            e.row.attempts = e.row.attempts.saturating_add(1);
            let pause = backoff_ms(id.1, e.row.attempts, seed);
            let (why, pause) = match failure {
                Failure::Retryable(why) | Failure::Refused(why) | Failure::Denied(why) => (why.clone(), pause),
                Failure::ClockAhead { after_ms } => {
                    (Why::new(Reason::ClockAhead, CLOCK_AHEAD), (*after_ms).clamp(BACKOFF_MIN_MS, CLOCK_WAIT_MAX_MS))
                }
                Failure::PeerGone => (Why::new(Reason::Other, "the connection to the peer was lost"), pause),
            };
            let refusals_max = match failure {
                Failure::Refused(_) => REFUSALS_MAX,
                Failure::Denied(_) => DENIALS_MAX,
                _ => u32::MAX,
            };
            e.refusals = if refusals_max < u32::MAX { e.refusals + 1 } else { 0 };
            (e.row.last_error, e.row.reason) = (why.message, why.reason);
            e.row.next_attempt = now.saturating_add(pause);
            // A parked row is retried again if a newer change of its version fails for another reason than a refusal.
            let was_parked = e.row.state == RowState::Parked && planted::has(Planted::ParkedForGood);
            let is_parked = e.refusals >= refusals_max || was_parked;
            e.row.state = if is_parked { RowState::Parked } else { RowState::Pending };
        });
    }

    /// Creates a retry row for a version that has none. Call [`Rows::fail`] next to schedule it.
    pub(super) fn make(&mut self, id: RowId, change: Changed, place: u64, floor: Option<Cursor>) {
        let ((key, version_id), (pending_since, bytes, traceparent)) = (id, change);
        let row = Row {
            key,
            version_id,
            pending_since,
            bytes,
            attempts: 0,
            next_attempt: 0,
            last_error: String::new(),
            reason: Reason::Other,
            state: RowState::Pending,
            floor,
            traceparent,
        };
        self.put(Entry { row, place, refusals: 0, is_in_flight: false, is_probed: false });
    }

    /// Merges another failed change into a version's existing retry row, keeping the older commit time and the newer traceparent.
    pub(super) fn merge(&mut self, id: &RowId, (pending_since, bytes, traceparent): Changed) {
        self.alter(id, |e| {
            e.row.pending_since = e.row.pending_since.min(pending_since);
            e.row.bytes = bytes;
            e.row.traceparent = traceparent.or(e.row.traceparent.take());
        });
    }

    /// Removes a retry row, because its version was replicated or the rule no longer covers it.
    pub(super) fn remove(&mut self, id: &RowId) -> Option<Entry> {
        let entry = self.take(id)?;
        self.touched.insert(id.clone());
        self.update_due_of_key(&id.0);
        Some(entry)
    }

    /// Makes a version's retry row, if it has one, due at once, even if it is parked.
    pub(super) fn make_due(&mut self, id: &RowId) {
        if self.rows.contains_key(id) {
            self.touched.insert(id.clone());
            self.alter(id, |e| (e.row.state, e.refusals, e.row.next_attempt) = (RowState::Pending, 0, 0));
        }
    }

    /// Makes the selected retry rows due now, at an operator's request. Their attempt counts are reset, so they are not
    /// parked again immediately.
    pub(super) fn release(&mut self, now: Millis, which: &RetryRequest) {
        let selected = self.rows.iter().filter(|(_, e)| !e.is_in_flight && which.matches(&e.row));
        let ids: Vec<RowId> = selected.map(|(id, _)| id.clone()).collect();
        for id in ids {
            self.alter(&id, |e| {
                e.row.state = RowState::Pending;
                e.row.attempts = 0;
                e.refusals = 0;
                e.row.next_attempt = now;
            });
            self.touched.insert(id);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Row> {
        self.rows.values().map(|entry| &entry.row)
    }

    /// Returns the retry rows whose keys do not start with `prefix`, and which the rule therefore no longer covers.
    pub(super) fn outside(&self, prefix: &str) -> Vec<RowId> {
        self.rows.keys().filter(|(key, _)| !key.starts_with(prefix)).cloned().collect()
    }

    /// Marks all retry rows as no longer in flight, after the link has abandoned its transfers.
    pub(super) fn clear_in_flight(&mut self) {
        let in_flight: Vec<RowId> =
            self.rows.iter().filter(|(_, e)| e.is_in_flight).map(|(id, _)| id.clone()).collect();
        in_flight.iter().for_each(|id| self.land(id));
    }
    /// Moves the retry rows of discarded batches to the first of those batches. `places` is the range of their batch numbers.
    pub(super) fn reassign_batches(&mut self, places: std::ops::Range<u64>) {
        let moved = self.rows.values_mut().filter(|e| places.contains(&e.place));
        moved.for_each(|e| e.place = places.start);
    }

    /// Whether any retry row changed since the last journal write was built.
    pub(super) fn has_unsaved_changes(&self) -> bool {
        !self.touched.is_empty()
    }
    /// Takes the retry row changes for the next journal write: the rows to upsert and the IDs to delete.
    pub(super) fn take_unsaved_changes(&mut self) -> (Vec<Row>, Vec<RowId>) {
        let (mut upserts, mut deletes) = (Vec::new(), Vec::new());
        for id in std::mem::take(&mut self.touched) {
            match self.rows.get(&id) {
                Some(e) => upserts.push(e.row.clone()),
                None => deletes.push(id),
            }
        }
        (upserts, deletes)
    }

    /// Changes a retry row. Every change goes through this function, so that the counts and the list of due rows always agree.
    fn alter(&mut self, id: &RowId, change: impl FnOnce(&mut Entry)) {
        let Some(mut entry) = self.take(id) else { return };
        change(&mut entry);
        self.put(entry);
    }
    fn put(&mut self, entry: Entry) {
        let id = (entry.row.key.clone(), entry.row.version_id);
        self.pending.add(entry.row.pending_since, entry.row.bytes);
        match entry.row.state {
            RowState::Parked => *self.parked.entry(entry.row.reason).or_default() += 1,
            RowState::Pending => self.clock_ahead += u64::from(entry.row.reason == Reason::ClockAhead),
        }
        let is_scheduled = entry.row.state == RowState::Pending || entry.is_probed;
        if is_scheduled && !entry.is_in_flight && !self.by_arrival {
            self.due.insert((entry.row.next_attempt, id.clone()));
        }
        let key = id.0.clone();
        self.rows.insert(id, entry);
        self.update_due_of_key(&key);
    }
    /// If the peer orders versions by arrival, schedules only the longest-waiting retry row of this key, and none while
    /// that row is parked.
    fn update_due_of_key(&mut self, key: &str) {
        if !self.by_arrival {
            return;
        }
        let age = |e: &&Entry| (e.row.pending_since, e.row.version_id);
        let first = self.of_key(key).min_by_key(age).map(|e| e.row.version_id);
        let place = |e: &Entry| {
            let is_due = e.row.state == RowState::Pending && !e.is_in_flight && Some(e.row.version_id) == first;
            (is_due, (e.row.next_attempt, (e.row.key.clone(), e.row.version_id)))
        };
        let places: Vec<_> = self.of_key(key).map(place).collect();
        for (is_due, place) in places {
            if is_due {
                self.due.insert(place);
            } else {
                self.due.remove(&place);
            }
        }
    }
    fn take(&mut self, id: &RowId) -> Option<Entry> {
        let entry = self.rows.remove(id)?;
        self.pending.remove(entry.row.pending_since, entry.row.bytes);
        match entry.row.state {
            RowState::Parked => {
                self.parked.entry(entry.row.reason).and_modify(|count| *count -= 1);
                self.parked.retain(|_, count| *count > 0);
            }
            RowState::Pending => self.clock_ahead -= u64::from(entry.row.reason == Reason::ClockAhead),
        }
        self.due.remove(&(entry.row.next_attempt, id.clone()));
        Some(entry)
    }
}

/// Returns the backoff after `attempts` failed attempts: between 100 ms and 100 ms · 2^attempts, at most 5 min.
///
/// # Source
/// "Full jitter": M. Brooker, "Exponential Backoff And Jitter", AWS Architecture Blog, 2015.
pub(super) fn backoff_ms(version_id: VersionId, attempts: u32, seed: u64) -> Millis {
    let ceiling = BACKOFF_MIN_MS.saturating_mul(1 << attempts.min(16)).min(BACKOFF_MAX_MS);
    let id = u128::from_be_bytes(*version_id.as_bytes());
    let random = mix(seed ^ mix((id >> 64) as u64) ^ mix((id as u64).wrapping_add(u64::from(attempts))));
    BACKOFF_MIN_MS + random % (ceiling - BACKOFF_MIN_MS + 1)
}

/// SplitMix64's finalizer: every input bit reaches every output bit.
fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    /// The first outputs of SplitMix64 from the seeds 0 and 1234567, as published with it.
    #[test]
    fn mixing_is_that_of_splitmix64() {
        assert_eq!((super::mix(0), super::mix(1_234_567)), (0xe220_a839_7b1d_cdaf, 6_457_827_717_110_365_317));
    }
}
