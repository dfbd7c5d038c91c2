//! Remembers which versions of an imported bucket are known to have been deleted on request, from events and forwarded
//! writes. A listing cannot tell such a version from one that the store has lost.
use super::events::{Hint, HintKind};
use super::merge::version_id_of;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use storage_core::clock::Clock;
use storage_model::version::VersionId;

/// The deletes in one generation, which takes about 2 MiB. The generation before the previous one is forgotten.
const GENERATION_MAX: usize = 100_000;

/// The latest known deletes of one bucket.
pub struct KnownDeletes {
    clock: Arc<dyn Clock>,
    hasher: RandomState,
    /// The current and the previous generation. Each has the times of deletes, by the hash of the key and version ID.
    generations: Mutex<[HashMap<u64, u64>; 2]>,
}

impl KnownDeletes {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        KnownDeletes { clock, hasher: RandomState::new(), generations: Mutex::default() }
    }

    /// Records the delete that an event announces. MinIO announces the removal of a delete marker like its creation.
    pub(super) fn record_event(&self, hint: &Hint) {
        if matches!(hint.kind, HintKind::Removed | HintKind::MarkerCreated) {
            let id = hint.store_id.as_ref().map_or(VersionId::NULL, |id| version_id_of(&hint.key, id));
            self.note(&hint.key, id, self.clock.now_millis());
        }
    }

    /// Notes that a version was deleted at this time, in Unix milliseconds.
    pub fn note(&self, key: &str, id: VersionId, millis: u64) {
        let [current, previous] = &mut *self.generations.lock();
        if current.len() >= GENERATION_MAX {
            *previous = std::mem::take(current);
        }
        let latest = current.entry(self.hasher.hash_one((key, id))).or_default();
        *latest = millis.max(*latest);
    }

    /// Returns when a version was last known to be deleted.
    pub fn time_of(&self, key: &str, id: VersionId) -> Option<u64> {
        let hash = self.hasher.hash_one((key, id));
        self.generations.lock().iter().filter_map(|generation| generation.get(&hash).copied()).max()
    }
}
