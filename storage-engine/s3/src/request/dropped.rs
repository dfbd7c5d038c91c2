//! Puts back the signed headers that a reverse proxy has dropped. Pure.
//!
//! Proxies frame each request themselves. Caddy and Traefik omit `Content-Length: 0`, nginx omits `Expect`, and a proxy that
//! buffers a body omits `Transfer-Encoding`. Some clients sign these headers. Each has only one possible value, and the signature is
//! verified with that value, so a request that was signed with another one is still refused.
use crate::text::query_pairs;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, EXPECT, HeaderValue, TRANSFER_ENCODING};
use hyper::http::request::Parts;

/// Puts back the headers that the signature of a request names, and whose values follow from the request.
pub fn put_back(parts: &mut Parts, has_body: bool) {
    let presigned = signed_in_query(parts);
    let Some(signed) = signed_in_header(parts).or(presigned.as_deref()) else { return };

    let mut dropped = Vec::new();
    for name in signed.split(';') {
        match name {
            "content-length" if !has_body => dropped.push((CONTENT_LENGTH, "0")),
            "expect" => dropped.push((EXPECT, "100-continue")),
            // The length takes precedence wherever the store reads a body, so this header changes only the signature.
            "transfer-encoding" if parts.headers.contains_key(CONTENT_LENGTH) => {
                dropped.push((TRANSFER_ENCODING, "chunked"));
            }
            _ => {}
        }
    }
    for (name, value) in dropped {
        parts.headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}

fn signed_in_header(parts: &Parts) -> Option<&str> {
    let fields = str::from_utf8(parts.headers.get(AUTHORIZATION)?.as_bytes()).ok()?;
    fields.split(',').find_map(|field| field.trim().strip_prefix("SignedHeaders="))
}

fn signed_in_query(parts: &Parts) -> Option<String> {
    let query = parts.uri.query().filter(|_| !parts.headers.contains_key(AUTHORIZATION))?;
    query_pairs(query)?.into_iter().find(|(name, _)| name == "X-Amz-SignedHeaders").map(|(_, names)| names)
}
