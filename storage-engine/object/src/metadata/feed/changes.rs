//! Serves the change feed: reads the drives' logs after a cursor, waits if there is nothing new, and returns committed
//! changes.
//!
//! `feed/merge.rs` decides what can be delivered, and `resolve` commits or aborts interrupted writes. The cursor never
//! passes a change that has not been delivered, so the feed stalls while a change cannot be resolved.
use super::Feed;
use super::end::Resumed;
use super::follow::Follower;
use super::unsent::notes::Places;
use crate::Error;
use futures::future::{FutureExt, select_all, try_join_all};
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_core::feed::sets::StoreCursor;
use storage_core::feed::{Cursor, FeedBatch, FeedEvent};
use storage_model::record::BucketId;
use tokio::time::Instant;

/// Most changes in a batch; with records of a few KiB that is some MiB.
const BATCH_MAX: usize = 1_000;

/// Pause between the notification of a drive and reading all drives: a commit reaches them within about this time, so
/// that one round reads it from all. It adds to the lag of a quiet feed; a busy one gets more changes per round.
const GATHER: Duration = Duration::from_millis(5);

/// How long a quiet feed waits before it checks whether enough drives still answer.
const RECHECK: Duration = Duration::from_secs(5);

/// How long an idle feed waits before it reports that its cursor has advanced without a change to deliver. Slower
/// drives usually cause this, and one response then covers many such advances.
const REPORT_DELAY: Duration = Duration::from_millis(50);

impl Feed {
    /// Returns up to `limit` changes of a bucket after `cursor`, or from the start for `None`. Waits until there is a
    /// change.
    ///
    /// Every acknowledged change is delivered at least once. The batch is empty if all entries after the cursor were
    /// duplicates or aborted. Even then, use the batch's new cursor: with the old one, the reader would appear to have
    /// a backlog.
    ///
    /// # Errors
    /// - [`Error::Expired`]: the cursor belongs to another store, or the start of the feed lacks deletes whose
    ///   tombstones were packed. Compare the bucket instead.
    /// - [`Error::Unavailable`]: too few drives answered to guarantee completeness; retry.
    /// - [`Error::NoSuchBucket`]: the bucket does not exist, or was deleted or recreated while the call waited.
    pub async fn changes(&self, name: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error> {
        Ok(self.read_changes(name, cursor, limit, false).await?.0)
    }

    /// Returns up to `limit` changes of a bucket after `cursor`, with the changes of each key in commit order. In all
    /// other respects it behaves like [`Self::changes`].
    ///
    /// # Errors
    /// As [`Self::changes`].
    pub async fn changes_in_order(
        &self,
        name: &str,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<FeedBatch, Error> {
        let (mut batch, _) = self.read_changes(name, cursor, limit, true).await?;
        batch.events.sort_by_cached_key(|event| event.version.max_hlc());
        Ok(batch)
    }

    pub(super) async fn read_changes(
        &self,
        name: &str,
        cursor: Option<&Cursor>,
        limit: usize,
        in_order: bool,
    ) -> Result<(FeedBatch, Reader), Error> {
        let mut buckets = self.buckets.changes();
        let stored = self.buckets.bucket_to_read(name).await?;
        let bucket = stored.id;
        if cursor.is_none() && stored.packed_through.is_some() {
            return Err(Error::Expired);
        }
        let batch = |events, reader: &Reader| FeedBatch {
            events,
            cursor: reader.cursor(),
            bucket: bucket.0.as_simple().to_string(),
        };
        let mut pools = self.sets.changes();
        let mut reader = self.reader(bucket, cursor).await?;
        let limit = limit.clamp(1, BATCH_MAX);
        let mut asks_all = true;
        let mut report_at: Option<Instant> = None;
        loop {
            let was_first = reader.rest.first_rounds;
            let events = if in_order {
                self.next_in_order(&stored, &mut reader, limit, asks_all).boxed().await?
            } else {
                self.next_events(&mut reader, limit, asks_all).await?
            };
            if was_first > 0 && reader.sets.iter().all(Follower::is_at_end) {
                reader.rest.first_rounds = if reader.spans_pools { was_first - 1 } else { 0 };
            }
            if pools.has_changed().unwrap_or(false) {
                // A pool that was not read may have older changes, or versions that have moved there.
                pools.mark_unchanged();
                (reader, asks_all) = (self.reader(bucket, cursor).await?, true);
                continue;
            }
            let ends_round = reader.spans_pools && reader.rest.first_rounds < was_first;
            if !events.is_empty() || (ends_round && reader.rest.first_rounds == 0) {
                return Ok((batch(events, &reader), reader));
            }
            if report_at.is_none() && reader.sets.iter().any(Follower::has_advanced) {
                report_at = Some(Instant::now() + REPORT_DELAY);
            }
            let until_report = report_at.map(|at| at.saturating_duration_since(Instant::now()));
            if until_report.is_some_and(|left| left.is_zero()) {
                return Ok((batch(Vec::new(), &reader), reader));
            }
            let undecided = reader.sets.iter_mut().filter_map(Follower::patience).min();
            asks_all = if (ends_round || reader.has_more) && undecided.is_none() {
                false
            } else {
                let moving = wait_for_change(&mut reader.sets, undecided.or(until_report).unwrap_or(RECHECK));
                tokio::pin!(moving);
                let mut pools = pools.clone();
                let has_moved = loop {
                    tokio::select! {
                        has_moved = &mut moving => break has_moved,
                        _ = pools.changed() => break true,
                        // Some bucket has changed; that alone is no reason to read the logs.
                        _ = buckets.changed() => if self.buckets.bucket_to_read(name).await?.id != bucket {
                            return Err(Error::NoSuchBucket(name.to_owned()));
                        }
                    }
                };
                !has_moved && until_report.is_none()
            };
            if reader.sets.iter().any(Follower::has_new_drive) {
                reader = self.reader(bucket, Some(&reader.cursor())).await?;
            }
        }
    }

    pub(super) async fn reader(&self, bucket: BucketId, cursor: Option<&Cursor>) -> Result<Reader, Error> {
        let Resumed { positions, rest } = Resumed::new(&*self.sets.ready().await?, cursor)?;
        let mut sets: Vec<_> = positions.into_iter().map(|(set, at)| Follower::new(set, bucket, at)).collect();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) % sets.len();
        sets.rotate_left(turn);
        let spans_pools = !rest.retired.is_empty() || sets.iter().any(|it| it.set.id.pool != sets[0].set.id.pool);
        Ok(Reader { sets, rest, spans_pools, has_more: false, cuts: Vec::new(), has_read_copies: false })
    }

    /// Reads a page of every log, and advances the reader past the events that it returns.
    async fn next_events(&self, reader: &mut Reader, limit: usize, asks_all: bool) -> Result<Vec<FeedEvent>, Error> {
        let Reader { sets, rest, has_more, .. } = reader;
        try_join_all(sets.iter_mut().map(|set| set.read(limit, asks_all)).collect::<Vec<_>>()).await?;
        let (mut room, mut busy) = (limit, sets.iter().filter(|set| set.entries() > 0).count());
        for set in sets.iter_mut() {
            room = room.saturating_sub(set.select(room.div_ceil(busy.max(1)), false).await?);
            busy -= usize::from(set.entries() > 0);
        }
        let mut events: Vec<_> = sets.iter_mut().flat_map(|set| set.advance(rest.first_rounds > 0)).collect();
        if sets.len() > 1 {
            events.sort_by_cached_key(|event| event.version.max_hlc());
        }
        *has_more = sets.iter().any(|set| set.entries() >= limit);
        Ok(events)
    }

    /// Returns a cursor at the current end of a bucket's change feed. Changes acknowledged before the call lie before
    /// it, and changes that start later lie after it. In-flight changes may be on either side.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`]: call again.
    pub async fn head(&self, bucket: &str) -> Result<Cursor, Error> {
        self.buckets.bucket_to_read(bucket).await?;
        Ok(self.end())
    }
}

/// A change feed reader's position in all erasure sets.
pub(super) struct Reader {
    pub(super) sets: Vec<Follower>,
    /// The cursor's other fields.
    pub(super) rest: StoreCursor,
    /// Whether the changes of one key can be in several sets.
    spans_pools: bool,
    /// Whether the last read may have left entries, which will not cause another notification.
    pub(super) has_more: bool,
    /// Where the events of the last ordered read may be divided.
    pub(super) cuts: Vec<usize>,
    /// Whether an ordered read had to use the log of a rebuilt drive.
    pub(super) has_read_copies: bool,
}

impl Reader {
    pub(super) fn places(&self) -> Places {
        self.sets.iter().flat_map(|set| set.position.places()).collect()
    }

    fn cursor(&self) -> Cursor {
        let sets = self.sets.iter().map(|follower| (follower.set.id, follower.position.to_cursor())).collect();
        StoreCursor { sets, ..self.rest.clone() }.to_cursor()
    }
}

/// Waits until a drive has a new change of the bucket. Returns `false` if the timeout `patience` passed first.
async fn wait_for_change(sets: &mut [Follower], patience: Duration) -> bool {
    // A closed drive notifies no more.
    let open = sets.iter_mut().flat_map(|set| &mut set.notices).filter(|m| m.has_changed().is_ok());
    let waits: Vec<_> = open.map(|head| Box::pin(head.changed())).collect();
    if waits.is_empty() {
        tokio::time::sleep(patience).await;
        return false;
    }
    match tokio::time::timeout(patience, select_all(waits)).await {
        Ok(_) => {
            tokio::time::sleep(GATHER).await;
            true
        }
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Set, body};
    use crate::{NewObject, Versioning};
    use std::assert_matches;
    use storage_drive::interface::DriveMirror;

    #[tokio::test]
    async fn a_reader_is_woken_by_its_own_bucket_alone() {
        let set = Set::new();
        let objects = set.start();
        objects.buckets.create_bucket("busy", Versioning::Enabled).await.expect("W");
        objects.buckets.create_bucket("quiet", Versioning::Enabled).await.expect("W");
        let quiet = objects.buckets.bucket_to_read("quiet").await.expect("made").id;
        let notices: Vec<_> = set.drives.iter().map(|d| d.head_of(quiet)).collect();
        let notified = || notices.iter().filter(|m| m.has_changed().expect("open")).count();
        let heads = objects.sets.first().logs().heads();
        objects.operations.put("busy", "k", NewObject::default(), body("bytes")).await.expect("W");
        let moved = objects.sets.first().logs().heads().iter().zip(&heads).filter(|(now, before)| now > before).count();
        assert!(
            moved >= objects.sets.first().quorum.write() && notified() == 0,
            "{moved} drives have moved, {} of them here",
            notified()
        );
        objects.operations.put("quiet", "k", NewObject::default(), body("bytes")).await.expect("W");
        assert!(notified() >= objects.sets.first().quorum.write(), "{} drives notify", notified());
    }

    #[tokio::test]
    async fn a_waiting_reader_learns_immediately_that_its_bucket_was_deleted() {
        let set = Set::new();
        let objects = set.start();
        let former = objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W").id;
        objects.buckets.create_bucket("other", Versioning::Enabled).await.expect("W");
        let waits = objects.feed.changes("bucket", None, 10);
        let recreated = async {
            tokio::task::yield_now().await;
            objects.bucket_admin.delete_bucket("other").await.expect("it is empty");
            objects.bucket_admin.delete_bucket("bucket").await.expect("it is empty");
            objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W").id
        };
        let both = async { futures::join!(waits, recreated) };
        let (result, now) = tokio::time::timeout(RECHECK / 2, both).await.expect("before the next look");
        assert_matches!(&result, Err(Error::NoSuchBucket(name)) if name == "bucket");
        assert_ne!(now, former);
        objects.operations.put("bucket", "k", NewObject::default(), body("bytes")).await.expect("W");
        let read = objects.feed.changes("bucket", None, 10).await.expect("a change");
        assert_eq!((read.events.len(), read.bucket), (1, now.0.as_simple().to_string()));
    }

    #[tokio::test]
    async fn a_reader_gets_a_new_cursor_after_changes_that_were_shown_before() {
        let set = Set::new();
        let objects = set.start();
        objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W");
        objects.operations.put("bucket", "k", NewObject::default(), body("bytes")).await.expect("W");
        // A write counts without its last drive, and the reader below needs it on drive 0.
        objects.sets.settle().await;
        let head = objects.feed.head("bucket").await.expect("it answers");
        let shown = objects.feed.changes("bucket", None, 10).await.expect("a change");
        assert_eq!(shown.events.len(), 1);
        let read = async {
            loop {
                // The position of a reader that got the change from this drive, which may be the last one to log it.
                let mut position = objects.sets.first().logs().position(None).expect("of this store");
                position.set(0, *set.drives[0].head().borrow());
                let read = objects.feed.changes("bucket", Some(&position.to_cursor()), 10).await.expect("it answers");
                if read.events.is_empty() {
                    return read;
                }
                // The write to the last drive is a task of this thread.
                tokio::task::yield_now().await;
            }
        };
        let read =
            tokio::time::timeout(Duration::from_mins(1), read).await.expect("it is not shown again, nor waited for");
        assert!(read.cursor.has_passed(&head));
    }
}
