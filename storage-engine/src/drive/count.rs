//! [`BucketCounts`]: the number of versions and their total size for each bucket on one drive.
use crate::record::BucketId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Versions and their bytes. Delete markers and what is deleted for good do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub versions: i64,
    pub bytes: i64,
}

/// The counts of one drive; cheap to clone.
#[derive(Clone, Default)]
pub struct BucketCounts(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    buckets: BTreeMap<BucketId, Count>,
    /// Buckets whose count is not in the index yet.
    news: BTreeSet<BucketId>,
}

impl BucketCounts {
    /// With the counts that the index has.
    pub fn new(buckets: BTreeMap<BucketId, Count>) -> Self {
        BucketCounts(Arc::new(Mutex::new(Counts { buckets, news: BTreeSet::new() })))
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A bucket has so much more.
    pub fn add(&self, bucket: BucketId, more: Count) {
        if more != Count::default() {
            let mut counts = self.lock();
            let count = counts.buckets.entry(bucket).or_default();
            *count = Count { versions: count.versions + more.versions, bytes: count.bytes + more.bytes };
            counts.news.insert(bucket);
        }
    }

    /// What a bucket has.
    pub fn of(&self, bucket: BucketId) -> Count {
        self.lock().buckets.get(&bucket).copied().unwrap_or_default()
    }

    /// The counts that changed since the last call; `None`: the bucket is empty.
    pub fn news(&self) -> Vec<(BucketId, Option<Count>)> {
        let mut counts = self.lock();
        let news: Vec<_> =
            std::mem::take(&mut counts.news).into_iter().map(|id| (id, counts.buckets.get(&id).copied())).collect();
        counts.buckets.retain(|_, count| *count != Count::default());
        news.into_iter().map(|(id, count)| (id, count.filter(|count| *count != Count::default()))).collect()
    }
}
