//! The request and response types for previewing what new recovery and history windows would change in each bucket.
use crate::bucket_pattern;
use crate::lifecycle::Amount;
use serde::{Deserialize, Serialize};

/// The windows that one resource gives the buckets that it selects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProposedWindows {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    pub recovery_days: Option<u32>,
    pub history_days: Option<u32>,
}

impl ProposedWindows {
    pub fn selects(&self, bucket: &str) -> bool {
        bucket_pattern::selects(&self.include, &self.exclude, bucket)
    }
}

/// What a window would do with the noncurrent versions that a bucket has now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldVersions {
    /// The noncurrent versions that are past the window, and expire by the next midnight.
    pub due: Amount,
    /// The noncurrent versions that expire later, when they leave the window.
    pub later: Amount,
    /// The noncurrent versions of the earlier history, which the window does not expire.
    pub spared: Amount,
    /// Whether every key was read. Otherwise the amounts are lower bounds.
    pub is_complete: bool,
}

/// What new windows would change in one bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WindowEffect {
    pub bucket: String,
    pub enables_versioning: bool,
    /// For how long noncurrent versions stay, unless the bucket keeps them.
    pub days: u32,
    /// Whether no window expires the old versions, because somebody has asked for versioning.
    pub keeps_versions: bool,
    /// Whether the window leaves the bucket's earlier history alone.
    pub spares_history: bool,
    /// `None` if only the bucket's own lifecycle rules expire its noncurrent versions.
    pub old_versions: Option<OldVersions>,
    /// The days of the recovery window, if it has had no time limit so far.
    pub limited_to_days: Option<u32>,
    pub quota_bytes: Option<u64>,
    pub quota_objects: Option<u64>,
}
