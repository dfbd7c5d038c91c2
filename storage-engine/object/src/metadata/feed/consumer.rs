//! The registered consumers of a bucket's change feed: how far each has read, and which data must be retained for it.
//!
//! Each registration is a system object (`document.rs`), so it is as durable as any object and is updated by
//! compare-and-set.
use super::Feed;
use super::end::Resumed;
use super::ordered::Setting;
use crate::metadata::system::document::{DocumentContent, RACES_MAX, SystemDocument, is_race};
use crate::{Bucket, Error};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_core::feed::delivery::Progress;
use storage_core::feed::{Backlog, Cursor, Interest};
use storage_model::record::BucketId;

/// Longest name of a consumer in bytes of UTF-8; with its prefix it is still a key of usual length.
const NAME_BYTES_MAX: usize = 256;
/// Consumers whose backlogs are measured at the same time. Each costs a round trip to the drives.
const MEASURED_AT_ONCE: usize = 16;
/// A fingerprint that is added to the pending versions of every saved [`Progress`]. A release that keeps no before-images finds
/// that its link's first report differs, and saves it without the marker, even if the link sends nothing.
const MARKER: u64 = 0;

/// A registered consumer of one bucket's change feed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Consumer {
    /// The consumer's name, which is unique within the bucket.
    pub name: String,
    /// The position up to which the consumer has read, or `None` if it has not read anything.
    pub cursor: Option<Cursor>,
    /// The position up to which the consumer has durably processed all changes. Tombstones after it must be kept.
    pub floor: Option<Cursor>,
    /// Whether this consumer requires the bucket's versioning to stay enabled.
    pub keeps_versioning: bool,
    /// Opaque state that the consumer stores together with its cursor.
    pub note: Option<String>,
    /// The consumer's last report of which versions have reached its destination.
    pub progress: Option<Arc<Progress>>,
}

impl Consumer {
    fn may_be_behind(&self, earlier: &Consumer) -> bool {
        let has_reached =
            |mark: &Cursor| self.floor.as_ref().is_some_and(|floor| floor == mark || floor.has_passed(mark));
        !earlier.floor.as_ref().is_none_or(has_reached)
    }
}

/// A registered change feed consumer and its backlog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerUsage {
    pub bucket: String,
    pub name: String,
    /// The changes that the consumer has not durably processed yet.
    pub waits: Backlog,
    /// When the consumer was registered or last advanced, in Unix milliseconds.
    pub moved_millis: u64,
    /// Whether this consumer requires the bucket's versioning to stay enabled.
    pub keeps_versioning: bool,
}

impl Feed {
    /// Lists the registered change feed consumers of all buckets.
    ///
    /// # Errors
    /// [`Error::Unavailable`]. A partial list is never returned.
    pub async fn consumer_usage(&self) -> Result<Vec<ConsumerUsage>, Error> {
        let mut registered: Vec<(&Bucket, &SystemDocument)> = Vec::new();
        let documents = self.system.documents(PREFIX).await?;
        let buckets = self.buckets.list().await?;
        for bucket in &buckets {
            let prefix = prefix(bucket.id);
            let [first, end] = [false, true].map(|includes_own| {
                documents.partition_point(|it| it.key < prefix || includes_own && it.key.starts_with(&prefix))
            });
            for document in &documents[first..end] {
                registered.push((bucket, document));
            }
        }
        let mut found = Vec::new();
        for some in registered.chunks(MEASURED_AT_ONCE) {
            let measuring: Vec<_> =
                some.iter().map(|&(bucket, document)| self.measure_consumer(bucket, document)).collect();
            let measured = try_join_all(measuring).await?;
            found.extend(measured.into_iter().flatten());
        }
        Ok(found)
    }

    /// Measures the backlog of a consumer. Returns `None` if its bucket has been deleted.
    async fn measure_consumer(
        &self,
        bucket: &Bucket,
        document: &SystemDocument,
    ) -> Result<Option<ConsumerUsage>, Error> {
        let Consumer { name, floor, keeps_versioning, .. } = from_document(bucket.id, document);
        let waits = match self.backlog(&bucket.name, floor.as_ref(), &Interest::default()).await {
            // A floor that this store does not know counts as nothing read.
            Err(Error::Expired) => self.backlog(&bucket.name, None, &Interest::default()).await?,
            Err(Error::NoSuchBucket(_)) => return Ok(None),
            waits => waits?,
        };
        let moved_millis = document.order.hlc.millis();
        Ok(Some(ConsumerUsage { bucket: bucket.name.clone(), name, waits, moved_millis, keeps_versioning }))
    }

    /// Registers a change feed consumer. From then on, changes that it has not durably processed are retained.
    ///
    /// If it is already registered, this returns its last durable position (`floor`), from which a consumer that has
    /// lost its own state can resume.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Invalid`] for a name that is empty or too long,
    /// [`Error::Unavailable`]: it may be registered; call again.
    pub async fn register(
        &self,
        bucket: &str,
        consumer: &str,
        keeps_versioning: bool,
    ) -> Result<Option<Cursor>, Error> {
        if consumer.is_empty() || consumer.len() > NAME_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "a change feed consumer's name must be 1 to {NAME_BYTES_MAX} bytes long"
            )));
        }
        let change = |held: Option<Consumer>| {
            let held = held.unwrap_or_else(|| Consumer { name: consumer.to_owned(), ..Consumer::default() });
            Ok(Some(Consumer { keeps_versioning, ..held }))
        };
        let bucket = self.buckets.bucket_to_read(bucket).await?;
        self.buckets.open_to_others(&bucket).await?;
        let registered = self.change_consumer(bucket.id, consumer, &change).await?;
        Ok(registered.and_then(|c| c.floor))
    }

    /// Records how far a consumer has read (`cursor`), and how far it has durably processed the changes (`floor`).
    ///
    /// # Errors
    /// - [`Error::Expired`]: a cursor belongs to another store.
    /// - [`Error::Invalid`]: the consumer is not registered.
    /// - [`Error::NoSuchBucket`].
    /// - [`Error::Unavailable`]: the position may or may not have been committed; retry.
    pub async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error> {
        self.check_cursors([cursor, floor]).await?;
        // A consumer that no longer reports its progress would not withdraw an earlier report either.
        let place =
            |held| Consumer { cursor: Some(cursor.clone()), floor: Some(floor.clone()), progress: None, ..held };
        self.move_consumer(self.buckets.bucket_to_read(bucket).await?.id, consumer, &place).await
    }

    /// Records which versions have reached a consumer's destination. If `place` is given, the same write also saves the
    /// consumer's positions, as [`Self::commit`] does.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub async fn commit_progress(
        &self,
        bucket: &str,
        consumer: &str,
        place: Option<(Cursor, Cursor)>,
        progress: Progress,
    ) -> Result<(), Error> {
        if let Some((cursor, floor)) = &place {
            self.check_cursors([cursor, floor]).await?;
        }
        let (cursor, floor) = place.unzip();
        let change = |held: Consumer| {
            let mut progress = progress.clone();
            if let Some(earlier) = &held.progress {
                progress.keep_start_of(earlier);
            }
            let (cursor, floor) = (cursor.clone().or(held.cursor), floor.clone().or(held.floor));
            Consumer { cursor, floor, progress: Some(Arc::new(progress)), ..held }
        };
        self.move_consumer(self.buckets.bucket_to_read(bucket).await?.id, consumer, &change).await
    }

    /// Registers an internal consumer at the end of the change feed, unless it is already registered. Unlike a remote
    /// site, it cannot bring deleted versions back, so tombstones can be dropped once it has read them.
    ///
    /// # Errors
    /// As [`Self::register`].
    pub async fn register_at_head(&self, bucket: &str, consumer: &str, note: &str) -> Result<(), Error> {
        let (id, head) = (self.buckets.bucket_to_read(bucket).await?.id, self.head(bucket).await?);
        let change = |held: Option<Consumer>| {
            let (cursor, floor) = (Some(head.clone()), Some(head.clone()));
            let note = Some(note.to_owned());
            let new = || Consumer { name: consumer.to_owned(), cursor, floor, note, ..Consumer::default() };
            Ok(Some(held.unwrap_or_else(new)))
        };
        self.change_consumer(id, consumer, &change).await.map(drop)
    }

    /// Returns the registered consumer with this name, if there is one.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn consumer(&self, bucket: &str, consumer: &str) -> Result<Option<Consumer>, Error> {
        let bucket = self.buckets.bucket_to_read(bucket).await?.id;
        let held = self.system.document(&format!("{}{consumer}", prefix(bucket))).await?;
        Ok(held.map(|document| from_document(bucket, &document)))
    }

    /// Returns the names of a bucket's change feed consumers.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn consumer_names(&self, bucket: &str) -> Result<Vec<String>, Error> {
        let bucket = self.buckets.bucket_to_read(bucket).await?.id;
        Ok(self.consumers(bucket).await?.into_iter().map(|consumer| consumer.name).collect())
    }

    /// Records that the consumer has processed everything before `cursor`, together with its opaque state.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub async fn commit_with_note(
        &self,
        bucket: &str,
        consumer: &str,
        cursor: &Cursor,
        note: &str,
    ) -> Result<(), Error> {
        let (cursor, note) = (Some(cursor.clone()), Some(note.to_owned()));
        let place = |held| Consumer { cursor: cursor.clone(), floor: cursor.clone(), note: note.clone(), ..held };
        self.move_consumer(self.buckets.bucket_to_read(bucket).await?.id, consumer, &place).await
    }

    /// Removes a change feed consumer, which releases the data retained for it. It succeeds if the consumer is unknown.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`]: call again.
    pub async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error> {
        let id = self.buckets.bucket_to_read(bucket).await?.id;
        Box::pin(self.end_order(&format!("{}{consumer}", prefix(id)))).await?;
        self.change_consumer(id, consumer, &|_| Ok(None)).await.map(|_| ())
    }

    /// Deletes the change feed consumers of buckets that no longer exist.
    pub(crate) async fn clean_consumers(&self) -> Result<(), Error> {
        // Consumers are read before buckets. A consumer is registered after its bucket is created, so if that is not
        // listed, it was deleted.
        let documents = self.system.documents(PREFIX).await?;
        let kept: BTreeSet<String> = self.buckets.list().await?.into_iter().map(|bucket| prefix(bucket.id)).collect();
        for document in documents {
            if document.key.get(..prefix(BucketId::SYSTEM).len()).is_none_or(|prefix| !kept.contains(prefix)) {
                Box::pin(self.end_order(&document.key)).await?;
                self.system.delete_document(&document).await?;
            }
        }
        Ok(())
    }

    /// Returns the change feed consumers of a bucket, sorted by name.
    pub(crate) async fn consumers(&self, bucket: BucketId) -> Result<Vec<Consumer>, Error> {
        let documents = self.system.documents(&prefix(bucket)).await?;
        Ok(documents.iter().map(|d| from_document(bucket, d)).collect())
    }

    /// Whether any change feed consumer requires the bucket's versioning to stay enabled.
    pub async fn needs_versioning(&self, bucket: BucketId) -> Result<bool, Error> {
        Ok(self.consumers(bucket).await?.iter().any(|c| c.keeps_versioning))
    }

    /// Refuses cursors of another store with [`Error::Expired`].
    async fn check_cursors(&self, cursors: [&Cursor; 2]) -> Result<(), Error> {
        let view = self.sets.ready().await?;
        cursors.into_iter().try_for_each(|cursor| Resumed::new(&view, Some(cursor)).map(drop))
    }

    async fn move_consumer(
        &self,
        bucket: BucketId,
        name: &str,
        place: &(dyn Fn(Consumer) -> Consumer + Sync),
    ) -> Result<(), Error> {
        let change = |held: Option<Consumer>| match held {
            Some(held) => Ok(Some(place(held))),
            None => Err(Error::Invalid(format!("change feed consumer {name} is not registered"))),
        };
        self.change_consumer(bucket, name, &change).await.map(drop)
    }

    async fn change_consumer(
        &self,
        bucket: BucketId,
        name: &str,
        change: ConsumerChange<'_>,
    ) -> Result<Option<Consumer>, Error> {
        let key = format!("{}{name}", prefix(bucket));
        for _ in 0..RACES_MAX {
            let held = self.system.document(&key).await?;
            let before = held.as_ref().map(|d| from_document(bucket, d));
            let after = change(before.clone())?;
            let progress = after.as_ref().and_then(|after| after.progress.clone());
            self.deliveries.set_progress(bucket, name, progress);
            let is_unmarked = held.as_ref().and_then(saved_progress).is_some_and(|it| !it.pending.contains(&MARKER));
            if is_unmarked && self.ordered_consumers(bucket).await?.iter().any(|it| it == name) {
                Box::pin(self.set_order_of(bucket, name, Setting::Restarted)).await?;
            } else if after == before {
                return Ok(after);
            }
            let seen = held.map(|d| d.order);
            let written = self.system.swap_document(&key, seen.as_ref(), after.as_ref().map(to_content).as_ref()).await;
            // A failed write may have taken effect too.
            self.recent_consumers.clear();
            if after.as_ref().is_some_and(|after| before.is_none_or(|before| after.may_be_behind(&before))) {
                self.rewinds.fetch_add(1, Ordering::SeqCst);
            }
            match written {
                Err(err) if is_race(&err) => {}
                written => return written.map(|_| after),
            }
        }
        Err(Error::unavailable(format!(
            "change feed consumer {name} is being modified concurrently; retry the request"
        )))
    }
}

/// A function that maps a consumer to its new state. `None` means that it is not, or no longer, registered.
type ConsumerChange<'a> = &'a (dyn Fn(Option<Consumer>) -> Result<Option<Consumer>, Error> + Sync);

const PREFIX: &str = "consumer/";

fn prefix(bucket: BucketId) -> String {
    format!("{PREFIX}{}/", bucket.0.as_simple())
}

fn to_content(consumer: &Consumer) -> DocumentContent {
    let mut fields = BTreeMap::from([("keeps-versioning".to_owned(), consumer.keeps_versioning.to_string())]);
    let cursors = [("cursor", &consumer.cursor), ("floor", &consumer.floor)];
    fields.extend(consumer.note.clone().map(|note| ("note".to_owned(), note)));
    if let Some(mut progress) = consumer.progress.as_deref().cloned() {
        progress.pending.insert(MARKER);
        fields.insert("progress".to_owned(), serde_json::to_string(&progress).expect("all map keys are strings"));
    }
    fields.extend(cursors.iter().filter_map(|(name, c)| Some(((*name).to_owned(), STANDARD.encode(&c.as_ref()?.0)))));
    DocumentContent { fields, ..DocumentContent::default() }
}

fn saved_progress(document: &SystemDocument) -> Option<Progress> {
    serde_json::from_str(document.content.fields.get("progress")?).ok()
}

fn from_document(bucket: BucketId, document: &SystemDocument) -> Consumer {
    let fields = &document.content.fields;
    // A cursor that cannot be decoded counts as nothing read: the consumer gets everything again and loses nothing.
    let cursor = |name| STANDARD.decode(fields.get(name)?).ok().map(|bytes| Cursor(bytes.into()));
    Consumer {
        name: document.key.strip_prefix(&prefix(bucket)).unwrap_or(&document.key).to_owned(),
        cursor: cursor("cursor"),
        floor: cursor("floor"),
        keeps_versioning: fields.get("keeps-versioning").is_some_and(|v| v == "true"),
        note: fields.get("note").cloned(),
        progress: saved_progress(document).map(|mut progress| {
            progress.pending.remove(&MARKER);
            Arc::new(progress)
        }),
    }
}
