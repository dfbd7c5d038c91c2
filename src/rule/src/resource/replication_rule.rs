//! The ReplicationRule resource, which replicates one local bucket to one or more peers, or an external bucket into it.
use super::shared::{Bytes, Duration, NameRef, Switch, conditions, is_obsolete, is_off, off, on};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Whether only this site or the peers too accept writes to the bucket.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema, Default)]
pub enum Mode {
    #[default]
    OneWay,
    ActiveActive,
}
/// Whether a rule sends only locally written versions or also relays those of other sites.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema, Default)]
pub enum Forward {
    #[default]
    Own,
    All,
}
/// The priority of a rule's transfers when bandwidth is limited.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema, Default)]
pub enum TransferClass {
    #[default]
    Interactive,
    Bulk,
}
/// The order in which versions become readable at the peer.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema, Default)]
pub enum Ordering {
    #[default]
    None,
    CommitOrder,
    PerKey,
}
fn is_unset(ordering: &Ordering) -> bool {
    *ordering == Ordering::None
}

/// Selects the objects that a rule replicates. An object must match every field that is set.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Filter {
    /// Replicates only keys with this prefix. Default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub prefix: Option<String>,
    /// Replicates only objects that have all of these tags (at most 10). Requires replicate.deleteMarkers: Disabled.
    /// Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 10, "additionalProperties" = {"type": "string", "maxLength": 256}))]
    pub tags: BTreeMap<String, String>,
}
/// The kinds of changes to replicate.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.versionDeletes) || self.versionDeletes == 'Disabled' || self.deleteMarkers == 'Enabled'").message("versionDeletes requires deleteMarkers to be Enabled"))]
pub struct Replicate {
    /// Replicates deletes: delete markers, their removal, and permanent deletes. The destination keeps what is permanently
    /// deleted, out of its clients' sight. Default: Enabled.
    #[serde(default = "on")]
    pub delete_markers: Switch,
    /// Enabled also sends permanent deletes to the destinations that cannot undo them: Azure, Google Cloud Storage, and a site
    /// of release 0.4.0 without a recovery window. No effect otherwise. Default: Disabled.
    #[serde(default = "off", skip_serializing_if = "is_off")]
    pub version_deletes: Switch,
    /// Replicates object tags and changes to them. Enabling it later also sends the tags of existing versions. Default:
    /// Enabled.
    #[serde(default = "on")]
    pub tags: Switch,
    /// Replicates retention and legal holds. If Disabled, the two buckets may differ in whether Object Lock is enabled.
    /// Default: Enabled.
    #[serde(default = "on")]
    pub object_lock: Switch,
    /// Also replicates versions that were written before the rule was created. Default: Enabled.
    #[serde(default = "on")]
    pub existing_objects: Switch,
    /// Replicates the bucket's lifecycle, tag and CORS configuration; the last write wins. Allow statements need a
    /// SiteReplication. No effect for a Peer of type S3. Default: Disabled.
    #[serde(default = "off")]
    pub bucket_documents: Switch,
}
impl Default for Replicate {
    fn default() -> Self {
        Self {
            delete_markers: on(),
            version_deletes: off(),
            tags: on(),
            object_lock: on(),
            existing_objects: on(),
            bucket_documents: off(),
        }
    }
}
/// No effect; remove it.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Brake {
    /// No effect; remove it.
    #[serde(skip_serializing_if = "is_obsolete")]
    pub percent: i32,
    /// No effect; remove it.
    #[serde(skip_serializing_if = "is_obsolete")]
    pub window: Duration,
    /// No effect; remove it.
    #[serde(skip_serializing_if = "is_obsolete")]
    pub min_versions: i64,
}
impl Default for Brake {
    /// Returns the values that the CRDs of release 0.4.0 filled in.
    fn default() -> Self {
        Self { percent: 50, window: Duration("10m".into()), min_versions: 10_000 }
    }
}
fn is_zero(number: &i64) -> bool {
    *number == 0
}
/// Where conditional writes are decided.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConditionalWrites {
    /// The siteID of this site or of a peer that the prefix is replicated to. Changing it at all sites hands the role over without loss.
    /// Every site needs it with the same prefix. Requires mode ActiveActive. Default: the active site, or else the site whose clients
    /// use conditional writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub deciding_site: Option<String>,
    /// With WithinSite, this site decides for itself. Its conditional writes then never need another site, and two sites can grant
    /// the same lock. Default: AcrossSites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclusive: Option<Exclusive>,
}
/// Which conditional writes exclude each other.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, JsonSchema)]
pub enum Exclusive {
    AcrossSites,
    WithinSite,
}
/// How many destinations must have a write before it is acknowledged.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub enum SynchronousPeers {
    One,
    All,
}
/// What happens to a write that too few destinations confirm in time.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema, Default)]
pub enum OnTimeout {
    #[default]
    Fail,
    Continue,
}
/// The settings of synchronous replication.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Synchronous {
    /// Whether One or All of the rule's destinations must have a write.
    pub peers: SynchronousPeers,
    /// How long a write waits for enough links to be up, and then for the destinations to confirm it, from 100ms to 10m. It
    /// must cover the transfer of the largest object. Default: 10s.
    #[serde(default = "synchronous_timeout")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('100ms') && duration(self) <= duration('10m')").message("timeout must be between 100ms and 10m"))]
    pub timeout: Duration,
    /// Fail answers 503 after the timeout. Continue acknowledges the write, and replicates asynchronously until the links
    /// have recovered. Default: Fail.
    #[serde(default)]
    pub on_timeout: OnTimeout,
}
/// Long enough for a link to reconnect, and shorter than the read timeout of common S3 clients.
fn synchronous_timeout() -> Duration {
    Duration("10s".into())
}
/// A peer that a rule sends to.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Destination {
    /// Name of a Peer in the same namespace, unique in this list.
    #[schemars(length(min = 1, max = 253))]
    pub peer: String,
    /// Name of the bucket at the peer. Default: the local bucket's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 3, max = 63), regex(pattern = r"^[a-z0-9][a-z0-9.-]*[a-z0-9]$"))]
    pub bucket: Option<String>,
    /// Maximum bytes per second that this rule sends to this peer. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_limit: Option<Bytes>,
    /// Pauses sending to this peer. Changes wait in the change feed. Default: false.
    #[serde(default)]
    pub suspend: bool,
}

/// A bucket in an external S3 store that a rule reads.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// Name of a Peer of type S3 in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub peer: String,
    /// Name of the bucket at the peer. Default: the local bucket's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 3, max = 63), regex(pattern = r"^[a-z0-9][a-z0-9.-]*[a-z0-9]$"))]
    pub bucket: Option<String>,
}

/// The bucket to replicate, its destinations, and what to send.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "replication.isthmus.dev",
    version = "v1alpha1",
    kind = "ReplicationRule",
    namespaced,
    cel,
    derive = "PartialEq",
    doc = "ReplicationRule replicates one bucket of this site to one or more peers, or an external bucket into it.",
    status = "ReplicationRuleStatus",
    shortname = "rr",
    category = "isthmus",
    selectable = ".spec.bucket",
    printcolumn(name = "Bucket", type_ = "string", json_path = ".spec.bucket"),
    printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"),
    printcolumn(
        name = "Peers",
        type_ = "string",
        json_path = ".status.peersReady",
        description = "Destinations within the recovery point objective, out of all destinations"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(
        name = "Lag",
        type_ = "date",
        json_path = ".status.oldestPendingTime",
        description = "Age of the oldest change that has not reached every peer; empty if there is none"
    ),
    printcolumn(name = "Backlog", type_ = "integer", json_path = ".status.backlogVersions"),
    printcolumn(name = "Bytes", type_ = "string", json_path = ".status.backlogBytes"),
    printcolumn(name = "Parked", type_ = "integer", json_path = ".status.parkedVersions"),
    printcolumn(name = "RPO", type_ = "string", json_path = ".spec.recoveryPointObjective", priority = "1"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        priority = "1"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.filter) || !has(self.filter.tags) || self.filter.tags.size() == 0 || self.replicate.deleteMarkers == 'Disabled'").message("filter.tags requires replicate.deleteMarkers: Disabled, because a delete marker has no tags"))]
#[x_kube(validation = Rule::new("has(self.source) != has(self.destinations)").message("set either destinations or source"))]
pub struct ReplicationRuleSpec {
    /// The local Site that holds the bucket.
    pub site_ref: NameRef,
    /// Local bucket to replicate. It must have versioning enabled, unless its source is unversioned. Immutable.
    #[schemars(length(min = 3, max = 63), regex(pattern = r"^[a-z0-9][a-z0-9.-]*[a-z0-9]$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("bucket is immutable"))]
    #[x_kube(validation = Rule::new("!self.contains('..')").message("a bucket name must not contain two dots in a row"))]
    pub bucket: String,
    /// Declares whether the peers also write to this bucket (ActiveActive) or not (OneWay). It does not change what is
    /// sent or accepted: the reverse direction needs a rule at the peer and an inbound grant here. ActiveActive is
    /// rejected if a destination is a Peer of type S3. Default: OneWay.
    #[serde(default)]
    pub mode: Mode,
    /// If several rules match an object for the same peer, the one with the highest priority applies. Overlapping rules
    /// with equal priority are rejected (OverlapsRule). It does not affect transfer order. Default: 0.
    #[serde(default)]
    #[schemars(range(min = 0, max = 1000))]
    pub priority: i32,
    /// Selects the objects to replicate. An object must match every field that is set. Default: all objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<Filter>,
    /// An external bucket to replicate into the local bucket. It is only read. Set either source or destinations.
    /// Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// The peers to replicate to. Required unless source is set. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 8))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["peer"]))]
    pub destinations: Vec<Destination>,
    /// The kinds of changes to replicate.
    #[serde(default)]
    pub replicate: Replicate,
    /// Own sends only versions written at this site. All also relays versions written at other sites, except the
    /// destination's own. Default: All for an off-site copy, which is a Peer of type S3 or a site that does not write back
    /// to a bucket that other peers write to; otherwise Own. A rule that was active with Own keeps it.
    #[serde(default)]
    pub forward: Forward,
    /// Proxies a GET to this rule's peers if the object has not arrived here yet. No effect for a Peer of type S3.
    /// Default: Disabled.
    #[serde(default = "off")]
    pub read_from_peers: Switch,
    /// Priority of this rule's transfers. Bulk gets one turn in eight at a bandwidth limit, and a smaller send
    /// window. Default: Interactive.
    #[serde(default)]
    pub transfer_class: TransferClass,
    /// With CommitOrder, a client that sees a write at the peer also sees every write that was acknowledged before it began,
    /// such as the data of a backup. PerKey preserves order only within each key. None means the default. Default: the site's
    /// choice for the bucket, or else CommitOrder between bundled stores unless the rule is synchronous.
    #[serde(default, skip_serializing_if = "is_unset")]
    pub ordering: Ordering,
    /// No effect; remove it.
    #[serde(default, skip_serializing_if = "is_obsolete")]
    pub brake: Brake,
    /// No effect; remove it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub brake_release: i64,
    /// Maximum bytes per second that this rule sends to all peers together. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_limit: Option<Bytes>,
    /// Maximum acceptable replication lag, from 1s to 24h. Without it, the LagWithinObjective condition stays Unknown.
    /// Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('24h')").message("recoveryPointObjective must be between 1s and 24h"))]
    pub recovery_point_objective: Option<Duration>,
    /// Changes which site decides the conditional writes (If-Match, If-None-Match) under the rule's prefix.
    /// Default: if a destination may write the bucket too, one site is chosen automatically and decides for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conditional_writes: Option<ConditionalWrites>,
    /// Acknowledges a write that the rule replicates only after destinations have stored it. Default: replication is
    /// asynchronous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synchronous: Option<Synchronous>,
    /// Pauses sending to all destinations. Changes wait in the change feed. Default: false.
    #[serde(default)]
    pub suspend: bool,
    /// Encrypts new replicas with this SSE-KMS key: its ID or ARN at a Peer of type S3, or the name of a local master key for a rule with a source. Default: the destination bucket's default encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = "^[!-~]+$"))]
    pub kms_key: Option<String>,
    /// No effect; remove it.
    #[serde(default, skip_serializing_if = "is_obsolete")]
    pub hold_recoverable_deletes: Option<bool>,
    /// How many days this site can restore whatever was overwritten, deleted or expired in the bucket, such as `30d`. Unless
    /// anybody has asked for versioning, versions expire that long after they become noncurrent, except for those that already
    /// were. `inherit` means the default. Default: the window of the site, or else 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 7), regex(pattern = r"^([1-9][0-9]{0,4}d|inherit)$"))]
    pub recovery_window: Option<String>,
    /// Use ordering instead. The value false means PerKey, and true with a recoveryWindow means CommitOrder. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_with_window: Option<bool>,
}
/// Observed state of a ReplicationRule.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationRuleStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
    /// Destinations within the recovery point objective out of all destinations, such as `1/2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers_ready: Option<String>,
    /// Commit time of the oldest change that has not reached every peer. Unset if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_pending_time: Option<Time>,
    /// Number of versions that have not reached every peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog_versions: Option<i64>,
    /// Size in bytes of the versions that have not reached every peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog_bytes: Option<Bytes>,
    /// Number of versions that failed repeatedly and are no longer retried. Fix the cause, then run `isthmus rule retry`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parked_versions: Option<i64>,
    // The API server would refuse the whole status from a replicator of release 0.4.0 if the schema lacked this field.
    /// Only release 0.4.0 and earlier set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub brake_released: Option<i64>,
    /// When the lag and backlog were measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured_time: Option<Time>,
    /// Status of each destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["peer"]))]
    pub destinations: Vec<DestinationStatus>,
}
/// Observed state of one destination of a rule.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DestinationStatus {
    /// Name of the Peer, unique in this list.
    #[schemars(length(min = 1, max = 253))]
    pub peer: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
    /// Commit time of the oldest change that has not reached this peer. Unset if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_pending_time: Option<Time>,
    /// Number of versions that have not reached this peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog_versions: Option<i64>,
    /// Size in bytes of the versions that have not reached this peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backlog_bytes: Option<Bytes>,
    /// Number of versions that failed repeatedly for this peer and are no longer retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parked_versions: Option<i64>,
    /// When this peer last acknowledged a version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_replicated_time: Option<Time>,
    /// Progress of copying the versions that were written before the rule was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existing_objects: Option<Progress>,
}
/// The progress of copying a bucket's existing versions.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// Number of existing versions found so far.
    #[serde(default)]
    pub listed: i64,
    /// Number of listed versions that have reached the peer.
    #[serde(default)]
    pub copied: i64,
    /// When the last existing version reached the peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
}
