//! Runs a client's write under the site's roles, and builds the refusal of a standby.
use crate::error;
use hyper::header::{CONNECTION, HeaderValue, RETRY_AFTER};
use hyper::{HeaderMap, StatusCode};
use s3s::{HttpError, HttpResponse};
use storage_object::Objects;
use storage_object::site_roles::FailoverRoles;

/// Whether a balancer will resend the request to another site after status 425. It cannot do so after every 503, because a
/// throttled client would then move all others. The header lacks the prefix `x-isthmus-`, which every release refuses.
pub(super) fn is_resendable(headers: &HeaderMap) -> bool {
    headers.get("x-standby-status").is_some_and(|value| value == "425")
}

/// Runs `request` if this site is active for the bucket, or becomes so within seconds.
pub(super) async fn guarded(
    objects: &Objects,
    bucket: &str,
    is_resendable: bool,
    request: impl Future<Output = Result<HttpResponse, HttpError>>,
) -> Result<HttpResponse, HttpError> {
    // A request for temporary credentials has no bucket.
    if bucket.is_empty() {
        return request.await;
    }
    let roles = objects.site_roles();
    let admitted = FailoverRoles::guard(async {
        match roles.admit(bucket).await {
            Ok(()) => request.await,
            Err(refusal) => {
                error::from_object(refusal, false).to_http_response().map_err(|error| HttpError::new(Box::new(error)))
            }
        }
    });
    let mut response = admitted.await?;
    if response.status() == StatusCode::SERVICE_UNAVAILABLE && !roles.is_active(bucket) {
        // Only a new connection makes the client ask DNS or its balancer again.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        // The balancer follows the role of the whole site, not that of a smaller group.
        if is_resendable && !roles.is_active("*") {
            *response.status_mut() = StatusCode::TOO_EARLY;
        }
    }
    Ok(response)
}
