//! Repairs or restores the current objects of all buckets from one peer.
use crate::Replicator;
use crate::error::AdminError;
use crate::inbound::pull::{Purpose, Request};
use isthmus_report::contents::ContentsReport;
use isthmus_rule::Resources;
use serde::Deserialize;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long a response waits for the end of the work.
const WAIT: Duration = Duration::from_secs(1);
/// How long a request waits for a Peer that was just written.
const APPLY_WAIT: Duration = Duration::from_secs(3);
const APPLY_POLL: Duration = Duration::from_millis(50);

#[derive(Deserialize)]
pub struct ContentsQuery {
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

pub async fn start(replicator: &Replicator, query: ContentsQuery) -> Result<ContentsReport, AdminError> {
    let kind = if query.restore { "site or external target" } else { "site" };
    let unknown = format!("no other {kind} is a peer named {}; run `isthmus peer list`", query.peer);
    let is_in =
        |set: &Resources| set.peers.contains_key(&query.peer) || query.restore && set.foreign.contains_key(&query.peer);

    // `peer list` shows a Peer as soon as it is written, which is before the replicator has applied it.
    let deadline = Instant::now() + APPLY_WAIT;
    while !is_in(&replicator.links.applied()) && Instant::now() < deadline {
        sleep(APPLY_POLL).await;
    }
    let is_known = is_in(&replicator.links.applied());
    Ok(soon(is_known.then(|| replicator.pulls.start(query.into())).ok_or(AdminError::NotFound(unknown))?).await)
}

pub async fn report(replicator: &Replicator, query: ContentsQuery) -> Result<ContentsReport, AdminError> {
    let forgotten = || AdminError::NotFound("this process has not started that work; repeat the command".into());
    Ok(soon(replicator.pulls.report(&query.into()).ok_or_else(forgotten)?).await)
}

/// Returns the report at the end of the work, or after [`WAIT`].
async fn soon(mut report: watch::Receiver<ContentsReport>) -> ContentsReport {
    _ = tokio::time::timeout(WAIT, report.wait_for(|report| !report.is_running)).await;
    report.borrow().clone()
}
