//! Garbage collection: frees the space of deleted, overwritten and aborted data.
//!
//! Each drive records the blobs that a version has stopped referencing. After a grace period, [`Collector`] frees them
//! unless another version references them or a read is in progress, and then triggers log compaction. It also cleans up
//! after finished multipart uploads and chunked transfers. It frees no space on a drive that another process maintains.
pub(super) mod shards;
pub(super) mod uploads;

use super::lifecycle::clean_passes;
use crate::Error;
use crate::metadata::bucket::Buckets;
use crate::metadata::feed::Feed;
use crate::metadata::feed::unsent::MEMORY_BYTES_MAX;
use crate::metadata::leftovers::Leftover;
use crate::metadata::system::SystemObjects;
use crate::pool::{SetId, Sets};
use crate::request::operation::Operations;
use crate::request::read::Reader;
use crate::request::read::list::pass_deleted_keys;
use crate::request::replica::pieces::{clean_pieces, clean_segments};
use crate::set::ErasureSet;
use futures::FutureExt;
use parking_lot::Mutex;
use shards::ShardCollector;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// How often the leftovers of interrupted writes, finished uploads and finished transfers are deleted.
const CLEAN_EVERY: Duration = Duration::from_mins(1);
/// How often before-images are freed, which limits how far they can exceed their budget.
const FREE_SENT_EVERY: Duration = Duration::from_secs(5);
/// How often the ranges of newly deleted keys are looked for, unless the last search took long.
const PASS_DELETED_EVERY: Duration = Duration::from_secs(1);
/// How often all multipart uploads are searched for the leftovers of a process that was killed.
const SEARCH_EVERY: Duration = Duration::from_hours(24);
/// How long data stays after its last reference is dropped, because a reader that found the version earlier may still
/// begin to read.
pub(crate) const GRACE: Duration = Duration::from_mins(1);
/// The warning for any step of [`Collector::clean`] that fails.
const CLEANUP_FAILED: &str = "Cleanup of interrupted uploads and transfers failed and will be retried.";

/// The garbage collector, which frees space on the drives of one store.
pub struct Collector {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) operations: Arc<Operations>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) grace: Duration,
    pub(crate) by_set: Mutex<BTreeMap<SetId, Arc<ShardCollector>>>,
    /// When the system objects were last searched for leftovers.
    pub(crate) searched: Mutex<Option<Instant>>,
}

impl Collector {
    /// Collects garbage until `stop` is cancelled. The future may be dropped at any time.
    pub async fn run(&self, stop: &CancellationToken) {
        let drives = self.sets.for_each(|set| self.collector_for_set(set).run());
        let rest = async {
            let worker = Worker::start("cleanup");
            loop {
                sleep(CLEAN_EVERY).await;
                worker.try_pass(CLEANUP_FAILED, self.clean()).await;
            }
        };
        let images = async {
            loop {
                sleep(FREE_SENT_EVERY).await;
                // The cleanup reports a failure that lasts.
                drop(self.feed.free_sent(MEMORY_BYTES_MAX).boxed().await);
            }
        };
        let deleted = async {
            sleep(PASS_DELETED_EVERY).await;
            // After a failure, the next listing of a client does the same.
            let buckets = self.buckets.list().boxed().await.unwrap_or_default();
            let mut from: Vec<_> = buckets.into_iter().map(|bucket| (bucket.id, String::new())).collect();
            loop {
                let begun = Instant::now();
                drop(pass_deleted_keys(&self.sets, from.clone()).boxed().await);
                drop(self.reader.pass_deleted_keys_in_views(&from).boxed().await);
                sleep((begun.elapsed() * 3).clamp(PASS_DELETED_EVERY, storage_drive::REST_MAX)).await;
                from = self.sets.skipped.take_samples();
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            _ = async { tokio::join!(drives, rest, images, deleted) } => {}
        }
    }

    /// Deletes the leftovers of interrupted writes, finished multipart uploads and finished transfers.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub async fn clean(&self) -> Result<(), Error> {
        for set in self.sets.in_use() {
            for drive in &set.drives {
                // A drive that is offline is cleaned when it returns.
                if let Err(err) = self.collector_for_set(set.clone()).free_strays(drive).await {
                    worker::fail(CLEANUP_FAILED, format_args!("drive {}: {err}", set.drive_number(drive.slot())));
                }
            }
        }
        for leftover in self.operations.leftovers.take() {
            // What cannot be deleted now is found by the search.
            if let Err(err) = self.delete(leftover).await {
                worker::fail(CLEANUP_FAILED, err);
            }
        }
        let searched = *self.searched.lock();
        if searched.is_none_or(|at| at.elapsed() > SEARCH_EVERY) {
            let buckets = self.buckets.list().await?.into_iter().map(|bucket| bucket.id).collect();
            self.operations.clean_uploads(&buckets).await?;
            clean_pieces(&self.system, &buckets).await?;
            clean_passes(&self.system, &buckets).await?;
            self.feed.clean_consumers().await?;
            *self.searched.lock() = Some(Instant::now());
        }
        self.feed.free_sent(MEMORY_BYTES_MAX).boxed().await
    }

    async fn delete(&self, leftover: Leftover) -> Result<(), Error> {
        match leftover {
            Leftover::Pieces(prefixes) => clean_segments(&self.system, &prefixes).await,
            Leftover::Upload(key) => match self.system.document(&key).await? {
                Some(document) => self.operations.clean_upload(&document, true).await,
                None => Ok(()),
            },
        }
    }

    /// Runs one round of garbage collection on all drives.
    ///
    /// # Errors
    /// [`Error::Unavailable`]: a drive does not answer, or it is not known which buckets have object lock.
    pub async fn collect(&self) -> Result<(), Error> {
        for set in self.sets.in_use() {
            for drive in &set.drives {
                self.collector_for_set(set.clone()).collect_from(drive).await?;
            }
        }
        Ok(())
    }

    fn collector_for_set(&self, set: Arc<ErasureSet>) -> Arc<ShardCollector> {
        let mut sets = self.by_set.lock();
        sets.entry(set.id)
            .or_insert_with(|| Arc::new(ShardCollector::new(self.buckets.clone(), set, self.grace)))
            .clone()
    }
}
