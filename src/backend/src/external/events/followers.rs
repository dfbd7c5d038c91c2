//! The buckets whose events this process follows, and the state of their feeds.
use super::record::Hint;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a notification with a wrong token is reported, unless a valid one arrives.
const REJECTION_SHOWN: Duration = Duration::from_mins(15);
/// SQS keeps a message at least this long, so a shorter failure loses nothing.
const QUEUE_RETENTION_MIN: Duration = Duration::from_mins(1);
const WRONG_TOKEN: &str = "a notification with a wrong token was rejected; set the topic's OpaqueData attribute to the \
                           token in changes.webhook.tokenSecretRef";

/// Receives the hints for one bucket. Neither method may block, because Ceph makes its client wait for a notification.
pub trait Hints: Send + Sync {
    /// Reports that a key may have changed.
    fn hint(&self, hint: Hint);
    /// Reports that events may have been lost.
    fn rescan(&self);
    /// Whether only the keys with this prefix matter.
    fn is_within(&self, prefix: &str) -> bool {
        prefix.is_empty()
    }
}

/// The state of one bucket's event feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedStatus {
    /// `listen`, `sqs` or `webhook`. It is `None` while only scans detect changes, which includes the time to connect,
    /// and a bucket that is not known to send all its events.
    pub source: Option<&'static str>,
    /// Why events do not arrive, and what to do.
    pub error: Option<String>,
    /// The number of events received.
    pub received: u64,
}

/// Whether a bucket sends its events to the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subscription {
    Working,
    /// The subscription is unconfirmed until the bucket's next event arrives.
    Unproven,
    /// The subscription has just been removed. Its last events may still be in the queue, so they confirm nothing.
    Withdrawn,
    /// The bucket sends only some of its events, so no event can confirm the subscription.
    Partial,
    /// The bucket sends no events. The text has the remedy.
    Missing(String),
}

/// One bucket that is being followed.
pub(super) struct Follower {
    pub bucket: String,
    pub hints: Arc<dyn Hints>,
    /// The state of the feed, which other buckets may share.
    status: Mutex<FeedStatus>,
    subscription: Mutex<Subscription>,
    rejected_at: Mutex<Option<Instant>>,
    /// When the queue was last read, if the feed is one.
    read_at: Mutex<Option<Instant>>,
    /// When the store last sent an event or a keep-alive message, if the feed is a stream.
    pub heard_at: Mutex<Option<Instant>>,
}

impl Follower {
    pub fn status(&self) -> FeedStatus {
        let mut status = self.status.lock().clone();
        let is_rejecting = self.rejected_at.lock().is_some_and(|at| at.elapsed() < REJECTION_SHOWN);
        status.error = status.error.or_else(|| is_rejecting.then(|| WRONG_TOKEN.into()));

        if status.error.is_none() {
            match &*self.subscription.lock() {
                Subscription::Working => {}
                Subscription::Unproven | Subscription::Withdrawn | Subscription::Partial => status.source = None,
                Subscription::Missing(remedy) => status.error = Some(remedy.clone()),
            }
        }
        status
    }

    pub fn has_feed(&self) -> bool {
        self.status.lock().source.is_some()
    }

    pub fn is_unproven(&self) -> bool {
        *self.subscription.lock() == Subscription::Unproven
    }

    /// Whether it is not known yet if the bucket sends its events.
    pub fn is_in_doubt(&self) -> bool {
        matches!(*self.subscription.lock(), Subscription::Unproven | Subscription::Withdrawn)
    }

    pub fn set_subscription(&self, subscription: Subscription) {
        *self.subscription.lock() = subscription;
    }

    /// Marks the subscription as waiting for the bucket's next event, unless an event has already confirmed it.
    pub fn await_event(&self) {
        let mut subscription = self.subscription.lock();
        if *subscription != Subscription::Working {
            *subscription = Subscription::Unproven;
        }
    }

    /// Records that the bucket's events arrive. If that is new, a scan finds the earlier changes.
    pub fn confirm_subscription(&self) {
        let works = *self.subscription.lock() == Subscription::Working;
        if !works {
            // The scan is requested first, so that the bucket never looks current in between.
            self.hints.rescan();
            self.set_subscription(Subscription::Working);
        }
    }

    /// Records the feed's state. A feed that starts to work asks for a scan, which finds what it has missed.
    pub fn set_state(&self, source: Option<&'static str>, error: Option<String>) {
        let works = |status: &FeedStatus| status.source.is_some() && status.error.is_none();
        let mut status = self.status.lock();
        let worked = works(&status);
        *status = FeedStatus { source, error, received: status.received };
        let mut read_at = self.read_at.lock();
        let has_started = works(&status) && !worked && read_at.is_none_or(|at| at.elapsed() >= QUEUE_RETENTION_MIN);
        if status.error.is_none() {
            *read_at = (source == Some("sqs")).then(Instant::now);
        }
        drop((status, read_at));
        if has_started {
            self.hints.rescan();
        }
    }

    pub fn deliver(&self, hint: Hint) {
        self.status.lock().received += 1;
        *self.rejected_at.lock() = None;
        if self.is_unproven() {
            self.confirm_subscription();
        }
        self.hints.hint(hint);
    }

    pub fn note_wrong_token(&self) {
        *self.rejected_at.lock() = Some(Instant::now());
    }
}

/// All followers of one store, ordered by bucket.
#[derive(Default)]
pub(super) struct Followers(pub Mutex<Vec<Arc<Follower>>>);

/// Keeps a follower registered until it is dropped.
pub(super) struct Registration<'a> {
    all: &'a Followers,
    pub follower: Arc<Follower>,
}

impl Followers {
    pub fn register(&self, bucket: &str, hints: Arc<dyn Hints>) -> Registration<'_> {
        let follower = Follower {
            bucket: bucket.into(),
            hints,
            status: Mutex::default(),
            subscription: Subscription::Unproven.into(),
            rejected_at: None.into(),
            read_at: None.into(),
            heard_at: None.into(),
        };
        let follower = Arc::new(follower);
        let mut all = self.0.lock();
        let place = all.partition_point(|other| other.bucket <= follower.bucket);
        all.insert(place, follower.clone());
        Registration { all: self, follower }
    }

    pub fn all(&self) -> Vec<Arc<Follower>> {
        self.0.lock().clone()
    }

    pub fn of(&self, bucket: &str) -> Vec<Arc<Follower>> {
        let all = self.0.lock();
        let first = all.partition_point(|follower| follower.bucket.as_str() < bucket);
        all[first..].iter().take_while(|follower| follower.bucket == bucket).cloned().collect()
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.all.0.lock().retain(|other| !Arc::ptr_eq(other, &self.follower));
    }
}
