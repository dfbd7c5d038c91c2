//! ListObjects (v1 and v2) and ListObjectVersions. This file only translates requests and responses; the object layer
//! handles ordering and pagination.
mod rows;

pub use rows::ListRows;

use crate::bucket::listen;
use crate::handler::{S3Handler, version_id};
use crate::minio::listing::Details;
use crate::security::access::sender;
use crate::security::rules::BucketRules;
use crate::server::budget::{self, Need};
use crate::text::{is_beyond_xml, printable};
use storage_core::percent;
use storage_object::{ListEntry, ListMarker, ListPage, ListQuery};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hyper::http::Extensions;
use s3s::dto::{
    CommonPrefix, EncodingType, ListObjectVersionsInput, ListObjectVersionsOutput, ListObjectsInput, ListObjectsOutput,
    ListObjectsV2Input, ListObjectsV2Output,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use std::borrow::Cow;
use std::time::Duration;

/// The maximum number of entries in a page of a listing, as in S3. A client that asks for more gets this many.
const ROWS_MAX: i32 = 1000;
/// How long a page may spend on deleted keys. Common clients wait 30 or 60 seconds for a response.
const PAGE_TIME: Duration = Duration::from_secs(20);

/// Validates a page size parameter, such as `max-keys`, and returns the limit to apply.
pub fn limit(asked: Option<i32>, name: &str) -> S3Result<i32> {
    let asked = asked.unwrap_or(ROWS_MAX);
    if asked < 0 {
        return Err(s3_error!(InvalidArgument, "{name} must not be negative."));
    }
    Ok(asked.min(ROWS_MAX))
}

/// Whether keys in a listing are percent-encoded (`encoding-type=url`), because XML cannot represent every character.
pub struct Names(bool);

impl Names {
    pub fn new(encoding: Option<&EncodingType>) -> S3Result<Self> {
        match encoding.map(EncodingType::as_str) {
            None => Ok(Names(false)),
            Some(EncodingType::URL) => Ok(Names(true)),
            Some(_) => Err(s3_error!(InvalidArgument, "Invalid Encoding Method specified in Request.")),
        }
    }
    /// Turns URL encoding on if the page has a name that XML cannot represent. The response then reports the encoding as if the
    /// client had asked for it.
    fn encoded_if_needed(self, page: &ListPage) -> Names {
        let mut names = page.entries.iter().map(|entry| &entry.version.key).chain(&page.common_prefixes);
        Names(self.0 || names.any(|name| name.contains(is_beyond_xml)))
    }
    fn encoding(&self) -> Option<EncodingType> {
        self.0.then(|| EncodingType::from_static(EncodingType::URL))
    }
    pub fn write(&self, name: &str) -> String {
        if self.0 { percent::encode_path(name) } else { printable(name) }
    }
    pub fn option(&self, name: Option<&str>) -> Option<String> {
        name.filter(|n| !n.is_empty()).map(|n| self.write(n))
    }
    pub fn prefixes(&self, all: &[String]) -> Option<Vec<CommonPrefix>> {
        let shown = |p: &String| CommonPrefix { prefix: Some(self.write(p)) };
        (!all.is_empty()).then(|| all.iter().map(shown).collect())
    }
}

/// Reads one page of a listing. With a limit of 0, it only checks that the bucket exists.
async fn page(handler: &S3Handler, extensions: &Extensions, bucket: &str, list: ListQuery) -> S3Result<ListPage> {
    if list.limit == 0 {
        handler.bucket_seen(extensions, bucket).await?;
        return Ok(ListPage::default());
    }
    crate::serving::check_listing(&handler.objects, bucket).await?;
    budget::reserve(Need::LISTING).await?;
    let page = match &sender(extensions)?.view {
        Some(view) => Box::pin(view.past.list(list, &view.prefix, PAGE_TIME)).await,
        None => handler.objects.reader.list_within(bucket, list, PAGE_TIME).await,
    };
    let page = page.map_err(|e| handler.unread(e))?;

    // Many clients take an empty page for an empty directory, even if it is truncated.
    if page.next.is_some() && page.entries.is_empty() && page.common_prefixes.is_empty() {
        return Err(s3_error!(SlowDown, "The listing is still skipping deleted keys. Retry the request to continue."));
    }
    Ok(page)
}

/// Looks up the owners of the versions in a listing.
struct Owners<'a> {
    handler: &'a S3Handler,
    rules: &'a BucketRules,
}

impl Owners<'_> {
    fn of(&self, entry: &ListEntry) -> Cow<'_, str> {
        self.handler.owner_of_version(self.rules, &entry.version)
    }
}

fn list_query(prefix: Option<&String>, delimiter: Option<&String>, after: Option<String>, limit: i32) -> ListQuery {
    let delimiter = delimiter.filter(|d| !d.is_empty()).cloned();
    let after = after.filter(|a| !a.is_empty()).map(|key| ListMarker { key, version: None });
    let limit = usize::try_from(limit).unwrap_or_default();
    ListQuery { prefix: prefix.cloned().unwrap_or_default(), delimiter, after, limit, versions: false }
}

pub async fn objects(
    handler: &S3Handler,
    request: S3Request<ListObjectsInput>,
) -> S3Result<S3Response<ListObjectsOutput>> {
    if listen::is_asked(&request.uri) {
        return Box::pin(listen::begin(handler, &request, Some(&request.input.bucket))).await;
    }
    let input = request.input;
    let names = Names::new(input.encoding_type.as_ref())?;
    let limit = limit(input.max_keys, "max-keys")?;
    let list = list_query(input.prefix.as_ref(), input.delimiter.as_ref(), input.marker.clone(), limit);
    let page = page(handler, &request.extensions, &input.bucket, list).await?;
    let names = names.encoded_if_needed(&page);
    let owners = Owners { handler, rules: sender(&request.extensions)?.rules()? };
    // Without a delimiter clients continue from the last key they got, and S3 returns no marker.
    let next = page.next.as_ref().filter(|_| input.delimiter.is_some() || page.entries.is_empty());
    Ok(ListRows::of_objects(&page, &names, Some(&owners), None).within(ListObjectsOutput {
        name: Some(input.bucket),
        prefix: Some(names.write(input.prefix.as_deref().unwrap_or_default())),
        marker: Some(names.write(input.marker.as_deref().unwrap_or_default())),
        max_keys: Some(limit),
        is_truncated: Some(page.next.is_some()),
        next_marker: next.map(|m| names.write(&m.key)),
        common_prefixes: names.prefixes(&page.common_prefixes),
        delimiter: names.option(input.delimiter.as_deref()),
        encoding_type: names.encoding(),
        ..Default::default()
    }))
}

pub async fn objects_v2(
    handler: &S3Handler,
    request: S3Request<ListObjectsV2Input>,
) -> S3Result<S3Response<ListObjectsV2Output>> {
    let input = request.input;
    let names = Names::new(input.encoding_type.as_ref())?;
    let limit = limit(input.max_keys, "max-keys")?;
    let after = match &input.continuation_token {
        Some(token) if !token.is_empty() => Some(key_of(token)?),
        _ => input.start_after.clone(),
    };
    let list = list_query(input.prefix.as_ref(), input.delimiter.as_ref(), after, limit);
    let page = page(handler, &request.extensions, &input.bucket, list).await?;
    let names = names.encoded_if_needed(&page);
    let rows = page.entries.len() + page.common_prefixes.len();
    let owners = Owners { handler, rules: sender(&request.extensions)?.rules()? };
    let with_owner = (input.fetch_owner == Some(true)).then_some(&owners);
    let details = Details::of(&request.uri, &request.extensions, &input.bucket, false);
    Ok(ListRows::of_objects(&page, &names, with_owner, details.as_ref()).within(ListObjectsV2Output {
        name: Some(input.bucket),
        prefix: Some(names.write(input.prefix.as_deref().unwrap_or_default())),
        max_keys: Some(limit),
        key_count: i32::try_from(rows).ok(),
        continuation_token: input.continuation_token,
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.as_ref().map(|m| token_of(&m.key)),
        common_prefixes: names.prefixes(&page.common_prefixes),
        delimiter: names.option(input.delimiter.as_deref()),
        encoding_type: names.encoding(),
        start_after: names.option(input.start_after.as_deref()),
        ..Default::default()
    }))
}

pub async fn versions(
    handler: &S3Handler,
    request: S3Request<ListObjectVersionsInput>,
) -> S3Result<S3Response<ListObjectVersionsOutput>> {
    let input = request.input;
    let names = Names::new(input.encoding_type.as_ref())?;
    let limit = limit(input.max_keys, "max-keys")?;
    let mut list = list_query(input.prefix.as_ref(), input.delimiter.as_ref(), input.key_marker.clone(), limit);
    list.versions = true;
    if let Some(id) = version_id(input.version_id_marker.as_deref())? {
        let marker = list.after.as_mut();
        let marker = marker.ok_or_else(|| {
            s3_error!(InvalidArgument, "A version-id marker cannot be specified without a key marker.")
        })?;
        marker.version = Some(id);
    }
    let page = page(handler, &request.extensions, &input.bucket, list).await?;
    let names = names.encoded_if_needed(&page);
    let owners = Owners { handler, rules: sender(&request.extensions)?.rules()? };
    let details = Details::of(&request.uri, &request.extensions, &input.bucket, true);
    Ok(ListRows::of_versions(&page, &names, &owners, details.as_ref()).within(ListObjectVersionsOutput {
        common_prefixes: names.prefixes(&page.common_prefixes),
        delimiter: names.option(input.delimiter.as_deref()),
        encoding_type: names.encoding(),
        is_truncated: Some(page.next.is_some()),
        key_marker: Some(names.write(input.key_marker.as_deref().unwrap_or_default())),
        max_keys: Some(limit),
        name: Some(input.bucket),
        next_key_marker: page.next.as_ref().map(|m| names.write(&m.key)),
        next_version_id_marker: page.next.as_ref().and_then(|m| m.version).map(|id| id.to_string()),
        prefix: Some(names.write(input.prefix.as_deref().unwrap_or_default())),
        version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
        ..Default::default()
    }))
}

/// A continuation token; opaque to clients. The leading 1 is its format.
pub fn token_of(key: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(format!("1{key}"))
}

pub fn key_of(token: &str) -> S3Result<String> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(token).ok();
    let text = bytes.and_then(|b| String::from_utf8(b).ok());
    let key = text.as_deref().and_then(|t| t.strip_prefix('1')).map(str::to_owned);
    key.ok_or_else(|| s3_error!(InvalidArgument, "The continuation token provided is incorrect."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_gives_its_key_back_and_others_are_refused() {
        assert_eq!(key_of(&token_of("a/ü\u{1}")).unwrap(), "a/ü\u{1}");
        for bad in ["", "%%%", "a/b", &BASE64_URL_SAFE_NO_PAD.encode("2key")] {
            assert!(key_of(bad).is_err(), "{bad}");
        }
    }
}
