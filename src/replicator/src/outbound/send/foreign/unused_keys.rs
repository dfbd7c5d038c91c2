//! [`UnusedKeys`]: proves with one shared listing that many keys have no version at an external S3 target.
//!
//! A key is unused if a listing covered it without showing it, and no attempt on the key has ended since that listing was
//! requested. Every other key is listed on its own before a version is sent.
use isthmus_backend::s3::Error;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;
use tokio::time::Instant;

/// A shared listing is requested only while this many keys are being sent.
pub(super) const BUSY_KEYS: usize = 16;
/// How long a listing is trusted.
const AGE_MAX: Duration = Duration::from_mins(1);
/// The shortest time between shared listings. It bounds their cost where new keys are scattered among existing ones.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A listing is discarded after attempts on this many keys, which bounds its memory to about 2 MiB.
const KEYS_MAX: usize = 200_000;

#[derive(Default)]
pub(super) struct UnusedKeys {
    listing: Mutex<Option<Listing>>,
    /// Held while a listing is requested.
    turn: tokio::sync::Mutex<()>,
}

struct Listing {
    epoch: u64,
    prefix: String,
    requested_at: Instant,
    /// The exclusive bounds of the keys that the listing covers, once it has arrived.
    range: Option<(String, Option<String>)>,
    /// Hashes of the keys that were listed or attempted. A collision only costs a request.
    used: HashSet<u64>,
}

/// Marks a key as used when an attempt on it ends or is cancelled.
pub(super) struct Attempt<'a>(&'a UnusedKeys, &'a str);

fn hash(key: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

impl UnusedKeys {
    /// Starts an attempt on `key`. The caller must hold the key's lock until the result is dropped.
    pub(super) fn attempt<'a>(&'a self, key: &'a str) -> Attempt<'a> {
        Attempt(self, key)
    }

    /// Whether `key` is known to have no version at the target. If `lowest` names the lowest of many keys that are being
    /// sent, `list` may be called for one page of the keys with `prefix` after a marker, and for whether more follow.
    pub(super) async fn contains<F: Future<Output = Result<(Vec<String>, bool), Error>>>(
        &self,
        epoch: u64,
        prefix: &str,
        key: &str,
        lowest: Option<String>,
        list: impl FnOnce(String) -> F,
    ) -> bool {
        if let Some(is_unused) = self.look_up(epoch, key) {
            return is_unused;
        }
        let Some(mut after) = lowest else { return false };
        let asked_at = Instant::now();
        let _turn = self.turn.lock().await;
        let is_recent = self.listing.lock().as_ref().is_some_and(|last| asked_at < last.requested_at + INTERVAL_MIN);
        if !is_recent && self.look_up(epoch, key).is_none() {
            after.pop();
            let (prefix, requested_at) = (prefix.into(), Instant::now());
            *self.listing.lock() = Some(Listing { epoch, prefix, requested_at, range: None, used: HashSet::new() });
            // After an error the key is listed on its own, which reports the cause.
            if let Ok((keys, has_more)) = list(after.clone()).await
                && let Some(listing) = self.listing.lock().as_mut()
            {
                listing.used.extend(keys.iter().map(|key| hash(key)));
                listing.range = Some((after, has_more.then(|| keys.last().cloned().unwrap_or_default())));
            }
        }
        self.look_up(epoch, key).unwrap_or(false)
    }

    /// Returns `None` if no current listing covers the key.
    fn look_up(&self, epoch: u64, key: &str) -> Option<bool> {
        let listing = self.listing.lock();
        let listing = listing.as_ref().filter(|last| last.epoch == epoch && last.requested_at.elapsed() < AGE_MAX)?;
        let (after, before) = listing.range.as_ref()?;
        let is_covered = key.starts_with(&listing.prefix)
            && key > after.as_str()
            && before.as_deref().is_none_or(|before| key < before);
        is_covered.then(|| !listing.used.contains(&hash(key)))
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.0.listing.lock().take_if(|listing| {
            listing.used.insert(hash(self.1));
            listing.used.len() > KEYS_MAX || listing.requested_at.elapsed() >= AGE_MAX
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn is_unused(keys: &UnusedKeys, epoch: u64, key: &str) -> bool {
        keys.contains(epoch, "", key, None, |_| async { unreachable!("few keys are being sent") }).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_is_unused_only_inside_a_current_listing_and_until_its_first_attempt() {
        let keys = UnusedKeys::default();
        let list = async |after: String| {
            assert_eq!(after, "k");
            drop(keys.attempt("k2"));
            Ok((vec!["k3".to_owned(), "k7".to_owned()], true))
        };
        assert!(keys.contains(1, "", "k1", Some("k1".into()), list).await);
        drop(keys.attempt("k1"));
        for used in ["a", "k", "k1", "k2", "k3", "k7", "k8"] {
            assert!(!is_unused(&keys, 1, used).await, "{used}");
        }
        assert!(is_unused(&keys, 1, "k4").await);
        assert!(!is_unused(&keys, 2, "k4").await, "another owner may have sent it");
        tokio::time::advance(AGE_MAX).await;
        assert!(!is_unused(&keys, 1, "k4").await);
    }

    #[tokio::test]
    async fn a_failed_listing_and_an_empty_page_with_more_to_come_prove_nothing() {
        for page in [Err(Error::Busy("SlowDown".into())), Ok((Vec::new(), true))] {
            assert!(!UnusedKeys::default().contains(1, "", "k1", Some("k1".into()), |_| async { page }).await);
        }
    }
}
