//! State shared by the S3 API and the event senders: the notification targets, the buckets that may use them, and the buckets
//! whose notification configuration has changed.
use super::allowed::AllowedBuckets;
use super::changes::DeliveryCursor;
use super::minio::RecordFormat;
use super::name::EventName;
use super::rules::SendRule;
use super::{Notifications, consumer_of};
use crate::config::EventReceiverSettings;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use storage_object::{DocumentKind, Error, Objects};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// The notification targets of a store, and the buckets whose notification configuration must be reloaded.
#[derive(Debug, Default)]
pub struct EventRegistry {
    /// The type of each notification target, by target name.
    pub receivers: BTreeMap<String, String>,
    /// Which buckets may use which notification target. The delivery tasks watch this value for changes.
    pub(super) allowed: watch::Sender<AllowedBuckets>,
    /// The format for listeners and `arn:minio:` targets.
    pub(super) minio_format: RecordFormat,
    changed: Mutex<BTreeSet<String>>,
    notify: Notify,
    /// Cancelled when the store stops, which ends all event streams to clients.
    pub ends: CancellationToken,
    /// Held while a notification configuration is written or applied, so that a target is not registered again while it is
    /// being unregistered.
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

    /// Reads the notification configuration of a bucket.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`]; [`Error::Corrupt`] if this release cannot parse the configuration.
    pub async fn rules(&self, objects: &Objects, bucket: &str) -> Result<Notifications, Error> {
        let Some(text) = objects.buckets.bucket_document(bucket, DocumentKind::Notifications).await? else {
            return Ok(Notifications::default());
        };
        serde_json::from_str(&text)
            .map_err(|err| Error::Corrupt(format!("the notification configuration of bucket {bucket} ({err})")))
    }

    /// Stores a validated notification configuration for a bucket. Its targets receive every event that happens after this
    /// returns.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`]. After [`Error::Unavailable`] the configuration may still take effect.
    pub async fn set_rules(&self, objects: &Objects, bucket: &str, rules: &Notifications) -> Result<(), Error> {
        let _alone = self.one_at_a_time.lock().await;
        for receiver in rules.receivers() {
            self.register(objects, bucket, receiver).await?;
        }
        let text = serde_json::to_string(rules).map_err(|err| Error::Invalid(err.to_string()))?;
        let text = (!rules.rules.is_empty()).then_some(text);
        let written = objects.buckets.set_bucket_document(bucket, DocumentKind::Notifications, text).await;
        self.look_at([bucket.to_owned()]);
        written
    }

    /// Registers a target as a consumer of the bucket's change feed, so that later events are kept until they are delivered.
    /// A target that is already registered keeps its position.
    pub(super) async fn register(&self, objects: &Objects, bucket: &str, receiver: &str) -> Result<(), Error> {
        let told = DeliveryCursor::nothing_since(objects.clock.present());
        objects.feed.register_at_head(bucket, &consumer_of(receiver), &told.to_note()).await
    }

    /// Asks the event senders to reload the notification configuration of these buckets.
    pub(super) fn look_at(&self, buckets: impl IntoIterator<Item = String>) {
        self.changed.lock().extend(buckets);
        self.notify.notify_one();
    }

    /// Waits until some buckets need their notification configuration reloaded, and returns their names.
    pub(super) async fn changed(&self) -> BTreeSet<String> {
        loop {
            let changed = std::mem::take(&mut *self.changed.lock());
            if !changed.is_empty() {
                return changed;
            }
            self.notify.notified().await;
        }
    }

    /// Applies the setting `minio_event_format`.
    pub fn with_minio_format(self, is_set: bool) -> EventRegistry {
        EventRegistry { minio_format: if is_set { RecordFormat::Minio } else { RecordFormat::Extended }, ..self }
    }

    /// Whether a listener with this rule can ever get an event.
    pub fn can_send(&self, rule: &SendRule) -> bool {
        EventName::ALL.into_iter().flat_map(|event| self.minio_format.names(event)).any(|name| rule.has_event(name))
    }
}
