//! Evaluates the preconditions of a write (If-Match, If-None-Match) against the committed versions of the key.
use crate::Error;
use crate::set::resolve::newest;
use serde::{Deserialize, Serialize};
use storage_model::record::Record;
use storage_model::version::VersionKind;

const IF_NONE_MATCH: &str = "If-None-Match";
const IF_MATCH: &str = "If-Match";
const IF_SIZE: &str = "x-amz-if-match-size";
const IF_MODIFIED: &str = "x-amz-if-match-last-modified-time";
/// The request headers that [`conditions_hold`] can name.
pub(crate) const HEADERS: [&str; 4] = [IF_NONE_MATCH, IF_MATCH, IF_SIZE, IF_MODIFIED];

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
}

/// Whether there is at least one precondition.
pub fn has_conditions(conditions: &Conditions) -> bool {
    *conditions != Conditions::default()
}

/// Evaluates write preconditions against the key's committed versions, given newest first.
///
/// # Source
/// Amazon S3 User Guide, "Add preconditions to S3 operations": If-Match of an absent key is 404.
pub(crate) fn conditions_hold(records: &[Record], conditions: &Conditions) -> Result<(), Error> {
    let latest = newest(records).and_then(|r| r.version.birth.as_ref());
    let object = latest.filter(|b| b.kind == VersionKind::Object);
    if conditions.if_none_match.as_ref().zip(object).is_some_and(|(etag, birth)| etag == "*" || *etag == birth.etag) {
        return Err(Error::PreconditionFailed(IF_NONE_MATCH));
    }
    let Conditions { if_match, size_bytes, written_seconds, .. } = conditions;
    if if_match.is_none() && size_bytes.is_none() && written_seconds.is_none() {
        return Ok(());
    }
    let Some(birth) = object else { return Err(Error::NoSuchKey) };
    if if_match.as_ref().is_some_and(|etag| etag != "*" && *etag != birth.etag) {
        return Err(Error::PreconditionFailed(IF_MATCH));
    }
    if size_bytes.is_some_and(|size| size != birth.size_bytes) {
        return Err(Error::PreconditionFailed(IF_SIZE));
    }
    match written_seconds {
        Some(seconds) if *seconds != birth.order.hlc.millis() / 1000 => Err(Error::PreconditionFailed(IF_MODIFIED)),
        _ => Ok(()),
    }
}
