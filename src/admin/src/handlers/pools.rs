//! The admin socket routes behind `isthmus storage pool`. They pass each request to the store.
use crate::operations::{self as api, RouteGroup, Serve};
use axum::Router;
use axum::extract::{Query, State};
use axum::response::Response;
use isthmus_replicator::Replicator;
use serde::Deserialize;
use std::sync::Arc;
use storage_api::PoolRequest;
use storage_object::pools::PoolId;

#[derive(Deserialize)]
struct PoolQuery {
    id: PoolId,
}

pub(super) fn routes() -> Router<Arc<Replicator>> {
    let change = |request: fn(PoolId) -> PoolRequest| {
        move |State(replicator), Query(query): Query<PoolQuery>| answer(replicator, request(query.id))
    };
    Router::new()
        .serve(api::LIST_POOLS, |State(replicator)| answer(replicator, PoolRequest::List))
        .serve(api::DRAIN_POOL, change(PoolRequest::Drain))
        .serve(api::CANCEL_DRAIN, change(PoolRequest::Cancel))
        .serve(api::REMOVE_POOL, change(PoolRequest::Remove))
}

async fn answer(replicator: Arc<Replicator>, request: PoolRequest) -> Response {
    RouteGroup::Store.respond(replicator.local_store().administer_pools(request).await)
}
