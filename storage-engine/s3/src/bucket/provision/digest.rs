//! Digests that let two stores compare their bucket settings, accounts and keys.
use super::settings::{Fingerprint, FingerprintKind};
use crate::text::{self, from_xml, to_xml};
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use s3s::dto::BucketLifecycleConfiguration;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::access::Ownership;
use storage_object::DocumentKind;
use storage_services::account::{AccountList, Roster, grants, unqualified};

/// Returns the SHA-256 of a JSON value, in base64. The keys of JSON objects are sorted, so their original order does not
/// matter.
pub fn of(value: &Value) -> String {
    BASE64_STANDARD_NO_PAD.encode(Sha256::digest(value.to_string()))
}

/// Returns the name and digest of a bucket configuration, or `None` if it is equivalent to having no configuration. The
/// digest ignores formatting, and the IDs and timestamps that the store adds.
pub fn of_configuration(kind: DocumentKind, text: &str) -> Option<(&'static str, String)> {
    let parsed = || serde_json::from_str(text).unwrap_or_else(|_| json!(text));
    let (name, value) = match kind {
        DocumentKind::Policy => ("policy", parsed()),
        DocumentKind::Lifecycle => ("lifecycle", json!(without_rule_ids(text).as_deref().unwrap_or(text))),
        DocumentKind::Cors => ("CORS", json!(text)),
        DocumentKind::Tags => ("tags", text::tags(text).map_or_else(|| json!(text), |tags| json!(tags))),
        DocumentKind::Acl => ("ACL", json!(text)),
        DocumentKind::Ownership if text == Ownership::Enforced.name() => return None,
        DocumentKind::Ownership => ("ownership controls", json!(text)),
        DocumentKind::PublicAccess => ("public access block", json!(text)),
        DocumentKind::Notifications => ("notifications", without_nested_fields(parsed(), &["id"])),
        DocumentKind::Inventories => {
            ("inventories", without_nested_fields(parsed(), &["author", "destination_id", "written_millis"]))
        }
        DocumentKind::RequestMetrics => ("request metrics", parsed()),
        DocumentKind::Restrictions => return None,
    };
    (value != json!({})).then(|| (name, of(&value)))
}

fn without_rule_ids(text: &str) -> Option<String> {
    let mut lifecycle: BucketLifecycleConfiguration = from_xml(text).ok()?;
    lifecycle.rules.iter_mut().for_each(|rule| rule.id = None);
    to_xml(&lifecycle).ok()
}

/// Removes these fields from every object below the top level.
fn without_nested_fields(mut value: Value, fields: &[&str]) -> Value {
    let children: Vec<&mut Value> = match &mut value {
        Value::Object(map) => map.values_mut().collect(),
        Value::Array(list) => list.iter_mut().collect(),
        _ => Vec::new(),
    };
    for child in children {
        if let Value::Object(map) = child {
            map.retain(|name, _| !fields.contains(&name.as_str()));
        }
        *child = without_nested_fields(child.take(), fields);
    }
    value
}

/// The fingerprints of all users, groups, policies, access keys and master keys. A master key is compared by name only,
/// because every store encrypts with its own.
pub fn fingerprints(
    salt: &str,
    (accounts, roster): (&AccountList, &Roster),
    master_keys: &[String],
    now_millis: u64,
) -> Vec<Fingerprint> {
    let mut all = BTreeMap::new();
    // Of two entries with one name the declared one counts, and it is listed first.
    let mut add = |kind: FingerprintKind, name: &str, definition: Option<Value>| {
        all.entry((kind, name.to_owned())).or_insert_with(|| definition.map(|it| of(&json!([salt, kind, name, it]))));
    };
    // A user of any site can have a policy or group that is named after another one.
    let of_groups = accounts.groups.iter().map(|group| (&group.name, group.declared_in.as_deref()));
    let of_policies = accounts.policies.iter().map(|policy| (&policy.name, policy.declared_in.as_deref()));
    let sources = BTreeMap::from_iter(of_groups.chain(of_policies));
    let sorted = |names: &[String], from: &Option<String>| {
        let source = |name: &String| from.as_deref().or(sources.get(name).copied().flatten());
        json!(BTreeSet::from_iter(names.iter().map(|name| unqualified(name, source(name)))))
    };
    // Teams' accounts differ between sites by design, and each BucketAccess reports the peers that lack its key.
    for user in accounts.users.iter().filter(|it| !grants::is_source(&it.declared_in)) {
        let is_active = !user.disabled && roster.users.by_name(&user.name).is_some();
        let policies = sorted(&user.policies, &user.declared_in);
        let rights = json!([user.unrestricted, user.may_bypass, policies, sorted(&user.groups, &user.declared_in)]);
        add(FingerprintKind::User, &user.name, is_active.then_some(rights));
        for key in &user.keys {
            let secret = roster.secret_of_key(&key.access_key, now_millis);
            add(FingerprintKind::AccessKey, &key.access_key, secret.map(|secret| json!([user.name, secret])));
        }
    }
    for group in &accounts.groups {
        add(FingerprintKind::Group, &group.name, Some(sorted(&group.policies, &group.declared_in)));
    }
    for policy in accounts.policies.iter().filter(|it| !grants::is_source(&it.declared_in)) {
        add(FingerprintKind::Policy, &policy.name, Some(policy.document.clone()));
    }
    for name in master_keys {
        add(FingerprintKind::EncryptionKey, name, Some(Value::Null));
    }
    all.into_iter().map(|((kind, name), digest)| Fingerprint { kind, name, digest }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_and_generated_fields_are_not_differences() {
        let lifecycle = |id: &str, days: u32| {
            format!(
                "<LifecycleConfiguration><Rule><ID>{id}</ID><Filter><Prefix>x</Prefix></Filter><Status>Enabled</Status>\
                 <Expiration><Days>{days}</Days></Expiration></Rule></LifecycleConfiguration>"
            )
        };
        for (kind, text, same, other) in [
            (DocumentKind::Policy, r#"{"a": 1, "b": 2}"#, r#"{"b":2,"a":1}"#, r#"{"a": 1}"#),
            (DocumentKind::Lifecycle, &lifecycle("a", 1), &lifecycle("b", 1), &lifecycle("a", 2)),
            (
                DocumentKind::Inventories,
                r#"{"i": {"written_millis": 1, "author": {}}}"#,
                r#"{"i": {}}"#,
                r#"{"j": {}}"#,
            ),
        ] {
            assert_eq!(of_configuration(kind, text), of_configuration(kind, same), "{kind:?}");
            assert_ne!(of_configuration(kind, text), of_configuration(kind, other), "{kind:?}");
        }
        assert_eq!(of_configuration(DocumentKind::RequestMetrics, "{}"), None);
    }
}
