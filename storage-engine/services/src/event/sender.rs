//! Delivers the events of one bucket to one notification target, at least once and in order per key.
//!
//! The sender is a registered consumer of the change feed and commits its cursor once a second. After a crash it resumes from
//! that cursor and repeats the later events. While the target fails, events stay in the store and are retried with exponential
//! backoff.
use super::changes::{DeliveryCursor, VersionChange};
use super::message::{Context, EventMessage, message};
use super::minio::RecordFormat;
use super::outcome::{KeyChanges, Target};
use super::{Notifications, consumer_of};
use async_trait::async_trait;
use futures::future::try_join_all;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_core::feed::{Cursor, FeedEvent};
use storage_core::worker::{self, Worker};
use storage_model::version::Version;
use storage_object::{Bucket, Error, Objects, Versioning};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// The number of changes that are read from the change feed at a time. With records of a few KiB, that is a few MiB.
const BATCH: usize = 500;
/// The maximum number of keys whose events are delivered concurrently.
const KEYS_AT_ONCE: usize = 16;
/// How often the change feed position is saved. Events since the last save are delivered again after a crash.
const KEEP_EVERY: Duration = Duration::from_secs(1);
/// The shortest and longest pause after a failed delivery.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_mins(1));
/// The pause after the store could not be read.
const STORE_PAUSE: Duration = Duration::from_secs(1);
/// How long a repeated read of the change feed must wait without an error before the sender no longer counts as failing.
const READ_WORKS_AFTER: Duration = Duration::from_secs(30);
const READ_FAILED: &str = "Cannot read a bucket's events from the store; retrying.";
const NO_EVENTS: &str = "no new events";

/// A connection to an external notification target. The process that runs the store implements it.
#[async_trait]
pub trait EventReceiver: Send + Sync + 'static {
    /// Delivers one event. After an error, the same event is retried.
    async fn take(&self, event: &EventMessage) -> Result<(), String>;
}

/// A notification target, with its connection and delivery settings.
#[derive(Clone)]
pub(super) struct Receiver {
    pub name: String,
    pub connection: Arc<dyn EventReceiver>,
    /// Whether the target also receives events for changes replicated from other sites.
    pub takes_replicated: bool,
    /// The format for rules that name the target by an `arn:minio:` ARN.
    pub minio_format: RecordFormat,
}

/// The task that delivers one bucket's events to one notification target.
pub(super) struct Sender {
    pub objects: Objects,
    pub bucket: Bucket,
    pub receiver: Receiver,
    pub rules: watch::Receiver<Arc<Notifications>>,
    pub region: Arc<str>,
    /// The user who is shown as the owner of a bucket that has no recorded owner.
    pub first_user: Arc<str>,
}

/// A sender's position in the change feed, and the events that it has delivered.
struct Place {
    cursor: Option<Cursor>,
    told: DeliveryCursor,
    /// When the position was last saved.
    kept_at: Instant,
    is_kept: bool,
}

impl Sender {
    /// Delivers events until `stop` is cancelled or the bucket is deleted. The future may be dropped at any time; the most
    /// recent events are then delivered again.
    pub async fn run(self, stop: CancellationToken) {
        let worker = Worker::start_temporary(format!("events/{}/{}", self.bucket.name, self.receiver.name));
        self.follow(&worker, &stop).await;
        self.objects.problems.note_events(&self.receiver.name, &self.bucket.name, None);
    }

    async fn follow(&self, worker: &Worker, stop: &CancellationToken) {
        let Some(mut place) = stop.run_until_cancelled(self.load_position(worker)).await.flatten() else { return };
        worker.wait(NO_EVENTS);
        let mut has_read_failed = false;
        loop {
            let read = {
                let cursor = place.cursor.clone();
                let read = self.objects.feed.changes_in_order(&self.bucket.name, cursor.as_ref(), BATCH);
                let mut read = std::pin::pin!(read);
                loop {
                    tokio::select! {
                        () = stop.cancelled() => return self.save_position(worker, &mut place).await,
                        read = &mut read => break read,
                        () = sleep_until(place.kept_at + KEEP_EVERY), if !place.is_kept => {
                            self.save_position(worker, &mut place).await;
                        }
                        // A successful read blocks until there is a change, so waiting this long without an
                        // error shows that reads work.
                        () = sleep(READ_WORKS_AFTER), if has_read_failed && place.is_kept => {
                            has_read_failed = false;
                            worker.wait(NO_EVENTS);
                        }
                    }
                }
            };
            let read = match read {
                Ok(batch) if batch.bucket != self.bucket.id.0.as_simple().to_string() => return,
                Ok(batch) => self.undelivered(&batch.events, &place.told).await.map(|events| (events, batch.cursor)),
                Err(error) => Err(error),
            };
            has_read_failed = read.is_err();
            match read {
                Ok((events, cursor)) => {
                    if !self.deliver_all(worker, events, &mut place, stop).await {
                        return self.save_position(worker, &mut place).await;
                    }
                    (place.cursor, place.is_kept) = (Some(cursor), false);
                    if place.kept_at.elapsed() >= KEEP_EVERY {
                        self.save_position(worker, &mut place).await;
                    }
                }
                Err(Error::NoSuchBucket(_)) => return,
                Err(Error::Expired) => {
                    let (bucket, receiver) = (&self.bucket.name, &self.receiver.name);
                    tracing::warn!(
                        bucket,
                        receiver,
                        "The change feed position is no longer valid because the drives were replaced. Event delivery resumes at the newest change."
                    );
                    worker.sync_pass(|| worker::fail_quietly(Error::Expired));
                    place.cursor = self.objects.feed.head(bucket).await.ok().or(place.cursor);
                }
                Err(error) => {
                    worker.sync_pass(|| worker::fail(READ_FAILED, error));
                    stop.run_until_cancelled(sleep(STORE_PAUSE)).await;
                }
            }
        }
    }

    /// Reads the target's saved position. Returns `None` if the bucket is gone or the target is not registered.
    async fn load_position(&self, worker: &Worker) -> Option<Place> {
        loop {
            match self.objects.feed.consumer(&self.bucket.name, &consumer_of(&self.receiver.name)).await {
                Ok(held) => {
                    let held = held?;
                    let mut told = DeliveryCursor::from_note(held.note.as_deref().unwrap_or_default());
                    told.resume(self.objects.clock.present());
                    return Some(Place { cursor: held.cursor, told, kept_at: Instant::now(), is_kept: true });
                }
                Err(Error::NoSuchBucket(_)) => return None,
                Err(error) => {
                    worker.sync_pass(|| worker::fail(READ_FAILED, error));
                    sleep(STORE_PAUSE).await;
                }
            }
        }
    }

    /// Saves the position. If that fails, a crash repeats more events until a later attempt succeeds.
    async fn save_position(&self, worker: &Worker, place: &mut Place) {
        place.kept_at = Instant::now();
        let (Some(cursor), false) = (&place.cursor, place.is_kept) else { return };
        let (bucket, consumer) = (&self.bucket.name, consumer_of(&self.receiver.name));
        let note = place.told.to_note();
        let save = self.objects.feed.commit_with_note(bucket, &consumer, cursor, &note);
        place.is_kept = worker.try_pass("Cannot save the position of event delivery; retrying.", save).await.is_some();
    }

    /// Returns the events that the target must get for these changes, by key.
    async fn undelivered(&self, events: &[FeedEvent], told: &DeliveryCursor) -> Result<Vec<KeyChanges>, Error> {
        let here = self.objects.origin();
        let target = Target { here, takes_replicated: self.receiver.takes_replicated, told };
        let migration = self
            .objects
            .buckets
            .bucket_to_read(&self.bucket.name)
            .await
            .unwrap_or_else(|_| self.bucket.clone())
            .migration;
        // The old store has sent the events of the changes that a migration imports.
        let is_imported = |news: &VersionChange| migration.as_ref().is_some_and(|state| state.covers(news.at));
        let mut by_key: BTreeMap<&str, KeyChanges> = BTreeMap::new();
        for event in events {
            let version = Arc::new(event.version.clone());
            let news = told.news(&version, here).into_iter();
            let news = news.filter(|news| !is_imported(news) && target.may_want(&version, news));
            by_key.entry(&event.version.key).or_default().extend(news.map(|news| (version.clone(), news)));
        }
        // A version appears in the feed at its last change but yields its earlier events too, so sort them by time.
        by_key.values_mut().for_each(|news| news.make_contiguous().sort_by_key(|(_, news)| news.at));

        let mut unread: Vec<KeyChanges> = by_key.into_values().filter(|news| !news.is_empty()).collect();
        let mut waiting = Vec::new();
        while !unread.is_empty() {
            let mut reads = Vec::new();
            for changes in unread.drain(..unread.len().min(KEYS_AT_ONCE)) {
                reads.push(target.events(&self.objects, &self.bucket.name, changes));
            }
            waiting.extend(try_join_all(reads).await?);
        }
        waiting.retain(|news: &KeyChanges| !news.is_empty());
        Ok(waiting)
    }

    /// Delivers these events until the target has accepted all of them. Returns `false` if it was stopped first.
    async fn deliver_all(
        &self,
        worker: &Worker,
        mut waiting: Vec<KeyChanges>,
        place: &mut Place,
        stop: &CancellationToken,
    ) -> bool {
        let here = self.objects.origin();
        let mut pause = PAUSE.0;
        let told = Mutex::new(&mut place.told);
        while !waiting.is_empty() {
            let count = |waiting: &[KeyChanges]| waiting.iter().map(VecDeque::len).sum::<usize>();
            let before = count(&waiting);
            let refused: Mutex<Option<String>> = Mutex::default();
            let is_refused = AtomicBool::new(false);
            let one = async |mut news: KeyChanges| {
                while let Some((version, first)) = news.front().filter(|_| !is_refused.load(Ordering::Relaxed)) {
                    match self.deliver_one(version, first).await {
                        Ok(()) => {
                            told.lock().note(version.id, first, here);
                            news.pop_front();
                        }
                        Err(why) => {
                            worker::fail_quietly(&why);
                            is_refused.store(true, Ordering::Relaxed);
                            refused.lock().get_or_insert(why.to_string());
                        }
                    }
                }
                news
            };
            let asked = stream::iter(std::mem::take(&mut waiting)).map(one).buffer_unordered(KEYS_AT_ONCE);
            let asked = asked.filter(|news| std::future::ready(!news.is_empty())).collect::<Vec<_>>();
            // A target that hangs must not delay shutdown.
            let Some(left) = stop.run_until_cancelled(worker.pass(asked)).await else { return false };
            waiting = left;
            let refused = refused.into_inner();
            self.objects.problems.note_events(&self.receiver.name, &self.bucket.name, refused.as_deref());
            if refused.is_some() {
                pause = if count(&waiting) < before { PAUSE.0 } else { (2 * pause).min(PAUSE.1) };
                let mut rules = self.rules.clone();
                tokio::select! {
                    () = stop.cancelled() => return false,
                    () = sleep(pause) => {}
                    // The new configuration may no longer select these events.
                    Ok(()) = rules.changed() => {}
                }
            }
        }
        true
    }

    async fn deliver_one(&self, version: &Version, news: &VersionChange) -> anyhow::Result<()> {
        let rules = self.rules.borrow().clone();
        let matched = self.receiver.minio_format.names(news.name).find_map(|name| {
            let rule = rules.rule(&self.receiver.name, name, &version.key)?;
            let format = if rule.arn.starts_with("arn:minio:") { self.receiver.minio_format } else { RecordFormat::S3 };
            (name == news.name || format == RecordFormat::Minio).then_some((rule, name, format))
        });
        let Some((rule, name, format)) = matched else { return Ok(()) };
        let news = VersionChange { name, ..news.clone() };
        let owner = self.bucket.owner.as_deref().unwrap_or(&self.first_user);
        let is_versioned = self.bucket.versioning != Versioning::Unversioned || !version.id.is_null();
        let context = Context { bucket: &self.bucket.name, owner, region: &self.region, is_versioned };
        let taken = self.receiver.connection.take(&message(&context, &rule.id, version, &news, format)).await;
        self.objects.metrics().event(&self.receiver.name, taken.is_ok());
        taken.map_err(anyhow::Error::msg)
    }
}
