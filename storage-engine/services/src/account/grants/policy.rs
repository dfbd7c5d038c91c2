//! Derives the policy of a grant, and that of an ordinary user with the same access to one bucket. Pure.
use super::registry::{Grant, GrantId, namespace_of};
use super::request::Level;
use crate::account::history::digest;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use storage_core::access::{TeamScope, resource};

/// The name of the web identity that verifies the ServiceAccount tokens of this site's cluster.
pub const LOCAL_ISSUER: &str = "cluster";

const READ: &[&str] = &[
    "s3:GetObject*",
    "s3:ListBucket",
    "s3:ListBucketVersions",
    "s3:GetBucketLocation",
    "s3:GetBucketVersioning",
    "s3:GetBucketObjectLockConfiguration",
    "s3:GetBucketCORS",
    "s3:GetBucketTagging",
    "s3:GetLifecycleConfiguration",
    "s3:GetEncryptionConfiguration",
];
const WRITE: &[&str] = &[
    "s3:PutObject",
    "s3:PutObjectTagging",
    "s3:PutObjectRetention",
    "s3:AbortMultipartUpload",
    "s3:ListMultipartUploadParts",
    "s3:ListBucketMultipartUploads",
    "s3:GetBucketLocation",
];
/// The actions that the level `ReadWrite` allows in addition to those of `Read` and `Write`.
const MANAGE: &[&str] =
    &["s3:DeleteObject*", "s3:PutObjectVersionTagging", "s3:PutObjectLegalHold", "s3:RestoreObject"];
/// Where ACLs are enabled, the writer of an object would have these as its owner.
const SHARE: &[&str] = &["s3:PutObjectAcl", "s3:PutObjectVersionAcl"];

pub fn document(grant: &Grant, allows_compliance: bool) -> Value {
    let resources = |levels: &[Level]| -> Vec<String> {
        let buckets = grant.buckets.iter().filter(|(_, it)| levels.contains(&it.level));
        buckets.flat_map(|(name, _)| [resource(name, None), resource(name, Some("*"))]).collect()
    };
    let all = resources(&[Level::Read, Level::Write, Level::ReadWrite]);
    let mut statements = Vec::new();
    for (name, effect, actions, resources) in [
        ("Read", "Allow", READ, resources(&[Level::Read, Level::ReadWrite])),
        ("Write", "Allow", WRITE, resources(&[Level::Write, Level::ReadWrite])),
        ("ReadWrite", "Allow", MANAGE, resources(&[Level::ReadWrite])),
        ("NoAcls", "Deny", SHARE, all.clone()),
    ] {
        if !resources.is_empty() {
            statements.push(json!({"Sid": name, "Effect": effect, "Action": actions, "Resource": resources}));
        }
    }
    if all.is_empty() {
        statements.push(json!({"Sid": "NoBoundBucket", "Effect": "Deny", "Action": "*", "Resource": "*"}));
    } else if !allows_compliance {
        statements.push(json!({
            "Sid": "ClassForbidsComplianceRetention", "Effect": "Deny", "Action": "s3:PutObjectRetention", "Resource": all,
            "Condition": {"StringEqualsIgnoreCase": {"s3:object-lock-mode": "COMPLIANCE"}},
        }));
    }
    // A key must not get what other buckets grant to all authenticated users.
    if !all.is_empty() && !grant.keys.is_empty() {
        statements.push(json!({"Sid": "OnlyListedBuckets", "Effect": "Deny", "Action": "*", "NotResource": all}));
    }
    json!({"Version": "2012-10-17", "Statement": statements})
}

pub fn scope(id: &GrantId, grant: &Grant) -> TeamScope {
    let issuer = match id.peer.as_deref() {
        None => Some(LOCAL_ISSUER),
        peer => peer.filter(|peer| *peer != LOCAL_ISSUER),
    };
    let namespace = namespace_of(&id.resource);
    let account = issuer.zip(grant.service_account.as_ref());
    TeamScope {
        buckets: grant.buckets.iter().map(|(name, it)| (name.clone(), it.team.clone())).collect(),
        web_user: account.map(|(issuer, name)| format!("{issuer}:system:serviceaccount:{namespace}:{name}")),
    }
}

/// Returns a user policy for the objects of one bucket whose keys begin with `prefix`. It allows no change to the bucket itself.
pub fn bucket_policy(bucket: &str, prefix: &str, level: Level) -> Value {
    let literal = |text: &str| text.replace('$', "${$}").replace('*', "${*}").replace('?', "${?}");
    let (bucket, keys) = (literal(bucket), literal(prefix) + "*");
    let actions = match level {
        Level::Read => READ.to_vec(),
        Level::Write => WRITE.to_vec(),
        Level::ReadWrite => [READ, WRITE, MANAGE].concat(),
    };
    let (lists, others): (BTreeSet<&str>, _) = actions.into_iter().partition(|it| it.starts_with("s3:ListBucket"));
    let resources = [resource(&bucket, None), resource(&bucket, Some(keys.as_str()))];
    let mut listing = json!({"Sid": "List", "Effect": "Allow", "Action": lists, "Resource": resources[0]});
    if !prefix.is_empty() {
        listing["Condition"] = json!({"StringLike": {"s3:prefix": keys}});
    }
    let using = json!({"Sid": "Use", "Effect": "Allow", "Action": others, "Resource": resources});
    json!({"Version": "2012-10-17", "Statement": [listing, using]})
}

/// Returns the name under which a [`bucket_policy`] is saved, such as `photos-readwrite`.
pub fn bucket_policy_name(bucket: &str, prefix: &str, level: Level) -> String {
    let name = format!("{bucket}-{level:?}").to_lowercase();
    if prefix.is_empty() { name } else { format!("{name}-{}", digest(&[prefix])) }
}
