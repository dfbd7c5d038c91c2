//! Keeps the history of the keys whose late writes wait for an operator's decision.
//!
//! The whole history of such a key stays. Accepting needs the late version, or the one below a late delete, and the versions
//! above them show whether a client has changed the key since. Objects still expire, because that only adds a delete marker.
use super::Lifecycles;
use super::removal::Removed;
use crate::metadata::site_roles::LATE_WRITES;
use crate::{Bucket, Error};
use std::collections::BTreeSet;
use storage_core::lifecycle::{Due, Fate};

/// The keys of one batch that must keep their versions.
pub(super) struct HeldKeys(BTreeSet<String>);

impl HeldKeys {
    /// Returns the outcome for a version that must stay.
    pub(super) fn outcome(&self, due: &Due) -> Option<Removed> {
        let must_stay = due.fate != Fate::Expire && self.0.contains(&due.version.key);
        must_stay.then(|| Removed::Lacking(LATE_WRITES.into()))
    }
}

impl Lifecycles {
    /// Finds the keys among those that are due which may have late writes. Without an open incident, it reads nothing.
    pub(super) async fn held_keys(&self, bucket: &Bucket, due: &[Due]) -> Result<HeldKeys, Error> {
        let mut held = BTreeSet::new();
        for incidents in self.operations.coordinator.site_roles.incidents(&bucket.name).await? {
            let holding = Vec::from_iter(incidents.holding(&bucket.name));
            if holding.is_empty() {
                continue;
            }

            let keys = BTreeSet::from_iter(due.iter().filter(|it| it.fate != Fate::Expire).map(|it| &it.version.key));
            for key in keys {
                let records = self.sets.read_key(bucket.id, key).await?;
                let mut versions = records.iter().map(|record| &record.version);
                if versions.any(|version| holding.iter().any(|incident| incidents.points_to(incident, version))) {
                    held.insert(key.clone());
                }
            }
        }
        Ok(HeldKeys(held))
    }
}
