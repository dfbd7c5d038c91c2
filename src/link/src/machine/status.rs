//! Read-only accessors for a link's feed positions, statistics and state.
use super::Phase;
use crate::lag::{Pending, earliest};
use crate::planted::{self, Planted};
use crate::{BackfillScan, LinkFigures, LinkState, Machine, Millis, scope};
use storage_core::feed::Cursor;
use storage_model::version::Version;

impl Machine {
    /// The position up to which the change feed has been read. Only the store can count the changes after it.
    pub fn cursor(&self) -> Option<&Cursor> {
        self.progress.taken()
    }

    /// The change feed position before which every change is either replicated or recorded for retry.
    pub fn place(&self) -> Option<Cursor> {
        self.progress.cursor()
    }

    /// The backfill's current position, while it has more to read.
    pub fn survey(&self) -> Option<BackfillScan> {
        self.existing.survey()
    }

    /// How often the link has moved back to read changes again. While this is unchanged, the backfill only moves forward.
    pub fn rewinds(&self) -> u64 {
        self.existing.rewinds
    }

    /// If the bucket was deleted and recreated, returns the rule's generation at the time the link detected that.
    /// Returns `None` once the objects found in the new bucket are replicated.
    pub fn remade(&self) -> Option<u64> {
        self.existing.remade()
    }

    /// Whether this link sends this version, given its current record.
    pub fn includes(&self, version: &Version) -> bool {
        scope::includes(&self.settings, version)
    }

    /// Whether the link sends nothing, because it is suspended or stopping.
    pub fn is_held(&self) -> bool {
        self.settings.suspend || self.phase != Phase::Running
    }

    /// Returns the link's statistics. They exclude changes after [`Machine::cursor`], so the caller adds the store's
    /// backlog.
    pub fn shown(&self, now: Millis) -> LinkFigures {
        let rows = if planted::has(Planted::LagWithoutRows) { &Pending::default() } else { &self.rows.pending };

        let failures = &self.sequence.failures;
        let mut parked_by = self.rows.parked_by().clone();
        failures.parked_by().iter().for_each(|(reason, count)| *parked_by.entry(*reason).or_default() += count);

        LinkFigures {
            state: self.state(now).word(),
            oldest_pending: earliest(self.oldest_unfinished(), rows.oldest()),
            pending_versions: self.pending.versions + self.existing.pending.versions + rows.versions,
            pending_bytes: self.pending.bytes.saturating_add(self.existing.pending.bytes).saturating_add(rows.bytes),
            existing_versions: self.existing.pending.versions,
            existing_bytes: self.existing.pending.bytes,
            retry_versions: self.rows.retrying() + failures.retrying(),
            parked_versions: self.rows.parked() + failures.parked(),
            parked_by,
            clock_ahead_versions: self.rows.clock_ahead() + failures.clock_ahead(),
            recent_deletes: self.deletes.as_ref().map_or(0, |deletes| deletes.recent(now)),
            in_flight: self.flights.len() as u64,
            copies_since: self.existing.since(),
            compares: self.existing.is_comparing(),
            last_error: self.sequence.error.clone().or_else(|| self.last_error.clone()),
        }
    }

    fn state(&self, now: Millis) -> LinkState {
        match () {
            () if self.phase == Phase::Stopped => LinkState::Stopped,
            () if self.settings.suspend => LinkState::Suspended,
            () if !self.is_peer_up || now < self.paused_until => LinkState::PeerDown,
            () if !self.is_caught_up => LinkState::CatchingUp,
            () => LinkState::Live,
        }
    }

    /// Returns the commit time of the oldest change that was read but is not replicated and has no retry row.
    pub(crate) fn oldest_unfinished(&self) -> Option<Millis> {
        earliest(self.pending.oldest(), self.existing.pending.oldest())
    }
}
