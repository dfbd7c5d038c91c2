//! Tracks what changes during a cutover: which keys must be compared again, and which changes no forwarded write explains.
//! Pure.
use crate::outbound::import::local_id;
use isthmus_report::ReasonCode;
use isthmus_report::migration::Problem;
use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use storage_model::version::{Version, VersionId};
use storage_object::migration::Receipt;

/// The most keys that may wait for a comparison or an explanation.
const WAITING_KEYS_MAX: usize = 50_000;
/// The most causes that one cutover remembers, of which a write has two. Their hashes take 72 MiB.
const CAUSES_MAX: usize = 7_000_000;

/// A change at the old store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Change {
    pub key: String,
    /// The object that was written, with its ETag if it is a null version. It is `None` for any kind of delete.
    pub object: Option<(VersionId, String)>,
}

impl From<Version> for Change {
    fn from(version: Version) -> Change {
        let is_object = version.is_live() && !version.is_delete_marker();
        let etag = version.birth.filter(|_| version.id.is_null()).map(|birth| birth.etag).unwrap_or_default();
        Change { key: version.key, object: is_object.then_some((version.id, etag)) }
    }
}

/// What a forwarded write can have done to a key.
#[derive(Hash)]
enum Cause<'a> {
    Anything,
    /// Even a PUT deletes, by replacing the null version.
    Delete,
    Object(VersionId, &'a str),
}

fn hash(key: &str, cause: Cause<'_>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((key, cause))
}

#[derive(Default)]
pub(super) struct Changes {
    /// The keys that are not known to be equal at both stores.
    pub dirty: BTreeSet<String>,
    /// The changes that had no cause when they were last examined.
    observed: BTreeSet<Change>,
    causes: HashSet<u64>,
}

impl Changes {
    /// Adds changes that the old store has shown.
    pub fn add_observed(&mut self, changes: Vec<Change>) -> Result<(), Problem> {
        self.dirty.extend(changes.iter().map(|change| change.key.clone()));
        self.observed.extend(changes);
        self.observed = self.unexplained().cloned().collect();
        self.check_size()
    }

    /// Adds the keys of forwarded writes. Those in `without_receipt` explain any change.
    pub fn add_forwarded(&mut self, keys: Vec<String>, without_receipt: &[String]) -> Result<(), Problem> {
        self.causes.extend(without_receipt.iter().map(|key| hash(key, Cause::Anything)));
        self.causes.extend(keys.iter().map(|key| hash(key, Cause::Delete)));
        self.dirty.extend(keys);
        self.check_size()
    }

    pub fn add_receipts(&mut self, receipts: &[Receipt]) {
        for receipt in receipts {
            let is_vague = receipt.version_id.is_empty() && receipt.etag.is_empty();
            let cause = if receipt.deleted_at.is_some() {
                Cause::Delete
            } else if is_vague {
                Cause::Anything
            } else {
                Cause::Object(local_id(receipt), &receipt.etag)
            };
            self.causes.extend([cause, Cause::Delete].map(|cause| hash(&receipt.key, cause)));
        }
    }

    /// Returns the changes without a cause. A write is logged when it ends, so this is exact only while none is in flight.
    pub fn unexplained(&self) -> impl Iterator<Item = &Change> {
        self.observed.iter().filter(|Change { key, object }| {
            let cause = object.as_ref().map_or(Cause::Delete, |(id, etag)| Cause::Object(*id, etag));
            ![cause, Cause::Anything].into_iter().any(|cause| self.causes.contains(&hash(key, cause)))
        })
    }

    fn check_size(&self) -> Result<(), Problem> {
        let waiting = self.dirty.len().max(self.observed.len());
        if waiting > WAITING_KEYS_MAX || self.causes.len() > CAUSES_MAX { Err(overflow()) } else { Ok(()) }
    }
}

/// The problem of a cutover that has lost track of the changes.
pub(super) fn overflow() -> Problem {
    let message = "the store restarted, or more keys changed than a cutover can follow; repeat it at a quieter time";
    Problem::new(ReasonCode::Interrupted, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_write_explains_only_its_own_object_whichever_is_seen_first() {
        let put = |key: &str, etag: &str| Change { key: key.into(), object: Some((VersionId::NULL, etag.into())) };
        let delete = |key: &str| Change { key: key.into(), object: None };
        let receipt = |etag: &str| serde_json::from_value(serde_json::json!({"key": "shared", "etag": etag})).unwrap();
        let mut changes = Changes::default();
        changes.add_receipts(&[receipt("early")]);
        let puts = [put("shared", "early"), put("shared", "direct"), put("shared", "late"), put("unanswered", "x")];
        changes.add_observed(puts.into_iter().chain([delete("direct"), delete("forwarded")]).collect()).unwrap();
        changes.add_receipts(&[receipt("late")]);
        changes.add_forwarded(vec!["forwarded".into(), "unnoticed".into()], &["unanswered".into()]).unwrap();
        assert_eq!(Vec::from_iter(changes.unexplained().cloned()), [delete("direct"), put("shared", "direct")]);
        assert_eq!(Vec::from_iter(changes.dirty), ["direct", "forwarded", "shared", "unanswered", "unnoticed"]);
    }
}
