//! Reads the history of a bucket name: its live versions together with the kept ones.
//!
//! A version is kept before it is removed, so every reader takes the live bucket first and the shadow bucket second.
use super::Reader;
use crate::metadata::bucket::kept::{Kept, kept_ids};
use crate::metadata::bucket::past::{Entry, Stored, source_id};
use crate::metadata::bucket::peer_clocks::RemoteClocks;
use crate::metadata::bucket::successors::Successors;
use crate::pool::Sets;
use crate::set::scan::{Depth, ScannedKey};
use crate::{Error, OpenedVersion};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Hlc, Version, VersionId};

/// The most keys in a page of a bucket's history.
pub(crate) const PAGE_MAX: usize = 1_000;
/// About the most versions of one key that a page takes from each bucket.
const VERSIONS_MAX: usize = 128;
/// The keys that are read first from a further bucket of a scan.
const SPARSE_KEYS: usize = 16;
/// A page ends with the key at which its versions reach this size.
const PAGE_BYTES: usize = 1 << 20;
/// The suffix of a bucket name with which a range read asks for a live or kept version by its source ID.
pub const WITH_KEPT: &str = "@recoverable";
/// Like [`WITH_KEPT`], but a version whose data is in a storage tier counts as missing.
pub const UNTIERED: &str = "@untiered";

/// Asks for one page of a history.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HistoryQuery {
    pub bucket: String,
    pub prefix: String,
    pub after: Option<Position>,
    /// The most keys to return.
    pub limit: usize,
}

/// The position in a bucket's history at which a page ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub key: String,
    /// The HLC of the newest versions of the key that are still to come, or `None` if the key is finished.
    rest: Option<u64>,
    /// What the key's newer versions say about that rest.
    #[serde(default, skip_serializing_if = "Successors::is_empty")]
    successors: Successors,
}

impl Position {
    /// Returns the position behind all versions of a key.
    pub fn after(key: impl Into<String>) -> Position {
        Position { key: key.into(), rest: None, successors: Successors::default() }
    }
}

/// Versions by ascending key, each key's newest first. A page may be empty, or end inside a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HistoryPage {
    pub entries: Vec<Entry>,
    pub next: Option<Position>,
}

impl Reader {
    pub(crate) async fn history(&self, query: &HistoryQuery) -> Result<HistoryPage, Error> {
        let current = self.buckets.current(&query.bucket).await?.map(|held| held.bucket.id);
        let buckets: Vec<_> = current.into_iter().chain([BucketId::shadow_of(&query.bucket)]).collect();
        let (records, mut next) =
            live_records(&self.sets, &buckets, &query.prefix, query.after.as_ref(), query.limit).await?;

        let mut reading = Reading::new(self.buckets.peer_clocks().await?);
        if let Some(after) = &query.after {
            (reading.key, reading.successors) = (after.key.clone(), after.successors.clone());
        }
        let entries = reading.entries(records)?.into_iter().map(|held| held.entry).collect();
        if let Some(next) = next.as_mut().filter(|next| next.rest.is_some() && next.key == reading.key) {
            next.successors = reading.successors;
        }
        Ok(HistoryPage { entries, next })
    }

    pub(crate) async fn history_entry(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Entry>, Error> {
        self.find_recoverable(bucket, key, id).await?.map(entry_of).transpose()
    }

    /// Opens a live or kept version by its source ID. Its record has the IDs of the original bucket and version.
    pub(crate) async fn open_recoverable(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        id: VersionId,
    ) -> Result<OpenedVersion, Error> {
        let mut record = self.find_recoverable(bucket, key, id).await?.ok_or(Error::NoSuchVersion)?;
        if record.bucket.is_shadow() {
            let kept = Some(Kept::of(&record)?).filter(|kept| kept.entry.has_data).ok_or(Error::NoSuchVersion)?;
            record = Record { bucket: kept.bucket(), version: kept.entry.version, ..record };
        }
        let current = self.buckets.current(bucket).await?.map(|held| held.bucket);
        let bucket = current.filter(|it| it.id == record.bucket).unwrap_or_else(|| self.buckets.shadow(bucket));
        self.opened(&bucket, record.into(), false).await
    }

    /// Returns the live record of a version, or else its kept record, preferably one with data.
    pub(super) async fn find_recoverable(
        &self,
        bucket: &str,
        key: &str,
        id: VersionId,
    ) -> Result<Option<Record>, Error> {
        if let Some(held) = self.buckets.current(bucket).await? {
            for stored in [id, VersionId::NULL] {
                let record = self.live_record(held.bucket.id, key, stored).await?;
                if record.as_ref().is_some_and(|record| source_id(&record.version) == id) {
                    return Ok(record);
                }
            }
        }
        let mut without_data = None;
        for id in kept_ids(id) {
            match self.live_record(BucketId::shadow_of(bucket), key, id).await? {
                Some(record) if Kept::of(&record)?.entry.has_data => return Ok(Some(record)),
                record => without_data = without_data.or(record),
            }
        }
        Ok(without_data)
    }

    async fn live_record(&self, bucket: BucketId, key: &str, id: VersionId) -> Result<Option<Record>, Error> {
        let found = self.sets.read_one(bucket, key, id).await?;
        Ok(found.filter(|(record, _)| record.version.is_live()).map(|(record, _)| record.into_record()))
    }
}

fn entry_of(record: Record) -> Result<Entry, Error> {
    Ok(if record.bucket.is_shadow() {
        Kept::of(&record)?.entry
    } else {
        Entry::live(record.version.clone(), Some(&record))
    })
}

/// A version in the history, and where its data is.
pub(super) struct Held {
    pub(super) entry: Entry,
    /// The record, with the ID of the version's own bucket. Its `version` means nothing, because the entry has that.
    pub(super) record: Record,
}

/// One pass over a history, which corrects the times of each entry by its site's clock and by the newer versions of its key.
pub(super) struct Reading {
    clocks: Arc<RemoteClocks>,
    /// The key of the last entry.
    key: String,
    successors: Successors,
}

impl Reading {
    pub(super) fn new(clocks: Arc<RemoteClocks>) -> Reading {
        Reading { clocks, key: String::new(), successors: Successors::default() }
    }

    /// Returns the entries of the next live records, in the order of a [`HistoryPage`].
    pub(super) fn entries(&mut self, records: Vec<Record>) -> Result<Vec<Held>, Error> {
        let mut all = entries_with_records(records)?;
        for Held { entry, .. } in &mut all {
            if entry.version.key != self.key {
                self.key.clone_from(&entry.version.key);
                self.successors = Successors::default();
            }

            let arrived = match entry.stored {
                Some(Stored::At(millis)) => millis,
                // The offset during a move to another pool says nothing about the version.
                Some(Stored::By(millis)) => millis.min(entry.date()),
                None => entry.removed_millis.unwrap_or(0),
            };
            let ahead = entry.order().map_or(0, |order| self.clocks.ahead_millis(order.origin.as_str(), arrived));
            entry.timing.ahead_millis = ahead;
            self.successors.pass(entry);
        }
        Ok(all)
    }
}

/// Turns live records of a bucket and its shadow bucket into one entry per version, in the order of a [`HistoryPage`].
fn entries_with_records(records: Vec<Record>) -> Result<Vec<Held>, Error> {
    let mut all = Vec::with_capacity(records.len());
    let mut earlier_tags = BTreeMap::new();
    for mut record in records {
        if !record.bucket.is_shadow() {
            let stored = Some(Stored::of(&record));
            let version = std::mem::replace(&mut record.version, Version::blank("", VersionId::NULL));
            all.push(Held { entry: Entry { stored, ..Entry::live(version, None) }, record });
            continue;
        }
        let kept = Kept::of(&record)?;
        if kept.is_of_tags() {
            earlier_tags.insert((kept.entry.source_id(), kept.entry.version.key), kept.entry.earlier_tags);
        } else {
            record.bucket = kept.bucket();
            all.push(Held { entry: kept.entry, record });
        }
    }

    // A version can have several records. The one with data wins, and of those the live one.
    all.sort_by(|Held { entry: a, .. }, Held { entry: b, .. }| {
        let rank = |it: &Entry| (it.source_id(), it.has_data, it.removed_millis.unwrap_or(u64::MAX));
        let [date_of_a, date_of_b] = [a, b].map(|it| it.order().map(|order| (order.hlc, &order.origin)));
        a.version.key.cmp(&b.version.key).then(date_of_b.cmp(&date_of_a)).then_with(|| rank(b).cmp(&rank(a)))
    });
    all.dedup_by(|a, b| a.entry.version.key == b.entry.version.key && a.entry.source_id() == b.entry.source_id());

    if !earlier_tags.is_empty() {
        for Held { entry, .. } in &mut all {
            entry.earlier_tags =
                earlier_tags.remove(&(entry.source_id(), entry.version.key.clone())).unwrap_or_default();
        }
    }
    Ok(all)
}

/// Returns the live records of a key in several buckets that are dated `from` or earlier, about `limit` of each bucket. Also
/// returns the date from which the next ones must be read.
pub(super) async fn records_of_key(
    sets: &Sets,
    buckets: &[BucketId],
    key: &str,
    from: Option<Hlc>,
    limit: usize,
) -> Result<(Vec<Record>, Option<Hlc>), Error> {
    let mut records = Vec::new();
    let mut rest = None;
    for bucket in buckets {
        let older = sets.older_versions(*bucket, key, from, limit.min(VERSIONS_MAX)).await?;
        rest = rest.max(older.next);
        records.extend(older.records);
    }

    // The page must end at the same date in every bucket, or it could miss a version between two others.
    let date = |record: &Record| record.version.birth.as_ref().map(|birth| birth.order.hlc);
    records.retain(|it| it.version.is_live() && date(it) > rest && (from.is_none() || date(it) <= from));
    Ok((records, rest))
}

/// Scans several buckets in turn as if they were one. Also returns the last key that is covered, unless the scan is complete.
pub(crate) async fn scan_together(
    sets: &Sets,
    buckets: &[BucketId],
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<(BTreeMap<String, ScannedKey>, Option<String>), Error> {
    let starts: Vec<_> = buckets.iter().map(|bucket| (*bucket, after.map(String::from))).collect();
    scan_together_except(sets, starts, prefix, limit, &[]).await
}

/// Like [`scan_together`], but scans each bucket after a key of its own, and leaves out the keys in the `skipped` ranges.
pub(super) async fn scan_together_except(
    sets: &Sets,
    starts: Vec<(BucketId, Option<String>)>,
    prefix: &str,
    limit: usize,
    skipped: &[Range<String>],
) -> Result<(BTreeMap<String, ScannedKey>, Option<String>), Error> {
    let mut keys = BTreeMap::<String, ScannedKey>::new();
    let mut ends = Vec::<String>::new();
    for (bucket, mut from) in starts {
        // Keys beyond the end of an earlier scan are dropped, and a shadow bucket usually has few before it.
        let mut step = if ends.is_empty() { limit } else { limit.min(SPARSE_KEYS) };
        let mut count = 0;
        loop {
            let scan =
                sets.scan_except(bucket, prefix, from.as_deref(), step, Depth::Few, InDoubt::Fail, skipped).await?;
            count += scan.keys.len();
            for found in scan.keys {
                let merged = keys.entry(found.key).or_default();
                merged.records.extend(found.records);
                merged.has_more |= found.has_more;
            }

            let is_behind = scan.through.as_ref().zip(ends.iter().min()).is_some_and(|(through, end)| through < end);
            if !is_behind || count >= limit {
                ends.extend(scan.through);
                break;
            }
            from = scan.through;
            step = (step * 4).min(limit - count);
        }
    }
    let through = ends.into_iter().chain(keys.keys().nth(limit - 1).cloned()).min();
    keys.retain(|key, _| through.as_ref().is_none_or(|through| key <= through));
    Ok((keys, through))
}

/// Returns one page of the live records of several buckets, and where the next one starts.
pub(crate) async fn live_records(
    sets: &Sets,
    buckets: &[BucketId],
    prefix: &str,
    after: Option<&Position>,
    limit: usize,
) -> Result<(Vec<Record>, Option<Position>), Error> {
    let limit = limit.clamp(1, PAGE_MAX);
    let from = after.and_then(|after| after.rest).map(Hlc::from_bits);
    let (keys, through) = match after.map(|after| &after.key) {
        Some(key) if from.is_some() => {
            ([(key.clone(), ScannedKey { has_more: true, ..Default::default() })].into(), Some(key.clone()))
        }
        key => scan_together(sets, buckets, prefix, key.map(String::as_str), limit).await?,
    };
    let (mut page, mut bytes) = (Vec::new(), 0);
    for (key, ScannedKey { mut records, has_more, .. }) in keys {
        let mut rest = None;
        if has_more {
            (records, rest) = records_of_key(sets, buckets, &key, from, limit).await?;
        }
        records.retain(|it| it.version.is_live());
        bytes += records.iter().map(|record| record.version.to_bytes().len()).sum::<usize>();
        page.extend(records);
        if rest.is_some() || bytes >= PAGE_BYTES {
            return Ok((page, Some(Position { key, rest: rest.map(Hlc::bits), successors: Successors::default() })));
        }
    }
    Ok((page, through.map(Position::after)))
}
