//! A string that messages carry, but that logs must not show.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A secret string that is hidden from logs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
