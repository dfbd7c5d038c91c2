//! [`Notes`]: what the ordered feed of one bucket needs besides the drives' logs. This module does no I/O.
use crate::metadata::feed::ordered::page::{Entry, State};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_drive::{LogPlaces, Lsn};
use storage_model::record::Record;
use storage_model::version::{Hlc, VersionId};
use uuid::Uuid;

/// About the memory of a note without its record, and that of each of its places.
const NOTE_BYTES: usize = 400;
const PLACE_BYTES: usize = 64;

/// A reader's position in the log of each drive, by the drive's incarnation.
pub(crate) type Places = BTreeMap<Uuid, Lsn>;

/// One system object. Its key has the clock reading at which it was written.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Note {
    /// From now on, every state is kept until the consumer with this name has passed it.
    Consumer(String),
    /// A batch from another site was applied between this reading and now.
    Batch(u64),
    Image(Image),
}

/// A before-image: a log entry that a later change to its version is about to replace.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Image {
    /// The record without its blobs, in base64.
    record: String,
    source_id: Uuid,
    places: LogPlaces,
    /// The size of the version, if its kept record exists only for this image.
    pub(crate) kept_bytes: Option<u64>,
}

impl Image {
    pub(crate) fn new(record: Record, source_id: VersionId, places: LogPlaces, kept_bytes: Option<u64>) -> Image {
        // Two sites that erase a key both delete it, so the image of a tombstone can be written behind the erasure.
        let record = if record.version.purged().is_some() { record.without_description() } else { record };
        let record = STANDARD.encode(Record { blobs: Vec::new(), ..record }.to_bytes());
        Image { record, source_id: Uuid::from_bytes(*source_id.as_bytes()), places, kept_bytes }
    }

    pub(crate) fn record(&self) -> Option<Record> {
        Record::from_bytes(&STANDARD.decode(&self.record).ok()?).ok()
    }

    fn entry(&self, lsn: Lsn, reader: &Places) -> Option<Entry> {
        let record = self.record()?;
        let (at, is_moved) = (record.changed_at(), record.is_moved());
        let state = if has_passed(reader, &self.places) { State::Skipped } else { State::Committed(record.into()) };
        Some(Entry { lsn, at, is_moved, state })
    }
}

/// Whether a reader has received the state that is logged at these places.
pub(crate) fn has_passed(reader: &Places, places: &LogPlaces) -> bool {
    places.iter().any(|(drive, lsn)| reader.get(drive).is_some_and(|place| place >= lsn))
}

#[derive(Default)]
pub(crate) struct Notes {
    pub(crate) all: BTreeMap<Hlc, Note>,
    /// Since when each ordered consumer has missed no state.
    pub(crate) consumers: BTreeMap<String, Hlc>,
    /// The beginning of each relayed batch, by its end.
    batches: BTreeMap<Hlc, Hlc>,
    by_place: BTreeMap<Uuid, BTreeMap<Lsn, Hlc>>,
    by_version: BTreeSet<(Uuid, Hlc)>,
}

impl Notes {
    pub(crate) fn insert(&mut self, at: Hlc, note: Note) {
        match &note {
            Note::Consumer(name) => {
                let since = self.consumers.entry(name.clone()).or_default();
                *since = at.max(*since);
            }
            Note::Batch(begun) => _ = self.batches.insert(at, Hlc::from_bits(*begun)),
            Note::Image(image) => {
                self.by_version.insert((image.source_id, at));
                for (drive, lsn) in &image.places {
                    self.by_place.entry(*drive).or_default().insert(*lsn, at);
                }
            }
        }
        self.all.insert(at, note);
    }

    pub(crate) fn remove(&mut self, at: Hlc) -> Option<Image> {
        self.consumers.retain(|_, since| *since != at);
        self.batches.remove(&at);
        let Some(Note::Image(image)) = self.all.remove(&at) else { return None };
        self.by_version.remove(&(image.source_id, at));
        for (drive, lsn) in &image.places {
            if let Some(log) = self.by_place.get_mut(drive).filter(|log| log.get(lsn) == Some(&at)) {
                log.remove(lsn);
            }
        }
        Some(image)
    }

    /// Returns the memory that the notes take, and the size of the data that only they keep.
    pub(crate) fn usage(&self) -> (usize, u64) {
        let images = || self.by_version.iter().filter_map(|(_, at)| self.image(*at));
        let memory: usize = images().map(|image| image.record.len() + image.places.len() * PLACE_BYTES).sum();
        (memory + self.all.len() * NOTE_BYTES, images().filter_map(|image| image.kept_bytes).sum())
    }

    fn image(&self, at: Hlc) -> Option<&Image> {
        if let Some(Note::Image(image)) = self.all.get(&at) { Some(image) } else { None }
    }

    pub(crate) fn has_image_of(&self, source_id: VersionId) -> bool {
        let id = Uuid::from_bytes(*source_id.as_bytes());
        self.by_version.range((id, Hlc::ZERO)..).next().is_some_and(|(found, _)| *found == id)
    }

    pub(crate) fn has_images_at(&self, places: &LogPlaces) -> bool {
        places.iter().all(|(drive, lsn)| self.by_place.get(drive).is_some_and(|log| log.contains_key(lsn)))
    }

    /// Returns the latest time up to `at` that is not inside a relayed batch.
    pub(crate) fn last_cut(&self, mut at: Hlc) -> Hlc {
        while let Some((_, begun)) = self.batches.range(at.next()..).next().filter(|(_, begun)| **begun < at) {
            at = *begun;
        }
        at
    }

    /// Returns the replaced entries of a drive's log that follow a reader's position.
    pub(crate) fn replaced(&self, drive: Uuid, reader: &Places) -> impl Iterator<Item = Entry> {
        self.images_after(drive, reader).filter_map(move |(lsn, image)| image.entry(lsn, reader))
    }

    /// Returns the replaced entries that have no known place on a drive that has `answered`. A drive that was offline during the
    /// change has lost its entry since, without a note of where it was.
    pub(crate) fn stranded(&self, reader: &Places, answered: &BTreeSet<Uuid>) -> Vec<Entry> {
        let absent = self.by_place.keys().filter(|drive| !answered.contains(*drive));
        absent
            .flat_map(|drive| self.images_after(*drive, reader))
            .filter(|(_, image)| image.places.iter().all(|(drive, _)| !answered.contains(drive)))
            .filter_map(|(lsn, image)| image.entry(lsn, reader))
            .collect()
    }

    fn images_after(&self, drive: Uuid, reader: &Places) -> impl Iterator<Item = (Lsn, &Image)> {
        let from = reader.get(&drive).map_or(0, |place| place + 1);
        let places = self.by_place.get(&drive).into_iter().flat_map(move |log| log.range(from..));
        places.filter_map(move |(lsn, at)| Some((*lsn, self.image(*at)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_note_of_a_relayed_batch_is_read() {
        let mut notes = Notes::default();
        notes.insert(Hlc::from_bits(90), serde_json::from_str(r#"{"batch":50}"#).unwrap());
        assert_eq!(notes.last_cut(Hlc::from_bits(70)).bits(), 50);
    }
}
