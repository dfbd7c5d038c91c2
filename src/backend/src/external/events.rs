//! The event feeds of an external store: MinIO's listen API, an SQS queue, and Ceph's bucket notifications.
//!
//! An event is only a hint to look at a key. Events can be lost, repeated or reordered, so nothing is recorded from their
//! contents, and a feed asks for a scan whenever it knows that it may have missed some.
mod followers;
mod listen;
mod record;
mod route;
mod sqs;
pub(super) mod subscription;
mod topic;
mod webhook;

pub use followers::{FeedStatus, Hints};
pub use record::{Hint, HintKind};
pub use webhook::router;

use super::arn;
use crate::s3::rest::Rest;
use followers::{Follower, Followers, Subscription};
use route::Destination;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// The time before a failed feed is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Where the events of an external store come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum EventSettings {
    /// Only scans detect changes.
    Off,
    /// MinIO's listen API, if the store has it.
    #[default]
    Listen,
    /// An SQS queue, read with the store's credentials.
    Sqs { queue_url: String },
    /// Notifications that Ceph pushes to [`router`]. With a `url`, the topic and the notifications are created.
    Webhook { token_file: PathBuf, url: Option<String> },
}

/// The event feeds of all buckets of one store.
#[derive(Default)]
pub struct Events {
    source: watch::Sender<Option<(Rest, EventSettings)>>,
    followers: Followers,
    /// Held by the follower that reads the SQS queue for all buckets.
    queue_reader: Mutex<()>,
    /// When this process subscribed the buckets that it has recently created.
    subscribed_at: parking_lot::Mutex<BTreeMap<String, Instant>>,
}

impl Events {
    /// Sets the store and the source of its events. Running feeds restart if either has changed.
    pub fn configure(&self, rest: Rest, settings: EventSettings) {
        self.source.send_if_modified(|source| {
            let is_same = source.as_ref().is_some_and(|old| old.0.endpoint() == rest.endpoint() && old.1 == settings);
            *source = Some((rest, settings));
            !is_same
        });
    }

    /// Passes a bucket's events to `hints` until the future is dropped.
    pub async fn follow(&self, bucket: &str, hints: Arc<dyn Hints>) {
        let registration = self.followers.register(bucket, hints);
        let mut source = self.source.subscribe();
        loop {
            let current = source.borrow_and_update().clone();
            let feed = async {
                if let Some((rest, settings)) = &current {
                    self.run(rest, settings, &registration.follower).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = feed => {}
                _ = source.changed() => {}
            }
        }
    }

    /// Returns the state of a bucket's feed in this process.
    pub fn status(&self, bucket: &str) -> FeedStatus {
        self.followers.of(bucket).first().map(|follower| follower.status()).unwrap_or_default()
    }

    /// Whether a bucket has an event feed, even if the bucket's events are not known to reach the feed.
    pub(super) fn has_feed(&self, bucket: &str) -> bool {
        self.followers.of(bucket).first().is_some_and(|follower| follower.has_feed())
    }

    /// Whether a bucket's feed works, and only an event can show that the bucket sends to it.
    pub(super) fn awaits_proof(&self, bucket: &str) -> bool {
        let followers = self.followers.of(bucket);
        followers.first().is_some_and(|it| it.has_feed() && it.is_unproven() && it.status().error.is_none())
    }

    /// Returns the factor for the timers of each bucket.
    pub(super) fn slowdown(&self) -> u32 {
        super::schedule::slowdown(self.followers.0.lock().len())
    }

    /// Returns how long a bucket's stream of events has been silent, or `None` if it has had no stream.
    pub(super) fn silence(&self, bucket: &str) -> Option<Duration> {
        self.followers.of(bucket).first().and_then(|follower| *follower.heard_at.lock()).map(|at| at.elapsed())
    }

    async fn run(&self, rest: &Rest, settings: &EventSettings, follower: &Follower) {
        follower.set_state(None, None);

        // The other feeds ask the store for the events of each bucket themselves.
        let destination = match settings {
            EventSettings::Sqs { queue_url } => {
                Some(Destination::Queue { arn: arn::of_queue(queue_url, &rest.endpoint().region) })
            }
            EventSettings::Webhook { url: None, .. } => Some(Destination::Webhook),
            _ => None,
        };
        follower.set_subscription(if destination.is_some() { Subscription::Unproven } else { Subscription::Working });
        let checks = async {
            if let Some(destination) = &destination {
                Box::pin(subscription::watch(rest, self, destination, follower)).await;
            }
        };
        tokio::join!(self.receive(rest, settings, follower), checks);
    }

    async fn receive(&self, rest: &Rest, settings: &EventSettings, follower: &Follower) {
        let worker = || Worker::start_temporary(format!("store-events/{}", follower.bucket));
        match settings {
            EventSettings::Off => {}
            EventSettings::Listen => listen::follow(rest, self, follower, &worker()).await,
            EventSettings::Sqs { queue_url } => {
                let _reader = self.queue_reader.lock().await;
                sqs::follow(rest, queue_url, &self.followers, &worker()).await;
            }
            EventSettings::Webhook { token_file, url } => {
                topic::maintain(rest, self, token_file, url.as_deref(), follower, &worker()).await;
            }
        }
    }
}

/// Records the outcome of one round of a feed in its worker.
fn record_pass(worker: &Worker, error: Option<&String>) {
    worker.sync_pass(|| {
        if let Some(error) = error {
            storage_core::worker::fail("Cannot receive the store's events; only scans detect changes.", error);
        }
    });
}
