//! The FailoverGroup resource, with which a site agrees to be the active site or a standby for some buckets.
use super::shared::{Duration, NameRef, Switch, conditions};
use super::site_replication::Buckets;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request for one planned switch.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PlannedSwitch {
    /// The siteID of the site that becomes active, or `*` for all sites.
    #[schemars(length(min = 1, max = 253))]
    pub to: String,
    /// The group's current term, from its status. The request does nothing in any other term, so an outdated manifest
    /// cannot move the role.
    #[schemars(range(min = 0))]
    pub from_term: i64,
    /// Time after which an unfinished switch is undone, from 1s to 1h. Change it to try again. Default: 30s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('1h')").message("timeout must be between 1s and 1h"))]
    pub timeout: Option<Duration>,
}

/// Lets the listed peers make this site the active site or a standby for some buckets. Each member needs a FailoverGroup
/// with the same name and buckets.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "replication.isthmus.dev",
    version = "v1alpha1",
    kind = "FailoverGroup",
    namespaced,
    derive = "PartialEq",
    doc = "FailoverGroup lets sites switch a group of buckets between an active site and standbys. Each member needs one.",
    status = "FailoverGroupStatus",
    category = "isthmus",
    printcolumn(name = "Role", type_ = "string", json_path = ".status.role"),
    printcolumn(name = "Active", type_ = "string", json_path = ".status.activeSite"),
    printcolumn(name = "Term", type_ = "integer", json_path = ".status.term"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct FailoverGroupSpec {
    /// The Site that this resource belongs to.
    pub site_ref: NameRef,
    /// Names of the Peers of all other members.
    #[schemars(length(min = 1, max = 32), inner(length(min = 1, max = 253)))]
    pub peers: Vec<String>,
    /// The buckets that switch together. A change takes effect only while all sites are active.
    #[serde(default)]
    pub buckets: Buckets,
    /// Makes the site wait after each start until a member or `isthmus failover confirm` has confirmed its role. Otherwise it
    /// waits for 4 s, and can become active although a forced failover has replaced it. Default: Disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm_start: Option<Switch>,
    /// Starts a planned switch, which loses no write. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<PlannedSwitch>,
}

/// Observed state of a FailoverGroup.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverGroupStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
    /// This site's role: active, standby, leaving, arriving or unconfirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The siteID of the only site that accepts writes, or `*` if all do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_site: Option<String>,
    /// A number that increases with every change of the roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<i64>,
}
