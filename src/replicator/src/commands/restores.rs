//! Shows a bucket's past, and starts and cancels its restores.
use crate::Replicator;
use crate::error::AdminError;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_report::failover::Role;
use isthmus_report::history::{KeptVersions, PastFolder, Timeline};
use isthmus_report::restore::{PlannedKeys, RestoreReport, RestoreRequest};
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
    id: String,
    into: Option<String>,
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

/// Lists a page of the keys of a plan. The caller was authorized for the buckets and the prefix that it has named, so they
/// must be those of the plan.
pub async fn planned_keys(replicator: &Replicator, selection: Selection) -> Result<PlannedKeys, AdminError> {
    let Selection { id, bucket, prefix, into, after, .. } = selection;
    replicator.jobs.reload().await?;

    let is_meant = |it: &RestoreReport| {
        let request = &it.request;
        it.id == id
            && it.state.is_plan()
            && request.bucket == bucket
            && request.prefix == prefix
            && request.into == into
    };
    let Some(plan) = replicator.jobs.restores().into_iter().find(is_meant) else {
        return Err(AdminError::NotFound(format!("this site has no plan {id} of these keys; make a new plan")));
    };
    replicator.restores.site.planned_keys(&plan, after.as_deref()).await
}

/// Cancels the running restores of a bucket, and returns their number.
pub async fn cancel(replicator: &Replicator, selection: Selection) -> Result<usize, AdminError> {
    let mut running = list(replicator, selection).await?;
    running.retain(|restore| restore.state.is_running());
    for restore in &running {
        replicator.jobs.cancel_restore(&restore.id, None).await?;
    }
    Ok(running.len())
}

pub async fn timeline(replicator: &Replicator, selection: Selection) -> Result<Timeline, AdminError> {
    let Selection { bucket, prefix, from, after, since, until, .. } = selection;
    let keys = replicator.restores.site.history(&bucket, from.as_deref()).keys(&prefix, after.as_deref());
    let is_zoomed = since.is_some() || until.is_some();
    let time = |text: Option<String>, default| text.map_or(Ok(default), |text| replicator.restores.time(&text));

    let mut timeline = keys.timeline(time(since, 0)?..=time(until, u64::MAX)?).await?;
    timeline.deleted_at = replicator.restores.site.deleted_at(&bucket, from.as_deref()).await?;
    if !is_zoomed {
        timeline.merge_actions();
    }
    Ok(timeline)
}

pub async fn folder(replicator: &Replicator, selection: Selection) -> Result<PastFolder, AdminError> {
    let Selection { bucket, prefix, after, at, .. } = selection;
    let keys = replicator.restores.site.history(&bucket, None).keys(&prefix, after.as_deref());
    let mut page = keys.folder(replicator.restores.time(&at)?).await?;
    replicator.restores.site.note_changes_since(&bucket, &mut page).await?;
    Ok(page)
}

pub async fn kept(replicator: &Replicator, selection: Selection) -> Result<KeptVersions, AdminError> {
    let history = replicator.restores.site.history(&selection.bucket, None);
    history.kept(&selection.prefix, selection.after.as_deref()).await
}

pub async fn deleted_buckets(replicator: &Replicator) -> Result<Vec<String>, AdminError> {
    let all = RecoverableData(&**replicator.local_store()).usage().await?;
    Ok(all.into_iter().filter(|usage| usage.is_deleted).map(|usage| usage.bucket).collect())
}
