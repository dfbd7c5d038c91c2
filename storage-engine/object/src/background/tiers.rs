//! [`TierKeeper`]: the background task that checks the health of the tiers, runs restores, and sweeps all tiered
//! versions once a day.

use crate::metadata::bucket::Buckets;
use crate::metadata::system::SystemObjects;
use crate::metadata::system::document::SystemDocument;
use crate::metadata::tier::{ColdCopy, ColdId, Restore, Tiers};
use crate::pool::Sets;
use crate::set::blob::BlobSet;
use crate::{Bucket, Error};
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::lifecycle::midnight_after;
use storage_core::worker::{self, Worker};
use storage_drive::entropy;
use storage_model::record::{BucketId, COLD_COPIES};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Pause before something that failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// How long the chunks of a deleted version stay at least, for those who still read them.
const GRACE_MILLIS: u64 = 12 * 3_600_000;
const RESTORES_AT_ONCE: usize = 4;

/// The background task that maintains the storage tiers of one store.
pub struct TierKeeper {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    buckets: Arc<Buckets>,
    tiers: Arc<Tiers>,
    /// The name of the object with which the keeper probes a tier. Several stores may share a tier.
    canary: String,
}

impl TierKeeper {
    pub(crate) fn over(sets: Arc<Sets>, system: Arc<SystemObjects>, buckets: Arc<Buckets>, tiers: Arc<Tiers>) -> Self {
        TierKeeper { sets, system, buckets, tiers, canary: format!("canary-{}", entropy::id().as_simple()) }
    }

    /// Maintains the tiers until `stop` is cancelled. The future may be dropped at any time.
    pub async fn run(&self, stop: &CancellationToken) {
        let tiers = &self.tiers;
        let checks = async {
            let worker = Worker::start("tier-check");
            worker.pass(self.check(|_| true)).await;
            loop {
                sleep(RETRY_PAUSE).await;
                worker.pass(self.check(|class| tiers.troubles.has(class))).await;
            }
        };
        let restores = async {
            let worker = Worker::start("tier-restore");
            loop {
                tiers.restores.asked.notified().await;
                if !worker.pass(self.restore()).await {
                    sleep(RETRY_PAUSE).await;
                }
            }
        };
        let sweeps = async {
            let worker = Worker::start("tier-sweep");
            let mut swept = None;
            loop {
                let day = Some(midnight_after(self.sets.clock.now_millis(), 0));
                if swept != day {
                    if let Some(doubt) = self.sets.clock.doubt() {
                        worker.wait(doubt);
                    } else if worker
                        .try_pass("Cannot list the tiered versions; the sweep will be retried.", self.sweep())
                        .await
                        .is_some()
                    {
                        swept = day;
                    }
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        stop.run_until_cancelled(async { tokio::join!(checks, restores, sweeps) }).await;
    }

    /// Probes the selected tiers by writing, reading and deleting a small object. Failures appear in the store's health
    /// report.
    pub async fn check(&self, is_chosen: impl Fn(&str) -> bool) {
        let tiers = &self.tiers;
        let chosen: Vec<&str> = tiers.classes().filter(|class| is_chosen(class)).collect();
        for class in chosen {
            let written = tiers.put_checked(class, &self.canary, Bytes::from_static(b"isthmus")).await;
            if written.is_ok() && tiers.delete(class, &self.canary).await.is_ok() {
                tiers.troubles.note(class, None);
            }
        }
        tiers.troubles.sentences().into_iter().for_each(worker::fail_quietly);
    }

    /// Runs the pending restores. Returns `false` if any failed; those stay queued.
    pub async fn restore(&self) -> bool {
        let queue = &self.tiers.restores;
        let fetch = async |id| (id, self.tiers.fetch(id).await);
        let mut fetches = stream::iter(queue.take()).map(fetch).buffer_unordered(RESTORES_AT_ONCE).boxed();
        let mut is_done = true;
        while let Some((id, fetched)) = fetches.next().await {
            if let Err(err) = fetched {
                worker::fail(
                    "Restore of a version from its tier failed and will be retried.",
                    format_args!("{id}: {err}"),
                );
                queue.add(id);
                is_done = false;
            }
        }
        is_done
    }

    /// Checks every tiered version: deletes the data of deleted versions, removes expired restores, and finishes work
    /// that a restart or an offline drive interrupted.
    ///
    /// # Errors
    /// [`Error::Unavailable`]: they cannot be listed.
    pub async fn sweep(&self) -> Result<(), Error> {
        let mut after = None;
        let mut checked = 0;
        loop {
            let begun = Instant::now();
            let (documents, through) = self.system.documents_after(COLD_COPIES, after.as_deref()).await?;
            let buckets = if documents.is_empty() { Vec::new() } else { self.buckets.list_stored().await? };
            let buckets = buckets.into_iter().map(|bucket| (bucket.id, bucket)).collect();
            for document in &documents {
                if let Err(err) = self.maintain_cold_copy(document, &buckets).await {
                    worker::fail(
                        "Cannot check a tiered version; the next sweep will retry.",
                        format_args!("{}: {err}", document.key),
                    );
                }
            }
            checked += documents.len();
            worker::progress(format_args!("{checked} tiered versions checked"));
            let Some(through) = through else { return Ok(()) };
            after = Some(through);
            // Clients come first: this takes a quarter of the time.
            sleep(storage_drive::REST_MAX.min(begun.elapsed() * 3)).await;
        }
    }

    async fn maintain_cold_copy(
        &self,
        document: &SystemDocument,
        buckets: &BTreeMap<BucketId, Bucket>,
    ) -> Result<(), Error> {
        let now = self.sets.clock.now_millis();
        let mut copy = ColdCopy::from_document(document)?;
        if copy.restore_until.is_some_and(|until| until <= now) {
            copy = self.tiers.swap_copy(ColdCopy { restore_until: None, restored: BlobSet::default(), ..copy }).await?;
        }
        let bucket = buckets.get(&copy.bucket);
        let needed =
            self.tiers.holder(&copy, bucket.map(|it| &*it.name), bucket.is_some_and(Bucket::keeps_purged)).await?;
        let is_same = needed.as_ref().and_then(ColdId::of) == Some(copy.id);
        match (needed, copy.deleted_at) {
            (None, None) => drop(self.tiers.swap_copy(ColdCopy { deleted_at: Some(now), ..copy }).await?),
            (None, Some(at)) if now >= at + GRACE_MILLIS => {
                self.tiers.delete_chunks(&copy).await?;
                self.system.delete_document(document).await?;
            }
            // A lock has cancelled the delete.
            (Some(_), Some(_)) => drop(self.tiers.swap_copy(ColdCopy { deleted_at: None, ..copy }).await?),
            (Some(record), None) if copy.is_whole && is_same => {
                self.tiers.get(&copy.class)?;
                self.sets.release_shards(&record).await;
                if copy.restore() == Some(Restore::Ongoing) {
                    self.tiers.restores.add(copy.id);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
