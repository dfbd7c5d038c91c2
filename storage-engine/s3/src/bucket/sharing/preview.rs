//! Finds out what new windows would change in each bucket. It writes nothing.
use super::classes;
use super::rounds::Rounds;
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::preview::{OldVersions, ProposedWindows, WindowEffect};
use storage_core::team_buckets::Classes;
use storage_model::version::Hlc;
use storage_object::bucket::state::{Sharing, StoredBucket};
use storage_object::{Error, Versioning};
use tokio::time::Instant;

/// For how long versions are counted, in all buckets together. An operator's command waits for it.
const COUNT_MAX: Duration = Duration::from_secs(4);

/// Returns the effect on each bucket whose windows would change, if the site's resources had exactly these.
pub async fn effects(rounds: &Rounds, all: &[ProposedWindows]) -> Result<Vec<WindowEffect>, Error> {
    let objects = &rounds.handler.objects;
    let classes = Box::pin(classes::load(objects)).await?;
    let now = objects.clock_reading();

    let mut changing = Vec::new();
    for bucket in objects.buckets().await? {
        if rounds.purpose(&bucket.name).is_some() || bucket.is_migrating() {
            continue;
        }
        let held = match objects.stored_bucket(&bucket.name).await {
            Err(Error::NoSuchBucket(_)) => continue,
            held => held?,
        };
        changing.extend(with_windows(&held, all, &classes, now));
    }

    let deadline = Instant::now() + COUNT_MAX;
    let mut effects = Vec::new();
    for (index, proposed) in changing.iter().enumerate() {
        let Some(limit) = proposed.history_limit() else { continue };
        let bucket = &proposed.bucket;

        // One large bucket must leave time for those after it.
        let now = Instant::now();
        let share = deadline.saturating_duration_since(now) / if index + 1 < changing.len() { 2 } else { 1 };
        let old_versions = Box::pin(objects.old_versions(proposed, now + share)).await?;
        let has_none = bucket.versioning == Versioning::Unversioned;
        let none = OldVersions { is_complete: true, ..OldVersions::default() };

        effects.push(WindowEffect {
            bucket: bucket.name.clone(),
            enables_versioning: bucket.versioning != Versioning::Enabled,
            days: limit.days,
            spares_history: limit.spares_until.is_some(),
            old_versions: old_versions.map(|counted| if has_none { none } else { counted }),
            quota_bytes: bucket.quota.bytes,
            quota_objects: bucket.quota.objects,
        });
    }
    Ok(effects)
}

/// Returns the bucket with the proposed windows, or `None` if they do not change when its versions expire.
fn with_windows(held: &StoredBucket, all: &[ProposedWindows], classes: &Classes, now: Hlc) -> Option<StoredBucket> {
    let covering = || all.iter().filter(|it| it.selects(&held.bucket.name));
    let of_class = held.team().and_then(|team| classes.get(&team.class)?.window.as_ref());
    let recovery_days = covering().filter_map(|it| it.recovery_days).chain(of_class.map(|it| it.days)).max();
    let history_days = covering().filter_map(|it| it.history_days).chain(of_class.and_then(|it| it.history_days)).max();

    let mut sharing = held.sharing.as_deref().cloned().unwrap_or_else(Sharing::default);
    sharing.set_recovery(recovery_days, now);
    sharing.set_window(sharing.claimed_days().max(history_days), now);

    let mut proposed = held.clone();
    proposed.sharing = Some(Arc::new(sharing));
    (proposed.history_limit() != held.history_limit()).then_some(proposed)
}
