//! [`SegmentUsage`]: tracks the dead (obsolete) bytes in each log segment, so that compaction starts where it frees the
//! most space.
use super::Lsn;
use super::segment::{HEADER, LogEntry};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use storage_model::quorum::participant::Effect;

/// Tracks the segments of one commit log and the dead bytes in each. Cheap to clone.
#[derive(Clone, Default)]
pub struct SegmentUsage(Arc<Mutex<Segments>>);

#[derive(Default)]
struct Segments {
    /// By number, the records of each segment; the newest has no end yet.
    records: BTreeMap<u64, Range<Lsn>>,
    /// The segment for each range of LSNs, by the range's first LSN. A freed range maps to the segment in which most of
    /// its records were rewritten.
    beginning: BTreeMap<Lsn, u64>,
    dead: BTreeMap<u64, u64>,
    /// Segments whose dead bytes are not in the index yet.
    news: BTreeSet<u64>,
    /// The dead bytes and the number of each segment that has any, except the newest.
    ranked: BTreeSet<(u64, u64)>,
    /// The sum of the bytes in `ranked`.
    ranked_bytes: u64,
    newest: u64,
    /// The bytes of tombstones in each segment. They become dead bytes when the drive garbage-collects the tombstones.
    /// This count is not saved.
    deleted: BTreeMap<u64, u64>,
    /// The number of tombstones that `deleted` counts. Compaction may have left several copies of each.
    tombstones: u64,
}

impl Segments {
    fn containing(&self, lsn: Lsn) -> Option<u64> {
        self.beginning.range(..=lsn).next_back().map(|(_, segment)| *segment)
    }

    /// Updates the rank of a segment that had `before` dead bytes.
    fn rank(&mut self, segment: u64, before: u64) {
        if self.ranked.remove(&(before, segment)) {
            self.ranked_bytes -= before;
        }
        if let Some(&bytes) = self.dead.get(&segment)
            && segment != self.newest
            && self.records.contains_key(&segment)
            && self.ranked.insert((bytes, segment))
        {
            self.ranked_bytes += bytes;
        }
    }
}

impl SegmentUsage {
    /// Creates a tracker from the dead bytes stored in the index.
    pub fn new(dead: BTreeMap<u64, u64>) -> Self {
        SegmentUsage(Arc::new(Mutex::new(Segments { dead, ..Segments::default() })))
    }

    /// Sets the range of LSNs that a segment contains.
    pub fn set(&self, segment: u64, records: Range<Lsn>) {
        let mut segments = self.0.lock();
        segments.beginning.insert(records.start, segment);
        segments.records.insert(segment, records);
        let older = segment.min(segments.newest);
        segments.newest = segment.max(segments.newest);
        segments.rank(older, 0);
    }

    /// Whether this is the oldest segment that still exists.
    pub fn is_oldest(&self, segment: u64) -> bool {
        self.0.lock().records.keys().next().is_none_or(|oldest| *oldest >= segment)
    }

    /// Adds dead bytes to the segment that contains `lsn`.
    pub fn add_at(&self, lsn: Lsn, bytes: u64) {
        let segment = self.0.lock().containing(lsn);
        segment.into_iter().for_each(|segment| self.add(segment, bytes));
    }

    /// Notes that the version whose entry of `bytes` is at `lsn` has become a tombstone.
    pub(crate) fn add_tombstone(&self, lsn: Lsn, bytes: u64) {
        let mut segments = self.0.lock();
        let Some(segment) = segments.containing(lsn) else { return };
        *segments.deleted.entry(segment).or_default() += bytes;
        segments.tombstones += 1;
    }

    /// Counts the bytes of `count` garbage-collected tombstones as dead, and returns how many of them were being
    /// tracked. The index does not say where their copies are, but tombstones are collected in about the order of the
    /// log.
    pub(crate) fn forget_tombstones(&self, count: usize) -> usize {
        let mut segments = self.0.lock();
        let noted = segments.tombstones.min(count as u64);
        let mut left = segments.deleted.values().sum::<u64>() * noted / segments.tombstones.max(1);
        segments.tombstones -= noted;
        let mut dying = Vec::new();
        segments.deleted.retain(|segment, bytes| {
            let part = left.min(*bytes);
            (left, *bytes) = (left - part, *bytes - part);
            dying.extend((part > 0).then_some((*segment, part)));
            *bytes > 0
        });
        drop(segments);
        dying.into_iter().for_each(|(segment, bytes)| self.add(segment, bytes));
        noted as usize
    }

    /// Returns the range of LSNs that a segment contains.
    pub fn records(&self, segment: u64) -> Option<Range<Lsn>> {
        self.0.lock().records.get(&segment).cloned()
    }

    /// Returns the first segment with at least this number, and its range of LSNs.
    pub(crate) fn first_from(&self, segment: u64) -> Option<(u64, Range<Lsn>)> {
        self.0.lock().records.range(segment..).next().map(|(segment, records)| (*segment, records.clone()))
    }

    /// Returns the first segment that ends after `lsn`, and its range of LSNs.
    pub(crate) fn segment_from(&self, lsn: Lsn) -> Option<(u64, Range<Lsn>)> {
        let (mut low, mut high) = (0, self.0.lock().newest);
        while low < high {
            let middle = u64::midpoint(low, high);
            (low, high) = if self.first_from(middle)?.1.end > lsn { (low, middle) } else { (middle + 1, high) };
        }
        self.first_from(low).filter(|(_, records)| records.end > lsn)
    }

    /// Returns the number and the first LSN of each segment except the newest.
    pub(super) fn complete(&self) -> Vec<[u64; 2]> {
        let segments = self.0.lock();
        segments.records.range(..segments.newest).map(|(segment, records)| [*segment, records.start]).collect()
    }

    /// Adds dead bytes to a segment.
    pub fn add(&self, segment: u64, bytes: u64) {
        let mut segments = self.0.lock();
        let dead = *segments.dead.entry(segment).and_modify(|dead| *dead += bytes).or_insert(bytes);
        if segment != segments.newest {
            segments.rank(segment, dead - bytes);
        }
        segments.news.insert(segment);
    }

    /// Counts the log bytes that become obsolete (dead) when `entry` is written to `segment`. `bytes` is the entry's
    /// size without shards. The entry at LSN `replaced` becomes obsolete, and is assumed to have the same size. An
    /// entry that only sets a flag or stages a record is itself obsolete at once.
    pub fn count(&self, segment: u64, entry: &LogEntry, bytes: u64, replaced: Option<Lsn>) {
        let bytes = bytes + HEADER as u64;
        if matches!(entry.effect, Effect::Restate { .. }) && entry.effect.brings(|it| it.version.purged().is_some()) {
            *self.0.lock().deleted.entry(segment).or_default() += bytes;
        }
        let is_obsolete = match &entry.effect {
            Effect::Ack { .. } => true,
            Effect::Join { record } => record.settled,
            Effect::Put { record, .. } => record.is_staged(),
            Effect::Abort { .. } | Effect::Restate { .. } => false,
        };
        if is_obsolete {
            self.add(segment, bytes);
        }
        if let Some(lsn) = replaced {
            self.add_at(lsn, bytes);
        }
    }

    /// Returns `(segment number, dead bytes)` for each log segment whose count of dead (obsolete) bytes has changed since
    /// the last call.
    pub fn news(&self) -> Vec<(u64, u64)> {
        let mut segments = self.0.lock();
        let news = std::mem::take(&mut segments.news);
        news.into_iter().filter_map(|segment| Some((segment, *segments.dead.get(&segment)?))).collect()
    }

    /// Returns the segment with the most obsolete (dead) bytes, together with that byte count, if the count is at least
    /// `least`. The segment that is being appended to is never returned.
    pub fn most_dead(&self, least: u64) -> Option<(u64, u64)> {
        self.0.lock().ranked.last().filter(|(bytes, _)| *bytes >= least).map(|(bytes, segment)| (*segment, *bytes))
    }

    /// Returns the total dead bytes in all log segments.
    pub fn dead(&self) -> u64 {
        let segments = self.0.lock();
        segments.ranked_bytes + segments.dead.get(&segments.newest).copied().unwrap_or(0)
    }

    /// Stops tracking a segment that has been freed.
    pub fn remove(&self, segment: u64) {
        let mut segments = self.0.lock();
        segments.records.remove(&segment);
        if let Some(newest) = segments.records.keys().next_back().copied() {
            segments.beginning.values_mut().filter(|has| **has == segment).for_each(|has| *has = newest);
            // Adjacent LSN ranges that map to the same segment are joined.
            let mut before = None;
            segments.beginning.retain(|_, has| before.replace(*has) != Some(*has));
        }
        let dead = segments.dead.remove(&segment).unwrap_or(0);
        segments.rank(segment, dead);
        segments.news.remove(&segment);
        segments.deleted.remove(&segment);
    }
}
