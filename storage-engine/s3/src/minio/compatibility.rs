//! The effects of `minio_compatibility`: requests that MinIO accepts, and that S3 refuses or reads differently.
//!
//! The setting is looked up only for a request that it could change. Keys are rewritten before they are authorized.
use crate::error::from_object;
use crate::object::write::DELETE_KEYS_MAX;
use crate::request::options;
use hyper::header::{HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Uri};
use s3s::S3Result;
use s3s::dto::{CopyObjectInput, CreateMultipartUploadInput, DeleteObjectsInput, PutObjectInput};
use std::any::Any;
use std::collections::BTreeMap;
use storage_core::percent;
use storage_object::{Error, Objects};

const COPY_SOURCE: &str = "x-amz-copy-source";
const METADATA: &str = "x-amz-meta-";

/// In the extensions of a request for a bucket that behaves like MinIO's.
#[derive(Clone)]
pub struct LikeMinio;

/// In the extensions of a request whose keys lose their leading slashes after its signature has been verified.
#[derive(Clone)]
pub struct Renamed {
    uri: Option<Uri>,
    copy_source: Option<HeaderValue>,
}

impl Renamed {
    pub fn apply(self, uri: &mut Uri, headers: &mut HeaderMap) {
        if let Some(renamed) = self.uri {
            *uri = renamed;
        }
        if let Some(source) = self.copy_source {
            headers.insert(COPY_SOURCE, source);
        }
    }
}

/// Whether the setting is on, for what concerns no single bucket.
pub async fn is_on(objects: &Objects) -> S3Result<bool> {
    Ok(Box::pin(objects.migrations.minio_compatibility()).await.map_err(|error| from_object(error, false))?.is_on())
}

/// Whether the setting applies to a bucket, or would if the bucket were created now.
async fn covers(objects: &Objects, bucket: &str) -> S3Result<bool> {
    let compatibility = objects.migrations.minio_compatibility().await.map_err(|error| from_object(error, false))?;
    if !compatibility.is_on() {
        return Ok(false);
    }
    match objects.buckets.bucket_to_read(bucket).await {
        Ok(bucket) => Ok(compatibility.covers(&bucket)),
        Err(Error::NoSuchBucket(_)) => Ok(true),
        Err(error) => Err(from_object(error, false)),
    }
}

/// Splits a percent-encoded path into its bucket and its key.
fn split(path: &str) -> (&str, &str) {
    let path = path.strip_prefix('/').unwrap_or(path);
    path.split_once('/').unwrap_or((path, ""))
}

fn begins_with_slash(encoded: &str) -> bool {
    matches!(encoded.as_bytes(), [b'/', ..] | [b'%', b'2', b'F' | b'f', ..])
}

/// Whether the setting could change a request. `path` begins with the bucket.
pub fn may_matter(parts: &Parts, path: &str) -> bool {
    let (bucket, key) = split(path);
    if bucket.is_empty() || begins_with_slash(key) {
        return !bucket.is_empty();
    }
    if parts.method.is_safe() {
        let query = parts.uri.query().unwrap_or_default();
        return key.is_empty()
            && query.split('&').any(|pair| pair.strip_prefix("prefix=").is_some_and(begins_with_slash));
    }
    let is_affected = |(name, value): (&HeaderName, &HeaderValue)| {
        matches!(name.as_str(), "x-amz-acl" | COPY_SOURCE) || value.as_bytes().starts_with(b"=?")
    };
    // Forms and DeleteObjects have their keys in the body.
    parts.method == Method::POST && key.is_empty()
        || parts.headers.iter().any(is_affected)
        || options::are_in_query(&parts.uri)
}

/// Adds [`LikeMinio`] and [`Renamed`] to a request where they apply.
pub async fn mark(objects: &Objects, parts: &mut Parts, path: &str) -> S3Result<()> {
    let (bucket, key) = split(path);
    let mut renamed = Renamed { uri: None, copy_source: None };
    if covers(objects, &percent::decode_path(bucket).unwrap_or_default()).await? {
        parts.extensions.insert(LikeMinio);
        if let Some((_, new)) = renamed_in(objects, path).await? {
            let start = parts.uri.path().strip_suffix(key).unwrap_or_default();
            renamed.uri = format!("{start}{new}?{}", parts.uri.query().unwrap_or_default()).parse().ok();
        }
    }
    if let Some(source) = parts.headers.get(COPY_SOURCE).and_then(|source| source.to_str().ok()) {
        let (path, query) = source.split_at(source.find('?').unwrap_or(source.len()));
        if let Some((bucket, new)) = renamed_in(objects, path).await? {
            renamed.copy_source = format!("/{bucket}/{new}{query}").parse().ok();
        }
    }
    if renamed.uri.is_some() || renamed.copy_source.is_some() {
        parts.extensions.insert(renamed);
    }
    Ok(())
}

/// Returns the bucket and the new key for a path, all percent-encoded, or `None` if the key stays.
async fn renamed_in(objects: &Objects, path: &str) -> S3Result<Option<(String, String)>> {
    let path = percent::decode_path(path).unwrap_or_default();
    let (bucket, key) = split(&path);
    let new = stored_key(objects, bucket, key).await?;
    Ok(new.map(|new| (percent::encode_path(bucket), percent::encode_path(&new))))
}

/// Returns the key that a request means, if that is not the one it names. A key that exists with its slash, for example
/// because a peer has sent it, keeps its name.
pub async fn stored_key(objects: &Objects, bucket: &str, key: &str) -> S3Result<Option<String>> {
    let Some(trimmed) = without_leading_slash(key) else { return Ok(None) };
    if !covers(objects, bucket).await? {
        return Ok(None);
    }
    match objects.reader.versions(bucket, key).await {
        Ok(versions) => Ok(versions.is_empty().then_some(trimmed)),
        Err(Error::NoSuchBucket(_)) => Ok(None),
        Err(error) => Err(from_object(error, false)),
    }
}

/// If a key begins with a slash, MinIO removes all of its empty segments.
fn without_leading_slash(key: &str) -> Option<String> {
    let segments: Vec<&str> = key.strip_prefix('/')?.split('/').filter(|segment| !segment.is_empty()).collect();
    (!segments.is_empty()).then(|| segments.join("/") + if key.ends_with('/') { "/" } else { "" })
}

/// Changes the parsed input of a request that has [`LikeMinio`].
pub async fn adjust(objects: &Objects, headers: &HeaderMap, input: &mut (dyn Any + Send)) -> S3Result<()> {
    // MinIO does not decode RFC 2047 words.
    let as_sent = || {
        let value = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let names = headers.iter().filter_map(|(name, sent)| Some((name.as_str().strip_prefix(METADATA)?, sent)));
        Some(names.filter(|(name, _)| !name.is_empty()).map(|(name, sent)| (name.to_owned(), value(sent))).collect())
    };
    if let Some(put) = input.downcast_mut::<PutObjectInput>() {
        put.metadata = as_sent();
    } else if let Some(copy) = input.downcast_mut::<CopyObjectInput>() {
        copy.metadata = as_sent();
    } else if let Some(upload) = input.downcast_mut::<CreateMultipartUploadInput>() {
        upload.metadata = as_sent();
    } else if let Some(DeleteObjectsInput { bucket, delete, .. }) = input.downcast_mut() {
        for named in delete.objects.iter_mut().take(DELETE_KEYS_MAX) {
            if let Some(key) = stored_key(objects, bucket, &named.key).await? {
                named.key = key;
            }
        }
    }
    Ok(())
}

/// Returns the headers that replace the metadata which `s3s` would return as RFC 2047 words.
pub async fn plain_metadata(
    objects: &Objects,
    bucket: &str,
    metadata: &BTreeMap<String, String>,
) -> S3Result<HeaderMap> {
    let is_plain = |value: &String| value.bytes().all(|byte| matches!(byte, b' '..=b'~')) && !value.contains("=?");
    if metadata.values().all(is_plain) || !Box::pin(covers(objects, bucket)).await? {
        return Ok(HeaderMap::new());
    }
    let header = |(name, value): (&String, &String)| {
        Some((HeaderName::try_from(format!("{METADATA}{name}")).ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?))
    };
    Ok(metadata.iter().filter_map(header).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_with_a_leading_slash_is_cleaned_and_it_never_becomes_the_bucket() {
        let cleaned = ["/a", "//a//b/", "a//b", "/", "//", "/../a"].map(without_leading_slash);
        assert_eq!(cleaned.each_ref().map(Option::as_deref), [Some("a"), Some("a/b/"), None, None, None, Some("../a")]);
    }
}
