//! How safe the data of the local store is: the number of drives that may still fail.
//!
//! The store computes the number. [`Safety`] classifies it once for `isthmus status`, `isthmus storage status`, the
//! status page and the Site's condition.
use super::{SiteReport, StoreReport};
use isthmus_support::words::count;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use storage_protocol::health::Redundancy;

/// Why the redundancy is unknown, for a store that gives no reason itself.
const NOT_COMPARED: &str = "the drives have not been compared yet";

/// The redundancy of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RedundancyReport {
    /// How many more drives may fail before an acknowledged version is lost. Absent if unknown, and 0 while a version is
    /// lost.
    pub tolerated_failures: Option<u32>,
    /// How many drives may fail when redundancy is full.
    pub parity: u32,
    /// The number of versions that the drives cannot reconstruct.
    pub lost_versions: u64,
    /// The number of readable versions with a damaged shard that has not been repaired yet.
    pub damaged_versions: u64,
    /// Why the number is unknown or below `parity`. It names drives by their index, and no object keys.
    pub reason: Option<String>,
}

impl RedundancyReport {
    /// Whether the store is known to tolerate as many drive failures as it has parity shards.
    pub fn is_full(&self) -> bool {
        matches!(self.safety(), Safety::Full { .. })
    }

    fn safety(&self) -> Safety<'_> {
        match self.tolerated_failures {
            _ if self.lost_versions > 0 => Safety::Lost { versions: self.lost_versions },
            None => Safety::Unknown { why: self.reason.as_deref().unwrap_or(NOT_COMPARED) },
            Some(tolerated) if tolerated < self.parity => Safety::Reduced { tolerated, parity: self.parity },
            Some(_) => Safety::Full { parity: self.parity },
        }
    }
}

impl From<Redundancy> for RedundancyReport {
    fn from(redundancy: Redundancy) -> Self {
        let Redundancy { tolerated_failures, parity, lost_versions, damaged_versions, reason } = redundancy;
        RedundancyReport { tolerated_failures, parity, lost_versions, damaged_versions, reason }
    }
}

/// The verdict on a store's redundancy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safety<'a> {
    /// As many drives may fail as there are parity shards.
    Full { parity: u32 },
    /// Fewer drives may fail.
    Reduced { tolerated: u32, parity: u32 },
    /// The drives cannot reconstruct some versions.
    Lost { versions: u64 },
    /// The number cannot be determined at present.
    Unknown { why: &'a str },
    /// The store is external, and only its own tools know its redundancy.
    External,
}

impl fmt::Display for Safety<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Safety::Full { parity: 0 } => write!(f, "no parity: the data does not survive the loss of a drive"),
            Safety::Full { parity } => {
                write!(f, "fully redundant: the data survives the loss of {}", count(parity, "drive"))
            }
            Safety::Reduced { tolerated: 0, .. } => {
                write!(f, "no redundancy is left: the data does not survive the loss of another drive")
            }
            Safety::Reduced { tolerated, parity } => {
                let drives = count(tolerated, "more drive");
                write!(f, "redundancy is reduced: the data survives the loss of {drives} instead of {parity}")
            }
            Safety::Lost { versions: 1 } => write!(f, "1 version is lost"),
            Safety::Lost { versions } => write!(f, "{versions} versions are lost"),
            Safety::Unknown { why } => write!(f, "redundancy is unknown: {why}"),
            Safety::External => {
                write!(f, "the redundancy and usage of an external store are unknown; use its own tools")
            }
        }
    }
}

impl StoreReport {
    /// Classifies the redundancy of the store.
    pub fn safety(&self) -> Safety<'_> {
        if self.pools_problem.is_some() {
            return Safety::Unknown { why: "a pool is missing" };
        }
        self.redundancy.safety()
    }

    /// Describes the redundancy with the store's explanation and the next step.
    pub fn redundancy_details(&self) -> String {
        let safety = self.safety();
        let details = match (safety, &self.redundancy.reason) {
            (Safety::Lost { .. }, _) => format!("{safety}: isthmus storage lost"),
            (Safety::Reduced { .. }, Some(why)) => format!("{safety} ({why})"),
            _ => safety.to_string(),
        };
        if self.has_no_spare_drive() { format!("{details}; one more failure stops writes") } else { details }
    }

    /// Whether failures have left some erasure set with just the drives that a write needs.
    pub fn has_no_spare_drive(&self) -> bool {
        self.shortages().is_empty()
            && self.sets().iter().any(|set| {
                let writable = set.count_available_drives(|_| true);
                writable < set.drives.len() && writable == set.write_quorum
            })
    }
}

impl SiteReport {
    /// Classifies the redundancy of the local store, or returns `None` for a kind of store that has no drives to report.
    pub fn safety(&self) -> Option<Safety<'_>> {
        match (&self.store, self.store_error.as_ref().or(self.store_unknown.as_ref())) {
            _ if self.external_store.is_some() => Some(Safety::External),
            (_, Some(why)) => Some(Safety::Unknown { why }),
            (store, None) => store.as_ref().map(StoreReport::safety),
        }
    }
}

#[cfg(test)]
mod tests;
