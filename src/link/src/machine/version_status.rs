//! Reports the status of one version on a link, for `isthmus object locate` and `isthmus rule backlog`.
//!
//! If the link has no record of a version, the version is either already replicated or not yet read from the change
//! feed. Only the peer and the store can tell which.
use super::Load;
use crate::scope::why_not;
use crate::{Machine, Millis, Row, RowState};
use std::cmp::Reverse;
use storage_model::version::Version;

/// The replication status of one version on one link.
#[derive(Clone, Debug, PartialEq)]
pub enum VersionStatus {
    /// The link does not replicate the version, for the given reason.
    OutOfScope(&'static str),
    /// The version was sent and is awaiting acknowledgement.
    Flying,
    /// The version is queued for sending. `pending_since` is the change's commit time.
    Queued { pending_since: Millis },
    /// The version failed to replicate and has this retry row.
    Row(Row),
    /// The link has no record of the version: it is already replicated or not yet read.
    NotHeld,
}

impl Machine {
    /// Returns the replication status of `version`, given its current local record.
    pub fn standing(&self, version: &Version) -> VersionStatus {
        if let Some(why) = why_not(&self.settings, version) {
            return VersionStatus::OutOfScope(why);
        }
        let id = (version.key.clone(), version.id);
        let is_same_version = |load: &Load| match load {
            Load::Change(item) => item.is_of(&id),
            Load::Row(row) | Load::Outdated(row) => *row == id,
            Load::Ordered(number) => self.sequence.get(*number).item.is_of(&id),
        };
        if self.flights.values().any(|flight| is_same_version(&flight.load)) {
            return VersionStatus::Flying;
        }
        if let Some(item) = self.queue.of_key(&version.key).find(|item| item.is_of(&id)) {
            return VersionStatus::Queued { pending_since: item.change.pending_since };
        }
        let ordered = self.sequence.of_version(&id).next().map(|number| self.sequence.get(number));
        match (self.rows.get(&id).or(self.sequence.failures.get(&id)), ordered) {
            (Some(row), _) => VersionStatus::Row(row.clone()),
            (None, Some(entry)) => VersionStatus::Queued { pending_since: entry.item.change.pending_since },
            (None, None) => VersionStatus::NotHeld,
        }
    }

    /// Lists up to `limit` failed versions, parked ones first.
    pub fn rows(&self, limit: usize) -> Vec<Row> {
        let mut rows = Vec::from_iter(self.failed());
        rows.sort_by_key(|row| (row.state == RowState::Pending).then_some(row.next_attempt));
        rows.into_iter().take(limit).cloned().collect()
    }

    /// Lists up to `limit` parked versions, newest first.
    pub fn parked(&self, limit: usize) -> Vec<Row> {
        let mut rows = Vec::from_iter(self.failed().filter(|row| row.state == RowState::Parked));
        rows.sort_by_key(|row| Reverse(row.pending_since));
        rows.into_iter().take(limit).cloned().collect()
    }

    pub(crate) fn failed(&self) -> impl Iterator<Item = &Row> {
        self.sequence.failures.iter().chain(self.rows.iter())
    }
}
