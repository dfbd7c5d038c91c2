//! The index of one drive. It is derived from the commit log, so it can be deleted and is then rebuilt at startup.
//!
//! [`Index::stage`] turns log records into index rows, both for new changes and during replay. Each batch of rows
//! includes the last applied LSN (log sequence number). A checkpoint persists the rows, and later records are replayed
//! after a restart. The rows are stored in a [`RowTable`]: an LSM tree (`lsm`) in production and `MemoryTable` in
//! tests. Only the committer writes to the index.
pub mod heads;
pub mod home;
pub mod key;
pub mod lsm;
pub mod older;
pub mod rows;
pub mod table;

pub use rows::{BlobRow, DroppedBlob, Locator};
pub use table::Error;

use super::count::{BucketCounts, Count};
use super::log::segment::{LogEntry, ShardPlaces};
use super::log::usage::SegmentUsage;
use super::{Logged, Lsn};
use heads::Heads;
use key::IndexedKey;
use rows::IndexRow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use storage_model::quorum::participant::{Effect, KeyView, VersionState};
use storage_model::record::{BucketId, EncodedRecord, Recent};
use storage_model::version::{Hlc, VersionId, VersionKind};
use table::{RowChanges, RowTable, RowValue};
use uuid::Uuid;

/// How many rows are read at a time to find the newest version of a key. The first two are usually enough.
const BIRTHS_AT_ONCE: usize = 8;

/// A drive's index, stored in a [`RowTable`].
#[derive(Clone)]
pub struct Index {
    pub(crate) table: Arc<dyn RowTable>,
    /// The cache of decoded records. All drives of the process share it, because they store the same records.
    recent: Recent,
}

impl Index {
    /// Creates an index that stores its rows in `table`.
    pub fn new(table: Arc<dyn RowTable>, recent: Recent) -> Self {
        Index { table, recent }
    }

    /// Returns a view of the index for async threads. Its reads fail with [`Error::Uncached`] instead of blocking on
    /// the disk.
    pub fn cached(&self) -> Index {
        Index { table: self.table.cached().unwrap_or_else(|| self.table.clone()), recent: self.recent.clone() }
    }

    /// Returns the last LSN that was applied to the index, or 0 if it is empty.
    pub fn applied(&self) -> Result<Lsn, Error> {
        read_applied(self.table.get(rows::APPLIED)?)
    }

    /// If a replay was interrupted, returns the number of records that compaction had freed when it ran.
    pub(crate) fn interrupted_replay(&self) -> Result<Option<u64>, Error> {
        Ok(self.table.get(rows::REPLAYING)?.and_then(|value| rows::number(&value)))
    }

    /// Returns the last LSN that the latest checkpoint includes.
    pub fn saved(&self) -> Result<Lsn, Error> {
        read_applied(self.table.get_saved(rows::APPLIED)?)
    }

    /// Ensures that the index is saved to disk (checkpointed) at least up to log record `lsn`, so that a restart does
    /// not replay that record. The record must already be applied to the index. May block.
    pub fn save_through(&self, lsn: Lsn) -> Result<(), Error> {
        if self.saved()? < lsn { self.save() } else { Ok(()) }
    }

    /// Writes a checkpoint. May block.
    pub fn save(&self) -> Result<(), Error> {
        self.table.save()
    }

    /// Starts a checkpoint in the background. Returns `false` if the previous one is still being written.
    pub fn save_soon(&self) -> bool {
        self.table.save_soon()
    }

    /// Closes the index. Its files are not modified after this returns.
    pub fn close(&self) {
        self.table.close();
    }

    /// Loads the full state of a key.
    pub fn load(&self, bucket: BucketId, key: &str) -> Result<IndexedKey, Error> {
        let prefix = rows::key_prefix(bucket, key);
        match self.table.get(&prefix)? {
            None => Ok(IndexedKey::default()),
            Some(head) => self.load_from_head(&prefix, &head),
        }
    }

    /// Loads a key. For a key with many versions, it loads only the newest version, the null version and version `id`.
    pub fn load_version(&self, bucket: BucketId, key: &str, id: VersionId) -> Result<IndexedKey, Error> {
        let prefix = rows::key_prefix(bucket, key);
        let Some(head) = self.table.get(&prefix)? else { return Ok(IndexedKey::default()) };
        let mut held = key::read_head(&head, &self.recent).ok_or_else(|| Error::Damaged(format!("key {key:?}")))?;
        self.add_version(bucket, key, id, &mut held)?;
        Ok(held)
    }

    /// Loads version `id` into `held`, the state of a key of which only some versions have been loaded.
    pub fn add_version(&self, bucket: BucketId, key: &str, id: VersionId, held: &mut IndexedKey) -> Result<(), Error> {
        if held.is_spread && !held.read.contains(&id) {
            held.add(self.spread_version(&rows::key_prefix(bucket, key), id)?);
        }
        Ok(())
    }

    /// If `entry` may delete the newest version of a key, loads the second-newest version into `held`. Only needed for
    /// a key with many versions, of which `held` contains just some. If `entry` forgets a version, `held` also gets
    /// another one unless the key has none.
    pub fn add_next(&self, entry: &LogEntry, held: &mut IndexedKey) -> Result<(), Error> {
        let id = entry.effect.version();
        if held.is_spread && key::forgets(&entry.effect) && held.view.records.iter().all(|r| r.id() == id) {
            self.add_any(&rows::key_prefix(entry.bucket, &entry.key), id, held)?;
        }
        let keeps_it = matches!(entry.effect, Effect::Put { .. } | Effect::Ack { .. }) && !id.is_null();
        if !held.is_spread || keeps_it || held.view.newest().is_none_or(|(_, newest)| newest != id) {
            return Ok(());
        }
        let (prefix, damaged) =
            (rows::key_prefix(entry.bucket, &entry.key), || Error::Damaged("a version timestamp entry".into()));
        let (mut from, end) = (rows::births(&prefix), rows::after_prefix(&rows::births(&prefix)));
        // Versions with the same timestamp are ranked by their full `Order`.
        let mut next: Option<Hlc> = None;
        loop {
            let page = self.table.range(&from, &end, BIRTHS_AT_ONCE)?;
            for (name, _) in &page {
                let Some(IndexRow::Born(at, id)) = IndexRow::read(&name[prefix.len()..]) else { return Err(damaged()) };
                if held.read.contains(&id) {
                    continue;
                }
                if next.is_some_and(|next| at < next) {
                    return Ok(());
                }
                held.add(self.spread_version(&prefix, id)?);
                if !held.view.tombstoned(id) {
                    next = Some(at);
                }
            }
            match page.last() {
                Some((last, _)) if page.len() == BIRTHS_AT_ONCE => from = [last, &[0][..]].concat(),
                _ => return Ok(()),
            }
        }
    }

    /// Loads one more version of a spread key, if it has one. Versions are forgotten in the order of their IDs, so the
    /// search begins at `near` and not among the removed rows before it.
    fn add_any(&self, prefix: &[u8], near: VersionId, held: &mut IndexedKey) -> Result<(), Error> {
        let end = rows::after_prefix(&rows::below(prefix));
        for mut from in [near, VersionId::NULL].map(|id| rows::version(prefix, id)) {
            while let Some((name, _)) = self.table.range(&from, &end, 1)?.pop() {
                let id = rows::version_of(&name[prefix.len()..]);
                let id = id.ok_or_else(|| Error::Damaged("a version entry of a key".into()))?;
                if !held.read.contains(&id) {
                    held.add(self.spread_version(prefix, id)?);
                }
                if id != near && held.view.versions().contains(&id) {
                    return Ok(());
                }
                from = rows::after_prefix(&rows::version(prefix, id));
            }
        }
        Ok(())
    }

    /// Loads a key. For a key with many versions, it loads only the newest version, the null version and those in
    /// `also`.
    pub fn load_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, Error> {
        let mut held = self.load_version(bucket, key, VersionId::NULL)?;
        for id in also {
            self.add_version(bucket, key, *id, &mut held)?;
        }
        Ok(held.view)
    }

    /// Loads the full state of a key from its head entry or, for a key with many versions, from its separate rows.
    fn load_from_head(&self, prefix: &[u8], head: &[u8]) -> Result<IndexedKey, Error> {
        let held =
            key::read_head(head, &self.recent).ok_or_else(|| Error::Damaged("the head entry of a key".into()))?;
        match held.is_spread {
            false => Ok(held),
            true => Ok(IndexedKey::gather(self.versions_below(prefix, &rows::below(prefix))?)),
        }
    }

    /// Returns the head entries (the main index row of each key) of up to `limit` keys that begin with `prefix` and
    /// sort after `after`.
    pub fn scan(&self, bucket: BucketId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Heads, Error> {
        self.scan_except(bucket, prefix, after, limit, &[])
    }

    /// Like [`Self::scan`], but seeks past the `skipped` ranges of keys, which are sorted.
    pub(crate) fn scan_except(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        skipped: &[Range<String>],
    ) -> Result<Heads, Error> {
        let start = rows::prefix_of_keys(bucket, prefix);
        let end = rows::after_prefix(&start);
        let mut from =
            after.map_or(Vec::new(), |after| rows::after_prefix(&rows::key_prefix(bucket, after))).max(start);
        let (mut heads, mut is_whole) = (Heads::with_room_for(limit), true);
        let row = |key: &str| rows::key_prefix(bucket, key).min(end.clone());
        let gaps = skipped.iter().map(|range| (row(&range.start), row(&range.end)));
        for (to, resume) in gaps.chain([(end.clone(), end.clone())]) {
            let room = limit - heads.count();
            if room == 0 {
                break;
            }
            if from < to {
                self.table.visit(&from, &to, room, &mut |name, value| is_whole &= heads.push(name, value).is_some())?;
            }
            from = from.max(resume);
        }
        is_whole.then_some(heads).ok_or_else(|| Error::Damaged("the head entry of a key".into()))
    }

    /// Returns up to `limit` changes of a bucket that follow LSN `after`, in log order.
    ///
    /// Versions whose attempts were all aborted are skipped.
    pub fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, Error> {
        let mut found = Vec::new();
        let mut from = after + 1;
        loop {
            let wanted = limit - found.len();
            let page = self.table.range(&rows::feed(bucket, from), &rows::feed_end(bucket), wanted)?;
            for (name, value) in &page {
                let (lsn, key, version) =
                    rows::feed_entry(name, value).ok_or_else(|| Error::Damaged("a change feed entry".into()))?;
                from = lsn + 1;
                found.extend(self.newest_attempt_at(bucket, &key, version, lsn)?.map(|record| Logged { lsn, record }));
            }
            if page.len() < wanted || found.len() >= limit {
                return Ok(found);
            }
        }
    }

    /// Returns the last change of a version, or `None` if the drive does not have it or it is being modified right now.
    pub fn last_change(&self, bucket: BucketId, key: &str, version: VersionId) -> Result<Option<Logged>, Error> {
        let held = self.load_version(bucket, key, version)?;
        let Some(lsn) = held.feed.get(&version).copied() else { return Ok(None) };
        Ok(self.newest_attempt_at(bucket, key, version, lsn)?.map(|record| Logged { lsn, record }))
    }

    /// Returns the newest write attempt of a version, in the state that it has at `lsn` in the change feed. Returns
    /// `None` if the version has changed since that entry was read; the reader then finds it at its new position.
    /// Returning the newer state would be wrong, because readers that saw only the old state at `lsn` would count as
    /// having seen the new one. For a key with many versions, only that version's rows are read.
    fn newest_attempt_at(
        &self,
        bucket: BucketId,
        key: &str,
        version: VersionId,
        lsn: Lsn,
    ) -> Result<Option<EncodedRecord>, Error> {
        let damaged = || Error::Damaged(format!("key {key:?}"));
        let prefix = rows::key_prefix(bucket, key);
        let Some(head) = self.table.get(&prefix)? else { return Ok(None) };
        let held = key::read_head(&head, &self.recent).ok_or_else(damaged)?;
        if !held.is_spread {
            let stands = held.feed.get(&version) == Some(&lsn);
            let attempts = held.view.records.into_iter().filter(|r| stands && r.id() == version);
            return Ok(attempts.max_by_key(|r| r.ballot));
        }
        let attempts = rows::records_of(&prefix, version);
        let found = self.table.range(&attempts, &rows::after_prefix(&attempts), usize::MAX)?;
        let Some((_, last)) = found.last() else { return Ok(None) };
        let record = self.recent.read(last, false).map_err(|_| damaged())?.record;
        let acked = self.table.get(&rows::name(&prefix, IndexRow::Ack(version, record.ballot)))?.is_some();
        // This is checked last, because the commit that changes the record also deletes this feed row.
        let stands = self.table.get(&rows::feed(bucket, lsn))?.is_some();
        Ok(stands.then(|| if acked { record.flagged() } else { record }))
    }

    /// Returns the location of this drive's shard of a blob.
    pub fn locate(&self, blob: Uuid) -> Result<Option<Locator>, Error> {
        let row = match self.table.get(&rows::shard(blob))? {
            None => self.table.get(&rows::shard_file(blob))?,
            found => found,
        };
        row.map(|v| rows::read_locator(&v).ok_or_else(|| Error::Damaged(format!("shard {blob}")))).transpose()
    }

    /// Applies a log entry to `held`, the state of the entry's key, and adds the resulting row changes to `out`. The
    /// rows for shard locations are not included.
    ///
    /// The version only moves to the end of the change feed if its replicated state changes. A commit flag (ack), an
    /// abort or a copy of known state does not move it. A version that the drive received late, through healing, is
    /// removed from this drive's feed, because other drives list it.
    pub fn stage(held: &mut IndexedKey, lsn: Lsn, entry: &LogEntry, out: &mut RowChanges) -> Staged {
        let id = entry.effect.version();
        let was = held.feed.get(&id).copied();
        let is_held =
            |record: &EncodedRecord| held.view.records.iter().any(|r| r.id() == id && r.version == record.version);
        let has_stub = |view: &KeyView| view.records.iter().any(|r| r.id() == id && r.version.is_stub());
        let place = match &entry.effect {
            // A stub enters the feed only with its flag. If it is aborted, the version must not raise its event again.
            Effect::Put { record, .. } if record.version.is_stub() && !record.acked && was.is_some() => was,
            Effect::Ack { ballot, .. } if held.view.held(id, *ballot).is_some_and(|r| r.version.is_stub()) => Some(lsn),
            Effect::Put { record, .. } if !is_held(record) => (!record.is_late).then_some(lsn),
            Effect::Join { record } if !record.settled => Some(lsn),
            Effect::Restate { state, .. } => state.place,
            Effect::Put { .. } | Effect::Join { .. } | Effect::Abort { .. } | Effect::Ack { .. } => was,
        };
        let prefix = rows::key_prefix(entry.bucket, &entry.key);
        if place != was {
            out.extend(was.map(|old| (rows::feed(entry.bucket, old), None)));
            out.extend(place.map(|new| (rows::feed(entry.bucket, new), Some(rows::feed_value(&entry.key, id)))));
        }
        // The `acked` flag of a non-null version changes neither its blobs nor the bucket's usage.
        let is_only_flag =
            matches!(&entry.effect, Effect::Ack { version, .. } if !version.is_null()) && !has_stub(&held.view);
        let measure = |view: &KeyView| match is_only_flag {
            true => Default::default(),
            false => (referenced_blobs(view, id), usage_of_version(view, id)),
        };
        let (needed_before, count_before) = measure(&held.view);
        if key::forgets(&entry.effect) {
            // The version is garbage-collected, so the data that Object Lock has kept for it can be freed too.
            let blobs = held.view.records.iter().filter(|r| r.id() == id).flat_map(|r| &r.blobs);
            out.extend(blobs.map(|blob| (rows::dropped(lsn, blob.id), Some(BucketId::SYSTEM.0.as_bytes().to_vec()))));
        }
        held.change(&prefix, id, entry, place, out);
        let (needed, count) = measure(&held.view);
        for blob in needed_before.difference(&needed) {
            out.push((rows::owner(*blob, &prefix, id), None));
            // Object Lock does not keep the data of a version that has moved.
            let bucket = if has_stub(&held.view) { BucketId::SYSTEM } else { entry.bucket };
            out.push((rows::dropped(lsn, *blob), Some(bucket.0.as_bytes().to_vec())));
        }
        out.extend(needed.difference(&needed_before).map(|blob| (rows::owner(*blob, &prefix, id), Some(Vec::new()))));
        let grown = Count { versions: count.versions - count_before.versions, bytes: count.bytes - count_before.bytes };
        // A deleted version's entry is needed until it is garbage-collected, so compaction would only copy it before
        // then.
        let is_deleted = matches!(entry.effect, Effect::Join { .. }) && held.view.tombstoned(id);
        Staged { replaced: was.filter(|_| place != was && !is_deleted), grown }
    }

    /// Adds the index rows that locate a log entry's inline shards. The positions in `placed` are relative to `at`,
    /// which is a log segment and an offset in it.
    pub fn stage_shards(entry: &LogEntry, placed: &ShardPlaces, at: (u64, u64), out: &mut RowChanges) {
        for (blob, offset, len) in &placed.shards {
            let locator = Locator::Log { segment: at.0, offset: at.1 + *offset as u64, len: *len as u32 };
            out.push((rows::shard(*blob), Some(rows::write_locator(&locator))));
        }
        let shards = entry.effect.shards();
        let blobs = key::records_as_received(&entry.effect).flat_map(|record| &record.blobs);
        for blob in blobs.filter(|b| shards.iter().all(|(id, _)| *id != b.id)) {
            // A second attempt with the same data references a blob whose shard may be in the log already.
            out.push((rows::shard_file(blob.id), Some(rows::write_locator(&Locator::File))));
        }
    }

    /// Adds rows for the segment usage and bucket usage values that have changed.
    pub fn stage_counts(usage: &SegmentUsage, buckets: &BucketCounts, out: &mut RowChanges) {
        let row = |(segment, bytes): (u64, u64)| (rows::dead_bytes(segment), Some(bytes.to_be_bytes().to_vec()));
        out.extend(usage.news().into_iter().map(row));
        out.extend(buckets.news().into_iter().map(|(id, count)| (rows::count(id), count.map(rows::write_count))));
    }

    /// Returns the number and size of each bucket's versions.
    pub fn counts(&self) -> Result<BTreeMap<BucketId, Count>, Error> {
        let found = self.table.range(b"u", &rows::after_prefix(b"u"), usize::MAX)?;
        let row = |(name, value): &RowValue| rows::count_entry(name, value);
        found.iter().map(|found| row(found).ok_or_else(|| Error::Damaged("a bucket usage entry".into()))).collect()
    }

    /// Whether some record references the blob's shard file.
    pub fn names_file(&self, blob: Uuid) -> Result<bool, Error> {
        Ok(self.table.get(&rows::shard_file(blob))?.is_some())
    }

    /// Whether any version references the blob.
    pub fn is_needed(&self, blob: Uuid) -> Result<bool, Error> {
        let owners = rows::owners(blob);
        Ok(!self.table.range(&owners, &rows::after_prefix(&owners), 1)?.is_empty())
    }

    /// Returns the first index rows of a blob: the location of its shard and, if it is referenced, at least one
    /// reference.
    pub fn blob_rows(&self, blob: Uuid) -> Result<Vec<BlobRow>, Error> {
        let (first, mut found) = (rows::shard(blob), Vec::new());
        let mut see = |name: &[u8], value: &[u8]| found.push(BlobRow::read(name, value));
        self.table.visit(&first, &rows::after_prefix(&first), 3, &mut see)?;
        found.into_iter().collect::<Option<_>>().ok_or_else(|| Error::Damaged(format!("shard {blob}")))
    }

    /// Returns up to `limit` blobs that a version stopped referencing from LSN `from` through `through`, oldest first.
    pub fn dropped(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error> {
        let found = self.table.range(&rows::dropped_from(from), &rows::dropped_from(through + 1), limit)?;
        let entry = |(name, value): &RowValue| rows::dropped_entry(name, value);
        found.iter().map(|row| entry(row).ok_or_else(|| Error::Damaged("a garbage collection entry".into()))).collect()
    }

    /// Returns the number of obsolete (dead) bytes in each log segment. Compaction can free these bytes.
    pub fn dead_bytes(&self) -> Result<BTreeMap<u64, u64>, Error> {
        let found = self.table.range(&rows::dead_bytes(0), &rows::after_prefix(b"g"), usize::MAX)?;
        let row = |(name, value): &RowValue| Some((rows::number(&name[1..])?, rows::number(value)?));
        found.iter().map(|found| row(found).ok_or_else(|| Error::Damaged("a segment usage entry".into()))).collect()
    }

    /// Loads the full state of one version. For a key with many versions, only that version's rows are read.
    pub fn version(&self, bucket: BucketId, key: &str, id: VersionId) -> Result<VersionState, Error> {
        let prefix = rows::key_prefix(bucket, key);
        self.load_version_from_head(&prefix, self.table.get(&prefix)?, key, id)
    }

    /// Returns the encoded head entries of several keys, in one pass over the index.
    pub(crate) fn heads(&self, prefixes: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, Error> {
        self.table.get_many(prefixes)
    }

    /// Returns those of the blobs whose shards are located in this log segment, in one pass over the index.
    pub(crate) fn shards_in(&self, segment: u64, blobs: &[Uuid]) -> Result<BTreeSet<Uuid>, Error> {
        let names: Vec<_> = blobs.iter().map(|blob| rows::shard(*blob)).collect();
        let mut found = BTreeSet::new();
        for (blob, row) in blobs.iter().zip(self.table.get_many(&names)?) {
            let Some(row) = row else { continue };
            let place = rows::read_locator(&row).ok_or_else(|| Error::Damaged(format!("shard {blob}")))?;
            if matches!(place, Locator::Log { segment: at, .. } if at == segment) {
                found.insert(*blob);
            }
        }
        Ok(found)
    }

    /// Whether any shard is located in this log segment. It reads the rows of all blobs.
    pub(crate) fn has_shards_in(&self, segment: u64) -> Result<bool, Error> {
        const ROWS_AT_ONCE: usize = 4_096;
        let is_there = |row: BlobRow| matches!(row, BlobRow::Shard(Locator::Log { segment: at, .. }) if at == segment);
        let mut from = b"s".to_vec();
        loop {
            let page = self.table.range(&from, b"t", ROWS_AT_ONCE)?;
            let Some((last, _)) = page.last() else { return Ok(false) };
            if page.iter().any(|(name, value)| BlobRow::read(name, value).is_none_or(is_there)) {
                return Ok(true);
            }
            from = [last, &[0][..]].concat();
        }
    }

    /// Loads the state of one version from its key's head entry or, for a key with many versions, from its own rows.
    pub(crate) fn load_version_from_head(
        &self,
        prefix: &[u8],
        head: Option<Vec<u8>>,
        key: &str,
        id: VersionId,
    ) -> Result<VersionState, Error> {
        match head {
            None => Ok(VersionState::empty(id)),
            Some(head) if key::is_spread(&head) => self.spread_version(prefix, id),
            Some(head) => key::read_version(&head, id).ok_or_else(|| Error::Damaged(format!("key {key:?}"))),
        }
    }

    /// Loads the full state of one version of a key whose records are stored in separate rows.
    fn spread_version(&self, prefix: &[u8], id: VersionId) -> Result<VersionState, Error> {
        let found = self.versions_below(prefix, &rows::version(prefix, id))?;
        Ok(found.into_iter().next().unwrap_or(VersionState::empty(id)))
    }

    /// Loads the versions whose row keys begin with `start`, for a key whose records are stored in separate rows.
    fn versions_below(&self, prefix: &[u8], start: &[u8]) -> Result<Vec<VersionState>, Error> {
        let found = self.table.range(start, &rows::after_prefix(start), usize::MAX)?;
        let rest = found.iter().map(|(name, value)| (&name[prefix.len()..], &value[..]));
        key::read_versions(rest, &self.recent).ok_or_else(|| Error::Damaged("a version entry of a key".into()))
    }

    /// Atomically writes a batch of rows together with the last applied LSN.
    pub fn commit(&self, mut rows: RowChanges, applied: Lsn) -> Result<(), Error> {
        rows.push((rows::APPLIED.to_vec(), Some(rows::write_applied(applied))));
        self.table.commit(rows)
    }

    /// Returns all rows of the index, so that two indexes can be compared.
    pub fn dump(&self) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Error> {
        Ok(self.table.range(&[], &[0xff], usize::MAX)?.into_iter().collect())
    }
}

fn read_applied(row: Option<Vec<u8>>) -> Result<Lsn, Error> {
    row.map_or(Ok(0), |v| rows::read_applied(&v).ok_or_else(|| Error::Damaged("the applied LSN entry".into())))
}

/// The effects of a log entry other than its index rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Staged {
    /// The LSN of the entry that this one supersedes.
    pub replaced: Option<Lsn>,
    /// The change in the bucket's usage.
    pub grown: Count,
}

/// Returns what a version adds to its bucket's number of versions and bytes.
fn usage_of_version(view: &KeyView, id: VersionId) -> Count {
    let records = view.records.iter().filter(|r| r.id() == id && (!id.is_null() || r.version.is_live()));
    let newest = records
        .filter(|r| !r.version.is_stub())
        .filter_map(|r| r.version.birth.as_ref())
        .max_by(|a, b| a.order.cmp(&b.order));
    match newest.filter(|birth| birth.kind == VersionKind::Object) {
        Some(birth) if !view.tombstoned(id) => Count { versions: 1, bytes: birth.size_bytes.cast_signed() },
        _ => Count::default(),
    }
}

/// The blobs that are needed for a version: those of its records, unless it is permanently deleted.
fn referenced_blobs(view: &KeyView, id: VersionId) -> BTreeSet<Uuid> {
    let records = view.records.iter().filter(|r| r.id() == id);
    let named: BTreeSet<Uuid> = records.flat_map(|r| r.blobs.iter().map(|blob| blob.id)).collect();
    if named.is_empty() || !view.tombstoned(id) { named } else { BTreeSet::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use storage_model::record::Record;
    use storage_model::version::{Birth, Hlc, Order, Origin, Stamp, Tags, Version, VersionKind};
    use storage_test_support::memory::MemoryTable;

    /// A table that changes immediately after the next page of the feed was read.
    struct Moving {
        rows: MemoryTable,
        next: Mutex<Option<RowChanges>>,
    }

    impl RowTable for Moving {
        fn get(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
            self.rows.get(name)
        }
        fn visit(&self, from: &[u8], to: &[u8], most: usize, see: table::SeeRow<'_>) -> Result<(), Error> {
            self.rows.visit(from, to, most, see)?;
            let next = self.next.lock().take();
            next.map_or(Ok(()), |rows| self.rows.commit(rows))
        }
        fn commit(&self, rows: RowChanges) -> Result<(), Error> {
            self.rows.commit(rows)
        }
    }

    #[test]
    fn a_state_is_never_shown_at_a_place_it_did_not_have() {
        let (bucket, id) = (BucketId(Uuid::from_u128(1)), VersionId::from_bytes([7; 16]));
        let origin = Origin::new("a");
        let order = Order { hlc: Hlc::from_millis(1), origin: origin.clone(), version_id: id };
        let mut born = Version::blank("k", id);
        born.birth = Some(Birth::blank(order, VersionKind::DeleteMarker));
        let mut tagged = Version::blank("k", id);
        tagged.tags = Some(Tags::new(Stamp::new(Hlc::from_millis(2), origin), BTreeMap::new()));
        let entry = |effect| LogEntry { bucket, key: "k".into(), effect };
        let record = |version, ballot| Record::new(bucket, version, Hlc::from_millis(ballot)).into();
        let put = entry(Effect::Put { record: record(born, 1), shards: Vec::new() });
        let tag = entry(Effect::Join { record: record(tagged, 0) });

        let (mut held, mut first, mut then) = (IndexedKey::default(), RowChanges::new(), RowChanges::new());
        Index::stage(&mut held, 10, &put, &mut first);
        Index::stage(&mut held, 12, &tag, &mut then);
        let table = Arc::new(Moving { rows: MemoryTable::default(), next: Mutex::default() });
        table.commit(first).unwrap();
        *table.next.lock() = Some(then);
        let index = Index::new(table, Recent::default());
        let met = index.tail(bucket, 0, 10).unwrap();
        assert!(met.iter().all(|l| l.lsn == 12 || l.record.version.tags.is_none()), "{met:?}");
        let met = index.tail(bucket, 0, 10).unwrap();
        assert_eq!(met.iter().map(|l| l.lsn).collect::<Vec<_>>(), [12]);
        assert!(met[0].record.version.tags.is_some());
    }

    #[test]
    fn the_golden_row_of_an_interrupted_replay_is_read() {
        let index = Index::new(Arc::new(MemoryTable::default()), Recent::default());
        index.table.commit(vec![(b"ar".to_vec(), Some(vec![0, 0, 0, 0, 0, 0, 1, 2]))]).unwrap();
        assert_eq!(index.interrupted_replay().unwrap(), Some(258));
    }
}
