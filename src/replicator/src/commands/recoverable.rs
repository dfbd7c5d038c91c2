//! Reports on the space of buckets, and frees what their recovery windows hold.
//!
//! Each request that frees or erases does one bounded step at one site, and the caller repeats it.
pub mod erase;
mod partners;

use crate::Replicator;
use crate::error::AdminError;
use futures::future::OptionFuture;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_report::recoverable::{RecoverableBucket, RecoverableReport, RemovalStep};
use isthmus_report::space::{BucketSpace, SpaceUsed};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::lifecycle::Amount;
use storage_core::shared_buckets::UNLIMITED_DAYS;
use storage_object::lifecycle::Place;
use storage_object::recovery_window::{
    self, Counted, Free, FreeOld, FreeWritten, Freed, FreedOld, Position, Recoverable,
};
use tokio::time::timeout;

const USAGE_TIMEOUT: Duration = Duration::from_secs(2);
const DAY_MILLIS: u64 = 86_400_000;

/// The parameters of both commands, and the request to a peer.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Removal {
    bucket: String,
    key: String,
    /// A JSON array, because a query has no lists.
    more_keys: Option<String>,
    is_prefix: bool,
    through_millis: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    spares_future: bool,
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

/// Reports on the windows and, `with_space`, on all that the buckets hold.
pub(super) async fn report(replicator: &Replicator, with_space: bool) -> RecoverableReport {
    let mut report = RecoverableReport::default();
    if replicator.local_store().external().is_some() {
        return report;
    }

    let store = RecoverableData(&**replicator.local_store());
    let counts = OptionFuture::from(with_space.then(|| timeout(USAGE_TIMEOUT, store.space())));
    let (usage, counts) = tokio::join!(timeout(USAGE_TIMEOUT, store.usage()), counts);
    match usage {
        Ok(Ok(all)) => {
            // The store has read its clock earlier, so a full history is not shorter than its window by this one.
            let live = all.iter().filter(|it| !it.is_deleted);
            if let Some((since, bucket)) = live.filter_map(|it| Some((it.complete_since_millis?, &it.bucket))).max() {
                report.history_seconds =
                    Some(replicator.status.clock.now_millis().saturating_sub(since).div_ceil(1_000));
                report.history_bucket = Some(bucket.clone());
            }

            for Recoverable { bucket, is_deleted, days, versions, bytes, limit_bytes, is_at_limit, .. } in all {
                let is_unlimited = days == Some(UNLIMITED_DAYS);
                let days = if is_unlimited { None } else { days };
                let row = RecoverableBucket {
                    bucket,
                    is_deleted,
                    days,
                    is_unlimited,
                    versions,
                    bytes,
                    limit_bytes,
                    is_at_limit,
                };
                report.buckets.push(row);
            }
            report.buckets.sort_by_key(|it| std::cmp::Reverse(it.bytes));
            if let Some(Ok(Ok(Some(counts)))) = counts {
                report.space = Some(space(counts, &report.buckets));
            }
        }
        Ok(Err(error)) => report.unknown = Some(error.to_string()),
        Err(_) => report.unknown = Some("the store has not answered".into()),
    }

    let has_window = !replicator.members.windows.lock().is_empty();
    let has_earlier_store = *replicator.members.has_default_windows.lock() == Some(false);
    if has_window {
        report.unknown = replicator.members.store_error.lock().clone().or(report.unknown);
    } else if has_earlier_store {
        report.adopt_with = adoption(replicator);
    }
    report
}

/// Joins the store's counts with what the windows keep, which includes deleted buckets.
fn space(counts: Vec<recovery_window::BucketSpace>, windows: &[RecoverableBucket]) -> Vec<BucketSpace> {
    let mut all = BTreeMap::new();
    for recovery_window::BucketSpace { bucket, counted } in counts {
        let used =
            |of: fn(Counted) -> Amount| counted.map(of).map(|it| SpaceUsed { count: it.versions, bytes: it.bytes });
        let current = used(|it| it.current);
        let old = used(|it| it.noncurrent);
        let uploads = used(|it| it.uploads);
        let counted_at = counted.map(|it| it.at_millis);
        all.insert(bucket.clone(), BucketSpace { bucket, current, old, uploads, counted_at, ..BucketSpace::default() });
    }

    // A name that the store has not counted is that of a deleted bucket, which holds only recoverable data.
    let empty = || Some(SpaceUsed::default());
    let deleted =
        BucketSpace { is_deleted: true, current: empty(), old: empty(), uploads: empty(), ..BucketSpace::default() };
    for kept in windows.iter().filter(|it| it.versions > 0) {
        let row = all.entry(kept.bucket.clone());
        let row = row.or_insert_with(|| BucketSpace { bucket: kept.bucket.clone(), ..deleted.clone() });
        row.recoverable = SpaceUsed { count: kept.versions, bytes: kept.bytes };
    }
    all.into_values().collect()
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

/// Where freeing continues. The old versions come first.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FreeStep {
    Old(Option<Place>),
    Kept(Option<Position>),
}

/// Runs one step of freeing.
pub async fn free(replicator: &Replicator, asked: Removal) -> Result<RemovalStep, AdminError> {
    let store = RecoverableData(&**replicator.local_store());
    let bucket = asked.bucket.clone();
    let dry_run = asked.dry_run;

    if let Some(time) = &asked.written_after {
        let request =
            FreeWritten { bucket, after_millis: replicator.restores.time(time)?, dry_run, after: asked.step()? };
        let Freed { versions, bytes, unsent, locked, next } = store.free_written(request).await?;
        return Ok(RemovalStep { versions, bytes, unsent, locked, ..step_of(replicator, next) });
    }

    // Without an age, everything is freed, whatever this process's clock says.
    let age_millis = u64::from(asked.older_than_days) * DAY_MILLIS;
    let before_millis = if age_millis == 0 { u64::MAX } else { replicator.now_millis().saturating_sub(age_millis) };
    Ok(match asked.step()?.unwrap_or(FreeStep::Old(None)) {
        FreeStep::Old(place) => {
            let FreedOld { amount: Amount { versions, bytes }, locked, waiting, next } =
                store.free_old(FreeOld { bucket, before_millis, dry_run, place }).await?;
            let next = if next.is_some() { FreeStep::Old(next) } else { FreeStep::Kept(None) };
            RemovalStep { versions, bytes, locked, waiting, ..step_of(replicator, Some(next)) }
        }
        FreeStep::Kept(after) => {
            let Freed { versions, bytes, unsent, locked, next } =
                store.free(Free { bucket, before_millis, dry_run, after }).await?;
            RemovalStep {
                versions,
                bytes,
                unsent,
                locked,
                ..step_of(replicator, next.map(|it| FreeStep::Kept(Some(it))))
            }
        }
    })
}

fn step_of(replicator: &Replicator, next: Option<impl Serialize>) -> RemovalStep {
    let next = next.map(|it| serde_json::json!(it).to_string());
    RemovalStep { site: replicator.site_id.clone(), next, ..RemovalStep::default() }
}
