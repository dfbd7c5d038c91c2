//! Admin socket routes that start, show and abort failover drills. A drill that fails its preflight checks returns a
//! report, not an HTTP error.
use super::requests::answer;
use crate::operations::{self as api, Serve};
use axum::Router;
use axum::extract::{Query, State};
use axum::response::Response;
use isthmus_drill::endpoint::{ClientView, Extent};
use isthmus_drill::report::Report;
use isthmus_drill::{Direction, Load, Objectives, Plan, Type, confirmed};
use isthmus_replicator::Replicator;
use isthmus_replicator::error::AdminError;
use serde::Deserialize;
use std::sync::Arc;

/// The drill to run.
#[derive(Debug, Deserialize)]
struct DrillQuery {
    peer: String,
    #[serde(rename = "type")]
    kind: Type,
    direction: Direction,
    duration_millis: u64,
    deadline_millis: u64,
    writes_per_second: u32,
    object_bytes: u32,
    delete_percent: u32,
    /// Names of the rules of a live drill, separated by commas.
    #[serde(default)]
    rules: String,
    /// The same names again, so that nobody runs a live drill by accident.
    #[serde(default)]
    confirm: String,
    /// Whether the caller of a drill of the whole site will report on a client.
    #[serde(default)]
    has_client: bool,
}

#[derive(Debug, Deserialize)]
struct ReportQuery {
    id: Option<String>,
}

/// Returns the admin socket routes that start, show and abort drills.
pub(super) fn routes() -> Router<Arc<Replicator>> {
    Router::new()
        .serve(api::GET_DRILL, show)
        .serve(api::START_DRILL, run)
        .serve(api::START_SITE_DRILL, run_on_site)
        .serve(api::REPORT_DRILL_CLIENT, record_client)
        .serve(api::LIST_DRILLS, list)
        .serve(api::ABORT_DRILL, abort)
}

async fn run(State(replicator): State<Arc<Replicator>>, Query(query): Query<DrillQuery>) -> Response {
    answer(start(&replicator, query, Extent::Plan).await)
}

async fn run_on_site(State(replicator): State<Arc<Replicator>>, Query(mut query): Query<DrillQuery>) -> Response {
    if query.kind != Type::Switchover || !query.rules.is_empty() || std::mem::take(&mut query.confirm) != query.peer {
        let why = format!(
            "a drill of the whole site moves all clients; give it --type switchover --confirm {} and no rule",
            query.peer
        );
        return answer::<Report>(Err(AdminError::Invalid(why)));
    }
    let extent = if query.has_client { Extent::SiteWithClient } else { Extent::Site };
    answer(start(&replicator, query, extent).await)
}

async fn record_client(
    State(replicator): State<Arc<Replicator>>,
    Query(drill): Query<ReportQuery>,
    Query(view): Query<ClientView>,
) -> Response {
    answer(replicator.drill_runner.record_client(&drill.id.unwrap_or_default(), view))
}

async fn start(replicator: &Replicator, query: DrillQuery, extent: Extent) -> Result<Report, AdminError> {
    let DrillQuery { peer, kind, direction, duration_millis, deadline_millis, .. } = query;
    let DrillQuery { writes_per_second, object_bytes, delete_percent, .. } = query;
    let names = |text: &str| text.split(',').filter(|name| !name.is_empty()).map(String::from).collect::<Vec<_>>();
    let rules = names(&query.rules);
    confirmed(&rules, &names(&query.confirm)).map_err(AdminError::Invalid)?;
    let plan = Plan {
        id: new_id(),
        peer,
        kind,
        direction,
        duration_millis,
        deadline_millis,
        drain_millis: None,
        fails_back: true,
        load: Load { writes_per_second, object_bytes, delete_percent },
        objectives: Objectives::default(),
        rules,
    };
    replicator.drill_runner.start_with(plan, extent).await
}

/// 48 random bits: unique for all practical purposes.
fn new_id() -> String {
    storage_drive::entropy::id().simple().to_string().chars().take(12).collect()
}

async fn show(State(replicator): State<Arc<Replicator>>, Query(query): Query<ReportQuery>) -> Response {
    let report = replicator.drill_runner.report(query.id.as_deref()).await;
    let none = || match &query.id {
        Some(id) => AdminError::NotFound(format!(
            "no report found for drill {id}; run `isthmus failover drill list` to see the stored reports"
        )),
        None => AdminError::NotFound("this site has not run any drill".into()),
    };
    answer(report.ok_or_else(none))
}

async fn list(State(replicator): State<Arc<Replicator>>) -> Response {
    answer(Ok(replicator.drill_runner.reports().await))
}

async fn abort(State(replicator): State<Arc<Replicator>>) -> Response {
    answer(replicator.drill_runner.abort().await)
}
