//! [`BucketCounts`]: the number of versions and their total size for each bucket on one drive.
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::record::BucketId;

/// A number of versions and their total size. Delete markers and permanently deleted versions are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub versions: i64,
    pub bytes: i64,
}

/// The usage of each bucket on one drive. Cheap to clone.
#[derive(Clone, Default)]
pub struct BucketCounts(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    buckets: BTreeMap<BucketId, Count>,
    /// Buckets whose count is not in the index yet.
    news: BTreeSet<BucketId>,
}

impl BucketCounts {
    /// Creates the counts from the values stored in the index.
    pub fn new(buckets: BTreeMap<BucketId, Count>) -> Self {
        BucketCounts(Arc::new(Mutex::new(Counts { buckets, news: BTreeSet::new() })))
    }

    /// Adds `more` to a bucket's version count and total size.
    pub fn add(&self, bucket: BucketId, more: Count) {
        if more != Count::default() {
            let mut counts = self.0.lock();
            let count = counts.buckets.entry(bucket).or_default();
            *count = Count { versions: count.versions + more.versions, bytes: count.bytes + more.bytes };
            counts.news.insert(bucket);
        }
    }

    /// Returns the number and total size of a bucket's versions.
    pub fn of(&self, bucket: BucketId) -> Count {
        self.0.lock().buckets.get(&bucket).copied().unwrap_or_default()
    }

    /// Returns the counts of all buckets that have versions.
    pub fn all(&self) -> Vec<(BucketId, Count)> {
        self.0.lock().buckets.iter().map(|(bucket, count)| (*bucket, *count)).collect()
    }

    /// Returns the bucket usage counts that changed since the last call. A count of `None` means that the bucket is now
    /// empty.
    pub fn news(&self) -> Vec<(BucketId, Option<Count>)> {
        let mut counts = self.0.lock();
        let changed = std::mem::take(&mut counts.news);
        let current = |id| {
            let count = counts.buckets.get(&id).copied().filter(|count| *count != Count::default());
            if count.is_none() {
                counts.buckets.remove(&id);
            }
            (id, count)
        };
        changed.into_iter().map(current).collect()
    }
}
