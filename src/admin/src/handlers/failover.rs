//! The admin routes for the roles of failover groups. `setup/failover/group.rs` has those that write the resource.
use crate::operations::{self as api, RouteGroup, Serve};
use axum::extract::{Query, State};
use axum::response::Response;
use axum::{Json, Router};
use isthmus_replicator::Replicator;
use isthmus_replicator::error::AdminError;
use isthmus_replicator::operations::failover::{self, Review};
use isthmus_report::failover::{
    DEFAULT_GROUP, DEFAULT_TIMEOUT_MILLIS, GroupReport, LateAction, LateState, SwitchRequest,
};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_object::site_roles::Selection;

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
    accept_incomplete: bool,
    site: Option<String>,
    target: Option<String>,
    exact: bool,
    action: Option<LateAction>,
    dry_run: bool,
    after: Option<String>,
}

impl FailoverQuery {
    fn group(&self) -> &str {
        self.group.as_deref().unwrap_or(DEFAULT_GROUP)
    }

    fn late_writes(&self) -> failover::Query<'_> {
        let selection = self.target.as_deref().map(|target| Selection::new(target, self.exact));
        failover::Query { group: self.group(), site: self.site.as_deref(), selection, after: self.after.as_deref() }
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
        .serve(api::REVIEW_LATE_WRITES, review)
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
    let confirming =
        isthmus_replicator::commands::confirm::confirm(&replicator, query.group(), query.accept_incomplete);
    RouteGroup::Store.respond(confirming.await)
}

async fn force(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    RouteGroup::Store.respond(replicator.failover.force(query.group(), &sites(&query.lost), query.active_active).await)
}

async fn late_writes(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    RouteGroup::Store.respond(replicator.failover.late.list(query.late_writes()).await)
}

async fn accept(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    let review = Review { action: LateAction::Accept, is_dry_run: false };
    let mut page = replicator.failover.late.review(query.late_writes(), review).await;
    if let Ok(page) = &mut page {
        page.writes.retain(|write| write.state == LateState::Accepted);
    }
    RouteGroup::Store.respond(page)
}

async fn review(State(replicator): State<Arc<Replicator>>, Query(query): Query<FailoverQuery>) -> Response {
    let page = match query.action {
        Some(action) => {
            replicator.failover.late.review(query.late_writes(), Review { action, is_dry_run: query.dry_run }).await
        }
        None => Err(AdminError::Invalid("name the action: accept, overwrite, dismiss or undo".into())),
    };
    RouteGroup::Store.respond(page)
}
