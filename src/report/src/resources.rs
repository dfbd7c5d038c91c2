//! The requests and answers of the admin routes for resources, rules and the lag history.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The recent lag of one link.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LagHistory {
    pub rule: String,
    pub bucket: String,
    pub peer: String,
    /// The time between two points. It is shorter during a link's first ten minutes.
    pub step_seconds: u64,
    /// The lag during at most the last hour, oldest first. A point is null if the lag was unknown.
    pub lag_seconds: Vec<Option<f64>>,
}

/// Returns the worst lag of all links at each time, in steps of `step_seconds`. One unknown lag makes it unknown.
pub fn worst_lags(step_seconds: u64, histories: impl IntoIterator<Item = LagHistory>) -> LagHistory {
    let mut lag_seconds = Vec::new();
    for history in histories {
        for (age, lag) in (0..).zip(history.lag_seconds.iter().rev()) {
            let index = (age * history.step_seconds / step_seconds) as usize;
            lag_seconds.resize(lag_seconds.len().max(index + 1), Some(0.0));
            lag_seconds[index] = lag.zip(lag_seconds[index]).map(|(own, worst)| own.max(worst));
        }
    }
    lag_seconds.reverse();
    LagHistory { step_seconds, lag_seconds, ..LagHistory::default() }
}

word_enum! {
    /// The kind of a resource.
    pub enum Kind {
        Site = "Site",
        Peer = "Peer",
        Rule = "ReplicationRule",
        User = "StoreUser",
        Migration = "Migration",
        SiteReplication = "SiteReplication",
        FailoverGroup = "FailoverGroup",
        BucketClass = "BucketClass",
        Bucket = "Bucket",
        BucketAccess = "BucketAccess",
        Job = "ReplicationJob",
        Drill = "FailoverDrill",
    }
}

/// A resource of the site, such as a Peer or a ReplicationRule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceReport {
    pub kind: String,
    pub name: String,
    /// The file and line, or the Kubernetes namespace, that holds the resource.
    pub place: String,
    /// Who manages the resource, such as `Git`, `Helm` or `hand`. It is null if isthmus wrote it and may change it.
    pub managed_by: Option<String>,
    /// The resource's name and spec, without comments, annotations or secrets.
    pub yaml: String,
}

/// A request to replicate a bucket to a peer, as `isthmus replicate` does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleRequest {
    pub bucket: String,
    pub peer: String,
    /// Whether the bucket is replicated in both directions.
    #[serde(default)]
    pub both: bool,
    /// No effect: permanent deletes always replicate.
    #[serde(default)]
    pub version_deletes: bool,
    /// Whether only the YAML is returned, and nothing is changed at either site.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of a request to replicate a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleOutcome {
    /// This site's rule, followed by its Peer resource if that needs a grant.
    pub yaml: String,
    /// Who manages a resource that would have to change. If it is set, nothing was changed, and `yaml` is what to commit.
    pub managed_by: Option<String>,
    /// Whether the resources in `yaml` are now active at this site.
    pub applied: bool,
    /// The command that must still be run at the peer, if any.
    pub run_at_peer: Option<String>,
    /// Why the peer could not be asked, or why it refused.
    pub peer_error: Option<String>,
}
