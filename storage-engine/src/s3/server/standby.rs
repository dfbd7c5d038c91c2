//! Runs a client's write under the site's roles, and builds the refusal of a standby.
use crate::object::Objects;
use crate::object::site_roles::FailoverRoles;
use crate::s3::error;
use hyper::StatusCode;
use hyper::header::{CONNECTION, HeaderValue, RETRY_AFTER};
use s3s::{HttpError, HttpResponse};

/// Runs `request` if this site is active for the bucket, or becomes so within seconds.
pub(super) async fn guarded(
    objects: &Objects,
    bucket: &str,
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
    }
    Ok(response)
}
