//! Decides which tombstones can be garbage-collected (commit protocol rule 29).
//!
//! These steps, in this order, ensure that a deleted version is never resurrected:
//!
//! 1. Every drive promises to refuse new writes up to a ballot, the GC floor.
//! 2. All earlier writes finish, and all drives catch up with each other.
//! 3. Every drive persists the floor. From then on, no write at or below it can reach any drive, even through healing.
//! 4. All drives report what they store of a deleted version. If none has a live record, each drops the version.
//!
//! The engine's healer runs these steps. A drive only drops what [`KeyView::may_forget`] allows, based on its own
//! records.
use super::participant::KeyView;
use crate::record::BucketId;
use crate::version::{Ballot, Version, VersionId};

/// A deleted version whose tombstone can be garbage-collected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeletedVersion {
    pub bucket: BucketId,
    pub key: String,
    pub id: VersionId,
}

/// Whether a version is deleted and no longer visible. A delete marker is a visible version, except in the system
/// bucket, where it marks a deleted system object.
pub fn is_deleted(bucket: BucketId, version: &Version) -> bool {
    version.purged().is_some() || version.is_stub() || (bucket == BucketId::SYSTEM && version.is_delete_marker())
}

impl KeyView {
    /// Whether a version's records can be dropped from the drive. They can if all of them show the version as deleted,
    /// and none has a ballot above the garbage collection floor `floor`. Also `true` if the version has no records.
    pub fn may_forget(&self, bucket: BucketId, id: VersionId, floor: Ballot) -> bool {
        let held = || self.records.iter().filter(|r| r.id() == id);
        let is_low = self.gc_floor >= floor
            && held().all(|r| r.ballot <= floor && r.version.max_hlc() <= floor)
            // A change with an old timestamp may have arrived from another site just now.
&& held().all(|r| r.pending_since <= floor.millis())
&& self.aborts.iter().all(|(of, ballot)| *of != id || *ballot <= floor);
        // A permanent delete applies to all write attempts of its version. Each null version is checked separately.
        let is_over = match id.is_null() {
            true => held().all(|r| is_deleted(bucket, &r.version)),
            false => held().all(|r| r.version.is_stub()) || self.tombstoned(id),
        };
        is_low && is_over
    }

    /// Whether a write attempt is missing from the drive and has a ballot at or below the drive's garbage collection
    /// floor. Such an attempt was either garbage-collected or can never be accepted.
    pub(super) fn has_forgotten(&self, id: VersionId, ballot: Ballot) -> bool {
        ballot <= self.gc_floor && self.held(id, ballot).is_none()
    }
}

#[cfg(test)]
mod tests;
