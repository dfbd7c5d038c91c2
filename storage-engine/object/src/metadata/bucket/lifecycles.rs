//! A cache of each bucket's lifecycle rules, used to tell clients when an object expires. Deletion never relies on this
//! cache.
use super::CACHED_BUCKETS_MAX;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::lifecycle::Lifecycle;
use storage_model::record::BucketId;

/// A cache of the buckets' lifecycle rules. Every change of the rules in this process invalidates it.
#[derive(Default)]
pub(crate) struct KnownLifecycles(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// Counts changes, so that a slow reader does not bring back old rules.
    generation: u64,
    rules: BTreeMap<BucketId, Arc<Lifecycle>>,
}

impl KnownLifecycles {
    /// Returns the cached rules of a bucket, or the generation to pass to [`Self::learn`].
    pub(crate) fn get(&self, bucket: BucketId) -> Result<Arc<Lifecycle>, u64> {
        let known = self.0.lock();
        known.rules.get(&bucket).cloned().ok_or(known.generation)
    }

    /// Caches the rules of a bucket, unless any rules have changed since `generation`.
    pub(crate) fn learn(&self, generation: u64, bucket: BucketId, rules: Lifecycle) -> Arc<Lifecycle> {
        let rules = Arc::new(rules);
        let mut known = self.0.lock();
        if known.generation == generation {
            if known.rules.len() >= CACHED_BUCKETS_MAX {
                known.rules.pop_first();
            }
            known.rules.insert(bucket, rules.clone());
        }
        rules
    }

    /// Invalidates the cached rules of a bucket, after they were or may have been changed.
    pub(crate) fn forget(&self, bucket: BucketId) {
        let mut known = self.0.lock();
        known.generation += 1;
        known.rules.remove(&bucket);
    }
}
