//! Types that describe the backlog of a change feed reader: a filter for the changes it wants, their count, and the log
//! ranges known to contain none.
//!
//! Measuring a backlog never moves a cursor. `object/src/metadata/feed/backlog.rs` does the reads from the drives.
use super::cursor::Position;
use std::collections::BTreeMap;
use storage_drive::Lsn;
use storage_model::record::BucketId;
use storage_model::version::{Origin, Version, VersionKind};
use tokio::time::Instant;

/// The maximum number of change feed readers whose [`QuietSpan`] is remembered. Each link is one, and takes about 600 bytes.
const READERS_MAX: usize = 4_096;

/// A filter for the changes that a change feed reader wants. The default matches all changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interest {
    /// Match only keys with this prefix.
    pub prefix: String,
    /// Match only versions that were created or modified at this origin (site).
    pub made_at: Option<Origin>,
    /// Match only versions that were created or modified at some origin (site) other than this one.
    pub not_only_at: Option<Origin>,
}

impl Interest {
    /// Creates a filter for all changes to keys that begin with `prefix`.
    pub fn under(prefix: &str) -> Interest {
        Interest { prefix: prefix.into(), ..Interest::default() }
    }
    /// Whether the reader wants this version.
    pub fn covers(&self, version: &Version) -> bool {
        version.key.starts_with(&self.prefix)
            && self.made_at.as_ref().is_none_or(|site| version.has_origin(site))
            && self.not_only_at.as_ref().is_none_or(|site| !version.is_wholly_of(site))
    }
}

/// The changes after a cursor that a reader has not processed yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The number of changed versions.
    pub versions: u64,
    /// The total size, in bytes, of the object versions in the backlog.
    pub bytes: u64,
    /// When the oldest of the changes was committed, in Unix milliseconds. `None` if the backlog is empty.
    pub oldest_pending_since: Option<u64>,
}

impl Backlog {
    /// Adds one changed version to the backlog.
    pub fn add(&mut self, version: &Version, pending_since: u64) {
        self.versions += 1;
        self.bytes += bytes_to_send(version);
        self.oldest_pending_since = Some(self.oldest_pending_since.map_or(pending_since, |o| o.min(pending_since)));
    }

    /// Returns the sum of two backlogs.
    pub fn and(self, other: Backlog) -> Backlog {
        Backlog {
            versions: self.versions.saturating_add(other.versions),
            bytes: self.bytes.saturating_add(other.bytes),
            oldest_pending_since: self.oldest_pending_since.into_iter().chain(other.oldest_pending_since).min(),
        }
    }

    /// Adds an estimate for the part of the log that was not scanned. The current counts cover `passed` log records,
    /// and `left` records remain.
    pub fn extrapolate(&mut self, passed: Lsn, left: Lsn) {
        let more = |counted: u64| u64::try_from(u128::from(counted) * u128::from(left) / u128::from(passed.max(1)));
        self.versions = self.versions.saturating_add(more(self.versions).unwrap_or(u64::MAX));
        self.bytes = self.bytes.saturating_add(more(self.bytes).unwrap_or(u64::MAX));
    }
}

/// Returns the size of the data that replicating a version sends. It is 0 for delete markers and deleted versions.
fn bytes_to_send(version: &Version) -> u64 {
    let birth = version.birth.as_ref().filter(|b| b.kind == VersionKind::Object && version.purged().is_none());
    birth.map_or(0, |b| b.size_bytes)
}

/// For each reader, a log range that is known to contain no matching changes.
///
/// An idle reader's backlog can then be measured without rescanning other clients' writes, or without querying any
/// drive. A modified version moves to the end of the log, so an empty range stays empty.
#[derive(Debug, Default)]
pub struct QuietSpans(BTreeMap<(BucketId, Interest), QuietSpan>);

/// A range of the change feed that is known to contain no changes that match a reader's filter.
#[derive(Clone, Debug)]
pub struct QuietSpan {
    pub from: Position,
    pub to: Position,
    /// When all drives were last queried for this range, or `None` if they never were.
    pub asked_at: Option<Instant>,
}

impl QuietSpan {
    /// Creates a zero-length range at `position`.
    pub fn empty(position: &Position) -> QuietSpan {
        QuietSpan { from: position.clone(), to: position.clone(), asked_at: None }
    }

    /// Adjusts this range, which has no matching changes, for a reader at `position`. The reader can then skip to the
    /// range's end (`to`). `heads` has the last LSN of each drive's log.
    pub fn for_reader_at(self, position: &Position, heads: &[Lsn]) -> QuietSpan {
        if heads.iter().enumerate().any(|(slot, head)| self.to.place(slot) > *head) {
            // A log has become shorter, so its drive has lost entries and all logs must be read again.
            return QuietSpan::empty(position);
        }
        let mut to = position.clone();
        for slot in 0..heads.len() {
            to.set(slot, self.to.place(slot).max(position.place(slot)));
        }
        // A reader that has passed the span on some drive leaves a gap that was not read.
        let is_connected = position.is_at_or_before(&self.to);
        let from = if is_connected { self.from } else { position.clone() };
        QuietSpan { from, to, asked_at: self.asked_at }
    }
}

impl QuietSpans {
    /// Returns the stored range without matching changes for this reader, if that range contains `position`.
    pub fn covering(&self, reader: &(BucketId, Interest), position: &Position) -> Option<QuietSpan> {
        let known = self.0.get(reader)?;
        let is_same = known.from.incarnations().eq(position.incarnations());
        (is_same && known.from.is_at_or_before(position)).then(|| known.clone())
    }
    /// Stores a range that is known to contain no changes for a reader.
    pub fn insert(&mut self, reader: (BucketId, Interest), span: QuietSpan) {
        if self.0.len() >= READERS_MAX && !self.0.contains_key(&reader) {
            self.0.clear();
        }
        self.0.insert(reader, span);
    }
    /// Iterates over all stored ranges.
    pub fn spans(&self) -> impl Iterator<Item = &QuietSpan> {
        self.0.values()
    }
}
