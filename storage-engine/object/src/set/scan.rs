//! Ordered key scans over a read quorum of drives, on which all listings are built.
//!
//! It merges the sorted pages of the drives and resolves each key as a read would. If too few drives answer, the result
//! is an error and never a shorter list. Delimiters and S3 pagination are handled in `list.rs`.
use super::ErasureSet;
use super::resolve::{Extent, KeyQuery};
use super::union::order;
use crate::Error;
use futures::stream::{StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use storage_drive::interface::Drive;
use storage_drive::{Head, Heads};
use storage_model::quorum::doubt::InDoubt;
use storage_model::quorum::participant::KeyView;
use storage_model::quorum::reader::{ReadScope, is_decided};
use storage_model::record::{BucketId, EncodedRecord, Record};

/// How many keys a scan resolves concurrently. It is enough to hide the latency of the few that need more requests.
const SETTLES_AT_ONCE: usize = 16;

/// Which versions of each key a scan reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Read every version.
    All,
    /// Read the latest version and any newer records, such as tombstones.
    Latest,
    /// Read every version of a key that has few. For other keys, read the latest version and any newer records.
    Few,
}

/// A key with its committed records, newest first. They include tombstones, and versions for which only tag or Object
/// Lock changes have arrived so far.
#[derive(Default)]
pub struct ScannedKey {
    pub(crate) key: String,
    pub(crate) records: Vec<Record>,
    /// Whether the key may have older versions than those returned.
    pub(crate) has_more: bool,
}

/// A range of keys with their records.
pub struct Scan {
    /// The keys in ascending order.
    pub(crate) keys: Vec<ScannedKey>,
    /// The last key that the scan covers, or `None` if it reaches the end.
    pub(crate) through: Option<String>,
}

impl ErasureSet {
    /// Scans about `limit` keys that begin with `prefix` and sort after `after`. It returns fewer if the drives differ,
    /// but at least one while any remain, unless it passes `skipped` ranges. Their keys are left out.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when fewer than a read quorum of drives answer, or a write to one of the keys is in doubt and
    /// `in_doubt` does not allow that.
    pub(crate) async fn scan_with_doubt_policy(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        depth: Depth,
        in_doubt: InDoubt,
        skipped: &[Range<String>],
    ) -> Result<Scan, Error> {
        let page = async |drive: Arc<dyn Drive>| {
            if skipped.is_empty() {
                return (drive.slot(), drive.scan(bucket, prefix, after, limit).await);
            }
            (drive.slot(), drive.scan_except(bucket, prefix, after, limit, skipped).await)
        };
        let pages = self.ask_to_read(bucket, self.drives_to_scan(), self.quorum.read(), page).await?;
        let merged = merge_drive_pages(&pages, limit, depth, skipped)
            .ok_or_else(|| Error::Unavailable("the index of a drive is corrupt".into()));
        let (mut scan, open) = merged?;
        let settle = async |(at, key, views): OpenKey| {
            Ok::<_, Error>((at, self.resolve_scanned_key(depth, in_doubt, bucket, key, views).await?))
        };
        let mut settling = futures::stream::iter(open).map(settle).buffer_unordered(SETTLES_AT_ONCE).boxed();
        while let Some((at, key)) = settling.try_next().await? {
            scan.keys[at] = key;
        }
        Ok(scan)
    }

    async fn resolve_scanned_key(
        &self,
        depth: Depth,
        in_doubt: InDoubt,
        bucket: BucketId,
        key: String,
        mut views: Vec<(usize, KeyView)>,
    ) -> Result<ScannedKey, Error> {
        let mut has_more = views.iter().any(|(_, view)| view.rest.is_some());
        if has_more && depth == Depth::All {
            (views, has_more) = (self.views(bucket, &key, self.quorum.read(), &Extent::All).await?, false);
        }
        let scope = if depth == Depth::Latest || has_more { ReadScope::Latest } else { ReadScope::All };
        let records = self.decide_newest(KeyQuery { scope, in_doubt }, bucket, &key, views).await?;
        Ok(ScannedKey { key, records, has_more })
    }
}

/// A key that has to be decided: its position in the scan, and the view of every drive.
type OpenKey = (usize, String, Vec<(usize, KeyView)>);

/// Merges the pages of drives, of at most `limit` keys each. A key that must still be resolved gets an empty entry.
/// Returns `None` if a page is damaged.
///
/// A full page says nothing about keys after its last one, so the merge ends with the first full page that ends.
fn merge_drive_pages(
    pages: &[(usize, Heads)],
    limit: usize,
    depth: Depth,
    skipped: &[Range<String>],
) -> Option<(Scan, Vec<OpenKey>)> {
    let mut scan = Scan { keys: Vec::new(), through: None };
    let mut open = Vec::new();
    let (mut places, mut heads) = (vec![0; pages.len()], Vec::<Option<Head<'_>>>::new());
    while scan.through.is_none() {
        heads.clear();
        heads.extend(pages.iter().zip(&places).map(|((_, page), at)| page.get(*at)));
        let Some(first) = heads.iter().flatten().copied().min_by_key(|head| head.name) else { break };
        for (head, at) in heads.iter_mut().zip(&mut places) {
            head.take_if(|head| head.name != first.name);
            *at += usize::from(head.is_some());
        }
        let key = first.key()?;
        scan.through = places.contains(&limit).then(|| key.clone());
        // Only some drives may have sent such a key, so the others must not count as lacking it.
        if skipped.get(skipped.partition_point(|range| range.end <= key)).is_some_and(|range| range.start <= key) {
            continue;
        }
        let do_drives_agree = heads.iter().all(|head| *head == Some(first));
        if do_drives_agree && let Some(record) = first.only_record().filter(is_decided) {
            scan.keys.push(ScannedKey { key, records: vec![record], has_more: false });
            continue;
        }
        let mut common = first.view()?;
        if do_drives_agree
            && depth == Depth::Latest
            && let Some(at) = decided_latest(&common)
        {
            let records = vec![common.records.swap_remove(at).into_record()];
            scan.keys.push(ScannedKey { key, records, has_more: false });
            continue;
        }
        if do_drives_agree && depth != Depth::Latest && is_all_decided(&common) {
            scan.keys.push(ScannedKey { key, records: newest_first(common), has_more: false });
            continue;
        }
        let view = |((slot, page), head): (&(usize, Heads), &Option<Head<'_>>)| {
            let view = match head {
                Some(head) if *head == first => common.clone(),
                Some(head) => head.view()?,
                None => return Some((*slot, KeyView::default())),
            };
            Some((*slot, KeyView { gc_floor: page.gc_floor, ..view }))
        };
        open.push((scan.keys.len(), key, pages.iter().zip(&heads).map(view).collect::<Option<_>>()?));
        scan.keys.push(ScannedKey::default());
    }
    Some((scan, open))
}

/// Returns the position of the latest version in a view that every drive has sent, unless a read has anything to decide there.
/// This is the usual state of a key that was overwritten or deleted.
fn decided_latest(view: &KeyView) -> Option<usize> {
    let (at, latest) = view.records.iter().enumerate().max_by_key(|&(_, record)| (order(record), record.ballot))?;
    (is_plain(view) && latest.version.is_live()).then_some(at)
}

/// Whether a read would return every record of a view that every drive has sent, and has nothing to decide there.
fn is_all_decided(view: &KeyView) -> bool {
    let records = &view.records;
    let is_repeated = |at: usize| records[..at].iter().any(|earlier| earlier.id() == records[at].id());
    is_plain(view) && !(1..records.len()).any(is_repeated)
}

/// Whether a view is complete, and has only committed records without later changes.
fn is_plain(view: &KeyView) -> bool {
    view.rest.is_none() && view.aborts.is_empty() && view.records.iter().all(|it| is_decided(it))
}

fn newest_first(mut view: KeyView) -> Vec<Record> {
    view.records.sort_by(|a, b| order(b).cmp(&order(a)));
    view.records.into_iter().map(EncodedRecord::into_record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::put::marker;
    use proptest::bool::weighted;
    use proptest::collection::vec;
    use proptest::{prop_assert_eq, proptest};
    use storage_drive::index::Index;
    use storage_drive::index::key::IndexedKey;
    use storage_drive::log::segment::LogEntry;
    use storage_model::quorum::participant::Effect;
    use storage_model::quorum::reader::{KeyReader, ReadStep};
    use storage_model::version::{Hlc, Order, Origin, Stamp, VersionId};
    use storage_test_support::memory::MemoryTable;
    use uuid::Uuid;

    /// The page of a drive that holds these keys, each written at some time and acked or not.
    fn page(slot: usize, keys: &[(&str, u64, bool)]) -> (usize, Heads) {
        let (index, bucket) = (Index::new(Arc::new(MemoryTable::default()), Default::default()), BucketId::SYSTEM);
        // Every drive has other places in its feed.
        for (lsn, &(key, millis, acked)) in (100 * slot as u64 + 1..).zip(keys) {
            let hlc = Hlc::from_millis(millis);
            let version = marker(key, Order { hlc, origin: Origin::new("a"), version_id: VersionId::NULL }, None);
            let record = Record { acked, ..Record::new(bucket, version, hlc) }.into();
            let entry = LogEntry { bucket, key: key.into(), effect: Effect::Put { record, shards: Vec::new() } };
            let mut rows = Vec::new();
            Index::stage(&mut IndexedKey::default(), lsn, &entry, &mut rows);
            index.commit(rows, lsn).unwrap();
        }
        (slot, index.scan(bucket, "", None, 100).unwrap())
    }

    fn unacked(slot: usize, keys: &[&str]) -> (usize, Heads) {
        page(slot, &keys.iter().map(|key| (*key, 1, false)).collect::<Vec<_>>())
    }

    #[test]
    fn a_full_page_hides_what_lies_behind_it_on_other_drives() {
        let (scan, open) =
            merge_drive_pages(&[unacked(0, &["a", "b"]), unacked(3, &["a", "d"])], 2, Depth::All, &[]).unwrap();
        assert_eq!(open.iter().map(|(_, key, _)| key.as_str()).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(scan.through.as_deref(), Some("b"));
        assert!(
            open.iter().all(|(.., views)| views.iter().map(|(s, _)| *s).eq([0, 3])),
            "each key has each drive's view"
        );
    }

    #[test]
    fn a_skipped_key_is_not_decided_from_the_drives_that_have_sent_it() {
        let pages = [unacked(0, &["a", "b", "c"]), unacked(1, &["a", "d"])];
        let (scan, open) = merge_drive_pages(&pages, 3, Depth::All, &["b".to_owned().."d".to_owned()]).unwrap();
        assert_eq!(open.iter().map(|(_, key, _)| key.as_str()).collect::<Vec<_>>(), ["a"]);
        assert_eq!((scan.keys.len(), scan.through.as_deref()), (1, Some("c")));
    }

    proptest! {
        /// Each record has a time, one of three IDs of which 0 is the null version, and may be acked, purged or aborted.
        #[test]
        fn versions_are_only_taken_as_they_are_if_a_read_returns_just_that(
            attempts in vec((1..5u64, 0..3u128, weighted(0.9), weighted(0.1), weighted(0.1)), 1..4)
        ) {
            let mut view = KeyView::default();
            for (ballot, (millis, id, acked, is_purged, is_aborted)) in (1..).map(Hlc::from_millis).zip(attempts) {
                let version_id = if id == 0 { VersionId::NULL } else { VersionId::from_uuid(Uuid::from_u128(id)) };
                let (hlc, origin) = (Hlc::from_millis(millis), Origin::new("a"));
                let mut version = marker("k", Order { hlc, origin: origin.clone(), version_id }, None);
                if is_purged {
                    version.purges = Stamp::new(hlc, origin).into();
                }
                view.records.push(Record { acked, ..Record::new(BucketId::SYSTEM, version, ballot) }.into());
                view.aborts.extend(is_aborted.then_some((version_id, ballot)));
            }
            if is_all_decided(&view) {
                let expected = ReadStep::Done(newest_first(view.clone()));
                prop_assert_eq!(KeyReader::new(ReadScope::All, vec![view.clone()]).step(), expected);
            }
            if let Some(at) = decided_latest(&view) {
                let expected = ReadStep::Done(vec![view.records[at].clone().into_record()]);
                prop_assert_eq!(KeyReader::new(ReadScope::Latest, vec![view]).step(), expected);
            }
        }
    }

    #[test]
    fn short_pages_reach_the_end() {
        let (scan, _) =
            merge_drive_pages(&[unacked(0, &["a"]), unacked(1, &["b", "c"]), unacked(2, &[])], 4, Depth::All, &[])
                .unwrap();
        assert_eq!((scan.keys.len(), scan.through), (3, None));
    }

    #[test]
    fn only_what_is_acked_and_alike_on_every_drive_needs_no_decision() {
        let one = page(0, &[("alike", 1, true), ("missed", 1, true), ("stale", 1, true), ("unacked", 1, false)]);
        let other = page(1, &[("alike", 1, true), ("stale", 2, true), ("unacked", 1, false)]);
        let (scan, open) = merge_drive_pages(&[one, other], 9, Depth::All, &[]).unwrap();
        assert_eq!(scan.keys[0].records.iter().map(Record::key).collect::<Vec<_>>(), ["alike"]);
        let times = |views: &[(usize, KeyView)]| views.iter().map(|(_, view)| view.highest().millis()).collect();
        let open: Vec<(_, _, Vec<u64>)> = open.iter().map(|(at, key, views)| (*at, &key[..], times(views))).collect();
        assert_eq!(open, [(1, "missed", vec![1, 0]), (2, "stale", vec![1, 2]), (3, "unacked", vec![1, 1])]);
    }
}
