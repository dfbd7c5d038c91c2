//! Reads and scans over all sets that may hold a key (commit protocol rule 46). If one of them fails, so does the read.
//!
//! The methods have the meaning of those of `ErasureSet` with the same names, but never return a stub.
use super::Sets;
use crate::set::ErasureSet;
use crate::set::older::VersionsPage;
use crate::set::resolve::{KeyQuery, newest};
use crate::set::scan::{Depth, Scan, ScannedKey};
use crate::set::union::{hides_latest, order, union, unmatched_stubs};
use crate::{Body, Error};
use futures::StreamExt;
use futures::future::{ready, try_join_all};
use std::ops::{Deref, Range};
use std::sync::atomic::Ordering;
use storage_drive::planted::{self, Planted};
use storage_model::quorum::doubt::InDoubt;
use storage_model::quorum::reader::ReadScope;
use storage_model::record::{BucketId, EncodedRecord, Record};
use storage_model::version::{Hlc, VersionId};

/// How often a key is read again because its versions are moving.
const READS_MAX: usize = 16;

fn key_moving_error() -> Error {
    Error::Unavailable("the key is being moved to another pool; retry the request".into())
}

impl Sets {
    pub(crate) async fn read_key(&self, bucket: BucketId, key: &str) -> Result<Vec<Record>, Error> {
        let records = self.read(KeyQuery::exact(ReadScope::All), bucket, key).await?;
        Ok(records.into_iter().map(EncodedRecord::into_record).collect())
    }

    pub(crate) async fn read_latest(&self, bucket: BucketId, key: &str) -> Result<Option<EncodedRecord>, Error> {
        self.read_latest_with_doubt_policy(bucket, key, InDoubt::Fail).await
    }

    pub(crate) async fn read_latest_with_doubt_policy(
        &self,
        bucket: BucketId,
        key: &str,
        in_doubt: InDoubt,
    ) -> Result<Option<EncodedRecord>, Error> {
        Ok(newest(self.read(KeyQuery { scope: ReadScope::Latest, in_doubt }, bucket, key).await?))
    }

    /// Reads one version and tells whether it is the latest. It is returned even if it is a tombstone, or only its tag or
    /// Object Lock changes have arrived so far.
    pub(crate) async fn read_one(
        &self,
        bucket: BucketId,
        key: &str,
        id: VersionId,
    ) -> Result<Option<(EncodedRecord, bool)>, Error> {
        self.read_one_with_doubt_policy(bucket, key, id, InDoubt::Fail).await
    }

    pub(crate) async fn read_one_with_doubt_policy(
        &self,
        bucket: BucketId,
        key: &str,
        id: VersionId,
        in_doubt: InDoubt,
    ) -> Result<Option<(EncodedRecord, bool)>, Error> {
        let records = self.read(KeyQuery { scope: ReadScope::Version(id), in_doubt }, bucket, key).await?;
        let latest = newest(records.iter().map(Deref::deref)).is_some_and(|r| r.id() == id);
        Ok(records.into_iter().find(|r| r.id() == id).map(|r| (r, latest)))
    }

    async fn read(&self, query: KeyQuery, bucket: BucketId, key: &str) -> Result<Vec<EncodedRecord>, Error> {
        let view = self.ready().await?;
        let Some(set) = &view.only else { return Box::pin(self.read_pools(query, bucket, key)).await };
        let mut records = set.read_for(query, bucket, key).await?;
        records.retain(|record| !record.version.is_stub());
        Ok(records)
    }

    async fn read_pools(&self, mut query: KeyQuery, bucket: BucketId, key: &str) -> Result<Vec<EncodedRecord>, Error> {
        self.note_request(bucket);
        let (scope, mut known_stubs) = (query.scope, Vec::new());
        let (deletes, mut delaying) = (self.deletes.count(), None);
        for _ in 0..READS_MAX {
            let view = self.ready().await?;
            let sets = view.for_key(bucket, key);
            let mut parts = try_join_all(sets.iter().map(|set| set.read_for(query, bucket, key))).await?;
            if sets.len() > 1 && delaying.is_none() && self.deletes.has_begun_since(deletes, key) {
                delaying = Some(self.deletes.delay(key).await);
                continue;
            }
            parts.retain(|records| !records.is_empty());
            if parts.len() <= 1 && parts.iter().flatten().all(|record| !record.version.is_stub()) {
                return Ok(parts.pop().unwrap_or_default());
            }
            let decode = |part: Vec<EncodedRecord>| part.into_iter().map(EncodedRecord::into_record).collect();
            let parts: Vec<Vec<Record>> = parts.into_iter().map(decode).collect();
            let merged = union(&parts);
            let stubs = unmatched_stubs(&parts, &merged, scope);
            if query.scope != ReadScope::All && hides_latest(&parts, &merged) {
                query.scope = ReadScope::All;
            } else if stubs.iter().all(|stub| known_stubs.contains(stub)) || planted::has(Planted::MoveMissed) {
                return Ok(merged.into_iter().map(EncodedRecord::from).collect());
            }
            known_stubs = stubs;
        }
        Err(key_moving_error())
    }

    pub(super) fn note_request(&self, bucket: BucketId) {
        self.client_requests.fetch_add(u64::from(bucket != BucketId::SYSTEM), Ordering::Relaxed);
    }

    /// Scans up to `limit` keys that begin with `prefix` and sort after `after`.
    pub(crate) async fn scan(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        depth: Depth,
    ) -> Result<Scan, Error> {
        self.scan_with_doubt_policy(bucket, prefix, after, limit, depth, InDoubt::Fail).await
    }

    pub(crate) async fn scan_with_doubt_policy(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        depth: Depth,
        in_doubt: InDoubt,
    ) -> Result<Scan, Error> {
        self.scan_except(bucket, prefix, after, limit, depth, in_doubt, &[]).await
    }

    /// Scans all sets, and leaves out the keys in the `skipped` ranges, which are sorted and disjoint.
    pub(crate) async fn scan_except(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        depth: Depth,
        in_doubt: InDoubt,
        skipped: &[std::ops::Range<String>],
    ) -> Result<Scan, Error> {
        let view = self.ready().await?;
        if let Some(set) = &view.only {
            let mut scan = set.scan_with_doubt_policy(bucket, prefix, after, limit, depth, in_doubt, skipped).await?;
            scan.keys.iter_mut().for_each(|key| key.records.retain(|record| !record.version.is_stub()));
            return Ok(scan);
        }
        let (sets, deletes) = (view.for_prefix(bucket, prefix), self.deletes.count());
        let versions = |set: &ErasureSet| set.count(bucket).versions.max(1) as f64;
        let total: f64 = sets.iter().map(|set| versions(set)).sum();
        let share = |set| page_share(limit, versions(set) / total, sets.len());
        let scans = sets
            .iter()
            .map(|set| set.scan_with_doubt_policy(bucket, prefix, after, share(set), depth, in_doubt, skipped));
        let (groups, through) = merge_pages(try_join_all(scans).await?, limit);
        let mut keys = Vec::with_capacity(groups.len());
        for mut group in groups {
            let is_plain = group.len() == 1 && group[0].records.iter().all(|record| !record.version.is_stub());
            let is_stale = self.deletes.has_begun_since(deletes, &group[0].key);
            keys.push(match is_plain && !is_stale {
                true => group.remove(0),
                false => Box::pin(self.merge_scanned(bucket, group, depth, in_doubt, is_stale)).await?,
            });
        }
        Ok(Scan { keys, through })
    }

    /// Merges what the scans of several sets have found of one key, or reads the key again if that may be incomplete.
    async fn merge_scanned(
        &self,
        bucket: BucketId,
        group: Vec<ScannedKey>,
        depth: Depth,
        in_doubt: InDoubt,
        is_stale: bool,
    ) -> Result<ScannedKey, Error> {
        let (key, has_more) = (group[0].key.clone(), group.iter().any(|found| found.has_more));
        let scope = if has_more || depth == Depth::Latest { ReadScope::Latest } else { ReadScope::All };
        let parts: Vec<_> = group.into_iter().map(|found| found.records).collect();
        let mut records = union(&parts);
        let has_moved = !unmatched_stubs(&parts, &records, scope).is_empty() && !planted::has(Planted::MoveMissed);
        if is_stale || has_moved || hides_latest(&parts, &records) {
            let read = self.read_pools(KeyQuery { scope, in_doubt }, bucket, &key).await?;
            records = read.into_iter().map(EncodedRecord::into_record).collect();
        }
        Ok(ScannedKey { key, records, has_more })
    }

    /// Returns about `limit` versions of a key that were created at or before `from`.
    pub(crate) async fn older_versions(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<VersionsPage, Error> {
        self.older_versions_with_doubt_policy(bucket, key, from, limit, InDoubt::Fail).await
    }

    pub(crate) async fn older_versions_with_doubt_policy(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
        in_doubt: InDoubt,
    ) -> Result<VersionsPage, Error> {
        let view = self.ready().await?;
        let mut sets = view.for_key(bucket, key);
        // These pages leave out stubs, so the sets are read in the direction in which versions move.
        sets.sort_by_key(|set| view.is_active(set));
        let (mut parts, mut next) = (Vec::new(), None);
        for set in &sets {
            let page = set.older_versions_with_doubt_policy(bucket, key, from, limit, in_doubt).await?;
            next = next.max(page.next);
            parts.push(page.records);
        }
        let mut records = union(&parts);
        records.retain(|record| order(record).map(|order| order.hlc) > next);
        // Whatever has replaced a null version is newer, and so it is on an earlier page or deleted.
        if let Some(at) = records.iter().position(|record| sets.len() > 1 && record.id().is_null()) {
            let null = Box::pin(self.read_one_with_doubt_policy(bucket, key, VersionId::NULL, in_doubt)).await?;
            if null.is_none_or(|(null, _)| order(&null) != order(&records[at])) {
                records.remove(at);
            }
        }
        Ok(VersionsPage { records, next })
    }

    /// Streams a byte range of a record's stored data.
    pub(crate) fn read_blobs(&self, record: &Record, range: Range<u64>) -> Body {
        let view = self.view();
        match record.blobs.first().map_or(Ok(&view.attached[0].sets[0]), |blob| view.of_blob(blob.id)) {
            Ok(set) => set.blobs().read_blobs(record, range),
            Err(error) => futures::stream::once(ready(Err(std::io::Error::other(error)))).boxed(),
        }
    }
}

/// Returns how many keys of a page to request from one of `sets` sets, which has the `fraction` of the bucket. The margin covers
/// chance. A small set still gets a fair share, because it can have all keys of this range.
fn page_share(limit: usize, fraction: f64, sets: usize) -> usize {
    let expected = limit as f64 * fraction.max(0.5 / sets as f64);
    limit.min((expected + 3.0 * expected.sqrt()) as usize + 8)
}

/// Groups the pages of several sets by key, and returns at most `limit` keys and the last key that they cover. A page that does
/// not reach the end says nothing about later keys.
fn merge_pages(pages: Vec<Scan>, limit: usize) -> (Vec<Vec<ScannedKey>>, Option<String>) {
    let ends = pages.iter().filter_map(|page| page.through.clone());
    let mut through = if planted::has(Planted::LongestPage) { ends.max() } else { ends.min() };
    let mut keys: Vec<ScannedKey> = pages.into_iter().flat_map(|page| page.keys).collect();
    keys.retain(|found| through.as_ref().is_none_or(|through| found.key <= *through));
    keys.sort_by(|a, b| a.key.cmp(&b.key));
    let mut groups: Vec<Vec<ScannedKey>> = Vec::new();
    for found in keys {
        match groups.last_mut() {
            Some(group) if group[0].key == found.key => group.push(found),
            _ => groups.push(vec![found]),
        }
    }
    if groups.len() > limit && !planted::has(Planted::LongestPage) {
        groups.truncate(limit);
        through = groups.last().map(|group| group[0].key.clone());
    }
    (groups, through)
}
