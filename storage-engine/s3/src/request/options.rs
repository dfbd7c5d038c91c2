//! Merges the `x-amz-*` options that a client sends outside the headers into the headers. Pure.
//!
//! Presigners put options into the query, and browser forms put them into fields. After the signature check both become headers, so
//! the authorizer and the operation read the same value, and neither needs to know how it was sent.
use crate::security::auth::check_headers;
use crate::text::{parameter_names, query_pairs};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Uri};
use s3s::{S3Result, s3_error};

/// Names that begin with `x-amz-` but belong to the signature.
const OF_SIGNATURE: [&str; 8] = [
    "x-amz-algorithm",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
];

/// Headers that describe how the body is transferred. They are valid only as real headers.
const OF_TRANSFER: [&str; 2] = ["x-amz-decoded-content-length", "x-amz-trailer"];

/// The checksums of an empty body. The JavaScript SDK presigns an upload before it knows the body, and by default adds one of these.
const EMPTY_BODY_CHECKSUMS: [(&str, &str); 5] = [
    ("x-amz-checksum-crc32", "AAAAAA=="),
    ("x-amz-checksum-crc32c", "AAAAAA=="),
    ("x-amz-checksum-crc64nvme", "AAAAAAAAAAA="),
    ("x-amz-checksum-sha1", "2jmj7l5rSw0yVb/vlWAYkK/YBwk="),
    ("x-amz-checksum-sha256", "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="),
];

/// Whether a query parameter or form field of this name is an `x-amz-*` option.
pub fn is_option(name: &str) -> bool {
    name.get(..6).is_some_and(|prefix| prefix.eq_ignore_ascii_case("x-amz-"))
        && !OF_SIGNATURE.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Whether the query holds options.
pub fn are_in_query(uri: &Uri) -> bool {
    parameter_names(uri).any(|name| is_option(&name))
}

/// Copies the options in the query to the headers.
///
/// # Errors
/// 400 if the query is invalid or an option conflicts with a header. The merged headers are then validated, which can also
/// fail.
pub fn merge_query(method: &Method, uri: &Uri, headers: &mut HeaderMap) -> S3Result<()> {
    let query = query_pairs(uri.query().unwrap_or_default());
    let query = query.ok_or_else(|| s3_error!(InvalidURI, "The query string is not valid."))?;
    let has_body = headers.get(CONTENT_LENGTH).is_none_or(|length| length != "0");
    for (name, value) in query.into_iter().filter(|(name, _)| is_option(name)) {
        let name = name.to_ascii_lowercase();
        if !(has_body && EMPTY_BODY_CHECKSUMS.contains(&(name.as_str(), value.as_str()))) {
            add(headers, &name, &value)?;
        }
    }
    check_headers(method, headers)
}

/// Adds an option to the headers. `name` is in lower case.
///
/// # Errors
/// 400 if the request already has another value for the option, or if a header cannot hold it.
pub fn add(headers: &mut HeaderMap, name: &str, value: &str) -> S3Result<()> {
    if OF_TRANSFER.contains(&name) {
        return Err(s3_error!(InvalidArgument, "{name} is valid only as a header."));
    }
    let invalid = || s3_error!(InvalidArgument, "The name or value of {name:?} has characters that are not allowed.");
    let header = HeaderName::try_from(name).map_err(|_| invalid())?;
    let value = match HeaderValue::from_bytes(value.as_bytes()) {
        Ok(value) => value,
        // Metadata may hold line breaks, from a text area for example. s3s decodes RFC 2047 encoded words in metadata headers.
        Err(_) if name.starts_with("x-amz-meta-") => {
            HeaderValue::try_from(format!("=?UTF-8?B?{}?=", BASE64_STANDARD.encode(value))).map_err(|_| invalid())?
        }
        Err(_) => return Err(invalid()),
    };
    if headers.get_all(&header).iter().any(|other| *other != value) {
        return Err(s3_error!(InvalidArgument, "The request has two different values for {name}; send only one."));
    }
    headers.insert(header, value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(query: &str, sent: &[(&'static str, &str)]) -> Result<Vec<String>, String> {
        let mut headers: HeaderMap =
            sent.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect();
        let uri: Uri = format!("/b/k?{query}").parse().unwrap();
        merge_query(&Method::PUT, &uri, &mut headers).map_err(|error| error.code().as_str().to_owned())?;
        let options = headers.iter().filter(|(name, _)| is_option(name.as_str()));
        let options: Vec<_> = options.map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        assert!(options.is_empty() || are_in_query(&uri), "{query}");
        Ok(options)
    }

    #[test]
    fn options_in_the_query_become_headers_and_the_signature_does_not() {
        assert_eq!(merged("X-Amz-Date=1&x-id=PutObject&X-Amz-Acl=private", &[]).unwrap(), ["x-amz-acl: private"]);
        assert_eq!(merged("x%2Damz-acl=private", &[]).unwrap(), ["x-amz-acl: private"]);
        assert_eq!(merged("x-amz-acl=private", &[("x-amz-acl", "private")]).unwrap(), ["x-amz-acl: private"]);
        assert_eq!(merged("x-amz-acl=private", &[("x-amz-acl", "public-read")]).unwrap_err(), "InvalidArgument");
        assert_eq!(merged("x-amz-acl=a%0Ab", &[]).unwrap_err(), "InvalidArgument");
        assert_eq!(merged("x-amz-decoded-content-length=1", &[]).unwrap_err(), "InvalidArgument");
        assert_eq!(merged("x-amz-replication-status=REPLICA", &[]).unwrap_err(), "InvalidRequest");
    }

    #[test]
    fn the_checksum_of_an_empty_body_counts_only_for_an_empty_body() {
        let query = "x-amz-checksum-crc32=AAAAAA%3D%3D";
        assert!(merged(query, &[("content-length", "5")]).unwrap().is_empty());
        assert_eq!(merged(query, &[("content-length", "0")]).unwrap().len(), 1);
        for (name, value) in EMPTY_BODY_CHECKSUMS {
            let headers = HeaderMap::from_iter([(HeaderName::from_static(name), HeaderValue::from_static(value))]);
            assert!(super::super::checksum::verify(&headers, b"").is_ok(), "{name}");
        }
    }
}
