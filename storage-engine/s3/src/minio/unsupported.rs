//! The extensions of MinIO's clients that this store does not implement, and what to use instead. Pure.
//!
//! `request/supported` refuses whatever is unknown, and takes its advice from here.
use crate::request::supported::{OMIT, is_off, refusal};
use hyper::HeaderMap;
use quick_xml::Reader;
use quick_xml::events::Event;
use s3s::S3Result;

pub const FORCE_CREATE: &str = "x-minio-force-create";
pub const FORCE_DELETE: &str = "x-minio-force-delete";
/// The alternative to [`FORCE_DELETE`].
pub const DELETE_VERSIONS: &str = "delete the versions with `mc rm --recursive --versions --force`";

/// Whether a header switches an extension on.
pub fn is_set(headers: &HeaderMap, name: &str) -> bool {
    headers.get(name).is_some_and(|value| !is_off(value.as_bytes()))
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
        _ if name.starts_with("x-minio-") => OMIT,
        _ => return Ok(()),
    };
    if is_off(value) { Ok(()) } else { Err(refusal("option", name, advice)) }
}

/// Returns the advice for a query parameter of MinIO's clients. They give most of these a value, so the parameter would
/// otherwise pass for an application's own.
pub fn parameter_advice(name: &str, has_key: bool) -> Option<&'static str> {
    Some(match name {
        "annotation" => "use tags or user metadata",
        "encryption" if has_key => "copy the object to change its encryption",
        "lambdaArn" => "transform the object in the client",
        "minio-inventory" => "use PutBucketInventoryConfiguration",
        "qos" | "qos-metrics" => "limit clients with store.limits",
        "replication-check" | "replication-metrics" => "use `isthmus status`",
        "replication-reset" | "replication-reset-cancel" | "replication-reset-status" => {
            "use `isthmus rule verify --repair`"
        }
        _ => return None,
    })
}

/// Returns the advice for an XML element of MinIO's clients.
pub fn element_advice(name: &str) -> Option<&'static str> {
    match name {
        "DeleteReplication" => Some("use `isthmus replicate` or the AWS CLI"),
        "ExcludedPrefixes" | "ExcludeFolders" | "PurgeOnDelete" => {
            Some("expire noncurrent versions with a lifecycle rule")
        }
        _ => lifecycle_advice(name),
    }
}

fn lifecycle_advice(name: &str) -> Option<&'static str> {
    Some(match name {
        "ExpiredObjectAllVersions" | "AllVersionsExpiration" => "use Expiration with NoncurrentVersionExpiration",
        "DelMarkerExpiration" => "use NoncurrentVersionExpiration with ExpiredObjectDeleteMarker",
        "Compression" | "NoncurrentVersionCompression" => "compress objects before uploading them",
        _ => return None,
    })
}

/// Checks a lifecycle configuration that comes from another store or from an operator. Errors of syntax are left to `s3s`.
///
/// # Errors
/// 501, naming the element.
pub fn check_lifecycle(xml: &str) -> S3Result<()> {
    let mut reader = Reader::from_str(xml);
    loop {
        match reader.read_event() {
            Ok(Event::Start(start) | Event::Empty(start)) => {
                let name = start.name().into_inner();
                if let Some(advice) = lifecycle_advice(name) {
                    return Err(refusal("lifecycle element", name, advice));
                }
            }
            Ok(Event::Eof) | Err(_) => return Ok(()),
            Ok(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_element_is_taken_for_a_lifecycle_extension() {
        assert!(check_lifecycle("<Rule><ID>DelMarkerExpiration</ID><!-- <Compression/> --></Rule>").is_ok());
        assert!(check_lifecycle("<ID><![CDATA[<Compression>]]></ID>").is_ok());
        assert!(check_lifecycle("<!----><Compression xmlns=\"\"/>").is_err());
    }
}
