//! Refuses the extensions of MinIO's clients that this store does not implement. Pure.
//!
//! `s3s` skips what it does not know, and would run another operation: `DELETE /bucket/key?annotation` would delete the object.
use crate::error::{header, with_headers};
use crate::request::text::{has_key, has_parameter, parameter_names, query_pairs};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Uri};
use s3s::{S3Error, S3Result, s3_error};

pub const FORCE_CREATE: &str = "x-minio-force-create";
pub const FORCE_DELETE: &str = "x-minio-force-delete";
/// The alternative to [`FORCE_DELETE`].
pub const DELETE_VERSIONS: &str = "delete the versions with `mc rm --recursive --versions --force`";

fn refusal(what: &str, name: &str, advice: &str) -> S3Error {
    let message = format!("The {what} {name} is not supported; {advice}.");
    let error = s3_error!(NotImplemented, "{message}");
    // MinIO's clients show this header, because the response to HEAD has no body.
    with_headers(error, [(header("x-minio-error-desc"), message)])
}

/// Whether a header switches an extension on.
pub fn is_set(headers: &HeaderMap, name: &str) -> bool {
    headers.get(name).is_some_and(|value| !is_off(value.as_bytes()))
}

fn is_off(value: &[u8]) -> bool {
    value.is_empty() || value.eq_ignore_ascii_case(b"false")
}

/// Checks a header or form field, whose name is in lower case.
///
/// # Errors
/// 501, naming the option.
pub fn check_option(name: &str, value: &[u8]) -> S3Result<()> {
    let advice = match name {
        // These depend on the operation.
        FORCE_CREATE | FORCE_DELETE => return Ok(()),
        "x-minio-extract" => "download the ZIP file and extract it",
        "x-minio-fanout-list" | "x-amz-meta-snowball-auto-extract" => "upload each object separately",
        "x-amz-rdma-token" => "transfer the data over HTTP",
        _ if name.starts_with("x-minio-") => "send the request without it",
        _ => return Ok(()),
    };
    if is_off(value) { Ok(()) } else { Err(refusal("option", name, advice)) }
}

/// Checks the query, and the headers that only some operations support. `path` begins with the bucket.
///
/// # Errors
/// 501, naming the parameter or header.
pub fn check_request(parts: &Parts, path: &str) -> S3Result<()> {
    let Parts { method, uri, headers, .. } = parts;
    for name in parameter_names(uri) {
        let advice = match &*name {
            "annotation" => "use tags or user metadata",
            "encryption" if has_key(path) => "copy the object to change its encryption",
            "lambdaArn" => "transform the object in the client",
            "minio-inventory" => "use PutBucketInventoryConfiguration",
            "qos" | "qos-metrics" => "limit clients with store.limits",
            "replication-check" | "replication-metrics" => "use `isthmus status`",
            "replication-reset" | "replication-reset-cancel" | "replication-reset-status" => {
                "use `isthmus rule verify --repair`"
            }
            "versionId" if chooses_version_id(method, uri) => "the store assigns the ID of a new version",
            _ => continue,
        };
        return Err(refusal("query parameter", &name, advice));
    }
    let deletes_objects = || *method == Method::DELETE && has_key(path) || has_parameter(uri, "delete");
    if is_set(headers, FORCE_DELETE) && deletes_objects() {
        return Err(refusal("option", FORCE_DELETE, DELETE_VERSIONS));
    }
    Ok(())
}

/// Whether an upload names the ID that its version should get.
fn chooses_version_id(method: &Method, uri: &Uri) -> bool {
    let creates_version = match *method {
        Method::PUT => !parameter_names(uri)
            .any(|name| ["acl", "legal-hold", "retention", "tagging", "uploadId"].contains(&&*name)),
        Method::POST => has_parameter(uri, "uploads"),
        _ => false,
    };
    let is_id = |(name, value): &(String, String)| name == "versionId" && !value.is_empty();
    creates_version && uri.query().and_then(query_pairs).is_some_and(|pairs| pairs.iter().any(is_id))
}

/// Checks the XML body of a request.
///
/// # Errors
/// 501, naming the element.
pub fn check_body(uri: &Uri, body: &[u8]) -> S3Result<()> {
    if has_parameter(uri, "lifecycle") {
        check_lifecycle(&String::from_utf8_lossy(body))?;
    }
    if has_parameter(uri, "replication")
        && start_tags(&String::from_utf8_lossy(body)).any(|(name, _)| name == "DeleteReplication")
    {
        return Err(refusal("replication element", "DeleteReplication", "use `isthmus replicate` or the AWS CLI"));
    }
    if has_parameter(uri, "versioning") {
        check_versioning(&String::from_utf8_lossy(body))?;
    }
    Ok(())
}

/// Checks a lifecycle configuration.
///
/// # Errors
/// 501, naming the element.
pub fn check_lifecycle(xml: &str) -> S3Result<()> {
    for (name, _) in start_tags(xml) {
        let advice = match name {
            "ExpiredObjectAllVersions" | "AllVersionsExpiration" => "use Expiration with NoncurrentVersionExpiration",
            "DelMarkerExpiration" => "use NoncurrentVersionExpiration with ExpiredObjectDeleteMarker",
            "Compression" | "NoncurrentVersionCompression" => "compress objects before uploading them",
            _ => continue,
        };
        return Err(refusal("lifecycle element", name, advice));
    }
    Ok(())
}

fn check_versioning(xml: &str) -> S3Result<()> {
    // Some SDKs send these elements even when they are empty or false.
    for (name, _) in start_tags(xml).filter(|(_, text)| !is_off(text.trim().as_bytes())) {
        let name = match name {
            "Prefix" | "ExcludedPrefixes" => "ExcludedPrefixes",
            "ExcludeFolders" | "PurgeOnDelete" => name,
            _ => continue,
        };
        return Err(refusal("versioning element", name, "expire noncurrent versions with a lifecycle rule"));
    }
    Ok(())
}

/// Iterates over the names of an XML document's start tags, each with the text that follows it.
fn start_tags(xml: &str) -> impl Iterator<Item = (&str, &str)> {
    let outside_comments = xml.split("-->").filter_map(|part| part.split("<!--").next());
    outside_comments.flat_map(|part| part.split('<').skip(1)).filter_map(|part| {
        let (tag, text) = part.split_once('>')?;
        Some((tag.split([' ', '\t', '\r', '\n', '/']).next().filter(|name| !name.is_empty())?, text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCEPTED: [&str; 3] = [
        "<V><Status>Enabled</Status><ExcludeFolders>false</ExcludeFolders><ExcludedPrefixes/>\n</V>",
        "<Rule><ID>DelMarkerExpiration</ID></Rule>",
        "<Rule><!-- <Compression/> --></Rule>",
    ];
    const REFUSED: [&str; 2] =
        ["<V><ExcludedPrefixes>\n<Prefix>a</Prefix></ExcludedPrefixes></V>", "<!----><Compression xmlns=\"\"/>"];

    fn is_accepted(xml: &[u8]) -> bool {
        check_body(&Uri::from_static("/b?lifecycle&versioning"), xml).is_ok()
    }

    #[test]
    fn only_elements_that_request_something_are_refused() {
        assert_eq!(ACCEPTED.map(|xml| is_accepted(xml.as_bytes())), [true; 3]);
        assert_eq!(REFUSED.map(|xml| is_accepted(xml.as_bytes())), [false; 2]);
    }

    #[test]
    fn fuzz_minio_elements() {
        storage_test_support::fuzz("minio-elements", &[ACCEPTED[0], REFUSED[0], REFUSED[1]], is_accepted);
    }
}
