//! Counts each bucket's current objects, noncurrent versions and open uploads, including the early chunks of those at peers.
//!
//! The drives only count all versions together, so this lists the bucket. It does so only on request, in the background, and with
//! pauses that grow with the bucket.
use super::recovery_window::{BucketSpace, Counted};
use crate::metadata::bucket::Buckets;
use crate::metadata::bucket::quota::Usage;
use crate::metadata::system::SystemObjects;
use crate::metadata::upload::size::open_upload_sizes;
use crate::pool::Sets;
use crate::request::read::history::{PAGE_MAX, live_records};
use crate::request::replica::pieces::early_upload_sizes;
use crate::set::union::order;
use crate::{Bucket, Error, Versioning};
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::lifecycle::Amount;
use storage_model::record::BucketId;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// How long a request waits for the counts that it has started. It then gets the previous ones.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A bucket is counted again after this multiple of the time that its last count took.
const PAUSE_FACTOR: u32 = 20;
/// The time that each bucket of the store adds to the pause between two counts.
const PAUSE_PER_BUCKET: Duration = Duration::from_millis(10);
const BUCKETS_AT_ONCE: usize = 4;

pub(crate) struct SpaceCounter {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    buckets: Arc<Buckets>,
    counts: Mutex<BTreeMap<BucketId, LastCount>>,
    turns: Semaphore,
}

#[derive(Clone, Copy, Default)]
struct LastCount {
    counted: Option<Counted>,
    is_running: bool,
    pause_until: Option<Instant>,
}

impl SpaceCounter {
    pub(crate) fn new(sets: Arc<Sets>, system: Arc<SystemObjects>, buckets: Arc<Buckets>) -> Self {
        SpaceCounter { sets, system, buckets, counts: Mutex::default(), turns: Semaphore::new(BUCKETS_AT_ONCE) }
    }

    /// Returns the latest count of each bucket, after starting those that are due.
    pub(crate) async fn report(self: &Arc<Self>) -> Result<Vec<BucketSpace>, Error> {
        let buckets = self.buckets.list().await?;
        let pause = PAUSE_PER_BUCKET * buckets.len() as u32;
        let mut due = self.take_due(&buckets);
        // The small buckets must not wait for the large ones.
        due.sort_by_cached_key(|bucket| self.sets.count(bucket.id).versions);
        let started = Vec::from_iter(due.into_iter().map(|bucket| tokio::spawn(self.clone().refresh(bucket, pause))));
        _ = timeout(WAIT_MAX, join_all(started)).await;

        let counts = self.counts.lock();
        let space =
            |it: Bucket| BucketSpace { counted: counts.get(&it.id).and_then(|last| last.counted), bucket: it.name };
        Ok(buckets.into_iter().map(space).collect())
    }

    /// Returns the buckets to count now, and forgets those that are gone.
    fn take_due(&self, buckets: &[Bucket]) -> Vec<Bucket> {
        let mut counts = self.counts.lock();
        let (before, mut due) = (std::mem::take(&mut *counts), Vec::new());
        for bucket in buckets {
            let mut last = before.get(&bucket.id).copied().unwrap_or_default();
            if !last.is_running && last.pause_until.is_none_or(|until| until <= Instant::now()) {
                last.is_running = true;
                due.push(bucket.clone());
            }
            counts.insert(bucket.id, last);
        }
        due
    }

    async fn refresh(self: Arc<Self>, bucket: Bucket, pause: Duration) {
        let _turn = self.turns.acquire().await;
        let begun = Instant::now();
        // After a failure the report has the previous count with its time, or none.
        let counted = Box::pin(self.count(&bucket)).await.ok();
        if let Some(last) = self.counts.lock().get_mut(&bucket.id) {
            let pause_until = Some(Instant::now() + begun.elapsed() * PAUSE_FACTOR + pause);
            *last = LastCount { counted: counted.or(last.counted), is_running: false, pause_until };
        }
    }

    async fn count(&self, bucket: &Bucket) -> Result<Counted, Error> {
        let at_millis = self.sets.clock.now_millis();
        let mut sizes = early_upload_sizes(&self.system, bucket.id).await?;
        sizes.extend(open_upload_sizes(&self.system, bucket.id).await?.into_values());
        let uploads = Amount { versions: sizes.len() as u64, bytes: sizes.iter().sum() };
        let mut counted = Counted { uploads, at_millis, ..Counted::default() };
        if bucket.versioning == Versioning::Unversioned {
            let all = Usage::from(self.sets.count(bucket.id));
            return Ok(Counted { current: Amount { versions: all.objects, bytes: all.bytes }, ..counted });
        }

        // A page can end inside a key, whose later pages have only older versions.
        let (mut after, mut last_key) = (None, None);
        loop {
            let (mut records, next) = live_records(&self.sets, &[bucket.id], "", after.as_ref(), PAGE_MAX).await?;
            records.sort_by(|a, b| a.key().cmp(b.key()).then_with(|| order(b).cmp(&order(a))));
            for record in records {
                let is_latest = last_key.as_ref() != Some(&record.version.key);
                *(if is_latest { &mut counted.current } else { &mut counted.noncurrent }) +=
                    Amount::of(&record.version);
                last_key = Some(record.version.key);
            }
            after = next;
            if after.is_none() {
                return Ok(counted);
            }
        }
    }
}
