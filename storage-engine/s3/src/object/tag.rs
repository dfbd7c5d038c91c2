//! The tagging operations for buckets and object versions, and the limits on tags.
use crate::error::custom;
use crate::handler::{S3Handler, traced, version_id};
use crate::text;
use hyper::StatusCode;
use s3s::dto::{
    DeleteBucketTaggingInput, DeleteObjectTaggingInput, DeleteObjectTaggingOutput, GetBucketTaggingInput,
    GetBucketTaggingOutput, GetObjectTaggingInput, GetObjectTaggingOutput, PutBucketTaggingInput,
    PutObjectTaggingInput, PutObjectTaggingOutput, Tag, TagSet, Tagging,
};
use s3s::{S3Request, S3Result, s3_error};
use std::collections::BTreeMap;
use storage_core::trace::TracedRequest;
use storage_object::DocumentKind;

/// The maximum number of tags on an object, as in S3.
pub const OBJECT_TAGS_MAX: usize = 10;
/// The maximum number of tags on a bucket, as in S3.
pub const BUCKET_TAGS_MAX: usize = 50;
/// The maximum lengths of a tag's key and of its value, in characters, as in S3.
const TAG_CHARS_MAX: (usize, usize) = (128, 256);

/// Parses and validates the tag set in an `x-amz-tagging` header.
pub fn from_header(value: Option<&str>) -> S3Result<BTreeMap<String, String>> {
    let Some(value) = value else { return Ok(BTreeMap::new()) };
    let set = text::tags(value).ok_or_else(|| s3_error!(InvalidArgument, "The header x-amz-tagging is not valid."))?;
    validate_client_tags(within_limits(set, OBJECT_TAGS_MAX)?)
}

/// Parses and validates the tag set in the `tagging` field of an upload form.
pub fn from_form(document: &str) -> S3Result<BTreeMap<String, String>> {
    let tagging = text::from_xml(document)
        .map_err(|_| s3_error!(MalformedXML, "The form field 'tagging' must contain a Tagging XML document."))?;
    from_document(tagging, OBJECT_TAGS_MAX)
}

pub fn from_document(document: Tagging, most: usize) -> S3Result<BTreeMap<String, String>> {
    let mut set = BTreeMap::new();
    for tag in document.tag_set {
        let key = tag.key.ok_or_else(|| s3_error!(MalformedXML, "Each tag must have a Key."))?;
        if set.insert(key, tag.value.unwrap_or_default()).is_some() {
            return Err(s3_error!(InvalidTag, "Cannot provide multiple tags with the same key."));
        }
    }
    validate_client_tags(within_limits(set, most)?)
}

pub fn within_limits(set: BTreeMap<String, String>, most: usize) -> S3Result<BTreeMap<String, String>> {
    if set.len() > most {
        return Err(custom("BadRequest", StatusCode::BAD_REQUEST, format!("A tag set can have at most {most} tags.")));
    }
    let fits = |(k, v): (&String, &String)| {
        !k.is_empty() && k.chars().count() <= TAG_CHARS_MAX.0 && v.chars().count() <= TAG_CHARS_MAX.1
    };
    if set.iter().all(fits) {
        Ok(set)
    } else {
        Err(s3_error!(InvalidTag, "A tag key is empty, or a tag key or value is too long."))
    }
}

/// Validates a client's tags as S3 does: only certain characters are allowed, and no key may begin with `aws:`.
fn validate_client_tags(set: BTreeMap<String, String>) -> S3Result<BTreeMap<String, String>> {
    let is_taken = |c: char| c.is_alphanumeric() || c.is_whitespace() || "+-=._:/@".contains(c);
    let other = set.iter().find_map(|(key, value)| {
        let other = key.chars().chain(value.chars()).find(|c| !is_taken(*c))?;
        Some((key, other))
    });
    if let Some((key, other)) = other {
        let taken = "letters, digits, spaces and + - = . _ : / @";
        return Err(s3_error!(InvalidTag, "The tag {key:?} contains {other:?}; only {taken} are allowed."));
    }
    match set.keys().find(|key| key.to_ascii_lowercase().starts_with("aws:")) {
        Some(key) => Err(s3_error!(InvalidTag, "System tags cannot be added/updated by requester: {key}")),
        None => Ok(set),
    }
}

fn to_document(set: BTreeMap<String, String>) -> TagSet {
    set.into_iter()
        .map(|(key, value)| Tag { key: Some(text::printable(&key)), value: Some(text::printable(&value)) })
        .collect()
}

pub async fn bucket(handler: &S3Handler, input: GetBucketTaggingInput) -> S3Result<GetBucketTaggingOutput> {
    let held = handler.document(&input.bucket, DocumentKind::Tags).await?;
    let tags = held.and_then(|text| text::tags(&text)).filter(|tags| !tags.is_empty());
    let tags = tags.ok_or_else(|| s3_error!(NoSuchTagSet, "The bucket has no tags."))?;
    Ok(GetBucketTaggingOutput { tag_set: to_document(tags) })
}

pub async fn set_bucket(handler: &S3Handler, input: PutBucketTaggingInput) -> S3Result<()> {
    let tags = from_document(input.tagging, BUCKET_TAGS_MAX)?;
    handler.set_document(&input.bucket, DocumentKind::Tags, Some(text::query(&tags))).await
}

pub async fn clear_bucket(handler: &S3Handler, input: DeleteBucketTaggingInput) -> S3Result<()> {
    handler.set_document(&input.bucket, DocumentKind::Tags, None).await
}

pub async fn object(
    handler: &S3Handler,
    request: S3Request<GetObjectTaggingInput>,
) -> S3Result<GetObjectTaggingOutput> {
    let S3Request { input, extensions, .. } = request;
    let opened = handler.open_seen(&extensions, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let version_id = opened.versioned.then(|| opened.version().id.to_string());
    let tags = opened.version().tags.as_ref().map(|t| t.set.clone()).unwrap_or_default();
    Ok(GetObjectTaggingOutput { tag_set: to_document(tags), version_id })
}

pub async fn set_object(
    handler: &S3Handler,
    request: S3Request<PutObjectTaggingInput>,
) -> S3Result<PutObjectTaggingOutput> {
    let S3Request { input, headers, extensions, .. } = request;
    let traced = traced("PutObjectTagging", &input.bucket, &input.key, &headers, &extensions);
    let tags = from_document(input.tagging, OBJECT_TAGS_MAX)?;
    let version_id = set(handler, &input.bucket, &input.key, input.version_id.as_deref(), tags, traced).await?;
    Ok(PutObjectTaggingOutput { version_id })
}

pub async fn clear_object(
    handler: &S3Handler,
    request: S3Request<DeleteObjectTaggingInput>,
) -> S3Result<DeleteObjectTaggingOutput> {
    let S3Request { input, headers, extensions, .. } = request;
    let traced = traced("DeleteObjectTagging", &input.bucket, &input.key, &headers, &extensions);
    let none = BTreeMap::new();
    let version_id = set(handler, &input.bucket, &input.key, input.version_id.as_deref(), none, traced).await?;
    Ok(DeleteObjectTaggingOutput { version_id })
}

/// Replaces the tags of a version. Returns the version ID for the response, or `None` if the bucket never had versioning.
async fn set(
    handler: &S3Handler,
    bucket: &str,
    key: &str,
    id: Option<&str>,
    tags: BTreeMap<String, String>,
    traced: TracedRequest,
) -> S3Result<Option<String>> {
    let id = version_id(id)?;
    let touching = handler.objects.operations.set_tags(bucket, key, id, tags, traced.traceparent());
    let touched = traced.follow(touching, |touched| Some(*touched)).await;
    let touched = touched.map_err(|e| handler.fail_by_id(e, id.is_some()))?;
    Ok((!touched.is_null() || id.is_some()).then(|| touched.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_of_tags_hold() {
        let code = |header: &str| from_header(Some(header)).err().map(|e| e.code().as_str().to_owned());
        let ten: Vec<String> = (0..10).map(|i| format!("k{i}=v")).collect();
        assert_eq!(code(&ten.join("&")), None);
        assert_eq!(code(&format!("{}&k10=v", ten.join("&"))).as_deref(), Some("BadRequest"));
        assert_eq!(code("a=1&a=2").as_deref(), Some("InvalidArgument"));
        assert_eq!(code(&format!("{}=1", "k".repeat(129))).as_deref(), Some("InvalidTag"));
        assert_eq!(code(&format!("k={}", "v".repeat(257))).as_deref(), Some("InvalidTag"));
        assert_eq!(code("k=a%26b").as_deref(), Some("InvalidTag"));
        assert_eq!(code("aws:k=a").as_deref(), Some("InvalidTag"));
        assert_eq!(code("Kostenstelle=%C3%9Cbersee%207%2F@x"), None);
    }
}
