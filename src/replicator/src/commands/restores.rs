//! Shows a bucket's past, and starts and cancels its restores.
use crate::Replicator;
use crate::error::AdminError;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_report::failover::Role;
use isthmus_report::history::{KeptVersions, PastFolder, Timeline};
use isthmus_report::restore::{RestoreReport, RestoreRequest};
use serde::Deserialize;
use storage_core::bucket_pattern::selects;

/// The parameters of the commands. Each uses those that it needs.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Selection {
    bucket: String,
    prefix: String,
    from: Option<String>,
    after: Option<String>,
    since: Option<String>,
    until: Option<String>,
    at: String,
}

pub async fn start(replicator: &Replicator, request: RestoreRequest) -> Result<RestoreReport, AdminError> {
    let mut standby = replicator.failover.reports().into_iter().filter(|it| request.apply && it.role == Role::Standby);
    let active = standby.find(|it| selects(&it.include, &it.exclude, request.target())).and_then(|it| it.active_site);
    if let Some(site) = active {
        let otherwise = ", or if that has an external store, first run `isthmus failover switch` to this site";
        return Err(AdminError::Conflict(format!("this site is a standby; run the restore at {site}{otherwise}")));
    }

    replicator.restores.start(request, None).await
}

pub async fn list(replicator: &Replicator, selection: Selection) -> Result<Vec<RestoreReport>, AdminError> {
    replicator.jobs.reload().await?;
    let mut all = replicator.jobs.restores();
    all.retain(|restore| restore.request.target() == selection.bucket);
    Ok(all)
}

/// Cancels the running restores of a bucket, and returns their number.
pub async fn cancel(replicator: &Replicator, selection: Selection) -> Result<usize, AdminError> {
    let mut running = list(replicator, selection).await?;
    running.retain(|restore| restore.state.is_running());
    for restore in &running {
        replicator.jobs.cancel_restore(&restore.id).await?;
    }
    Ok(running.len())
}

pub async fn timeline(replicator: &Replicator, selection: Selection) -> Result<Timeline, AdminError> {
    let Selection { bucket, prefix, from, after, since, until, .. } = selection;
    let keys = replicator.restores.site.history(&bucket, from.as_deref()).keys(&prefix, after.as_deref());
    let is_zoomed = since.is_some() || until.is_some();
    let time = |text: Option<String>, default| text.map_or(Ok(default), |text| replicator.restores.time(&text));

    let mut timeline = keys.timeline(time(since, 0)?..=time(until, u64::MAX)?).await?;
    if !is_zoomed {
        timeline.merge_actions();
    }
    Ok(timeline)
}

pub async fn folder(replicator: &Replicator, selection: Selection) -> Result<PastFolder, AdminError> {
    let Selection { bucket, prefix, after, at, .. } = selection;
    let keys = replicator.restores.site.history(&bucket, None).keys(&prefix, after.as_deref());
    keys.folder(replicator.restores.time(&at)?).await
}

pub async fn kept(replicator: &Replicator, selection: Selection) -> Result<KeptVersions, AdminError> {
    let history = replicator.restores.site.history(&selection.bucket, None);
    history.kept(&selection.prefix, selection.after.as_deref()).await
}

pub async fn deleted_buckets(replicator: &Replicator) -> Result<Vec<String>, AdminError> {
    let all = RecoverableData(&**replicator.local_store()).usage().await?;
    Ok(all.into_iter().filter(|usage| usage.is_deleted).map(|usage| usage.bucket).collect())
}
