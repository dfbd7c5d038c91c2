//! The FailoverGroup resource, with which a site agrees to be the active site or a standby for some buckets.
use super::shared::{Duration, NameRef, Switch, conditions, schema};
use super::site_replication::Buckets;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value as Json, json};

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

/// What keeps clients away from a standby on an external store.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, JsonSchema)]
pub enum Fence {
    LoadBalancer,
    BucketPolicy,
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
    /// The Peers of all other members, each as `{name: ams}` or as a plain name. A site that joins the site replication
    /// without a FailoverGroup of its own becomes a member too.
    #[serde(deserialize_with = "peer_names")]
    #[schemars(schema_with = "peers_schema")]
    pub peers: Vec<String>,
    /// The buckets that switch together. A change takes effect only while all sites are active.
    #[serde(default)]
    pub buckets: Buckets,
    /// Makes the site wait after each start until all members or `isthmus failover confirm` have confirmed its role. Disabled
    /// applies only while all sites are active: the site then waits for 4 s, and can accept writes although a forced failover has
    /// replaced it. Default: Enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm_start: Option<Switch>,
    /// What keeps clients away while a site on an external store is a standby: only a load balancer that follows the health URLs,
    /// or also a statement that isthmus adds to each bucket's policy. Such a site must set it. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// Starts a planned switch, which loses no write. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<PlannedSwitch>,
}

/// A structural schema cannot list two types, so an entry has none. Each constraint applies to the type that it fits.
fn peers_schema(_: &mut SchemaGenerator) -> Schema {
    let name = json!({"description": "Name of the Peer.", "type": "string", "minLength": 1, "maxLength": 253});
    schema(json!({"type": "array", "minItems": 1, "maxItems": 32, "items": {
        "x-kubernetes-preserve-unknown-fields": true, "minLength": 1, "maxLength": 253, "properties": {"name": name},
    }}))
}

/// Reads a list of peers in either spelling.
pub fn peer_names<'de, D: Deserializer<'de>>(list: D) -> Result<Vec<String>, D::Error> {
    let name = |peer: &Json| peer.as_str().or(peer["name"].as_str()).map(String::from);
    let names: Option<Vec<String>> = Vec::<Json>::deserialize(list)?.iter().map(name).collect();
    names.ok_or_else(|| serde::de::Error::custom("each entry of peers must have a name, such as {name: ams}"))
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
    /// The number of keys whose late writes have been neither accepted nor dismissed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_writes: Option<i64>,
}
