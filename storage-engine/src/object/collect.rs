//! Garbage collection: frees the space of deleted, overwritten and aborted data.
//!
//! Each drive records the blobs that a version has stopped referencing. After a grace period, [`Collector`] frees them
//! unless another version references them or a read is in progress, and then triggers log compaction. It also cleans up
//! after finished multipart uploads and chunked transfers. It frees no space on a drive that another process maintains.
mod shards;

use super::lifecycle::clean_passes;
use super::operation::multipart::clean::UploadCleaner;
use super::pools::SetId;
use super::replica::pieces::{clean_applied, clean_pieces};
use super::set::ErasureSet;
use super::{Error, Objects};
use crate::record::BucketId;
use crate::version::VersionId;
use crate::worker::{self, Worker};
use shards::ShardCollector;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// How often what was left behind is deleted.
const CLEAN_EVERY: Duration = Duration::from_secs(60);
/// How often all uploads are searched for what a process left behind that was killed.
const SEARCH_EVERY: Duration = Duration::from_secs(24 * 3_600);
/// How long bytes stay after the last version stopped to need them: who found the version before that may still begin to read.
const GRACE: Duration = Duration::from_secs(60);
/// The warning for any step of [`Collector::clean`] that fails.
const CLEANUP_FAILED: &str = "Cleanup of interrupted uploads and transfers failed and will be retried.";

/// The garbage collector, which frees space on the drives of one store.
pub struct Collector {
    objects: Objects,
    grace: Duration,
    sets: Mutex<BTreeMap<SetId, Arc<ShardCollector>>>,
    /// When all documents were searched last.
    searched: Mutex<Option<Instant>>,
}

/// System objects that are no longer needed and are waiting for garbage collection.
#[derive(Debug)]
pub(crate) enum Leftover {
    /// The system objects of a finished multipart upload. The value is the key of the system object that describes the
    /// upload.
    Upload(String),
    /// The transfer chunks of a version that has been committed.
    Pieces(BucketId, VersionId),
}

/// The queue through which requests pass their leftovers to the garbage collector.
#[derive(Default)]
pub(super) struct Leftovers(Mutex<Vec<Leftover>>);

impl Leftovers {
    pub(super) fn push(&self, leftover: Leftover) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(leftover);
    }

    fn take(&self) -> Vec<Leftover> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Collector {
    /// Creates a garbage collector for the drives of `objects`.
    pub fn new(objects: Objects) -> Self {
        Collector::with_grace(objects, GRACE)
    }

    /// Creates a collector with a custom grace period, which gives readers time to start before data is freed.
    pub fn with_grace(objects: Objects, grace: Duration) -> Self {
        Collector { objects, grace, sets: Mutex::default(), searched: Mutex::default() }
    }

    /// Collects garbage until `stop` is cancelled. The future may be dropped at any time.
    pub async fn run(&self, stop: &CancellationToken) {
        let drives = self.objects.0.sets.for_each(|set| self.of_set(set).run());
        let rest = async {
            let worker = Worker::start("cleanup");
            loop {
                sleep(CLEAN_EVERY).await;
                worker.try_pass(CLEANUP_FAILED, self.clean()).await;
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            _ = async { tokio::join!(drives, rest) } => {}
        }
    }

    /// Deletes the leftovers of interrupted writes, finished multipart uploads and finished transfers.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub async fn clean(&self) -> Result<(), Error> {
        for set in self.objects.0.sets.in_use() {
            for drive in &set.drives {
                // One that is away is cleaned when it is back.
                if let Err(err) = self.of_set(set.clone()).free_strays(drive).await {
                    worker::fail(CLEANUP_FAILED, format_args!("drive {}: {err}", set.drive_number(drive.slot())));
                }
            }
        }
        let store = &self.objects.0;
        let leftovers = store.leftovers.take();
        for leftover in leftovers {
            // What cannot be deleted now is found by the search.
            if let Err(err) = self.delete(leftover).await {
                worker::fail(CLEANUP_FAILED, err);
            }
        }
        let searched = *self.searched.lock().unwrap_or_else(PoisonError::into_inner);
        if searched.is_none_or(|at| at.elapsed() > SEARCH_EVERY) {
            let buckets = self.objects.buckets().await?.into_iter().map(|bucket| bucket.id).collect();
            self.uploads().clean_uploads(&buckets).await?;
            clean_pieces(&store.system, &buckets).await?;
            clean_passes(&store.system, &buckets).await?;
            store.feed.clean_consumers(&store.buckets).await?;
            *self.searched.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
        Ok(())
    }

    fn uploads(&self) -> UploadCleaner<'_> {
        let store = &self.objects.0;
        UploadCleaner { system: &store.system, quotas: &store.quotas, leftovers: &store.leftovers }
    }

    async fn delete(&self, leftover: Leftover) -> Result<(), Error> {
        let store = &self.objects.0;
        match leftover {
            Leftover::Pieces(bucket, version) => clean_applied(&store.system, bucket, version).await,
            Leftover::Upload(key) => match store.system.document(&key).await? {
                Some(document) => self.uploads().clean_upload(&document, true).await,
                None => Ok(()),
            },
        }
    }

    /// Runs one round of garbage collection on all drives.
    ///
    /// # Errors
    /// [`Error::Unavailable`]: a drive does not answer, or it is not known which buckets have object lock.
    pub async fn collect(&self) -> Result<(), Error> {
        for set in self.objects.0.sets.in_use() {
            for drive in &set.drives {
                self.of_set(set.clone()).collect_from(drive).await?;
            }
        }
        Ok(())
    }

    fn of_set(&self, set: Arc<ErasureSet>) -> Arc<ShardCollector> {
        let mut sets = self.sets.lock().unwrap_or_else(PoisonError::into_inner);
        sets.entry(set.id)
            .or_insert_with(|| Arc::new(ShardCollector::new(self.objects.clone(), set, self.grace)))
            .clone()
    }
}
