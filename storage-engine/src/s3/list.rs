//! Lists of a bucket: objects (v1, v2) and versions. This file only translates; the object layer defines order and
//! pages.
use super::door::{FrontDoor, owner, timestamp, version_id};
use super::rules::BucketRules;
use super::text::{is_beyond_xml, percent_encode};
use super::{checksum, listen, restore, storage_class};
use crate::object::{ListEntry, ListMarker, ListPage, ListQuery};
use crate::version::Birth;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use s3s::dto::{
    ChecksumAlgorithm, CommonPrefix, DeleteMarkerEntry, ETag, EncodingType, ListObjectVersionsInput,
    ListObjectVersionsOutput, ListObjectsInput, ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output, Object,
    ObjectStorageClass, ObjectVersion, ObjectVersionStorageClass, Owner,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// Most rows of a page, as in S3; a client that asks for more gets this many.
const ROWS_MAX: i32 = 1000;

/// The number of rows to show.
pub fn limit(asked: Option<i32>, name: &str) -> S3Result<i32> {
    let asked = asked.unwrap_or(ROWS_MAX);
    if asked < 0 {
        return Err(s3_error!(InvalidArgument, "{name} must not be negative."));
    }
    Ok(asked.min(ROWS_MAX))
}

/// How names are written: as they are, or percent-encoded, because XML cannot hold every character of a key.
pub struct Names(bool);

impl Names {
    pub fn new(encoding: Option<&EncodingType>) -> S3Result<Self> {
        match encoding.map(EncodingType::as_str) {
            None => Ok(Names(false)),
            Some(EncodingType::URL) => Ok(Names(true)),
            Some(_) => Err(s3_error!(InvalidArgument, "Invalid Encoding Method specified in Request.")),
        }
    }
    /// The same, or encoded if the page has a name that XML cannot hold. The answer says so, as if it had been asked for.
    fn that_fit(self, page: &ListPage) -> Names {
        let mut names = page.entries.iter().map(|entry| &entry.version.key).chain(&page.common_prefixes);
        Names(self.0 || names.any(|name| name.contains(is_beyond_xml)))
    }
    fn encoding(&self) -> Option<EncodingType> {
        self.0.then(|| EncodingType::from_static(EncodingType::URL))
    }
    pub fn write(&self, name: &str) -> String {
        if self.0 { percent_encode(name) } else { name.to_owned() }
    }
    pub fn option(&self, name: Option<&str>) -> Option<String> {
        name.filter(|n| !n.is_empty()).map(|n| self.write(n))
    }
    pub fn prefixes(&self, all: &[String]) -> Option<Vec<CommonPrefix>> {
        let shown = |p: &String| CommonPrefix { prefix: Some(self.write(p)) };
        (!all.is_empty()).then(|| all.iter().map(shown).collect())
    }
}

/// One page; with `limit` 0 it only checks that the bucket exists.
async fn page(door: &FrontDoor, bucket: &str, list: ListQuery) -> S3Result<ListPage> {
    if list.limit == 0 {
        door.objects.bucket(bucket).await.map_err(|e| door.unread(e))?;
        return Ok(ListPage::default());
    }
    door.objects.list(bucket, list).await.map_err(|e| door.unread(e))
}

/// Whose the versions of a bucket are.
struct Owners<'a> {
    door: &'a FrontDoor,
    rules: Arc<BucketRules>,
}

impl Owners<'_> {
    async fn of_bucket<'a>(door: &'a FrontDoor, bucket: &str) -> S3Result<Owners<'a>> {
        Ok(Owners { door, rules: door.rules(bucket).await? })
    }
    fn of(&self, entry: &ListEntry) -> Owner {
        owner(&self.door.owner_of_version(&self.rules, &entry.version))
    }
}

fn wanted(prefix: Option<&String>, delimiter: Option<&String>, after: Option<String>, limit: i32) -> ListQuery {
    ListQuery {
        prefix: prefix.cloned().unwrap_or_default(),
        delimiter: delimiter.filter(|d| !d.is_empty()).cloned(),
        after: after.filter(|a| !a.is_empty()).map(|key| ListMarker { key, version: None }),
        limit: usize::try_from(limit).unwrap_or_default(),
        versions: false,
    }
}

pub async fn objects(
    door: &FrontDoor,
    request: S3Request<ListObjectsInput>,
) -> S3Result<S3Response<ListObjectsOutput>> {
    let input = request.input;
    if listen::is_asked(&request.uri) {
        let bucket = door.objects.bucket(&input.bucket).await.map_err(|e| door.unread(e))?;
        let mut response = S3Response::new(ListObjectsOutput::default());
        response.extensions = listen::begin(door, &request.uri, vec![bucket]).await?;
        return Ok(response);
    }
    let names = Names::new(input.encoding_type.as_ref())?;
    let limit = limit(input.max_keys, "max-keys")?;
    let list = wanted(input.prefix.as_ref(), input.delimiter.as_ref(), input.marker.clone(), limit);
    let page = page(door, &input.bucket, list).await?;
    let names = names.that_fit(&page);
    let owners = Owners::of_bucket(door, &input.bucket).await?;
    // Without a delimiter clients continue from the last key they got, and S3 returns no marker.
    let next = page.next.as_ref().filter(|_| input.delimiter.is_some());
    Ok(S3Response::new(ListObjectsOutput {
        name: Some(input.bucket),
        prefix: Some(names.write(input.prefix.as_deref().unwrap_or_default())),
        marker: Some(names.write(input.marker.as_deref().unwrap_or_default())),
        max_keys: Some(limit),
        is_truncated: Some(page.next.is_some()),
        next_marker: next.map(|m| names.write(&m.key)),
        contents: Some(page.entries.iter().filter_map(|e| object(e, &names, Some(&owners))).collect()),
        common_prefixes: names.prefixes(&page.common_prefixes),
        delimiter: names.option(input.delimiter.as_deref()),
        encoding_type: names.encoding(),
        request_charged: None,
    }))
}

pub async fn objects_v2(
    door: &FrontDoor,
    request: S3Request<ListObjectsV2Input>,
) -> S3Result<S3Response<ListObjectsV2Output>> {
    let input = request.input;
    let names = Names::new(input.encoding_type.as_ref())?;
    let limit = limit(input.max_keys, "max-keys")?;
    let after = match &input.continuation_token {
        Some(token) if !token.is_empty() => Some(key_of(token)?),
        _ => input.start_after.clone(),
    };
    let list = wanted(input.prefix.as_ref(), input.delimiter.as_ref(), after, limit);
    let page = page(door, &input.bucket, list).await?;
    let names = names.that_fit(&page);
    let rows = page.entries.len() + page.common_prefixes.len();
    let owners = Owners::of_bucket(door, &input.bucket).await?;
    let with_owner = Some(&owners).filter(|_| input.fetch_owner == Some(true));
    Ok(S3Response::new(ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(names.write(input.prefix.as_deref().unwrap_or_default())),
        max_keys: Some(limit),
        key_count: i32::try_from(rows).ok(),
        continuation_token: input.continuation_token,
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.as_ref().map(|m| token_of(&m.key)),
        contents: Some(page.entries.iter().filter_map(|e| object(e, &names, with_owner)).collect()),
        common_prefixes: names.prefixes(&page.common_prefixes),
        delimiter: names.option(input.delimiter.as_deref()),
        encoding_type: names.encoding(),
        start_after: names.option(input.start_after.as_deref()),
        request_charged: None,
    }))
}

pub async fn versions(
    door: &FrontDoor,
    request: S3Request<ListObjectVersionsInput>,
) -> S3Result<S3Response<ListObjectVersionsOutput>> {
    let input = request.input;
    let names = Names::new(input.encoding_type.as_ref())?;
    let limit = limit(input.max_keys, "max-keys")?;
    let mut list = wanted(input.prefix.as_ref(), input.delimiter.as_ref(), input.key_marker.clone(), limit);
    list.versions = true;
    if let Some(id) = version_id(input.version_id_marker.as_deref())? {
        let marker = list.after.as_mut();
        let marker = marker.ok_or_else(|| {
            s3_error!(InvalidArgument, "A version-id marker cannot be specified without a key marker.")
        })?;
        marker.version = Some(id);
    }
    let page = page(door, &input.bucket, list).await?;
    let names = names.that_fit(&page);
    let owners = Owners::of_bucket(door, &input.bucket).await?;
    let rows = VersionRows(page.entries.iter().map(|entry| entry.version.is_delete_marker()).collect());
    let (markers, objects): (Vec<_>, Vec<_>) = page.entries.iter().partition(|e| e.version.is_delete_marker());
    let mut response = S3Response::new(ListObjectVersionsOutput {
        common_prefixes: names.prefixes(&page.common_prefixes),
        delete_markers: Some(markers.into_iter().filter_map(|e| marker(e, &names, &owners)).collect()),
        delimiter: names.option(input.delimiter.as_deref()),
        encoding_type: names.encoding(),
        is_truncated: Some(page.next.is_some()),
        key_marker: Some(names.write(input.key_marker.as_deref().unwrap_or_default())),
        max_keys: Some(limit),
        name: Some(input.bucket),
        next_key_marker: page.next.as_ref().map(|m| names.write(&m.key)),
        next_version_id_marker: page.next.as_ref().and_then(|m| m.version).map(|id| id.to_string()),
        prefix: Some(names.write(input.prefix.as_deref().unwrap_or_default())),
        request_charged: None,
        version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
        versions: Some(objects.into_iter().filter_map(|e| version(e, &names, &owners)).collect()),
    });
    if rows.0.contains(&true) {
        response.extensions.insert(rows);
    }
    Ok(response)
}

/// Which rows of a list of versions are delete markers. The codec writes all versions and then all markers; S3 writes them
/// as they follow each other.
#[derive(Clone)]
pub struct VersionRows(Vec<bool>);

impl VersionRows {
    /// The document with its rows in order.
    pub fn in_order(&self, document: &str) -> String {
        let (mut rest, mut other) = (document, String::with_capacity(document.len()));
        let (mut versions, mut markers, mut begin) = (VecDeque::new(), VecDeque::new(), None);
        while let Some((row, is_marker)) = first_row(rest) {
            other.push_str(&rest[..row.start]);
            begin.get_or_insert(other.len());
            if is_marker { &mut markers } else { &mut versions }.push_back(&rest[row.clone()]);
            rest = &rest[row.end..];
        }
        other.push_str(rest);
        let next = |is_marker: &bool| if *is_marker { markers.pop_front() } else { versions.pop_front() };
        let rows: String = self.0.iter().filter_map(next).collect();
        other.insert_str(begin.unwrap_or(0), &rows);
        other
    }
}

/// Where the next row is, and whether it is a delete marker. What stands in names cannot look like a tag.
fn first_row(document: &str) -> Option<(Range<usize>, bool)> {
    const KINDS: [(&str, &str, bool); 2] =
        [("<Version>", "</Version>", false), ("<DeleteMarker>", "</DeleteMarker>", true)];
    // Rows follow each other, so there is rarely anything to search for.
    let next = KINDS.iter().find(|(open, ..)| document.starts_with(open)).map(|kind| (0, kind));
    let search =
        || KINDS.iter().filter_map(|kind| Some((document.find(kind.0)?, kind))).min_by_key(|(start, _)| *start);
    let (start, (_, close, is_marker)) = next.or_else(search)?;
    let end = start + document[start..].find(close)? + close.len();
    Some((start..end, *is_marker))
}

fn object(entry: &ListEntry, names: &Names, owners: Option<&Owners<'_>>) -> Option<Object> {
    let birth = entry.version.birth.as_ref()?;
    Some(Object {
        checksum_algorithm: algorithms(birth),
        checksum_type: checksum::kind(&birth.checksums),
        e_tag: Some(ETag::Strong(birth.etag.clone())),
        key: Some(names.write(&entry.version.key)),
        last_modified: Some(timestamp(birth.order.hlc.millis())),
        owner: owners.map(|owners| owners.of(entry)),
        restore_status: entry.cold.as_deref().and_then(restore::status),
        size: i64::try_from(birth.size_bytes).ok(),
        storage_class: Some(ObjectStorageClass::from(storage_class::of(birth, entry.cold.as_deref()))),
    })
}

fn version(entry: &ListEntry, names: &Names, owners: &Owners<'_>) -> Option<ObjectVersion> {
    let birth = entry.version.birth.as_ref()?;
    Some(ObjectVersion {
        checksum_algorithm: algorithms(birth),
        checksum_type: checksum::kind(&birth.checksums),
        e_tag: Some(ETag::Strong(birth.etag.clone())),
        is_latest: Some(entry.is_latest),
        key: Some(names.write(&entry.version.key)),
        last_modified: Some(timestamp(birth.order.hlc.millis())),
        owner: Some(owners.of(entry)),
        restore_status: entry.cold.as_deref().and_then(restore::status),
        size: i64::try_from(birth.size_bytes).ok(),
        storage_class: Some(ObjectVersionStorageClass::from(storage_class::of(birth, entry.cold.as_deref()))),
        version_id: Some(entry.version.id.to_string()),
    })
}

fn marker(entry: &ListEntry, names: &Names, owners: &Owners<'_>) -> Option<DeleteMarkerEntry> {
    let birth = entry.version.birth.as_ref()?;
    Some(DeleteMarkerEntry {
        is_latest: Some(entry.is_latest),
        key: Some(names.write(&entry.version.key)),
        last_modified: Some(timestamp(birth.order.hlc.millis())),
        owner: Some(owners.of(entry)),
        version_id: Some(entry.version.id.to_string()),
    })
}

fn algorithms(birth: &Birth) -> Option<Vec<ChecksumAlgorithm>> {
    let asked = birth.checksums.keys().map(|name| ChecksumAlgorithm::from(name.to_ascii_uppercase()));
    let own = birth.checksums.is_empty().then(|| ChecksumAlgorithm::from_static(ChecksumAlgorithm::CRC64NVME));
    Some(asked.chain(own).collect())
}

/// A continuation token; opaque to clients. The leading 1 is its format.
fn token_of(key: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(format!("1{key}"))
}

fn key_of(token: &str) -> S3Result<String> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(token).ok();
    let text = bytes.and_then(|b| String::from_utf8(b).ok());
    let key = text.as_deref().and_then(|t| t.strip_prefix('1')).map(str::to_owned);
    key.ok_or_else(|| s3_error!(InvalidArgument, "The continuation token provided is incorrect."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_follow_each_other_as_their_versions_do() {
        let row = |name: &str, key: &str| format!("<{name}><Key>{key}</Key></{name}>");
        let (version, marker) = (|key| row("Version", key), |key| row("DeleteMarker", key));
        let written = format!("<L><A/>{}{}{}{}<Z/></L>", marker("a"), marker("c"), version("a"), version("b"));
        let ordered = VersionRows(vec![true, false, false, true]).in_order(&written);
        assert_eq!(ordered, format!("<L><A/>{}{}{}{}<Z/></L>", marker("a"), version("a"), version("b"), marker("c")));
        assert_eq!(VersionRows(Vec::new()).in_order("<L/>"), "<L/>");
    }

    #[test]
    fn a_token_gives_its_key_back_and_others_are_refused() {
        assert_eq!(key_of(&token_of("a/ü\u{1}")).unwrap(), "a/ü\u{1}");
        for bad in ["", "%%%", "a/b", &BASE64_URL_SAFE_NO_PAD.encode("2key")] {
            assert!(key_of(bad).is_err(), "{bad}");
        }
    }
}
