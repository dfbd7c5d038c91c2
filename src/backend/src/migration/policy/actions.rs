//! Finds the actions of this store that a statement covers at MinIO. Names have no `s3:` prefix. Pure.
use super::{Effect, Statement, Strings};
use std::collections::BTreeSet;
use storage_core::access::action;

/// Returns the actions that a list matches at MinIO, where naming GetObjectVersion implies GetObject.
fn matched(list: &Strings) -> BTreeSet<&'static str> {
    let implied = list.0.contains("s3:GetObjectVersion").then_some("GetObject");
    list.0.iter().flat_map(|text| action::named(text)).chain(implied).collect()
}

/// Returns the actions that this store needs for the requests which the statement covers at MinIO.
pub(super) fn covered(statement: &Statement) -> BTreeSet<&'static str> {
    let named = matched(&statement.action);
    let excepted = matched(&statement.not_action);
    let is_negated = statement.action.0.is_empty() && !statement.not_action.0.is_empty();
    let has = |name: &str| (is_negated || named.contains(name)) && !excepted.contains(name);
    let denies = statement.effect == Effect::Deny;
    let is_covered = |name: &str| match name {
        "GetObjectVersion" => has("GetObject"),
        "GetObjectVersionTagging" => has("GetObjectTagging"),
        "PutObjectVersionTagging" => has("PutObjectTagging"),
        "DeleteObjectVersionTagging" => has("DeleteObjectTagging"),
        "DeleteObjectVersion" => has("DeleteObject") || denies && has(name),
        "ListBucketVersions" => has("ListBucket") || has(name),
        "GetObjectVersionAttributes" if !denies => has(name) && has("GetObjectVersion"),
        _ if is_like_policy(name) => has(if name.starts_with("Get") { "GetBucketPolicy" } else { "PutBucketPolicy" }),
        _ => has(name),
    };
    action::named("*").into_iter().filter(|name| is_covered(name)).collect()
}

/// Whether an action is unknown to MinIO and could expose a bucket. Only those who control the bucket policy get it.
fn is_like_policy(name: &str) -> bool {
    ["Acl", "OwnershipControls", "PublicAccessBlock", "InventoryConfiguration"].iter().any(|end| name.ends_with(end))
}

/// Writes actions as `Action` values. The statement's wildcards are kept where they match nothing else.
pub(super) fn action_values(names: &BTreeSet<&str>, statement: &Statement) -> BTreeSet<String> {
    let mut left = names.clone();
    let mut values = BTreeSet::new();
    for text in ["s3:*"].into_iter().chain(statement.action.0.iter().map(String::as_str)) {
        let matched = action::named(text);
        if matched.iter().all(|name| names.contains(name)) && matched.iter().any(|name| left.contains(name)) {
            left.retain(|name| !matched.contains(name));
            values.insert(text.to_owned());
        }
    }
    values.extend(left.iter().map(|name| format!("s3:{name}")));
    values
}
