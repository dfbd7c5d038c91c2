//! Maps an S3 operation to the IAM actions and resources that it needs permission for. Pure.
use crate::text::query_pairs;
use hyper::HeaderMap;
use s3s::access::S3AccessContext;
use s3s::dto::CopySource;
use s3s::path::S3Path;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;

/// The bucket, key and query of a request.
pub struct Target {
    pub bucket: Option<String>,
    pub key: Option<String>,
    pub query: BTreeMap<String, String>,
}

impl Target {
    pub fn of(context: &S3AccessContext<'_>) -> S3Result<Target> {
        let (bucket, key) = match context.s3_path() {
            S3Path::Root => (None, None),
            S3Path::Bucket { bucket } => (Some(bucket.to_string()), None),
            S3Path::Object { bucket, key } => (Some(bucket.to_string()), Some(key.to_string())),
        };
        let query = query_pairs(context.uri().query().unwrap_or_default());
        let query = query.ok_or_else(|| s3_error!(InvalidURI, "The query string is not valid."))?;
        Ok(Target { bucket, key, query: query.into_iter().collect() })
    }
}

/// One IAM action that a request needs permission for.
#[derive(Debug, PartialEq, Eq)]
pub struct Need {
    pub action: &'static str,
    pub bucket: Option<String>,
    pub key: Option<String>,
    pub version: Option<String>,
    /// The action applies to the object that the request writes, not to an existing one.
    pub is_of_new: bool,
}

/// The actions that an operation needs, as S3 documents them. DeleteObjects authorizes each of its keys itself, and ListBuckets
/// leaves out the buckets that the user may not see.
pub fn needs(operation: &str, target: &Target, headers: &HeaderMap) -> Vec<Need> {
    let by_id = target.query.get("versionId").is_some_and(|id| !id.is_empty());
    let pick = |plain: &'static str, of_version: &'static str| if by_id { of_version } else { plain };
    let has = |name: &str| headers.contains_key(name);
    let source = || source_of(headers);
    let mut actions = vec![match operation {
        "DeleteObjects" | "ListBuckets" => return Vec::new(),
        "CreateBucket" => "s3:CreateBucket",
        "DeleteBucket" => "s3:DeleteBucket",
        "HeadBucket" | "ListObjects" | "ListObjectsV2" => "s3:ListBucket",
        "ListObjectVersions" => "s3:ListBucketVersions",
        "ListMultipartUploads" => "s3:ListBucketMultipartUploads",
        "GetBucketLocation" => "s3:GetBucketLocation",
        "GetBucketVersioning" => "s3:GetBucketVersioning",
        "PutBucketVersioning" => "s3:PutBucketVersioning",
        "GetBucketTagging" => "s3:GetBucketTagging",
        "PutBucketTagging" | "DeleteBucketTagging" => "s3:PutBucketTagging",
        "GetBucketCors" => "s3:GetBucketCORS",
        "PutBucketCors" | "DeleteBucketCors" => "s3:PutBucketCORS",
        "GetBucketLifecycleConfiguration" => "s3:GetLifecycleConfiguration",
        "PutBucketLifecycleConfiguration" | "DeleteBucketLifecycle" => "s3:PutLifecycleConfiguration",
        "GetBucketNotificationConfiguration" => "s3:GetBucketNotification",
        "PutBucketNotificationConfiguration" => "s3:PutBucketNotification",
        "RestoreObject" => "s3:RestoreObject",
        "GetBucketInventoryConfiguration" | "ListBucketInventoryConfigurations" => "s3:GetInventoryConfiguration",
        "PutBucketInventoryConfiguration" | "DeleteBucketInventoryConfiguration" => "s3:PutInventoryConfiguration",
        "GetBucketMetricsConfiguration" | "ListBucketMetricsConfigurations" => "s3:GetMetricsConfiguration",
        "PutBucketMetricsConfiguration" | "DeleteBucketMetricsConfiguration" => "s3:PutMetricsConfiguration",
        "GetBucketEncryption" => "s3:GetEncryptionConfiguration",
        "PutBucketEncryption" | "DeleteBucketEncryption" => "s3:PutEncryptionConfiguration",
        "GetBucketReplication" => "s3:GetReplicationConfiguration",
        "PutBucketReplication" | "DeleteBucketReplication" => "s3:PutReplicationConfiguration",
        "GetBucketPolicy" => "s3:GetBucketPolicy",
        "GetBucketPolicyStatus" => "s3:GetBucketPolicyStatus",
        "PutBucketPolicy" => "s3:PutBucketPolicy",
        "DeleteBucketPolicy" => "s3:DeleteBucketPolicy",
        "GetBucketAcl" => "s3:GetBucketAcl",
        "PutBucketAcl" => "s3:PutBucketAcl",
        "GetBucketOwnershipControls" => "s3:GetBucketOwnershipControls",
        "PutBucketOwnershipControls" | "DeleteBucketOwnershipControls" => "s3:PutBucketOwnershipControls",
        "GetPublicAccessBlock" => "s3:GetBucketPublicAccessBlock",
        "PutPublicAccessBlock" | "DeletePublicAccessBlock" => "s3:PutBucketPublicAccessBlock",
        "GetObjectAcl" => pick("s3:GetObjectAcl", "s3:GetObjectVersionAcl"),
        "PutObjectAcl" => pick("s3:PutObjectAcl", "s3:PutObjectVersionAcl"),
        "GetObjectLockConfiguration" => "s3:GetBucketObjectLockConfiguration",
        "PutObjectLockConfiguration" => "s3:PutBucketObjectLockConfiguration",
        "GetObject" | "HeadObject" | "GetObjectAttributes" => pick("s3:GetObject", "s3:GetObjectVersion"),
        "GetObjectTagging" => pick("s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
        "PutObjectTagging" => pick("s3:PutObjectTagging", "s3:PutObjectVersionTagging"),
        "DeleteObjectTagging" => pick("s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
        "GetObjectRetention" => "s3:GetObjectRetention",
        "PutObjectRetention" => "s3:PutObjectRetention",
        "GetObjectLegalHold" => "s3:GetObjectLegalHold",
        "PutObjectLegalHold" => "s3:PutObjectLegalHold",
        "PutObject"
        | "CopyObject"
        | "CreateMultipartUpload"
        | "UploadPart"
        | "UploadPartCopy"
        | "CompleteMultipartUpload" => "s3:PutObject",
        "AbortMultipartUpload" => "s3:AbortMultipartUpload",
        "ListParts" => "s3:ListMultipartUploadParts",
        "DeleteObject" => pick("s3:DeleteObject", "s3:DeleteObjectVersion"),
        // Nothing that policies can name, so only users without policies may ask for it.
        _ => "s3:Other",
    }];
    if operation == "GetObjectAttributes" {
        actions.push(pick("s3:GetObjectAttributes", "s3:GetObjectVersionAttributes"));
    }
    if operation == "CreateBucket" && has("x-amz-bucket-object-lock-enabled") {
        actions.extend(["s3:PutBucketObjectLockConfiguration", "s3:PutBucketVersioning"]);
    }
    if matches!(operation, "PutObject" | "CopyObject" | "CreateMultipartUpload") {
        let more = [
            ("x-amz-tagging", "s3:PutObjectTagging"),
            ("x-amz-object-lock-mode", "s3:PutObjectRetention"),
            ("x-amz-object-lock-legal-hold", "s3:PutObjectLegalHold"),
        ];
        actions.extend(more.into_iter().filter(|(header, _)| has(header)).map(|(_, action)| action));
    }
    let version = target.query.get("versionId").cloned();
    let writes = matches!(operation, "PutObject" | "CopyObject" | "CreateMultipartUpload");
    let need = |action| {
        let (bucket, key, version) = (target.bucket.clone(), target.key.clone(), version.clone());
        Need { action, bucket, key, version, is_of_new: writes && action != "s3:PutObject" }
    };
    let mut needs: Vec<Need> = actions.into_iter().map(need).collect();
    if matches!(operation, "CopyObject" | "UploadPartCopy")
        && let Some((bucket, key, version)) = source()
    {
        let action = if version.is_some() { "s3:GetObjectVersion" } else { "s3:GetObject" };
        needs.push(Need { action, bucket: Some(bucket), key: Some(key), version, is_of_new: false });
    }
    needs
}

/// Parses the bucket, key and version ID of `x-amz-copy-source`. Returns `None` if that fails; the operation then rejects the
/// request itself.
pub fn source_of(headers: &HeaderMap) -> Option<(String, String, Option<String>)> {
    let text = headers.get("x-amz-copy-source")?.to_str().ok()?;
    match CopySource::parse(text).ok()? {
        CopySource::Bucket { bucket, key, version_id } => {
            Some((bucket.into(), key.into(), version_id.filter(|id| !id.is_empty()).map(Into::into)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderName;
    use storage_core::access;

    fn needed(operation: &str, path: (&str, &str), query: &str, headers: &[(&'static str, &str)]) -> Vec<String> {
        let of = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let query = query_pairs(query).unwrap().into_iter().collect();
        let headers = headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
        let target = Target { bucket: of(path.0), key: of(path.1), query };
        let said = |need: Need| {
            format!("{} {}", need.action, access::resource(&need.bucket.unwrap_or_default(), need.key.as_deref()))
        };
        needs(operation, &target, &headers.collect()).into_iter().map(said).collect()
    }

    #[test]
    fn an_operation_needs_what_s3_documents() {
        assert_eq!(needed("GetObject", ("b", "k/x"), "", &[]), ["s3:GetObject arn:aws:s3:::b/k/x"]);
        assert_eq!(needed("GetObject", ("b", "k"), "versionId=3", &[]), ["s3:GetObjectVersion arn:aws:s3:::b/k"]);
        assert_eq!(needed("ListObjectsV2", ("b", ""), "prefix=k", &[]), ["s3:ListBucket arn:aws:s3:::b"]);
        assert_eq!(
            needed("GetBucketReplication", ("b", ""), "", &[]),
            ["s3:GetReplicationConfiguration arn:aws:s3:::b"]
        );
        for change in ["PutBucketReplication", "DeleteBucketReplication"] {
            assert_eq!(needed(change, ("b", ""), "", &[]), ["s3:PutReplicationConfiguration arn:aws:s3:::b"]);
        }
        let copy = needed("CopyObject", ("b", "k"), "", &[("x-amz-copy-source", "src/x%20y?versionId=7")]);
        assert_eq!(copy, ["s3:PutObject arn:aws:s3:::b/k", "s3:GetObjectVersion arn:aws:s3:::src/x y"]);
        let locked = needed("PutObject", ("b", "k"), "", &[("x-amz-object-lock-mode", "GOVERNANCE")]);
        assert_eq!(locked, ["s3:PutObject arn:aws:s3:::b/k", "s3:PutObjectRetention arn:aws:s3:::b/k"]);
    }
}
