//! Sends requests to the old store, and converts its replies and errors to those of this S3 API.
use super::allow::{self, Names, is_listed};
use crate::error::{header, with_headers};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::TryStreamExt;
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::http::Extensions;
use hyper::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use s3s::{Body, HttpResponse, S3Error, S3ErrorCode, S3Response, S3Result, s3_error};
use std::sync::Arc;
use storage_object::migration::{ForwardError, OldRequest, Payload, Reply, Upstream};

/// The response headers that describe a version, even in an error.
const OF_VERSION: Names =
    &["allow", "content-range", "etag", "last-modified", "x-amz-delete-marker", "x-amz-version-id"];
const OF_SUCCESS: Names = &[
    "accept-ranges",
    "content-length",
    "x-amz-abort-",
    "x-amz-checksum-",
    "x-amz-copy-source-version-id",
    "x-amz-expiration",
    allow::METADATA,
    "x-amz-mp-parts-count",
    "x-amz-object-lock-",
    "x-amz-restore",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-",
    "x-amz-storage-class",
    "x-amz-tagging-count",
];

/// Sends a request without a body.
pub async fn ask(upstream: &Upstream, request: OldRequest) -> S3Result<Reply> {
    Box::pin(upstream.ask(request)).await.map_err(|error| failed(upstream, error))
}

/// Sends a request with a body from memory. S3 requires its MD5 for most XML bodies, and with Object Lock.
pub async fn send_bytes(upstream: &Upstream, request: OldRequest, bytes: Bytes) -> S3Result<Reply> {
    let request = request.header("content-md5", &BASE64_STANDARD.encode(fast_md5::digest(&bytes)));
    Box::pin(upstream.send(request, Payload::Bytes(bytes))).await.map_err(|error| failed(upstream, error))
}

/// Returns the error for a successful response that lacks a required part.
pub fn invalid(upstream: &Upstream, missing: &str) -> S3Error {
    failed(upstream, ForwardError::Unknown(format!("the old store's response has no valid {missing}")))
}

/// Passes on an error about the client's request. Any other becomes a 503, so that clients retry it.
pub fn failed(upstream: &Upstream, error: ForwardError) -> S3Error {
    let effect = match error {
        ForwardError::Refused { status, code, message, headers } => {
            let code = S3ErrorCode::from_bytes(code.as_bytes()).unwrap_or(S3ErrorCode::InvalidRequest);
            let mut error = S3Error::with_message(code, message);
            error.set_status_code(status);
            let kept = headers.iter().filter(|(name, _)| is_listed(OF_VERSION, name.as_str()));
            let kept = kept.filter_map(|(name, value)| Some((name.clone(), value.to_str().ok()?.to_owned())));
            return with_headers(error, kept);
        }
        ForwardError::Unknown(_) => "may have taken effect",
        ForwardError::Setup(_) | ForwardError::Busy(_) => "had no effect",
    };
    upstream.note_error(&error.to_string());
    let error = s3_error!(
        ServiceUnavailable,
        "The bucket is being migrated, and forwarding the request has failed: {error}. The request {effect}."
    );
    with_headers(error, [(header("retry-after"), "1".to_owned())])
}

/// The body of a forwarded response. It passes `s3s` in the response's extensions.
#[derive(Clone)]
struct ForwardedBody(Arc<Mutex<Body>>);

/// Converts a reply to the response of an operation. [`insert_body`] completes it.
pub fn respond<O: Default>(reply: Reply) -> S3Response<O> {
    let mut response = S3Response::new(O::default());
    copy_reply_into(reply, &mut response.headers, &mut response.extensions);
    response
}

fn copy_reply_into(reply: Reply, headers: &mut HeaderMap, extensions: &mut Extensions) {
    for (name, value) in &reply.headers {
        if [OF_VERSION, OF_SUCCESS, allow::CONTENT].into_iter().any(|names| is_listed(names, name.as_str())) {
            headers.append(name.clone(), value.clone());
        }
    }
    if matches!(reply.status, StatusCode::PARTIAL_CONTENT | StatusCode::ACCEPTED) {
        extensions.insert(reply.status);
    }
    let body = match reply.data {
        Some(data) => Body::http_body_unsync(StreamBody::new(data.map_ok(Frame::data))),
        None if reply.document.is_empty() => return,
        None => {
            headers.remove(CONTENT_LENGTH);
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
            Body::from(reply.document)
        }
    };
    extensions.insert(ForwardedBody(Arc::new(Mutex::new(body))));
}

/// Gives a forwarded response its body, and leaves any other response as it is.
pub fn insert_body(response: &mut HttpResponse) {
    if let Some(ForwardedBody(body)) = response.extensions_mut().remove() {
        std::mem::swap(response.body_mut(), &mut *body.lock());
    }
}
