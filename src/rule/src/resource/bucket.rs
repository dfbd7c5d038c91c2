//! The Bucket resource, with which a team asks for a bucket of a BucketClass.
use super::shared::{Bytes, Switch, conditions};
use isthmus_report::history::parse_time;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Whether a bucket keeps old versions.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum Versioning {
    Enabled,
    Suspended,
}

/// The mode of Object Lock retention.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum RetentionMode {
    Governance,
    Compliance,
}

/// The retention of every new version.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DefaultRetention {
    /// Governance, or Compliance if the class allows it.
    pub mode: RetentionMode,
    /// For how many days a new version cannot be deleted.
    #[schemars(range(min = 1, max = 36500))]
    pub days: i32,
}

/// The settings of Object Lock.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectLock {
    /// The retention of every new version. Default: none.
    pub default_retention: Option<DefaultRetention>,
}

/// A lifecycle rule.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LifecycleRule {
    /// Name of the rule.
    #[schemars(length(min = 1, max = 255), regex(pattern = r"^[!-~]+$"))]
    pub id: String,
    /// The beginning of the keys to which the rule applies. Default: all keys.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 1024))]
    pub prefix: String,
    /// Deletes an object this many days after it was written. Default: never.
    #[schemars(range(min = 1, max = 99999))]
    pub expiration_days: Option<i32>,
    /// Removes a version this many days after it was overwritten or deleted. Not allowed in a class with a historyWindow.
    /// Default: never.
    #[schemars(range(min = 1, max = 99999))]
    pub noncurrent_expiration_days: Option<i32>,
    /// Aborts a multipart upload this many days after it began. Default: never.
    #[schemars(range(min = 1, max = 99999))]
    pub abort_incomplete_upload_days: Option<i32>,
}

/// An HTTP method that CORS can allow.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum CorsMethod {
    Get,
    Head,
    Put,
    Post,
    Delete,
}

/// A CORS rule.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CorsRule {
    /// The origins that may send requests, each with at most one `*`.
    #[schemars(length(min = 1, max = 32), inner(length(max = 255), regex(pattern = r"^[!-~]+$")))]
    pub allowed_origins: Vec<String>,
    /// The methods that they may use.
    #[schemars(length(min = 1, max = 5))]
    pub allowed_methods: Vec<CorsMethod>,
    /// The request headers that they may send. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 255), regex(pattern = r"^[!-~]+$")))]
    pub allowed_headers: Vec<String>,
    /// The response headers that they may read. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 255), regex(pattern = r"^[!-~]+$")))]
    pub expose_headers: Vec<String>,
    /// For how long a browser may cache the answer to a preflight request. Default: the browser's choice.
    #[schemars(range(min = 0, max = 31536000))]
    pub max_age_seconds: Option<i32>,
}

/// What happens to a bucket when its resource is deleted.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema, Default)]
pub enum DeletionPolicy {
    #[default]
    Retain,
    Delete,
}

/// The changes to undo. Both ends of the period are fixed, so applying the resource again loses no later write.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// The time to which the objects return, such as `2027-01-31T09:00:00Z`.
    pub to: String,
    /// The end of the changes to undo, usually the present time. Objects that were changed later stay as they are.
    pub until: String,
    /// The beginning of the keys to restore. Default: all keys.
    #[serde(default)]
    #[schemars(length(max = 1024))]
    pub prefix: String,
    /// Only counts the changes. Default: false.
    #[serde(default)]
    pub dry_run: bool,
}

impl Restore {
    /// Returns `to` and `until` in Unix milliseconds, if they are valid.
    pub fn period(&self) -> Option<(u64, u64)> {
        // An age would mean another time in each pass, and there is none before the time 0.
        parse_time(&self.to, 0).zip(parse_time(&self.until, 0)).filter(|(to, until)| to < until)
    }
}

/// The class and the settings of a bucket. S3 clients cannot change a setting that is declared here.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "replication.isthmus.dev",
    version = "v1alpha1",
    namespaced,
    derive = "PartialEq",
    category = "isthmus",
    kind = "Bucket",
    doc = "Bucket is a team's bucket, within the limits of a BucketClass.",
    status = "BucketStatus",
    printcolumn(name = "Class", type_ = "string", json_path = ".spec.className"),
    printcolumn(name = "Bucket", type_ = "string", json_path = ".status.bucketName"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Size", type_ = "string", json_path = ".status.size"),
    printcolumn(name = "Lag", type_ = "string", json_path = ".status.lag"),
    printcolumn(
        name = "Replicated",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Replicated\")].status"
    ),
    printcolumn(name = "Writable", type_ = "string", json_path = ".status.conditions[?(@.type==\"Writable\")].status"),
    printcolumn(name = "Used", type_ = "string", json_path = ".status.used"),
    printcolumn(name = "Restorable", type_ = "date", json_path = ".status.restorableSince"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.bucketName) == has(oldSelf.bucketName) && (!has(self.bucketName) || self.bucketName == oldSelf.bucketName)").message("bucketName is immutable"))]
pub struct BucketSpec {
    /// Name of the BucketClass. Immutable.
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("className is immutable"))]
    pub class_name: String,
    /// Full name of the bucket. It must begin with the class's prefix, unless an administrator has assigned the bucket to
    /// this namespace. Immutable. Default: the prefix followed by metadata.name.
    #[schemars(length(min = 3, max = 63), regex(pattern = r"^[a-z0-9][a-z0-9.-]*[a-z0-9]$"))]
    pub bucket_name: Option<String>,
    /// Whether old versions are kept. With Enabled, only lifecycle rules and the class's historyWindow expire them. Default:
    /// Enabled with objectLock. In a class with peers or a window, they stay for that window. Otherwise unchanged.
    pub versioning: Option<Versioning>,
    /// Enables Object Lock, which cannot be disabled again. Default: unchanged.
    pub object_lock: Option<ObjectLock>,
    /// Encrypts new objects with SSE-S3. The store needs a master key. Default: unchanged.
    pub encryption: Option<Switch>,
    /// The lifecycle rules. An empty list removes them, and so does deleting this field. Default: unchanged.
    #[schemars(length(max = 32))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["id"]))]
    pub lifecycle: Option<Vec<LifecycleRule>>,
    /// The CORS rules. An empty list removes them. Default: unchanged.
    #[schemars(length(max = 16))]
    pub cors: Option<Vec<CorsRule>>,
    /// Lets anonymous clients read the objects, if the class allows public access. Default: false.
    #[serde(default)]
    pub public_read: bool,
    /// Maximum total size of all versions. Default: the class's perBucketDefault.
    pub quota: Option<Bytes>,
    /// With Delete, which the class must allow, deleting this resource deletes the bucket if it is empty. Default: Retain.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Returns objects to an earlier time within the recovery window. The condition Restored has the result. Default: none.
    pub restore: Option<Restore>,
    /// IDs from status.keys that end for good, for all their buckets, even if their site is down. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 128)))]
    pub revoked_keys: Vec<String>,
}

/// Observed state of a Bucket.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketStatus {
    /// The metadata.generation that this status describes.
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
    /// The site that serves this resource.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub site: String,
    /// Name of the bucket for S3 clients.
    pub bucket_name: Option<String>,
    /// Total size of all versions, such as `1.2GiB`.
    pub size: Option<String>,
    /// Total size of all versions in bytes.
    pub size_bytes: Option<i64>,
    /// The quota that applies.
    pub quota: Option<String>,
    /// Age of the oldest change that a peer lacks, or `unknown`. Absent in a class without peers.
    pub lag: Option<String>,
    /// The share of the quota that is used, such as `42%`.
    pub used: Option<String>,
    /// The earliest time to which the bucket can be restored. Absent without a recovery window.
    pub restorable_since: Option<String>,
    /// The IDs of the teams' keys that can use the bucket, each with its BucketAccess as `NAMESPACE~NAME[@PEER]`.
    pub keys: Option<BTreeMap<String, String>>,
}
