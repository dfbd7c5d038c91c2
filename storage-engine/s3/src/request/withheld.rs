//! Request bodies that bypass s3s's signature check and are read only after it.
//!
//! `s3s` refuses a signed body without `Content-Length`, which proxies produce when they forward HTTP/2 as HTTP/1.1. Such
//! bodies, and XML bodies, are moved to the request's extensions, and `s3s` sees an empty body. This module then verifies the
//! SHA-256 of the real body.
use super::body::classify;
use super::checksum::UPLOAD_BYTES_MAX;
use super::document::{Document, is_chunked};
use crate::error::WrongSize;
use crate::text::has_key;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyStream;
use hyper::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use hyper::http::Extensions;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};
use parking_lot::Mutex;
use s3s::Body;
use sha2::{Digest, Sha256};
use std::io;
use std::sync::Arc;
use storage_object::Body as Bytestream;

/// A request body whose size is known only at its end. It is stored in the request's extensions and can be taken once.
#[derive(Clone)]
pub struct UnsizedBody(Arc<Mutex<Option<Bytestream>>>);

impl UnsizedBody {
    pub fn new(body: Bytestream) -> Self {
        UnsizedBody(Arc::new(Mutex::new(Some(body))))
    }

    /// Takes the body out of a request, if it has one of this kind.
    pub fn take(extensions: &Extensions) -> Option<Bytestream> {
        extensions.get::<UnsizedBody>()?.0.lock().take()
    }
}

/// Returns the body to pass to `s3s`: either `body`, or an empty one. In the second case, `body` is stored in the request's
/// extensions as an [`UnsizedBody`]. `path` begins with the bucket.
pub fn withhold(parts: &mut Parts, path: &str, body: Body) -> Body {
    let is_withheld = parts.extensions.get::<Document>().is_some() || is_unsized_upload(parts, path);
    if !is_withheld || is_chunked(&parts.headers) {
        return body;
    }
    parts.extensions.insert(UnsizedBody::new(verified(data_of(body), &parts.headers)));
    Body::empty()
}

/// Whether a request uploads an object or a part with `Transfer-Encoding: chunked`.
fn is_unsized_upload(parts: &Parts, path: &str) -> bool {
    parts.method == Method::PUT
        && parts.headers.contains_key(TRANSFER_ENCODING)
        && !parts.headers.contains_key(CONTENT_LENGTH)
        && has_key(path)
}

/// The data of a body, without its HTTP trailers.
pub fn data_of(body: Body) -> Bytestream {
    let data = BodyStream::new(body).filter_map(async |frame| match frame {
        Ok(frame) => frame.into_data().ok().map(Ok),
        Err(error) => Some(Err(classify(&*error))),
    });
    data.boxed()
}

/// Passes a body on. The stream fails if the body is too large, or at its end if it does not match `x-amz-content-sha256`.
fn verified(body: Bytestream, headers: &HeaderMap) -> Bytestream {
    let stated = headers.get("x-amz-content-sha256").filter(|stated| *stated != "UNSIGNED-PAYLOAD");
    let digest = stated.map(|stated| (Sha256::new(), stated.clone()));
    let checked = stream::try_unfold((body, digest, 0u64), |(mut body, mut digest, size)| async move {
        let Some(bytes) = body.try_next().await? else {
            let differs = |(digest, stated): (Sha256, hyper::header::HeaderValue)| {
                !stated.as_bytes().eq_ignore_ascii_case(hex::encode(digest.finalize()).as_bytes())
            };
            if digest.is_some_and(differs) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the body does not match its SHA-256"));
            }
            return Ok(None);
        };
        let size = size + bytes.len() as u64;
        if size > UPLOAD_BYTES_MAX {
            return Err(io::Error::other(WrongSize::TooLarge));
        }
        if let Some((digest, _)) = &mut digest {
            digest.update(&bytes);
        }
        Ok(Some((bytes, (body, digest, size))))
    });
    checked.fuse().boxed() // readers may poll after the end
}
