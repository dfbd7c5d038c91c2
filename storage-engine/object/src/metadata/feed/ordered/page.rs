//! [`Page`]: a part of one drive's log as it would be if no entry had ever moved. This module does no I/O.
use std::collections::BTreeMap;
use storage_core::feed::merge::{DriveTail, MergedFeed, is_alike};
use storage_drive::{Logged, Lsn};
use storage_model::quorum::participant::later_components;
use storage_model::record::EncodedRecord;
use storage_model::version::{Hlc, VersionId};

#[derive(Clone)]
pub(crate) enum State {
    Committed(EncodedRecord),
    Undecided,
    /// The change was aborted, or the reader has it already.
    Skipped,
}

pub(crate) struct Entry {
    pub(crate) lsn: Lsn,
    /// The clock reading under which the change was logged.
    pub(crate) at: Hlc,
    /// Whether the entry only reports a move between pools.
    pub(crate) is_moved: bool,
    pub(crate) state: State,
}

impl Entry {
    /// Counts every 100 parts as another entry, so that a batch of large records still fits into one message.
    fn weight(&self) -> usize {
        let State::Committed(record) = &self.state else { return 1 };
        1 + record.version.birth.as_ref().map_or(0, |birth| birth.parts.len() / 100)
    }
}

/// The newest state of each version in the pages of one set.
pub(crate) struct Verdicts<'a>(BTreeMap<(&'a str, VersionId), State>);

impl<'a> Verdicts<'a> {
    pub(crate) fn new(merged: &'a MergedFeed) -> Self {
        let settled = merged.settled.iter().map(|it| &it.record);
        let settled = settled.map(|record| ((record.key(), record.id()), State::Committed(record.clone())));
        let undecided = merged.undecided.iter().map(|it| ((it.key.as_str(), it.version), State::Undecided));
        Verdicts(settled.chain(undecided).collect())
    }

    fn entry(&self, logged: &Logged) -> Entry {
        let own = &logged.record;
        let at = own.changed_at();
        let is_later = |newest: &EncodedRecord| {
            newest.ballot > at
                || (!is_alike(newest, own) && later_components(&newest.version) != later_components(&own.version))
        };
        let state = match self.0.get(&(own.key(), own.id())) {
            // This drive is behind. The later state must not take the place of the one that it shows.
            Some(State::Committed(newest)) if is_later(newest) => {
                let is_committed = own.acked || own.ballot == newest.ballot || own.version.birth.is_none();
                if is_committed { State::Committed(own.clone()) } else { State::Skipped }
            }
            state => state.cloned().unwrap_or(State::Skipped),
        };
        Entry { lsn: logged.lsn, at, is_moved: own.is_moved(), state }
    }
}

pub(crate) struct Page {
    pub(crate) slot: usize,
    /// In log order.
    pub(crate) entries: Vec<Entry>,
    /// The position after all entries.
    end: Lsn,
    /// Whether the page reaches the end of the log.
    pub(crate) is_last: bool,
}

impl Page {
    /// Combines the tail of a log that ends at `head` with the entries that were replaced there, and keeps the first `length`.
    pub(crate) fn new(
        tail: &DriveTail,
        head: Lsn,
        verdicts: &Verdicts<'_>,
        replaced: impl Iterator<Item = Entry>,
        length: usize,
    ) -> Page {
        let mut entries: Vec<_> = replaced.take_while(|it| it.lsn <= tail.through).take(length + 1).collect();
        entries.extend(tail.entries.iter().map(|logged| verdicts.entry(logged)));
        entries.sort_by_key(|entry| entry.lsn);
        entries.dedup_by_key(|entry| entry.lsn);
        let mut weights = entries.iter().scan(0, |sum: &mut usize, entry| {
            *sum += entry.weight();
            Some(*sum)
        });
        let kept = weights.position(|sum| sum >= length).map_or(entries.len(), |last| last + 1);
        let end = entries.get(kept).map_or(tail.through, |next| next.lsn - 1);
        entries.truncate(kept);
        Page { slot: tail.slot, entries, end, is_last: end >= head }
    }

    /// Returns the time before which the rest of the log has nothing that this drive helped to acknowledge, if there is a rest.
    pub(crate) fn horizon(&self) -> Option<Hlc> {
        self.entries.iter().map(|entry| entry.at).max().filter(|_| !self.is_last)
    }

    /// Returns the entries before the first one that is later than `through`, and the position after them.
    pub(crate) fn until(&self, through: Hlc) -> (&[Entry], Lsn) {
        let is_held = |entry: &Entry| entry.at > through || matches!(entry.state, State::Undecided);
        match self.entries.iter().position(is_held) {
            Some(held) => (&self.entries[..held], self.entries[held].lsn - 1),
            None => (&self.entries[..], self.end),
        }
    }
}

/// Returns the highest reading below `at`.
pub(crate) fn before(at: Hlc) -> Hlc {
    Hlc::from_bits(at.bits().saturating_sub(1))
}
