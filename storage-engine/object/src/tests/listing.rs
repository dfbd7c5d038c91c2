//! Listings that skip runs of deleted keys show exactly what listings show that read every key.
use crate::fixture::write;
use crate::set::ballot::NewId;
use crate::set::quiet::Sought;
use crate::set::scan::Depth;
use crate::{Bucket, ListPage, ListQuery, Objects, Versioning};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_drive::interface::Drive;
use storage_model::quorum::doubt::InDoubt;
use storage_model::version::{Origin, VersionId, VersionKind};
use storage_test_support::memory::MemoryDrive;

const KEYS: usize = 48;

fn key(number: usize) -> String {
    format!("{}/{:02}/{}", number / 24, number / 3, ["a", "a\0", "b"][number % 3])
}

/// Starts a store whose first `unaware` drives send the skipped keys too, which `scan_except` allows.
async fn store(unaware: usize) -> (Objects, Bucket) {
    let drive = |slot| -> Arc<dyn Drive> {
        let drive = Arc::new(MemoryDrive::new(slot));
        if slot < unaware { crate::fixture::without_skipping(drive) } else { drive }
    };
    let objects = Objects::new((0..4).map(drive).collect(), 2, Arc::new(SystemClock), Origin::new("here"));
    let bucket = objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
    (objects, bucket)
}

#[derive(Clone, Debug)]
enum Step {
    /// Adds a version of this kind to each of a run of keys.
    Write(VersionKind, usize, usize),
    /// Permanently deletes the newest version of each of a run of keys, which may uncover an older one.
    Purge(usize, usize),
    List(ListQuery),
}

fn step() -> impl Strategy<Value = Step> {
    let query = (select(vec!["", "0/", "1/1"]), any::<bool>(), select(vec![1, 3, 100]), any::<bool>());
    prop_oneof![
        2 => (0..KEYS, 1..4usize).prop_map(|(from, count)| Step::Write(VersionKind::Object, from, count)),
        2 => (0..KEYS, 1..9usize).prop_map(|(from, count)| Step::Write(VersionKind::DeleteMarker, from, count)),
        2 => (0..KEYS, 1..6usize).prop_map(|(from, count)| Step::Purge(from, count)),
        5 => query.prop_map(|(prefix, has_delimiter, limit, versions)| {
            let delimiter = has_delimiter.then(|| "/".to_owned());
            Step::List(ListQuery { prefix: prefix.into(), delimiter, after: None, limit, versions })
        }),
    ]
}

fn rows(page: &ListPage) -> Vec<(&str, Option<VersionId>)> {
    let entries = page.entries.iter().map(|entry| (entry.version.key.as_str(), Some(entry.version.id)));
    entries.chain(page.common_prefixes.iter().map(|prefix| (prefix.as_str(), None))).collect()
}

async fn compare_all_pages(objects: &Objects, bucket: &Bucket, mut query: ListQuery) {
    loop {
        let exact = crate::request::read::list::list_versions(&objects.sets, bucket.id, query.clone()).await.unwrap();
        let page = objects.reader.list("bucket", query.clone()).await.unwrap();
        assert_eq!((rows(&page), &page.next), (rows(&exact), &exact.next), "{query:?}");
        query.after = page.next;
        if query.after.is_none() {
            return;
        }
    }
}

/// Generates the number of drives that send skipped keys too, and the steps.
fn histories() -> impl Strategy<Value = (usize, Vec<Step>)> {
    (0..4usize, vec(step(), 20..60))
}

fn compare_listings((unaware, steps): (usize, Vec<Step>)) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let (objects, bucket) = store(unaware).await;
        let mut versions = vec![Vec::new(); KEYS];
        for step in steps {
            match step {
                Step::Write(kind, from, count) => {
                    for (number, ids) in versions.iter_mut().enumerate().skip(from).take(count) {
                        ids.push(write(&objects, &bucket, &key(number), NewId::Fresh, kind).await.id());
                    }
                }
                Step::Purge(from, count) => {
                    for (number, ids) in versions.iter_mut().enumerate().skip(from).take(count) {
                        let Some(id) = ids.pop() else { continue };
                        objects
                            .operations
                            .delete("bucket", &key(number), Some(id), Default::default(), false)
                            .await
                            .unwrap();
                    }
                }
                Step::List(query) => compare_all_pages(&objects, &bucket, query).await,
            }
        }
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]
    #[test]
    fn skipping_changes_no_page(history in histories()) {
        compare_listings(history);
    }
}

#[cfg(debug_assertions)]
#[test]
fn the_comparison_finds_a_range_of_deleted_keys_that_outlives_a_write() {
    crate::fixture::assert_finds(storage_drive::planted::Planted::DeletedRangeKept, &histories(), |history| {
        compare_listings(history);
        Ok(())
    });
}

#[tokio::test]
async fn the_drives_seek_past_short_runs_of_deleted_keys_once_a_listing_has_passed_them() {
    let (objects, bucket) = store(0).await;
    for number in 0..KEYS {
        let kind = if number % 6 == 0 { VersionKind::Object } else { VersionKind::DeleteMarker };
        write(&objects, &bucket, &key(number), NewId::Fresh, kind).await;
    }
    objects.sets.settle().await;
    let (sets, live) = (&objects.sets, KEYS / 6);
    compare_all_pages(&objects, &bucket, ListQuery { limit: 100, ..ListQuery::default() }).await;

    let skipped = sets.skipped.skip(bucket.id, Sought::Objects, "", &mut None, 0).ranges_ahead("", 100);
    let scan = sets.scan_except(bucket.id, "", None, live + 1, Depth::Latest, InDoubt::Fail, &skipped).await.unwrap();
    assert_eq!((scan.keys.len(), scan.through), (live, None), "one short page has all objects");
}
