//! The admin socket routes behind `isthmus store pool`. They pass each request to the store.
use crate::admin_error::RouteGroup;
use crate::replicator::Replicator;
use axum::Router;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use serde::Deserialize;
use std::sync::Arc;
use storage_engine::api::PoolRequest;
use storage_engine::object::pools::PoolId;

#[derive(Deserialize)]
struct PoolQuery {
    id: PoolId,
}

pub(super) fn routes() -> Router<Arc<Replicator>> {
    Router::new()
        .route("/pools", get(|State(replicator)| answer(replicator, PoolRequest::List)))
        .route("/pools/drain", change(PoolRequest::Drain))
        .route("/pools/cancel", change(PoolRequest::Cancel))
        .route("/pools/remove", change(PoolRequest::Remove))
}

fn change(request: fn(PoolId) -> PoolRequest) -> MethodRouter<Arc<Replicator>> {
    post(move |State(replicator), Query(query): Query<PoolQuery>| answer(replicator, request(query.id)))
}

async fn answer(replicator: Arc<Replicator>, request: PoolRequest) -> Response {
    RouteGroup::Store.respond(replicator.store().administer_pools(request).await)
}
