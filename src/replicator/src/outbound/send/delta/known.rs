//! What a site remembers in order to guess bases. It is bounded for the whole site, and is lost at a restart.
use super::UNIT_BYTES_MIN;
use super::backoff::Backoff;
use super::names::pattern;
use super::resemblance::{Index, Match};
use isthmus_backend::recovery_window::source_id;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use storage_model::version::{Birth, Hlc, Version, VersionId};
use tokio::time::Instant;

/// For a unit up to this size, a wrong guess costs the store more than sending the unit does.
pub(super) const SMALL_BYTES_MAX: u64 = 1 << 20;

/// A version that the peer probably has.
#[derive(Clone, Debug)]
pub(super) struct Base {
    pub key: String,
    /// The source ID, which also tells null versions apart.
    pub id: VersionId,
    pub size_bytes: u64,
    pub crc64nvme: u64,
    pub written: Hlc,
    pub is_encrypted: bool,
    /// Whether the peer has acknowledged it. A version from a listing may still be on its way.
    pub is_delivered: bool,
}

/// Whether the version is replicated as SSE-C ciphertext, which resembles nothing.
pub(super) fn is_ciphertext(birth: &Birth) -> bool {
    birth.encryption.is_some() && !birth.is_sealed_by_store()
}

impl Base {
    /// Returns `None` if the version cannot be a base.
    pub fn of(version: &Version) -> Option<Base> {
        let birth = version.birth.as_ref()?;
        if birth.size_bytes < UNIT_BYTES_MIN || is_ciphertext(birth) || !version.is_live() {
            return None;
        }
        Some(Base {
            key: version.key.clone(),
            id: source_id(version),
            size_bytes: birth.size_bytes,
            crc64nvme: birth.crc64nvme,
            written: birth.order.hlc,
            is_encrypted: birth.encryption.is_some(),
            is_delivered: false,
        })
    }
}

/// What a base is looked up by.
#[derive(Clone, Copy, Hash)]
pub(super) enum Clue<'a> {
    /// Unlike the ETag, the CRC does not depend on the part size of an upload.
    Content {
        size_bytes: u64,
        crc64nvme: u64,
    },
    Key(&'a str),
    Pattern(&'a str),
}

/// Why a base was guessed, from the best reason to the weakest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    SameContent,
    SameBeginning,
    SameKey,
    SameSeries,
    /// The peer has accepted a patch of this series against it. That helps while the newer bases are only staged there.
    Proven,
}

/// One backoff for each [`Reason`].
#[derive(Default)]
pub(super) struct Backoffs([Mutex<Backoff>; Reason::Proven as usize + 1]);

impl Backoffs {
    pub fn of(&self, reason: Reason) -> MutexGuard<'_, Backoff> {
        self.0[reason as usize].lock()
    }
}

/// How the guesses for one series of keys have fared.
#[derive(Default)]
pub(super) struct Series {
    pub backoffs: Backoffs,
    pub proven: Mutex<Option<Arc<Base>>>,
    pub is_listed: tokio::sync::Mutex<bool>,
    /// Units probe in turn, so that each learns from the last. Its holder waits only for the local store and the CPU.
    pub turn: tokio::sync::Mutex<()>,
}

/// What the chunks of one object have found out about one base.
#[derive(Default)]
pub(super) struct Search {
    pub index: Index,
    /// The latest match, with its offset in the object in place of that in the unit.
    pub last: Option<Match>,
    /// Whether the peer has accepted a patch. A chunk of new data then does not stop the search.
    pub is_proven: bool,
}

/// A cache that keeps its `N` most recently used entries, and at most as many older ones.
struct Recent<T, const N: usize> {
    newer: HashMap<u64, T>,
    older: HashMap<u64, T>,
}

impl<T, const N: usize> Default for Recent<T, N> {
    fn default() -> Self {
        Recent { newer: HashMap::new(), older: HashMap::new() }
    }
}

impl<T, const N: usize> Recent<T, N> {
    fn take(&mut self, hash: u64) -> Option<T> {
        self.newer.remove(&hash).or_else(|| self.older.remove(&hash))
    }

    /// Stores a value, and returns the one that it replaces.
    fn put(&mut self, hash: u64, value: T) -> Option<T> {
        let replaced = self.take(hash);
        if self.newer.len() >= N {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(hash, value);
        replaced
    }

    fn get(&mut self, hash: u64) -> Option<T>
    where
        T: Clone,
    {
        let value = self.take(hash)?;
        self.put(hash, value.clone());
        Some(value)
    }
}

#[derive(Default)]
struct Caches {
    /// By [`Clue`].
    bases: Recent<Arc<Base>, 14_000>,
    /// By the fingerprint of a unit's first bytes: the hash of its [`Clue::Key`], and its offset.
    beginnings: Recent<(u64, u64), 14_000>,
    /// By pattern.
    series: Recent<Arc<Series>, 1024>,
    /// By key and base.
    searches: Recent<Search, 8>,
}

/// The state of one link.
#[derive(Default)]
pub(super) struct Listings {
    /// Every link hashes differently, which keeps its entries apart from those of other buckets and peers.
    hasher: RandomState,
    /// When the link last listed its bucket.
    pub of_bucket: tokio::sync::Mutex<Option<Instant>>,
    /// Limits the listings of series, in a bucket where every key has a pattern of its own.
    pub of_series: Mutex<Backoff>,
    /// Limits the first guesses for series of small objects, in the same kind of bucket.
    untried: Backoffs,
}

/// One link's view of the site's caches.
#[derive(Clone, Default)]
pub(super) struct Known {
    caches: Arc<Mutex<Caches>>,
    pub listings: Arc<Listings>,
}

impl Known {
    pub fn for_link(&self) -> Known {
        Known { caches: self.caches.clone(), listings: Arc::default() }
    }

    fn hash(&self, value: impl std::hash::Hash) -> u64 {
        self.listings.hasher.hash_one(value)
    }

    /// Remembers a base under each of its clues, unless a better one is there.
    pub fn add(&self, base: Base) {
        let content = Clue::Content { size_bytes: base.size_bytes, crc64nvme: base.crc64nvme };
        let pattern = pattern(&base.key);
        let hashes = [content, Clue::Key(&base.key), Clue::Pattern(&pattern)].map(|clue| self.hash(clue));

        let rank = |base: &Base| (base.is_delivered, base.written);
        let base = Arc::new(base);
        let mut caches = self.caches.lock();
        for hash in hashes {
            let better = caches.bases.take(hash).filter(|known| rank(known) > rank(&base));
            caches.bases.put(hash, better.unwrap_or_else(|| base.clone()));
        }
    }

    pub fn base(&self, clue: Clue<'_>) -> Option<Arc<Base>> {
        self.caches.lock().bases.get(self.hash(clue))
    }

    /// Records where a unit begins. Returns the base and the offset at which the last unit with this fingerprint began.
    pub fn swap_beginning(&self, fingerprint: u64, key: &str, offset: u64) -> Option<(Arc<Base>, u64)> {
        let place = (self.hash(Clue::Key(key)), offset);
        let mut caches = self.caches.lock();
        let (key_hash, offset) = caches.beginnings.put(self.hash(fingerprint), place)?;
        Some((caches.bases.get(key_hash)?, offset))
    }

    pub fn series(&self, pattern: &str) -> Arc<Series> {
        let hash = self.hash(pattern);
        let mut caches = self.caches.lock();
        let series = caches.series.take(hash).unwrap_or_default();
        caches.series.put(hash, series.clone());
        series
    }

    /// Whether a guess is worth reading from the store now. If not, it counts as skipped.
    pub fn admit(&self, series: &Series, reason: Reason, unit_bytes: u64, now: Instant) -> bool {
        let mut backoff = series.backoffs.of(reason);
        if !backoff.admit(now) {
            return false;
        }
        let is_up_to_link = unit_bytes <= SMALL_BYTES_MAX && backoff.is_untried();
        !is_up_to_link || self.listings.untried.of(reason).admit(now)
    }

    pub fn record(&self, series: &Series, reason: Reason, unit_bytes: u64, is_hit: bool, now: Instant) {
        let mut backoff = series.backoffs.of(reason);
        if unit_bytes <= SMALL_BYTES_MAX && backoff.is_untried() {
            self.listings.untried.of(reason).record(is_hit, now);
        }
        backoff.record(is_hit, now);
    }

    /// Takes a search out of the cache. The caller has the turn of the key's series until it has put the search back.
    pub fn take_search(&self, key: &str, base: &Base) -> Search {
        self.caches.lock().searches.take(self.hash((key, &base.key, base.id))).unwrap_or_default()
    }

    pub fn put_search(&self, key: &str, base: &Base, search: Search) {
        self.caches.lock().searches.put(self.hash((key, &base.key, base.id)), search);
    }
}
