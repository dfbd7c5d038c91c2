//! The route with the last hour of each link's lag.
use crate::operations::{self as api, Serve};
use axum::extract::Query;
use axum::{Json, Router};
use isthmus_replicator::Replicator;
use isthmus_replicator::commands::history::{self, History};
use serde::Deserialize;
use std::sync::Arc;

/// The query parameters of `/lag-history`.
#[derive(Deserialize)]
struct HistoryQuery {
    /// Rule names, separated by commas.
    rules: Option<String>,
}

pub(crate) fn routes(replicator: Arc<Replicator>, history: Arc<History>) -> Router {
    let answer = move |Query(query): Query<HistoryQuery>| async move {
        Json(history::report(&replicator, &history, query.rules.as_deref()))
    };
    Router::new().serve(api::GET_LAG_HISTORY, answer)
}
