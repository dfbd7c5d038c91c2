//! What a migration leaves out: the buckets that only one store serves, and what a cutover cannot check.
use super::migration::Problem;
use crate::reason_code::ReasonCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What must be known before one of the two stores of a migration is switched off.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Coverage {
    /// The URL of the old store.
    pub from: String,
    /// The old store's buckets that are not cut over, including those outside the migration.
    pub at_old_store: Vec<String>,
    /// Those of them that are outside the migration.
    pub not_migrated: Vec<String>,
    /// Whether the migration has had all of the old store's buckets.
    pub was_whole: bool,
    /// The buckets that this site has served itself since the migration began. The old store lacks their writes.
    pub at_this_site: Vec<String>,
    /// What a cutover cannot check.
    pub unchecked: Vec<Problem>,
}

impl Coverage {
    pub fn knows_all_buckets(&self) -> bool {
        self.unchecked.iter().all(|problem| problem.reason != ReasonCode::BucketsUnknown)
    }
}
