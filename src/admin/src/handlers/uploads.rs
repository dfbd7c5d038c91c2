//! The routes through which the local store reaches the multipart uploads of other sites.
use crate::operations::RouteGroup;
use axum::extract::{DefaultBodyLimit, State};
use axum::response::Response;
use axum::routing::post;
use axum::{Json, Router};
use isthmus_peer::channel::BODY_BYTES_MAX;
use isthmus_replicator::operations::remote_uploads::RemoteUploads;
use std::sync::Arc;
use storage_s3::remote_upload::{LIST_PATH, PATH, Request};

pub fn routes(uploads: Arc<RemoteUploads>) -> Router {
    Router::new()
        .route(PATH, post(forward))
        .route(LIST_PATH, post(list))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(uploads)
}

async fn forward(State(uploads): State<Arc<RemoteUploads>>, Json(request): Json<Request>) -> Response {
    RouteGroup::Commands.respond(uploads.forward(&request).await)
}

async fn list(State(uploads): State<Arc<RemoteUploads>>, Json(request): Json<Request>) -> Response {
    RouteGroup::Commands.respond(uploads.list(&request).await)
}
