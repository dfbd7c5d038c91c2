//! Validates a single resource against its schema and CEL rules, and checks that its values are usable.
//!
//! The directory watcher, the Kubernetes watcher and `isthmus check` all use this module, so they accept the same
//! resources. Objects from an API server are validated again because its CRDs may be older than this binary.
//! `rule/validate.rs` checks resources against each other.
use super::cause::ProblemCause;
use super::doc::Doc;
use super::kinds::{self, declared_kinds};
use super::resource::{API_VERSION, CLAIM_KINDS, REQUEST_KINDS, Request, check_cel, spec_schema};
use super::validate::Draft;
use super::{accept, forwarding};
use isthmus_support::document::{Node, Value, schema};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;

/// The kinds whose generation in a rules directory also increases with a change of their metadata.
const KINDS_COUNTING_METADATA: [&str; 5] = ["Site", "Peer", "ReplicationRule", "StoreUser", "Migration"];

/// A resource that passed individual validation.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidDocument {
    /// The location as `file:line`, or empty for a Kubernetes object.
    pub place: String,
    /// The resource with its defaults.
    pub json: Json,
    /// The generation, which increases with each change of the spec.
    pub generation: u64,
    /// The resource converted to the plain value that the replicator uses.
    pub value: Doc,
}

/// A validation error in a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub line: u64,
    /// The field path, such as `spec.destinations[0].peer`.
    pub field: String,
    pub cause: ProblemCause,
    pub message: String,
}

/// A valid resource in the form in which the journal stores it.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredDocument {
    /// The resource's file, which is empty for an object of an API server.
    pub(super) file: PathBuf,
    pub(super) place: String,
    pub(super) kind: String,
    pub(super) document: serde_json::Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) input: Option<Input>,
}

/// Identifies the text that a resource was read from, so that the same text is not parsed and validated again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Input {
    pub digest: String,
    /// The line of the text on which the resource begins.
    pub line: u64,
}

impl Input {
    /// Returns the digest of a text. It includes the release, because another one may read the text differently.
    pub fn digest_of(text: &str) -> String {
        let digest = Sha256::new().chain_update(storage_core::release::name()).chain_update(text).finalize();
        hex::encode(&digest[..16])
    }
}

impl StoredDocument {
    /// Writes a resource that came from `file` as JSON.
    pub(super) fn encode(file: PathBuf, document: &ValidDocument, input: Option<Input>) -> String {
        let (place, kind) = (document.place.clone(), document.value.id().0.into());
        let stored = StoredDocument { file, place, kind, document: document.json.clone(), input };
        serde_json::to_string(&stored).expect("the value serializes to JSON")
    }

    /// Parses a resource that the journal has stored. Returns `None` if this release cannot read the JSON, in which case the
    /// resource is treated as never accepted.
    pub(super) fn decode(generation: u64, json: &str) -> Option<(PathBuf, ValidDocument, Option<Input>)> {
        let StoredDocument { file, place, kind, document, input } = serde_json::from_str(json).ok()?;
        let (_, accept) = kinds::find(&kind)?;
        let value = accept(&document, generation).ok()?;
        Some((file, ValidDocument { place, json: document, generation, value }, input))
    }
}

impl ValidDocument {
    /// The parts that `rule/validate.rs` needs to check resources against each other.
    pub fn into_draft(self) -> Draft {
        let namespace = self.json["metadata"]["namespace"].as_str().map(str::to_string);
        Draft { place: self.place, namespace, value: self.value }
    }
}

/// Validates a resource of a declared kind. `last` is the generation and JSON of its active version. If no API server
/// supplied a `generation`, that of `last` is used, and is incremented if the resource has changed.
///
/// # Errors
/// Returns all schema violations or, if there are none, all failed CEL rules, or else the first unusable value.
pub fn judge(
    node: &Node,
    place: String,
    last: Option<(u64, Json)>,
    generation: Option<u64>,
) -> Result<ValidDocument, Vec<Finding>> {
    let kind = node.text("kind").unwrap_or_default();
    if REQUEST_KINDS.contains(&kind) && node.text("apiVersion") == Some(API_VERSION) {
        let message = format!("{kind} is supported only on Kubernetes, not in a rules directory");
        return Err(finding(node, "kind", ProblemCause::KindUnsupported, message));
    }
    if CLAIM_KINDS.contains(&kind) && node.text("apiVersion") == Some(API_VERSION) {
        let message = format!("a {kind} belongs to a team; move it to teams/NAMESPACE/ in the rules directory");
        return Err(finding(node, "kind", ProblemCause::KindUnsupported, message));
    }
    let json = check_schema(node, kind, &Vec::from_iter(declared_kinds().chain(CLAIM_KINDS)))?;
    let (complete, accept) = kinds::find(kind).expect("all other kinds were refused");
    let unusable = |error: accept::UnusableField| finding(node, error.field, ProblemCause::InvalidSpec, error.message);
    let mut json = complete(&json).map_err(unusable)?;
    // An earlier release may have saved it with fewer defaults.
    let old = last.as_ref().filter(|(_, old)| old["kind"] == kind).and_then(|(_, old)| complete(old).ok());
    if let Some(old) = &old {
        forwarding::inherit(&mut json, old);
    }
    report_cel(node, check_cel(kind, &json, old.as_ref()))?;
    let counted = if KINDS_COUNTING_METADATA.contains(&kind) { "" } else { "/spec" };
    let has_changed = old.is_none_or(|old| old.pointer(counted) != json.pointer(counted));
    let generation = generation.unwrap_or_else(|| last.map_or(1, |(last, _)| last + u64::from(has_changed)));
    Ok(ValidDocument { place, generation, value: accept(&json, generation).map_err(unusable)?, json })
}

/// Validates a manifest by itself, for a command that is about to write it.
pub fn judge_manifest(manifest: &Json) -> anyhow::Result<Doc> {
    let describe = |finding: &Finding| format!("{}: {}", finding.field, finding.message);
    let judged = judge(&Node::from_json(manifest), String::new(), None, None);
    Ok(judged.map_err(|all| anyhow::Error::msg(Vec::from_iter(all.iter().map(describe)).join("; ")))?.value)
}

/// Validates a ReplicationJob or FailoverDrill on its own, as an API server does on admission.
///
/// # Errors
/// Returns all schema violations or, if there are none, all failed CEL rules.
pub fn judge_request(node: &Node) -> Result<Request, Vec<Finding>> {
    let kind = node.text("kind").unwrap_or_default();
    let json = check_schema(node, kind, &REQUEST_KINDS)?;
    let request = Request::from_json(kind, json).map_err(|e| finding(node, "spec", ProblemCause::InvalidSpec, e))?;
    report_cel(node, request.check_cel())?;
    Ok(request)
}

pub(super) fn finding(node: &Node, field: &str, cause: ProblemCause, message: String) -> Vec<Finding> {
    vec![Finding { line: node.line_of(field), field: field.into(), cause, message }]
}

/// Checks a document against its schema and returns it as JSON, without its status.
pub(super) fn check_schema(node: &Node, kind: &str, kinds: &[&str]) -> Result<Json, Vec<Finding>> {
    let schema = document_schema(node, kind, kinds)
        .map_err(|(field, message)| finding(node, field, ProblemCause::UnknownKind, message))?;
    let findings = schema::check(schema, node, "");
    if !findings.is_empty() {
        let of_schema = |f: schema::Finding| Finding {
            line: f.line,
            field: f.path,
            cause: ProblemCause::InvalidSpec,
            message: f.message,
        };
        return Err(findings.into_iter().map(of_schema).collect());
    }
    let mut json = node.to_json();
    json.as_object_mut().expect("the schema guarantees a map").remove("status");
    Ok(json)
}

/// Turns broken CEL rules, as (field, message), into findings.
pub(super) fn report_cel(node: &Node, broken: Vec<(String, String)>) -> Result<(), Vec<Finding>> {
    let to_findings = |(field, message): (String, String)| finding(node, &field, ProblemCause::InvalidSpec, message);
    let findings: Vec<Finding> = broken.into_iter().flat_map(to_findings).collect();
    if findings.is_empty() { Ok(()) } else { Err(findings) }
}

/// The schema of a whole document of this kind.
///
/// # Errors
/// (field, message): this is no document, or not one of `kinds`.
fn document_schema(node: &Node, kind: &str, kinds: &[&str]) -> Result<&'static Json, (&'static str, String)> {
    if !matches!(node.value, Value::Map(_)) {
        return Err(("", format!("is not a resource; expected a YAML mapping with apiVersion: {API_VERSION}")));
    }
    if node.text("apiVersion") != Some(API_VERSION) {
        return Err(("apiVersion", format!("must be {API_VERSION}")));
    }
    static SCHEMAS: OnceLock<BTreeMap<&'static str, Json>> = OnceLock::new();
    let schema = |kind| Some((kind, wrap_spec(&with_outdated_values(spec_schema(kind)?.clone()))));
    let schemas =
        SCHEMAS.get_or_init(|| declared_kinds().chain(REQUEST_KINDS).chain(CLAIM_KINDS).filter_map(schema).collect());
    let known = schemas.get(kind).filter(|_| kinds.contains(&kind));
    known.ok_or_else(|| ("kind", format!("unknown kind `{kind}`; expected one of {}", kinds.join(", "))))
}

/// Keeps messages from suggesting the ordering `None`, which does not turn a rule's order off. The CRDs cannot have this mark,
/// because an API server refuses unknown keywords.
fn with_outdated_values(mut parent: Json) -> Json {
    for (name, field) in parent.get_mut("properties").and_then(Json::as_object_mut).into_iter().flatten() {
        *field = with_outdated_values(field.take());
        if name == "ordering" {
            field[schema::OUTDATED] = serde_json::json!(["None"]);
        }
    }
    parent
}

/// Wraps the schema of a spec into that of a whole document.
fn wrap_spec(spec: &Json) -> Json {
    let any = serde_json::json!({"x-any": true});
    let text = serde_json::json!({"type": "string"});
    let texts = serde_json::json!({"type": "object", "additionalProperties": text});
    // Fields that an API server adds are allowed, so that the output of `kubectl get -o yaml` can be put into a folder.
    serde_json::json!({"type": "object", "required": ["apiVersion", "kind", "metadata", "spec"], "properties": {
        "apiVersion": text, "kind": text, "spec": spec, "status": any,
        "metadata": {"type": "object", "required": ["name"], "properties": {
            "name": {"type": "string", "maxLength": 253, "pattern": "^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"},
            "namespace": {"type": "string", "maxLength": 63, "pattern": "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"},
            "labels": texts, "annotations": texts, "uid": text, "resourceVersion": text, "generation": any,
            "creationTimestamp": any, "managedFields": any, "finalizers": any, "ownerReferences": any}}}})
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_ordering_none_is_not_suggested() {
        for (kind, spec) in [
            ("ReplicationRule", json!({"ordering": "none"})),
            ("SiteReplication", json!({"template": {"ordering": "none"}})),
        ] {
            let manifest = json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": "a"}, "spec": spec});
            let message = judge_manifest(&manifest).map(drop).unwrap_err().to_string();
            assert!(message.contains("must be one of CommitOrder, PerKey"), "{message}");
        }
    }
}
