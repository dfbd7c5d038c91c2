//! The ReplicationJob resource, which verifies, repairs or backfills one rule once.
use super::shared::{Bytes, Duration, NameRef, conditions};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The operation that a job performs.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub enum JobType {
    Verify,
    Repair,
    Backfill,
}
/// How two versions are compared.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema, Default)]
pub enum Compare {
    #[default]
    Checksum,
    Metadata,
    Content,
}

/// The operation to run and the rule to run it on.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "replication.isthmus.dev",
    version = "v1alpha1",
    kind = "ReplicationJob",
    namespaced,
    cel,
    derive = "PartialEq",
    doc = "ReplicationJob verifies, repairs or backfills one rule once, and reports the result in its status.",
    status = "ReplicationJobStatus",
    shortname = "rjob",
    category = "isthmus",
    printcolumn(name = "Rule", type_ = "string", json_path = ".spec.ruleRef.name"),
    printcolumn(name = "Type", type_ = "string", json_path = ".spec.type"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Scanned", type_ = "integer", json_path = ".status.scanned"),
    printcolumn(name = "Different", type_ = "integer", json_path = ".status.different"),
    printcolumn(name = "Repaired", type_ = "integer", json_path = ".status.repaired"),
    printcolumn(name = "Result", type_ = "string", json_path = ".status.result"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.ruleRef == oldSelf.ruleRef && self.type == oldSelf.type && self.compare == oldSelf.compare && has(self.peer) == has(oldSelf.peer) && (!has(self.peer) || self.peer == oldSelf.peer) && has(self.prefix) == has(oldSelf.prefix) && (!has(self.prefix) || self.prefix == oldSelf.prefix)").message("only suspend, bandwidthLimit and ttlAfterFinished can change"))]
pub struct ReplicationJobSpec {
    /// The ReplicationRule to verify, repair or backfill.
    pub rule_ref: NameRef,
    /// Limits the job to the rule's destination with this Peer name. Default: all destinations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub peer: Option<String>,
    /// Verify reports differences. Repair also sends the versions that are missing or different. Backfill sends the
    /// versions that are older than the rule, and those found in a bucket that was deleted and recreated.
    #[serde(rename = "type")]
    pub type_: JobType,
    /// Checksum compares stored checksums, metadata, tags and Object Lock settings; Metadata is a synonym. Content also
    /// reads the data at both sites, and is not supported for a Peer of type S3. Default: Checksum.
    #[serde(default)]
    pub compare: Compare,
    /// Limits the job to keys with this prefix. Default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub prefix: Option<String>,
    /// Maximum bytes per second that the job sends or, with compare: Content, reads at each site. No effect on a Verify
    /// job unless compare is Content. Default: the rule's limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_limit: Option<Bytes>,
    /// How long after it has finished this resource is deleted. Default: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_after_finished: Option<Duration>,
    /// Pauses the job. It later resumes where it stopped, or restarts if the link has moved to another replicator.
    /// Default: false.
    #[serde(default)]
    pub suspend: bool,
}
/// Observed state of a ReplicationJob.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationJobStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
    /// Current phase: Pending, Running, Suspended, Complete or Failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Outcome of the job: Consistent, Divergent, Repaired, Backfilled, or Archived if a one-way peer only has more
    /// because it keeps expired objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// When the job began to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// When the job finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
    /// Number of versions compared.
    #[serde(default)]
    pub scanned: i64,
    /// Number of local versions that are missing at the peer.
    #[serde(default)]
    pub missing: i64,
    /// Number of versions that exist at both sites but differ.
    #[serde(default)]
    pub different: i64,
    /// Number of versions that exist only at the peer.
    #[serde(default)]
    pub extra: i64,
    /// Number of versions that Repair or Backfill sent successfully.
    #[serde(default)]
    pub repaired: i64,
    /// Number of versions that could not be compared or sent.
    #[serde(default)]
    pub failed: i64,
    /// Examples of the differences found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 20))]
    pub samples: Vec<String>,
}
