//! The list of lost versions as the private API returns it, in JSON.
use crate::{Error, LostVersion, Objects};
use serde::{Deserialize, Serialize};

/// The maximum number of versions in one page.
const PAGE_VERSIONS_MAX: usize = 1_000;

/// One page of the versions whose data the drives can no longer reconstruct.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostList {
    pub versions: Vec<LostEntry>,
    /// The position after which the next page starts, or `None` if this is the last page.
    pub next: Option<String>,
    /// Why more versions may be lost than the list shows.
    pub incomplete: Option<String>,
}

/// A version whose data the drives can no longer reconstruct.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostEntry {
    /// The bucket's name. It is empty for the store's own data, such as a part of an open multipart upload.
    pub bucket: String,
    pub key: String,
    pub version_id: String,
    pub size_bytes: u64,
    /// When the loss was detected, in Unix milliseconds.
    pub found_millis: u64,
}

impl From<LostVersion> for LostEntry {
    fn from(lost: LostVersion) -> Self {
        let LostVersion { bucket, key, version, size_bytes, found_millis } = lost;
        LostEntry { bucket, key, version_id: version.to_string(), size_bytes, found_millis }
    }
}

pub(super) async fn lost_list(objects: &Objects, after: Option<&str>) -> Result<LostList, Error> {
    let page = objects.damage.lost_versions(after, PAGE_VERSIONS_MAX).await?;
    let redundancy = objects.redundancy.current();
    let is_empty = after.is_none() && page.next.is_none() && page.versions.is_empty();
    let incomplete = if redundancy.tolerated_failures.is_none() {
        Some(redundancy.reason.unwrap_or_else(|| "the drives have not been compared yet".into()))
    } else if is_empty && redundancy.lost_versions > 0 {
        Some("the store is still updating its list of lost versions".into())
    } else {
        None
    };
    Ok(LostList { versions: page.versions.into_iter().map(LostEntry::from).collect(), next: page.next, incomplete })
}
