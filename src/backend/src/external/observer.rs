//! Selects the keys of an external store that are watched, scans them, and says how current the catalog is.
use super::deletes::KnownDeletes;
use super::events::Hints;
use super::hidden::Suspects;
use super::notes::{COMPLETE, FAILED_KEYS};
use super::prefixes::Prefixes;
use super::remote::Remote;
use super::watch::{self, Watched};
use super::{Bucket, Depth, EVENT_DELAY, ExternalStore, FailedKeys, Problem, leader, problem, read, scan, schedule};
use crate::Error;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::Version;

impl ExternalStore {
    /// Like [`ExternalStore::watch`], for the keys that these pairs of a bucket and a prefix select.
    pub fn watch_prefixes(&self, selected: impl Iterator<Item = (String, String)>) {
        let mut buckets = BTreeMap::<String, Vec<String>>::new();
        selected.for_each(|(bucket, prefix)| buckets.entry(bucket).or_default().push(prefix));
        self.watched.send_modify(|watched| {
            watched.retain(|name, _| buckets.contains_key(name));
            for (name, prefixes) in buckets {
                let watched = watched.entry(name.clone()).or_insert_with(|| Arc::new(Watched::new(self, name)));
                let prefixes = Prefixes::of(prefixes);
                // The events of keys that were not selected have been dropped.
                if !std::mem::replace(&mut *watched.prefixes.lock(), prefixes.clone()).includes(&prefixes) {
                    watched.rescan();
                }
            }
        });
    }

    /// Returns the time between health checks of a bucket, which grows from `usual` while working events show it to be idle.
    pub fn probe_interval(&self, bucket: &str, usual: Duration) -> Duration {
        let watched = self.watched.borrow().get(bucket).cloned();
        watched.map_or(usual, |watched| schedule::probe_interval(usual, watched.idle_time(self)))
    }

    /// Returns the keys whose changes the catalog may lack, because they could not be read.
    pub fn failed_keys(&self, bucket: &str) -> FailedKeys {
        self.open_catalog(bucket).and_then(|catalog| catalog.note(&FAILED_KEYS)).unwrap_or_default()
    }

    /// Returns the keys that may have hidden others from the last scan.
    pub fn suspects(&self, bucket: &str) -> Suspects {
        self.open_catalog(bucket).and_then(|catalog| catalog.note(&COMPLETE)).unwrap_or_default().suspects
    }

    /// Whether the site is active, and in a failover group.
    pub async fn is_active_member(&self) -> Result<bool, Error> {
        leader::ask(self, leader::Call::IsActiveMember).await
    }

    /// Returns when site replication last listed the buckets, in Unix milliseconds.
    pub fn buckets_listed_at(&self) -> Option<u64> {
        self.sharing.borrow().listed_millis
    }

    /// Returns the names of the watched buckets.
    pub fn watched_names(&self) -> BTreeSet<String> {
        self.watched.borrow().keys().cloned().collect()
    }

    /// Returns the known deletes of a bucket, if it is watched for an import.
    pub fn known_deletes(&self, bucket: &str) -> Option<Arc<KnownDeletes>> {
        self.watched.borrow().get(bucket)?.deletes.clone()
    }

    /// Returns until when the store is known to have reported the changes of a bucket, in Unix milliseconds. A lack of events
    /// proves nothing, so only a scan or a message on the bucket's stream of events advances this time.
    pub fn reported_until(&self, bucket: &str) -> Option<u64> {
        let now = self.clock.now_millis();
        let heard = self.events.silence(bucket).map(|it| now.saturating_sub((it + EVENT_DELAY).as_millis() as u64));
        let state = self.state(bucket)?;
        Some(state.known_until_millis?).max(heard.min(state.unread_since_millis.or(heard)))
    }

    /// Like [`ExternalStore::scan`], and returns the keys that it could not update.
    pub async fn scan_readable(&self, bucket: &str, depth: Depth) -> Result<FailedKeys, Error> {
        let bucket = self.access(bucket).await?;
        // Concurrent scans are safe, so this one does not wait for another. The lock only postpones the periodic scan.
        let _lock = bucket.catalog.lock(scan::SCANNER, Duration::ZERO).await.ok();
        FutureExt::boxed(scan::run(&bucket, self.new_scan(bucket.name(), depth == Depth::Attributes))).await?;
        bucket.retry_failed_keys().boxed().await
    }

    /// Like [`ExternalStore::refresh`], and returns the keys that it could not update.
    pub async fn refresh_readable(&self, bucket: &str, keys: &[String]) -> Result<FailedKeys, Error> {
        let bucket = self.access(bucket).await?;
        let mut failed = FailedKeys::new();
        for chunk in keys.chunks(watch::LOOKUPS_MAX) {
            let lookups: Vec<_> = chunk.iter().map(|key| self.refresh_key(&bucket, key).boxed()).collect();
            for (key, result) in chunk.iter().zip(futures::future::join_all(lookups).await) {
                match result {
                    Err(error) if problem::affects_one_key(&error) => {
                        failed.insert(key.clone(), Problem::of(&error));
                    }
                    result => result?,
                }
            }
        }
        Ok(failed)
    }

    /// Updates a key now. If the store hides it, that includes the versions with these IDs, which are oldest first.
    pub async fn refresh_among(&self, bucket: &str, key: &str, expected_ids: &[String]) -> Result<(), Error> {
        let bucket = Bucket { expected_ids, ..self.access(bucket).await? };
        self.refresh_key(&bucket, key).boxed().await
    }

    /// Returns the record that [`ExternalStore::open`] would, without reading the data. Returns `None` if a HEAD request
    /// does not find that write, in which case `open` reports the reason.
    pub async fn describe(&self, bucket: &str, version: &Version) -> Result<Option<Version>, Error> {
        read::describe(&self.access(bucket).await?, version).await
    }

    /// Returns a client that asks the store about a bucket directly, and not the catalog.
    pub fn remote(&self, bucket: &str) -> Remote {
        self.remote_bucket(bucket)
    }
}
