//! The listing of a view shows exactly what the history says, and does not read the keys that were deleted before its time.
use crate::fixture::{body, without_skipping};
use crate::metadata::bucket::past::Entry;
use crate::metadata::bucket::state::Sharing;
use crate::request::read::history::HistoryQuery;
use crate::request::read::list::pass_deleted_keys;
use crate::{ListPage, ListQuery, NewObject, Objects, Versioning};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::ManualClock;
use storage_drive::interface::Drive;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Hlc, Origin, Version, VersionId};
use storage_test_support::Dice;
use storage_test_support::memory::MemoryDrive;

const BUCKET: &str = "bucket";
const START_MILLIS: u64 = 1_800_000_000_000;
/// The keys of a random history.
const KEYS: usize = 24;

/// A listed version, and whether it is the latest.
type Row = (Version, bool);

/// A store with one bucket that has a recovery window.
struct Store {
    drives: Vec<Arc<MemoryDrive>>,
    clock: Arc<ManualClock>,
    objects: Objects,
    bucket: BucketId,
}

impl Store {
    /// Starts a store whose first `unaware` drives send the skipped keys too.
    async fn new(versioning: Versioning, unaware: usize) -> Store {
        let drives: Vec<_> = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot))).collect();
        let drive = |slot: usize| -> Arc<dyn Drive> {
            let drive = drives[slot].clone();
            if slot < unaware { without_skipping(drive) } else { drive }
        };
        let clock = Arc::new(ManualClock::at(START_MILLIS));
        let objects = Objects::new((0..4).map(drive).collect(), 2, clock.clone(), Origin::new("here"));

        objects.buckets.create_bucket(BUCKET, versioning).await.unwrap();
        let held = objects.buckets.stored_bucket(BUCKET).await.unwrap();
        let mut sharing = Sharing::alone(&held.bucket);
        sharing.set_recovery(Some(30), Hlc::from_millis(START_MILLIS));
        Box::pin(objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order))).await.unwrap();
        Store { drives, clock, objects, bucket: held.bucket.id }
    }

    /// Returns a time that is minutes after the last change and before the next one.
    async fn moment(&self) -> u64 {
        self.objects.sets.settle().await;
        let moment = self.objects.now_millis() + 300_000;
        self.clock.set(moment + 300_000);
        moment
    }

    async fn put(&self, key: &str) -> VersionId {
        Box::pin(self.objects.operations.put(BUCKET, key, NewObject::default(), body(""))).await.unwrap().version.id
    }

    async fn delete(&self, key: &str, id: Option<VersionId>) {
        Box::pin(self.objects.operations.delete(BUCKET, key, id, Default::default(), false)).await.unwrap();
    }

    async fn newest(&self, bucket: BucketId, key: &str) -> Option<Record> {
        self.objects.sets.read_latest(bucket, key).await.unwrap().map(|record| record.into_record())
    }

    /// Makes one random change to a run of keys.
    async fn change(&self, dice: &mut Dice) {
        let (kind, from, count) = (dice.roll(10), dice.roll(KEYS), 1 + dice.roll(12));
        for number in (from..KEYS).take(count) {
            let key = format!("{}/{}/{}", number / 12, number / 3 % 4, ["a", "a\0", "b"][number % 3]);
            match kind {
                0..4 => _ = self.put(&key).await,
                4..6 => self.delete(&key, None).await,
                6..8 => {
                    let Some(record) = self.newest(self.bucket, &key).await else { continue };
                    self.delete(&key, Some(record.id())).await;
                }
                8 => {
                    // A deleted key takes no tags.
                    let tags = BTreeMap::from([("from".to_owned(), from.to_string())]);
                    drop(Box::pin(self.objects.operations.set_tags(BUCKET, &key, None, tags, None)).await);
                }
                _ => {
                    // Freeing a kept delete marker uncovers an object, without a write to the live bucket.
                    let Some(kept) = self.newest(BucketId::shadow_of(BUCKET), &key).await else { continue };
                    Box::pin(self.objects.writer.free_kept(&kept)).await.unwrap();
                }
            }
        }
    }

    /// Passes the deleted keys at the start of the bucket, as the garbage collector does.
    async fn pass_deleted_keys(&self) {
        let from = vec![(self.bucket, String::new())];
        Box::pin(pass_deleted_keys(&self.objects.sets, from.clone())).await.unwrap();
        Box::pin(self.objects.reader.pass_deleted_keys_in_views(&from)).await.unwrap();
    }

    async fn history(&self) -> Vec<Entry> {
        let mut query = HistoryQuery { bucket: BUCKET.into(), limit: 1_000, ..HistoryQuery::default() };
        let mut entries = Vec::new();
        loop {
            let page = Box::pin(self.objects.reader.history(&query)).await.unwrap();
            entries.extend(page.entries);
            query.after = page.next;
            if query.after.is_none() {
                return entries;
            }
        }
    }

    async fn page(&self, time: u64, query: &ListQuery) -> ListPage {
        let view = Box::pin(self.objects.reader.past_bucket(BUCKET, time)).await.unwrap();
        Box::pin(view.list(query.clone(), "", Duration::MAX)).await.unwrap()
    }

    /// Returns the rows and the common prefixes of all pages.
    async fn listed(&self, time: u64, mut query: ListQuery) -> (Vec<Row>, Vec<String>) {
        let (mut rows, mut prefixes) = (Vec::new(), Vec::new());
        loop {
            let page = self.page(time, &query).await;
            rows.extend(page.entries.into_iter().map(|entry| (entry.version, entry.is_latest)));
            prefixes.extend(page.common_prefixes);
            query.after = page.next;
            if query.after.is_none() {
                return (rows, prefixes);
            }
        }
    }

    /// Returns the number of entries and common prefixes in a page, and the most keys that one drive has sent for it.
    async fn cost(&self, time: u64, query: &ListQuery) -> (usize, usize) {
        let before: Vec<_> = self.drives.iter().map(|drive| drive.scanned_keys()).collect();
        let page = self.page(time, query).await;
        let sent = self.drives.iter().zip(before).map(|(drive, before)| drive.scanned_keys() - before);
        (page.entries.len() + page.common_prefixes.len(), sent.max().unwrap())
    }
}

/// Returns the rows and the common prefixes that a listing has by the definition of the past.
fn expected(history: &[Entry], time: u64, query: &ListQuery) -> (Vec<Row>, Vec<String>) {
    let (mut rows, mut prefixes, mut previous) = (Vec::new(), Vec::new(), None);
    for past in history.iter().filter_map(|entry| entry.at(time)) {
        let version = past.entry.version;
        let is_latest = previous.as_ref() != Some(&version.key);
        previous = Some(version.key.clone());

        let is_shown = query.versions || is_latest && !version.is_delete_marker();
        if !is_shown || !version.key.starts_with(&query.prefix) {
            continue;
        }
        let slash = version.key[query.prefix.len()..].find('/');
        match slash {
            Some(at) if query.delimiter.is_some() => prefixes.push(version.key[..=query.prefix.len() + at].to_owned()),
            _ => rows.push((version, is_latest)),
        }
    }
    prefixes.dedup();
    (rows, prefixes)
}

#[tokio::test]
async fn every_listing_of_a_random_history_shows_what_existed_at_its_time() {
    for seed in 0..6 {
        let mut dice = Dice(seed);
        let versioning = if seed % 3 == 0 { Versioning::Unversioned } else { Versioning::Enabled };
        let store = Box::pin(Store::new(versioning, dice.roll(3))).await;
        let mut moments = vec![store.moment().await];

        for step in 0..30 {
            // A drive that returns is behind, because nothing heals it.
            if step % 6 == 0 {
                let away = dice.roll(6);
                store.drives.iter().enumerate().for_each(|(slot, drive)| drive.set_offline(slot == away));
            }
            Box::pin(store.change(&mut dice)).await;
            moments.push(store.moment().await);
            if dice.roll(3) == 0 {
                store.pass_deleted_keys().await;
            }

            let history = store.history().await;
            for time in [dice.pick(&moments), moments[moments.len() - 1], dice.pick(&moments)] {
                let query = ListQuery {
                    prefix: dice.pick(&["", "", "0/", "1/1"]).into(),
                    delimiter: (dice.roll(3) == 0).then(|| "/".to_owned()),
                    after: None,
                    limit: dice.pick(&[2, 100, 100]),
                    versions: dice.roll(3) == 0,
                };
                let listed = store.listed(time, query.clone()).await;
                assert_eq!(listed, expected(&history, time, &query), "seed {seed}, step {step}, at {time}: {query:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_view_does_not_read_the_keys_that_were_deleted_before_its_time_or_written_after_it() {
    const DELETED: usize = 400;
    for is_permanent in [false, true] {
        let store = Box::pin(Store::new(Versioning::Enabled, 0)).await;
        store.put("z").await;
        let before = store.moment().await;
        let mut written = Vec::new();
        for number in 0..DELETED {
            let key = format!("old/{number:03}");
            written.push((store.put(&key).await, key));
        }
        let between = store.moment().await;
        for (id, key) in &written {
            store.delete(key, is_permanent.then_some(*id)).await;
        }
        let after = store.moment().await;
        store.pass_deleted_keys().await;

        let all = ListQuery { limit: 1_000, ..ListQuery::default() };
        let folders = ListQuery { delimiter: Some("/".into()), ..all.clone() };
        for time in [after, store.moment().await] {
            assert_eq!(store.cost(time, &all).await, (1, 1), "only the listed key is read");
            assert_eq!(store.cost(time, &folders).await, (1, 1), "only the listed key is read");
        }
        assert_eq!(store.cost(between, &all).await.0, DELETED + 1);

        // The first listing of an earlier time reads the later keys, and the next one skips them.
        let (listed, read) = store.cost(before, &all).await;
        assert!(listed == 1 && read > 1, "{listed} keys were listed, and {read} were read");
        assert_eq!(store.cost(before - 1, &all).await, (1, 1));
    }
}
