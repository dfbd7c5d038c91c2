//! What a catalog stores besides its rows: the state of its scans and its consumers. This module does no I/O.
use super::failed_keys::FailedKeys;
use super::hidden::Suspects;
use super::prefixes::Prefixes;
use super::problem::Problem;
use isthmus_journal::catalog::{RESTARTED_NOTE, REWOUND_NOTE};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::marker::PhantomData;

/// The name of a note whose value has the type `T`.
pub struct Note<T>(pub &'static str, PhantomData<fn() -> T>);

/// The scan that is running or was interrupted.
pub const RUNNING: Note<Scan> = Note("running", PhantomData);
/// The last scan that could read every key but those in [`FAILED_KEYS`].
pub const COMPLETE: Note<Scan> = Note("complete", PhantomData);
/// When a scan first reached the end of the bucket. All times are Unix milliseconds.
pub const LISTED: Note<u64> = Note("listed", PhantomData);
/// The key prefixes that the last scan to reach the end of the bucket has listed.
pub const LISTED_PREFIXES: Note<Prefixes> = Note("listed-prefixes", PhantomData);
/// The keys that are retried one by one.
pub const FAILED_KEYS: Note<FailedKeys> = Note("failed-keys", PhantomData);
/// When the last complete scan of tags and locks ended.
pub const ATTRIBUTES_READ: Note<u64> = Note("attributes-read", PhantomData);
/// Why the last scan failed.
pub const FAILURE: Note<Problem> = Note("failure", PhantomData);
/// The bucket's creation time, as the store reports it.
pub const CREATED: Note<u64> = Note("created", PhantomData);
/// The time since which the bucket has been missing, in Unix milliseconds.
pub const MISSING: Note<u64> = Note("missing", PhantomData);
/// When the bucket was found to be a different one with the same name.
pub const RECREATED: Note<u64> = Note("recreated", PhantomData);
/// When replicas were first found of which the catalog had no record.
pub const REBUILT: Note<u64> = Note("rebuilt", PhantomData);
/// When the server of the journal's database last changed.
pub const RESTARTED: Note<u64> = Note(RESTARTED_NOTE, PhantomData);
/// When the journal's database was last replaced by a copy that may well lack commits.
pub const REWOUND: Note<u64> = Note(REWOUND_NOTE, PhantomData);
/// When a rebuilt catalog was last found to be equal to the bucket at each peer.
pub const VERIFIED: Note<BTreeMap<String, u64>> = Note("verified", PhantomData);
/// The prefix of the notes that hold a [`Consumer`].
pub const CONSUMER: &str = "consumer/";

/// The progress of one pass over a bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scan {
    pub started_millis: u64,
    pub updated_millis: u64,
    pub reads_attributes: bool,
    /// The last key that has been merged.
    pub after: String,
    pub versions: u64,
    pub bytes: u64,
    pub prefixes: Prefixes,
    pub suspects: Suspects,
    /// The first failure that did not fit in [`FAILED_KEYS`].
    pub problem: Option<Problem>,
}

/// A registered reader of the change feed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Consumer {
    /// The position up to which all changes are durable at the consumer's destination.
    pub floor: Option<u64>,
    pub moved_millis: u64,
}

/// The notes of one catalog, as JSON by name.
#[derive(Default)]
pub struct Notes(pub BTreeMap<String, String>);

impl Notes {
    pub fn get<T: DeserializeOwned>(&self, note: &Note<T>) -> Option<T> {
        serde_json::from_str(self.0.get(note.0)?).ok()
    }

    /// Returns the consumers by name. One that cannot be parsed has delivered nothing.
    pub fn consumers(&self) -> BTreeMap<String, Consumer> {
        let consumer = |(name, json): (&String, &String)| {
            Some((name.strip_prefix(CONSUMER)?.to_owned(), serde_json::from_str(json).unwrap_or_default()))
        };
        self.0.iter().filter_map(consumer).collect()
    }

    /// Returns the feed position up to which every consumer has delivered all changes.
    pub fn delivered(&self) -> u64 {
        self.consumers().values().map(|consumer| consumer.floor.unwrap_or(0)).min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_notes_of_a_new_database_server_are_read() {
        let notes = Notes([("restarted".into(), "9".into()), ("rewound".into(), "7".into())].into());
        assert_eq!((notes.get(&RESTARTED), notes.get(&REWOUND)), (Some(9), Some(7)));
    }
}
