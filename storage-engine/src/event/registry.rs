//! State shared by the S3 API and the event senders: the notification targets, the buckets that may use them, and the buckets
//! whose notification configuration has changed.
use super::allowed::AllowedBuckets;
use super::changes::DeliveryCursor;
use super::{Notifications, consumer_of};
use crate::config::EventReceiverSettings;
use crate::object::{DocumentKind, Error, Objects};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// The receivers of a store, and whose rules have to be looked at.
#[derive(Debug, Default)]
pub struct EventRegistry {
    /// The kind of each receiver, by name.
    pub receivers: BTreeMap<String, String>,
    /// Which buckets may use which target. The senders watch it.
    pub(super) allowed: watch::Sender<AllowedBuckets>,
    changed: Mutex<BTreeSet<String>>,
    notify: Notify,
    /// Cancelled when the store stops, so that nobody listens any longer.
    pub ends: CancellationToken,
    /// Held while rules are written or carried out: a receiver that is being forgotten must not be named anew meanwhile.
    pub(super) one_at_a_time: tokio::sync::Mutex<()>,
}

impl EventRegistry {
    pub fn new(settings: &[EventReceiverSettings]) -> EventRegistry {
        let receivers = settings.iter().map(|receiver| (receiver.name.clone(), receiver.kind.name().to_owned()));
        let book = EventRegistry { receivers: receivers.collect(), ..EventRegistry::default() };
        book.set_allowed_buckets(settings);
        book
    }

    /// Applies the `allowed_buckets` of the targets. A bucket that loses access loses its undelivered events too.
    pub fn set_allowed_buckets(&self, settings: &[EventReceiverSettings]) {
        self.allowed.send_if_modified(|allowed| {
            let updated = allowed.clone().updated(settings);
            std::mem::replace(allowed, updated) != *allowed
        });
    }

    /// The kind of each target that a bucket may use, by name.
    pub fn targets_of(&self, bucket: &str) -> BTreeMap<String, String> {
        let allowed = self.allowed.borrow();
        let usable = self.receivers.iter().filter(|(name, _)| allowed.allows(name, bucket));
        usable.map(|(name, kind)| (name.clone(), kind.clone())).collect()
    }

    /// The rules of a bucket.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`]; [`Error::Corrupt`] for what this version cannot read.
    pub async fn rules(&self, objects: &Objects, bucket: &str) -> Result<Notifications, Error> {
        let Some(text) = objects.bucket_document(bucket, DocumentKind::Notifications).await? else {
            return Ok(Notifications::default());
        };
        serde_json::from_str(&text)
            .map_err(|err| Error::Corrupt(format!("the notification configuration of bucket {bucket} ({err})")))
    }

    /// Replaces the rules of a bucket, which were checked. On return the receivers get every event from now on.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`]: they may still take effect.
    pub async fn set_rules(&self, objects: &Objects, bucket: &str, rules: &Notifications) -> Result<(), Error> {
        let _alone = self.one_at_a_time.lock().await;
        for receiver in rules.receivers() {
            self.register(objects, bucket, receiver).await?;
        }
        let text = serde_json::to_string(rules).map_err(|err| Error::Invalid(err.to_string()))?;
        let text = (!rules.rules.is_empty()).then_some(text);
        let written = objects.set_bucket_document(bucket, DocumentKind::Notifications, text).await;
        self.look_at([bucket.to_owned()]);
        written
    }

    /// Keeps from now on what a receiver has not been told. One that follows the bucket already goes on where it is.
    pub(super) async fn register(&self, objects: &Objects, bucket: &str, receiver: &str) -> Result<(), Error> {
        let told = DeliveryCursor::nothing_since(objects.clock_reading());
        objects.register_at_head(bucket, &consumer_of(receiver), &told.to_note()).await
    }

    /// The senders will look at the rules of these buckets.
    pub(super) fn look_at(&self, buckets: impl IntoIterator<Item = String>) {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner).extend(buckets);
        self.notify.notify_one();
    }

    /// Waits for buckets to look at.
    pub(super) async fn changed(&self) -> BTreeSet<String> {
        loop {
            let changed = std::mem::take(&mut *self.changed.lock().unwrap_or_else(PoisonError::into_inner));
            if !changed.is_empty() {
                return changed;
            }
            self.notify.notified().await;
        }
    }
}
