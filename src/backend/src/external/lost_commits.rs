//! Recognises the replicas whose catalog rows the journal's database has lost, as in a failover. This module does no I/O.
//!
//! An intact catalog takes every unexpected entry for a client's write, and dates it by its arrival. A replica that is
//! dated in that way covers the later versions of its key at all sites.
use super::row::{DOUBT_MILLIS, NULL, Row, Rows};
use super::write::plan::newest;
use crate::s3::Identity;
use crate::s3::headers::{DESTINATION, Destination};
use crate::s3::listing::Entry;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use storage_model::version::VersionId;

/// Returns a short name for a key of a bucket.
pub fn destination_of(bucket: &str, key: &str) -> String {
    hex::encode(&Sha256::digest(format!("{bucket}\0{key}"))[..8])
}

/// Adds a replica's destination to its user metadata, unless that could take the space of its identity.
pub fn name_destination(metadata: &mut BTreeMap<String, String>, bucket: &str, key: &str) {
    let bytes = metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
    if !Identity::may_be_in_tag(bytes) {
        metadata.insert(DESTINATION.into(), destination_of(bucket, key));
    }
}

/// What may be missing from the rows of one key. Times are Unix milliseconds.
pub struct LostCommits {
    /// When the server of the journal's database last changed. Such a change seldom loses a commit.
    pub restarted_millis: u64,
    /// When the database was last replaced by a copy that probably lacks commits, or 0 if it never was.
    pub rewound_millis: u64,
    /// The result of [`destination_of`] for this key.
    pub destination: String,
}

impl LostCommits {
    /// Whether an unexpected object is probably a replica whose row was lost, rather than a client's copy of a replica.
    pub fn explains_object(&self, rows: &Rows, entry: &Entry, identity: &Identity) -> bool {
        let was_written_here = match entry.details.as_ref().map(|details| &details.destination) {
            Some(Destination::Named(destination)) => *destination == self.destination,
            Some(Destination::Omitted) => true,
            Some(Destination::Unnamed) | None => false,
        };
        if !was_written_here {
            return false;
        }

        // A write that had begun before the database changed can end some time after that.
        let is_from_before =
            |change_millis: u64| change_millis > 0 && entry.modified_millis < change_millis + DOUBT_MILLIS;
        let Some(id) = row_of(rows, identity) else {
            // This key never had the version, so no client can have copied it from here.
            return is_from_before(self.restarted_millis);
        };

        // The replicator writes a version again only to make it current. A client that copies an older one reverts the key.
        let has_same_size = |row: &Row| row.version.birth.iter().any(|birth| birth.size_bytes == entry.size_bytes);
        let repeats_newest = newest(rows).is_some_and(|row| row.version.id == id && has_same_size(row));
        repeats_newest && is_from_before(self.rewound_millis)
    }

    /// Whether an unexpected delete marker may be a replica whose row was lost. Markers have no metadata that could tell.
    pub fn may_explain_marker(&self, entry: &Entry) -> bool {
        entry.is_marker && entry.store_id != NULL && entry.modified_millis < self.rewound_millis
    }
}

/// Returns the ID of the row that holds the version which `identity` names.
pub fn row_of(rows: &Rows, identity: &Identity) -> Option<VersionId> {
    // A null version is written under its derived ID.
    let is_named = |id: Option<VersionId>| id == Some(identity.version_id);
    if rows.get(&VersionId::NULL).is_some_and(|null| is_named(null.version.displaced_id())) {
        return Some(VersionId::NULL);
    }
    rows.contains_key(&identity.version_id).then_some(identity.version_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_has_its_golden_destination() {
        let mut metadata = BTreeMap::new();
        name_destination(&mut metadata, "photos", "cat.jpg");
        assert_eq!(serde_json::to_string(&metadata).unwrap(), r#"{"isthmus-source-to":"65a437d777b6273c"}"#);
    }
}
