//! The query parameters that each operation accepts. Pure.
//!
//! S3 selects an operation with a subresource, which is a parameter without a value, such as `?tagging`. An unknown parameter
//! of that form is taken for an unknown operation. An unknown parameter with a value is ignored, as in S3: applications add
//! their own to presigned URLs, and browsers add cache busters and tracking parameters.
use super::refusal;
use crate::minio::unsupported::parameter_advice;
use hyper::{Method, Uri};
use s3s::S3Result;
use storage_core::percent;

/// The parameters that select an operation, each with the operations that may have it.
#[rustfmt::skip]
const SUBRESOURCES: &[(&str, &[&str])] = &[
    ("acl", &["GetBucketAcl", "PutBucketAcl", "GetObjectAcl", "PutObjectAcl"]),
    ("attributes", &["GetObjectAttributes"]),
    ("cors", &["GetBucketCors", "PutBucketCors", "DeleteBucketCors"]),
    ("delete", &["DeleteObjects"]),
    ("encryption", &["GetBucketEncryption", "PutBucketEncryption", "DeleteBucketEncryption"]),
    ("inventory", &["GetBucketInventoryConfiguration", "ListBucketInventoryConfigurations", "PutBucketInventoryConfiguration", "DeleteBucketInventoryConfiguration"]),
    ("legal-hold", &["GetObjectLegalHold", "PutObjectLegalHold"]),
    ("lifecycle", &["GetBucketLifecycleConfiguration", "PutBucketLifecycleConfiguration", "DeleteBucketLifecycle"]),
    ("location", &["GetBucketLocation"]),
    ("metrics", &["GetBucketMetricsConfiguration", "ListBucketMetricsConfigurations", "PutBucketMetricsConfiguration", "DeleteBucketMetricsConfiguration"]),
    ("notification", &["GetBucketNotificationConfiguration", "PutBucketNotificationConfiguration"]),
    ("object-lock", &["GetObjectLockConfiguration", "PutObjectLockConfiguration"]),
    ("ownershipControls", &["GetBucketOwnershipControls", "PutBucketOwnershipControls", "DeleteBucketOwnershipControls"]),
    ("partNumber", &["GetObject", "HeadObject", "UploadPart", "UploadPartCopy"]),
    ("policy", &["GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy"]),
    ("policyStatus", &["GetBucketPolicyStatus"]),
    ("publicAccessBlock", &["GetPublicAccessBlock", "PutPublicAccessBlock", "DeletePublicAccessBlock"]),
    ("replication", &["GetBucketReplication", "PutBucketReplication", "DeleteBucketReplication"]),
    ("restore", &["RestoreObject"]),
    ("retention", &["GetObjectRetention", "PutObjectRetention"]),
    ("tagging", &["GetBucketTagging", "PutBucketTagging", "DeleteBucketTagging", "GetObjectTagging", "PutObjectTagging", "DeleteObjectTagging"]),
    ("uploadId", &["ListParts", "UploadPart", "UploadPartCopy", "CompleteMultipartUpload", "AbortMultipartUpload"]),
    ("uploads", &["ListMultipartUploads", "CreateMultipartUpload"]),
    ("versioning", &["GetBucketVersioning", "PutBucketVersioning"]),
    ("versions", &["ListObjectVersions"]),
];

/// The arguments of reads, which clients also send when they are empty.
#[rustfmt::skip]
const READ_ARGUMENTS: &[&str] = &[
    "bucket-region", "continuation-token", "delimiter", "encoding-type", "fetch-owner", "key-marker", "marker",
    "max-buckets", "max-keys", "max-parts", "max-uploads", "part-number-marker", "prefix", "start-after",
    "upload-id-marker", "version-id-marker",
    // MinIO's and Ceph's. `listen.rs` renames `events` to `isthmus-events`.
    "allow-unordered", "isthmus-events", "metadata", "ping", "suffix", "unsorted", "withUpdatedAt",
];

/// Words that web pages append to URLs. A proxy that signs requests passes them on.
const OF_WEB_PAGES: [&str; 7] = ["cachebust", "cachebuster", "download", "inline", "no-cache", "nocache", "raw"];

/// The advice for what looks like an operation that the store does not have.
const OTHER_OPERATION: &str = "it asks for an operation that this store does not have";

/// A request, and the operation that `s3s` would run for it.
pub struct Routed<'a> {
    pub operation: &'a str,
    pub method: &'a Method,
    pub has_key: bool,
    pub is_signed_in_header: bool,
}

impl Routed<'_> {
    /// Checks every query parameter.
    ///
    /// # Errors
    /// 501, naming the first parameter that asks for another operation.
    pub fn check(&self, uri: &Uri) -> S3Result<()> {
        for pair in uri.query().into_iter().flat_map(|query| query.split('&')) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decoded = if name.contains('%') { percent::decode_query(name) } else { None };
            let name = decoded.as_deref().unwrap_or(name);
            if let Some(advice) = self.refusal_advice(name, value) {
                return Err(refusal("query parameter", name, advice));
            }
        }
        Ok(())
    }

    /// Returns the advice for a parameter that must be refused.
    fn refusal_advice(&self, name: &str, value: &str) -> Option<&'static str> {
        if let Some(advice) = parameter_advice(name, self.has_key) {
            return Some(advice);
        }
        let is_refused = match name {
            "versionId" if !value.is_empty() && self.creates_version() => {
                return Some("the store assigns the ID of a new version");
            }
            // A client that has lost the key of a version must not delete the bucket.
            "versionId" => !value.is_empty() && matches!(self.operation, "CreateBucket" | "DeleteBucket"),
            "id" => false,
            "list-type" => self.operation == "ListObjects" && !matches!(value, "" | "1" | "2"),
            "x-id" => !self.method.is_safe() && is_unknown_operation(value),
            _ => match SUBRESOURCES.iter().find(|(subresource, _)| *subresource == name) {
                Some((_, operations)) => self.is_misplaced(name, value, operations),
                None => value.is_empty() && self.may_select_operation(name),
            },
        };
        is_refused.then_some(OTHER_OPERATION)
    }

    fn creates_version(&self) -> bool {
        matches!(self.operation, "PutObject" | "CopyObject" | "CreateMultipartUpload")
    }

    /// Whether a subresource of `operations` came with a method or a path that has no such operation, as in
    /// `DELETE /bucket/key?retention`.
    fn is_misplaced(&self, name: &str, value: &str, operations: &[&str]) -> bool {
        // A HEAD only asks whether the bucket or the object exists.
        if operations.contains(&self.operation) || self.method == Method::HEAD {
            return false;
        }
        if value.is_empty() {
            return self.may_select_operation(name);
        }

        // With a value, a name such as `location` may be the application's own. A part without its upload ID, however, must
        // not replace the object.
        let is_of_writes = operations.iter().any(|name| !name.starts_with("Get") && !name.starts_with("List"));
        is_of_writes && !self.method.is_safe()
    }

    /// Whether a parameter without a value could be a subresource.
    fn may_select_operation(&self, name: &str) -> bool {
        // S3 leaves the prefix `x-` to applications. Options that begin with `x-amz-` are checked as headers.
        let is_custom = name.starts_with("x-") || name.starts_with("X-");
        if is_custom || !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return false;
        }
        if !self.method.is_safe() {
            return true;
        }

        // A read changes nothing, so doubtful cases pass. A link to an object may carry anything, whereas an SDK that calls
        // a new operation signs it in the header.
        let is_link = matches!(self.operation, "GetObject" | "HeadObject") && !self.is_signed_in_header;
        let is_word = name.len() > 2 && name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-');
        let is_known = READ_ARGUMENTS.contains(&name) || name.starts_with("response-") || OF_WEB_PAGES.contains(&name);
        !is_link && is_word && !is_known
    }
}

/// Whether the value of `x-id`, in which some SDKs name their operation, names one that has no handler.
fn is_unknown_operation(value: &str) -> bool {
    let is_name = value.starts_with(|first: char| first.is_ascii_uppercase())
        && value.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_name && !crate::operation_names().any(|name| name == value)
}
