//! Counts versions and their bytes.
use serde::{Deserialize, Serialize};
use storage_model::version::{Version, VersionKind};

/// A number of versions with data, and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Amount {
    pub versions: u64,
    pub bytes: u64,
}

impl Amount {
    /// Returns the amount of one version, which is nothing for a delete marker.
    pub fn of(version: &Version) -> Amount {
        match &version.birth {
            Some(birth) if birth.kind == VersionKind::Object => Amount { versions: 1, bytes: birth.size_bytes },
            _ => Amount::default(),
        }
    }
}

impl std::ops::AddAssign for Amount {
    fn add_assign(&mut self, other: Amount) {
        self.versions += other.versions;
        self.bytes += other.bytes;
    }
}
