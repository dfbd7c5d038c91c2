//! What compaction needs to know about the entries of a log segment: their versions and shards, and whether a later write
//! has superseded them. It copies each version's state from the index, so it decodes as few records as it can.
use crate::Lsn;
use crate::index::key;
use crate::log::recover::ReplayedRecord;
use crate::log::segment::{LogEntry, RecordHeader, ShortPayload};
use bytes::Bytes;
use std::collections::BTreeMap;
use storage_model::quorum::participant::{Effect, VersionState};
use storage_model::record::{BucketId, RecordSummary};
use storage_model::version::{Ballot, Hlc, VersionId};
use uuid::Uuid;

/// A version with entries in the log segment that is being compacted. Its state is rewritten at the end of the log.
pub struct RestatedVersion {
    pub(crate) bucket: BucketId,
    pub(crate) key: String,
    pub(crate) id: VersionId,
    /// `None` if the version is only logged again to remove its description, before the segment is compacted.
    pub(super) entries: Option<Entries>,
}

impl RestatedVersion {
    pub(crate) fn without_description((bucket, key, id): (BucketId, String, VersionId)) -> Self {
        RestatedVersion { bucket, key, id, entries: None }
    }
}

/// A summary of one version's entries in the segment that is being compacted.
#[derive(Default)]
pub(super) struct Entries {
    pub shards: Vec<(Uuid, Bytes)>,
    /// Whether one of the entries says that the version was garbage-collected.
    pub was_forgotten: bool,
    /// The highest ballot among the write attempts that the entries refer to.
    highest: Option<Ballot>,
    last: Lsn,
}

impl Entries {
    fn add(&mut self, later: Entries) {
        self.shards.extend(later.shards);
        self.was_forgotten |= later.was_forgotten;
        (self.highest, self.last) = (self.highest.max(later.highest), later.last);
    }

    /// Whether these entries of a null version need not be copied. Copying them would keep one for every overwrite.
    pub(super) fn are_superseded_by(&self, write: Option<Overwrite>) -> bool {
        let is_later = |write: Overwrite| self.highest < Some(write.ballot) && write.place > self.last;
        self.shards.is_empty() && write.is_some_and(is_later)
    }
}

/// A committed write of a null version. Its ack supersedes all attempts below it when the index is rebuilt (rule 17).
#[derive(Clone, Copy)]
pub(super) struct Overwrite {
    ballot: Ballot,
    /// Its position in the change feed.
    place: Lsn,
}

impl Overwrite {
    /// Finds the write in the state of a version.
    pub(super) fn in_state(state: &VersionState) -> Option<Overwrite> {
        let ([(record, is_flagged)], []) = (&state.records[..], &state.aborts[..]) else { return None };
        let write = Overwrite { ballot: record.ballot, place: state.place? };
        write.if_it_hides_all(state.id, record.version.birth.as_ref()?.order.hlc, *is_flagged || record.acked)
    }

    /// Finds the write in the encoded head entry of a key, if that has the usual form.
    pub(super) fn in_head(head: &[u8]) -> Option<Overwrite> {
        let (record, place) = key::summarize_only_attempt(head)?;
        Overwrite { ballot: record.ballot, place }.if_it_hides_all(record.id, record.created, record.acked)
    }

    fn if_it_hides_all(self, id: VersionId, created: Hlc, is_acked: bool) -> Option<Overwrite> {
        // Only a version that is dated by its ballot is newer than all attempts below it.
        (id.is_null() && is_acked && created >= self.ballot).then_some(self)
    }
}

/// One log entry, and the version that it refers to.
pub(super) struct EntrySummary((BucketId, String, VersionId), Entries);

impl EntrySummary {
    /// Summarises an entry without decoding its record. Returns `None` unless it has one record in the short form.
    pub(super) fn of_short_record(header: RecordHeader, payload: &Bytes) -> Option<EntrySummary> {
        let ShortPayload { record, shard, .. } = ShortPayload::read(header.kind, payload)?;
        let record = RecordSummary::read(record)?;
        let shards = if shard.is_empty() { Vec::new() } else { vec![(record.blob, payload.slice_ref(shard))] };
        let entries = Entries { shards, was_forgotten: false, highest: Some(record.ballot), last: header.lsn };
        Some(EntrySummary((record.bucket, record.key.to_owned(), record.id), entries))
    }
}

impl From<ReplayedRecord> for EntrySummary {
    fn from(ReplayedRecord { lsn, entry: LogEntry { bucket, key, effect }, .. }: ReplayedRecord) -> Self {
        let version = (bucket, key, effect.version());
        let was_forgotten = matches!(&effect, Effect::Restate { state, .. } if state.is_empty());
        let (highest, shards) = match effect {
            Effect::Put { record, shards } => (Some(record.ballot), shards),
            Effect::Abort { ballot, .. } | Effect::Ack { ballot, .. } => (Some(ballot), Vec::new()),
            // A merged change affects every write attempt of the version.
            Effect::Join { .. } => (Some(Ballot::from_bits(u64::MAX)), Vec::new()),
            Effect::Restate { state, shards } => {
                (state.records.iter().map(|(record, _)| record.ballot).chain(state.aborts).max(), shards)
            }
        };
        EntrySummary(version, Entries { shards, was_forgotten, highest, last: lsn })
    }
}

/// Returns each version that these log entries refer to, once, with all inline shards of its entries.
pub(super) fn versions_of(found: impl IntoIterator<Item = EntrySummary>) -> Vec<RestatedVersion> {
    let mut versions: BTreeMap<_, Entries> = BTreeMap::new();
    for EntrySummary(version, entries) in found {
        versions.entry(version).or_default().add(entries);
    }
    versions
        .into_iter()
        .map(|((bucket, key, id), entries)| RestatedVersion { bucket, key, id, entries: Some(entries) })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::key::{IndexedKey, RecordBytes};
    use storage_model::record::{Blob, Record};
    use storage_model::version::{Birth, Order, Origin, Part, Version, VersionKind};

    /// Returns a record as a plain PUT writes it.
    fn put(id: VersionId, created: Hlc, ballot: Ballot) -> Record {
        let order = Order { hlc: created, origin: Origin::new("fra"), version_id: id };
        let etag = "0123456789abcdef0123456789abcdef".to_owned();
        let (checksums, unknown) = Default::default();
        let parts = vec![Part { number: 1, size_bytes: 0, etag: etag.clone(), checksums, seal: None, unknown }];
        let birth = Birth { etag, parts, ..Birth::blank(order, VersionKind::Object) };

        let (stripe_bytes, unknown) = (1 << 20, Default::default());
        let blob = Blob { id: Uuid::nil(), size_bytes: 0, k: 1, m: 0, first: 0, stripe_bytes, seal: None, unknown };
        let version = Version { birth: Some(birth), ..Version::blank("key", id) };
        Record { blobs: vec![blob], ..Record::new(BucketId::SYSTEM, version, ballot) }
    }

    #[test]
    fn the_head_entry_and_the_decoded_state_show_the_same_overwrite() {
        let [early, late] = [4, 5].map(Hlc::from_millis);
        for case in 0..1 << 6 {
            let [is_null, is_recent, is_acked, is_flagged, has_place, is_alone] =
                std::array::from_fn(|bit| case >> bit & 1 == 0);
            let id = if is_null { VersionId::NULL } else { VersionId::from_bytes([7; 16]) };
            let record = Record { acked: is_acked, ..put(id, if is_recent { late } else { early }, late) };
            let state = VersionState {
                id,
                records: vec![(record.into(), is_flagged)],
                aborts: if is_alone { vec![] } else { vec![early] },
                place: has_place.then_some(9),
            };

            let hides_all = is_null && is_recent && (is_acked || is_flagged) && has_place && is_alone;
            let expected = hides_all.then_some((late, 9));
            let encoded = vec![RecordBytes { id, ballot: late, bytes: state.records[0].0.bytes().clone() }];
            let head =
                key::write_head(&IndexedKey { is_spread: false, encoded, ..IndexedKey::gather(vec![state.clone()]) });
            for found in [Overwrite::in_state(&state), Overwrite::in_head(&head)] {
                assert_eq!(found.map(|it| (it.ballot, it.place)), expected, "case {case:06b}");
            }
        }
    }
}
