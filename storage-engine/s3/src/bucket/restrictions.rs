//! Finds the part of a bucket's settings that only restricts, checks what a peer sends, and summarizes both for a comparison.
//! `core/src/restrictions.rs` decides which restrictions travel. Pure.
use super::form::check_document;
use crate::text::from_xml;
use s3s::dto::PublicAccessBlockConfiguration;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use storage_core::access::{BUCKET_ARN, ForeignPolicy};
use storage_core::lifecycle::{Expires, Lifecycle, LifecycleRule};
use storage_core::restrictions::{Kind, Restriction, expiry_rules};
use storage_object::DocumentKind;

/// Returns the statements of a policy.
fn statements(policy: &Value) -> &[Value] {
    match &policy["Statement"] {
        Value::Array(all) => all.as_slice(),
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

fn is_denial(statement: &Value) -> bool {
    statement["Effect"] == "Deny"
}

/// Returns the text that other sites get of a setting, or `None` if it restricts nothing. They learn no `Allow` statement.
pub fn part(kind: Kind, text: &str) -> Option<String> {
    if items(kind, "", text).is_empty() {
        return None;
    }
    if kind != Kind::Deny {
        return Some(text.to_owned());
    }

    // A verdict names a statement by its position in the whole policy.
    let mut policy: Value = serde_json::from_str(text).ok()?;
    let mut denials = Vec::new();
    for (index, statement) in statements(&policy).iter().enumerate().filter(|(_, it)| is_denial(it)) {
        let mut named = statement.clone();
        if named["Sid"].as_str().is_none_or(str::is_empty) {
            named["Sid"] = format!("statement {}", index + 1).into();
        }
        denials.push(named);
    }
    policy["Statement"] = denials.into();
    Some(policy.to_string())
}

/// Whether this store can enforce a peer's restriction.
pub fn is_valid(restriction: &Restriction) -> bool {
    let Some(text) = &restriction.text else { return true };
    match restriction.kind {
        Kind::Deny => ForeignPolicy::parse(restriction).is_some(),
        Kind::PublicAccessBlock => from_xml::<PublicAccessBlockConfiguration>(text).is_ok(),
        Kind::Expiry => check_document(DocumentKind::Lifecycle, text).is_ok(),
        Kind::Unknown => false,
    }
}

/// Lists what a setting restricts, in a form that depends neither on names and IDs nor on the release.
pub fn items(kind: Kind, bucket: &str, text: &str) -> Vec<Value> {
    match kind {
        Kind::Deny => {
            let policy: Value = serde_json::from_str(text).unwrap_or_default();
            statements(&policy).iter().filter(|it| is_denial(it)).map(|it| json!(unnamed(bucket, it))).collect()
        }
        Kind::PublicAccessBlock => {
            let block: PublicAccessBlockConfiguration = from_xml(text).unwrap_or_default();
            let flags = [
                ("BlockPublicAcls", block.block_public_acls),
                ("BlockPublicPolicy", block.block_public_policy),
                ("IgnorePublicAcls", block.ignore_public_acls),
                ("RestrictPublicBuckets", block.restrict_public_buckets),
            ];
            flags.into_iter().filter(|(_, flag)| *flag == Some(true)).map(|(name, _)| json!(name)).collect()
        }
        Kind::Expiry => expiry_rules(text).iter().map(rule_item).collect(),
        Kind::Unknown => Vec::new(),
    }
}

/// Returns what a policy allows, in a form that depends neither on its `Deny` statements nor on names, IDs and order.
pub fn allowed(bucket: &str, text: &str) -> Value {
    let policy: Value = serde_json::from_str(text).unwrap_or_default();
    let allowing = statements(&policy).iter().filter(|it| !is_denial(it));
    json!([policy["Version"], BTreeSet::from_iter(allowing.map(|it| unnamed(bucket, it)))])
}

/// Returns the text of a statement without its ID and the name of its bucket.
fn unnamed(bucket: &str, statement: &Value) -> String {
    let mut fields = statement.as_object().cloned().unwrap_or_default();
    fields.remove("Sid");
    Value::Object(fields).to_string().replace(&format!("{BUCKET_ARN}{bucket}"), BUCKET_ARN)
}

fn rule_item(rule: &LifecycleRule) -> Value {
    let expires = rule.expires.map(|expires| match expires {
        Expires::AfterDays(days) => json!({ "days": days }),
        Expires::At(millis) => json!({ "at": millis }),
    });
    let noncurrent = rule.noncurrent.map(|it| [it.days, it.kept]);
    let covers = &rule.covers;
    let filter = json!([covers.prefix, covers.tags, covers.larger_than, covers.smaller_than]);
    json!([filter, expires, rule.removes_markers, noncurrent])
}

/// Whether a setting also has parts that stay at its site, such as `Allow` statements or transitions.
pub fn has_local_parts(kind: Kind, text: &str) -> bool {
    match kind {
        Kind::Deny => !statements(&serde_json::from_str(text).unwrap_or_default()).iter().all(is_denial),
        Kind::Expiry => Lifecycle::parse(text).ok().is_none_or(|lifecycle| {
            let has_other_actions = lifecycle.rules.iter().any(|rule| rule.aborts_after_days.is_some());
            has_other_actions
                || lifecycle.classes().next().is_some()
                || expiry_rules(text).len() < lifecycle.rules.len()
        }),
        Kind::PublicAccessBlock | Kind::Unknown => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_core::lifecycle::history_document;

    fn policy(bucket: &str, effects: &[&str]) -> String {
        let resource = format!("{BUCKET_ARN}{bucket}/*");
        let statement =
            |effect: &&str| json!({"Effect": effect, "Principal": "*", "Action": "s3:*", "Resource": resource});
        json!({"Statement": Vec::from_iter(effects.iter().map(statement))}).to_string()
    }

    #[test]
    fn only_the_denials_of_a_policy_leave_its_site_and_they_compare_under_any_bucket_name() {
        let mixed = policy("logs", &["Allow", "Deny"]);
        let sent = part(Kind::Deny, &mixed).unwrap();
        assert!(!sent.contains("Allow") && sent.contains("statement 2"), "{sent}");
        assert_eq!(items(Kind::Deny, "logs", &sent), items(Kind::Deny, "copy", &policy("copy", &["Deny"])));
        assert!(has_local_parts(Kind::Deny, &mixed) && !has_local_parts(Kind::Deny, &sent));
        assert_eq!(part(Kind::Deny, &policy("logs", &["Allow"])), None);
    }

    #[test]
    fn what_a_policy_allows_does_not_depend_on_its_denials() {
        let of = |bucket: &str, effects: &[&str]| allowed(bucket, &policy(bucket, effects));
        assert_eq!(of("logs", &["Deny", "Allow"]), of("copy", &["Allow"]));
        assert_ne!(of("logs", &["Deny", "Allow"]), of("logs", &["Deny"]));
    }

    #[test]
    fn a_history_window_stays_at_its_site() {
        assert_eq!(part(Kind::Expiry, &history_document(7)), None);
        assert!(has_local_parts(Kind::Expiry, &history_document(7)));
    }
}
