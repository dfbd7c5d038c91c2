//! Field types that several resources share: references, quantities, durations, switches and conditions.
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::json;

pub(super) fn schema(v: serde_json::Value) -> Schema {
    v.try_into().expect("a schema object")
}

/// The schema of a list of `metav1.Condition`, keyed by type, with the validation that Kubernetes itself applies.
pub(super) fn conditions(_: &mut SchemaGenerator) -> Schema {
    schema(json!({
        "type": "array", "maxItems": 16,
        "description": "Current conditions, one per type.",
        "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["type"],
        "items": {"type": "object", "required": ["type", "status", "lastTransitionTime", "reason", "message"],
            "properties": {
                "type": {"type": "string", "maxLength": 316},
                "status": {"type": "string", "enum": ["True", "False", "Unknown"]},
                "observedGeneration": {"type": "integer", "format": "int64", "minimum": 0},
                "lastTransitionTime": {"type": "string", "format": "date-time"},
                "reason": {"type": "string", "minLength": 1, "maxLength": 1024,
                    "pattern": "^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$"},
                "message": {"type": "string", "maxLength": 32768}}}
    }))
}

/// Leaves a field that has no effect out of serialized resources, and its default out of the schema. Earlier releases saved
/// its default, and a difference from that must not count as a new generation.
pub(super) fn is_obsolete<T>(_: &T) -> bool {
    true
}

/// A size in bytes or a rate in bytes per second, as a Kubernetes quantity string such as `100Mi`.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(inline, description = "")]
pub struct Bytes(#[schemars(length(max = 20), regex(pattern = "^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$"))] pub String);
/// A duration in the Gateway API's form (GEP-2257), such as `30s` or `1h15m`.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(inline, description = "")]
pub struct Duration(#[schemars(length(max = 24), regex(pattern = "^([0-9]{1,5}(h|m|s|ms)){1,4}$"))] pub String);

/// The name of an object in the same namespace.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub struct NameRef {
    /// Name of the object, in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}
/// Kind of object that holds a CA bundle or a revocation list.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub enum CaKind {
    Secret,
    ConfigMap,
}
/// A reference to a PEM bundle of CA certificates. It deliberately cannot name another namespace.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub struct CaRef {
    /// Kind of the object that holds the PEM data.
    pub kind: CaKind,
    /// Name of the object in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key that holds the CA bundle, which may contain two CAs during a rotation. Default: ca.crt.
    #[serde(default = "ca_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}
fn ca_key() -> String {
    "ca.crt".into()
}
/// A reference to a PEM bundle of certificate revocation lists.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub struct CrlRef {
    /// Kind of the object that holds the PEM data.
    pub kind: CaKind,
    /// Name of the object in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key that holds the revocation lists, one for each CA in the bundle. Default: ca.crl.
    #[serde(default = "crl_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}
fn crl_key() -> String {
    "ca.crl".into()
}

/// An on/off setting. It is an enum instead of a boolean so that a third value can be added later.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub enum Switch {
    Enabled,
    Disabled,
}
pub(super) fn on() -> Switch {
    Switch::Enabled
}
pub(super) fn off() -> Switch {
    Switch::Disabled
}
/// Leaves a switch that is off out of serialized resources, and so its default out of the schema.
pub(super) fn is_off(switch: &Switch) -> bool {
    *switch == Switch::Disabled
}
pub(super) fn region() -> String {
    "us-east-1".into()
}
pub(super) fn yes() -> bool {
    true
}
