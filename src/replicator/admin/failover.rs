//! The admin routes for the roles of failover groups. `joining/failover_group.rs` has those that write the resource.
use crate::Replicator;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::{Json, Router};
use isthmus_report::failover::{DEFAULT_GROUP, DEFAULT_TIMEOUT_MILLIS, GroupReport, SwitchRequest};
use isthmus_routes::error::RouteGroup;
use isthmus_routes::{self as api, Serve};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The query parameters of all routes. Lists are separated by commas.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FailoverQuery {
    group: Option<String>,
    to: String,
    timeout_millis: Option<u64>,
    without: String,
    skip: String,
    maintenance: bool,
    from_term: Option<u64>,
    lost: String,
    active_active: bool,
    site: String,
    target: String,
    after: Option<String>,
}

impl FailoverQuery {
    fn group(&self) -> &str {
        self.group.as_deref().unwrap_or(DEFAULT_GROUP)
    }
}

fn sites(list: &str) -> BTreeSet<String> {
    list.split(',').map(str::trim).filter(|site| !site.is_empty()).map(String::from).collect()
}

pub(super) fn routes() -> Router<Arc<Replicator>> {
    Router::new()
        .serve(api::LIST_FAILOVER_GROUPS, list)
        .serve(api::START_SWITCH, switch)
        .serve(api::CONFIRM_ROLE, confirm)
        .serve(api::FORCE_FAILOVER, force)
        .serve(api::LIST_LATE_WRITES, late_writes)
        .serve(api::ACCEPT_LATE_WRITES, accept)
}

async fn list(State(replicator): State<Arc<Replicator>>) -> Json<Vec<GroupReport>> {
    Json(replicator.failover.fresh_reports().await)
}

async fn switch(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    let request = SwitchRequest {
        timeout_millis: query.timeout_millis.unwrap_or(DEFAULT_TIMEOUT_MILLIS),
        without: sites(&query.without),
        is_for_maintenance: query.maintenance,
        skipped: sites(&query.skip),
        from_term: query.from_term,
        ..SwitchRequest::new(query.group(), (query.to != "*").then_some(query.to.as_str()))
    };
    RouteGroup::Store.respond(replicator.failover.switch(request).await)
}

async fn confirm(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    RouteGroup::Store.respond(replicator.failover.confirm(query.group()).await)
}

async fn force(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    RouteGroup::Store.respond(replicator.failover.force(query.group(), &sites(&query.lost), query.active_active).await)
}

async fn late_writes(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    RouteGroup::Store.respond(replicator.failover.late_writes(query.group(), &query.site, query.after.as_deref()).await)
}

async fn accept(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    let FailoverQuery { site, target, after, .. } = &query;
    RouteGroup::Store
        .respond(replicator.failover.accept_late_writes(query.group(), site, target, after.as_deref()).await)
}
