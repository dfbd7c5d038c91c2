//! XML request bodies, such as a tag set or the list of keys to delete.
//!
//! An XML body is read only after its request is authenticated (`detour.rs`). Its length and checksums are verified here, and it goes
//! to the inner s3s service in one piece.
use super::body::incoming;
use super::checksum;
use super::withheld::UnsizedBody;
use crate::error;
use crate::text::{bucket_of, has_key, has_parameter, parameter_names};
use bytes::Bytes;
use hyper::http::Extensions;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Uri, header};
use s3s::dto::StreamingBlob;
use s3s::{Body, HttpRequest, S3Error, S3Request, S3Result, s3_error};
use std::borrow::Cow;
use storage_core::listen::{ReadError, read_limited};
use storage_core::xml;

/// The maximum size of an XML request body, in bytes. It is enough for a DeleteObjects request with 1,000 keys of 1,024
/// bytes.
pub const DOCUMENT_BYTES_MAX: usize = 2 << 20;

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

/// Marks a request whose body is XML or a JSON policy, and not object data. It is stored in the request's extensions.
#[derive(Clone)]
pub enum Document {
    /// The request is for this bucket or one of its objects. The name is percent-decoded.
    ForBucket(String),
    /// The request may be CreateBucket, whose body no query parameter marks.
    ForNewBucket,
}

impl Document {
    /// Returns the mark for a request, if it needs one. `path` begins with the bucket.
    pub fn of(parts: &Parts, path: &str, has_body: bool) -> Option<Self> {
        if is_marked_by_query(&parts.method, &parts.uri) {
            return Some(Self::ForBucket(bucket_of(path)));
        }
        (parts.method == Method::PUT && has_body && !has_key(path)).then_some(Self::ForNewBucket)
    }
}

fn is_marked_by_query(method: &Method, uri: &Uri) -> bool {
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
struct XmlBody(Bytes);

/// The XML body of a request, for policies that test its content and for elements that `s3s` skips. It is empty if the
/// request has none.
pub fn xml_body(extensions: &Extensions) -> Bytes {
    extensions.get().map(|XmlBody(body)| body.clone()).unwrap_or_default()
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

    // An application may add `policy=VALUE` to any request, so the content decides too.
    let is_json = has_parameter(&uri, "policy") && document.trim_ascii_end().ends_with(b"}");
    let document = if is_json { document } else { readable_xml(document)? };
    if document.len() > DOCUMENT_BYTES_MAX {
        return Err(too_large());
    }

    OF_THE_TRANSFER.iter().for_each(|name| drop(headers.remove(*name)));
    headers.insert(header::CONTENT_LENGTH, document.len().into());
    extensions.insert(XmlBody(document.clone()));
    let mut whole = Request::new(Body::from(document));
    (*whole.method_mut(), *whole.uri_mut(), *whole.headers_mut()) = (method, uri, headers);
    *whole.extensions_mut() = extensions;
    Ok(whole)
}

/// Returns a body of which the parser and the guards in [`xml`] read all.
fn readable_xml(body: Bytes) -> S3Result<Bytes> {
    // A guard stops at the first byte that is not UTF-8, even in a comment, and would not check the rest.
    let text = str::from_utf8(&body).map_err(|_| s3_error!(MalformedXML, "The request body is not valid UTF-8."))?;
    Ok(match xml::without_cdata(text) {
        Cow::Borrowed(_) => body.clone(),
        Cow::Owned(rewritten) => rewritten.into(),
    })
}

fn stated_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}
