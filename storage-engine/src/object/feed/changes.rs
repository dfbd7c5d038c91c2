//! Serves the change feed: reads the drives' logs after a cursor, waits if there is nothing new, and returns committed
//! changes.
//!
//! `feed/merge.rs` decides what can be delivered, and `resolve` commits or aborts interrupted writes. The cursor never
//! passes a change that has not been delivered, so the feed stalls while a change cannot be resolved.
use super::Feed;
use crate::drive::Lsn;
use crate::feed::cursor::Position;
use crate::feed::key_order::{self, Reach};
use crate::feed::merge::{Decisions, DriveTail, MergedFeed, UndecidedChange, merge};
use crate::feed::{Cursor, FeedBatch};
use crate::object::{Bucket, Error, Objects};
use crate::record::BucketId;
use crate::version::{Hlc, Version};
use futures::future::select_all;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Most changes in a batch; with records of a few KiB that is some MiB.
const BATCH_MAX: usize = 1_000;

/// How long a change may be without a write quorum before it is resolved. A commit takes milliseconds and its flag
/// follows within 100 ms; resolving it earlier would abort writes under way.
const GRACE: Duration = Duration::from_millis(150);

/// Pause between the notification of a drive and reading all drives: a commit reaches them within about this time, so
/// that one round reads it from all. It adds to the lag of a quiet feed; a busy one gets more changes per round.
const GATHER: Duration = Duration::from_millis(5);

/// How long a quiet feed waits before it checks whether enough drives still answer.
const RECHECK: Duration = Duration::from_secs(5);

/// How long an idle feed waits before it reports that its cursor has advanced without a change to deliver. Slower
/// drives usually cause this, and one response then covers many such advances.
const REPORT_DELAY: Duration = Duration::from_millis(50);

impl Objects {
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
        self.read_changes(name, cursor, limit, false).await
    }

    /// Returns up to `limit` changes of a bucket after `cursor`, with the changes of each key in commit order. In all
    /// other respects it behaves like [`Objects::changes`].
    ///
    /// # Errors
    /// As [`Objects::changes`].
    pub(crate) async fn changes_in_order(
        &self,
        name: &str,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<FeedBatch, Error> {
        self.read_changes(name, cursor, limit, true).await
    }

    async fn read_changes(
        &self,
        name: &str,
        cursor: Option<&Cursor>,
        limit: usize,
        in_order: bool,
    ) -> Result<FeedBatch, Error> {
        let mut buckets = self.0.buckets.changes();
        let Bucket { id: bucket, packed_through, .. } = self.bucket(name).await?;
        if cursor.is_none() && packed_through.is_some() {
            return Err(Error::Expired);
        }
        let batch = |events, position: &Position| FeedBatch {
            events,
            cursor: position.to_cursor(),
            bucket: bucket.0.as_simple().to_string(),
        };
        let store = &self.0;
        let incarnations = || store.set.drives.iter().map(|drive| drive.incarnation());
        let subscribe = || store.set.drives.iter().map(|drive| drive.head_of(bucket)).collect::<Vec<_>>();
        let mut known: Vec<_> = incarnations().collect();
        let mut position = store.set.position(cursor)?;
        let mut notices = subscribe();
        let limit = limit.clamp(1, BATCH_MAX);
        // Pages of the logs have a limit as well. It must not be the younger changes that are shown first.
        let most = if in_order { usize::MAX } else { limit };
        let mut waits_since: Option<Instant> = None;
        let mut asks_all = true;
        let mut report_at: Option<Instant> = None;
        loop {
            // Changes after this line notify again; changes before it are at or below the heads read next.
            notices.iter_mut().for_each(watch::Receiver::mark_unchanged);
            let read_at = if in_order { store.clock.tick(Hlc::ZERO) } else { Hlc::ZERO };
            let heads = store.set.heads();
            let tails = store.set.tails(bucket, &position, &heads, limit, asks_all).await?;
            let mut merged = store.feed.merge(bucket, &tails, &position, most, &Decisions::new());
            let is_overdue = waits_since.is_some_and(|since| since.elapsed() >= GRACE);
            let overdue = overdue(&merged.undecided, is_overdue, store.clock.now_millis());
            if !overdue.is_empty() {
                let decided = store.set.decide(bucket, overdue, merged.settled.is_empty()).await?;
                merged = store.feed.merge(bucket, &tails, &position, most, &decided);
            }
            if in_order {
                let has_no_tail = |slot: &usize| position.reads(*slot) && tails.iter().all(|tail| tail.slot != *slot);
                let silent = (0..heads.len()).filter(|slot| heads[*slot] <= position.place(*slot)).filter(has_no_tail);
                let (read_quorum, origin) = (store.set.quorum.read(), &store.origin);
                let reach = Reach { heads: &heads, read_at, silent: silent.count(), read_quorum, origin };
                key_order::keep(&mut merged, &tails, &reach);
            }
            merged.places.iter().for_each(|(slot, lsn)| position.set(*slot, *lsn));
            if !merged.settled.is_empty() {
                return Ok(batch(merged.settled.into_iter().map(|s| s.event).collect(), &position));
            }
            let is_passed = |t: &DriveTail| t.entries.first().is_some_and(|e| e.lsn <= position.place(t.slot));
            if report_at.is_none() && tails.iter().any(is_passed) {
                report_at = Some(Instant::now() + REPORT_DELAY);
            }
            let until_report = report_at.map(|at| at.saturating_duration_since(Instant::now()));
            if until_report.is_some_and(|left| left.is_zero()) {
                return Ok(batch(Vec::new(), &position));
            }
            let patience = match merged.undecided.is_empty() {
                true => until_report.unwrap_or(RECHECK),
                false => GRACE.saturating_sub(waits_since.get_or_insert_with(Instant::now).elapsed()),
            };
            if merged.undecided.is_empty() {
                waits_since = None;
            }
            // After a full page there may be more entries, which will not cause another notification.
            let has_more = tails.iter().any(|t| t.entries.len() >= limit);
            asks_all = if has_more && merged.undecided.is_empty() {
                false
            } else {
                let moving = wait_for_change(&mut notices, patience);
                tokio::pin!(moving);
                let has_moved = loop {
                    tokio::select! {
                        has_moved = &mut moving => break has_moved,
                        // Some bucket has changed; that alone is no reason to read the logs.
                        _ = buckets.changed() => if self.bucket(name).await?.id != bucket {
                            return Err(Error::NoSuchBucket(name.to_owned()));
                        }
                    }
                };
                !has_moved && until_report.is_none()
            };
            // The log of a drive that has returned counts as backlog until it is read.
            if incarnations().zip(&known).any(|(now, before)| now.is_some() && now != *before) {
                known = incarnations().collect();
                position = store.set.position(Some(&position.to_cursor()))?;
                notices = subscribe();
            }
        }
    }

    /// Returns a cursor at the current end of a bucket's change feed. Changes acknowledged before the call lie before
    /// it, and changes that start later lie after it. In-flight changes may be on either side.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`]: call again.
    pub async fn head(&self, bucket: &str) -> Result<Cursor, Error> {
        self.bucket(bucket).await?;
        Ok(self.0.set.end().to_cursor())
    }
}

impl Feed {
    fn merge(
        &self,
        bucket: BucketId,
        tails: &[DriveTail],
        position: &Position,
        limit: usize,
        decided: &Decisions,
    ) -> MergedFeed {
        let mut sightings = self.sightings();
        let is_past = |version: &Version| sightings.is_past(bucket, version, position);
        let merged = merge(tails, self.set.quorum.write(), limit, &is_past, decided);
        for settled in &merged.settled {
            sightings.note(bucket, &settled.event.version, &settled.seen, position);
        }
        merged
    }
}

/// The undecided attempts whose grace is over.
fn overdue(undecided: &[UndecidedChange], all: bool, now_millis: u64) -> Vec<UndecidedChange> {
    let grace = u64::try_from(GRACE.as_millis()).expect("a constant below a second");
    undecided.iter().filter(|u| all || u.begun.millis() + grace < now_millis).cloned().collect()
}

/// Waits until a drive has something new of the bucket; `false`: `patience` ended first.
async fn wait_for_change(notices: &mut [watch::Receiver<Lsn>], patience: Duration) -> bool {
    // A closed drive notifies no more.
    let open = notices.iter_mut().filter(|m| m.has_changed().is_ok());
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
    use crate::drive::Drive;
    use crate::object::fixture::{Set, body};
    use crate::object::{NewObject, Versioning};

    #[tokio::test]
    async fn a_reader_is_woken_by_its_own_bucket_alone() {
        let set = Set::new();
        let objects = set.start();
        objects.create_bucket("busy", Versioning::Enabled).await.expect("W");
        objects.create_bucket("quiet", Versioning::Enabled).await.expect("W");
        let quiet = objects.bucket("quiet").await.expect("made").id;
        let notices: Vec<_> = set.drives.iter().map(|d| d.head_of(quiet)).collect();
        let notified = || notices.iter().filter(|m| m.has_changed().expect("open")).count();
        let heads = objects.0.set.heads();
        objects.put("busy", "k", NewObject::default(), body("bytes")).await.expect("W");
        let moved = objects.0.set.heads().iter().zip(&heads).filter(|(now, before)| now > before).count();
        assert!(
            moved >= objects.0.set.quorum.write() && notified() == 0,
            "{moved} drives have moved, {} of them here",
            notified()
        );
        objects.put("quiet", "k", NewObject::default(), body("bytes")).await.expect("W");
        assert!(notified() >= objects.0.set.quorum.write(), "{} drives notify", notified());
    }

    #[tokio::test]
    async fn a_waiting_reader_learns_immediately_that_its_bucket_was_deleted() {
        let set = Set::new();
        let objects = set.start();
        let former = objects.create_bucket("bucket", Versioning::Enabled).await.expect("W").id;
        objects.create_bucket("other", Versioning::Enabled).await.expect("W");
        let waits = objects.changes("bucket", None, 10);
        let recreated = async {
            tokio::task::yield_now().await;
            objects.delete_bucket("other").await.expect("it is empty");
            objects.delete_bucket("bucket").await.expect("it is empty");
            objects.create_bucket("bucket", Versioning::Enabled).await.expect("W").id
        };
        let both = async { futures::join!(waits, recreated) };
        let (result, now) = tokio::time::timeout(RECHECK / 2, both).await.expect("before the next look");
        assert!(matches!(&result, Err(Error::NoSuchBucket(name)) if name == "bucket"), "{result:?}");
        assert_ne!(now, former);
        objects.put("bucket", "k", NewObject::default(), body("bytes")).await.expect("W");
        let read = objects.changes("bucket", None, 10).await.expect("a change");
        assert_eq!((read.events.len(), read.bucket), (1, now.0.as_simple().to_string()));
    }

    #[tokio::test]
    async fn a_reader_gets_a_new_cursor_after_changes_that_were_shown_before() {
        let set = Set::new();
        let objects = set.start();
        objects.create_bucket("bucket", Versioning::Enabled).await.expect("W");
        objects.put("bucket", "k", NewObject::default(), body("bytes")).await.expect("W");
        // A write counts without its last drive, and the reader below needs it on drive 0.
        objects.settle().await;
        let head = objects.head("bucket").await.expect("it answers");
        let shown = objects.changes("bucket", None, 10).await.expect("a change");
        assert_eq!(shown.events.len(), 1);
        let read = async {
            loop {
                // The position of a reader that got the change from this drive, which may be the last one to log it.
                let mut position = objects.0.set.position(None).expect("of this store");
                position.set(0, *set.drives[0].head().borrow());
                let read = objects.changes("bucket", Some(&position.to_cursor()), 10).await.expect("it answers");
                if read.events.is_empty() {
                    return read;
                }
                // The write to the last drive is a task of this thread.
                tokio::task::yield_now().await;
            }
        };
        let read =
            tokio::time::timeout(Duration::from_secs(60), read).await.expect("it is not shown again, nor waited for");
        assert!(read.cursor.has_passed(&head));
    }
}
