//! The admin socket route behind `isthmus status --workers`. Errors may contain object keys, so the network port does not serve it.
use crate::operations::{self as api, Serve};
use axum::extract::State;
use axum::{Json, Router};
use isthmus_backend::Store;
use isthmus_report::WorkersReport;
use std::sync::Arc;
use storage_core::worker::Workers;

/// The route that lists the replicator's `workers` and those of its `store`.
pub fn routes(workers: Workers, store: Arc<dyn Store>) -> Router {
    Router::new().serve(api::LIST_WORKERS, list).with_state((workers, store))
}

async fn list(State((workers, store)): State<(Workers, Arc<dyn Store>)>) -> Json<WorkersReport> {
    let (store, store_error) = match store.workers().await {
        Ok(listed) => (Some(listed.unwrap_or_default()), None),
        Err(error) => (None, Some(error.to_string())),
    };
    Json(WorkersReport { store, store_error, replicator: workers.list() })
}
