//! Tells callers their own name and permissions, so that the console offers only what they may do.
//!
//! This is not a route of the admin API. It changes nothing, and describes only buckets that the caller may list.
use bytes::Bytes;
use hyper::Response;
use isthmus_report::history::exact_time;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use storage_core::access::{BUCKET_ARN, NamedPolicy, action};
use storage_core::restrictions::{Entry, Restriction};
use storage_core::shared_buckets::{Request, Response as StoreResponse};
use storage_object::bucket::state::StoredBucket;
use storage_object::site_roles;
use storage_s3::admin::{AccessQuestion, AdminCall, Caller, accepts_deletes_as_standby, accepts_settings_as_standby};

/// The most folders that are offered to a user.
const FOLDERS_MAX: usize = 100;
const CREATE_BUCKET: &str = "s3:CreateBucket";
const OF_BUCKETS: &[&str] = &[
    "s3:DeleteBucket",
    "s3:DeleteBucketPolicy",
    "s3:GetBucketNotification",
    "s3:GetBucketObjectLockConfiguration",
    "s3:GetBucketPolicy",
    "s3:GetBucketTagging",
    "s3:GetBucketVersioning",
    "s3:GetEncryptionConfiguration",
    "s3:GetLifecycleConfiguration",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:ListBucketVersions",
    "s3:PutBucketNotification",
    "s3:PutBucketObjectLockConfiguration",
    "s3:PutBucketPolicy",
    "s3:PutBucketTagging",
    "s3:PutBucketVersioning",
    "s3:PutEncryptionConfiguration",
    "s3:PutLifecycleConfiguration",
];
const OF_OBJECTS: &[&str] = &[
    action::BYPASS,
    "s3:AbortMultipartUpload",
    "s3:DeleteObject",
    "s3:DeleteObjectVersion",
    "s3:GetObject",
    "s3:GetObjectVersion",
    "s3:PutObject",
    "s3:PutObjectLegalHold",
    "s3:PutObjectRetention",
    "s3:PutObjectTagging",
    "s3:PutObjectVersionTagging",
];

/// The bucket, and the key or prefix, that a page is about.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Subject {
    bucket: String,
    key: String,
    /// Whether to list the caller's folders.
    folders: bool,
}

/// Answers with the caller's name and allowed actions.
pub async fn answer(call: &AdminCall) -> Response<Bytes> {
    let caller = &call.caller;
    caller.name_operation("GetOwnPermissions");
    let Subject { bucket, key, folders } =
        serde_urlencoded::from_str(call.uri.query().unwrap_or_default()).unwrap_or_default();
    let mut actions: Vec<&str> = action::ADMIN.iter().copied().filter(|action| caller.may(action)).collect();
    actions.extend(may_create_some_bucket(call).await.then_some(CREATE_BUCKET));
    let of_bucket = OF_BUCKETS.iter().map(|action| (*action, bucket.clone()));
    let of_object = OF_OBJECTS.iter().map(|action| (*action, format!("{bucket}/{key}")));
    let questions: Vec<_> = of_bucket.chain(of_object).filter(|_| !bucket.is_empty()).collect();
    for (action, resource) in questions {
        let mut question = AccessQuestion { action: action.into(), resource, ..AccessQuestion::default() };
        if action == "s3:ListBucketVersions" {
            question.conditions = [("s3:prefix".into(), key.clone()), ("s3:delimiter".into(), "/".into())].into();
        }
        // The page's own requests report a bucket that is missing or cannot be read.
        let Ok(decision) = caller.check_own(&question).await else { break };
        actions.extend(decision.allowed.then_some(action));
    }
    let mut body = json!({ "user": caller.user.name, "actions": actions });
    if !bucket.is_empty()
        && let Ok(held) = call.objects.buckets.stored_bucket(&bucket).await
    {
        let facts = &mut body["bucket"];
        if key.is_empty() && actions.contains(&"s3:ListBucket") {
            let bytes = call.objects.quotas.used_bytes(&held.bucket).await.ok();
            let history = held.history_limit().map(|limit| json!({ "days": limit.days }));
            *facts = json!({ "bytes": bytes, "quota": held.bucket.quota.bytes, "history": history });
            // A store that no replicator has configured yet does not know where its windows come from.
            let request = Request::Settings { bucket: bucket.clone() };
            if let Ok(StoreResponse::Settings(windows)) = call.provisioner.share_buckets(request).await {
                let grace = describe_grace(&held, call.objects.clock.present().millis()).unwrap_or_default();
                facts["windows"] = json!({
                    "history_days": windows.history_days,
                    "history_source": windows.history_source.to_string(),
                    "recovery_source": format!("{}{grace}", windows.recovery_source),
                });
            }
        }
        if key.is_empty()
            && actions.contains(&"s3:GetBucketPolicy")
            && let Ok(entries) = Box::pin(call.objects.buckets.restrictions_in_force(&bucket)).await
        {
            facts["restrictions"] = entries.iter().map(describe_restriction).collect();
        }
        if actions.contains(&"s3:GetBucketVersioning") && held.bucket.is_versioning_automatic() {
            facts["is_versioning_automatic"] = true.into();
        }
        if actions.contains(&"s3:PutObjectRetention") || actions.contains(&"s3:PutObjectLegalHold") {
            facts["may_lock"] = held.bucket.lock.is_some().into();
        }
        if actions.contains(&"s3:PutBucketNotification") {
            facts["targets"] = json!(call.event_targets(&bucket));
        }
    }
    if let Some(standby) = Box::pin(standby(call, &bucket, &actions)).await {
        body["standby"] = standby;
    }
    if folders {
        body["folders"] = own_folders(caller).await.into();
    }
    super::json_response(hyper::StatusCode::OK, body.to_string())
}

/// Returns what to add to the source of a window that a peer has shortened, while the earlier length still counts.
fn describe_grace(held: &StoredBucket, now_millis: u64) -> Option<String> {
    let (days, until_millis) = held.sharing.as_ref()?.recovery?.earlier_length(now_millis)?;
    Some(format!("; the earlier length of {days} days protects the data until {}", exact_time(until_millis)))
}

/// Describes a restriction from another site.
fn describe_restriction(entry: &Entry) -> serde_json::Value {
    let Restriction { site, kind, prefixes, text, .. } = &entry.restriction;
    json!({ "site": site, "kind": kind, "prefixes": prefixes, "text": text, "summary": entry.to_string() })
}

/// If this site refuses writes to the bucket, names the active site and those of the caller's actions that would fail.
/// A switch only delays writes, so it does not count.
async fn standby(call: &AdminCall, bucket: &str, actions: &[&str]) -> Option<serde_json::Value> {
    let name = if bucket.is_empty() { "*" } else { bucket };
    let role = call.objects.coordinator.site_roles.role((!bucket.is_empty()).then_some(bucket)).await.ok()?;
    if role.takes_clients() {
        return None;
    }
    let groups =
        Box::pin(call.objects.coordinator.site_roles.execute(site_roles::Request::List)).await.unwrap_or_default();
    let group = groups.into_values().find(|(group, own)| *own == role && group.buckets().contains(name));
    let active_site = group.and_then(|(group, _)| group.term.active);

    let accepts_deletes = !bucket.is_empty() && accepts_deletes_as_standby(call, bucket).await;
    let accepts_settings = !bucket.is_empty() && accepts_settings_as_standby(call, bucket).await;
    let is_refused = |action: &str| match action {
        // Each site has its own subscriptions.
        "s3:PutBucketNotification" => false,
        _ if ["admin:", "s3:Get", "s3:List"].iter().any(|start| action.starts_with(start)) => false,
        "s3:DeleteBucket" | "s3:DeleteObject" | "s3:DeleteObjectVersion" => !accepts_deletes,
        _ if OF_BUCKETS.contains(&action) => !accepts_settings,
        _ => true,
    };
    let refused = Vec::from_iter(actions.iter().copied().filter(|action| is_refused(action)));
    Some(json!({ "role": role, "active_site": active_site, "refused": refused }))
}

/// Returns the folders that the caller's policies name, if their bucket exists and the caller may use them.
async fn own_folders(caller: &Caller) -> Vec<serde_json::Value> {
    let mut folders = Vec::new();
    for (bucket, prefix) in caller.named_folders(FOLDERS_MAX) {
        let mut actions = Vec::new();
        for action in ["s3:ListBucket", "s3:GetObject", "s3:PutObject"] {
            let resource = format!("{bucket}/{prefix}");
            let mut question = AccessQuestion { action: action.into(), resource, ..AccessQuestion::default() };
            if action == "s3:ListBucket" {
                question.resource.clone_from(&bucket);
                question.conditions =
                    [("s3:prefix".into(), prefix.clone()), ("s3:delimiter".into(), "/".into())].into();
            }
            let Ok(decision) = caller.check_own(&question).await else { break };
            actions.extend(decision.allowed.then_some(action));
        }
        if !actions.is_empty() {
            folders.push(json!({ "bucket": bucket, "prefix": prefix, "actions": actions }));
        }
    }
    folders
}

/// Whether the caller may create any bucket. A policy can allow only some names, and the name is not known until the form is
/// sent.
async fn may_create_some_bucket(call: &AdminCall) -> bool {
    let user = &call.caller.user;
    (user.session.is_none() || allows_free_name(call, user.session.as_slice()).await)
        && (user.is_unrestricted || allows_free_name(call, &user.policies).await)
}

/// Whether a policy allows the creation of a bucket that does not exist yet. `s3:*` on an existing one does not.
async fn allows_free_name(call: &AdminCall, policies: &[Arc<NamedPolicy>]) -> bool {
    let patterns = Vec::from_iter(policies.iter().flat_map(|named| named.policy.allowed_resources(CREATE_BUCKET)));
    for pattern in patterns {
        let name = pattern.trim_start_matches(BUCKET_ARN);
        if !name.contains('/') && (name.contains(['*', '?', '$']) || !call.objects.buckets.has_bucket(name).await) {
            return true;
        }
    }
    false
}
