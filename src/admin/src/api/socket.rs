//! Audits the commands on the admin socket, under the names that they have in the admin API.
use super::ApiError;
use super::input::{Query, UnknownFields};
use super::plan::plan;
use super::route::{Handler, Route};
use super::routes::ROUTES;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::StatusCode;
use isthmus_backend::Store;
use isthmus_backend::audit::PendingEntry;
use isthmus_replicator::error::AdminError;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::clock::{Clock, SystemClock};
use storage_object::audit::AuditEntry;

/// The operations that are sent by POST, but change nothing and reveal no secret.
const READS: [&str; 2] = ["ListAccounts", "PreviewLifecycle"];

/// The Unix user ID of the process at the other end of the socket, in a request's extensions.
#[derive(Clone, Copy)]
pub struct SocketUser(pub Option<u32>);

/// Makes the socket's routes write to the audit log of `store`.
pub fn audited(routes: Router, store: Arc<dyn Store>) -> Router {
    routes.layer(from_fn_with_state(store, answer))
}

async fn answer(State(store): State<Arc<dyn Store>>, request: Request, next: Next) -> Response {
    let route = ROUTES.iter().find(|route| route.method == request.method() && route.path == request.uri().path());
    let Some(route) = route.filter(|route| !route.method.is_safe()) else { return next.run(request).await };
    let (head, body) = request.into_parts();
    // The listener has already read and limited the body.
    let Ok(body) = to_bytes(body, usize::MAX).await else { return StatusCode::BAD_REQUEST.into_response() };
    let (operation, target) = describe(route, head.uri.query().unwrap_or_default(), body.clone());
    let uid = head.extensions.get::<SocketUser>().and_then(|user| user.0);
    let command = next.run(Request::from_parts(head, Body::from(body)));
    if READS.contains(&operation) {
        return command.await;
    }
    let mut entry = AuditEntry::new("socket", operation, SystemClock.now_millis());
    entry.uid = uid;
    let line = PendingEntry::begin(store, entry, &target);
    let response = match route.handler {
        Handler::ChangeAccounts => line.changing_accounts(command).await,
        _ => command.await,
    };
    let error = match response.extensions().get::<AdminError>() {
        Some(cause) => format!("{:?}", ApiError::from(cause.clone()).code),
        None if response.status().is_success() => String::new(),
        None => "InvalidArgument".into(),
    };
    line.finish(response.status().as_u16(), &error);
    response
}

/// Returns the operation and the target of a command. Like the socket's routes, it ignores unknown parameters and fields.
fn describe(route: &Route, query: &str, mut body: Bytes) -> (&'static str, String) {
    let parameters: BTreeMap<String, String> = serde_urlencoded::from_str(query).unwrap_or_default();
    if matches!(route.handler, Handler::Join) {
        body = serde_json::json!({ "token": parameters.get("token") }).to_string().into();
    }
    let query = Query::known(route, parameters);
    match plan(route, &query, body, UnknownFields::Ignore) {
        Ok(plan) => (plan.intent.operation, plan.intent.target),
        Err(_) => (route.operation, query.encoded()),
    }
}
