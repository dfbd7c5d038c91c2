//! Listings of objects, versions and unfinished uploads. The cost of a page does not depend on the size of the bucket.
use super::{Reply, Visit, section};
use crate::console::browser::header;
use crate::console::client::xml;
use crate::console::error::{Error, Result};
use crate::console::params::url;
use hyper::{HeaderMap, Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use storage_core::percent::{decode_query, encode_component};

const PAGE_ROWS: usize = 100;
/// The number of rows on a sorted page. S3 lists only by name, so each page is sorted separately, and is long enough for most
/// folders.
const SORTED_ROWS: usize = 1000;
const UPLOAD_ROWS: usize = 20;

/// The kinds of listing. Each query ends with the parameter that limits the number of rows.
const OBJECTS: &str = "?list-type=2&max-keys";
const VERSIONS: &str = "?versions&max-keys";
const UPLOADS: &str = "?uploads&max-uploads";

/// A response of an S3 listing. It is read in order, because versions and delete markers alternate.
#[derive(Deserialize)]
struct Document {
    #[serde(rename = "$value", default)]
    elements: Vec<Element>,
}

#[derive(Deserialize)]
enum Element {
    Contents(Entry),
    Version(Entry),
    Upload(Entry),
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
    #[serde(alias = "UploadId")]
    version_id: String,
    is_latest: Option<bool>,
    #[serde(alias = "Initiated")]
    last_modified: String,
    size: u64,
}

/// An object, a version, a delete marker or an unfinished upload.
#[derive(Serialize)]
pub struct Row {
    key: String,
    /// The ID of the version or the upload.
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
                Element::Contents(entry) | Element::Version(entry) | Element::Upload(entry) => {
                    page.rows.push(row(entry, false))
                }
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

/// Returns the time at which an object was written, from the headers of a response.
pub fn last_modified(headers: &HeaderMap) -> Option<jiff::Timestamp> {
    jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(header(headers, "last-modified")).ok()
}

/// Returns the part of a key up to and including its last slash.
pub fn folder_of(key: &str) -> &str {
    key.trim_end_matches(|c| c != '/')
}

fn listing_path(visit: &Visit<'_>, kind: &str, prefix: &str, rows: usize, query: &[(&str, &str)]) -> Result<String> {
    // An empty prefix is sent too, because policies allow the top level by that value of `s3:prefix`.
    let path = format!("{}={rows}&encoding-type=url&prefix={}", visit.bucket_path(kind)?, encode_component(prefix));
    Ok(url(&path, query))
}

async fn list(visit: &Visit<'_>, kind: &str, prefix: &str, rows: usize, query: &[(&str, &str)]) -> Result<Page> {
    Ok(visit.client.read::<Document>(&listing_path(visit, kind, prefix, rows, query)?).await?.into())
}

/// Returns the next `limit` current or deleted keys in a folder and its subfolders, or fewer if there are no more.
pub async fn keys_below(
    visit: &Visit<'_>,
    prefix: &str,
    after: &str,
    limit: usize,
    deleted: bool,
) -> Result<Vec<String>> {
    let mut keys: Vec<String> = Vec::new();
    let (kind, position) = if deleted { (VERSIONS, "key-marker") } else { (OBJECTS, "continuation-token") };
    let (start, mut token) = if deleted { ("", after.to_owned()) } else { (after, String::new()) };
    loop {
        let path = listing_path(visit, kind, prefix, limit, &[("start-after", start), (position, token.as_str())])?;
        let page = Page::from(xml::<Document>(visit.client.send_with_retries(Method::GET, &path).await?).await?);
        keys.extend(page.rows.into_iter().filter(|it| it.is_latest && it.is_marker == deleted).map(|it| it.key));
        keys.truncate(limit);
        token = page.after;
        if token.is_empty() || keys.len() >= limit {
            return Ok(keys);
        }
    }
}

/// Returns the ID of the version that a delete has hidden, or `None` if the key is not deleted or has no such version.
pub async fn deleted_version(visit: &Visit<'_>, key: &str) -> Result<Option<String>> {
    let Page { rows, after, .. } = list(visit, VERSIONS, key, PAGE_ROWS, &[("delimiter", "/")]).await?;
    if after == key && rows.iter().all(|it| it.is_marker) {
        return Err(Error::invalid("It has too many delete markers. Restore a version on its own page."));
    }
    Ok(rows.into_iter().find(|it| it.key == key && !it.is_marker).filter(|it| !it.is_latest).map(|it| it.version))
}

/// Returns a page with the newest version or delete marker of each key. Each request continues with the next key, and so
/// skips the rest of a long history.
async fn with_deleted(visit: &Visit<'_>, prefix: &str, rows: usize) -> Result<Page> {
    let mut page = Page { after: visit.params.text("after").to_owned(), ..Page::default() };
    let mut missing = rows;
    for _ in 0..PAGE_ROWS {
        let query = [("delimiter", "/"), ("key-marker", page.after.as_str())];
        let part = list(visit, VERSIONS, prefix, missing, &query).await?;
        page.folders.extend(part.folders);
        page.rows.extend(part.rows.into_iter().filter(|row| row.is_latest));
        page.after = part.after;
        missing = rows.saturating_sub(page.folders.len() + page.rows.len());
        if page.after.is_empty() || missing == 0 {
            break;
        }
    }
    Ok(page)
}

/// Returns a page of the versions of one key, newest first.
pub async fn versions(visit: &Visit<'_>, key: &str) -> Result<Page> {
    let (after, after_version) = (visit.params.text("after"), visit.params.text("after_version"));
    let query = [("delimiter", "/"), ("key-marker", after), ("version-id-marker", after_version)];
    let mut page = list(visit, VERSIONS, key, PAGE_ROWS, &query).await?;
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
    let rows = if params.has("sort") { SORTED_ROWS } else { PAGE_ROWS };
    let page = if params.has("deleted") {
        with_deleted(visit, &prefix, rows).await
    } else {
        let query = [("delimiter", "/"), ("continuation-token", params.text("after"))];
        list(visit, OBJECTS, &prefix, rows, &query).await
    };
    // A user who may not list the folder may still upload to it, or open a key by its name.
    let folders = match &page {
        Ok(_) => None,
        Err(error) if error.status() == StatusCode::FORBIDDEN => Some(visit.client.folders().await?),
        Err(error) => return Err(error.clone()),
    };
    let mut uploads = None;
    if visit.may("s3:ListBucketMultipartUploads") && !params.has("after") {
        uploads = Some(section(list(visit, UPLOADS, &prefix, UPLOAD_ROWS, &[]).await));
    }
    let values = json!({
        "bucket": visit.bucket(), "prefix": prefix, "folder": folder_of(&prefix), "page": section(page),
        "deleted": params.text("deleted"), "is_first_page": !params.has("after"), "folders": folders, "uploads": uploads,
    });
    Ok(Reply::Page("browse.html", values))
}
