//! The admin API at the S3 endpoint. The store has verified the signature of every request that arrives here.
//!
//! `routes` describes the operations, from which `openapi` generates the specification. `serve` authorizes a request and
//! answers it, or relays it to the replicator, where `execute` runs it through the routes of the admin socket. `minio` answers
//! MinIO's admin clients. `admission` limits a body before `plan` parses it, and `socket` audits the socket's commands.
mod accounts;
mod admission;
mod assignment;
mod error;
mod escalation;
pub mod execute;
mod input;
mod key_requests;
mod keys;
mod minio;
mod openapi;
mod permissions;
mod plan;
pub mod quota;
mod redact;
mod route;
mod routes;
mod self_service;
mod serve;
pub mod socket;
mod trace;
mod view_key;
pub mod warnings;

/// All operations, for their clients.
pub mod operations {
    pub use crate::operations::*;
    pub use crate::setup::requests::setup::*;
}

pub use error::{ApiError, ErrorCode};

use async_trait::async_trait;
use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Response, StatusCode};
use storage_s3::admin::relay::RelayError;
use storage_s3::admin::{AdminBody, AdminCall, AdminService, RESERVED_PREFIX};

/// The start of every path of this version of the API.
pub const PREFIX: &str = "/_isthmus/admin/v1";
/// Where the console and the CLI ask what their user may do.
pub const PERMISSIONS: &str = "/_isthmus/console/permissions";
const DISABLED: &str = "store.disable_admin_api is set at this site; use the admin socket on the server";

/// The service behind all admin requests of a store.
pub struct AdminApi {
    /// Whether `store.disable_admin_api` is set.
    pub is_disabled: bool,
}

#[async_trait]
#[isthmus_macros::outline]
impl AdminService for AdminApi {
    fn is_disabled(&self) -> bool {
        self.is_disabled
    }

    async fn answer(&self, call: AdminCall, body: AdminBody) -> Response<Bytes> {
        let mut call = call;
        let result = match call.uri.path() {
            PERMISSIONS => return permissions::answer(&call).await,
            _ if self.is_disabled => Err(ApiError::new(ErrorCode::AdminApiDisabled, DISABLED)),
            path if path.starts_with(RESERVED_PREFIX) => serve::answer(&mut call, body).await,
            _ => return minio::answer(call, body).await,
        };
        // This names only the requests that reached no route.
        call.caller.name_operation("AdminUnknown");
        match result {
            Ok(body) => json_response(StatusCode::OK, body),
            Err(error) => json_response(error.code.status(), error.to_json()),
        }
    }
}

fn json_response(status: StatusCode, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Runs a route of the admin socket in the replicator, and returns its JSON. It neither authorizes nor hides object keys.
///
/// # Errors
/// The route's error, or the replicator cannot be reached.
pub async fn relayed(call: &AdminCall, method: Method, path_and_query: &str, body: Bytes) -> Result<Bytes, ApiError> {
    let body = String::from_utf8(body.into()).map_err(|_| ApiError::invalid("the request body is not UTF-8"))?;
    let reply = match call.relay.send(method.to_string(), path_and_query.to_owned(), body).await {
        Err(RelayError::NoReplicator) => return Err(why_no_replicator(call)),
        reply => reply?,
    };
    if reply.status == StatusCode::OK {
        return Ok(reply.body);
    }
    let unknown = |_| ApiError::new(ErrorCode::InternalError, String::from_utf8_lossy(&reply.body));
    Err(serde_json::from_slice(&reply.body).unwrap_or_else(unknown))
}

/// Returns the error for a store without a replicator. On several nodes, the cause is usually a node that is down.
fn why_no_replicator(call: &AdminCall) -> ApiError {
    match call.objects.cluster.cluster_report() {
        Some(cluster) => ApiError::new(ErrorCode::ReplicatorUnavailable, isthmus_report::health::why_paused(&cluster)),
        None => RelayError::NoReplicator.into(),
    }
}
