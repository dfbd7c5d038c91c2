//! Watches all buckets of the local store with one request, so that an idle link needs neither a timer nor an open read.
//!
//! A response that does not list a bucket extends the last measurement of its links. Without responses those measurements age,
//! and the lag becomes unknown. With a store that cannot list its changed buckets, each link polls.
use super::refill::Refill;
use crate::state::signals::{Lanes, Signal, Subscribers, Subscription, Updates};
use isthmus_backend::{self as store, Store};
use isthmus_report::LinkReport;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::worker::{self, Worker};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

/// How long the store may wait for a change. The figures of an idle link are no older.
const WAIT: Duration = Duration::from_millis(500);
/// The pause between two requests to the store, so that one response reports many changes of a busy store.
const BATCHING_PAUSE: Duration = Duration::from_millis(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How often a store that cannot list its changed buckets is asked again.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(10);
/// Up to this many links can poll and keep reads open at little cost.
const FEW_LINKS: usize = 32;
/// The most links that may be starting, or checking a bucket that is not known to have changed, at the same time.
const TURNS: usize = 64;
/// The most open reads of change feeds. They must leave room for other requests on the connection to a separate store.
const READS_MAX: usize = 512;
/// The most buckets whose writes are remembered until their links start.
const EARLY_MAX: usize = 1 << 14;

/// The outcome of the last request to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Following,
    Failing,
    /// The store has not answered yet, or cannot list its changed buckets.
    Polling,
}

/// What the links of a site know about changes in the local store.
pub(crate) struct Activity {
    mode: watch::Sender<Mode>,
    /// Every change that was acknowledged before this time (Unix milliseconds) has been signalled.
    pub confirmed_at: Arc<AtomicU64>,
    links: Arc<Subscribers<Interested>>,
    /// The tasks other than links that are notified when a bucket changes.
    pub others: Arc<Subscribers<Signal>>,
    /// The buckets that were written before their links had started. Those links start first.
    early: Mutex<BTreeSet<String>>,
    pub lanes: Lanes,
    pub reads: Arc<Semaphore>,
}

impl Default for Activity {
    fn default() -> Self {
        let (confirmed_at, links, others, early) = Default::default();
        let (lanes, reads) = (Lanes::new(TURNS, TURNS), Arc::new(Semaphore::new(READS_MAX)));
        Activity { mode: watch::Sender::new(Mode::Polling), confirmed_at, links, others, early, lanes, reads }
    }
}

/// The part of a [`BucketWatch`] that receives the store's change notifications.
#[derive(Default)]
struct Interested {
    signal: Signal,
    validity: Mutex<Validity>,
}

/// Until when a link's last measurement is known to hold.
#[derive(Default)]
struct Validity {
    until: u64,
    /// Whether each response of the store that shows no change extends `until`.
    is_extended: bool,
}

impl Interested {
    fn raise(&self, news: Updates, confirmed_at: u64) {
        let mut validity = self.validity.lock();
        if std::mem::take(&mut validity.is_extended) {
            validity.until = validity.until.max(confirmed_at);
        }
        self.signal.raise(news);
    }
}

/// One link's view of its bucket.
pub(crate) struct BucketWatch {
    pub activity: Arc<Activity>,
    interested: Arc<Interested>,
    _subscription: Subscription<Interested>,
}

impl BucketWatch {
    /// Returns a watch that never reports a change, for a link that must poll.
    pub fn polling() -> Arc<BucketWatch> {
        Arc::<Activity>::default().watch("")
    }

    pub fn signal(&self) -> &Signal {
        &self.interested.signal
    }

    /// Records a backlog measurement that began at `at`. With `extends`, it stays valid until the bucket changes,
    /// unless a change is already unread. Returns whether it stays valid.
    pub fn measured(&self, at: u64, extends: bool) -> bool {
        let mut validity = self.interested.validity.lock();
        *validity = Validity { until: at, is_extended: extends && self.signal().unread() == Updates::NONE };
        validity.is_extended
    }

    /// Stops extending the last measurement.
    pub fn expire(&self) {
        self.interested.raise(Updates::NONE, self.activity.confirmed());
    }

    /// Returns the last time at which the last measurement is known to have held.
    pub fn valid_until(&self) -> u64 {
        let validity = self.interested.validity.lock();
        if validity.is_extended { self.activity.confirmed().max(validity.until) } else { validity.until }
    }

    /// Returns the link's last report. If that shows no backlog, it is dated to the last time at which that was true.
    pub fn current(&self, report: impl FnOnce() -> LinkReport) -> LinkReport {
        // The link publishes a report before it records the measurement, so an older report never gets a newer one's time.
        let valid_until = self.valid_until();
        let mut report = report();
        if report.backlog_versions == Some(0) && report.existing_versions == Some(0) {
            report.measured_at = report.measured_at.max(valid_until);
        }
        report
    }
}

impl Activity {
    /// Subscribes a link to its bucket.
    pub fn watch(self: &Arc<Self>, bucket: &str) -> Arc<BucketWatch> {
        let interested = Arc::<Interested>::default();
        let _subscription = self.links.add(bucket, &interested);
        if self.early.lock().contains(bucket) {
            interested.signal.raise(Updates::OBJECTS);
        }
        Arc::new(BucketWatch { activity: self.clone(), interested, _subscription })
    }

    pub fn mode(&self) -> Mode {
        *self.mode.borrow()
    }

    pub fn has_many_links(&self) -> bool {
        self.links.count() > FEW_LINKS
    }

    /// Returns `per_link` times the number of links: the interval at which each may do something at a fixed total cost.
    pub fn spread(&self, per_link: Duration) -> Duration {
        per_link.saturating_mul(u32::try_from(self.links.count()).unwrap_or(u32::MAX))
    }

    fn confirmed(&self) -> u64 {
        self.confirmed_at.load(Ordering::Acquire)
    }

    /// Waits until every change before `time` has been signalled. Returns `false` if the store cannot tell.
    pub async fn confirm(&self, time: u64) -> bool {
        let mut modes = self.mode.subscribe();
        let mode = modes.wait_for(|mode| *mode != Mode::Following || self.confirmed() >= time).await;
        mode.is_ok_and(|mode| *mode == Mode::Following)
    }

    /// Follows the store until the future is dropped.
    pub async fn follow(&self, store: &dyn Store, clock: &dyn Clock, refill: &Refill) {
        // Links that poll notice sooner that an external bucket is gone or reconfigured.
        while store.external().is_some() && !self.has_many_links() {
            sleep(WAIT).await;
        }
        let worker = Worker::start("changed-buckets");
        let (mut token, mut losses) = (String::new(), refill.all_losses());
        loop {
            let asked_at = clock.now_millis();
            let response = store.activity(&token, WAIT).await;
            // After a loss at any site, an empty backlog no longer shows that the peer has everything.
            if std::mem::replace(&mut losses, refill.all_losses()) != losses {
                self.raise_all();
            }
            let (mode, pause) = worker.sync_pass(|| match response {
                Ok(Some(found)) => {
                    self.raise(&found);
                    let listed_at = asked_at.saturating_add(found.waited_millis).min(clock.now_millis());
                    self.confirmed_at.store(listed_at, Ordering::Release);
                    token = found.token;
                    (Mode::Following, BATCHING_PAUSE)
                }
                Ok(None) => (Mode::Polling, UNSUPPORTED_PAUSE),
                Err(error) => {
                    worker::fail("Cannot list the changed buckets of the local store; will retry.", error);
                    (Mode::Failing, RETRY_PAUSE)
                }
            });
            if self.mode.send_replace(mode) == Mode::Following && mode != Mode::Following {
                self.raise_all();
            }
            sleep(pause).await;
        }
    }

    fn raise(&self, found: &store::Activity) {
        if !found.is_complete {
            self.raise_all();
        }
        let (objects, settings) = (found.objects.iter(), found.settings.iter());
        for (bucket, news) in objects.map(|it| (it, Updates::OBJECTS)).chain(settings.map(|it| (it, Updates::SETTINGS)))
        {
            self.others.visit(bucket, |signal| signal.raise(news));
            let mut early = self.early.lock();
            let has_link = self.links.visit(bucket, |link| link.raise(news, self.confirmed()));
            if !has_link && news.objects && early.len() < EARLY_MAX {
                early.insert(bucket.clone());
            }
        }
    }

    fn raise_all(&self) {
        self.links.visit_all(|link| link.raise(Updates::ANYTHING, self.confirmed()));
        self.others.visit_all(|signal| signal.raise(Updates::ANYTHING));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measurement_is_extended_only_up_to_the_last_response_without_news() {
        let activity = Arc::<Activity>::default();
        let [logs, media] = ["logs", "media"].map(|bucket| activity.watch(bucket));
        let respond = |at: u64, objects: &[&str], is_complete: bool| {
            let mut found = store::Activity::default();
            (found.objects, found.is_complete) = (objects.iter().map(|it| it.to_string()).collect(), is_complete);
            activity.raise(&found);
            activity.confirmed_at.store(at, Ordering::Release);
            (logs.valid_until(), media.valid_until())
        };
        assert!(logs.measured(1, true) && media.measured(1, true));
        assert_eq!(respond(10, &[], true), (10, 10));
        assert_eq!(respond(20, &["logs"], true), (10, 20));
        assert!(!logs.measured(15, true), "the write came during the measurement");
        assert_eq!(respond(30, &[], false), (15, 20));
    }
}
