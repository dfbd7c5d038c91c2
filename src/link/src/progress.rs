//! Computes how far a link's checkpoint may advance in the change feed.
//!
//! Changes arrive in batches, each ending at a cursor. The checkpoint's cursor passes a batch once all its changes are
//! replicated or have retry rows. The floor (low-water mark) stays before the oldest batch that is unfinished or still
//! has a retry row. Cursors are opaque, so batches are ordered by sequence number.
use super::Millis;
use std::collections::BTreeMap;
use storage_core::feed::Cursor;

/// The batch number of retry rows loaded from the journal. It sorts before every batch read afterwards.
pub(super) const LOADED: u64 = 0;

/// Tracks the unfinished change batches and the retry rows that limit how far a link's checkpoint may advance.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Unfinished batches. One that finishes early is merged into the one before it, so there are never more batches
    /// than outstanding changes.
    batches: BTreeMap<u64, Batch>,
    next: u64,
    taken: Option<Cursor>,
    folded: Option<Cursor>,
    newest_folded: Millis,
    holds: BTreeMap<u64, Hold>,
}

#[derive(Debug)]
struct Batch {
    before: Option<Cursor>,
    cursor: Cursor,
    outstanding: usize,
    newest: Millis,
}

#[derive(Debug)]
struct Hold {
    rows: usize,
    before: Option<Cursor>,
}

impl Progress {
    /// Restores progress from a checkpoint. `rows` is the number of retry rows loaded with it. Their order in the feed
    /// is unknown, so the low-water mark stays at `floor` until all of them are resolved.
    pub(super) fn new(cursor: Option<Cursor>, floor: Option<Cursor>, newest_folded: Millis, rows: usize) -> Self {
        let holds = BTreeMap::from_iter((rows > 0).then_some((LOADED, Hold { rows, before: floor })));
        Progress { newest_folded, holds, ..Progress::numbered_from(LOADED + 1, cursor) }
    }

    /// Creates a tracker that starts at `cursor`, has no retry rows and numbers its batches from `first`.
    pub(super) fn numbered_from(first: u64, cursor: Option<Cursor>) -> Self {
        Progress { next: first, taken: cursor.clone(), folded: cursor, ..Progress::default() }
    }

    /// Restarts at the beginning of the change feed. Existing retry rows then keep the low-water mark at the beginning
    /// too. Call it only when no changes are outstanding.
    pub(super) fn restart(&mut self) {
        debug_assert!(self.is_settled(), "no changes are outstanding");
        (self.taken, self.folded, self.newest_folded) = (None, None, 0);
        self.holds.values_mut().for_each(|hold| hold.before = None);
    }

    /// Continues from `cursor` after the previous feed position expired. The positions of existing retry rows are no
    /// longer valid, so those rows keep the low-water mark at the beginning of the feed. Call it only when no changes
    /// are outstanding.
    pub(super) fn resume_after_expiry(&mut self, cursor: Cursor) {
        debug_assert!(self.is_settled(), "no changes are outstanding");
        (self.taken, self.folded) = (Some(cursor.clone()), Some(cursor));
        self.holds.values_mut().for_each(|hold| hold.before = None);
    }

    /// Frees the memory of finished batches.
    pub(super) fn shrink(&mut self) {
        if self.batches.is_empty() {
            self.batches = BTreeMap::new();
        }
    }

    /// Whether every change that was read is replicated or has a retry row.
    pub(super) fn is_settled(&self) -> bool {
        self.batches.is_empty()
    }
    /// Whether any retry row holds back the checkpoint's low-water mark.
    pub(super) fn has_holds(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Returns the feed position before which every change is replicated or has a retry row.
    pub(super) fn cursor(&self) -> Option<Cursor> {
        self.folded.clone()
    }

    /// Returns the feed position after the last change that was read.
    pub(super) fn taken(&self) -> Option<&Cursor> {
        self.taken.as_ref()
    }

    /// Returns the newest commit time among the completed batches before the cursor.
    pub(super) fn newest_completed(&self) -> Millis {
        self.newest_folded
    }

    /// Returns the low-water mark: the feed position before which every change is replicated.
    pub(super) fn floor(&self) -> Option<Cursor> {
        let unfinished = self.batches.keys().next().copied().unwrap_or(self.next);
        match self.holds.first_key_value() {
            Some((place, hold)) if *place < unfinished => hold.before.clone(),
            _ => self.folded.clone(),
        }
    }

    /// Registers a batch of `outstanding` changes that ends at `cursor`, and returns its batch number.
    pub(super) fn take_in(&mut self, cursor: Cursor, outstanding: usize, newest: Millis) -> u64 {
        let number = self.next;
        self.next += 1;
        let before = self.taken.replace(cursor.clone());
        self.batches.insert(number, Batch { before, cursor, outstanding, newest });
        if outstanding == 0 {
            self.close(number);
        }
        number
    }

    /// Marks one change of batch `number` as finished, because it was replicated or got a retry row.
    pub(super) fn finish(&mut self, number: u64) {
        let batch = self.batches.get_mut(&number).expect("a batch exists while it has outstanding changes");
        batch.outstanding -= 1;
        if batch.outstanding == 0 {
            self.close(number);
        }
    }

    /// Merges a finished batch into the one before it, or moves the cursor.
    fn close(&mut self, number: u64) {
        let batch = self.batches.remove(&number).expect("the caller checked that the batch exists");
        match self.batches.range_mut(..number).next_back() {
            Some((_, earlier)) => {
                earlier.cursor = batch.cursor;
                earlier.newest = earlier.newest.max(batch.newest);
            }
            None => {
                self.folded = Some(batch.cursor);
                self.newest_folded = self.newest_folded.max(batch.newest);
            }
        }
    }

    /// Registers a retry row for a change of batch `number`. Returns the feed position before that batch, which the
    /// low-water mark cannot pass while the row exists.
    pub(super) fn hold(&mut self, number: u64) -> Option<Cursor> {
        let before =
            self.batches.get(&number).expect("a retry row is created before its batch finishes").before.clone();
        self.holds.entry(number).or_insert_with(|| Hold { rows: 0, before: before.clone() }).rows += 1;
        before
    }

    /// Unregisters a retry row of batch `place`, so that it no longer holds back the low-water mark.
    pub(super) fn release(&mut self, place: u64) {
        let hold = self.holds.get_mut(&place).expect("every retry row has a hold on its feed position");
        hold.rows -= 1;
        if hold.rows == 0 {
            self.holds.remove(&place);
        }
    }

    /// Discards all unfinished batches, which will be read again under new, higher numbers. Returns the batch number
    /// that their retry rows now belong to, or `None` if no batch was unfinished.
    pub(super) fn rewind(&mut self) -> Option<u64> {
        self.taken = self.folded.clone();
        let (first, _) = self.batches.pop_first()?;
        self.batches.clear();
        let moved = self.holds.split_off(&first);
        let rows = moved.values().map(|h| h.rows).sum();
        if rows > 0 {
            self.holds.insert(first, Hold { rows, before: self.folded.clone() });
        }
        Some(first)
    }
}
