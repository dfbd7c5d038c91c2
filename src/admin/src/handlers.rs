//! The HTTP handlers of a replicator. The network port serves health probes and metrics. The local Unix socket also serves
//! requests that reveal object keys or change state. A handler reads its parameters, and calls the replicator.
pub mod accounts;
mod drills;
mod failover;
pub(crate) mod lag_history;
mod locks;
mod pools;
mod requests;
mod restores;
pub mod uploads;
pub mod workers;

use crate::operations::{self as api, RouteGroup, Serve};
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use isthmus_backend::external::events;
use isthmus_replicator::Replicator;
use isthmus_replicator::commands::contents::{self, ContentsQuery};
use isthmus_replicator::commands::deletes;
use isthmus_replicator::commands::sites::{self, SitesQuery};
use isthmus_replicator::commands::status::{self, OTHERS_TIMEOUT};
use isthmus_replicator::commands::verify::{self, VerifyQuery};
use isthmus_replicator::error::AdminError;
use isthmus_report::answer::VersionRow;
use isthmus_telemetry::metrics::CONTENT_TYPE;
use serde::Deserialize;
use std::sync::Arc;
use storage_model::version::{Version, VersionId};
use storage_object::audit::deletes::DeleteQuery;

/// The query parameters that select one page of a version listing.
#[derive(Deserialize)]
struct VersionQuery {
    bucket: String,
    after_key: Option<String>,
    after_id: Option<String>,
}

/// The maximum number of versions in one page of a listing.
const PAGE: usize = 1000;

/// The routes served on the network port. Only Ceph's notifications are authenticated, so none may reveal an object key.
pub fn public(replicator: Arc<Replicator>) -> Router {
    let mut routes = Router::new();
    // An external store has no health URLs, so a load balancer asks its replicator.
    if replicator.local_store().external().is_some() {
        routes = routes.route("/_isthmus/health/read", get(health)).route("/_isthmus/health/write", get(health));
    }
    routes
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(replicator.clone())
        .merge(events::router(move |peer: Option<&str>| status::external_events(&replicator, peer)))
}

/// The routes served on the local admin socket, including those that reveal object keys or change state.
pub fn local(replicator: Arc<Replicator>) -> Router {
    Router::new()
        .serve(api::GET_STATUS, site_status)
        .serve(api::GET_SOFTWARE, software)
        .serve(api::GET_SITE_REPLICATION, site_replication)
        .serve(api::GET_TEAMS, teams)
        .serve(api::GET_TRANSPORT, transports)
        .serve(api::MEASURE_TRANSPORT, measure_transport)
        .serve(api::GET_ENDPOINTS, endpoints)
        .serve(api::GET_SITES, all_sites)
        .serve(api::LIST_MIGRATIONS, migrations)
        .serve(api::GET_MIGRATION_COVERAGE, coverage)
        .serve(api::LIST_EXTERNAL_REQUESTS, async || Json(isthmus_backend::s3::meter::rates()))
        .serve(api::LIST_VERSION_STATES, versions)
        .serve(api::LIST_LOST_VERSIONS, lost)
        .serve(api::GET_LOCATIONS, locations)
        .merge(requests::routes())
        .serve(api::START_RECOVERY, start_recovery)
        .serve(api::GET_RECOVERY, recovery)
        .serve(api::LIST_DELETES, deletes)
        .merge(drills::routes())
        .merge(failover::routes())
        .merge(restores::routes())
        .merge(pools::routes())
        .serve(api::GET_VERIFICATION, verification)
        .serve(api::START_VERIFICATION, start_verification)
        .with_state(replicator.clone())
        .merge(public(replicator))
}

#[derive(Deserialize)]
struct HealthQuery {
    bucket: Option<String>,
}

async fn health(State(replicator): State<Arc<Replicator>>, Query(query): Query<HealthQuery>) -> impl IntoResponse {
    probe(status::why_not_serving(&replicator, query.bucket.as_deref()))
}

async fn readyz(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    probe(status::why_not_ready(&replicator))
}

fn probe(obstacle: Option<String>) -> (StatusCode, String) {
    match obstacle {
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
        None => (StatusCode::OK, "ready\n".into()),
    }
}

async fn metrics(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    // Encoding thousands of links would hold up the tasks that replicate.
    let text = tokio::task::spawn_blocking(move || replicator.metrics_text()).await;
    text.map(|text| ([(header::CONTENT_TYPE, CONTENT_TYPE)], text)).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

/// The query parameters of a status request.
#[derive(Debug, Deserialize)]
struct StatusQuery {
    /// Asks the store for its health first, and the journal for the links that other replicators own.
    #[serde(default)]
    fresh: bool,
    /// Waits for new measurements of all links.
    #[serde(default)]
    measure: bool,
}

async fn site_status(State(replicator): State<Arc<Replicator>>, Query(query): Query<StatusQuery>) -> impl IntoResponse {
    Json(status::report(&replicator, query.fresh, query.measure).await)
}

async fn site_replication(
    State(replicator): State<Arc<Replicator>>,
    Query(query): Query<StatusQuery>,
) -> impl IntoResponse {
    Json(if query.fresh { replicator.members.compare_all(OTHERS_TIMEOUT).await } else { replicator.members.report() })
}

async fn teams(State(replicator): State<Arc<Replicator>>, Query(query): Query<StatusQuery>) -> impl IntoResponse {
    Json(if query.fresh { replicator.teams.fresh_report(OTHERS_TIMEOUT).await } else { replicator.teams.report() })
}

async fn software(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    Json(status::software(&replicator))
}

async fn transports(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    Json(status::transports(&replicator))
}

async fn migrations(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    Json(status::migrations(&replicator))
}

async fn all_sites(State(replicator): State<Arc<Replicator>>, Query(query): Query<SitesQuery>) -> impl IntoResponse {
    Json(sites::view(&replicator, query).await)
}

async fn endpoints(State(replicator): State<Arc<Replicator>>, Query(query): Query<SitesQuery>) -> impl IntoResponse {
    RouteGroup::Store.respond(sites::endpoints(&replicator, query).await)
}

async fn locations(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    RouteGroup::Store.respond(replicator.local_store().locations().await.map(Option::unwrap_or_default))
}

/// The query parameters of a measurement of the link to a peer.
#[derive(Deserialize)]
struct MeasureQuery {
    peer: String,
    seconds: u64,
}

async fn measure_transport(
    State(replicator): State<Arc<Replicator>>,
    Query(query): Query<MeasureQuery>,
) -> impl IntoResponse {
    RouteGroup::Commands.respond(status::measure_transport(&replicator, &query.peer, query.seconds).await)
}

async fn coverage(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    RouteGroup::Store.respond(replicator.migrations.coverage().await)
}

/// The query parameters that select one page of the lost versions.
#[derive(Deserialize)]
struct LostQuery {
    after: Option<String>,
}

async fn lost(State(replicator): State<Arc<Replicator>>, Query(query): Query<LostQuery>) -> impl IntoResponse {
    RouteGroup::Store.respond(status::lost_versions(&replicator, query.after.as_deref()).await)
}

async fn deletes(State(replicator): State<Arc<Replicator>>, Query(query): Query<DeleteQuery>) -> impl IntoResponse {
    RouteGroup::Store.respond(deletes::history(&replicator, &query).await)
}

async fn start_verification(
    State(replicator): State<Arc<Replicator>>,
    Query(query): Query<VerifyQuery>,
) -> impl IntoResponse {
    RouteGroup::Comparison.respond(verify::start(&replicator, query))
}

async fn verification(
    State(replicator): State<Arc<Replicator>>,
    Query(query): Query<VerifyQuery>,
) -> impl IntoResponse {
    RouteGroup::Comparison.respond(verify::report(&replicator, &query))
}

async fn start_recovery(
    State(replicator): State<Arc<Replicator>>,
    Query(query): Query<ContentsQuery>,
) -> impl IntoResponse {
    RouteGroup::Commands.respond(contents::start(&replicator, query).await)
}

async fn recovery(State(replicator): State<Arc<Replicator>>, Query(query): Query<ContentsQuery>) -> impl IntoResponse {
    RouteGroup::Commands.respond(contents::report(&replicator, query).await)
}

async fn versions(State(replicator): State<Arc<Replicator>>, Query(query): Query<VersionQuery>) -> impl IntoResponse {
    RouteGroup::Comparison.respond(version_page(&replicator, query).await)
}

async fn version_page(replicator: &Replicator, query: VersionQuery) -> Result<Vec<VersionRow>, AdminError> {
    let after = match (query.after_key, query.after_id.as_deref().map(str::parse::<VersionId>)) {
        (Some(key), Some(Ok(id))) => Some((key, id)),
        (None, None) => None,
        _ => return Err(AdminError::Invalid("after_key and after_id must be given together".into())),
    };
    let page =
        replicator.local_store().list_versions(&query.bucket, after, PAGE).await.map_err(|error| match error {
            isthmus_backend::Error::NoSuchBucket(_) => AdminError::from(error),
            _ => AdminError::Unavailable(error.to_string()),
        })?;
    let row = |v: Version| VersionRow { state: format!("{:016x}", v.state_hash()), id: v.id.to_string(), key: v.key };
    Ok(page.into_iter().map(row).collect())
}
