//! Listings of objects and versions. A page costs one S3 listing, whatever the size of the bucket.
use super::{Reply, Visit, section};
use crate::console::client::object_path;
use crate::console::error::{Error, Result};
use crate::console::params::url;
use crate::words::count;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;
use storage_engine::percent::decode_query;

const PAGE_ROWS: &str = "100";

/// A response of ListObjectsV2 or ListObjectVersions. It is read in order, because versions and delete markers alternate.
#[derive(Deserialize)]
struct Document {
    #[serde(rename = "$value", default)]
    elements: Vec<Element>,
}

#[derive(Deserialize)]
enum Element {
    Contents(Entry),
    Version(Entry),
    DeleteMarker(Entry),
    CommonPrefixes(Entry),
    NextContinuationToken(String),
    NextKeyMarker(String),
    NextVersionIdMarker(String),
    #[serde(other)]
    Other,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Entry {
    #[serde(alias = "Prefix")]
    key: String,
    version_id: String,
    is_latest: Option<bool>,
    last_modified: String,
    size: u64,
}

/// An object, a version or a delete marker.
#[derive(Serialize)]
pub struct Row {
    key: String,
    version: String,
    is_latest: bool,
    is_marker: bool,
    modified: Option<u64>,
    bytes: u64,
}

/// One page of a listing, and the position of the next one.
#[derive(Default, Serialize)]
pub struct Page {
    folders: Vec<String>,
    rows: Vec<Row>,
    after: String,
    after_version: String,
}

impl From<Document> for Page {
    fn from(document: Document) -> Page {
        let decode = |key: String| decode_query(&key).unwrap_or(key);
        let row = |entry: Entry, is_marker| Row {
            key: decode(entry.key),
            version: entry.version_id,
            is_latest: entry.is_latest.unwrap_or(true),
            is_marker,
            modified: millis(&entry.last_modified),
            bytes: entry.size,
        };
        let mut page = Page::default();
        for element in document.elements {
            match element {
                Element::Contents(entry) | Element::Version(entry) => page.rows.push(row(entry, false)),
                Element::DeleteMarker(entry) => page.rows.push(row(entry, true)),
                Element::CommonPrefixes(entry) => page.folders.push(decode(entry.key)),
                Element::NextContinuationToken(token) => page.after = token,
                Element::NextKeyMarker(key) => page.after = decode(key),
                Element::NextVersionIdMarker(id) => page.after_version = id,
                Element::Other => {}
            }
        }
        page
    }
}

/// Converts an S3 timestamp to Unix milliseconds.
pub fn millis(timestamp: &str) -> Option<u64> {
    timestamp.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}

/// Returns the part of a key up to and including its last slash.
pub fn folder_of(key: &str) -> &str {
    key.trim_end_matches(|c| c != '/')
}

async fn list(visit: &Visit<'_>, prefix: &str, with_versions: bool) -> Result<Page> {
    let (after, after_version) = (visit.params.text("after"), visit.params.text("after_version"));
    let path = if with_versions {
        url(&visit.bucket_path("?versions")?, &[("key-marker", after), ("version-id-marker", after_version)])
    } else {
        url(&visit.bucket_path("?list-type=2")?, &[("continuation-token", after)])
    };
    let path = url(&path, &[("delimiter", "/"), ("encoding-type", "url"), ("max-keys", PAGE_ROWS)]);
    // An empty prefix is sent too, because policies allow the top level by that value of `s3:prefix`.
    let path = format!("{path}&prefix={}", storage_engine::percent::encode_component(prefix));
    Ok(visit.client.read::<Document>(&path).await?.into())
}

/// Returns a page of the versions of one key, newest first.
pub async fn versions(visit: &Visit<'_>, key: &str) -> Result<Page> {
    let mut page = list(visit, key, true).await?;
    page.rows.retain(|row| row.key == key);
    if page.after != key {
        page.after.clear();
    }
    Ok(page)
}

pub async fn browse(visit: &Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    let mut prefix = format!("{}{}", params.text("prefix"), params.text("find"));
    if let Some(name) = params.typed("new_folder") {
        prefix += &format!("{}/", name.trim_matches('/'));
    }
    if prefix != params.text("prefix") {
        let query = [("bucket", visit.bucket()), ("prefix", &prefix), ("deleted", params.text("deleted"))];
        return Ok(Reply::Redirect { to: url("/browse", &query), notice: None });
    }
    // A user who may not list the folder may still upload to it, or open a key by its name.
    let page = match list(visit, &prefix, params.has("deleted")).await {
        Err(error) if error.status() != StatusCode::FORBIDDEN => return Err(error),
        page => page,
    };
    let values = json!({
        "bucket": visit.bucket(), "prefix": prefix, "folder": folder_of(&prefix), "page": section(page),
        "deleted": params.text("deleted"), "is_first_page": !params.has("after"),
    });
    Ok(Reply::Page("browse.html", values))
}

pub async fn delete_selected(visit: &Visit<'_>) -> Result<Reply> {
    let keys = visit.params.all("selected");
    if keys.is_empty() {
        return Err(Error::invalid("Select the objects to delete."));
    }
    for (done, encoded) in keys.iter().enumerate() {
        let key = decode_query(encoded).unwrap_or_default();
        visit.client.delete(&object_path(visit.bucket(), &key)?).await.map_err(|error| Error {
            message: format!("Deleted {done} of {}, and stopped at {key}. {}", keys.len(), error.message),
            ..error
        })?;
    }
    let back = url("/browse", &[("bucket", visit.bucket()), ("prefix", visit.params.text("prefix"))]);
    Ok(Reply::done(back, format!("Deleted {}.", count(keys.len(), "object"))))
}
