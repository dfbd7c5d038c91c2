//! Keeps the versions in a migration's copy that the old store no longer has, although no delete is known. The old store
//! may have lost them, so only an operator can release them for deletion.
use super::{Difference, Error, Importer, Kind};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::{Version, VersionId};
use storage_object::migration::ForwardingRequest;

/// The most versions that are listed. More can be kept.
const LISTED_MAX: usize = 1_000;
/// How far the clocks of the two stores can differ. S3 refuses signatures beyond it.
const SKEW_MAX_MILLIS: u64 = 15 * 60_000;
/// The store returns only its oldest batches of receipts. An answer with more than these may be incomplete.
const FEW_BATCHES: usize = 4;

impl Importer {
    /// Returns the keys whose local versions may only be waiting for the migration to read the receipt of their delete.
    pub(crate) async fn awaiting_receipts(&self, differences: &[Difference]) -> Result<BTreeSet<String>, Error> {
        let kept = differences.iter().filter(|it| self.is_mirror && it.kind == Kind::OnlyLocal);
        let keys = BTreeSet::from_iter(kept.map(|it| it.key.clone()));
        if keys.is_empty() {
            return Ok(keys);
        }
        let answer = self.store.forwarding(ForwardingRequest::Receipts { bucket: self.bucket.clone() }).await;
        let batches = answer.map_err(Error::Local)?.map(|answer| answer.batches).unwrap_or_default();
        if batches.len() > FEW_BATCHES {
            return Ok(keys);
        }
        let deletes = batches.into_iter().flat_map(|batch| batch.receipts).filter(|it| it.deleted_at.is_some());
        Ok(deletes.map(|receipt| receipt.key).filter(|key| keys.contains(key)).collect())
    }
}

/// The vanished versions of one bucket that this process has come across.
#[derive(Default)]
pub(crate) struct Vanished {
    /// When each vanished version was first kept, in Unix milliseconds, by key and version ID.
    pub kept: BTreeMap<(String, VersionId), u64>,
    /// When an operator last released the vanished versions for deletion.
    released_at: Option<u64>,
    /// How far the copy has been searched for vanished versions since the process started or they were last released.
    pub search: Search,
}

/// The progress of a search through all keys.
#[derive(Clone, Default, PartialEq)]
pub(crate) enum Search {
    #[default]
    Due,
    After(String),
    Done,
}

impl Vanished {
    /// Decides whether the local version `held` stays although the old store lacks it, and lists it if so. `tombstone` is the
    /// catalog's record, and `deleted_at` the time of the version's last known delete.
    pub(super) fn keeps(
        &mut self,
        held: &Version,
        tombstone: Option<&Version>,
        deleted_at: Option<u64>,
        now: u64,
    ) -> bool {
        // A catalog without a record was built after the version had vanished.
        let missed_at = tombstone.and_then(Version::purged).map_or(0, |purge| purge.hlc.millis());
        // A null version can be written again after its delete.
        let written_at = held.birth.as_ref().map_or(0, |birth| birth.order.hlc.millis());
        // The event that announced a delete marker looks like that of its removal.
        let earliest = if held.is_delete_marker() { missed_at } else { written_at };
        let is_deleted = deleted_at.is_some_and(|at| at + SKEW_MAX_MILLIS >= earliest);
        if is_deleted || self.released_at.is_some_and(|at| at >= missed_at) {
            return false;
        }
        if self.kept.len() < LISTED_MAX {
            self.kept.entry((held.key.clone(), held.id)).or_insert(now);
        }
        true
    }

    /// Lets the versions that have vanished until `now` be deleted, and returns the number of the listed ones.
    pub fn release(&mut self, now: u64) -> u64 {
        self.released_at = Some(now);
        self.search = Search::Due;
        std::mem::take(&mut self.kept).len() as u64
    }
}
