//! Deduplicates the change feed, so that a change is not delivered again when a slower drive logs it later.
//!
//! Every drive logs each change, so a reader finds it once per drive. This cache remembers the log positions of
//! recently delivered changes. If one position of exactly the same state lies before a reader's cursor, that reader has
//! already received it. An evicted entry can cause a duplicate, but never a lost change.
use super::cursor::Position;
use std::collections::{BTreeMap, VecDeque};
use storage_drive::Lsn;
use storage_model::record::BucketId;
use storage_model::version::{Version, VersionId};
use uuid::Uuid;

/// The maximum number of versions in the cache, which takes about 2 MB with keys of usual length. That covers seconds of
/// writing at full rate, and drives log a change within milliseconds of each other.
const VERSIONS_MAX: usize = 8_192;

type VersionName = (BucketId, String, VersionId);

/// The log positions of recently delivered changes, used to suppress duplicates.
#[derive(Debug, Default)]
pub struct Sightings {
    /// The incarnations of the drives that the log positions refer to.
    incarnations: Vec<Uuid>,
    /// The hash of the state, and its position in the log of each slot.
    seen: BTreeMap<VersionName, (u64, BTreeMap<usize, Lsn>)>,
    /// The versions in `seen`, oldest first, which is the order in which they are evicted.
    order: VecDeque<VersionName>,
}

impl Sightings {
    /// Whether a reader at `position` has already received this state of the version.
    pub fn is_past(&self, bucket: BucketId, version: &Version, position: &Position) -> bool {
        let name = (bucket, version.key.clone(), version.id);
        let Some((state, places)) = self.seen.get(&name) else { return false };
        self.incarnations.iter().copied().eq(position.incarnations())
            && places.iter().any(|(slot, lsn)| *lsn <= position.place(*slot))
            && *state == version.state_hash()
    }

    /// Records that this state is being delivered. `places` are the slots and LSNs at which exactly this state is
    /// logged.
    pub fn note(&mut self, bucket: BucketId, version: &Version, places: &[(usize, Lsn)], position: &Position) {
        if !self.incarnations.iter().copied().eq(position.incarnations()) {
            *self = Sightings { incarnations: position.incarnations().collect(), ..Sightings::default() };
        }
        let name = (bucket, version.key.clone(), version.id);
        let state = version.state_hash();
        if !self.seen.contains_key(&name) {
            self.order.push_back(name.clone());
        }
        let held = self.seen.entry(name).or_insert_with(|| (state, BTreeMap::new()));
        if held.0 != state {
            *held = (state, BTreeMap::new());
        }
        held.1.extend(places.iter().copied());
        while self.order.len() > VERSIONS_MAX {
            if let Some(oldest) = self.order.pop_front() {
                self.seen.remove(&oldest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feed::cursor::{DriveLog, SetLogs};
    use storage_model::version::{Hlc, Origin, Stamp};

    fn version(purged_at: u64) -> Version {
        let mut version = Version::blank("key", VersionId::from_bytes([7; 16]));
        version.purges = Stamp::new(Hlc::from_millis(purged_at), Origin::new("a")).into();
        version
    }
    /// A position on two drives.
    fn on(drives: [u128; 2], places: [Lsn; 2]) -> Position {
        let drives = drives.map(|id| Some(DriveLog { incarnation: Uuid::from_u128(id), filled: None }));
        Position::end(SetLogs { epoch: 1, drives: &drives, read_quorum: 1 }, &places)
    }
    fn at(places: [Lsn; 2]) -> Position {
        on([1, 2], places)
    }

    #[test]
    fn a_change_is_past_only_for_a_reader_whose_cursor_passed_it() {
        let mut sightings = Sightings::default();
        sightings.note(BucketId::SYSTEM, &version(1), &[(0, 5)], &at([4, 0]));
        let is_past = |version: &Version, places| sightings.is_past(BucketId::SYSTEM, version, &at(places));
        assert!(is_past(&version(1), [5, 0]));
        assert!(!is_past(&version(1), [4, 9]), "another reader that has not been there");
        assert!(!is_past(&version(2), [5, 0]), "another state");
        let replaced = on([1, 3], [0, 0]);
        assert!(!sightings.is_past(BucketId::SYSTEM, &version(1), &replaced), "another drive");
    }

    #[test]
    fn it_forgets_rather_than_grows() {
        let mut sightings = Sightings::default();
        for n in 0..VERSIONS_MAX + 10 {
            let version = Version::blank(&format!("{n}"), VersionId::NULL);
            sightings.note(BucketId::SYSTEM, &version, &[(0, n as u64)], &at([0, 0]));
        }
        assert_eq!((sightings.seen.len(), sightings.order.len()), (VERSIONS_MAX, VERSIONS_MAX));
    }
}
