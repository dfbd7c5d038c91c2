//! Sends object data to the old store: from memory if it is small, as a stream if its size is known, and otherwise in parts.
use super::allow::{CONDITIONS, CUSTOMER_KEY, Names, is_listed};
use super::body::{Outcome, verified, with_trailer};
use super::call::Call;
use super::response::{ask, failed, invalid, send_bytes};
use crate::error::{from_body, from_object};
use crate::object::html_form::FormUpload;
use crate::object::write::uploaded_body;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::TryStreamExt;
use hyper::Method;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderValue};
use quick_xml::escape::partial_escape;
use s3s::dto::{PutObjectInput, UploadPartInput};
use s3s::{S3Result, s3_error};
use storage_object::migration::{OldRequest, Payload, Reply, Upstream, xml};
use storage_object::{Body, BodyClaims};

/// A body up to this size is sent from memory, so that the request can be repeated.
const BUFFERED_BYTES_MAX: u64 = 256 << 10;
/// S3's smallest part. It fits in the memory that the listener reserves for an upload.
const PART_BYTES: usize = 5 << 20;

/// Forwards PutObject or UploadPart.
pub async fn forward(upstream: &Upstream, call: &mut Call<'_>, mut request: OldRequest) -> S3Result<Reply> {
    let blob = match call.parsed.downcast_mut::<PutObjectInput>() {
        Some(input) => input.body.take(),
        None => call.parsed.downcast_mut::<UploadPartInput>().and_then(|input| input.body.take()),
    };
    let (claims, body) = uploaded_body(blob, call.headers, call.trailers.clone(), call.extensions)?;
    if let Some(form) = call.extensions.get::<FormUpload>() {
        request.headers.extend(form.content_headers.clone());
    }
    send(upstream, request, claims, body).await
}

/// Verifies a body and sends it as an object or a part. The reply has an ETag and no body.
pub async fn send(upstream: &Upstream, mut request: OldRequest, claims: BodyClaims, body: Body) -> S3Result<Reply> {
    let size_bytes = claims.size_bytes;
    let md5 = claims.md5;
    let checksum = claims.checksums.clone().pop_first();
    let (mut body, outcome) = verified(body, claims).map_err(|error| from_object(error, false))?;
    let mut reply = if let Some(mut size_bytes) = size_bytes.filter(|size| *size > BUFFERED_BYTES_MAX) {
        request.headers.extend(md5.map(|md5| ("content-md5".to_owned(), BASE64_STANDARD.encode(md5))));
        match checksum {
            None => {}
            Some((algorithm, Some(value))) => request = request.header(&format!("x-amz-checksum-{algorithm}"), &value),
            Some((algorithm, None)) => {
                let own = request.headers.get("content-encoding").map(|own| format!(",{own}")).unwrap_or_default();
                request = request
                    .header("content-encoding", &format!("aws-chunked{own}"))
                    .header("x-amz-trailer", &format!("x-amz-checksum-{algorithm}"))
                    .header("x-amz-decoded-content-length", &size_bytes.to_string());
                (body, size_bytes) = with_trailer(body, size_bytes, &algorithm, outcome.clone());
            }
        }
        let sent = Box::pin(upstream.send(request, Payload::Stream(body, size_bytes))).await;
        if let Some(error) = outcome.take_error() {
            return Err(from_body(error));
        }
        sent.map_err(|error| failed(upstream, error))?
    } else {
        let first = next_part(&mut body, &outcome).await?;
        if let Some(checksums) = outcome.checksums.get() {
            for (algorithm, value) in checksums {
                request = request.header(&format!("x-amz-checksum-{algorithm}"), value);
            }
            send_bytes(upstream, request, first).await?
        } else {
            Box::pin(send_in_parts(upstream, request, first, body, &outcome)).await?
        }
    };
    if reply.header("etag").is_none() {
        return Err(invalid(upstream, "ETag"));
    }
    reply.document.clear();
    reply.headers.remove(CONTENT_LENGTH);
    reply.headers.remove(CONTENT_TYPE);
    Ok(reply)
}

/// Reads a little more than [`PART_BYTES`], or the rest of the body.
async fn next_part(body: &mut Body, outcome: &Outcome) -> S3Result<Bytes> {
    let mut part = Vec::new();
    while part.len() < PART_BYTES {
        let next = body.try_next().await.map_err(|error| from_body(outcome.take_error().unwrap_or(error)))?;
        let Some(bytes) = next else { break };
        part.extend_from_slice(&bytes);
    }
    Ok(part.into())
}

/// Sends a large body of unknown size, such as the file of a form, as a multipart upload. S3 needs each request's length.
async fn send_in_parts(
    upstream: &Upstream,
    put: OldRequest,
    mut part: Bytes,
    mut rest: Body,
    outcome: &Outcome,
) -> S3Result<Reply> {
    if put.query.contains_key("uploadId") {
        let why = "While the bucket is being migrated, a part needs Content-Length.";
        return Err(s3_error!(MissingContentLength, "{why}"));
    }
    let mut create = OldRequest { method: Method::POST, ..put.clone() }.query("uploads", "");
    create.headers.retain(|name, _| !is_listed(CONDITIONS, name));
    let created = ask(upstream, create).await?.document;
    let id = xml::text(&created, "UploadId").ok_or_else(|| invalid(upstream, "UploadId"))?;
    let request = |method: Method, kept: [Names; 2]| {
        let mut request = OldRequest { method, ..put.clone() }.query("uploadId", &id);
        request.headers.retain(|name, _| kept.into_iter().any(|names| is_listed(names, name)));
        request
    };
    let upload = async {
        let mut parts = Vec::new();
        while !part.is_empty() {
            let number = (parts.len() + 1).to_string();
            let put_part = request(Method::PUT, [CUSTOMER_KEY, &[]]).query("partNumber", &number);
            let reply = send_bytes(upstream, put_part, std::mem::take(&mut part)).await?;
            let etag = partial_escape(reply.header("etag").unwrap_or_default());
            parts.push(format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"));
            part = next_part(&mut rest, outcome).await?;
        }
        let document = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat());
        send_bytes(upstream, request(Method::POST, [CUSTOMER_KEY, CONDITIONS]), document.into()).await
    };
    let completed = upload.await;
    if completed.is_err() {
        // If this fails too, the upload stays until the old store expires it.
        _ = ask(upstream, request(Method::DELETE, [&[], &[]])).await;
    }
    let mut reply = completed?;
    if let Some(etag) = xml::text(&reply.document, "ETag").and_then(|etag| HeaderValue::try_from(etag).ok()) {
        reply.headers.insert(ETAG, etag);
    }
    Ok(reply)
}
