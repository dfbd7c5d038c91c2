//! The admin socket route behind `isthmus user`, `group`, `policy` and `key`. It passes a JSON request to the
//! store and returns the response.
use crate::operations::{self as api, RouteGroup, Serve};
use axum::extract::{DefaultBodyLimit, State};
use axum::handler::Handler as _;
use axum::response::Response;
use axum::{Json, Router};
use isthmus_backend::{AccountRequest, Administration};
use isthmus_replicator::error::AdminError;
use std::sync::Arc;
use storage_s3::admin::IMPORT_BYTES_MAX;

/// The admin route for the user, group, policy and key commands.
pub fn routes(store: Arc<dyn Administration>) -> Router {
    Router::new().serve(api::CHANGE_ACCOUNTS, change.layer(DefaultBodyLimit::max(IMPORT_BYTES_MAX))).with_state(store)
}

/// The route for a store that manages its own users, which refuses these commands.
pub fn unsupported() -> Router {
    let refuse = || async {
        let message = "this site's store manages its own users and policies; use the store's tools";
        RouteGroup::Store.respond(Err::<(), _>(AdminError::Invalid(message.into())))
    };
    Router::new().serve(api::CHANGE_ACCOUNTS, refuse)
}

async fn change(State(store): State<Arc<dyn Administration>>, Json(request): Json<AccountRequest>) -> Response {
    RouteGroup::Store.respond(store.administer(request).await)
}
