//! HTTP handlers for CLI commands on the admin socket. They take query parameters and return JSON. A rejected command
//! gets a human-readable message, with status 404 for an unknown name or 503 for a temporary failure.
use super::PAGE;
use crate::operations::{self as api, RouteGroup, Serve};
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use isthmus_backend::LifecycleQuestion;
use isthmus_link::{ROWS_MAX, RetryRequest};
use isthmus_replicator::Replicator;
use isthmus_replicator::commands::recoverable::erase::job::{self, Selection};
use isthmus_replicator::commands::recoverable::{self, Removal};
use isthmus_replicator::commands::roles::{self, MoveQuery};
use isthmus_replicator::error::AdminError;
use isthmus_report::DroppedConsumer;
use isthmus_report::answer::{ReleaseReport, RetryReport};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use storage_model::version::VersionId;

/// The arguments of a command. Each command uses those it needs.
#[derive(Debug, Default, Deserialize)]
struct CommandQuery {
    rule: Option<String>,
    peer: Option<String>,
    bucket: Option<String>,
    key: Option<String>,
    version: Option<String>,
    #[serde(default)]
    parked: bool,
    #[serde(default)]
    deleted: bool,
    limit: Option<usize>,
    consumer: Option<String>,
    confirm: Option<String>,
}

/// Returns the admin socket routes for the CLI commands that control or inspect links.
pub(crate) fn routes() -> Router<Arc<Replicator>> {
    Router::new()
        .serve(api::SUSPEND_REPLICATION, suspend)
        .serve(api::RESUME_REPLICATION, resume)
        .serve(api::RETRY_VERSIONS, retry)
        .serve(api::SKIP_VERSIONS, skip)
        .serve(api::RELEASE_DELETES, release)
        .serve(api::MOVE_DECIDING_SITE, move_roles)
        .serve(api::EXPLAIN_OBJECT, explain)
        .serve(api::LIST_FAILED_VERSIONS, rows)
        .serve(api::LIST_CONFLICTS, conflicts)
        .serve(api::LIST_CONSUMERS, consumers)
        .serve(api::DROP_CONSUMER, drop_consumer)
        .serve(api::PREVIEW_LIFECYCLE, lifecycle)
        .serve(api::LIST_LOCKS, super::locks::page)
        .serve(api::FREE_BUCKET, free)
        .serve(api::ERASE_OBJECTS, erase)
        .serve(api::START_ERASURE, start_erasure)
        .serve(api::LIST_ERASURES, erasures)
        .serve(api::END_ERASURE_WAIT, end_erasure_wait)
}

/// Returns the result of a command as JSON, or its error as text.
pub(super) fn answer<T: Serialize>(result: Result<T, AdminError>) -> Response {
    RouteGroup::Commands.respond(result)
}

async fn suspend(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    answer(replicator.commands.suspend(query.rule.as_deref(), query.peer.as_deref()).await)
}

async fn resume(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    answer(replicator.commands.resume(query.rule.as_deref(), query.peer.as_deref()).await)
}

async fn retry(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    let retried = async { replicator.commands.retry(query.rule.as_deref(), selection(&query)?).await };
    answer(retried.await.map(|versions| RetryReport { versions }))
}

async fn skip(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    let rule = query.rule.as_deref().unwrap_or_default();
    let skipped = async { replicator.commands.skip(rule, query.peer.as_deref(), selection(&query)?).await };
    answer(skipped.await.map(|versions| RetryReport { versions }))
}

async fn release(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    let rule = query.rule.unwrap_or_default();
    answer(replicator.commands.release(&rule).map(|deletes| ReleaseReport { deletes }))
}

async fn move_roles(State(replicator): State<Arc<Replicator>>, Query(query): Query<MoveQuery>) -> Response {
    answer(roles::move_roles(&replicator, query).await)
}

async fn explain(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    let version_id = match selection(&query) {
        Ok(which) => which.version_id,
        Err(error) => return answer::<()>(Err(error)),
    };
    let (bucket, key) = (query.bucket.unwrap_or_default(), query.key.unwrap_or_default());
    if query.deleted {
        return answer(replicator.explainer.kept_at_peers(&bucket, &key, version_id).await);
    }
    answer(replicator.explainer.explain(&bucket, &key, version_id).await)
}

fn selection(query: &CommandQuery) -> Result<RetryRequest, AdminError> {
    let id = query.version.as_deref().map(str::parse::<VersionId>).transpose();
    let version_id = id.map_err(|_| AdminError::Invalid("invalid version ID".into()))?;
    Ok(RetryRequest { key: query.key.clone(), version_id, parked_only: query.parked })
}

async fn rows(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    Json(replicator.commands.rows(query.limit.unwrap_or(ROWS_MAX).min(ROWS_MAX)).await).into_response()
}

async fn conflicts(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    answer(replicator.commands.conflicts(query.limit.unwrap_or(PAGE).min(PAGE)).await)
}

async fn consumers(State(replicator): State<Arc<Replicator>>) -> Response {
    answer(replicator.consumers.list().await)
}

async fn drop_consumer(State(replicator): State<Arc<Replicator>>, Query(query): Query<CommandQuery>) -> Response {
    let (bucket, consumer) = (query.bucket.unwrap_or_default(), query.consumer.unwrap_or_default());
    let dropped = replicator.consumers.remove(&bucket, &consumer, query.confirm.as_deref()).await;
    answer(dropped.map(|dropped| DroppedConsumer { dropped }))
}

async fn lifecycle(State(replicator): State<Arc<Replicator>>, Json(question): Json<LifecycleQuestion>) -> Response {
    answer(replicator.consumers.lifecycle(&question).await)
}

async fn free(State(replicator): State<Arc<Replicator>>, Query(asked): Query<Removal>) -> Response {
    RouteGroup::Store.respond(recoverable::free(&replicator, asked).await)
}

async fn erase(State(replicator): State<Arc<Replicator>>, Query(asked): Query<Removal>) -> Response {
    RouteGroup::Store.respond(recoverable::erase::erase(&replicator, asked).await)
}

async fn start_erasure(State(replicator): State<Arc<Replicator>>, Query(asked): Query<Removal>) -> Response {
    RouteGroup::Store.respond(job::start(&replicator, asked).await)
}

async fn erasures(State(replicator): State<Arc<Replicator>>, Query(selected): Query<Selection>) -> Response {
    RouteGroup::Store.respond(job::list(&replicator, &selected).await)
}

async fn end_erasure_wait(State(replicator): State<Arc<Replicator>>, Query(selected): Query<Selection>) -> Response {
    RouteGroup::Store.respond(job::end_wait(&replicator, &selected).await)
}
