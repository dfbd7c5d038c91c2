//! The routes that repair or restore the current objects of all buckets from one peer.
use crate::Replicator;
use crate::inbound::pull::{Purpose, Request};
use axum::Router;
use axum::extract::{Query, State};
use axum::response::Response;
use isthmus_report::contents::ContentsReport;
use isthmus_routes::error::{AdminError, RouteGroup};
use isthmus_routes::{self as api, Serve};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a response waits for the end of the work.
const WAIT: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct ContentsQuery {
    peer: String,
    bucket: Option<String>,
    #[serde(default)]
    restore: bool,
}

impl From<ContentsQuery> for Request {
    fn from(ContentsQuery { peer, bucket, restore }: ContentsQuery) -> Self {
        Request { peer, bucket, purpose: if restore { Purpose::Restore } else { Purpose::Repair } }
    }
}

pub(super) fn routes() -> Router<Arc<Replicator>> {
    Router::new().serve(api::START_RECOVERY, start).serve(api::GET_RECOVERY, get)
}

async fn start(State(replicator): State<Arc<Replicator>>, Query(query): Query<ContentsQuery>) -> Response {
    let kind = if query.restore { "site or external target" } else { "site" };
    let unknown = format!("no other {kind} is a peer named {}; run `isthmus peer list`", query.peer);
    let set = replicator.links.applied();
    let is_known = set.peers.contains_key(&query.peer) || query.restore && set.foreign.contains_key(&query.peer);
    respond(is_known.then(|| replicator.pulls.start(query.into())).ok_or(AdminError::NotFound(unknown))).await
}

async fn get(State(replicator): State<Arc<Replicator>>, Query(query): Query<ContentsQuery>) -> Response {
    let forgotten = || AdminError::NotFound("this process has not started that work; repeat the command".into());
    respond(replicator.pulls.report(&query.into()).ok_or_else(forgotten)).await
}

async fn respond(mut running: Result<watch::Receiver<ContentsReport>, AdminError>) -> Response {
    if let Ok(report) = &mut running {
        _ = tokio::time::timeout(WAIT, report.wait_for(|report| !report.is_running)).await;
    }
    RouteGroup::Commands.respond(running.map(|report| report.borrow().clone()))
}
