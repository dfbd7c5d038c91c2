//! The keys whose rows could not be updated. Each is retried alone, so that it neither fails a scan nor causes one.
use super::bucket::Bucket;
use super::notes::FAILED_KEYS;
use super::problem::{Problem, affects_one_key};
use crate::Error;
use std::collections::BTreeMap;

/// With more failed keys than this, the cause probably affects the whole bucket.
const KEYS_MAX: usize = 100;

/// The failed keys of a bucket, each with its last error.
pub type FailedKeys = BTreeMap<String, Problem>;

impl Bucket<'_> {
    /// Remembers that a key has failed. Returns the error if it is not that of one key, or if too many keys have failed.
    pub async fn note_failure(&self, key: &str, error: Error) -> Result<(), Error> {
        let problem = Problem::of(&error);
        let add = |keys: &mut FailedKeys| {
            let fits = keys.len() < KEYS_MAX || keys.contains_key(key);
            if fits && keys.insert(key.into(), problem.clone()).is_none() {
                tracing::warn!(bucket = self.name(), key, error = %problem, "Cannot read a key of the external store.");
            }
            fits
        };
        if affects_one_key(&error) && self.catalog.change_note(&FAILED_KEYS, add).await? { Ok(()) } else { Err(error) }
    }

    /// Tries the failed keys again, and returns those that still fail.
    pub async fn retry_failed_keys(&self) -> Result<FailedKeys, Error> {
        let selected = self.store.prefixes(self.name());
        for key in self.catalog.note(&FAILED_KEYS).unwrap_or_default().into_keys() {
            if selected.contains(&key)
                && let Err(error) = Box::pin(self.store.refresh_key(self, &key)).await
            {
                self.note_failure(&key, error).await?;
            } else {
                self.catalog.change_note(&FAILED_KEYS, |keys| keys.remove(&key)).await?;
            }
        }
        Ok(self.catalog.note(&FAILED_KEYS).unwrap_or_default())
    }
}
