//! [`PendingFlags`]: writes that this process has committed, but that the drives have not yet marked as committed with
//! the `acked` flag.
//!
//! A read directly after a write finds the record without its flag. Without this set, it would query all drives to
//! confirm the commit and send the flag a second time.
//!
//! A delete is remembered for longer if a drive has stored it and missed its flag. If the other drives fail before that one is
//! healed, the delete would be in doubt, and listings would show the deleted object (commit protocol rule 34).
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::quorum::participant::KeyView;
use storage_model::record::{BucketId, EncodedRecord};
use storage_model::version::Ballot;

/// The most deletes with a missed flag that are remembered. A failing drive only misses the flags of the writes in flight.
const MISSED_MAX: usize = 4_096;

/// The committed records whose `acked` flag (which marks them as committed) is still being sent to the drives. They are
/// keyed by ballot, which is unique within a process. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct PendingFlags(Arc<Mutex<Committed>>);

#[derive(Default)]
struct Committed {
    in_flight: BTreeMap<Ballot, EncodedRecord>,
    /// The latest deletes whose flag a drive has missed. A commit is permanent, so an entry never becomes wrong.
    missed: BTreeMap<Ballot, EncodedRecord>,
}

impl Committed {
    fn get(&self, ballot: &Ballot) -> Option<&EncodedRecord> {
        self.in_flight.get(ballot).or_else(|| self.missed.get(ballot))
    }
}

/// A guard that keeps one record in [`PendingFlags`] until it is dropped.
pub(crate) struct PendingFlag {
    all: PendingFlags,
    ballot: Ballot,
}

impl PendingFlags {
    /// Registers a record that a write quorum has stored.
    pub(crate) fn add(&self, record: &EncodedRecord) -> PendingFlag {
        self.0.lock().in_flight.insert(record.ballot, record.clone());
        PendingFlag { all: self.clone(), ballot: record.ballot }
    }

    /// Returns the ballots of a bucket's committed records that have not reached all drives yet.
    pub(super) fn ballots_in(&self, bucket: BucketId) -> BTreeSet<Ballot> {
        self.0.lock().in_flight.values().filter(|record| record.bucket == bucket).map(|record| record.ballot).collect()
    }

    /// Sets the `acked` (committed) flag on records in a drive's view of a key. This applies to the records that this
    /// process has committed, but whose flag has not reached the drive yet.
    pub(super) fn set_in(&self, view: &mut KeyView) {
        for record in view.records.iter_mut().filter(|record| !record.acked) {
            let committed = self.0.lock().get(&record.ballot).filter(|committed| *committed == record).cloned();
            if let Some(committed) = committed {
                *record = committed.flagged();
            }
        }
    }
}

impl PendingFlag {
    /// Ends the sending of the flag. `unflagged` is a bitmask of the drives that have the record and missed the flag.
    pub(super) fn finish(self, unflagged: u64) {
        if unflagged == 0 {
            return;
        }
        let mut all = self.all.0.lock();
        let is_delete = |record: &EncodedRecord| !record.version.is_live() || record.version.is_delete_marker();
        if let Some(record) = all.in_flight.remove(&self.ballot).filter(is_delete) {
            all.missed.insert(self.ballot, record);
        }
        if all.missed.len() > MISSED_MAX {
            all.missed.pop_first();
        }
    }
}

impl Drop for PendingFlag {
    fn drop(&mut self) {
        self.all.0.lock().in_flight.remove(&self.ballot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::record::{BucketId, Record};
    use storage_model::version::{Version, VersionId};

    fn attempt(key: &str, millis: u64) -> EncodedRecord {
        Record::new(BucketId::SYSTEM, Version::blank(key, VersionId::NULL), Ballot::from_millis(millis)).into()
    }

    #[test]
    fn only_the_committed_attempt_is_flagged_and_only_while_it_is_pending() {
        let flags = PendingFlags::default();
        let flagged = || {
            let records = vec![attempt("k", 5), attempt("k", 6), attempt("other", 5)];
            let mut view = KeyView { records, ..KeyView::default() };
            flags.set_in(&mut view);
            view.records.iter().map(|record| record.acked).collect::<Vec<_>>()
        };
        let pending = flags.add(&attempt("k", 5));
        assert_eq!(flagged(), [true, false, false]);
        drop(pending);
        assert_eq!(flagged(), [false; 3]);
    }
}
