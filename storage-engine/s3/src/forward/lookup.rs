//! Reads objects at the old store. If an object's tags have authorized a read, the read returns that version and no other.
use super::allow::{check_key, check_version};
use super::response::{ask, failed, invalid};
use crate::error::try_later;
use futures::future::BoxFuture;
use hyper::{Method, StatusCode};
use s3s::S3Result;
use std::collections::BTreeMap;
use storage_object::migration::{OldRequest, Reply, Upstream, xml};

/// Identifies one version at the old store. Without versioning, only its ETag does.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Pinned {
    version: Option<String>,
    etag: Option<String>,
}

/// Checks that a version exists, and identifies it.
pub async fn pin(upstream: &Upstream, key: &str, version: Option<&str>) -> S3Result<Pinned> {
    check_key(key)?;
    check_version(version)?;
    match Box::pin(upstream.ask(OldRequest::new(Method::HEAD, key).version(version))).await {
        Ok(reply) => Ok(Pinned {
            version: reply.header("x-amz-version-id").map(str::to_owned),
            etag: reply.header("etag").map(str::to_owned),
        }),
        // An SSE-C object shows nothing without its key, and can only be read by a client that has the key.
        Err(error) if error.is(StatusCode::BAD_REQUEST) => Ok(Pinned::default()),
        Err(error) => {
            let is_absent = error.is(StatusCode::NOT_FOUND);
            let mut error = failed(upstream, error);
            // A response to HEAD has no error document.
            if is_absent && error.code().as_str().is_empty() {
                error.set_code(s3s::S3ErrorCode::NoSuchKey);
            }
            Err(error)
        }
    }
}

pub async fn tags(upstream: &Upstream, key: &str, version: Option<&str>) -> S3Result<BTreeMap<String, String>> {
    let document =
        ask(upstream, OldRequest::new(Method::GET, key).query("tagging", "").version(version)).await?.document;
    let pair = |tag: &str| Some((xml::text(tag, "Key")?, xml::text(tag, "Value").unwrap_or_default()));
    let tags: Option<BTreeMap<_, _>> = xml::elements(&document, "Tag").into_iter().map(pair).collect();
    tags.filter(|_| xml::root(&document) == "Tagging").ok_or_else(|| invalid(upstream, "tag set"))
}

/// Returns a version's tags for policy conditions. The local copy cannot decide, because it may be behind.
pub fn tags_to_authorize<'a>(
    upstream: &'a Upstream,
    key: &'a str,
    version: Option<&'a str>,
) -> BoxFuture<'a, S3Result<(Pinned, BTreeMap<String, String>)>> {
    Box::pin(async move {
        let pinned = pin(upstream, key, version).await?;
        let tags = tags(upstream, key, pinned.version.as_deref().or(version)).await?;
        Ok((pinned, tags))
    })
}

/// Sends a read of one object.
pub async fn read(upstream: &Upstream, mut request: OldRequest, pinned: Option<&Pinned>) -> S3Result<Reply> {
    request = request.version(pinned.and_then(|pinned| pinned.version.as_deref()));
    // MinIO ignores If-Range, and a resumed download would then mix two versions.
    let validator = request.headers.remove("if-range");
    let mut reply = ask(upstream, request.clone()).await?;
    if let Some(validator) = validator {
        let matches = |value: &str| value.trim_matches('"') == validator.trim_matches('"');
        let is_same = reply.header("etag").is_some_and(matches) || reply.header("last-modified").is_some_and(matches);
        if !is_same && request.headers.remove("range").is_some() {
            reply = ask(upstream, request).await?;
        }
    }
    let etags = pinned.and_then(|pinned| pinned.etag.as_deref()).zip(reply.header("etag"));
    if etags.is_some_and(|(authorized, read)| authorized != read) {
        return Err(try_later("the object was replaced while the request was being authorized"));
    }
    Ok(reply)
}
