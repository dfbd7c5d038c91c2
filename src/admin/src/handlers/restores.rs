//! The routes that show a bucket's past, and restore it.
use crate::operations::{self as api, RouteGroup, Serve};
use axum::extract::{Query, State};
use axum::response::Response;
use axum::{Json, Router};
use isthmus_replicator::Replicator;
use isthmus_replicator::commands::restores::{self, Selection};
use isthmus_report::restore::RestoreRequest;
use std::sync::Arc;

pub(super) fn routes() -> Router<Arc<Replicator>> {
    Router::new()
        .serve(api::START_RESTORE, start)
        .serve(api::LIST_RESTORES, list)
        .serve(api::LIST_PLANNED_KEYS, planned_keys)
        .serve(api::CANCEL_RESTORES, cancel)
        .serve(api::GET_TIMELINE, timeline)
        .serve(api::LIST_PAST_FOLDER, folder)
        .serve(api::LIST_KEPT_VERSIONS, kept)
        .serve(api::LIST_DELETED_BUCKETS, deleted)
}

async fn start(State(replicator): State<Arc<Replicator>>, Json(request): Json<RestoreRequest>) -> Response {
    RouteGroup::Store.respond(restores::start(&replicator, request).await)
}

async fn list(State(replicator): State<Arc<Replicator>>, Query(query): Query<Selection>) -> Response {
    RouteGroup::Store.respond(restores::list(&replicator, query).await)
}

async fn planned_keys(State(replicator): State<Arc<Replicator>>, Query(query): Query<Selection>) -> Response {
    RouteGroup::Store.respond(restores::planned_keys(&replicator, query).await)
}

async fn cancel(State(replicator): State<Arc<Replicator>>, Query(query): Query<Selection>) -> Response {
    RouteGroup::Store.respond(restores::cancel(&replicator, query).await)
}

async fn timeline(State(replicator): State<Arc<Replicator>>, Query(query): Query<Selection>) -> Response {
    RouteGroup::Store.respond(restores::timeline(&replicator, query).await)
}

async fn folder(State(replicator): State<Arc<Replicator>>, Query(query): Query<Selection>) -> Response {
    RouteGroup::Store.respond(restores::folder(&replicator, query).await)
}

async fn kept(State(replicator): State<Arc<Replicator>>, Query(query): Query<Selection>) -> Response {
    RouteGroup::Store.respond(restores::kept(&replicator, query).await)
}

async fn deleted(State(replicator): State<Arc<Replicator>>) -> Response {
    RouteGroup::Store.respond(restores::deleted_buckets(&replicator).await)
}
