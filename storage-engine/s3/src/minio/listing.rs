//! MinIO's `metadata=true`, which adds each object's metadata and tags to a listing. Permission to list does not reveal
//! them, so they are authorized per object.
use crate::security::access::{Sender, sender};
use crate::text::{query, query_pairs};
use hyper::Uri;
use hyper::http::Extensions;
use std::collections::BTreeMap;
use storage_model::version::Version;
use storage_services::event::user_metadata;

/// Whether a listing asks for metadata.
pub fn is_asked(uri: &Uri) -> bool {
    let pairs = uri.query().and_then(query_pairs).unwrap_or_default();
    pairs.iter().any(|(name, value)| name == "metadata" && value == "true")
}

/// Selects the metadata and tags that the sender of a listing may see.
pub struct Details<'a> {
    sender: &'a Sender,
    bucket: &'a str,
    is_of_versions: bool,
}

impl<'a> Details<'a> {
    /// Returns `None` unless the request asks for metadata.
    pub fn of(uri: &Uri, extensions: &'a Extensions, bucket: &'a str, is_of_versions: bool) -> Option<Details<'a>> {
        let sender = sender(extensions).ok().filter(|_| is_asked(uri))?;
        Some(Details { sender, bucket, is_of_versions })
    }

    /// Returns the children of the `UserMetadata` element. Names that an XML element cannot have are left out.
    pub fn metadata(&self, version: &Version) -> Option<BTreeMap<String, String>> {
        let action = if self.is_of_versions { "s3:GetObjectVersion" } else { "s3:GetObject" };
        let mut metadata = user_metadata(version).filter(|_| self.sender.may_read(action, self.bucket, version))?;
        metadata.retain(|name, _| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)));
        Some(metadata)
    }

    /// Returns the text of the `UserTags` element.
    pub fn tags(&self, version: &Version) -> Option<String> {
        let action = if self.is_of_versions { "s3:GetObjectVersionTagging" } else { "s3:GetObjectTagging" };
        let tags = version.tags.as_ref().filter(|tags| !tags.set.is_empty())?;
        self.sender.may_read(action, self.bucket, version).then(|| query(&tags.set))
    }
}
