//! The admin HTTP listeners. The network port serves health probes, metrics and the status page. The local Unix socket
//! also serves requests that reveal object keys or change state. Responses come from snapshots, and only `explain`, the
//! view of all sites and drills wait for a peer.
pub mod accounts;
pub mod commands;
mod contents;
mod deletes;
mod drills;
pub mod explain;
mod failover;
pub mod history;
mod locks;
pub mod page;
mod pools;
mod recoverable;
mod requests;
mod restores;
pub mod sites;
pub mod suspend;
pub mod workers;

use super::Replicator;
use crate::inbound::verifications::Scope;
use crate::monitoring::transport;
use crate::state::readiness::Phase;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use isthmus_backend::external::events;
use isthmus_report::answer::VersionRow;
use isthmus_report::software::SoftwareReport;
use isthmus_routes::error::{AdminError, RouteGroup};
use isthmus_routes::{self as api, Serve};
use isthmus_telemetry::metrics::CONTENT_TYPE;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::{Version, VersionId};
use tokio::time::timeout;

/// The query parameters that select one page of a version listing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct VersionQuery {
    pub bucket: String,
    pub after_key: Option<String>,
    pub after_id: Option<String>,
}

/// The maximum number of versions in one page of a listing.
pub const PAGE: usize = 1000;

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
        .merge(events::router(move |peer: Option<&str>| match peer {
            None => replicator.local_store().external().map(|store| store.events()),
            Some(peer) => {
                let mut sources = replicator.links.external_sources().into_iter();
                sources.find(|(name, _)| name == peer).map(|(_, store)| store.events())
            }
        }))
}

/// The routes served on the local admin socket, including those that reveal object keys or change state.
pub fn local(replicator: Arc<Replicator>) -> Router {
    Router::new()
        .serve(api::GET_STATUS, status)
        .serve(api::GET_SOFTWARE, software)
        .serve(api::GET_SITE_REPLICATION, site_replication)
        .serve(api::GET_TEAMS, teams)
        .serve(api::GET_TRANSPORT, transports)
        .serve(api::MEASURE_TRANSPORT, measure_transport)
        .serve(api::GET_ENDPOINTS, sites::endpoints)
        .serve(api::GET_SITES, sites::get)
        .serve(api::LIST_MIGRATIONS, migrations)
        .serve(api::GET_MIGRATION_COVERAGE, coverage)
        .serve(api::LIST_EXTERNAL_REQUESTS, async || Json(isthmus_backend::s3::meter::rates()))
        .serve(api::LIST_VERSION_STATES, versions)
        .serve(api::LIST_LOST_VERSIONS, lost)
        .serve(api::GET_LOCATIONS, locations)
        .merge(requests::routes())
        .merge(contents::routes())
        .serve(api::LIST_DELETES, deletes::list)
        .merge(drills::routes())
        .merge(failover::routes())
        .merge(restores::routes())
        .merge(pools::routes())
        .serve(api::GET_VERIFICATION, verify_report)
        .serve(api::START_VERIFICATION, verify)
        .with_state(replicator.clone())
        .merge(public(replicator))
}

#[derive(Deserialize)]
struct HealthQuery {
    bucket: Option<String>,
}

async fn health(State(replicator): State<Arc<Replicator>>, Query(query): Query<HealthQuery>) -> impl IntoResponse {
    if !replicator.failover.groups.takes_clients(query.bucket.as_deref()) {
        return (StatusCode::SERVICE_UNAVAILABLE, "this site is not active\n").into_response();
    }
    if replicator.local_store().trouble().is_none() && replicator.received.is_catching_up() != Some(false) {
        return (StatusCode::SERVICE_UNAVAILABLE, "this site is catching up with its peers\n").into_response();
    }
    readyz(State(replicator)).await.into_response()
}

async fn readyz(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    match (replicator.readiness.phase(), replicator.local_store().trouble()) {
        (Phase::Starting, _) => (StatusCode::SERVICE_UNAVAILABLE, "starting\n".to_owned()),
        (Phase::Stopping, _) => (StatusCode::SERVICE_UNAVAILABLE, "stopping\n".to_owned()),
        (Phase::Ready, Some(why)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
        (Phase::Ready, None) => (StatusCode::OK, "ready\n".to_owned()),
    }
}

async fn metrics(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    // Encoding thousands of links would hold up the tasks that replicate.
    let text = tokio::task::spawn_blocking(move || replicator.metrics_text()).await;
    text.map(|text| ([(header::CONTENT_TYPE, CONTENT_TYPE)], text)).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

/// How long a status request waits for the state of links that other replicators own. The CLI waits 10 s in total.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of that time it waits for a process that is starting.
const START_TIMEOUT: Duration = Duration::from_secs(2);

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

async fn status(State(replicator): State<Arc<Replicator>>, Query(query): Query<StatusQuery>) -> impl IntoResponse {
    let mut others = Vec::new();
    if query.fresh {
        let store = replicator.health.refresh_store(&**replicator.local_store());
        let links = async {
            // A start that takes longer is a finding.
            let _ = timeout(START_TIMEOUT, replicator.readiness.until_started()).await;
            replicator.others().await
        };
        others = tokio::join!(timeout(OTHERS_TIMEOUT, links), store).0.unwrap_or_default();
    }
    let mut report = if query.measure { replicator.measured_report().await } else { replicator.report() };
    if query.fresh {
        report.complete_links(&others);
    }
    Json(report)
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

async fn software(State(replicator): State<Arc<Replicator>>) -> Json<SoftwareReport> {
    let peers = replicator.connections.all().into_iter();
    let peers = peers.map(|peer| (peer.doc.name.clone(), peer.connection().map(|open| open.release().to_owned())));
    Json(SoftwareReport { release: storage_core::release::name().into(), peers: peers.collect() })
}

async fn locations(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    RouteGroup::Store.respond(replicator.local_store().locations().await.map(Option::unwrap_or_default))
}

async fn transports(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    let reports = transport::reports(&replicator.connections, &replicator.links, &replicator.status.reports());
    Json(reports.into_iter().map(|(report, _)| report).collect::<Vec<_>>())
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
    let measured = transport::measure(&replicator.connections, &replicator.links, &query.peer, query.seconds).await;
    RouteGroup::Commands.respond(measured)
}

async fn migrations(State(replicator): State<Arc<Replicator>>) -> impl IntoResponse {
    Json(replicator.migrations.reports(&replicator.rules.borrow()))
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
    let report = replicator.lost_data.report(query.after.as_deref()).await;
    RouteGroup::Store.respond(report.map_err(|why| AdminError::Unavailable(why.to_string())))
}

/// The query parameters of a verify request.
#[derive(Debug, Deserialize)]
pub struct VerifyQuery {
    rule: String,
    /// Sends again what the peers lack.
    #[serde(default)]
    repair: bool,
    /// Includes versions that the rule leaves where they are because they are older than it.
    #[serde(default)]
    existing: bool,
    /// Reads and compares the object data too.
    #[serde(default)]
    content: bool,
}

async fn verify(State(replicator): State<Arc<Replicator>>, Query(query): Query<VerifyQuery>) -> impl IntoResponse {
    let VerifyQuery { rule, repair, existing, content } = query;
    RouteGroup::Comparison.respond(if content && replicator.verifications.runs_without_content(&rule) {
        Err(AdminError::Conflict(format!("rule {rule} is already being verified without its contents; wait for that")))
    } else {
        let started =
            replicator.verifications.start(&rule, None, Scope { repair, existing, content, only_sent: false });
        started.inspect(|report| replicator.protection.start_verifying(report)).ok_or_else(|| no_rule(&rule))
    })
}

async fn verify_report(
    State(replicator): State<Arc<Replicator>>,
    Query(query): Query<VerifyQuery>,
) -> impl IntoResponse {
    let report = replicator.verified(&query.rule).map(|report| replicator.protection.complete(report));
    RouteGroup::Comparison.respond(report.ok_or_else(|| no_rule(&query.rule)))
}

fn no_rule(name: &str) -> AdminError {
    AdminError::NotFound(format!(
        "rule {name} is not active at this site; run `isthmus status` to list the active rules"
    ))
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
