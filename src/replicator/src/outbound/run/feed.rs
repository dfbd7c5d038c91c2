//! Reads the local change feed in batches for a running link, and starts the reads of its backfill (`existing.rs`).
use super::RunningLink;
pub use super::batch::BATCH;
use super::existing::{self, Surveyed};
use crate::outbound::activity::Mode;
use crate::outbound::compare::reconcile;
use crate::outbound::send::push::{Route, consumer_name};
use futures::future::BoxFuture;
use isthmus_backend::recovery_window::{OrderedBatch, RecoverableData};
use isthmus_backend::{self as store, Cursor};
use isthmus_link::{BackfillScan, Settings};
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::version::Hlc;

/// The result of one read of the change feed. An unordered read has no cuts.
pub(super) type FeedRead = Result<OrderedBatch, FeedError>;

/// Why the feed returned no batch.
#[derive(Debug)]
pub(super) enum FeedError {
    /// The source bucket was deleted or recreated.
    BucketGone,
    /// The link's cursor has expired, so the change feed cannot be read from it. `head` is the current end of the feed.
    PlaceLost { head: Cursor },
    /// A store error. The read can be retried.
    Error(store::Error),
}

/// Why a backfill read failed.
#[derive(Debug)]
pub(super) enum BackfillError {
    Feed(FeedError),
    /// The comparison with the peer failed. The same page will be compared again.
    Compare(reconcile::Error),
}

impl FeedError {
    async fn of(route: &Route, e: store::Error) -> FeedError {
        match e {
            store::Error::NoSuchBucket(_) => FeedError::BucketGone,
            store::Error::Expired => match route.head().await {
                Ok(head) => FeedError::PlaceLost { head },
                Err(store::Error::NoSuchBucket(_)) => FeedError::BucketGone,
                // The next read asks again.
                Err(_) => FeedError::Error(e),
            },
            e => FeedError::Error(e),
        }
    }
}

/// Reads the next changes, in commit order if the rule asks for that and the store offers it.
async fn read(route: &Route, settings: &Settings, cursor: Option<&Cursor>) -> Result<OrderedBatch, store::Error> {
    let read = if settings.commit_order && route.limits.order.keeps_unsent.load(Ordering::Relaxed) {
        RecoverableData(&*route.store).ordered_changes(&route.bucket, &consumer_name(&route.id), cursor, BATCH).await?
    } else {
        let batch = route.source.changes(&route.bucket, cursor, BATCH).await?;
        OrderedBatch { batch, cuts: Vec::new(), ordered_from: Hlc::ZERO }
    };
    let batch = route.of_own_bucket(read.batch)?;
    Ok(OrderedBatch { batch: Box::pin(route.with_erasures(settings, batch)).await?, ..read })
}

impl RunningLink<'_> {
    /// Starts the next change feed and backfill reads, if the link needs them and they are not already in progress.
    pub(super) fn start_reads(&mut self) {
        let is_at_end = self.idle.kept.as_ref().is_some_and(|kept| kept.is_at_end);
        let knows_feed = !self.settings.commit_order || self.order.is_known();
        if self.place.is_intake_open && knows_feed && !is_at_end && self.under_way.reading.is_none() {
            let activity = &self.idle.watch.activity;
            // A link that polls never closes its read, so it must not keep others from opening theirs.
            let reads = (activity.mode() != Mode::Polling).then(|| activity.reads.clone());
            let after = std::mem::take(&mut self.place.pause);
            let (route, cursor, settings) = (self.route.clone(), self.place.cursor.clone(), self.settings.clone());
            self.under_way.reading = Some(Box::pin(async move {
                tokio::time::sleep(after).await;
                let reading = read(&route, &settings, cursor.as_ref());
                let result = match reads {
                    Some(reads) => {
                        let _permit = reads.acquire().await;
                        reading.await
                    }
                    None => route.checking_bucket(reading).await,
                };
                match result {
                    Ok(batch) => Ok(batch),
                    Err(e) => Err(FeedError::of(&route, e).await),
                }
            }));
        }
        if let (Some(backfill), None) = (&self.place.backfill, &self.under_way.backfill_read) {
            self.under_way.backfill_read = Some(self.read_backfill(backfill.clone(), Duration::ZERO));
        }
    }

    /// Starts the next read of the link's backfill, which sends versions that existed before the rule covered them. The read
    /// begins after a delay.
    pub(super) fn read_backfill(
        &self,
        backfill: BackfillScan,
        after: Duration,
    ) -> BoxFuture<'static, Result<Surveyed, BackfillError>> {
        let (route, settings, destination) = (self.route.clone(), self.settings.clone(), self.far_end.clone());
        let since = self.link.shown(self.clock.now_millis()).copies_since;
        Box::pin(async move {
            tokio::time::sleep(after).await;
            match existing::read(route.clone(), settings, destination, since, backfill).await {
                Ok(surveyed) => Ok(surveyed),
                Err(existing::Error::Store(e)) => Err(BackfillError::Feed(FeedError::of(&route, e).await)),
                Err(existing::Error::Compare(e)) => Err(BackfillError::Compare(e)),
            }
        })
    }
}
