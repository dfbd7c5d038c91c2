//! Reports on the space of buckets, and frees what their recovery windows hold.
//!
//! Each request that frees or erases does one bounded step at one site, and the caller repeats it.
pub(super) mod erase;
mod partners;

use crate::Replicator;
use axum::extract::{Query, State};
use axum::response::Response;
use isthmus_report::recoverable::{RecoverableBucket, RecoverableReport, RemovalStep};
use isthmus_routes::error::{AdminError, RouteGroup};
use isthmus_store::recovery::Recovery;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use storage_object::recovery::{Free, FreeWritten, Freed, Recoverable};

const USAGE_TIMEOUT: Duration = Duration::from_secs(2);
const DAY_MILLIS: u64 = 86_400_000;

/// The parameters of both commands, and the request to a peer.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Removal {
    bucket: String,
    key: String,
    /// A JSON array, because a query has no lists.
    more_keys: Option<String>,
    is_prefix: bool,
    through_millis: Option<u64>,
    older_than_days: u32,
    written_after: Option<String>,
    dry_run: bool,
    peer: Option<String>,
    step: Option<String>,
}

impl Removal {
    fn step<T: DeserializeOwned>(&self) -> Result<Option<T>, AdminError> {
        let step = self.step.as_deref().map(serde_json::from_str).transpose();
        step.map_err(|_| AdminError::Invalid("invalid step: pass `next` from the previous response".into()))
    }
}

pub(super) async fn report(replicator: &Replicator) -> RecoverableReport {
    let mut report = RecoverableReport::default();
    if replicator.store().external().is_some() {
        return report;
    }
    match tokio::time::timeout(USAGE_TIMEOUT, Recovery(&**replicator.store()).usage()).await {
        Ok(Ok(all)) => {
            // The store has read its clock earlier, so a full history is not shorter than its window by this one.
            let earliest = all.iter().filter(|it| !it.is_deleted).filter_map(|it| it.complete_since_millis).min();
            report.history_seconds =
                earliest.map(|since| replicator.status.clock.now_millis().saturating_sub(since).div_ceil(1_000));
            for Recoverable { bucket, is_deleted, days, versions, bytes, limit_bytes, is_at_limit, .. } in all {
                let row = RecoverableBucket { bucket, is_deleted, days, versions, bytes, limit_bytes, is_at_limit };
                report.buckets.push(row);
            }
            report.buckets.sort_by_key(|it| std::cmp::Reverse(it.bytes));
        }
        Ok(Err(error)) => report.unknown = Some(error.to_string()),
        Err(_) => report.unknown = Some("the store has not answered".into()),
    }
    let has_window = !replicator.members.windows.lock().is_empty();
    if has_window {
        report.unknown = replicator.members.store_error.lock().clone().or(report.unknown);
    } else {
        report.adopt_with = adoption(replicator);
    }
    report
}

/// Returns the command that gives the site's replicated buckets, or the first of them, a recovery window.
fn adoption(replicator: &Replicator) -> Option<String> {
    let days = replicator.members.select(|it, _| (!it.resource.is_empty()).then(|| it.history_days.unwrap_or(30)));
    if let Some(days) = days.into_iter().max() {
        return Some(format!("isthmus replicate --all --recovery-window {days}d"));
    }
    let set = replicator.links.applied();
    let (rule, to) = set
        .links_of(&replicator.site)
        .find(|(rule, to)| !rule.is_derived() && to.bucket == rule.bucket && set.peers.contains_key(&to.peer))?;
    let direction = if rule.active_active { "with" } else { "to" };
    Some(format!("isthmus replicate {} --{direction} {} --recovery-window 30d", rule.bucket, to.peer))
}

pub(super) async fn free(State(replicator): State<Arc<Replicator>>, Query(asked): Query<Removal>) -> Response {
    let freed = async {
        let store = Recovery(&**replicator.store());
        let (bucket, dry_run, after) = (asked.bucket.clone(), asked.dry_run, asked.step()?);

        let Freed { versions, bytes, unsent, locked, next } = if let Some(time) = &asked.written_after {
            let after_millis = replicator.restores.time(time)?;
            store.free_written(FreeWritten { bucket, after_millis, dry_run, after }).await?
        } else {
            let age_millis = u64::from(asked.older_than_days) * DAY_MILLIS;
            let before_millis =
                if age_millis == 0 { u64::MAX } else { replicator.now_millis().saturating_sub(age_millis) };
            store.free(Free { bucket, before_millis, dry_run, after }).await?
        };
        Ok::<_, AdminError>(RemovalStep { versions, bytes, unsent, locked, ..step_of(&replicator, next) })
    };
    RouteGroup::Store.respond(freed.await)
}

fn step_of(replicator: &Replicator, next: Option<impl Serialize>) -> RemovalStep {
    let next = next.map(|it| serde_json::json!(it).to_string());
    RemovalStep { site: replicator.site_id.clone(), next, ..RemovalStep::default() }
}

