//! Reads the configurations of a bucket. One counts as absent only if the old store says so with the S3 error code for
//! it, or does not implement the operation.
use crate::migration::error::Error;
use crate::migration::old_store::{ADMIN_UNSUPPORTED, DOCUMENT_BYTES_MAX, QUOTA_PATH, body, retry};
use crate::s3;
use crate::s3::rest::Rest;
use crate::s3::xml::Element;
use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// A bucket configuration of the S3 API.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    query: &'static str,
    /// The root element of its XML.
    pub root: &'static str,
    permission: &'static str,
    /// The beginning of the error code for a bucket without this configuration.
    absent: Option<&'static str>,
}

const fn kind(query: &'static str, root: &'static str, permission: &'static str, absent: Option<&'static str>) -> Kind {
    Kind { query, root, permission, absent }
}

pub const VERSIONING: Kind = kind("versioning", "VersioningConfiguration", "s3:GetBucketVersioning", None);
pub const LOCK: Kind = kind(
    "object-lock",
    "ObjectLockConfiguration",
    "s3:GetBucketObjectLockConfiguration",
    Some("ObjectLockConfigurationNotFound"),
);
const POLICY: Kind = kind("policy", "", "s3:GetBucketPolicy", Some("NoSuchBucketPolicy"));
pub const LIFECYCLE: Kind =
    kind("lifecycle", "LifecycleConfiguration", "s3:GetLifecycleConfiguration", Some("NoSuchLifecycleConfiguration"));
pub const TAGS: Kind = kind("tagging", "Tagging", "s3:GetBucketTagging", Some("NoSuchTagSet"));
pub const CORS: Kind = kind("cors", "CORSConfiguration", "s3:GetBucketCors", Some("NoSuchCORSConfiguration"));
pub const ENCRYPTION: Kind = kind(
    "encryption",
    "ServerSideEncryptionConfiguration",
    "s3:GetEncryptionConfiguration",
    Some("ServerSideEncryptionConfigurationNotFound"),
);
pub const NOTIFICATIONS: Kind = kind("notification", "NotificationConfiguration", "s3:GetBucketNotification", None);
pub const REPLICATION: Kind = kind(
    "replication",
    "ReplicationConfiguration",
    "s3:GetReplicationConfiguration",
    Some("ReplicationConfigurationNotFound"),
);
pub const PUBLIC_ACCESS: Kind = kind(
    "publicAccessBlock",
    "PublicAccessBlockConfiguration",
    "s3:GetBucketPublicAccessBlock",
    Some("NoSuchPublicAccessBlockConfiguration"),
);
pub const ACL: Kind = kind("acl", "AccessControlPolicy", "s3:GetBucketAcl", None);

/// The configurations of a bucket as the old store has them.
#[derive(Default)]
pub struct Fetched {
    pub is_minio: bool,
    /// Whether the store applies SSE-S3 to every object, so that it does not reflect a user's choice.
    pub encrypts_everything: bool,
    pub documents: BTreeMap<Kind, Element>,
    pub policy: Option<Value>,
    pub transition_minimum: Option<String>,
    /// MinIO's quota, or 0 for none.
    pub quota_bytes: Option<u64>,
    /// One error for each configuration that could not be read. The other fields are then incomplete.
    pub errors: Vec<Error>,
}

enum Answer {
    Found { bytes: Bytes, transition_minimum: Option<String> },
    Absent,
    NoBucket,
}

/// Reads all configurations of a bucket.
pub async fn all(rest: &Rest, bucket: &str, is_minio: bool) -> Fetched {
    let mut kinds = vec![VERSIONING, LOCK, POLICY, LIFECYCLE, TAGS, CORS, ENCRYPTION, NOTIFICATIONS, REPLICATION];
    if !is_minio {
        kinds.extend([PUBLIC_ACCESS, ACL]);
    }
    let requests: Vec<_> = kinds.iter().map(|kind| get(rest, bucket, *kind)).collect();
    let (answers, quota) = tokio::join!(futures::future::join_all(requests), quota(rest, bucket, is_minio));
    let mut fetched =
        Fetched { is_minio, encrypts_everything: !is_minio && !rest.is_encryption_optional(), ..Fetched::default() };
    for (kind, answer) in kinds.into_iter().zip(answers) {
        let subject = format!("the {} configuration of bucket {bucket}", kind.query);
        let result = match answer {
            Ok(Answer::Found { bytes, transition_minimum }) => {
                fetched.add(kind, &bytes, transition_minimum).map_err(|why| Error::invalid(&subject, &why.to_string()))
            }
            Ok(Answer::Absent) => Ok(()),
            Ok(Answer::NoBucket) => Err(Error::no_bucket(&format!("bucket {bucket}"))),
            Err(error) => Err(Error::reading(&subject, kind.permission, error)),
        };
        fetched.errors.extend(result.err());
    }
    match quota {
        Ok(bytes) => fetched.quota_bytes = bytes,
        Err(error) => fetched.errors.push(error),
    }
    fetched
}

impl Fetched {
    fn add(&mut self, kind: Kind, bytes: &[u8], transition_minimum: Option<String>) -> anyhow::Result<()> {
        if kind == POLICY {
            let policy: Value = serde_json::from_slice(bytes)?;
            anyhow::ensure!(policy.get("Statement").is_some(), "the response is not a policy");
            self.policy = Some(policy);
        } else {
            // Some servers name the root element after the operation.
            let alias = format!("{}Response", kind.permission.trim_start_matches("s3:"));
            let document = Element::parse(bytes, &[kind.root, &alias])?;
            self.documents.insert(kind, Element { name: kind.root.into(), ..document });
        }
        if kind == LIFECYCLE {
            self.transition_minimum = transition_minimum;
        }
        Ok(())
    }
}

async fn get(rest: &Rest, bucket: &str, kind: Kind) -> Result<Answer, s3::Error> {
    retry(|| get_once(rest, bucket, kind)).await
}

async fn get_once(rest: &Rest, bucket: &str, kind: Kind) -> Result<Answer, s3::Error> {
    let mut request = rest.object(Method::GET, bucket, "").query(kind.query, "");
    if kind == VERSIONING {
        request = request.header(storage_s3::ACTUAL_VERSIONING, "true");
    }
    let response = request.send_unchecked().await?;
    let status = response.status.as_u16();
    if !matches!(status, 200 | 404 | 501) {
        return Err(response.into_error().await);
    }
    let transition_minimum = response.header("x-amz-transition-default-minimum-object-size").map(str::to_owned);
    let bytes = response.bytes(DOCUMENT_BYTES_MAX).await?;
    // A server that does not know the parameter lists the bucket.
    if status == 200 && Element::parse(&bytes, &["ListBucketResult"]).is_ok() {
        return Ok(Answer::Absent);
    }
    if status == 200 {
        return Ok(Answer::Found { bytes, transition_minimum });
    }
    match Element::parse(&bytes, &["Error"]).unwrap_or_default().text("Code") {
        "NoSuchBucket" => Ok(Answer::NoBucket),
        "NotImplemented" => Ok(Answer::Absent),
        code if kind.absent.is_some_and(|absent| code.starts_with(absent)) => Ok(Answer::Absent),
        code => Err(s3::Error::Unreadable(format!("HTTP {status} with the error code {code:?}"))),
    }
}

/// The response of MinIO's admin API. Older clients set `quota`, and newer ones `size`.
#[derive(Deserialize)]
struct Quota {
    quota: Option<u64>,
    size: Option<u64>,
    quotatype: Option<String>,
}

async fn quota(rest: &Rest, bucket: &str, is_minio: bool) -> Result<Option<u64>, Error> {
    if !is_minio {
        return Ok(None);
    }
    let subject = format!("the quota of bucket {bucket}");
    let bytes = retry(|| body(rest.path(Method::GET, QUOTA_PATH).query("bucket", bucket), DOCUMENT_BYTES_MAX)).await;
    let bytes = match bytes {
        // Older releases give this response for a bucket without a quota. Any local quota is left as it is.
        Err(error) if error == s3::Error::NotFound || error.is_refused_with(ADMIN_UNSUPPORTED) => return Ok(None),
        bytes => bytes.map_err(|error| Error::reading(&subject, "admin:GetBucketQuota", error))?,
    };
    let invalid = || Error::invalid(&subject, "the response is not a quota");
    let Quota { quota, size, quotatype } = serde_json::from_slice(&bytes).map_err(|_| invalid())?;
    let bytes = size.filter(|size| *size > 0).or(quota).or(size).ok_or_else(invalid)?;
    Ok(Some(if quotatype.as_deref() == Some("hard") { bytes } else { 0 }))
}
