//! The BucketClass resource, with which a site's administrator lets teams create buckets.
use super::replication_rule::Ordering;
use super::shared::{Bytes, Duration, NameRef, conditions};
use super::site_replication::PEERS_MAX;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The limits for each namespace.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClassQuota {
    /// Maximum sum of the quotas of a namespace's buckets of this class, including retained ones. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_namespace: Option<Bytes>,
    /// Quota of a Bucket that declares none. Default: none, and with perNamespace every Bucket must declare one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_bucket_default: Option<Bytes>,
    /// Maximum number of a namespace's buckets of this class, including retained ones. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100000))]
    pub buckets: Option<i32>,
}

/// The risky settings that a Bucket may declare.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Allow {
    /// Allows retention in compliance mode, which not even an administrator can end. Default: false.
    #[serde(default)]
    pub compliance_retention: bool,
    /// Allows publicRead. Default: false.
    #[serde(default)]
    pub public_access: bool,
    /// Allows the deletionPolicy Delete. Default: false.
    #[serde(default)]
    pub deletion: bool,
    /// Allows objectLock. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_lock: Option<bool>,
}

/// How applications reach this site's S3 endpoint.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// URL to publish as AWS_ENDPOINT_URL. Default: the Service isthmus-s3 on Kubernetes, and otherwise the S3 listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://[A-Za-z0-9._:\[\]-]+/?$"))]
    pub url: Option<String>,
    /// Declares that url leads to the active site, so that Buckets count as Writable at a standby. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_failover: bool,
    /// URL to publish as S3_PUBLIC_URL, for presigned URLs that are used outside the cluster. Default: none.
    #[serde(rename = "publicURL", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://[A-Za-z0-9._:\[\]-]+/?$"))]
    pub public_url: Option<String>,
    /// PEM certificates to publish as ca.crt. Default: the ca.crt beside the store's S3 certificate, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 65536))]
    pub ca_bundle: Option<String>,
}

/// Who may create buckets, within which limits, and where they are replicated.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "replication.isthmus.dev",
    version = "v1alpha1",
    namespaced,
    derive = "PartialEq",
    category = "isthmus",
    kind = "BucketClass",
    plural = "bucketclasses",
    doc = "BucketClass lets teams create buckets from their own namespaces, within its limits.",
    status = "BucketClassStatus",
    printcolumn(name = "Namespaces", type_ = "string", json_path = ".spec.namespaces"),
    printcolumn(name = "Quota", type_ = "string", json_path = ".spec.quota.perNamespace"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct BucketClassSpec {
    /// The local Site, which must use the bundled store.
    pub site_ref: NameRef,
    /// The namespaces that may use this class: names, or patterns that end in `*`. Removing one ends its access to its
    /// buckets, and keeps their data.
    #[schemars(length(max = 1024), inner(length(min = 1, max = 63), regex(pattern = r"^[-a-z0-9]*\*?$")))]
    pub namespaces: Vec<String>,
    /// The beginning of the name of every new bucket, in which `{namespace}` stands for its namespace. Default:
    /// `{namespace}-`.
    #[serde(default = "namespace_prefix")]
    #[schemars(length(max = 63), regex(pattern = r"^([a-z0-9.-]|\{namespace\})*$"))]
    pub bucket_name_prefix: String,
    /// Keeps the buckets out of every SiteReplication with a site that is not among the class's peers, makes retained buckets
    /// private, and lets no bucket's conflict hold up a failover. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
    /// The limits for each namespace.
    #[serde(default)]
    pub quota: ClassQuota,
    /// How many days this site keeps a version after it was overwritten or deleted, such as `30d`, even if a team has asked
    /// for versioning. Default: the recovery window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 6), regex(pattern = r"^[1-9][0-9]{0,4}d$"))]
    pub history_window: Option<String>,
    /// How many days this site can restore whatever was overwritten, deleted or expired, such as `30d`. Unless anybody
    /// has asked for versioning, versions expire that long after they become noncurrent, except for those that already were.
    /// Default: 30 days in a class with peers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 6), regex(pattern = r"^[1-9][0-9]{0,4}d$"))]
    pub recovery_window: Option<String>,
    /// The Peers with which the buckets and their keys are replicated in both directions. Each needs a class of the same
    /// name that lists this site. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = PEERS_MAX))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub peers: Vec<NameRef>,
    /// Declares that a namespace of the same name at the peers is the same team, so that equal Buckets are one bucket.
    /// Default: false.
    #[serde(default)]
    pub shared_namespaces: bool,
    /// Maximum acceptable replication lag, from 1s to 24h. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('24h')").message("recoveryPointObjective must be between 1s and 24h"))]
    pub recovery_point_objective: Option<Duration>,
    /// Another name for recoveryPointObjective. Set only one of them. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('24h')").message("rpo must be between 1s and 24h"))]
    pub rpo: Option<Duration>,
    /// With CommitOrder, a client that sees a write at a peer also sees every write that was acknowledged before it began.
    /// PerKey or None preserves order only within each key. Default: CommitOrder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordering: Option<Ordering>,
    /// The risky settings that a Bucket may declare.
    #[serde(default)]
    pub allow: Allow,
    /// How applications reach this site's S3 endpoint.
    #[serde(default)]
    pub endpoint: Endpoint,
}

fn namespace_prefix() -> String {
    "{namespace}-".into()
}

/// Observed state of a BucketClass.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketClassStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
}
