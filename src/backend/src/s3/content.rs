//! Reads the data and metadata of replicas at an external target, for comparisons.
use super::dialect::Ask;
use super::refusal::{Protection, protection};
use super::{Error, Target, azure, description};
use crate::s3::headers::Headers;
use hyper::Method;
use storage_model::version::Version;
use storage_object::Body;

/// A replica that is being read.
pub struct Opened {
    pub body: Body,
    /// The name of a content header or metadata entry that is not as it was sent.
    pub edited: Option<String>,
}

/// Opens the replica of `version` that has the ID `remote_id` at the target. Returns `None` if it was deleted or replaced.
///
/// # Errors
/// Any [`Error`] but [`Error::NotFound`].
pub async fn open(target: &Target, version: &Version, remote_id: &str) -> Result<Option<Opened>, Error> {
    let request = target.request(Method::GET, &version.key).extra(target.extra(Ask::Head, version));
    // Google would otherwise decompress a gzip-encoded object.
    let request = if target.is_mirror() {
        request.header("accept-encoding", "gzip")
    } else {
        request.query("versionId", remote_id)
    };
    let Some(response) = target.found(request).await? else { return Ok(None) };

    let is_replaced = target.is_mirror() && response.etag() != remote_id;
    if is_replaced {
        return Ok(None);
    }

    let mut sent = version.birth.as_ref().map(|birth| target.description_headers(birth)).unwrap_or_default();
    if target.is_azure() {
        sent = azure::headers(sent)?;
    }
    let returned = Headers::of(&response.headers);
    let edited = description::first_difference(sent.iter().map(|(name, value)| (name, value)), &returned.0);
    Ok(Some(Opened { body: response.stream(), edited }))
}

/// Says how to make an object readable, if the error is that it is in an archive tier.
pub fn rehydration_advice(error: &Error) -> Option<&'static str> {
    let Error::Refused(said) = error else { return None };
    if protection(error) == Some(Protection::Archived) {
        Some("the blob is archived; set its access tier to Hot, Cool or Cold, and wait until it is rehydrated")
    } else {
        said.contains("InvalidObjectState").then_some("the object is archived; restore it at the S3 endpoint")
    }
}
