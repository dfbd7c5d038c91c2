//! XML request bodies, such as a tag set or the list of keys to delete.
//!
//! An XML body is read only after its request is authenticated (`detour.rs`). Its length and checksums are verified here, and it goes
//! to the inner s3s service in one piece.
use super::body::incoming;
use super::checksum;
use super::text::{has_key, has_parameter, parameter_names};
use super::withheld::UnsizedBody;
use crate::error;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame};
use hyper::http::Extensions;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Uri, header};
use s3s::dto::StreamingBlob;
use s3s::{Body, HttpRequest, S3Error, S3Request, S3Result, s3_error};
use std::sync::Arc;
use storage_core::listen::{ReadError, read_limited};
use storage_drive::sync::Mutex;

/// The maximum size of an XML request body, in bytes. It is enough for a DeleteObjects request with 1,000 keys of 1,024
/// bytes.
pub const DOCUMENT_BYTES_MAX: usize = 2 << 20;
/// The most bytes that are copied of the body of CreateBucket. The largest allowed tag set is smaller.
const COPY_BYTES_MAX: usize = 256 << 10;

/// The query parameters that mark a PUT whose body is XML or a JSON policy, and not object data.
const DOCUMENTS: [&str; 16] = [
    "acl",
    "cors",
    "encryption",
    "inventory",
    "legal-hold",
    "lifecycle",
    "metrics",
    "notification",
    "object-lock",
    "ownershipControls",
    "policy",
    "publicAccessBlock",
    "replication",
    "retention",
    "tagging",
    "versioning",
];

/// Whether the body of a request is XML (or a JSON policy) and not object data.
pub fn carries_document(method: &Method, uri: &Uri) -> bool {
    let names: &[&str] = match *method {
        Method::POST => &["delete", "restore", "uploadId"],
        Method::PUT => &DOCUMENTS,
        _ => return false,
    };
    parameter_names(uri).any(|name| names.contains(&&*name))
}

/// Whether checksums in the headers cover the document; those of CompleteMultipartUpload cover the object.
fn states_digest_of_document(uri: &Uri) -> bool {
    !has_parameter(uri, "uploadId")
}

fn too_large() -> S3Error {
    s3_error!(MaxMessageLengthExceeded, "The XML body is larger than 2 MiB.")
}

/// The headers that describe the chunked encoding and the signature. They are removed once the body has been verified.
const OF_THE_TRANSFER: [&str; 6] = [
    "authorization",
    "content-encoding",
    "x-amz-content-sha256",
    "x-amz-decoded-content-length",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-trailer",
];

/// Whether the body is aws-chunked.
pub fn is_chunked(headers: &HeaderMap) -> bool {
    headers.get("x-amz-content-sha256").is_some_and(|v| v.as_bytes().starts_with(b"STREAMING-"))
}

/// The XML body of a request, in its extensions.
#[derive(Clone)]
enum XmlBody {
    /// A body that [`in_one_piece`] has read completely.
    Read(Bytes),
    /// A body that `s3s` reads, and of which [`copy_while_read`] collects a copy.
    Copied(Arc<Mutex<Vec<u8>>>),
}

/// The XML body of a request, for policies that test its content and for elements that `s3s` skips. It is empty if the
/// request has none. That of CreateBucket is complete only once the operation runs.
pub fn xml_body(extensions: &Extensions) -> Bytes {
    match extensions.get() {
        Some(XmlBody::Read(body)) => body.clone(),
        Some(XmlBody::Copied(copy)) => Bytes::copy_from_slice(&copy.lock()),
        None => Bytes::new(),
    }
}

/// Arranges for [`xml_body`] to return the body of a request that may be CreateBucket. No query parameter marks that body
/// as XML, so `s3s` reads and verifies it instead of [`in_one_piece`]. `path` begins with the bucket.
pub fn copy_while_read(parts: &mut Parts, path: &str, body: Body) -> Body {
    if parts.method != Method::PUT
        || has_key(path)
        || body.is_end_stream()
        || carries_document(&parts.method, &parts.uri)
    {
        return body;
    }
    let copy = Arc::<Mutex<Vec<u8>>>::default();
    parts.extensions.insert(XmlBody::Copied(copy.clone()));
    Body::http_body_unsync(body.inspect_frame(move |frame: &Frame<Bytes>| {
        let mut copy = copy.lock();
        let free_bytes = COPY_BYTES_MAX - copy.len();
        copy.extend(frame.data_ref().into_iter().flat_map(|data| data.iter()).take(free_bytes));
    }))
}

/// Reads and verifies the XML body of a request, and removes the signature.
///
/// # Errors
/// 400 if the body is too large, incomplete, or does not match its checksums.
pub async fn in_one_piece(request: S3Request<Body>) -> S3Result<HttpRequest> {
    let S3Request { input, method, uri, mut headers, mut extensions, trailing_headers, .. } = request;
    let (body, size_bytes) = match UnsizedBody::take(&extensions) {
        Some(body) => (body, stated_length(&headers)),
        None => {
            let size_bytes = checksum::body_length(&headers)?;
            let announced = checksum::announced(&headers, trailing_headers.clone())?;
            (incoming(Some(StreamingBlob::from(input)), size_bytes, announced), Some(size_bytes))
        }
    };
    if size_bytes.is_some_and(|size_bytes| size_bytes > DOCUMENT_BYTES_MAX as u64) {
        return Err(too_large());
    }
    let document = read_limited(body, DOCUMENT_BYTES_MAX).await.map(Bytes::from).map_err(|error| match error {
        ReadError::TooLarge => too_large(),
        ReadError::Failed(source) => error::from_body(source),
    })?;
    let trailers = trailing_headers.and_then(|t| t.take()).unwrap_or_default();
    checksum::verify(&trailers, &document)?;
    if states_digest_of_document(&uri) {
        checksum::verify(&headers, &document)?;
    }
    OF_THE_TRANSFER.iter().for_each(|name| drop(headers.remove(*name)));
    headers.insert(header::CONTENT_LENGTH, document.len().into());
    extensions.insert(XmlBody::Read(document.clone()));
    let mut whole = Request::new(Body::from(document));
    (*whole.method_mut(), *whole.uri_mut(), *whole.headers_mut()) = (method, uri, headers);
    *whole.extensions_mut() = extensions;
    Ok(whole)
}

fn stated_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}
