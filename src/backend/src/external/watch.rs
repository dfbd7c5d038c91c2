//! The background work for each watched bucket: following its events, acting on hints, and scanning when that is due.
use super::catalog::POLL;
use super::deletes::KnownDeletes;
use super::events::{EventSettings, FeedStatus, Hint, Hints};
use super::hints::{HintQueue, Outcome, Pending};
use super::notes::{ATTRIBUTES_READ, COMPLETE, FAILURE, Notes, REBUILT, RECREATED, RESTARTED, RUNNING, Scan};
use super::observe::{is_reserved, refresh};
use super::prefixes::Prefixes;
use super::problem::{Problem, is_busy};
use super::scan::{self, SCANNER};
use super::schedule::{self, Feed};
use super::{Depth, ExternalStore};
use crate::Error;
use futures::future::{AbortHandle, abortable};
use futures::stream::{FuturesUnordered, StreamExt};
use isthmus_report::ReasonCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::bucket::name::DRILL_PREFIX;
use tokio::time::{Instant, sleep, timeout};

/// How often a replicator checks whether a scan is due, and reads the state that other replicators have saved.
const TICK: Duration = Duration::from_secs(1);
/// The longest pause after failed scans.
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// How often the store's reachability is checked.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The first pause before a write that should cause an event, which then doubles, and how many such writes are made.
const PROVOKE_PAUSE: Duration = Duration::from_secs(5);
const PROVOCATIONS_MAX: u32 = 5;
/// The longest pause between two attempts at the keys that have failed.
const KEY_RETRY_MAX: Duration = Duration::from_hours(1);
/// How late a scan may be, beyond twice its interval and duration, before it is overdue.
const GRACE_MILLIS: u64 = 60_000;
/// The most keys of a bucket that are looked at concurrently.
pub const LOOKUPS_MAX: usize = 32;

/// How current the catalog of a bucket is. Times are Unix milliseconds.
#[derive(Clone, Debug)]
pub struct BucketState {
    pub bucket: String,
    pub interval: Duration,
    /// When the last complete scan ended.
    pub scanned_millis: Option<u64>,
    pub duration_millis: Option<u64>,
    /// When the last complete scan started. All earlier writes and deletes are in the catalog.
    pub known_until_millis: Option<u64>,
    pub is_overdue: bool,
    /// The versions that the last complete scan found, or that the first scan has found so far.
    pub versions: u64,
    pub bytes: u64,
    pub error: Option<Problem>,
    /// When the bucket was found to be a different one with the same name.
    pub recreated_millis: Option<u64>,
    /// When replicas were found of which the catalog had no record, as after the loss of the journal.
    pub rebuilt_millis: Option<u64>,
    /// The number of keys that this replicator still has to look at.
    pub hints: u64,
    /// The catalog may lack the changes since this time, because their events were missed or are still waiting.
    pub unread_since_millis: Option<u64>,
    pub events: FeedStatus,
}

/// A watched bucket.
pub struct Watched {
    bucket: String,
    pub prefixes: Mutex<Prefixes>,
    pub hints: HintQueue,
    /// The deletes that are known to have been requested. Only the source of an import tracks them.
    pub(super) deletes: Option<Arc<KnownDeletes>>,
    /// Why this replicator cannot use the catalog.
    failure: Mutex<Option<Problem>>,
}

/// Runs the background work of all watched buckets, and never returns.
pub async fn run(store: &ExternalStore) {
    let mut wanted = store.watched.subscribe();
    let mut running = BTreeMap::<String, (Arc<Watched>, AbortHandle)>::new();
    let mut tasks = FuturesUnordered::new();
    loop {
        let buckets = wanted.borrow_and_update().clone();
        running.retain(|name, (watched, task)| {
            let is_wanted = buckets.get(name).is_some_and(|wanted| Arc::ptr_eq(wanted, watched));
            if !is_wanted {
                task.abort();
            }
            is_wanted
        });
        for (name, watched) in buckets {
            running.entry(name).or_insert_with(|| {
                let (task, handle) = abortable(watched.clone().run(store));
                tasks.push(task);
                (watched, handle)
            });
        }
        tokio::select! {
            _ = wanted.changed() => {}
            Some(_) = tasks.next() => {}
        }
    }
}

/// Sends a request now and then, so that an idle store's outage is noticed. The request itself records the outcome.
pub async fn probe(store: &ExternalStore) {
    loop {
        let bucket = store.watched.borrow().keys().next().cloned();
        match &bucket {
            Some(bucket) => _ = store.remote_bucket(bucket).is_versioned().await,
            // Without a bucket, no scan reports an endpoint that is not an S3 API.
            None => {
                let failure = store.remote_bucket("").creation_times().await.err();
                *store.server.failure.lock() = failure.map(|problem| problem.to_string());
            }
        }
        let since = Instant::now();
        sleep(TICK).await;
        let bucket = bucket.unwrap_or_default();
        while store.unreachable().is_none() && since.elapsed() < store.probe_interval(&bucket, PROBE_INTERVAL) {
            sleep(TICK).await;
        }
    }
}

impl Hints for Watched {
    fn hint(&self, hint: Hint) {
        if self.prefixes.lock().contains(&hint.key) {
            if let Some(deletes) = &self.deletes {
                deletes.record_event(&hint);
            }
            self.hints.hint(hint);
        }
    }

    fn rescan(&self) {
        self.hints.rescan();
    }

    fn is_within(&self, prefix: &str) -> bool {
        Prefixes::of(vec![prefix.into()]).includes(&self.prefixes.lock())
    }
}

impl Watched {
    pub fn new(store: &ExternalStore, bucket: String) -> Watched {
        Watched {
            bucket,
            prefixes: Mutex::default(),
            hints: HintQueue::new(store.clock.clone()),
            deletes: (store.purpose == super::Purpose::Import)
                .then(|| Arc::new(KnownDeletes::new(store.clock.clone()))),
            failure: Mutex::default(),
        }
    }

    /// Returns the source of the bucket's events, if they work.
    fn event_source(&self, store: &ExternalStore) -> Option<&'static str> {
        let events = store.events.status(&self.bucket);
        events.source.filter(|_| events.error.is_none() && !self.hints.is_silent())
    }

    fn feed(&self, store: &ExternalStore, last: &Scan) -> Feed {
        match self.event_source(store) {
            Some("sqs") => Feed::Queue,
            Some(_) if self.hints.active_millis() < last.started_millis => Feed::Idle,
            _ => Feed::Unreliable,
        }
    }

    fn interval_after(&self, store: &ExternalStore, last: &Scan) -> Duration {
        schedule::scan_interval(store.settings().scan_interval, last.versions, self.feed(store, last))
    }

    /// Returns how long working events have reported no change.
    pub fn idle_time(&self, store: &ExternalStore) -> Duration {
        let millis = store.clock.now_millis().saturating_sub(self.hints.active_millis());
        Duration::from_millis(self.event_source(store).map_or(0, |_| millis))
    }

    /// Whether a scan includes all keys that are selected now.
    fn is_covered_by(&self, scan: &Scan) -> bool {
        scan.prefixes.includes(&self.prefixes.lock())
    }

    pub fn state(&self, store: &ExternalStore) -> BucketState {
        let (catalog, none) = (store.open_catalog(&self.bucket), Notes::default());
        let notes = catalog.as_ref().map(|catalog| catalog.notes());
        let notes = notes.as_deref().unwrap_or(&none);
        let configured = store.settings().scan_interval;
        let complete = notes.get(&COMPLETE).filter(|scan| self.is_covered_by(scan));
        let interval = complete.as_ref().map_or(configured, |scan| self.interval_after(store, scan));
        let running = notes.get(&RUNNING).unwrap_or_default();
        let counted = complete.as_ref().unwrap_or(&running);
        let duration = |scan: &Scan| scan.updated_millis.saturating_sub(scan.started_millis);
        let mut events = store.events.status(&self.bucket);
        let has_feed = store.events.has_feed(&self.bucket);
        // An event shortens the interval, which must not make the next scan overdue at once.
        let feed = if has_feed { Feed::Idle } else { Feed::Unreliable };
        let longest_millis = schedule::scan_interval(configured, counted.versions, feed).as_millis() as u64;
        let deadline = |scan: &Scan| scan.updated_millis + 2 * (longest_millis + duration(scan)) + GRACE_MILLIS;
        let failure = self.failure.lock().clone();
        if has_feed && self.hints.is_silent() {
            let message = "a scan found new objects, but no event has arrived; check that the bucket's notifications \
                           reach the replicator or its queue";
            events.error.get_or_insert_with(|| message.into());
        }
        BucketState {
            bucket: self.bucket.clone(),
            interval,
            scanned_millis: complete.as_ref().map(|scan| scan.updated_millis),
            duration_millis: complete.as_ref().map(duration),
            known_until_millis: complete.as_ref().map(|scan| scan.started_millis),
            is_overdue: complete.as_ref().is_some_and(|scan| deadline(scan) < store.clock.now_millis()),
            versions: counted.versions,
            bytes: counted.bytes,
            error: failure.or(notes.get(&FAILURE)).or(running.problem),
            recreated_millis: notes.get(&RECREATED),
            rebuilt_millis: notes.get(&REBUILT),
            hints: self.hints.count() as u64,
            unread_since_millis: complete.as_ref().and_then(|scan| self.hints.unread_since(scan.started_millis)),
            events,
        }
    }

    async fn run(self: Arc<Self>, store: &ExternalStore) {
        let events = store.events.follow(&self.bucket, self.clone());
        tokio::join!(
            events,
            Box::pin(self.retry_keys(store)),
            Box::pin(self.provoke_event(store)),
            Box::pin(self.follow_hints(store)),
            Box::pin(self.keep_scanning(store))
        );
    }

    /// Writes a probe object to cause an event, while only an event can show that the bucket's subscription works. An idle bucket
    /// would otherwise stay as old as its last scan, and exceed its lag objective.
    async fn provoke_event(&self, store: &ExternalStore) {
        // The source of an import is only read, and replicators make all writes to the bucket of a drill.
        if store.purpose == super::Purpose::Import || self.bucket.starts_with(DRILL_PREFIX) {
            return;
        }
        let mut attempts = 0;
        loop {
            sleep(PROVOKE_PAUSE * 2_u32.pow(attempts) * store.events.slowdown()).await;
            if !store.events.awaits_proof(&self.bucket) {
                attempts = 0;
            } else if attempts < PROVOCATIONS_MAX {
                // If the credentials may not write, a client's next write confirms the subscription instead.
                _ = super::write::probe(store, &self.bucket).await;
                attempts += 1;
            }
        }
    }

    async fn retry_keys(&self, store: &ExternalStore) {
        let mut failing_since = Instant::now();
        let mut tried = (Instant::now(), Vec::<String>::new());
        loop {
            sleep(TICK * store.events.slowdown()).await;
            let keys: Vec<String> = store.failed_keys(&self.bucket).into_keys().collect();
            if keys != tried.1 {
                failing_since = Instant::now();
            }
            if tried.0.elapsed() >= (failing_since.elapsed() / 4).min(KEY_RETRY_MAX) {
                if !keys.is_empty()
                    && let Ok(bucket) = store.access(&self.bucket).await
                {
                    // The keys stay in the report, and a scan reports any other error.
                    _ = bucket.retry_failed_keys().await;
                }
                tried = (Instant::now(), keys);
            }
        }
    }

    async fn keep_scanning(&self, store: &ExternalStore) {
        let worker = Worker::start_temporary(format!("scan {}/{}", store.name, self.bucket));
        // The event feed asks for a scan once it is connected. A scan that started earlier would have to be repeated.
        if store.settings().events != EventSettings::Off {
            let _ = timeout(POLL, self.hints.wants_scan.notified()).await;
            sleep(Duration::from_millis(1)).await;
        }
        let mut backoff = Duration::ZERO;
        loop {
            let since = Instant::now();
            let pass = async {
                let problem = self.scan_if_due(store).await.err().map(|error| Problem::of(&error));
                problem.inspect(|problem| worker::fail("Cannot scan a bucket of the external store.", problem))
            };
            let problem = worker.pass(pass).await;
            backoff = if problem.is_some() { (backoff * 2).clamp(POLL, BACKOFF_MAX) } else { Duration::ZERO };
            // Keys that stay unreadable must not make a large bucket be listed all the time.
            let is_lasting = backoff == BACKOFF_MAX && problem.as_ref().is_some_and(Problem::affects_one_key);
            let pause = since.elapsed() * if is_lasting { 10 } else { 1 };
            // Other failures are in the catalog, where any replicator's scan clears them.
            *self.failure.lock() = problem.filter(|problem| problem.reason == ReasonCode::JournalUnavailable);
            // The pause keeps a stream of requests for scans from occupying the store.
            let interval = store.settings().scan_interval;
            sleep(pause.max(backoff).min(interval)).await;
            let tick = TICK * store.events.slowdown();
            let _ = timeout(tick.min(interval), self.hints.wants_scan.notified()).await;
        }
    }

    async fn scan_if_due(&self, store: &ExternalStore) -> Result<(), Error> {
        let bucket = store.access(&self.bucket).await?;
        let catalog = &bucket.catalog;
        let has_passed = |at: u64, time: Duration| Duration::from_millis(bucket.now_millis().abs_diff(at)) >= time;
        let is_due = || {
            catalog.note(&FAILURE).is_some()
                || catalog.note(&COMPLETE).is_none_or(|last| {
                    self.hints.needs_scan_after(last.started_millis)
                        || catalog.note(&RESTARTED).is_some_and(|restarted| last.started_millis < restarted)
                        || !self.is_covered_by(&last)
                        || has_passed(last.updated_millis, self.interval_after(store, &last))
                })
        };
        if store.db.is_shared() {
            catalog.reload_notes().await?;
        }
        if !is_due() {
            return Ok(());
        }
        let _lock = match catalog.lock(SCANNER, Duration::ZERO).await {
            Err(error) if is_busy(&error) => return Ok(()),
            lock => lock?,
        };
        catalog.reload_notes().await?;
        if !is_due() {
            return Ok(());
        }
        let last = catalog.note(&COMPLETE).unwrap_or_default();
        let feed = match self.feed(store, &last) {
            // No event reports a change of retention or a legal hold.
            Feed::Queue if store.bucket(&self.bucket).await?.object_lock => Feed::Unreliable,
            feed => feed,
        };
        let every = schedule::attribute_interval(store.settings().scan_interval, last.versions, feed);
        let new =
            store.new_scan(&self.bucket, catalog.note(&ATTRIBUTES_READ).is_some_and(|read| has_passed(read, every)));
        let progress = catalog.note(&RUNNING).filter(|running| running.prefixes == new.prefixes).unwrap_or(new);
        // No event reports settings, so sleeping links check their bucket after each scan.
        let _changing = store.changed.changing(&self.bucket);
        scan::run(&bucket, progress).await
    }

    async fn follow_hints(&self, store: &ExternalStore) {
        let mut running = FuturesUnordered::new();
        loop {
            if running.len() <= LOOKUPS_MAX / 2 {
                for pending in self.hints.take(LOOKUPS_MAX - running.len()) {
                    running.push(async move {
                        // A lasting failure that affects more than one key leads to a scan, which reports it.
                        let outcome = match self.look(store, &pending).await {
                            Err(error) if is_busy(&error) => Outcome::Busy,
                            outcome => outcome.unwrap_or(Outcome::Failed),
                        };
                        self.hints.finish(&pending, outcome);
                    });
                }
            }
            tokio::select! {
                () = self.hints.hinted.notified() => {}
                () = sleep(POLL / 2), if self.hints.count() > 0 => {}
                Some(()) = running.next() => {}
            }
        }
    }

    async fn look(&self, store: &ExternalStore, pending: &Pending) -> Result<Outcome, Error> {
        let key = &pending.last.key;
        if key.is_empty() || is_reserved(key) {
            return Ok(Outcome::Done);
        }
        let bucket = store.access(&self.bucket).await?;
        if pending.is_known_to(&bucket.catalog.load(key, None).await?.rows()) {
            return Ok(Outcome::Done);
        }
        let depth = if pending.has_attributes { Depth::Attributes } else { Depth::Listing };
        let update = async {
            let (rows, entries) = refresh(&bucket, key, depth, POLL).await?;
            store.settle(&self.bucket, key, &rows, &entries).await.map(|()| rows)
        };
        let rows = match update.await {
            Err(error) if pending.is_last_attempt() && !is_busy(&error) => {
                return bucket.note_failure(key, error).await.map(|()| Outcome::Done);
            }
            rows => rows?,
        };
        let may_be_early = matches!(store.settings().events, EventSettings::Webhook { .. });
        Ok(if may_be_early && !pending.is_known_to(&rows) { Outcome::Unconfirmed } else { Outcome::Done })
    }
}
