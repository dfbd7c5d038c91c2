//! The headers that ask for protection, and which of them the store enforces. Pure.
//!
//! Other unknown headers are ignored, as in S3. SDKs and proxies add many, such as `x-amz-te`, `x-amz-user-agent`,
//! `x-amz-api-version` and `x-amz-cf-id`.
use super::{OMIT, refusal};
use crate::minio::unsupported::{DELETE_VERSIONS, FORCE_DELETE, is_set};
use hyper::HeaderMap;
use s3s::{S3Result, s3_error};

/// The headers with a word of [`must_be_understood`] that the store accepts, without their prefix `x-amz-`.
const UNDERSTOOD: &[&str] = &[
    "acl",
    "bucket-object-lock-enabled",
    "bucket-object-lock-token",
    "bypass-governance-retention",
    "checksum-algorithm",
    "checksum-crc32",
    "checksum-crc32c",
    "checksum-crc64nvme",
    "checksum-mode",
    "checksum-sha1",
    "checksum-sha256",
    "checksum-type",
    "copy-source",
    "copy-source-if-match",
    "copy-source-if-modified-since",
    "copy-source-if-none-match",
    "copy-source-if-unmodified-since",
    "copy-source-range",
    "copy-source-server-side-encryption-customer-algorithm",
    "copy-source-server-side-encryption-customer-key",
    "copy-source-server-side-encryption-customer-key-md5",
    "expected-bucket-owner",
    "grant-full-control",
    "grant-read",
    "grant-read-acp",
    "grant-write",
    "grant-write-acp",
    "if-match-last-modified-time",
    "if-match-size",
    "object-lock-legal-hold",
    "object-lock-mode",
    "object-lock-retain-until-date",
    "sdk-checksum-algorithm",
    "server-side-encryption",
    "server-side-encryption-aws-kms-key-id",
    "server-side-encryption-customer-algorithm",
    "server-side-encryption-customer-key",
    "server-side-encryption-customer-key-md5",
    // AWS's services, such as CloudFront, identify themselves with these two.
    "source-account",
    "source-arn",
    "source-expected-bucket-owner",
];

/// The conditions that a request can put on replacing or deleting data.
const CONDITIONS: [&str; 5] =
    ["if-match", "if-none-match", "if-unmodified-since", "x-amz-if-match-last-modified-time", "x-amz-if-match-size"];

/// Whether a word in the name of a header shows that to ignore the header could lose or expose data.
#[rustfmt::skip]
fn must_be_understood(word: &str) -> bool {
    matches!(
        word,
        // Locks
        "hold" | "immutability" | "immutable" | "lock" | "mfa" | "protect" | "protection" | "retain" | "retention" | "worm"
        // Encryption, integrity and access
        | "encrypt" | "encrypted" | "encryption" | "kms" | "sse" | "checksum" | "acl" | "grant"
        // Conditions
        | "condition" | "conditional" | "dry" | "expected" | "if" | "precondition"
        // Writes that mean something else than "store this body"
        | "append" | "move" | "offset" | "redirect" | "rename" | "source"
    )
}

/// Checks the name of a header, which is in lower case.
///
/// # Errors
/// 501 if the header asks for a protection or a kind of write that the store does not have.
pub fn check_name(name: &str) -> S3Result<()> {
    let Some(option) = name.strip_prefix("x-amz-") else { return Ok(()) };
    let may_be_ignored = option.starts_with("meta-") || !option.split('-').any(must_be_understood);
    if may_be_ignored || UNDERSTOOD.contains(&option) {
        return Ok(());
    }
    if option.starts_with("checksum-") {
        return Err(s3_error!(NotImplemented, "The checksum in {name} cannot be verified here; use CRC64NVME."));
    }
    Err(refusal("header", name, "it asks for a feature that this store does not have"))
}

/// Checks the headers of an operation that replaces or deletes data. Other operations may carry conditions that they do not
/// evaluate, because clients repeat the headers of an upload in each of its requests.
///
/// # Errors
/// 501 for a header that the operation would ignore.
pub fn check_for_operation(operation: &str, headers: &HeaderMap) -> S3Result<()> {
    let evaluated: &[&str] = match operation {
        "PutObject" | "CopyObject" | "CompleteMultipartUpload" => &["if-match", "if-none-match"],
        "DeleteObject" => &["if-match", "x-amz-if-match-last-modified-time", "x-amz-if-match-size"],
        "DeleteObjects" | "DeleteBucket" => &[],
        _ => return Ok(()),
    };
    for (name, value) in headers {
        let name = name.as_str();
        if CONDITIONS.contains(&name) && !evaluated.contains(&name) && !value.is_empty() {
            return Err(refusal("header", name, &format!("{operation} has no such condition, so {OMIT}")));
        }
    }
    if matches!(operation, "DeleteObject" | "DeleteObjects") && is_set(headers, FORCE_DELETE) {
        return Err(refusal("option", FORCE_DELETE, DELETE_VERSIONS));
    }
    Ok(())
}
