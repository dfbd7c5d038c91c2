//! The preconditions of a write: If-Match, If-None-Match, and those on size and date.
use serde::{Deserialize, Serialize};

/// The preconditions of a write. Within one store, only one of several writers with the same condition succeeds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conditions {
    /// The ETag, without quotes, that the latest version must have (If-Match). `*` matches any ETag.
    pub if_match: Option<String>,
    /// The ETag that the latest version must not have (If-None-Match). `*` requires that the key does not exist.
    pub if_none_match: Option<String>,
    /// The size in bytes that the latest version must have.
    pub size_bytes: Option<u64>,
    /// The modification time that the latest version must have, in Unix seconds.
    pub written_seconds: Option<u64>,
}

impl Conditions {
    /// Creates the condition that the latest version has this ETag (If-Match).
    pub fn of_etag(etag: &str) -> Conditions {
        Conditions { if_match: Some(etag.into()), ..Conditions::default() }
    }
    /// Creates the condition that the key does not exist (`If-None-Match: *`).
    pub fn only_new() -> Conditions {
        Conditions { if_none_match: Some("*".into()), ..Conditions::default() }
    }
    /// Whether there is at least one precondition.
    pub fn are_set(&self) -> bool {
        *self != Conditions::default()
    }
}
