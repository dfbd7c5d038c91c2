//! Releases a link in commit order from versions that its peer cannot take, where no operator has to decide.
//!
//! Such versions are skipped, as by `isthmus rule skip`, so the link reports the gap in the order in the same way.
use crate::order::Obstacle;
use crate::retry::ROWS_MAX;
use crate::sequence::{Entry, Stage};
use crate::{Link, Millis, RowState};
use storage_model::version::{Version, VersionId};

/// How long a change waits for space before deletes overtake it. A peer may only be waiting for its garbage collection.
const PATIENCE_MILLIS: Millis = 30_000;

#[doc(hidden)]
impl Link {
    /// Returns why the oldest change fails, if it does.
    pub fn obstacle(&self) -> Option<Obstacle<'_>> {
        if let Some(error) = &self.sequence.error {
            return Some(Obstacle { is_parked: false, error });
        }
        let blocker = self.sequence.blocker().filter(|_| self.sequence.failures.len() > 0)?;
        let row = self.sequence.failures.get(&self.sequence.get(blocker).item.row_id())?;
        Some(Obstacle { is_parked: row.state == RowState::Parked, error: &row.last_error })
    }

    /// Returns the oldest live versions that have failed. For a full peer, all that it still lacks count.
    pub fn held_up(&self, is_full: bool, limit: usize) -> Vec<Version> {
        let has_failed = |entry: &Entry| self.sequence.failures.get(&entry.item.row_id()).is_some();
        let entries = self.sequence.entries().map(|(_, entry)| entry).filter(|entry| self.is_lacking(entry));
        let entries = entries.filter(|entry| if is_full { entry.item.bytes() > 0 } else { has_failed(entry) });
        entries.take(limit).map(|entry| Version::clone(&entry.item.change.version)).collect()
    }

    /// Skips versions that have been permanently deleted since. Their retries send only the deletes. Returns their number.
    pub fn leave_out(&mut self, now: Millis, deleted: &[(String, VersionId)]) -> usize {
        let mut numbers = Vec::from_iter(deleted.iter().flat_map(|id| self.sequence.of_version(id)));
        numbers.retain(|number| self.is_lacking(self.sequence.get(*number)));
        numbers.sort_unstable();
        numbers.dedup();
        self.skip_all(now, numbers, "deleted before the peer could take it")
    }

    /// Lets permanent deletes overtake the writes for which the peer has no space, if they remove at least as much as the first
    /// of those needs. Returns the number of skipped writes.
    pub fn let_deletes_pass(&mut self, now: Millis) -> usize {
        let is_write = |entry: &Entry| self.is_lacking(entry) && entry.item.bytes() > 0;
        let Some((first, write)) = self.sequence.entries().find(|(_, entry)| is_write(entry)) else { return 0 };
        let has_waited = now.saturating_sub(write.item.change.pending_since) >= PATIENCE_MILLIS;

        let (mut deleted_bytes, mut last) = (0u64, first);
        for (number, entry) in self.sequence.entries().filter(|(number, it)| *number > first && it.stage != Stage::Held)
        {
            let version = &entry.item.change.version;
            if let Some(birth) = version.birth.as_ref().filter(|it| it.size_bytes > 0 && version.purged().is_some()) {
                (deleted_bytes, last) = (deleted_bytes.saturating_add(birth.size_bytes), number);
            }
        }
        if !has_waited || deleted_bytes < write.item.bytes() {
            return 0;
        }

        let writes = self.sequence.entries().filter(|(number, entry)| *number < last && is_write(entry));
        let numbers = writes.map(|(number, _)| number).collect();
        self.skip_all(now, numbers, "overtaken by deletes because the peer is full, and now sent out of order")
    }

    /// Whether a change has a live version that the peer has not staged, or cannot publish.
    fn is_lacking(&self, entry: &Entry) -> bool {
        let is_staged = matches!(entry.stage, Stage::Staged(_)) && self.sequence.error.is_none();
        entry.item.change.version.is_live() && !is_staged && entry.stage != Stage::Held
    }

    /// Skips as many of these changes as there is room for rows, and returns that number.
    pub(super) fn skip_all(&mut self, now: Millis, mut numbers: Vec<u64>, why: &str) -> usize {
        numbers.truncate(ROWS_MAX.saturating_sub(self.rows.len()));
        numbers.iter().for_each(|number| self.skip_change(now, *number, why));
        numbers.len()
    }
}
