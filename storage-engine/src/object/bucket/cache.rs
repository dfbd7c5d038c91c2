//! A cache of bucket metadata, which saves a quorum read at the start of each request.
//!
//! It relies on every bucket change going through this process, which invalidates the entry before acknowledging the
//! change. Updates are always checked against the drives, never against the cache.
use super::state::StoredBucket;
use crate::object::Bucket;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// The maximum number of buckets in the bucket metadata cache and in each cache of bucket configurations. Further
/// buckets are read from the drives. The same limit applies to the list of bucket changes whose outcome is unknown.
pub(crate) const CACHED_BUCKETS_MAX: usize = 32_768;

/// A cache of bucket metadata, keyed by bucket name.
#[derive(Default)]
pub(crate) struct BucketCache {
    known: Mutex<CachedBuckets>,
    /// Notified when any bucket changes.
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct CachedBuckets {
    /// Counts changes, so that a slow reader does not bring back an old bucket.
    generation: u64,
    buckets: BTreeMap<String, StoredBucket>,
    /// Buckets with a change of unknown outcome (it failed, or its request was dropped), and its generation. It may
    /// still take effect, so they are not cached until a later change has excluded it.
    doubtful: BTreeMap<String, u64>,
    /// The generation at which `buckets` held every bucket.
    complete_at: Option<u64>,
    /// The number of changes in progress.
    changing: usize,
}

/// A bucket change in progress. If it is dropped without [`end`](PendingChange::end), its outcome is treated as
/// unknown.
pub(crate) struct PendingChange<'c> {
    cache: &'c BucketCache,
    name: &'c str,
    began: u64,
    has_ended: bool,
}

impl BucketCache {
    /// Returns the cached bucket. On a miss, returns the cache's generation (a change counter) as the error. Read the
    /// bucket from the drives, and pass it to [`learn`](BucketCache::learn) with that generation.
    pub(crate) fn get(&self, name: &str) -> Result<StoredBucket, u64> {
        let known = self.lock();
        known.buckets.get(name).cloned().ok_or(known.generation)
    }

    /// Caches a bucket that was read from the drives. Does nothing if any bucket has changed since the cache was at
    /// `generation`, or if a change to this bucket has an unknown outcome and may still take effect.
    pub(super) fn learn(&self, generation: u64, held: &StoredBucket) {
        let mut known = self.lock();
        let name = &held.bucket.name;
        if known.generation != generation
            || known.doubtful.contains_key(name)
            || known.doubtful.len() >= CACHED_BUCKETS_MAX
        {
            return;
        }
        if known.buckets.len() >= CACHED_BUCKETS_MAX {
            known.buckets.pop_first();
        }
        known.buckets.insert(name.clone(), held.clone());
    }

    /// Returns all buckets, sorted by name, or the generation to pass to [`learn_all`](BucketCache::learn_all).
    pub(super) fn list(&self) -> Result<Vec<Bucket>, u64> {
        let known = self.lock();
        // A bucket that is being created can already take writes, so healing and garbage collection must see it.
        let is_complete = known.complete_at == Some(known.generation) && known.changing == 0;
        is_complete.then(|| known.buckets.values().map(|held| held.bucket.clone()).collect()).ok_or(known.generation)
    }

    /// Caches all buckets, under the conditions of [`learn`](BucketCache::learn).
    pub(super) fn learn_all(&self, generation: u64, all: &[StoredBucket]) {
        let mut known = self.lock();
        if known.generation == generation && known.doubtful.is_empty() && all.len() < CACHED_BUCKETS_MAX {
            known.buckets = all.iter().map(|held| (held.bucket.name.clone(), held.clone())).collect();
            known.complete_at = Some(generation);
        }
    }

    /// Invalidates a bucket's entry. Call this before changing the bucket.
    pub(crate) fn change<'c>(&'c self, name: &'c str) -> PendingChange<'c> {
        let mut known = self.lock();
        known.changing += 1;
        PendingChange { cache: self, name, began: known.generation, has_ended: false }
    }

    /// Returns a receiver that is notified whenever a bucket is, or may have been, created, changed or deleted.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, CachedBuckets> {
        // Nothing panics while the lock is held, and every state is valid.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PendingChange<'_> {
    /// Records that the outcome of this bucket change is known. Earlier changes of the bucket whose outcome was unknown
    /// can then no longer take effect.
    pub(crate) fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        let mut known = self.cache.lock();
        known.generation += 1;
        known.changing -= 1;
        known.buckets.remove(self.name);
        if !self.has_ended {
            let now = known.generation;
            // At the limit nothing is cached at all, so this name need not be remembered.
            if known.doubtful.len() < CACHED_BUCKETS_MAX {
                known.doubtful.insert(self.name.to_owned(), now);
            }
        } else if known.doubtful.get(self.name).is_some_and(|since| *since <= self.began) {
            known.doubtful.remove(self.name);
        }
        drop(known);
        self.cache.changes.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::{Quota, Versioning};
    use crate::record::BucketId;
    use crate::version::{Hlc, Order, Origin, VersionId};

    fn held(millis: u64) -> StoredBucket {
        StoredBucket {
            bucket: Bucket {
                id: BucketId::SYSTEM,
                name: "abc".into(),
                versioning: Versioning::Enabled,
                lock: None,
                quota: Quota::default(),
                is_quota_managed: false,
                encryption: None,
                owner: None,
                created_millis: 0,
                is_only_here: true,
                uses_tiers: false,
                packed_through: None,
                migration: None,
            },
            order: Order { hlc: Hlc::from_millis(millis), origin: Origin::new("a"), version_id: VersionId::NULL },
            is_marked: false,
        }
    }

    #[test]
    fn the_list_is_served_only_while_no_bucket_can_be_missing() {
        let cache = BucketCache::default();
        let learn = || cache.learn_all(cache.list().unwrap_err(), &[held(1)]);
        learn();
        assert_eq!(cache.list().unwrap().len(), 1);
        let creation = cache.change("new");
        learn();
        drop(creation);
        learn();
        assert!(cache.list().is_err(), "the creation may still take effect");
        cache.change("new").end();
        learn();
        assert!(cache.list().is_ok());
    }

    #[test]
    fn a_slow_reader_does_not_bring_back_what_was_changed_meanwhile() {
        let cache = BucketCache::default();
        let before = cache.get("abc").unwrap_err();
        cache.change("abc").end();
        cache.learn(before, &held(1));
        assert!(cache.get("abc").is_err());
        cache.learn(cache.get("abc").unwrap_err(), &held(2));
        assert_eq!(cache.get("abc").unwrap().order, held(2).order);
    }

    #[test]
    fn a_bucket_whose_change_went_away_is_not_kept_until_a_later_change_ends() {
        let cache = BucketCache::default();
        let early = cache.change("abc");
        drop(cache.change("abc"));
        cache.learn(cache.get("abc").unwrap_err(), &held(1));
        assert!(cache.get("abc").is_err(), "the change may still take effect");
        early.end();
        cache.learn(cache.get("abc").unwrap_err(), &held(1));
        assert!(cache.get("abc").is_err(), "a change that began before fences nothing");
        cache.change("abc").end();
        cache.learn(cache.get("abc").unwrap_err(), &held(3));
        assert!(cache.get("abc").is_ok());
    }
}
