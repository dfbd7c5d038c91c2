//! A cache of bucket metadata, which saves a quorum read at the start of each request.
//!
//! It relies on every bucket change going through this process, which invalidates the entry before acknowledging the
//! change. Updates are always checked against the drives, never against the cache.
use super::state::StoredBucket;
use crate::Bucket;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// The maximum number of buckets in the bucket metadata cache and in each cache of bucket configurations. Further
/// buckets are read from the drives. The same limit applies to the list of bucket changes whose outcome is unknown.
pub const CACHED_BUCKETS_MAX: usize = 32_768;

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
    /// The generation of each bucket's last change, if that came after `forgotten_at`.
    changed_at: BTreeMap<String, u64>,
    forgotten_at: u64,
    /// The buckets that have not been read since their last change.
    unread: BTreeSet<String>,
    /// The number of changes in progress, by bucket.
    changing: BTreeMap<String, usize>,
    /// Whether every bucket is in `buckets`, `doubtful`, `unread` or `changing`.
    is_complete: bool,
}

impl CachedBuckets {
    /// Records the result of a read that began at `generation`, unless the bucket may have changed since.
    fn learn(&mut self, generation: u64, name: &str, held: Option<&StoredBucket>) {
        let changed_at = self.changed_at.get(name).copied().unwrap_or(self.forgotten_at);
        if changed_at > generation || self.doubtful.contains_key(name) || self.doubtful.len() >= CACHED_BUCKETS_MAX {
            return;
        }
        self.unread.remove(name);
        self.buckets.extend(held.map(|held| (name.to_owned(), held.clone())));
        if self.buckets.len() > CACHED_BUCKETS_MAX {
            self.buckets.pop_first();
            self.forget_changes();
        }
    }

    /// Treats every read in progress as outdated, and the list as unknown.
    fn forget_changes(&mut self) {
        self.generation += 1;
        (self.forgotten_at, self.is_complete) = (self.generation, false);
        self.changed_at.clear();
        self.unread.clear();
    }
}

/// Every bucket that may exist.
pub(super) struct CachedList {
    /// Sorted by name.
    pub current: Vec<Bucket>,
    /// The names of the buckets that are not cached, and must be read from the drives.
    pub to_read: BTreeSet<String>,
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
        let known = self.known.lock();
        known.buckets.get(name).cloned().ok_or(known.generation)
    }

    /// Caches a bucket that was read from the drives. Does nothing if it has changed since the cache was at `generation`,
    /// or if a change to it has an unknown outcome and may still take effect.
    pub(super) fn learn(&self, generation: u64, held: &StoredBucket) {
        self.known.lock().learn(generation, &held.bucket.name, Some(held));
    }

    /// Records that a bucket does not exist, under the conditions of [`learn`](BucketCache::learn).
    pub(super) fn learn_absent(&self, generation: u64, name: &str) {
        self.known.lock().learn(generation, name, None);
    }

    /// Returns the cache's generation, and the list of buckets if it is known.
    pub(super) fn list(&self) -> (u64, Option<CachedList>) {
        let known = self.known.lock();
        let list = known.is_complete.then(|| {
            // A bucket that is being created can already take writes, so healing and garbage collection must see it.
            let to_read: BTreeSet<String> =
                known.unread.iter().chain(known.changing.keys()).chain(known.doubtful.keys()).cloned().collect();
            let current = known.buckets.iter().filter(|(name, _)| !to_read.contains(*name));
            CachedList { current: current.map(|(_, held)| held.bucket.clone()).collect(), to_read }
        });
        (known.generation, list)
    }

    /// Caches the result of a scan of all buckets, under the conditions of [`learn`](BucketCache::learn).
    pub(super) fn learn_all(&self, generation: u64, all: &[StoredBucket]) {
        let mut known = self.known.lock();
        all.iter().for_each(|held| known.learn(generation, &held.bucket.name, Some(held)));
        known.unread.clone().iter().for_each(|name| known.learn(generation, name, None));
        known.is_complete |= generation >= known.forgotten_at && known.doubtful.len() < CACHED_BUCKETS_MAX;
    }

    /// Invalidates a bucket's entry. Call this before changing the bucket.
    pub(crate) fn change<'c>(&'c self, name: &'c str) -> PendingChange<'c> {
        let mut known = self.known.lock();
        *known.changing.entry(name.to_owned()).or_default() += 1;
        PendingChange { cache: self, name, began: known.generation, has_ended: false }
    }

    /// Returns a receiver that is notified whenever a bucket is, or may have been, created, changed or deleted.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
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
        let mut known = self.cache.known.lock();
        known.generation += 1;
        let now = known.generation;
        if let Some((name, count @ 2..)) = known.changing.remove_entry(self.name) {
            known.changing.insert(name, count - 1);
        }
        known.changed_at.insert(self.name.to_owned(), now);
        known.unread.insert(self.name.to_owned());
        if known.changed_at.len() > CACHED_BUCKETS_MAX || known.doubtful.len() >= CACHED_BUCKETS_MAX {
            known.forget_changes();
        }
        known.buckets.remove(self.name);
        if !self.has_ended {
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
    use crate::{Quota, Versioning};
    use storage_model::record::BucketId;
    use storage_model::version::{Hlc, Order, Origin, VersionId};

    fn held(millis: u64) -> StoredBucket {
        StoredBucket {
            bucket: Bucket {
                id: BucketId::SYSTEM,
                name: "abc".into(),
                versioning: Versioning::Enabled,
                is_versioning_requested: true,
                has_earlier_versioning: false,
                has_soft_limit: false,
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
            sharing: None,
        }
    }

    #[test]
    fn the_list_names_every_bucket_that_may_exist() {
        let cache = BucketCache::default();
        let scan = || cache.learn_all(cache.list().0, &[held(1)]);
        let listed = || cache.list().1.map(|list| (list.current.len(), Vec::from_iter(list.to_read).join(" ")));
        assert_eq!(listed(), None);
        scan();
        assert_eq!(listed(), Some((1, String::new())));
        let creation = cache.change("new");
        scan();
        assert_eq!(listed(), Some((1, "new".into())));
        drop(creation);
        scan();
        assert_eq!(listed(), Some((1, "new".into())), "the creation may still take effect");
        let before = cache.list().0;
        cache.change("new").end();
        cache.change("abc").end();
        cache.learn_all(before, &[held(1)]);
        assert_eq!(listed(), Some((0, "abc new".into())), "the scan began before the changes");
        scan();
        assert_eq!(listed(), Some((1, String::new())));
    }

    #[test]
    fn changes_of_other_buckets_outdate_a_read_only_if_they_are_too_many_to_remember() {
        for (changes, is_cached) in [(20_000, true), (CACHED_BUCKETS_MAX + 1, false)] {
            let cache = BucketCache::default();
            let before = cache.list().0;
            (0..changes).for_each(|number| cache.change(&number.to_string()).end());
            cache.learn_all(before, &[held(1)]);
            assert_eq!((cache.get("abc").is_ok(), cache.list().1.is_some()), (is_cached, is_cached));
        }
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
