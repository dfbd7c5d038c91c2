//! The field `spec.kmsKey` of a ReplicationRule.
//!
//! A new field in the released types would break the programs that construct them. This one is therefore added to the
//! schema here, travels in an annotation while the resource is in memory, and is read from the accepted resources.
use super::watch_directory::AcceptedSpec;
use super::{Problem, Rule, RuleSet};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

pub(super) const FIELD: &str = "kmsKey";
const ANNOTATION: &str = "replication.isthmus.dev/kms-key";
const KIND: &str = "ReplicationRule";

/// The keys that rules name, by the rule's name.
pub type KmsKeys = BTreeMap<String, String>;

/// Adds the field to a CRD, if it is that of rules.
pub(super) fn add_to(crd: &mut Json) {
    if crd["spec"]["names"]["kind"] == KIND {
        let description = "Encrypts new replicas with this SSE-KMS key: its ID or ARN at a Peer of type S3, or the name of a \
            local master key for a rule with a source. Default: the destination bucket's default encryption.";
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"][FIELD] =
            json!({"description": description, "maxLength": 2048, "pattern": "^[!-~]+$", "type": "string"});
    }
}

fn take(document: &mut Json, pointer: &str, name: &str) -> Option<Json> {
    document.pointer_mut(pointer)?.as_object_mut()?.remove(name)
}

/// Prepares a rule for deserialization.
pub(super) fn into_annotation(mut rule: Json) -> Json {
    take(&mut rule, "/metadata/annotations", ANNOTATION);
    if let Some(key) = take(&mut rule, "/spec", FIELD) {
        rule["metadata"]["annotations"][ANNOTATION] = key;
    }
    rule
}

/// Completes a serialized rule.
pub(super) fn into_spec(mut rule: Json) -> Json {
    if let Some(key) = take(&mut rule, "/metadata/annotations", ANNOTATION) {
        rule["spec"][FIELD] = key;
    }
    rule
}

/// Returns the rules that name a key, each as `kind/namespace/name`, with its name and the key.
fn named(accepted: &BTreeMap<String, AcceptedSpec>) -> impl Iterator<Item = (&String, String, String)> {
    let rules = accepted.iter().filter(|(id, stored)| id.starts_with(KIND) && stored.spec.contains(FIELD));
    rules.filter_map(|(id, stored)| {
        let rule = serde_json::from_str::<Json>(&stored.spec).ok()?["document"].take();
        Some((id, rule["metadata"]["name"].as_str()?.into(), rule["spec"][FIELD].as_str()?.into()))
    })
}

pub fn of_rules(accepted: &BTreeMap<String, AcceptedSpec>) -> KmsKeys {
    named(accepted).map(|(_, rule, key)| (rule, key)).collect()
}

/// Returns why a rule cannot name a key, if it cannot.
pub(super) fn objection(rule: &Rule, set: &RuleSet) -> Option<String> {
    let peer = &rule.destinations.iter().find(|destination| set.peers.contains_key(&destination.peer))?.peer;
    Some(format!(
        "Peer {peer} is an isthmus site, which chooses its own key; set the default encryption of its bucket instead"
    ))
}

/// Suspends the rules whose key would have no effect at a destination, and returns their problems.
pub(super) fn suspend_unsupported(set: &mut RuleSet, accepted: &BTreeMap<String, AcceptedSpec>) -> Vec<Problem> {
    let problem = |(id, name, _): (&String, String, String)| {
        let message = objection(set.rules.get(&name)?, set)? + "; the rule is suspended until then";
        set.rules.get_mut(&name)?.suspend = true;
        Some(Problem { document: id.clone(), place: format!("spec.{FIELD}"), reason: "InvalidSpec", message })
    };
    named(accepted).filter_map(problem).collect()
}
