//! [`IndexedKey`]: everything that one drive stores about an object key, and its encoding as index rows.
//!
//! A key with few versions fits in a single row, its *head*, so one point lookup finds it or proves it absent. A key
//! with many versions is *spread* over one row per record. A new version then does not rewrite the earlier ones, and
//! reads fetch only the versions they need.
use super::rows::{self, IndexRow, number};
use super::table::RowChanges;
use crate::Lsn;
use crate::log::segment::LogEntry;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use storage_model::quorum::participant::{Effect, KeyView, RestOfKey, VersionState};
use storage_model::record::{Decoded, EncodedRecord, Recent, Record, RecordSummary};
use storage_model::version::{Ballot, Hlc, VersionId};

/// The maximum number of write attempts, including aborted ones, in a key's main index row (its head entry). A key with
/// more is stored in several rows.
pub const HEAD_ATTEMPTS: usize = 4;
/// The maximum size of the records in a key's main index row (its head entry), which is rewritten on every change of
/// the key.
pub const HEAD_BYTES: usize = 4 << 10;

/// The state of one key on a drive, and the change feed positions of its versions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexedKey {
    /// The key's records and aborted write attempts, on which the commit protocol operates.
    pub view: KeyView,
    /// The position (LSN) of each version in the drive's change feed.
    pub feed: BTreeMap<VersionId, Lsn>,
    /// Whether the key's records are stored in separate rows. If so, `view` has only the versions loaded so far. This
    /// reverts only when the last version is forgotten.
    pub is_spread: bool,
    /// The versions that have been looked up so far, including those that were not found. Only used for a key whose
    /// records are stored in separate rows.
    pub read: BTreeSet<VersionId>,
    /// The encoded records in the key's main index row (its head entry), without the `acked` flags that mark them as
    /// committed. Empty once the records are stored in separate rows.
    pub encoded: Vec<RecordBytes>,
}

/// The encoded bytes of one record in a key's index entry.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordBytes {
    pub id: VersionId,
    pub ballot: Ballot,
    pub bytes: Bytes,
}

impl IndexedKey {
    /// Returns the encoded record of a write attempt.
    pub fn encoded(&self, id: VersionId, ballot: Ballot) -> Option<&RecordBytes> {
        self.encoded.iter().find(|k| k.ballot == ballot && k.id == id)
    }

    /// Applies a change and adds the resulting row changes under `prefix` to `out`. `place` is the version's new change
    /// feed LSN, if it has one.
    pub fn change(&mut self, prefix: &[u8], id: VersionId, entry: &LogEntry, place: Option<Lsn>, out: &mut RowChanges) {
        let before = self.is_spread.then(|| AttemptsBefore::of(&self.view, id));
        self.view.apply(&entry.effect);
        let was = match place {
            Some(lsn) => self.feed.insert(id, lsn),
            None => self.feed.remove(&id),
        };
        if let Some(before) = before {
            before.differences(&self.view, id, &entry.effect, prefix, out);
            if place != was {
                let lsn = place.map(|lsn| lsn.to_be_bytes().to_vec());
                out.push((rows::name(prefix, IndexRow::Feed(id)), lsn));
            }
            self.summarize_unloaded_versions();
            if forgets(&entry.effect) && self.view.records.is_empty() && self.view.aborts.is_empty() {
                // `read` stays, because the table has the forgotten rows until this batch is written.
                (self.is_spread, self.view.rest) = (false, None);
            }
            out.push((prefix.to_vec(), self.is_spread.then(|| write_head(self))));
            return;
        }
        self.keep(id, &entry.effect);
        let bytes: usize = self.encoded.iter().map(|k| k.bytes.len()).sum();
        if self.view.records.len() + self.view.aborts.len() > HEAD_ATTEMPTS || bytes > HEAD_BYTES {
            self.spread(prefix, out);
        }
        let is_empty = !self.is_spread && self.view.records.is_empty() && self.view.aborts.is_empty();
        out.push((prefix.to_vec(), (!is_empty).then(|| write_head(self))));
    }

    /// Updates the encoded records after a change.
    fn keep(&mut self, id: VersionId, effect: &Effect) {
        let is_replaced = |k: &RecordBytes| {
            let is_rewritten = matches!(effect, Effect::Join { .. } | Effect::Restate { .. });
            k.id == id && (is_rewritten || records_as_received(effect).any(|record| record.ballot == k.ballot))
        };
        let view = &self.view;
        self.encoded.retain(|k| view.held(k.id, k.ballot).is_some() && !is_replaced(k));
        for record in records_as_received(effect) {
            self.encoded.push(RecordBytes { id, ballot: record.ballot, bytes: record.bytes().clone() });
        }
        for record in &view.records {
            let (id, ballot) = (record.id(), record.ballot);
            if self.encoded.iter().all(|k| k.ballot != ballot || k.id != id) {
                self.encoded.push(RecordBytes { id, ballot, bytes: record.bytes().clone() });
            }
        }
    }

    /// Adds a loaded version to a key whose versions are stored in separate rows.
    pub fn add(&mut self, state: VersionState) {
        let (id, place) = (state.id, state.place);
        self.view.apply(&Effect::Restate { state, shards: Vec::new() });
        self.feed.extend(place.map(|lsn| (id, lsn)));
        self.read.insert(id);
    }

    /// Updates the summary of the versions that were not loaded. They are all older, because the newest version is
    /// loaded.
    fn summarize_unloaded_versions(&mut self) {
        let below = self.view.newest().map(|(order, _)| order.clone());
        self.view.rest = Some(RestOfKey { highest: self.view.highest(), below });
    }

    /// Moves all of the key's records out of its head entry, into separate rows.
    fn spread(&mut self, prefix: &[u8], out: &mut RowChanges) {
        self.read.extend(self.view.versions());
        self.summarize_unloaded_versions();
        for id in &self.read {
            out.extend(
                creation_times(&self.view, *id)
                    .into_iter()
                    .map(|at| (rows::name(prefix, IndexRow::Born(at, *id)), Some(Vec::new()))),
            );
        }
        for kept in std::mem::take(&mut self.encoded) {
            out.push((rows::name(prefix, IndexRow::Record(kept.id, kept.ballot)), Some(kept.bytes.to_vec())));
        }
        for record in self.view.records.iter().filter(|r| r.acked) {
            out.push((rows::name(prefix, IndexRow::Ack(record.id(), record.ballot)), Some(Vec::new())));
        }
        for (id, ballot) in &self.view.aborts {
            out.push((rows::name(prefix, IndexRow::Abort(*id, *ballot)), Some(Vec::new())));
        }
        for (id, lsn) in &self.feed {
            out.push((rows::name(prefix, IndexRow::Feed(*id)), Some(lsn.to_be_bytes().to_vec())));
        }
        self.is_spread = true;
    }

    /// Builds the state of a key with many versions from all of its versions.
    pub fn gather(versions: Vec<VersionState>) -> IndexedKey {
        let mut held = IndexedKey { is_spread: true, ..IndexedKey::default() };
        for VersionState { id, records, aborts, place } in versions {
            let flag = |(record, acked): (EncodedRecord, bool)| if acked { record.flagged() } else { record };
            held.view.records.extend(records.into_iter().map(flag));
            held.view.aborts.extend(aborts.into_iter().map(|ballot| (id, ballot)));
            held.feed.extend(place.map(|lsn| (id, lsn)));
        }
        held
    }
}

/// Decodes versions from their separate rows, which must be in key order: grouped by version, with flags before
/// records. Returns `None` if a row is corrupt.
pub fn read_versions<'a>(
    found: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    recent: &Recent,
) -> Option<Vec<VersionState>> {
    let (mut versions, mut acked) = (Vec::<VersionState>::new(), BTreeSet::new());
    for (rest, value) in found {
        let row = IndexRow::read(rest)?;
        let id = match row {
            IndexRow::Born(..) => continue,
            IndexRow::Record(id, _) | IndexRow::Ack(id, _) | IndexRow::Abort(id, _) | IndexRow::Feed(id) => id,
        };
        if versions.last().is_none_or(|last| last.id != id) {
            versions.push(VersionState::empty(id));
            acked.clear();
        }
        let version = versions.last_mut()?;
        match row {
            IndexRow::Record(_, ballot) => {
                version.records.push((recent.read(value, false).ok()?.record, acked.contains(&ballot)))
            }
            IndexRow::Ack(_, ballot) => drop(acked.insert(ballot)),
            IndexRow::Abort(_, ballot) => version.aborts.push(ballot),
            IndexRow::Feed(_) => version.place = Some(rows::number(value)?),
            IndexRow::Born(..) => {}
        }
    }
    Some(versions)
}

/// Whether a log entry drops all that the drive stores of a version.
pub(super) fn forgets(effect: &Effect) -> bool {
    matches!(effect, Effect::Restate { state, .. } if state.is_empty())
}

/// Returns the records in a log entry as the drive received them, without any flags that it set afterwards.
pub(crate) fn records_as_received(effect: &Effect) -> impl Iterator<Item = &EncodedRecord> {
    let (put, restated) = match effect {
        Effect::Put { record, .. } => (Some(record), &[][..]),
        Effect::Restate { state, .. } => (None, &state.records[..]),
        Effect::Abort { .. } | Effect::Ack { .. } | Effect::Join { .. } => (None, &[][..]),
    };
    put.into_iter().chain(restated.iter().map(|(record, _)| record))
}

/// The write attempts of one version before a change.
struct AttemptsBefore {
    records: Vec<(Ballot, bool)>,
    aborts: Vec<Ballot>,
    born: BTreeSet<Hlc>,
}

impl AttemptsBefore {
    fn of(view: &KeyView, id: VersionId) -> Self {
        AttemptsBefore {
            records: view.records.iter().filter(|r| r.id() == id).map(|r| (r.ballot, r.acked)).collect(),
            aborts: view.aborts.iter().filter(|(v, _)| *v == id).map(|(_, b)| *b).collect(),
            born: creation_times(view, id),
        }
    }

    /// Adds the row changes that lead from the earlier state of the version to `now`.
    fn differences(&self, now: &KeyView, id: VersionId, effect: &Effect, prefix: &[u8], out: &mut RowChanges) {
        for (ballot, acked) in self.records.iter().filter(|(b, _)| now.held(id, *b).is_none()) {
            out.push((rows::name(prefix, IndexRow::Record(id, *ballot)), None));
            if *acked {
                out.push((rows::name(prefix, IndexRow::Ack(id, *ballot)), None));
            }
        }
        for record in now.records.iter().filter(|r| r.id() == id) {
            let was = self.records.iter().find(|(b, _)| *b == record.ballot);
            let came = records_as_received(effect).find(|came| came.ballot == record.ballot);
            let bytes = match effect {
                _ if came.is_some() => came.map(|came| came.bytes().to_vec()),
                Effect::Join { .. } => Some(record.bytes().to_vec()),
                _ if was.is_none() => Some(record.bytes().to_vec()),
                _ => None,
            };
            out.extend(bytes.map(|bytes| (rows::name(prefix, IndexRow::Record(id, record.ballot)), Some(bytes))));
            // The flag has a row of its own, so that an ack rewrites no record.
            if record.acked && !was.is_some_and(|(_, acked)| *acked) {
                out.push((rows::name(prefix, IndexRow::Ack(id, record.ballot)), Some(Vec::new())));
            }
        }
        let gone = self.aborts.iter().filter(|b| !now.aborted(id, **b));
        out.extend(gone.map(|b| (rows::name(prefix, IndexRow::Abort(id, *b)), None)));
        let new = now.aborts.iter().filter(|(v, b)| *v == id && !self.aborts.contains(b));
        out.extend(new.map(|(_, b)| (rows::name(prefix, IndexRow::Abort(id, *b)), Some(Vec::new()))));
        let born = creation_times(now, id);
        let row = |at: &Hlc| rows::name(prefix, IndexRow::Born(*at, id));
        out.extend(self.born.difference(&born).map(|at| (row(at), None)));
        out.extend(born.difference(&self.born).map(|at| (row(at), Some(Vec::new()))));
    }
}

/// Returns the creation times of a version's write attempts, unless a write quorum is known to have its permanent
/// delete. Until then, readers must find the version, so that they all return the same result.
fn creation_times(view: &KeyView, id: VersionId) -> BTreeSet<Hlc> {
    let live = view.records.iter().filter(|r| r.id() == id && (!id.is_null() || r.version.is_live()));
    let born: BTreeSet<Hlc> = live.filter_map(|r| r.version.birth.as_ref()).map(|birth| birth.order.hlc).collect();
    let is_settled = || view.records.iter().any(|r| r.id() == id && r.settled);
    if born.is_empty() || !view.tombstoned(id) || !is_settled() { born } else { BTreeSet::new() }
}

/// The first byte of a head entry that contains the key's whole state.
const WHOLE: u8 = 1;
/// First byte of the head of a key whose records have rows of their own. The highest ballot of the key follows, and all
/// that is held of its newest version and of its null version.
const SPREAD: u8 = 2;

/// Encodes a key's head entry, the index row that holds its newest versions.
pub fn write_head(held: &IndexedKey) -> Vec<u8> {
    if held.is_spread {
        let shown = held.view.narrowed(VersionId::NULL);
        let mut out = vec![SPREAD];
        out.extend_from_slice(&held.view.highest().bits().to_be_bytes());
        let ids = shown.versions();
        let feed = held.feed.iter().filter(|(id, _)| ids.contains(id)).map(|(id, lsn)| (*id, *lsn)).collect();
        write_attempts(&shown, feed, |record| record.bytes(), &mut out);
        return out;
    }
    let room = held.encoded.iter().map(|k| k.bytes.len() + 5).sum::<usize>()
        + 24 * (held.view.aborts.len() + held.feed.len())
        + 7;
    let mut out = Vec::with_capacity(room);
    out.push(WHOLE);
    let came = |r: &EncodedRecord| {
        &held.encoded(r.id(), r.ballot).expect("an encoding is kept for every record of a head entry").bytes
    };
    let feed = held.feed.iter().map(|(id, lsn)| (*id, *lsn)).collect();
    write_attempts(&held.view, feed, came, &mut out);
    out
}

fn write_attempts<'a>(
    view: &'a KeyView,
    feed: Vec<(VersionId, u64)>,
    bytes_of: impl Fn(&'a EncodedRecord) -> &'a Bytes,
    out: &mut Vec<u8>,
) {
    let count = |n: usize| u16::try_from(n).expect("one version has a few attempts").to_be_bytes();
    out.extend(count(view.records.len()));
    for record in &view.records {
        let bytes = bytes_of(record);
        out.push(u8::from(record.acked));
        out.extend_from_slice(&u32::try_from(bytes.len()).expect("a record is far below 4 GiB").to_be_bytes());
        out.extend_from_slice(bytes);
    }
    let aborts = view.aborts.iter().map(|(id, ballot)| (*id, ballot.bits())).collect();
    for pairs in [aborts, feed] {
        out.extend(count(pairs.len()));
        for (id, n) in pairs {
            out.extend_from_slice(id.as_bytes());
            out.extend_from_slice(&n.to_be_bytes());
        }
    }
}

/// Decodes a key's main index row (its head entry), or returns `None` if it is corrupt. For a key with many versions,
/// the result has only the newest version and the null version.
pub fn read_head(mut value: &[u8], recent: &Recent) -> Option<IndexedKey> {
    let mut held = read_attempts(&mut value, |bytes, acked| recent.read(bytes, acked).ok())?;
    for _ in 0..count(&mut value)? {
        let (id, lsn) = read_id_and_number(&mut value)?;
        held.feed.insert(id, lsn);
    }
    value.is_empty().then_some(held)
}

/// Whether this main index row (head entry) belongs to a key whose records are stored in separate rows.
pub fn is_spread(head: &[u8]) -> bool {
    head.first() == Some(&SPREAD)
}

/// Decodes one version from a key's main index row (its head entry), which must hold all versions of the key. Returns
/// `None` if the row is corrupt.
pub fn read_version(head: &[u8], id: VersionId) -> Option<VersionState> {
    let (rest, mut state) = (&mut head.strip_prefix(&[WHOLE])?, VersionState::empty(id));
    for _ in 0..count(rest)? {
        let (acked, bytes) = read_attempt(rest)?;
        // Both encodings contain any other ID as it is, and searching for it takes far less time than decoding.
        if id.is_null() || bytes.array_windows().any(|window| window == id.as_bytes()) {
            let record = EncodedRecord::from_bytes(bytes).ok()?;
            state.records.extend((record.id() == id).then_some((record, acked)));
        }
    }
    for _ in 0..count(rest)? {
        let (of, ballot) = read_id_and_number(rest)?;
        state.aborts.extend((of == id).then_some(Ballot::from_bits(ballot)));
    }
    for _ in 0..count(rest)? {
        let (of, lsn) = read_id_and_number(rest)?;
        state.place = state.place.or((of == id).then_some(lsn));
    }
    rest.is_empty().then_some(state)
}

/// Removes the change feed positions, which differ between drives, from a key's encoded head entry. Returns `None` if
/// the entry is corrupt.
pub fn without_feed(value: &[u8]) -> Option<&[u8]> {
    let mut rest = value;
    read_head_kind(&mut rest)?;
    for _ in 0..count(&mut rest)? {
        read_attempt(&mut rest)?;
    }
    for _ in 0..count(&mut rest)? {
        read_id_and_number(&mut rest)?;
    }
    Some(&value[..value.len() - rest.len()])
}

/// Decodes a key's state from a head entry that [`without_feed`] has stripped of its change feed positions.
pub fn read_view(mut value: &[u8]) -> Option<KeyView> {
    Some(read_attempts(&mut value, |bytes, acked| Decoded::new(bytes, acked).ok())?.view)
}

/// If a key has nothing but one write attempt in the short form, returns its summary and its change feed position.
pub(crate) fn summarize_only_attempt(head: &[u8]) -> Option<(RecordSummary<'_>, Lsn)> {
    let rest = &mut head.strip_prefix(&[WHOLE])?;
    if count(rest)? != 1 {
        return None;
    }
    let (is_flagged, bytes) = read_attempt(rest)?;
    let mut summary = RecordSummary::read(bytes)?;
    summary.acked |= is_flagged;

    let (aborts, places) = (count(rest)?, count(rest)?);
    if (aborts, places) != (0, 1) {
        return None;
    }
    let (id, place) = read_id_and_number(rest)?;
    (id == summary.id && rest.is_empty()).then_some((summary, place))
}

/// Decodes the record of a key that has exactly one write attempt.
pub fn read_only_record(mut value: &[u8]) -> Option<Record> {
    if read_head_kind(&mut value)?.is_some() || count(&mut value)? != 1 {
        return None;
    }
    let (acked, bytes) = read_attempt(&mut value).filter(|_| count(&mut value) == Some(0))?;
    let mut record = Record::from_bytes(bytes).ok()?;
    record.acked |= acked;
    Some(record)
}

fn read_attempts(rest: &mut &[u8], decode: impl Fn(&[u8], bool) -> Option<Decoded>) -> Option<IndexedKey> {
    let highest = read_head_kind(rest)?;
    let mut held = IndexedKey { is_spread: highest.is_some(), ..IndexedKey::default() };
    for _ in 0..count(rest)? {
        let (acked, bytes) = read_attempt(rest)?;
        let Decoded { record, bytes, .. } = decode(bytes, acked)?;
        if !held.is_spread {
            held.encoded.push(RecordBytes { id: record.id(), ballot: record.ballot, bytes });
        }
        held.view.records.push(record);
    }
    for _ in 0..count(rest)? {
        let (id, ballot) = read_id_and_number(rest)?;
        held.view.aborts.push((id, Ballot::from_bits(ballot)));
    }
    if let Some(highest) = highest {
        held.read = held.view.versions();
        held.read.insert(VersionId::NULL);
        held.view.rest = Some(RestOfKey { highest, below: None });
        held.summarize_unloaded_versions();
    }
    Some(held)
}

/// Decodes the start of a head entry. The inner value is the key's highest ballot if its records are in separate rows.
fn read_head_kind(rest: &mut &[u8]) -> Option<Option<Ballot>> {
    match take(rest, 1)? {
        [WHOLE] => Some(None),
        [SPREAD] => Some(Some(Ballot::from_bits(number(take(rest, 8)?)?))),
        _ => None,
    }
}

fn count(rest: &mut &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(take(rest, 2)?.try_into().ok()?))
}

/// Decodes one write attempt of a head entry: whether its record is acked, and the record's bytes.
fn read_attempt<'a>(rest: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let acked = take(rest, 1)? == [1];
    let len = u32::from_be_bytes(take(rest, 4)?.try_into().ok()?);
    Some((acked, take(rest, len as usize)?))
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> Option<&'a [u8]> {
    let (taken, left) = rest.split_at_checked(len)?;
    *rest = left;
    Some(taken)
}

fn read_id_and_number(rest: &mut &[u8]) -> Option<(VersionId, u64)> {
    let id = VersionId::from_bytes(take(rest, 16)?.try_into().ok()?);
    Some((id, number(take(rest, 8)?)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::record::{BucketId, Record};
    use storage_model::version::Version;

    fn held_at(ballot: Ballot) -> IndexedKey {
        let view = KeyView { aborts: vec![(VersionId::NULL, ballot)], ..KeyView::default() };
        IndexedKey { view, ..IndexedKey::default() }
    }

    #[test]
    fn a_version_is_read_without_those_that_merely_contain_its_id() {
        let (ballot, mut held) = (Ballot::from_millis(5), IndexedKey::default());
        for id in [0, b'k', 7].map(|byte| VersionId::from_bytes([byte; 16])) {
            let record = Record::new(BucketId::SYSTEM, Version::blank(&"k".repeat(16), id), ballot);
            held.encoded.push(RecordBytes { id, ballot, bytes: record.to_bytes().into() });
            held.view.records.push(record.into());
        }
        for record in &held.view.records {
            assert_eq!(read_version(&write_head(&held), record.id()).unwrap().records, [(record.clone(), false)]);
        }
    }

    #[test]
    fn a_head_reads_back_and_never_in_part() {
        let (id, ballot) = (VersionId::from_bytes([7; 16]), Ballot::from_millis(5));
        let mut record = Record::new(BucketId::SYSTEM, Version::blank("k", id), ballot);
        let mut held = IndexedKey {
            encoded: vec![RecordBytes { id, ballot, bytes: record.to_bytes().into() }],
            ..IndexedKey::default()
        };
        record.acked = true;
        held.view.records.push(record.into());
        held.view.aborts.push((id, Ballot::from_millis(4)));
        held.feed.insert(id, 9);
        let bytes = write_head(&held);
        let recent = Recent::default();
        assert_eq!(read_head(&bytes, &recent), Some(held));
        for cut in 0..bytes.len() {
            assert_eq!(read_head(&bytes[..cut], &recent), None, "cut at {cut}");
        }
        let spread = write_head(&IndexedKey { is_spread: true, ..held_at(ballot) });
        assert!(read_head(&spread, &recent).is_some_and(|held| held.is_spread && held.view.highest() == ballot));
    }
}
