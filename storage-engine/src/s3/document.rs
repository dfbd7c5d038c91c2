//! XML documents in request bodies, such as tags or the list of keys to delete.
//!
//! Clients that add a trailing checksum to every request send documents aws-chunked. The codec verifies the chunks,
//! but then compares the document with a length it no longer has. So after the signature check such a document is read and
//! verified here, and goes on in one piece (`detour.rs`).
use super::body::incoming;
use super::tag::TagsInBody;
use super::text::has_parameter;
use super::{checksum, error};
use crate::object::Body as Bytestream;
use bytes::BytesMut;
use futures::TryStreamExt;
use hyper::{HeaderMap, Method, Request, Uri, header};
use s3s::dto::StreamingBlob;
use s3s::{Body, HttpRequest, S3Error, S3Request, S3Result, s3_error};

/// Largest document in bytes; 1,000 keys of 1,024 bytes to delete are smaller.
pub const DOCUMENT_BYTES_MAX: usize = 2 << 20;

/// Query parameters of a PUT whose body is a document.
const DOCUMENTS: [&str; 15] = [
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
    "retention",
    "tagging",
    "versioning",
];

/// Whether the body of a request is a document and not an object.
pub fn carries_document(method: &Method, uri: &Uri) -> bool {
    method == Method::POST && ["delete", "restore", "uploadId"].iter().any(|name| has_parameter(uri, name))
        || method == Method::PUT && DOCUMENTS.iter().any(|name| has_parameter(uri, name))
}

/// Whether checksums in the headers cover the document; those of CompleteMultipartUpload cover the object.
pub fn states_digest_of_document(uri: &Uri) -> bool {
    !has_parameter(uri, "uploadId")
}

pub fn too_large() -> S3Error {
    s3_error!(MaxMessageLengthExceeded, "The document is larger than 2 MiB.")
}

/// Headers about the chunks and the signature, both of which have been checked.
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

/// The same request with its whole document, verified and without a signature.
pub async fn in_one_piece(request: S3Request<Body>) -> S3Result<HttpRequest> {
    let S3Request { input, method, uri, mut headers, extensions, trailing_headers, .. } = request;
    let (size_bytes, announced) = checksum::announced_length(&headers, trailing_headers.clone())?;
    if size_bytes > DOCUMENT_BYTES_MAX as u64 {
        return Err(too_large());
    }
    let document = whole(incoming(Some(StreamingBlob::from(input)), size_bytes, announced)).await?;
    let trailers = trailing_headers.and_then(|t| t.take()).unwrap_or_default();
    checksum::verify(&trailers, &document)?;
    if states_digest_of_document(&uri) {
        checksum::verify(&headers, &document)?;
    }
    OF_THE_TRANSFER.iter().for_each(|name| drop(headers.remove(*name)));
    headers.insert(header::CONTENT_LENGTH, document.len().into());
    let tags = TagsInBody::of(&method, &uri, &document);
    let mut whole = Request::new(Body::from(document.freeze()));
    (*whole.method_mut(), *whole.uri_mut(), *whole.headers_mut()) = (method, uri, headers);
    *whole.extensions_mut() = extensions;
    if let Some(tags) = tags {
        whole.extensions_mut().insert(tags);
    }
    Ok(whole)
}

/// The whole document; `incoming` ends at the announced length, which is within the limit.
async fn whole(mut body: Bytestream) -> S3Result<BytesMut> {
    let mut document = BytesMut::new();
    while let Some(bytes) = body.try_next().await.map_err(error::from_body)? {
        document.extend_from_slice(&bytes);
    }
    Ok(document)
}
