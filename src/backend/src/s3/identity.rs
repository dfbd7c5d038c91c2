//! The object metadata that identifies a replica at an external S3 target: its origin site and version ID.
//! This module does no I/O.
//!
//! The journal's map of local to target version IDs can be rebuilt from this metadata. An object with this metadata is never
//! sent to an external target, which prevents a replication loop between two sites that use each other as S3 targets.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::collections::BTreeMap;
use storage_model::version::{Birth, Version, VersionId};

const VERSION_ID: &str = "isthmus-source-version-id";
const SITE: &str = "isthmus-source-site";
const ORDER: &str = "isthmus-source-order";
const ETAG: &str = "isthmus-source-etag";
/// The metadata name of the compact identity, which holds the ID and the order. It is used if the object's own metadata leaves no
/// space for the full identity.
const COMPACT_NAME: &str = "isthmus";
/// The maximum size of user metadata in S3, counting names and values.
const BYTES_MAX: usize = 2048;

/// Identifies the source version of which an object at an external S3 target is a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub version_id: VersionId,
    /// The site that created the source version. Empty if the identity was read from its compact, single-entry form.
    pub site: String,
    /// The source version's creation time, as the bits of its hybrid logical clock timestamp.
    pub born: u64,
    /// The source version's ETag. Empty if the identity was read from its compact, single-entry form.
    pub etag: String,
}

impl Identity {
    /// The user metadata names that mark an object as a replica. The full form of the identity metadata contains the first,
    /// and the compact form uses the second.
    pub const MARKS: [&str; 2] = [VERSION_ID, COMPACT_NAME];

    /// Whether isthmus has added the metadata of this name to a replica.
    pub fn is_part(name: &str) -> bool {
        name.starts_with("isthmus-source-") || name == COMPACT_NAME
    }

    /// Returns the identity to record on the replicas of a local version.
    pub fn of(birth: &Birth) -> Self {
        let order = &birth.order;
        let (site, born) = (order.origin.as_str().to_string(), order.hlc.bits());
        Identity { version_id: order.version_id, site, born, etag: birth.etag.clone() }
    }

    /// Encodes the identity as user metadata, without the `x-amz-meta-` prefix. The result is empty if the object's `own`
    /// metadata leaves no space for it.
    pub fn to_metadata(&self, own: &[(String, String)], keeps_ids: bool) -> Vec<(&'static str, String)> {
        let long = vec![
            (VERSION_ID, self.version_id.to_string()),
            (SITE, self.site.clone()),
            (ORDER, format!("{:016x}", self.born)),
            (ETAG, self.etag.clone()),
        ];
        let taken: usize = own.iter().map(|(name, value)| name.len() + value.len()).sum();
        // Some servers count the prefix of each header.
        let prefixes = |added: usize| (own.len() + added) * "x-amz-meta-".len();
        if taken + prefixes(long.len()) + long.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
            <= BYTES_MAX
        {
            return long;
        }
        let short = self.short();
        // A target that keeps version IDs can do without the identity, so the size limit is not risked there.
        let size = COMPACT_NAME.len() + short.1.len() + if keeps_ids { prefixes(1) } else { 0 };
        if taken + size > BYTES_MAX { Vec::new() } else { vec![short] }
    }

    /// Encodes the identity in its compact form: a single name and value, small enough for an object tag.
    pub fn short(&self) -> (&'static str, String) {
        (
            COMPACT_NAME,
            URL_SAFE_NO_PAD.encode([self.version_id.as_bytes().as_slice(), &self.born.to_be_bytes()].concat()),
        )
    }

    /// Whether an object's user metadata is so large that the ID of its source version may have been stored in a tag instead.
    /// The threshold is low, because a target may decode metadata values and return them shorter than they were sent.
    pub fn may_be_in_tag(metadata_bytes: usize) -> bool {
        metadata_bytes > BYTES_MAX / 4
    }

    /// Parses the identity from user metadata. Returns `None` if the object was not written by isthmus replication.
    pub fn from_metadata(mut get: impl FnMut(&str) -> Option<String>) -> Option<Self> {
        let Some(version_id) = get(VERSION_ID) else {
            let bytes = URL_SAFE_NO_PAD.decode(get(COMPACT_NAME)?).ok()?;
            let (id, born) = (bytes.get(..16)?.try_into().ok()?, bytes.get(16..)?.try_into().ok()?);
            let (version_id, born) = (VersionId::from_bytes(id), u64::from_be_bytes(born));
            return Some(Identity { version_id, site: String::new(), born, etag: String::new() });
        };
        Some(Identity {
            version_id: version_id.parse().ok()?,
            site: get(SITE)?,
            born: u64::from_str_radix(&get(ORDER)?, 16).ok()?,
            etag: get(ETAG).unwrap_or_default(),
        })
    }

    /// Parses the identity of a local version that another isthmus site replicated here through the S3 API.
    pub fn of_version(version: &Version) -> Option<Self> {
        Identity::of_copy(&version.birth.as_ref()?.metadata).or_else(|| Identity::of_copy(&version.tags.as_ref()?.set))
    }

    /// Parses the identity from a replica's user metadata or tags.
    pub fn of_copy(metadata: &BTreeMap<String, String>) -> Option<Self> {
        Identity::from_metadata(|name| metadata.get(name).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_survives_the_trip_and_strangers_have_none() {
        let version_id = VersionId::from_bytes([7; 16]);
        let identity = Identity { version_id, site: "fra".into(), born: 0x1234_5678_9abc, etag: "e-2".into() };
        let beside = |bytes| identity.to_metadata(&[("a".to_string(), "x".repeat(bytes))], false);
        let trip = |bytes| -> BTreeMap<String, String> {
            beside(bytes).into_iter().map(|(name, value)| (name.to_string(), value)).collect()
        };
        let metadata = trip(1_700);
        assert_eq!(Identity::of_copy(&metadata), Some(identity.clone()));
        let short = Identity::of_copy(&trip(2_000)).expect("it is known");
        assert_eq!((short.version_id, short.born), (identity.version_id, identity.born));
        assert!(beside(2_040).is_empty());
        assert_eq!(identity.to_metadata(&[("a".into(), "x".repeat(2_000))], true), []);
        assert_eq!(Identity::of_copy(&BTreeMap::new()), None);
        let broken = metadata.into_keys().map(|name| (name, "?".to_string())).collect();
        assert_eq!(Identity::of_copy(&broken), None);
    }
}
