//! One pass over a bucket: compares its listing with the catalog page by page, and saves how far it has come.
use super::bucket::Bucket;
use super::catalog::{Snapshot, successor};
use super::notes::{ATTRIBUTES_READ, COMPLETE, FAILURE, LISTED, LISTED_PREFIXES, RUNNING, Scan};
use super::observe::{LOCK_WAIT, is_reserved, lacks_marker, observe, refresh, unlisted};
use super::problem::{Problem, affects_one_key, is_busy};
use super::remote::{KEY_VERSIONS_MAX, PAGE_ENTRIES};
use super::{Depth, Purpose};
use crate::Error;
use crate::s3::listing::{Entry, Marker, Page, normalize};
use crate::s3::vendor::Vendor;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::time::Duration;

/// The name of the scanner's lock. No object has an empty key.
pub const SCANNER: &str = "";
/// The most keys that are merged at a time, and so the size of a group commit.
const KEYS_MAX: usize = 256;
/// How long a scan waits for a key that is locked.
const KEY_WAIT: Duration = Duration::from_secs(5);

/// Runs a scan from its saved position to the end of the bucket, and records the outcome.
pub async fn run(bucket: &Bucket<'_>, progress: Scan) -> Result<(), Error> {
    let result = Scanner::run(bucket, progress).await;
    let problem = result.as_ref().err().map(Problem::of);
    let saved = bucket.catalog.set_note(&FAILURE, problem).await;
    result.and(saved)
}

struct Scanner<'a> {
    bucket: &'a Bucket<'a>,
    depth: Depth,
    /// The catalog's revision before the first page was requested. MinIO may serve later pages from a cache of that age.
    revision: u64,
}

/// The listed versions of each key, or `None` for a key that must be listed on its own.
type Listed = BTreeMap<String, Option<Vec<Entry>>>;

impl Scanner<'_> {
    async fn run(bucket: &Bucket<'_>, mut progress: Scan) -> Result<(), Error> {
        let catalog = &bucket.catalog;
        let depth = if progress.reads_attributes { Depth::Attributes } else { Depth::Listing };
        let scanner = Scanner { bucket, depth, revision: catalog.counters().await?.revision };
        let prefixes = progress.prefixes.clone();
        let mut remaining = prefixes.after(&progress.after).iter();
        let mut prefix = remaining.next();
        let resumed = prefix.filter(|prefix| progress.after.starts_with(*prefix));
        let start = resumed.map(|_| Marker { key: progress.after.clone(), ..Marker::default() });
        // The bucket is checked again before any version counts as deleted.
        let age_max = Duration::from_secs(u64::from(bucket.store.events.slowdown() - 1));
        let (identity, first) = tokio::join!(bucket.check_identity(age_max), scanner.page(prefix, start));
        let mut page = Some(identity.and(first)?.unwrap_or(Page { entries: Vec::new(), next: None }));
        let mut listed = Listed::new();
        while let Some(Page { entries, next }) = page {
            for entry in entries.into_iter().filter(|entry| !is_reserved(&entry.key)) {
                let is_in_order = entry.key > progress.after;
                let slot = listed.entry(entry.key.clone()).or_insert_with(|| is_in_order.then(Vec::new));
                match slot {
                    Some(versions) if versions.len() < KEY_VERSIONS_MAX => versions.push(entry),
                    _ => *slot = None,
                }
            }
            // The last key may continue on the next page. Ceph skips its rest if the page's last version is deleted.
            let open = if next.is_none() { None } else { listed.pop_last() };
            if next.is_none() {
                prefix = remaining.next();
            }
            let is_last = prefix.is_none();
            let open = open
                .map(|(key, versions)| (key, versions.filter(|_| bucket.remote.rest.vendor() != Some(Vendor::Ceph))));
            let complete = std::mem::replace(&mut listed, Listed::from_iter(open));
            let (merged, following) =
                tokio::join!(scanner.merge_page(complete, is_last, &mut progress), scanner.page(prefix, next));
            merged?;
            progress.updated_millis = bucket.now_millis();
            if !is_last {
                catalog.set_note(&RUNNING, Some(progress.clone())).await?;
            }
            page = following?;
        }
        scanner.finish(progress).await
    }

    async fn page(&self, prefix: Option<&String>, marker: Option<Marker>) -> Result<Option<Page>, Error> {
        let Some(prefix) = prefix else { return Ok(None) };
        self.bucket.remote.page(prefix, &marker.unwrap_or_default(), PAGE_ENTRIES).await.map(Some)
    }

    async fn finish(&self, progress: Scan) -> Result<(), Error> {
        let catalog = &self.bucket.catalog;
        let is_first = catalog.note(&LISTED).is_none();
        catalog.change_note(&LISTED_PREFIXES, |listed| listed.clone_from(&progress.prefixes)).await?;
        if is_first {
            catalog.set_note(&LISTED, Some(progress.updated_millis)).await?;
        }
        if progress.problem.is_none() {
            catalog.set_note(&COMPLETE, Some(progress.clone())).await?;
        }
        if is_first || progress.reads_attributes && progress.problem.is_none() {
            catalog.set_note(&ATTRIBUTES_READ, Some(progress.updated_millis)).await?;
        }
        catalog.set_note(&RUNNING, None).await?;
        progress.problem.map_or(Ok(()), |problem| Err(Error::unavailable(problem)))
    }

    /// Merges the listed keys, and the catalog's keys between them. After the last page, that includes all that remain.
    async fn merge_page(&self, mut listed: Listed, is_last: bool, progress: &mut Scan) -> Result<(), Error> {
        let end = listed.keys().next_back().map_or(&progress.after, |last| last.max(&progress.after)).clone();
        loop {
            let (mut known, has_more) =
                self.bucket.catalog.keys_from(&successor(&progress.after), PAGE_ENTRIES).await?;
            let through =
                known.last().map(|last| last.scope.key.clone()).filter(|key| has_more && (is_last || *key < end));
            let later = through.as_ref().map(|key| listed.split_off(&successor(key))).unwrap_or_default();
            known.retain(|snapshot| is_last || snapshot.scope.key <= end);
            known.retain(|snapshot| progress.prefixes.contains(&snapshot.scope.key));
            let mut keys = Vec::new();
            for snapshot in known {
                let entries = listed.remove(&snapshot.scope.key).unwrap_or(Some(Vec::new()));
                keys.push((snapshot, entries));
            }
            keys.extend(listed.into_iter().map(|(key, entries)| (Snapshot::empty(&key), entries)));
            self.merge_keys(keys, progress).await?;
            let Some(through) = through else {
                progress.after = end;
                return Ok(());
            };
            progress.after = through;
            listed = later;
        }
    }

    async fn merge_keys(&self, keys: Vec<(Snapshot, Option<Vec<Entry>>)>, progress: &mut Scan) -> Result<(), Error> {
        let mut waiting = keys.into_iter();
        let mut running = FuturesUnordered::new();
        let mut failed = Vec::new();
        loop {
            for (snapshot, entries) in waiting.by_ref().take(KEYS_MAX - running.len()) {
                running.push(async move { (snapshot.scope.key.clone(), self.merge_key(snapshot, entries).await) });
            }
            match running.next().await {
                None => break,
                // A resumed listing may repeat a key that was already counted.
                Some((key, Ok(_))) if key <= progress.after => {}
                Some((_, Ok(entries))) => {
                    if self.bucket.remote.is_minio() {
                        entries.iter().for_each(|entry| progress.suspects.add(entry));
                    }
                    progress.versions += entries.len() as u64;
                    progress.bytes =
                        entries.iter().fold(progress.bytes, |sum, entry| sum.saturating_add(entry.size_bytes));
                }
                // A replica is being written, which can take hours.
                Some((key, Err(error))) if is_busy(&error) && self.bucket.store.purpose == Purpose::Site => {
                    self.bucket.store.queue_refresh(self.bucket.name(), key);
                }
                Some((key, Err(error))) if affects_one_key(&error) => failed.push((key, error)),
                Some((_, Err(error))) => return Err(error),
            }
        }
        for (key, error) in failed {
            if let Err(error) = self.bucket.note_failure(&key, error).await {
                progress.problem.get_or_insert(Problem::of(&error));
            }
        }
        Ok(())
    }

    /// Updates one key, and returns its versions in the store.
    async fn merge_key(&self, mut snapshot: Snapshot, entries: Option<Vec<Entry>>) -> Result<Vec<Entry>, Error> {
        let bucket = self.bucket;
        let key = snapshot.scope.key.clone();
        let mut rows = snapshot.rows();
        let mut merged = None;
        // A site looks at a busy key later, but the scan of an import would fail.
        let wait = if bucket.store.purpose == Purpose::Site { KEY_WAIT } else { LOCK_WAIT };
        if let Some(mut entries) = entries.filter(|entries| !lacks_marker(&rows, entries)) {
            normalize(&mut entries);
            // Lifecycle rules create delete markers without an event.
            if let Some(newest) = entries.first().filter(|newest| !newest.is_marker)
                && rows.values().flat_map(|row| &row.copies).all(|copy| copy.store_id != newest.store_id)
                && let Some(watched) = bucket.store.watched.borrow().get(bucket.name())
            {
                watched.hints.note_discovery(newest.modified_millis);
            }
            observe(bucket, &snapshot, &mut rows, &mut entries, self.depth).await?;
            // A listing must not change rows that are newer than it is.
            let is_usable =
                snapshot.saved.values().all(|saved| saved.revision <= self.revision) || snapshot.equals(&rows);
            if is_usable && unlisted(&rows, &entries).is_empty() {
                let _lock = bucket.catalog.lock_locally(&key, wait).await?;
                match bucket.catalog.save(&mut snapshot, &mut rows, bucket.now_millis()).await {
                    Ok(()) => merged = Some((rows, entries)),
                    Err(error) if is_busy(&error) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        let (rows, entries) = match merged {
            Some(merged) => merged,
            None => Box::pin(refresh(bucket, &key, self.depth, wait)).await?,
        };
        bucket.store.settle(bucket.name(), &key, &rows, &entries).await?;
        Ok(entries)
    }
}
