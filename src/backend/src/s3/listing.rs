//! Parses the pages of ListObjectVersions and ListObjectsV2. This module does no I/O.
use super::headers::{Details, Headers, millis};
use super::send::NULL;
use super::xml::Element;
use crate::s3::Error;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use storage_core::percent::decode_query;

/// The root element of a listing without versions.
const OBJECTS: &str = "ListBucketResult";
/// The time that Ceph reports for an object after its tags were deleted.
pub(crate) const LOST_TIME: u64 = 0;

/// One object version or delete marker in an external store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub store_id: String,
    pub is_marker: bool,
    pub is_latest: bool,
    pub modified_millis: u64,
    /// Whether the modification time is a guess, as for a delete marker that MinIO hides.
    pub is_time_guessed: bool,
    pub etag: String,
    pub size_bytes: u64,
    pub storage_class: String,
    /// Whether the store encrypts the object. Only MinIO lists anything about encryption.
    pub is_encrypted: bool,
    /// Whether the object is encrypted with a customer-provided key (SSE-C).
    pub has_customer_key: bool,
    pub kms_key: String,
    /// The object's details, if the listing includes them as MinIO's does. Other stores need further requests.
    pub(crate) details: Option<Details>,
}

/// A position in a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marker {
    pub key: String,
    pub store_id: String,
}

/// One page of a listing, ordered by key.
#[derive(Debug)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// Where the next page starts, or `None` if this is the last.
    pub next: Option<Marker>,
}

/// Parses a response. Anything but a complete listing is an error.
pub(crate) fn parse(bytes: &[u8]) -> Result<Page, Error> {
    page_of(&Element::parse(bytes, &["ListVersionsResult", "ListObjectVersionsResult", "ListObjectVersionsOutput"])?)
}

/// Parses a response to ListObjectsV2 as a page of null versions.
pub(crate) fn parse_objects(bytes: &[u8]) -> Result<Page, Error> {
    page_of(&Element::parse(bytes, &[OBJECTS])?)
}

fn page_of(root: &Element) -> Result<Page, Error> {
    let is_encoded = root.get("EncodingType") == Some("url");
    let decode = |text: &str| if is_encoded { decode_query(text) } else { Some(text.to_owned()) };
    let mut entries = Vec::new();
    for element in root.children.iter().filter(|child| matches!(&*child.name, "Version" | "DeleteMarker" | "Contents"))
    {
        let mut entry = Entry {
            key: element.need("Key", |key| decode(key).filter(|key| !key.is_empty()))?,
            store_id: element.get("VersionId").filter(|id| !id.is_empty()).unwrap_or(NULL).into(),
            is_marker: element.name == "DeleteMarker",
            is_latest: root.name == OBJECTS || element.get("IsLatest") == Some("true"),
            modified_millis: element.need("LastModified", millis)?,
            ..Entry::default()
        };
        if !entry.is_marker {
            entry.etag = element.need("ETag", |etag| Some(etag.trim_matches('"').to_owned()))?;
            entry.size_bytes = element.need("Size", |size| size.parse().ok())?;
            entry.storage_class = element.get("StorageClass").unwrap_or_default().into();
            if let Some(metadata) = element.child("UserMetadata") {
                add_metadata(&mut entry, metadata, element.get("UserTags").unwrap_or_default());
            }
        }
        entries.push(entry);
    }
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    if !root.need("IsTruncated", |text| text.parse::<bool>().ok())? {
        return Ok(Page { entries, next: None });
    }
    if let Some(key) = entries.last().filter(|_| root.name == OBJECTS).map(|last| last.key.clone()) {
        return Ok(Page { entries, next: Some(Marker { key, store_id: String::new() }) });
    }
    // Ceph encodes the keys, but not the marker.
    let is_plain = |key: &str| entries.last().is_some_and(|last| last.key == key);
    let key = root.need("NextKeyMarker", |key| {
        if is_plain(key) { Some(key.to_owned()) } else { decode(key).filter(|key| !key.is_empty()) }
    })?;
    let store_id = root.get("NextVersionIdMarker").unwrap_or_default().into();
    Ok(Page { entries, next: Some(Marker { key, store_id }) })
}

/// Adds what MinIO lists with `metadata=true`.
fn add_metadata(entry: &mut Entry, metadata: &Element, tags: &str) {
    let metadata = metadata.children.iter();
    let headers = Headers(metadata.map(|item| (item.name.to_ascii_lowercase(), item.text.clone())).collect());
    let tags = tags.split('&').filter(|tag| !tag.is_empty()).map(|tag| {
        let (name, value) = tag.split_once('=').unwrap_or((tag, ""));
        decode_query(name).zip(decode_query(value))
    });
    entry.details = tags.collect::<Option<_>>().and_then(|tags| headers.details(tags).ok());
    entry.is_encrypted = headers.get("x-amz-server-side-encryption").is_some();
    entry.has_customer_key = headers.get("x-amz-server-side-encryption-customer-algorithm").is_some();
    entry.kms_key = headers.get("x-amz-server-side-encryption-aws-kms-key-id").unwrap_or_default().into();
}

/// Orders the entries of one key newest first, and removes those that two pages repeated.
pub(crate) fn normalize(entries: &mut Vec<Entry>) {
    if entries.len() < 2 {
        return;
    }
    let mut seen = BTreeSet::new();
    entries.retain(|entry| seen.insert(entry.store_id.clone()));
    // Some servers list objects and delete markers separately, so only their times say how they interleave.
    if entries.chunk_by(|a, b| a.is_marker == b.is_marker).count() == 2 {
        entries.sort_by_key(|entry| Reverse(entry.modified_millis));
    }
    entries.sort_by_key(|entry| !entry.is_latest);
}
