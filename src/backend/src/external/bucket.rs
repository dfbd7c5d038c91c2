//! A bucket together with its catalog, and the check that the two still belong together.
use super::ExternalStore;
use super::catalog::{Catalog, successor};
use super::notes::{CREATED, MISSING, RECREATED};
use super::problem::unavailable;
use super::remote::{CreationTimes, PAGE_ENTRIES, Remote};
use crate::Error;
use isthmus_report::ReasonCode;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How many known keys must be missing before a bucket with a new creation time counts as a different bucket.
const SAMPLE_KEYS: usize = 32;

/// The context of an operation on one external bucket, including its catalog and its client.
pub struct Bucket<'a> {
    pub store: &'a ExternalStore,
    pub catalog: Arc<Catalog>,
    pub remote: Remote,
    /// The IDs of versions that the key may have although the store does not list them, oldest first.
    pub expected_ids: &'a [String],
}

impl Bucket<'_> {
    pub fn name(&self) -> &str {
        &self.remote.bucket
    }

    pub fn now_millis(&self) -> u64 {
        self.store.clock.now_millis()
    }

    /// Returns the bucket's creation time. Each listing has all buckets, so concurrent calls share one.
    async fn created_millis(&self, recorded: Option<u64>, age_max: Duration) -> Result<Option<u64>, Error> {
        let (called_at, mut last) = (Instant::now(), self.store.last_listing.lock().await);
        let confirms = |times: &CreationTimes| times.as_ref().is_ok_and(|it| it.get(self.name()) == recorded.as_ref());
        let (_, times) = match &*last {
            Some(it) if it.0 > called_at || it.0.elapsed() < age_max && recorded.is_some() && confirms(&it.1) => it,
            _ => &*last.insert((Instant::now(), self.remote.creation_times().await)),
        };
        Ok(times.as_ref().map_err(Error::unavailable)?.get(self.name()).copied())
    }

    /// Checks that the bucket exists and is the one that the catalog describes. A different bucket gets a new catalog, so
    /// that the versions it lacks are not taken for deleted. Concurrent calls share one check. A listing of up to `age_max`
    /// ago may confirm the bucket.
    pub async fn check_identity(&self, age_max: Duration) -> Result<(), Error> {
        let called_at = Instant::now();
        let mut checked_at = self.catalog.checked_at.lock().await;
        if checked_at.is_some_and(|at| at > called_at) {
            return Ok(());
        }
        let started_at = Instant::now();
        self.catalog.reload_notes().await?;
        let missing = self.catalog.note(&MISSING);
        let recorded = self.catalog.note(&CREATED);
        let created = self.created_millis(recorded, age_max).await?;
        if created.is_none()
            && let Err(error) = self.remote.is_versioned().await
        {
            if matches!(error, Error::NoSuchBucket(_)) && missing.is_none() {
                self.catalog.set_note(&MISSING, Some(self.now_millis())).await?;
            }
            return Err(error);
        }
        // A new creation time alone proves nothing, because AWS also changes it when the bucket's policy is edited.
        let is_same = match (created.zip(recorded), missing) {
            (Some((created, recorded)), _) => created == recorded || self.is_same_bucket(created, missing).await?,
            (None, Some(since)) => self.has_version_from_before(since).await? != Some(false),
            (None, None) => true,
        };
        if !is_same {
            self.store.forget(self.name()).await?;
            self.store.catalog(self.name()).await?.set_note(&RECREATED, Some(self.now_millis())).await?;
            let message = "the bucket was recreated; its earlier versions stay at the destinations";
            return Err(unavailable(ReasonCode::BucketRecreated, message));
        }
        if created.is_some() && created != recorded {
            self.catalog.set_note(&CREATED, created).await?;
        }
        if missing.is_some() {
            self.catalog.set_note(&MISSING, None).await?;
        }
        *checked_at = age_max.is_zero().then_some(started_at);
        Ok(())
    }

    /// Whether a bucket whose creation time has changed is still the bucket that the catalog describes.
    async fn is_same_bucket(&self, created_millis: u64, missing_since: Option<u64>) -> Result<bool, Error> {
        if let Some(has_older) = self.has_version_from_before(created_millis).await? {
            return Ok(has_older);
        }

        // An empty bucket proves nothing, and its fence changes the creation time at every switch. Keeping the catalog does no
        // harm unless the catalog has versions that the store lacks.
        Ok(missing_since.is_none() && self.sample(u64::MAX, |is_found| !is_found).await? != Some(true))
    }

    /// Whether the store still has one of the versions that were recorded before a time, or `None` if there were none.
    async fn has_version_from_before(&self, before_millis: u64) -> Result<Option<bool>, Error> {
        self.sample(before_millis, |is_found| is_found).await
    }

    /// Checks whether the store has a sample of the versions that were recorded before `before_millis`. Returns whether `counts`
    /// accepts the result for any of them, or `None` if there were no such versions.
    async fn sample(&self, before_millis: u64, counts: fn(bool) -> bool) -> Result<Option<bool>, Error> {
        let mut from = String::new();
        let mut sampled = 0;
        loop {
            let (keys, has_more) = self.catalog.keys_from(&from, PAGE_ENTRIES).await?;
            for key in keys {
                from = successor(&key.scope.key);
                let rows = key.saved.into_values().map(|saved| saved.row).filter(|row| row.is_visible());
                let copy = rows.filter(|row| row.pending_since < before_millis).flat_map(|row| row.copies).next();
                let Some(copy) = copy else { continue };
                let entries = self.remote.versions_of(&key.scope.key).await?;
                let entry = entries.iter().find(|entry| entry.store_id == copy.store_id && !entry.replaces(&copy));
                let is_found = entry.is_some_and(|entry| entry.modified_millis < before_millis);
                sampled += 1;
                if counts(is_found) || sampled == SAMPLE_KEYS {
                    return Ok(Some(counts(is_found)));
                }
            }
            if !has_more {
                return Ok((sampled > 0).then_some(false));
            }
        }
    }
}
