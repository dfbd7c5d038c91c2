//! The allow-list of what each operation passes on to the old store. Pure.
//!
//! The old store sees the migration's credentials, so anything that this store has not authorized must stay behind.
use crate::object::write::stored_encoding;
use crate::request::lenient;
use hyper::{HeaderMap, Method};
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;
use storage_object::migration::OldRequest;

pub const ALGORITHM: &str = "x-amz-checksum-algorithm";
pub const BYPASS: &str = "x-amz-bypass-governance-retention";
pub const METADATA: &str = "x-amz-meta-";

/// A list of header or parameter names. A name that ends in `-` is a prefix.
pub type Names = &'static [&'static str];

pub const CONTENT: Names =
    &["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
pub const CUSTOMER_KEY: Names = &["x-amz-server-side-encryption-customer-"];
pub const CONDITIONS: Names = &["if-match", "if-none-match"];
const READ: Names = &["range", "if-modified-since", "if-unmodified-since", "x-amz-checksum-mode"];
const NEW_OBJECT: Names = &[
    METADATA,
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-storage-class",
    "x-amz-tagging",
];
const SOURCE: Names = &["x-amz-copy-source-if-", "x-amz-copy-source-server-side-encryption-customer-"];
const COPY: Names = &["x-amz-metadata-directive", "x-amz-tagging-directive", ALGORITHM];

/// Returns the subresource that selects an operation, its query parameters and its headers.
fn allowed(operation: &str) -> Option<(&'static str, Names, &'static [Names])> {
    const VERSION: Names = &["versionId"];
    const PART: Names = &["uploadId", "partNumber"];
    let row = |subresource: &'static str, query: Names, headers: &'static [Names]| Some((subresource, query, headers));
    match operation {
        "GetObject" | "HeadObject" => {
            row("", &["versionId", "partNumber", "response-"], &[READ, CONDITIONS, CUSTOMER_KEY, &["if-range"]])
        }
        "GetObjectAttributes" => row(
            "attributes",
            VERSION,
            &[CUSTOMER_KEY, &["x-amz-object-attributes", "x-amz-max-parts", "x-amz-part-number-marker"]],
        ),
        "GetObjectTagging" | "PutObjectTagging" | "DeleteObjectTagging" => row("tagging", VERSION, &[]),
        "GetObjectRetention" | "PutObjectRetention" => row("retention", VERSION, &[]),
        "GetObjectLegalHold" | "PutObjectLegalHold" => row("legal-hold", VERSION, &[]),
        "RestoreObject" => row("restore", VERSION, &[]),
        "PutObject" => row("", &[], &[CONTENT, NEW_OBJECT, CUSTOMER_KEY, CONDITIONS]),
        "CopyObject" => row("", &[], &[CONTENT, NEW_OBJECT, CUSTOMER_KEY, CONDITIONS, SOURCE, COPY]),
        "DeleteObject" => row("", VERSION, &[&["if-match", "x-amz-if-match-"]]),
        "DeleteObjects" => row("delete", &[], &[]),
        "CreateMultipartUpload" => {
            row("uploads", &[], &[CONTENT, NEW_OBJECT, CUSTOMER_KEY, &[ALGORITHM, "x-amz-checksum-type"]])
        }
        "UploadPart" => row("", PART, &[CUSTOMER_KEY]),
        "UploadPartCopy" => row("", PART, &[CUSTOMER_KEY, SOURCE, &["x-amz-copy-source-range"]]),
        "CompleteMultipartUpload" => {
            row("", &["uploadId"], &[CUSTOMER_KEY, CONDITIONS, &["x-amz-checksum-", "x-amz-mp-object-size"]])
        }
        "AbortMultipartUpload" => row("", &["uploadId"], &[]),
        "ListParts" => row("", &["uploadId", "max-parts", "part-number-marker"], &[CUSTOMER_KEY]),
        "ListMultipartUploads" => row("uploads", &["max-uploads", "key-marker", "upload-id-marker"], &[]),
        "ListObjects" => row("", &["marker"], &[]),
        "ListObjectsV2" => row("", &["list-type", "continuation-token", "start-after", "fetch-owner", "metadata"], &[]),
        "ListObjectVersions" => row("versions", &["key-marker", "version-id-marker", "metadata"], &[]),
        _ => None,
    }
}

pub fn is_forwarded(operation: &str) -> bool {
    allowed(operation).is_some()
}

pub fn is_listed(names: Names, name: &str) -> bool {
    names.iter().any(|listed| if listed.ends_with('-') { name.starts_with(listed) } else { name == *listed })
}

/// Builds the request to the old store from the client's.
pub fn request(
    operation: &str,
    method: &Method,
    key: &str,
    query: &BTreeMap<String, String>,
    headers: &HeaderMap,
) -> S3Result<OldRequest> {
    let (subresource, parameters, names) = allowed(operation).ok_or_else(|| s3_error!(NotImplemented))?;
    check_key(key)?;
    let mut request = OldRequest::new(method.clone(), key);
    if !subresource.is_empty() {
        request = request.query(subresource, "");
    }
    let is_listing = key.is_empty() && method == Method::GET;
    for (name, value) in query.iter().filter(|(_, value)| !value.is_empty()) {
        if is_listed(parameters, name) || is_listing && is_listed(&["prefix", "delimiter", "encoding-type"], name) {
            request = request.query(name, value);
        }
    }
    // Without these parameters, the old store would run another operation on the object itself.
    if parameters.contains(&"uploadId") && !request.query.contains_key("uploadId") {
        return Err(s3_error!(NoSuchUpload, "The upload ID is empty."));
    }
    check_version(request.query.get("versionId").map(String::as_str))?;
    for sent in headers.keys() {
        let name = lenient::sent_name(sent.as_str());
        if !names.iter().any(|names| is_listed(names, name)) {
            continue;
        }
        // MinIO would unpack the body into keys that were not authorized.
        if name == "x-amz-meta-snowball-auto-extract" {
            return Err(s3_error!(NotImplemented, "The header {name} requests a feature that is not supported."));
        }
        let values: Vec<_> =
            headers.get_all(sent).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        let value = Some(values.join(",")).filter(|value| !value.is_empty() || name.starts_with(METADATA));
        let value = if name == "content-encoding" { stored_encoding(value) } else { value };
        request.headers.extend(value.map(|value| (name.to_owned(), value)));
    }
    if operation == "CopyObject" && headers.get("x-amz-tagging-directive").is_none_or(|value| value != "REPLACE") {
        request.headers.remove("x-amz-tagging");
    }
    Ok(request)
}

/// Refuses a key or prefix that the old store, or a proxy in front of it, may take for another one than was authorized.
/// MinIO, for example, reads `/a` as `a`, and `a__XLDIR__` as `a/`.
pub fn check_key(key: &str) -> S3Result<()> {
    let has_dots = key.split(['/', '\\']).any(|segment| matches!(segment.trim(), "." | ".."));
    if has_dots || key.starts_with('/') || key.contains("//") || key.ends_with("__XLDIR__") {
        return Err(s3_error!(
            InvalidArgument,
            "While the bucket is being migrated, a key cannot have an empty, '.' or '..' path segment, or end in __XLDIR__."
        ));
    }
    Ok(())
}

/// Refuses a version ID that the old store may trim to nothing, which would address the latest version.
pub fn check_version(id: Option<&str>) -> S3Result<()> {
    if id.unwrap_or_default().bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    Err(s3_error!(InvalidArgument, "Invalid version id specified."))
}
