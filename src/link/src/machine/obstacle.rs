//! Releases a link from versions that its peer cannot take, where no operator has to decide.
//!
//! In commit order, those that were deleted are skipped, as by `isthmus rule skip`, so the link reports the gap in the same way.
//! The caller can also send deletes to a full peer ahead of the link.
use crate::lag::earliest;
use crate::order::Obstacle;
use crate::retry::ROWS_MAX;
use crate::sequence::{Entry, Stage};
use crate::{Machine, Millis, RowState, SkipCause};
use storage_model::version::{Version, VersionId};

/// How long a change waits for space before deletes overtake it. A peer may only be waiting for its garbage collection.
const OVERTAKE_AFTER_MILLIS: Millis = 30_000;

impl Machine {
    /// Returns the failure that blocks the oldest change of a link in commit order, if there is one.
    pub fn obstacle(&self) -> Option<Obstacle<'_>> {
        if let Some(error) = &self.sequence.error {
            return Some(Obstacle { is_parked: false, error });
        }
        if self.sequence.failures.len() == 0 {
            return None;
        }

        let blocker = self.sequence.blocker()?;
        let row = self.sequence.failures.get(&self.sequence.get(blocker).item.row_id())?;
        Some(Obstacle { is_parked: row.state == RowState::Parked, error: &row.last_error })
    }

    /// Returns up to `limit` of the oldest live versions that have failed. If the peer is out of space (`is_full`),
    /// returns instead the oldest with object data that it still lacks.
    pub fn held_up(&self, is_full: bool, limit: usize) -> Vec<Version> {
        let has_failed = |entry: &Entry| self.sequence.failures.get(&entry.item.row_id()).is_some();
        let entries = self.sequence.entries().map(|(_, entry)| entry).filter(|entry| self.is_lacking(entry));
        let entries = entries.filter(|entry| if is_full { entry.item.bytes() > 0 } else { has_failed(entry) });
        entries.take(limit).map(|entry| Version::clone(&entry.item.change.version)).collect()
    }

    /// Skips versions that have been permanently deleted since. Their retries send only the deletes. Returns their number.
    pub(super) fn skip_deleted(&mut self, now: Millis, deleted: &[(String, VersionId)]) -> usize {
        let mut numbers = Vec::from_iter(deleted.iter().flat_map(|id| self.sequence.of_version(id)));
        numbers.retain(|number| self.is_lacking(self.sequence.get(*number)));
        numbers.sort_unstable();
        numbers.dedup();
        self.skip_all(now, numbers, SkipCause::Deleted)
    }

    /// Whether the link is sending, and its oldest change has waited so long that deletes may overtake it.
    pub fn is_overdue(&self, now: Millis) -> bool {
        let oldest = earliest(self.oldest_unfinished(), self.rows.pending.oldest());
        self.may_send() && oldest.is_some_and(|since| now.saturating_sub(since) >= OVERTAKE_AFTER_MILLIS)
    }

    /// Returns the failure that keeps later changes from the peer. An unordered link passes failures until it has too many.
    pub fn blocking_error(&self) -> Option<&str> {
        if self.settings.commit_order {
            return self.obstacle().map(|obstacle| obstacle.error);
        }
        if self.is_reading {
            return None;
        }
        self.last_error.as_deref()
    }

    /// Whether a change has a live version that the peer has not staged, or cannot publish.
    fn is_lacking(&self, entry: &Entry) -> bool {
        let is_staged = matches!(entry.stage, Stage::Staged(_)) && self.sequence.error.is_none();
        entry.item.change.version.is_live() && !is_staged
    }

    /// Skips the changes with these numbers, as far as the limit on retry rows allows, and returns how many were skipped.
    pub(super) fn skip_all(&mut self, now: Millis, mut numbers: Vec<u64>, cause: SkipCause) -> usize {
        numbers.truncate(ROWS_MAX.saturating_sub(self.rows.len()));
        numbers.iter().for_each(|number| self.skip_change(now, *number, cause));
        numbers.len()
    }
}
