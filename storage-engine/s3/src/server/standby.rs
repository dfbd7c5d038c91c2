//! Runs a client's write under the site's roles, and builds the refusal of a standby.
use super::gate::refused;
use super::labels::RequestLabels;
use crate::error;
use crate::object::html_form::is_form;
use crate::text::query_pairs;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, CONNECTION, HeaderValue, RETRY_AFTER};
use hyper::http::request::Parts;
use s3s::{HttpError, HttpResponse};
use std::sync::atomic::Ordering;
use storage_core::shared_buckets::entry::is_deleted;
use storage_object::Objects;
use storage_object::site_roles::{FailoverRoles, Role};

/// The kind of a write, which decides whether and how a standby site refuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    /// A balancer will resend the request to another site after status 425. It cannot do so after every 503, because a
    /// throttled client would then move all others. The header lacks the prefix `x-isthmus-`, which every release refuses.
    Resendable,
    /// The request changes a setting that is never replicated, so each site needs its own.
    LocalSetting,
    /// The request changes any other bucket setting, which only site replication brings to a standby.
    Setting,
    /// The sender explicitly addresses this site even if it is a standby. An administrator's key alone does not show that,
    /// because applications often have one.
    Repair,
    Delete,
    Other,
}

impl Intent {
    /// Classifies a write. `path` begins with the bucket.
    pub(super) fn of(parts: &Parts, path: &str) -> Intent {
        if parts.headers.get("x-standby-status").is_some_and(|value| value == "425") {
            return Intent::Resendable;
        }
        let is_signed = parts.headers.contains_key(AUTHORIZATION) && !is_form(&parts.method, &parts.headers);
        if is_signed && parts.headers.get("x-standby-repair").is_some_and(|value| value == "true") {
            return Intent::Repair;
        }
        let has_key = path.splitn(3, '/').nth(2).is_some_and(|key| !key.is_empty());
        let pairs = parts.uri.query().filter(|_| !has_key).and_then(query_pairs).unwrap_or_default();
        // Any further parameter could select another operation.
        let mut names = Vec::from_iter(pairs.iter().map(|(name, _)| name.as_str()).filter(|name| *name != "x-id"));
        names.sort_unstable();
        match (parts.method.as_str(), names.as_slice()) {
            ("PUT", ["notification"]) | ("PUT" | "DELETE", ["id", "inventory" | "metrics"]) => Intent::LocalSetting,
            ("PUT" | "DELETE", [_]) if is_signed => Intent::Setting,
            ("DELETE", _) => Intent::Delete,
            ("POST", ["delete"]) if !is_form(&parts.method, &parts.headers) => Intent::Delete,
            _ => Intent::Other,
        }
    }
}

/// Whether a bucket is this site's copy of one that another site has deleted. Nothing replicates it, so it can only be removed here.
pub(crate) async fn is_leftover(objects: &Objects, bucket: &str) -> bool {
    let Ok(stored) = Box::pin(objects.buckets.stored_name(bucket)).await else { return false };
    let sharing = stored.held.as_ref().and_then(|held| held.sharing.as_ref());
    sharing.is_some_and(|sharing| is_deleted(&sharing.ids, &stored.tombstones))
}

/// Whether an administrator may make this write although the site is a standby for the bucket.
pub(crate) async fn is_repair(objects: &Objects, bucket: &str, intent: Intent) -> bool {
    if !matches!(intent, Intent::Repair | Intent::Setting)
        || !matches!(objects.coordinator.site_roles.role(Some(bucket)).await, Ok(Role::Standby))
    {
        return false;
    }
    let stored = Box::pin(objects.buckets.stored_name(bucket));
    intent == Intent::Repair || stored.await.is_ok_and(|it| it.held.is_some_and(|held| !held.was_shared()))
}

/// Runs `request` if this site is active for the bucket, or becomes so within seconds, or if the request concerns only this site.
pub(super) async fn guarded(
    objects: &Objects,
    bucket: &str,
    intent: Intent,
    labels: &RequestLabels,
    request: impl Future<Output = Result<HttpResponse, HttpError>>,
) -> Result<HttpResponse, HttpError> {
    let roles = &objects.coordinator.site_roles;
    // A request for temporary credentials has no bucket.
    if bucket.is_empty()
        || intent == Intent::LocalSetting
        || intent == Intent::Delete && !roles.is_active(bucket) && is_leftover(objects, bucket).await
    {
        return request.await;
    }
    if is_repair(objects, bucket, intent).await {
        labels.is_repair.store(true, Ordering::Relaxed);
        return request.await;
    }
    if let Some(delay) = roles.throttle(bucket) {
        tokio::time::sleep(delay).await;
    }
    let admitted = FailoverRoles::guard(async {
        if let Err(refusal) = roles.admit(bucket).await {
            return refused(error::from_object(refusal, false));
        }
        let response = request.await?;

        // A failover may have been forced meanwhile, and the new active site would not show this write.
        if response.status().as_u16() < 400
            && let Err(refusal) = roles.acknowledge(bucket).await
        {
            return refused(error::from_object(refusal, false));
        }
        Ok(response)
    });
    let mut response = admitted.await?;
    if response.status() == StatusCode::SERVICE_UNAVAILABLE && !roles.is_active(bucket) {
        // Only a new connection makes the client ask DNS or its balancer again.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        // The balancer follows the role of the whole site, not that of a smaller group.
        if intent == Intent::Resendable && !roles.is_active("*") {
            *response.status_mut() = StatusCode::TOO_EARLY;
        }
    }
    Ok(response)
}
