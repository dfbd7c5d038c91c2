//! Reports on the space of recovery windows, frees it early, and erases objects here and at peers.
//!
//! Each request does one bounded step at one site, and the caller repeats it. A peer may erase only where its
//! administrators are administrators anyway. Any other peer of the bucket just learns how much is left.
use crate::Replicator;
use axum::extract::{Query, State};
use axum::response::Response;
use isthmus_peer::channel::{CallError, Caller};
use isthmus_report::recoverable::{RecoverableBucket, RecoverableReport, RemovalStep};
use isthmus_routes::error::{AdminError, RouteGroup};
use isthmus_store::recovery::Recovery;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_object::recovery::{Erase, Erased, Free, FreeWritten, Freed, Recoverable};

const TOPIC: &str = "erase";
const STEP_TIMEOUT: Duration = Duration::from_secs(100);
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);
const DAY_MILLIS: u64 = 86_400_000;

/// The parameters of both commands, and the request to a peer.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Removal {
    bucket: String,
    key: String,
    is_prefix: bool,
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

pub(super) async fn erase(State(replicator): State<Arc<Replicator>>, Query(mut asked): Query<Removal>) -> Response {
    let Some(peer) = asked.peer.take() else { return RouteGroup::Store.respond(erase_here(&replicator, asked).await) };
    let set = replicator.links.applied();
    if let Some((_, to)) = set.links_of(&replicator.site).find(|(it, to)| it.bucket == asked.bucket && to.peer == peer)
    {
        asked.bucket.clone_from(&to.bucket);
    }
    let answer = if set.foreign.contains_key(&peer) {
        Err(AdminError::Conflict(format!(
            "it is an external store; delete the versions in its bucket {}",
            asked.bucket
        )))
    } else {
        let answer = replicator.channel.call::<_, RemovalStep>(&peer, TOPIC, &asked, STEP_TIMEOUT).await;
        answer.map_err(|error| AdminError::Unavailable(error.to_string()))
    };
    RouteGroup::Store.respond(answer)
}

async fn erase_here(replicator: &Replicator, asked: Removal) -> Result<RemovalStep, AdminError> {
    let (step, peers) = (asked.step()?, peers_of(replicator, &asked.bucket, None));
    let Removal { bucket, key, is_prefix, dry_run, .. } = asked;
    let request = Erase { bucket, key, is_prefix, through_millis: u64::MAX, dry_run, step };
    let Erased { versions, bytes, locked, remaining, next } = Recovery(&**replicator.store()).erase(request).await?;
    Ok(RemovalStep { versions, bytes, locked, remaining, peers, ..step_of(replicator, next) })
}

/// Returns the Peer names, by site ID, of those that replicate any part of a bucket, or all keys that begin with `key`.
fn peers_of(replicator: &Replicator, bucket: &str, key: Option<&str>) -> BTreeMap<String, String> {
    let set = replicator.links.applied();
    let covers = |prefix: &str| key.is_none_or(|key| key.starts_with(prefix));
    // A deleted bucket has neither rules nor grants, and its class is no longer known.
    let is_unlisted = key.is_none() && set.links_of(&replicator.site).all(|(rule, _)| rule.bucket != bucket);
    let mut names = replicator.members.select(|it, _| {
        (it.buckets.contains(bucket) || is_unlisted && !it.classes.is_empty()).then(|| it.peer.clone())
    });
    let links = set.links_of(&replicator.site).filter(|(rule, _)| rule.bucket == bucket && covers(&rule.filter.prefix));
    names.extend(links.map(|(_, to)| to.peer.clone()));
    let senders = set.peers.values().filter(|peer| peer.grant(bucket).is_some_and(|grant| covers(&grant.prefix)));
    names.extend(senders.map(|peer| peer.name.clone()));
    names.into_iter().map(|name| (set.peers.get(&name).map_or(&name, |peer| &peer.site_id).clone(), name)).collect()
}

/// Answers the peers from now on.
pub(super) fn serve(replicator: &Arc<Replicator>) {
    let site = replicator.clone();
    replicator.channel.serve(TOPIC, move |caller, asked| answer(site.clone(), caller, asked));
}

async fn answer(replicator: Arc<Replicator>, caller: Caller, mut asked: Removal) -> Result<RemovalStep, CallError> {
    let (peer, bucket) = (caller.peer, asked.bucket.clone());
    replicator.channel.until_released(&peer).await?;
    if !peers_of(&replicator, &bucket, Some(&asked.key)).contains_key(&caller.site) {
        return Err(CallError::Refused("it does not replicate all of these keys with this site".into()));
    }
    let may_erase = replicator.members.with(&peer, |member, known| {
        // A bucket in conflict may be an unrelated one.
        let is_same =
            known.buckets.as_ref().is_some_and(|all| all.buckets.get(&bucket).is_none_or(|it| it.binding.is_some()));
        is_same
            && member.accounts
            && member.sends
            && member.receives
            && member.buckets.contains(&bucket)
            && !member.is_suspended
    });
    // So may one that its class keeps from the peer.
    let mut sharers = BTreeSet::from([peer.clone()]);
    replicator.restores.site.confine(&bucket, &mut sharers).await;
    let needs_administrator = may_erase != Some(true) || sharers.is_empty();
    asked.dry_run |= needs_administrator;
    if !asked.dry_run && asked.step.is_none() {
        storage_core::warn!(peer, bucket, "Erasing objects at the request of a peer's administrator.");
    }
    match erase_here(&replicator, asked).await {
        Ok(step) => Ok(RemovalStep { needs_administrator, ..step }),
        // Without a bucket, the drives have not been checked.
        Err(AdminError::NotFound(_)) => Ok(RemovalStep { needs_administrator: true, ..RemovalStep::default() }),
        Err(error) => Err(CallError::Unavailable(error.to_string())),
    }
}
