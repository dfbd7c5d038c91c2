//! Evaluates the preconditions of a write (If-Match, If-None-Match) against the committed versions of the key.
use crate::Error;
use crate::set::resolve::newest;
use storage_model::record::Record;
use storage_model::version::VersionKind;
pub use storage_protocol::condition::Conditions;

const IF_NONE_MATCH: &str = "If-None-Match";
const IF_MATCH: &str = "If-Match";
const IF_SIZE: &str = "x-amz-if-match-size";
const IF_MODIFIED: &str = "x-amz-if-match-last-modified-time";
/// The request headers that [`conditions_hold`] can name.
pub(crate) const HEADERS: [&str; 4] = [IF_NONE_MATCH, IF_MATCH, IF_SIZE, IF_MODIFIED];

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
        Some(seconds) if *seconds != birth.modified_millis() / 1000 => Err(Error::PreconditionFailed(IF_MODIFIED)),
        _ => Ok(()),
    }
}
