//! The report on the teams' Buckets and BucketAccesses. It does not affect the site's health.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The reasons for which no class serves a namespace.
pub(crate) const CLASS_NOT_FOUND: &str = "ClassNotFound";
pub(crate) const NAMESPACE_NOT_ALLOWED: &str = "NamespaceNotAllowed";

/// The state of all Buckets and BucketAccesses, ordered by namespace and name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TeamsReport {
    pub buckets: Vec<TeamBucket>,
    pub accesses: Vec<TeamAccess>,
    pub namespaces: Vec<TeamUsage>,
    /// The namespaces with a file that cannot be read, and the reason.
    pub unreadable: BTreeMap<String, String>,
    /// Why the report is incomplete.
    pub error: Option<String>,
}

/// Whether a Bucket or a BucketAccess has taken effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum ClaimState {
    Ready,
    /// It waits for another resource, or for the store.
    #[default]
    Pending,
    /// It needs a change by the team or by the site's administrator.
    Refused,
    /// The resource has been deleted, or exists only at a peer.
    Released,
}

/// The state of one version of a Bucket or a BucketAccess.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct ClaimReport {
    pub namespace: String,
    pub name: String,
    /// Empty unless the resource is in Kubernetes.
    pub uid: String,
    pub generation: u64,
    pub state: ClaimState,
    /// The reason code, as in a Kubernetes condition.
    pub reason: String,
    pub message: String,
}

/// A Bucket, or a team's bucket without a resource at this site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TeamBucket {
    pub claim: ClaimReport,
    pub class: String,
    /// The name for S3 clients; absent unless the bucket belongs to this resource.
    pub bucket: Option<String>,
    pub size_bytes: Option<u64>,
    pub quota_bytes: Option<u64>,
    /// The worst lag towards the class's peers; absent if it is unknown or there are none.
    pub lag_seconds: Option<f64>,
    /// Absent in a class without peers.
    pub replication: Option<Replicated>,
}

/// Whether a bucket reaches all peers of its class in time, and has the same settings there.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Replicated {
    pub is_healthy: bool,
    pub reason: String,
    pub message: String,
}

/// A BucketAccess.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TeamAccess {
    pub claim: ClaimReport,
    /// The ID of the current key.
    pub access_key: Option<String>,
    pub secret_name: Option<String>,
}

/// The totals of one namespace in one class, including its retained buckets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TeamUsage {
    pub namespace: String,
    pub class: String,
    pub buckets: u64,
    pub used_bytes: u64,
    /// The sum of the buckets' quotas. A bucket that exceeds its quota counts with its size.
    pub allocated_bytes: u64,
    /// The class's limit for that sum.
    pub quota_bytes: Option<u64>,
    /// The worst lag; absent if one is unknown, or the class has no peers.
    pub lag_seconds: Option<f64>,
    /// The number of buckets whose replication is not healthy.
    pub unreplicated_buckets: u64,
}

/// Whether a bucket's class exists and allows the bucket's namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "result")]
pub(crate) enum ClassCheck {
    Allowed,
    /// The team cannot use the bucket until the class is corrected.
    Refused {
        message: String,
    },
    /// The replicator, which knows the classes, could not check this one.
    Unknown {
        message: String,
    },
}

impl ClaimReport {
    /// Whether the resource exists and has not taken effect.
    pub fn is_unready(&self) -> bool {
        matches!(self.state, ClaimState::Pending | ClaimState::Refused)
    }
}

impl TeamsReport {
    /// Counts the resources that are not ready in each namespace. Unreadable files count as one.
    pub fn unready(&self) -> BTreeMap<&str, u64> {
        let mut counts = BTreeMap::from_iter(self.unreadable.keys().map(|namespace| (namespace.as_str(), 1)));
        for claim in self.buckets.iter().map(|it| &it.claim).chain(self.accesses.iter().map(|it| &it.claim)) {
            *counts.entry(claim.namespace.as_str()).or_insert(0) += u64::from(claim.is_unready());
        }
        counts
    }

    /// Returns whether a bucket's class serves the bucket's namespace.
    pub fn check_class(&self, bucket: &str) -> ClassCheck {
        let row = self.buckets.iter().find(|it| it.bucket.as_deref() == Some(bucket));
        match (&self.error, row.map(|row| &row.replication)) {
            (Some(error), _) => ClassCheck::Unknown { message: error.clone() },
            (None, None) => ClassCheck::Unknown { message: "the replicator that answered serves no teams".into() },
            (None, Some(Some(it))) if [CLASS_NOT_FOUND, NAMESPACE_NOT_ALLOWED].contains(&it.reason.as_str()) => {
                ClassCheck::Refused { message: it.message.clone() }
            }
            (None, Some(_)) => ClassCheck::Allowed,
        }
    }

    /// Drops what belongs to other namespaces.
    pub fn retain(&mut self, namespace: &str) {
        self.buckets.retain(|it| it.claim.namespace == namespace);
        self.accesses.retain(|it| it.claim.namespace == namespace);
        self.namespaces.retain(|it| it.namespace == namespace);
        self.unreadable.retain(|it, _| it == namespace);
    }
}
