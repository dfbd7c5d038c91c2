//! Compatibility with MinIO's clients and monitoring.
//!
//! `endpoints` serves the URLs below `/minio/`, with `health` and `metrics`. `listing` adds metadata to listings, and
//! `unsupported` names the other extensions. `compatibility` accepts what only MinIO does.
//! Listening for events is in `bucket/listen.rs`.
//!
//! Source: the requests that minio-go 7 and `mc` send, and the responses of MinIO 2025-01-20.
pub(super) mod availability;
pub(super) mod compatibility;
pub(super) mod endpoints;
pub(super) mod health;
pub(super) mod listing;
mod metrics;
pub(super) mod unsupported;

use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use s3s::{Body, HttpResponse};

pub(super) fn response(status: StatusCode, content_type: &'static str, body: String) -> HttpResponse {
    let mut response = HttpResponse::new(Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
