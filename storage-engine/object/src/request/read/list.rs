//! ListObjects (v1 and v2) and ListObjectVersions.
//!
//! [`ListWalk`] does no I/O: it takes keys in order, groups them into entries and common prefixes, and decides where
//! the page ends. The rest of this file feeds it with keys from `scan.rs`.
mod deleted;
mod past;

use super::Reader;
use crate::metadata::bucket::past::Entry;
use crate::metadata::tier::ColdId;
use crate::pool::Sets;
use crate::set::quiet::{ALWAYS, Sought};
use crate::set::resolve::newest;
use crate::set::scan::Depth;
use crate::{Bucket, ColdCopy, Error};
use std::time::Duration;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Encryption, Order, Version, VersionId, VersionKind};
use tokio::time::Instant;

/// The maximum number of entries and common prefixes in one page of a listing, as in S3.
pub const PAGE_MAX: usize = 1_000;

/// How many keys a listing with a delimiter reads first. The next key is often under a common prefix that is listed
/// already, and the rest of a large page would then be discarded.
const KEYS_AT_FIRST: usize = 32;

/// The most keys that a listing reads at a time. That many fit into a CPU cache, and delay other requests little.
const KEYS_AT_ONCE: usize = PAGE_MAX / 4 + 1;

/// A scan that takes this long for [`KEYS_AT_FIRST`] keys has probably passed many garbage-collected ones, whose rows
/// an index drops only in its next full merge.
const SLOW_SCAN: Duration = Duration::from_millis(5);
/// A drive with fewer log records than this cannot have enough garbage-collected keys to explain a [`SLOW_SCAN`].
const SLOW_SCAN_RECORDS: u64 = 100_000;

/// The maximum length of an object key in S3, in bytes of UTF-8.
pub(crate) const KEY_BYTES_MAX: usize = 1_024;

/// One object or version in a listing.
#[derive(Clone, Debug)]
pub struct ListEntry {
    pub version: Version,
    pub is_latest: bool,
    /// The date that the listing shows, in Unix milliseconds.
    pub modified_millis: u64,
    /// Set if the version's data is in a storage tier.
    pub cold: Option<Box<ColdCopy>>,
    cold_id: Option<ColdId>,
    /// The encryption that the bucket's default applied to a replica that arrived unencrypted. See
    /// [`Record::default_encryption`].
    pub default_encryption: Option<Box<Encryption>>,
}

/// One page of a bucket listing.
#[derive(Clone, Debug, Default)]
pub struct ListPage {
    /// The entries, sorted by key, with the versions of a key newest first.
    pub entries: Vec<ListEntry>,
    /// The common prefixes up to the delimiter, in ascending order. They count towards the page limit.
    pub common_prefixes: Vec<String>,
    /// The position at which the next page begins, or `None` if this is the last page.
    pub next: Option<ListMarker>,
}

/// The position at which a listing continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListMarker {
    /// Continue after this key, or after all keys under this common prefix.
    pub key: String,
    /// Continue after this version of the key, or after all its versions for `None`.
    pub version: Option<VersionId>,
}

/// The parameters of a bucket listing.
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    pub prefix: String,
    pub delimiter: Option<String>,
    pub after: Option<ListMarker>,
    /// The maximum number of entries and common prefixes together, up to 1,000.
    pub limit: usize,
    /// Whether to list all versions, including delete markers and null versions, instead of only the latest objects.
    pub versions: bool,
}

impl Reader {
    /// Returns one page of a bucket listing, with at most [`PAGE_MAX`] entries and common prefixes.
    ///
    /// It reflects every write that was acknowledged before the call. `next` is set if and only if more entries follow.
    /// While drives are offline, a write can be in doubt. An object or version that exists in either outcome is then listed.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], or [`Error::Unavailable`] if too few drives answer. A partial page is never returned.
    ///
    /// # Source
    /// Amazon S3 API Reference, ListObjectsV2 and ListObjectVersions.
    pub async fn list(&self, bucket: &str, list: ListQuery) -> Result<ListPage, Error> {
        self.list_within(bucket, list, Duration::MAX).await
    }

    /// Returns one page like [`Self::list`], but ends it early if it is still passing deleted keys after `time`. The page may
    /// then be empty although `next` is set. The same query gets further the next time.
    pub async fn list_within(&self, bucket: &str, list: ListQuery, time: Duration) -> Result<ListPage, Error> {
        self.list_with(&self.buckets.bucket_to_read(bucket).await?, list, Some(time)).await
    }

    /// Returns one page like [`Self::list`], but fails if a write in its range is in doubt.
    pub async fn list_exactly(&self, bucket: &str, list: ListQuery) -> Result<ListPage, Error> {
        self.list_with(&self.buckets.bucket_by_name(bucket).await?, list, None).await
    }

    async fn list_with(&self, bucket: &Bucket, list: ListQuery, time: Option<Duration>) -> Result<ListPage, Error> {
        let between_batches = self.buckets.batches.listing(bucket, &list.prefix).await?;
        let mut page = list_page(&self.sets, bucket.id, list, time).await?;
        drop(between_batches);
        self.add_cold_copies(bucket, &mut page).await?;
        Ok(page)
    }

    /// Notes which entries have their data in a storage tier.
    async fn add_cold_copies(&self, bucket: &Bucket, page: &mut ListPage) -> Result<(), Error> {
        if bucket.uses_tiers {
            for entry in &mut page.entries {
                entry.cold = self.tiers.cold_copy_to_read(entry.cold_id).await?.map(Box::new);
            }
        }
        Ok(())
    }

    /// Lists up to `limit` visible versions after the given one, sorted by key and then newest first.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`] or [`Error::Unavailable`]. A partial list is never returned.
    pub async fn versions_after(
        &self,
        bucket: &str,
        after: Option<(String, VersionId)>,
        limit: usize,
    ) -> Result<Vec<Version>, Error> {
        let after = after.map(|(key, id)| ListMarker { key, version: Some(id) });
        let page =
            self.list_exactly(bucket, ListQuery { after, limit, versions: true, ..ListQuery::default() }).await?;
        Ok(page.entries.into_iter().map(|e| e.version).collect())
    }
}

/// Returns one page of a listing, for a bucket given by its ID. It fails if a write in its range is in doubt.
pub(crate) async fn list_versions(sets: &Sets, bucket: BucketId, list: ListQuery) -> Result<ListPage, Error> {
    list_page(sets, bucket, list, None).await
}

/// Lists from these keys, so that the listings of clients can skip the deleted keys that follow them.
pub(crate) async fn pass_deleted_keys(sets: &Sets, from: Vec<(BucketId, String)>) -> Result<(), Error> {
    for (bucket, key) in from {
        for versions in [false, true] {
            let after = Some(ListMarker { key: key.clone(), version: None });
            let list = ListQuery { after, limit: 1, versions, ..ListQuery::default() };
            list_page(sets, bucket, list, Some(Duration::MAX)).await?;
        }
    }
    Ok(())
}

/// Returns one page of a listing. `time` is the limit of a client's listing. Without it, the listing reads every key,
/// and fails if a write is in doubt.
async fn list_page(sets: &Sets, bucket: BucketId, list: ListQuery, time: Option<Duration>) -> Result<ListPage, Error> {
    let presumed = if list.versions { InDoubt::ListVersions } else { InDoubt::ListObjects };
    let in_doubt = time.map_or(InDoubt::Fail, |_| presumed);
    let mut after = list.after.as_ref().map(|m| m.key.clone());
    let resumed = list.after.clone().filter(|m| list.versions && m.version.is_some());
    let mut walk = ListWalk::new(list);
    if walk.list.limit == 0 {
        return Ok(ListPage::default());
    }
    if let Some(ListMarker { key, version: Some(version) }) = resumed {
        match sets
            .read_one_with_doubt_policy(bucket, &key, version, in_doubt)
            .await?
            .map(|(record, _)| record.into_record())
        {
            // If the version no longer exists, its key is repeated rather than partly skipped.
            None => take_versions(sets, bucket, &key, None, in_doubt, &mut walk).await?,
            Some(Record { version: Version { birth: Some(birth), .. }, .. }) => {
                take_versions(sets, bucket, &key, Some(birth.order), in_doubt, &mut walk).await?;
            }
            // Records without a `birth` sort after all others.
            Some(_) => {}
        }
    }
    let depth = if walk.list.versions { Depth::Few } else { Depth::Latest };
    let page = KEYS_AT_ONCE.min(walk.list.limit + 1);
    let mut chunk = if walk.list.delimiter.is_some() { page.min(KEYS_AT_FIRST) } else { page };
    let sought = if walk.list.versions { Sought::Versions } else { Sought::Objects };
    // A node that only reads does not see the writes.
    let may_skip = time.is_some() && !sets.first().is_read_only_node();
    let begun = Instant::now();
    let mut deleted = 0;
    while !walk.more {
        if let Some(under) = walk.seek(after.as_deref()) {
            after = Some(under);
            chunk = chunk.min(KEYS_AT_FIRST);
        }
        let watch = may_skip.then(|| sets.skipped.skip(bucket, sought, &walk.list.prefix, &mut after, 0));
        let skipped = watch.as_ref().map(|watch| watch.ranges_ahead(&walk.list.prefix, chunk)).unwrap_or_default();
        let (prefix, asked) = (&walk.list.prefix, Instant::now());
        let scan = sets.scan_except(bucket, prefix, after.as_deref(), chunk, depth, in_doubt, &skipped).await?;
        let is_slow = is_slow_scan(sets, asked.elapsed(), scan.keys.len());
        if let Some(watch) = watch {
            let passed: Vec<_> =
                scan.keys.iter().map(|it| (it.key.as_str(), (!walk.shows(&it.records)).then_some(ALWAYS))).collect();
            let mut runs = deleted::runs(&passed, &skipped);
            if is_slow {
                runs.push(deleted::leading_gap(&passed, scan.through.as_deref(), &skipped, prefix));
            }
            watch.found_all(runs);
        }
        deleted += scan.keys.iter().filter(|key| !walk.shows(&key.records)).count();
        let expected =
            if scan.through.is_some() { walk.entries_left() } else { scan.keys.len().min(walk.entries_left()) };
        walk.page.entries.reserve_exact(expected);
        for scanned in scan.keys {
            // Under a common prefix it is enough to know that there is a version.
            match walk.list.versions && scanned.has_more && walk.common_prefix(&scanned.key).is_none() {
                true => take_versions(sets, bucket, &scanned.key, None, in_doubt, &mut walk).await?,
                false => walk.take(&scanned.key, scanned.records),
            }
            if walk.more {
                break;
            }
        }
        let Some(through) = scan.through else { break };
        if deleted >= KEYS_AT_ONCE && time.is_some_and(|time| begun.elapsed() >= time) {
            walk.last = walk.last.or(Some(ListMarker { key: through, version: None }));
            walk.more = true;
            break;
        }
        after = Some(through);
        // There may be many deleted keys, which are not shown: take larger steps.
        chunk = (chunk * 2).clamp(KEYS_AT_FIRST, KEYS_AT_ONCE);
    }
    Ok(walk.end())
}

/// Whether a scan that has taken this long for its keys has probably passed many garbage-collected ones.
fn is_slow_scan(sets: &Sets, taken: Duration, keys: usize) -> bool {
    taken >= SLOW_SCAN * (1 + keys / KEYS_AT_FIRST) as u32
        && *sets.first().drives[0].head().borrow() >= SLOW_SCAN_RECORDS
}

/// Adds the older versions of a key to the page, until it is full.
async fn take_versions(
    sets: &Sets,
    bucket: BucketId,
    key: &str,
    below: Option<Order>,
    in_doubt: InDoubt,
    walk: &mut ListWalk,
) -> Result<(), Error> {
    let mut latest = None;
    if below.is_some() {
        latest = sets.read_latest_with_doubt_policy(bucket, key, in_doubt).await?.map(|record| record.id());
    }
    let mut from = below.as_ref().map(|order| order.hlc);
    loop {
        let mut page =
            sets.older_versions_with_doubt_policy(bucket, key, from, walk.entries_left() + 1, in_doubt).await?;
        page.records
            .retain(|r| below.as_ref().is_none_or(|below| r.version.birth.as_ref().is_some_and(|b| b.order < *below)));
        latest = latest.or_else(|| newest(&page.records).map(Record::id));
        walk.add_records(key, page.records, latest);
        match page.next {
            Some(next) if !walk.more => from = Some(next),
            _ => return Ok(()),
        }
    }
}

/// The state of a listing that is filling one page. It does no I/O.
struct ListWalk {
    list: ListQuery,
    page: ListPage,
    /// The last entry or prefix on the page.
    last: Option<ListMarker>,
    /// The common prefix listed last; nothing under it is shown again.
    under: Option<String>,
    /// Whether the page is full and more entries follow.
    more: bool,
}

impl ListWalk {
    fn new(mut list: ListQuery) -> Self {
        list.limit = list.limit.min(PAGE_MAX);
        list.delimiter = list.delimiter.filter(|d| !d.is_empty());
        let mut walk = ListWalk { list, page: ListPage::default(), last: None, under: None, more: false };
        // A marker that is a common prefix covers everything under it.
        walk.under = walk.list.after.as_ref().map(|m| m.key.clone()).filter(|key| walk.common_prefix(key) == Some(key));
        walk
    }

    /// The key up to the first delimiter after the prefix of the list, if it has one.
    fn common_prefix<'k>(&self, key: &'k str) -> Option<&'k str> {
        let delimiter = self.list.delimiter.as_deref()?;
        let rest = key.strip_prefix(self.list.prefix.as_str())?;
        let at = rest.find(delimiter)?;
        Some(&key[..self.list.prefix.len() + at + delimiter.len()])
    }

    /// Where to continue instead of `after`, if that is under a common prefix listed already.
    fn seek(&self, after: Option<&str>) -> Option<String> {
        let under = self.under.as_deref()?;
        after.is_some_and(|after| after.starts_with(under)).then(|| key_after_prefix(under))
    }

    /// Whether the key is under the common prefix that was listed last.
    fn has_listed_prefix_of(&self, key: &str) -> bool {
        self.under.as_deref().is_some_and(|under| key.starts_with(under))
    }

    /// Returns how many more entries fit in the page.
    fn entries_left(&self) -> usize {
        self.list.limit.saturating_sub(self.page.entries.len() + self.page.common_prefixes.len())
    }

    /// Whether a key with these newest records appears in this kind of listing.
    fn shows(&self, records: &[Record]) -> bool {
        newest(records).is_some_and(|latest| self.list.versions || is_object(latest))
    }

    /// Adds the next key to the page, as entries or as a common prefix.
    fn take(&mut self, key: &str, records: Vec<Record>) {
        let latest = newest(&records).map(Record::id);
        self.add_records(key, records, latest);
    }

    /// Adds some records of a key to the page. `latest` is the key's newest live version, which may not be among them.
    fn add_records(&mut self, key: &str, mut shown: Vec<Record>, latest: Option<VersionId>) {
        if self.more || self.has_listed_prefix_of(key) || !key.starts_with(&self.list.prefix) {
            return;
        }
        let is_latest = |r: &Record| latest == Some(r.id());
        shown.retain(|r| r.version.is_live() && (self.list.versions || is_latest(r) && is_object(r)));
        if let Some(common) = self.common_prefix(key).map(str::to_owned) {
            if !shown.is_empty() && self.has_room(ListMarker { key: common.clone(), version: None }) {
                self.page.common_prefixes.push(common.clone());
                self.under = Some(common);
            }
            return;
        }
        for record in shown {
            let version = self.list.versions.then_some(record.id());
            if !self.has_room(ListMarker { key: key.to_owned(), version }) {
                return;
            }
            let (is_latest, cold_id) = (is_latest(&record), ColdId::of(&record));
            let modified_millis = listed_date(&record);
            let Record { version, default_encryption, .. } = record;
            let entry = ListEntry { version, is_latest, modified_millis, cold: None, cold_id, default_encryption };
            self.page.entries.push(entry);
        }
    }

    /// Whether the page has room for one more row; if not, the page ends.
    fn has_room(&mut self, marker: ListMarker) -> bool {
        self.more = self.entries_left() == 0;
        if !self.more {
            self.last = Some(marker);
        }
        !self.more
    }

    fn end(mut self) -> ListPage {
        self.page.next = if self.more { self.last } else { None };
        self.page
    }
}

/// Returns the date of a version in a listing. An expiry marker shows when it began to hide its object, which can be months after
/// that was due, so that a client which goes back in time by these dates agrees with a view.
fn listed_date(record: &Record) -> u64 {
    let Some(birth) = &record.version.birth else { return 0 };

    // Recognizing an expiry marker takes a hash, so the cheap test comes first.
    let was_stored_later = record.ballot.millis() > birth.order.hlc.millis();
    if was_stored_later && record.version.is_expiry_marker() {
        return Entry::live(record.version.clone(), Some(record)).added_at();
    }
    birth.modified_millis()
}

fn is_object(record: &Record) -> bool {
    record.version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::Object)
}

/// A string that sorts after every key under `prefix` and before all later keys: keys have at most [`KEY_BYTES_MAX`]
/// bytes, so none is greater than the prefix filled up with the greatest character.
fn key_after_prefix(prefix: &str) -> String {
    let mut end = prefix.to_owned();
    while end.len() <= KEY_BYTES_MAX {
        end.push(char::MAX);
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Versioning;
    use crate::fixture::{Set, versions, write};
    use crate::set::ballot::NewId;
    use std::assert_matches;
    use storage_model::version::{Ballot, Birth, Hlc, Order, Origin, Stamp};
    use uuid::Uuid;

    fn version(key: &str, n: u64, kind: VersionKind) -> Record {
        let id = VersionId::from_uuid(Uuid::from_u128(n.into()));
        let mut version = Version::blank(key, id);
        version.birth =
            Some(Birth::blank(Order { hlc: Hlc::from_millis(n), origin: Origin::new("a"), version_id: id }, kind));
        Record::new(BucketId::SYSTEM, version, Ballot::from_millis(n))
    }
    fn purged(key: &str, n: u64) -> Record {
        let mut record = version(key, n, VersionKind::Object);
        record.version.purges = Stamp::new(Hlc::from_millis(n), Origin::new("a")).into();
        record
    }
    fn walk(list: ListQuery, keys: &[(&str, Vec<Record>)]) -> ListPage {
        let mut walk = ListWalk::new(list);
        for (key, records) in keys {
            walk.take(key, records.clone());
        }
        walk.end()
    }

    #[test]
    fn a_key_under_a_marker_shows_only_among_versions() {
        let keys = [("k", vec![version("k", 2, VersionKind::DeleteMarker), version("k", 1, VersionKind::Object)])];
        let objects = walk(ListQuery { limit: 9, ..Default::default() }, &keys);
        assert!(objects.entries.is_empty());
        let versions = walk(ListQuery { limit: 9, versions: true, ..Default::default() }, &keys);
        assert_eq!(versions.entries.iter().map(|l| l.is_latest).collect::<Vec<_>>(), [true, false]);
    }

    #[test]
    fn a_purged_newest_version_uncovers_the_one_below() {
        let keys = [("k", vec![purged("k", 2), version("k", 1, VersionKind::Object)])];
        let page = walk(ListQuery { limit: 9, versions: true, ..Default::default() }, &keys);
        assert_eq!(page.entries.len(), 1);
        assert!(page.entries[0].is_latest);
    }

    #[test]
    fn a_prefix_whose_keys_are_all_deleted_does_not_show_and_hides_nothing() {
        let list = ListQuery { limit: 9, delimiter: Some("/".into()), ..Default::default() };
        let dead = || vec![version("a/1", 2, VersionKind::DeleteMarker)];
        assert!(walk(list.clone(), &[("a/1", dead())]).common_prefixes.is_empty());
        let alive = vec![version("a/2", 1, VersionKind::Object)];
        assert_eq!(walk(list, &[("a/1", dead()), ("a/2", alive)]).common_prefixes, ["a/"]);
    }

    #[test]
    fn a_full_page_that_ends_the_bucket_has_no_next() {
        let one = || vec![version("k", 1, VersionKind::Object)];
        assert_eq!(walk(ListQuery { limit: 1, ..Default::default() }, &[("k", one())]).next, None);
        let dead = vec![version("l", 1, VersionKind::DeleteMarker)];
        assert_eq!(walk(ListQuery { limit: 1, ..Default::default() }, &[("k", one()), ("l", dead)]).next, None);
        let next = walk(ListQuery { limit: 1, ..Default::default() }, &[("k", one()), ("l", one())]).next;
        assert_eq!(next, Some(ListMarker { key: "k".into(), version: None }));
    }

    #[tokio::test]
    async fn too_few_drives_are_an_error_and_never_a_shorter_list() {
        let set = Set::new();
        let bucket = set.start().buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
        for n in 0..30 {
            write(&set.start(), &bucket, &format!("k{n:02}"), NewId::Fresh, VersionKind::Object).await;
        }
        // Two of four drives are a read quorum, because W is 3.
        for away in [[0, 1], [0, 2], [1, 3], [2, 3]] {
            assert_eq!(versions(&set.start_without(&away), "bucket").await.len(), 30, "without {away:?}");
        }
        let list = ListQuery { limit: 9, ..ListQuery::default() };
        let listed = list_versions(&set.start_without(&[0, 1, 3]).sets, bucket.id, list).await;
        assert_matches!(listed, Err(Error::Unavailable(_)));
    }

    #[tokio::test]
    async fn a_listing_skips_the_deleted_keys_that_were_passed_before_until_one_of_them_returns() {
        let objects = Set::new().start();
        let bucket = objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
        let put = async |key: &str, kind| write(&objects, &bucket, key, NewId::Fresh, kind).await.id();
        for key in ["k100", "z"] {
            put(key, VersionKind::Object).await;
        }
        let mut markers = Vec::new();
        for n in 0..900 {
            markers.push(put(&format!("k{n:03}"), VersionKind::DeleteMarker).await);
        }
        objects.sets.settle().await;
        let list = async |time| {
            let page =
                objects.reader.list_within("bucket", ListQuery { limit: 9, ..Default::default() }, time).await.unwrap();
            let keys: Vec<_> = page.entries.into_iter().map(|entry| entry.version.key).collect();
            (keys.join(" "), page.next.map(|next| next.key))
        };
        let (keys, next) = list(Duration::ZERO).await;
        assert!(keys.is_empty() && next.is_some(), "the page ends among the deleted keys");
        pass_deleted_keys(&objects.sets, objects.sets.skipped.take_samples()).await.unwrap();
        assert_eq!(list(Duration::ZERO).await, ("z".into(), None));

        objects.operations.delete("bucket", "k100", Some(markers[100]), Default::default(), false).await.unwrap();
        assert_eq!(list(Duration::ZERO).await, ("k100".into(), Some("k100".into())), "a short page");
        assert_eq!(list(Duration::MAX).await, ("k100 z".into(), None));
        put("k700", VersionKind::Object).await;
        assert_eq!(list(Duration::MAX).await, ("k100 k700 z".into(), None));
    }

    #[test]
    fn beyond_a_prefix_lies_behind_all_its_keys_and_before_the_next() {
        let longest = format!("a/{}", char::MAX.to_string().repeat(255));
        assert!(longest.len() <= KEY_BYTES_MAX && key_after_prefix("a/") > longest);
        assert!(key_after_prefix("a/").as_str() < "a0");
    }
}
