//! Summarizes which versions have reached the peer, so that the store can answer with `x-amz-replication-status`.
//! `storage_core::feed::delivery` defines the summary and how the status is derived from it.
use super::Load;
use crate::{ExistingPass, Filter, Machine, Millis, RowState, Scope};
use std::collections::BTreeSet;
use storage_core::feed::delivery::{Backfill, EXCEPTIONS_MAX, ObjectFilter, Progress, Selection, fingerprint};

/// A change that has waited this long holds the cursor back noticeably, as a large object does.
const SLOW_MS: Millis = 1_000;

impl Scope {
    /// Converts the scope into the filter that the store uses to select objects.
    pub fn selection(&self) -> Selection {
        let plain = |filter: &Filter| ObjectFilter { prefix: filter.prefix.clone(), tags: filter.tags.clone() };
        Selection { filter: plain(&self.filter), excluded: self.yields_to.iter().map(plain).collect() }
    }

    /// Whether this earlier scope sent every part of a version (such as tags) that the scope `now` sends. Only objects
    /// that both scopes cover and that this site wrote are considered.
    fn sent_all_parts_of(&self, now: &Scope) -> bool {
        let (filter, yields_to) = (now.filter.clone(), now.yields_to.clone());
        let (delete_markers, version_deletes, forward_all) = (true, true, true);
        now.is_within(&Scope { filter, yields_to, delete_markers, version_deletes, forward_all, ..self.clone() })
    }
}

impl Machine {
    /// Returns the cutoff time: versions last changed before it are not replicated. `None` if existing versions are
    /// replicated too.
    pub fn copies_since(&self) -> Option<Millis> {
        self.existing.since()
    }

    /// Summarizes which versions have reached the peer. The caller sets `destination` and `start`.
    pub fn delivered(&self, now: Millis) -> Progress {
        let rows = |state: RowState| {
            let rows = self.failed().filter(|row| row.state == state).take(EXCEPTIONS_MAX);
            rows.map(|row| fingerprint(&row.key, row.version_id)).collect::<BTreeSet<u64>>()
        };
        let backfill = self.existing.reach().existing.map(|pass| self.backfill(pass));
        let known = Progress { failed: rows(RowState::Parked), backfill, ..Progress::default() };
        let Some(room) = EXCEPTIONS_MAX.checked_sub(self.rows.len() + self.sequence.failures.len()) else {
            // The rows are too many to list, so only what lies before all of them is certain.
            let through = self.progress.cursor().zip(self.floor()).map(<[_; 2]>::from);
            return Progress { through: through.into_iter().flatten().collect(), ..known };
        };
        let mut pending = rows(RowState::Pending);
        let is_slow = self.oldest_unfinished().is_some_and(|since| now.saturating_sub(since) >= SLOW_MS);
        let through = if is_slow && !self.settings.commit_order && self.pending.versions <= room as u64 {
            // Later versions have overtaken the slow one.
            pending.extend(self.unfinished());
            self.progress.taken().cloned()
        } else {
            self.progress.cursor()
        };
        Progress { through: through.into_iter().collect(), pending, ..known }
    }

    /// The fingerprints of the live changes that are queued or in flight.
    fn unfinished(&self) -> impl Iterator<Item = u64> {
        let in_flight = self.flights.values().filter_map(|flight| match &flight.load {
            Load::Change(item) => Some(item),
            Load::Row(_) | Load::Ordered(_) | Load::Outdated(_) => None,
        });
        let live = self.queue.items().chain(in_flight).filter(|item| !item.is_existing());
        live.map(|item| fingerprint(item.key(), item.change.version.id))
    }

    fn backfill(&self, pass: ExistingPass) -> Backfill {
        let sent = pass.except.filter(|sent| sent.sent_all_parts_of(&self.settings.scope()));
        // The cursor of a comparison is a key, not a position in the feed.
        let through = pass.cursor.filter(|_| !pass.compares);
        Backfill { until: pass.until, through, sent: sent.as_ref().map(Scope::selection) }
    }
}
