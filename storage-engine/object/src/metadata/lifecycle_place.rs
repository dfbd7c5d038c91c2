//! [`Place`]: where a scan for the versions that lifecycle rules make due continues.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The position at which a lifecycle scan resumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LifecyclePosition")]
pub struct Place {
    /// The rule prefix that is being scanned.
    pub prefix: String,
    /// The last key that was read under that prefix.
    pub after: Option<String>,
}
