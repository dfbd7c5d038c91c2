//! Keeps the states that an ordered consumer has not received yet, and the extent of each batch from another site.
//!
//! A drive lists a version only at its last change. Before that entry moves, a note records it and its places in the logs. Each
//! note is a system object, and all are cached, which relies on every change going through this process.
pub(super) mod notes;

use super::Feed;
use super::ordered::Setting;
use crate::metadata::bucket::kept::Kept;
use crate::metadata::bucket::past::source_id;
use crate::metadata::system::document::{DocumentContent, SystemDocument};
use crate::metadata::system::turns::Turns;
use crate::{Consumer, Error};
use futures::future::{FutureExt, join_all};
use notes::{Image, Note, Notes, has_passed};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use storage_drive::LogPlaces;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{BucketId, UNSENT};
use storage_model::version::{Hlc, Version, VersionId};
use tokio::sync::{MutexGuard, OnceCell};
use uuid::Uuid;

/// The memory for the notes of all buckets, which is enough for about 60,000 changed versions.
pub(crate) const MEMORY_BYTES_MAX: usize = 64 << 20;
/// The field of a system object that holds its note, as JSON.
const FIELD: &str = "note";
/// How many notes are read or deleted at the same time.
const AT_ONCE: usize = 256;

pub(crate) type AllNotes = Mutex<BTreeMap<BucketId, Notes>>;

#[derive(Default)]
pub(super) struct Unsent {
    notes: OnceCell<AllNotes>,
    /// Held for a version from its before-image until its change is written, or a state in between would have none.
    versions: Turns<1_024>,
    /// The buckets with kept records that their before-images no longer need.
    sent: Mutex<BTreeSet<BucketId>>,
}

/// Whether an ordered consumer may still need the data of a kept record.
pub(crate) fn is_unsent(all: &AllNotes, kept: &Kept) -> bool {
    all.lock().get(&kept.bucket()).is_some_and(|notes| notes.has_image_of(kept.entry.source_id()))
}

fn key_of(bucket: BucketId, at: Hlc) -> String {
    format!("{UNSENT}{}/{:016x}", bucket.0.as_simple(), at.bits())
}

fn parse(document: &SystemDocument) -> Option<(BucketId, Hlc, Note)> {
    let (bucket, at) = document.key.strip_prefix(UNSENT)?.split_once('/')?;
    let note = serde_json::from_str(document.content.fields.get(FIELD)?).ok()?;
    Some((BucketId(Uuid::parse_str(bucket).ok()?), Hlc::from_bits(u64::from_str_radix(at, 16).ok()?), note))
}

impl Feed {
    /// Sets whether a consumer reads in order, and returns since when it has missed no state.
    pub(crate) async fn set_order(&self, bucket: &str, consumer: &str, setting: Setting) -> Result<Hlc, Error> {
        self.set_order_of(self.buckets.bucket_to_read(bucket).await?.id, consumer, setting).await
    }

    pub(super) async fn set_order_of(&self, bucket: BucketId, consumer: &str, setting: Setting) -> Result<Hlc, Error> {
        let known = self.with_notes(bucket, |notes| notes.consumers.get(consumer).copied()).await?;
        let since = match (setting, known) {
            (Setting::Ordered, Some(since)) => return Ok(since),
            (Setting::Unordered, None) => return Ok(Hlc::ZERO),
            (Setting::Unordered, Some(_)) => None,
            (Setting::Ordered | Setting::Restarted, _) => {
                // The changes that happen during the write need before-images too.
                let since = self.sets.clock.tick(Hlc::ZERO);
                self.with_notes(bucket, |notes| notes.insert(since, Note::Consumer(consumer.into()))).await?;
                self.write_note(bucket, since, Note::Consumer(consumer.into())).await?;
                Some(since)
            }
        };
        let is_outdated = |at: Hlc, note: &Note| {
            matches!(note, Note::Consumer(name) if name == consumer) && since.is_none_or(|since| at < since)
        };
        self.delete_notes(bucket, &is_outdated).await?;
        Ok(since.unwrap_or_default())
    }

    /// Records that the changes since `begun` form a batch from another site, which no consumer may divide.
    pub(crate) async fn note_batch(&self, bucket: BucketId, begun: Hlc) -> Result<(), Error> {
        if self.ordered_consumers(bucket).await?.is_empty() {
            return Ok(());
        }
        self.write_note(bucket, self.sets.clock.tick(begun), Note::Batch(begun.bits())).await
    }

    /// Writes the before-image of a version if an ordered consumer lacks its present state, and returns whether one does. Hold
    /// the lock until the change is written. With `keeps_data`, the caller then writes a kept record that only the image needs.
    pub(crate) async fn before_change(
        &self,
        bucket: BucketId,
        key: &str,
        id: VersionId,
        keeps_data: bool,
    ) -> Result<(Option<MutexGuard<'_, ()>>, bool), Error> {
        let consumers = self.ordered_consumers(bucket).await?;
        if consumers.is_empty() {
            return Ok((None, false));
        }
        let turn = Some(self.unsent.versions.take(&format!("{key}{id}")).await);
        let Some((held, _)) = self.sets.read_one(bucket, key, id).await? else { return Ok((turn, false)) };
        let mut entries = Vec::new();
        for set in self.sets.view().for_key(bucket, key) {
            entries.extend(set.logs().entries_of(bucket, &held.version).await?);
        }
        let places: LogPlaces = entries.iter().map(|(drive, logged)| (*drive, logged.lsn)).collect();
        let floors = self.recent_floors(bucket).await?;
        let is_sent = consumers.iter().all(|name| has_passed(&floors.places_of(name), &places));
        // A drive that got the state by a repair has a later reading.
        let first = entries.into_iter().map(|(_, logged)| logged.record).min_by_key(|record| record.changed_at());
        let Some(first) = first.filter(|_| !is_sent) else { return Ok((turn, false)) };
        if keeps_data || !self.with_notes(bucket, |notes| notes.has_images_at(&places)).await? {
            let kept_bytes = held.version.birth.as_ref().filter(|_| keeps_data).map(|birth| birth.size_bytes);
            let image = Image::new(first.into_record(), source_id(&held.version), places, kept_bytes);
            self.write_note(bucket, self.sets.clock.tick(Hlc::ZERO), Note::Image(image)).await?;
        }
        Ok((turn, true))
    }

    /// Deletes the notes that all ordered consumers have passed.
    ///
    /// The slowest consumer of a bucket loses its notes if they keep more data than the store has free, or if all notes take
    /// more than `memory_bytes` and this bucket's take the most.
    pub(crate) async fn free_sent(&self, memory_bytes: usize) -> Result<(), Error> {
        let all = self.notes().await?;
        all.lock().retain(|_, notes| !notes.all.is_empty());
        let busy: Vec<_> =
            all.lock().iter().filter(|(_, it)| it.all.len() > it.consumers.len()).map(|(id, _)| *id).collect();
        for bucket in &busy {
            self.free_passed(*bucket, false).await?;
        }
        let usage: Vec<_> = busy.iter().filter_map(|id| Some((all.lock().get(id)?.usage(), *id))).collect();
        let is_over = usage.iter().map(|((memory, _), _)| memory).sum::<usize>() > memory_bytes;
        let largest = usage.iter().max().filter(|_| is_over).map(|(_, bucket)| *bucket);
        for ((_, kept_bytes), bucket) in usage {
            let free_bytes: u64 = self.sets.view().with_data().map(|set| set.capacity().recent().free_bytes).sum();
            if largest == Some(bucket) || kept_bytes > free_bytes {
                self.free_passed(bucket, true).await?;
            }
        }
        Ok(())
    }

    /// Deletes the before-images of erased versions. The order is then exact only from now on.
    pub(crate) async fn erase_images(
        &self,
        bucket: BucketId,
        is_erased: &(dyn Fn(&Version) -> bool + Sync),
    ) -> Result<(), Error> {
        let is_meant = |_, note: &Note| matches!(note, Note::Image(image) if image.record().is_some_and(|it| is_erased(&it.version)));
        if !self.with_notes(bucket, |notes| notes.all.iter().any(|(at, note)| is_meant(*at, note))).await? {
            return Ok(());
        }
        for consumer in self.ordered_consumers(bucket).await? {
            self.set_order_of(bucket, &consumer, Setting::Restarted).await?;
        }
        self.delete_notes(bucket, &is_meant).await
    }

    /// Whether kept records of a bucket have become unnecessary since the last call.
    pub(crate) fn take_sent(&self, bucket: BucketId) -> bool {
        self.unsent.sent.lock().remove(&bucket)
    }

    async fn free_passed(&self, bucket: BucketId, drops_slowest: bool) -> Result<(), Error> {
        let now = self.sets.clock.tick(Hlc::ZERO);
        let ordered = self.ordered_consumers(bucket).await?;
        let mut waiting = Vec::new();
        for consumer in self.consumers(bucket).await? {
            if ordered.contains(&consumer.name) {
                waiting.extend(self.first_unsent(bucket, &consumer).await?.map(|at| (at, consumer.name)));
            }
        }
        waiting.sort();
        if drops_slowest && !waiting.is_empty() {
            let (_, consumer) = waiting.remove(0);
            self.set_order_of(bucket, &consumer, Setting::Restarted).await?;
            tracing::warn!(
                %consumer,
                "Too many versions were changed or deleted before they were replicated. Their earlier states are dropped, \
                 and the replica is not consistent until it has caught up."
            );
        }
        let passed = waiting.first().map_or(now, |(at, _)| now.min(*at));
        self.delete_notes(bucket, &|at, note| at < passed && !matches!(note, Note::Consumer(_))).await
    }

    /// Returns the lowest reading among the entries that directly follow a consumer's floor.
    async fn first_unsent(&self, bucket: BucketId, consumer: &Consumer) -> Result<Option<Hlc>, Error> {
        let mut reader = match self.reader(bucket, consumer.floor.as_ref()).await {
            Err(Error::Expired) => return Ok(Some(Hlc::ZERO)),
            reader => reader?,
        };
        for set in &mut reader.sets {
            set.read(1, false).await?;
        }
        let first = |notes: &mut Notes| {
            reader.sets.iter().flat_map(|set| set.pages(notes, 1)).flat_map(|it| it.entries).map(|it| it.at).min()
        };
        self.with_notes(bucket, first).await
    }

    /// Stops keeping states for the consumer whose registration has this key.
    pub(super) async fn end_order(&self, registration: &str) -> Result<(), Error> {
        let mut parts = registration.splitn(3, '/').skip(1);
        let bucket = parts.next().and_then(|id| Uuid::parse_str(id).ok());
        let Some((bucket, consumer)) = bucket.zip(parts.next()) else { return Ok(()) };
        self.set_order_of(BucketId(bucket), consumer, Setting::Unordered).await.map(drop)
    }

    pub(super) async fn ordered_consumers(&self, bucket: BucketId) -> Result<Vec<String>, Error> {
        self.with_notes(bucket, |notes| notes.consumers.keys().cloned().collect()).await
    }

    pub(super) async fn with_notes<T>(
        &self,
        bucket: BucketId,
        action: impl FnOnce(&mut Notes) -> T,
    ) -> Result<T, Error> {
        Ok(action(self.notes().await?.lock().entry(bucket).or_default()))
    }

    pub(crate) async fn notes(&self) -> Result<&AllNotes, Error> {
        self.unsent.notes.get_or_try_init(|| self.load_notes().boxed()).await
    }

    async fn load_notes(&self) -> Result<AllNotes, Error> {
        let (mut all, mut after) = (BTreeMap::<BucketId, Notes>::new(), None::<String>);
        loop {
            // A note in doubt is true whether or not its write succeeded.
            let (documents, through) =
                self.system.documents_page_with(UNSENT, after.as_deref(), AT_ONCE, InDoubt::ListObjects).await?;
            for (bucket, at, note) in documents.iter().filter_map(parse) {
                all.entry(bucket).or_default().insert(at, note);
            }
            after = through;
            if after.is_none() {
                return Ok(Mutex::new(all));
            }
        }
    }

    async fn write_note(&self, bucket: BucketId, at: Hlc, note: Note) -> Result<(), Error> {
        let text = serde_json::to_string(&note).expect("it consists of numbers and text");
        let content = DocumentContent { fields: [(FIELD.to_owned(), text)].into(), ..Default::default() };
        Box::pin(self.system.put_document(&key_of(bucket, at), &content)).await?;
        self.with_notes(bucket, |notes| notes.insert(at, note)).await
    }

    async fn delete_notes(
        &self,
        bucket: BucketId,
        is_meant: &(dyn Fn(Hlc, &Note) -> bool + Sync),
    ) -> Result<(), Error> {
        let select = |notes: &mut Notes| -> Vec<Hlc> {
            notes.all.iter().filter(|(at, note)| is_meant(**at, note)).map(|(at, _)| *at).collect()
        };
        for some in self.with_notes(bucket, select).await?.chunks(AT_ONCE) {
            let keys: Vec<_> = some.iter().map(|at| key_of(bucket, *at)).collect();
            let deletes: Vec<_> = keys.iter().map(|key| self.system.delete_key(key)).collect();
            join_all(deletes).await.into_iter().collect::<Result<(), Error>>()?;
            let forget = |notes: &mut Notes| some.iter().filter_map(|at| notes.remove(*at)?.kept_bytes).count();
            if self.with_notes(bucket, forget).await? > 0 {
                self.unsent.sent.lock().insert(bucket);
            }
        }
        Ok(())
    }
}
