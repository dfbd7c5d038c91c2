//! The format of kept records, which hold removed versions for a recovery window. This module does no I/O.
//!
//! A kept record is a live record in the shadow bucket. It has the key, the date and the blobs of the removed version.
//! Everything else is a [`Kept`] in the place of its ACL, where the last writer wins, so a repeated delete can renew it.
use super::past::Entry;
use super::state::DAY_MILLIS;
use crate::Error;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use storage_core::shared_buckets::UNLIMITED_DAYS;
use storage_model::record::{BucketId, Record};
use storage_model::version::{AccessList, Birth, Order, Stamp, Version, VersionId, VersionKind};
use uuid::Uuid;

/// How many IDs a version's kept record can have. The ID of a freed record is taken until its tombstone is collected.
const IDS: u8 = 4;

/// What a kept record says about its version.
#[derive(Serialize, Deserialize)]
pub(crate) struct Kept {
    pub(crate) entry: Entry,
    /// The ID of the version's bucket, to which its data keys are bound.
    pub(crate) bucket: u128,
    /// When this store removed the version or, if a lifecycle rule did, when it got a newer one. Unlike the time in `entry`, no
    /// other site can influence it.
    pub(crate) since_millis: u64,
    pub(crate) until_millis: u64,
    /// Whether a window without a time limit lets the record expire, because this site's own lifecycle rule removed the version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_limited: bool,
}

impl Kept {
    pub(crate) fn of(record: &Record) -> Result<Kept, Error> {
        let kept = record.version.access.as_ref().and_then(|access| serde_json::from_str(&access.text).ok());
        kept.ok_or_else(|| Error::Corrupt(format!("cannot decode a recoverable version of key {:?}", record.key())))
    }

    /// Whether the record only keeps the earlier tags of a version, which has a record of its own.
    pub(crate) fn is_of_tags(&self) -> bool {
        !self.entry.earlier_tags.is_empty()
    }

    /// Whether the record must stay. A window that was lengthened also covers what the shorter one had kept.
    pub(crate) fn is_within_window(&self, present_millis: u64, now_millis: u64) -> bool {
        let is_exempt = self.is_limited && present_millis == u64::from(UNLIMITED_DAYS) * DAY_MILLIS;
        let present_millis = if is_exempt { 0 } else { present_millis };
        let had_window = self.until_millis > 0;
        had_window && self.until_millis.max(self.since_millis + present_millis) > now_millis
    }

    pub(crate) fn bucket(&self) -> BucketId {
        BucketId(Uuid::from_u128(self.bucket))
    }

    /// Returns the change that stores this state in the kept record `id`.
    pub(crate) fn to_change(&self, id: VersionId, stamp: Stamp) -> Version {
        let text = serde_json::to_string(self).expect("it consists of numbers and text");
        Version { access: Some(AccessList::new(stamp, text)), ..Version::blank(&self.entry.version.key, id) }
    }

    /// Returns a new kept record of the version with this birth. The drives count it only if it has data.
    pub(crate) fn to_version(&self, id: VersionId, birth: &Birth) -> Version {
        let order = Order { version_id: id, ..birth.order.clone() };
        let change = self.to_change(id, Stamp::new(order.hlc, order.origin.clone()));
        let (kind, size_bytes) =
            if self.entry.has_data { (birth.kind, birth.size_bytes) } else { (VersionKind::DeleteMarker, 0) };
        Version { birth: Some(Birth { size_bytes, ..Birth::blank(order, kind) }), ..change }
    }
}

/// Returns the IDs that the kept record of a version may have, in the order in which they are used.
pub(crate) fn kept_ids(source: VersionId) -> impl Iterator<Item = VersionId> {
    (0..IDS).map(move |number| {
        let hash = Sha256::new().chain_update(source.as_bytes()).chain_update([number]).finalize();
        VersionId::from_bytes(std::array::from_fn(|at| hash[at]))
    })
}

/// Returns the ID from which those of the record with a version's earlier tags are derived.
pub(crate) fn tags_id(source: VersionId) -> VersionId {
    let hash = Sha256::new().chain_update(b"tags").chain_update(source.as_bytes()).finalize();
    VersionId::from_bytes(std::array::from_fn(|at| hash[at]))
}
