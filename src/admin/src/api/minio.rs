//! The part of MinIO's admin API that the everyday `mc admin`, `mc quota` and `mc replicate` commands use.
//!
//! `routes` names each operation's admin action and handler, and `unsupported` names the equivalents of all others.
//!
//! Source: the paths, fields and formats of `mc` 2025-08-13, and the responses of MinIO 2025-01-20.
mod buckets;
mod encryption;
mod error;
mod groups;
mod keys;
mod lookup;
mod policies;
mod replication;
mod request;
mod routes;
mod server;
mod sites;
mod trace;
mod unsupported;
mod users;

use super::self_service;
use bytes::Bytes;
use error::MinioError;
use hyper::{Response, StatusCode};
use request::{Answer, Request};
use storage_s3::admin::{AdminBody, AdminCall};
use storage_services::account::ACCOUNTS_BYTES_MAX;
use tokio::sync::Semaphore;

/// The query parameters that name what a request is about. None of them holds a secret.
const TARGET_PARAMETERS: [&str; 6] = ["accessKey", "name", "group", "user", "users", "bucket"];

/// The self-service requests that run at once. They must not fill the queue for key derivations, which administrators need.
static SELF_SERVICE: Semaphore = Semaphore::const_new(8);

/// Authorizes and answers a request below `/minio/`, or one for a bucket's `replication-metrics`.
pub async fn answer(call: AdminCall, body: AdminBody) -> Response<Bytes> {
    dispatch(call, body).await.unwrap_or_else(MinioError::into_response)
}

async fn dispatch(call: AdminCall, body: AdminBody) -> Answer {
    let Some(route) = routes::find(&call.method, &call.uri) else {
        call.caller.name_operation("MinioUnsupported");
        return Err(unsupported::refusal(call.uri.path()));
    };
    call.caller.name_operation(route.operation);
    let mut request = Request::new(call);
    if matches!(route.operation, "MinioGetQuota" | "MinioSetQuota")
        && let Some(bucket) = request.parameter("bucket").map(String::from)
    {
        request.call.caller.confine_to(&bucket);
    }
    let answer = authorize_and_answer(route, &mut request, body).await;
    // A target that the handler has named takes precedence, so an unused parameter cannot falsify the audit log.
    if let Some(target) = TARGET_PARAMETERS.iter().find_map(|name| request.parameter(name)) {
        request.name_target(target);
    }
    answer
}

async fn authorize_and_answer(route: &routes::Route, request: &mut Request, body: AdminBody) -> Answer {
    if let routes::Needs::OrOwn(action) = route.needs
        && !request.call.caller.may(action)
    {
        let answer = answer_for_own_keys(route, action, request, body).await;
        super::keys::record(&request.call, action, answer.as_ref().err().and_then(MinioError::denial));
        return answer;
    }
    // The body can select the action, but it is not read for a caller who has none of them.
    if route.needs.candidates().iter().any(|action| request.call.caller.may(action)) {
        request.body = body.read(ACCOUNTS_BYTES_MAX).await.map_err(MinioError::invalid)?;
    }
    request.call.caller.require(&[route.needs.action(request)]).map_err(MinioError::denied)?;
    (route.handler)(request).await
}

async fn answer_for_own_keys(
    route: &routes::Route,
    action: &'static str,
    request: &mut Request,
    body: AdminBody,
) -> Answer {
    super::keys::authorize(&request.call, action, Some(&request.call.caller.user.name))?;
    request.body = body.read(self_service::BODY_BYTES_MAX).await.map_err(MinioError::invalid)?;
    let busy = "too many requests for keys are waiting; retry later";
    let _turn =
        SELF_SERVICE.try_acquire().map_err(|_| MinioError::new(StatusCode::SERVICE_UNAVAILABLE, "SlowDown", busy))?;
    (route.handler)(request).await
}
