//! Previews what new recovery and history windows would change in each bucket. It writes nothing.
use super::classes;
use super::rounds::Rounds;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::preview::{OldVersions, ProposedWindows, WindowEffect};
use storage_core::shared_buckets::{Overrides, Subject, UNLIMITED_DAYS, Window, Windows};
use storage_core::team_buckets::Classes;
use storage_model::version::Hlc;
use storage_object::bucket::state::{Sharing, StoredBucket};
use storage_object::{Error, Versioning};
use tokio::time::Instant;

/// For how long versions are counted, in all buckets together. An operator's command waits for it.
const COUNT_MAX: Duration = Duration::from_secs(4);

/// Returns the effect on each bucket whose windows would change, if the site's resources had exactly these.
pub async fn effects(
    rounds: &Rounds,
    all: &[ProposedWindows],
    named: BTreeMap<String, Overrides>,
) -> Result<Vec<WindowEffect>, Error> {
    let objects = &rounds.handler.objects;
    let classes = Box::pin(classes::load(objects)).await?;
    let now = objects.clock.present();
    let windows = Windows { general: all.iter().filter_map(recovery_window).collect(), named };
    let flows = rounds.state.lock().flows.clone();

    let mut changing = Vec::new();
    for bucket in objects.buckets.list().await? {
        if rounds.purpose(&bucket.name).is_some() || bucket.is_migrating() {
            continue;
        }
        let held = match objects.buckets.stored_bucket(&bucket.name).await {
            Err(Error::NoSuchBucket(_)) => continue,
            held => held?,
        };
        let is_versioned = bucket.versioning == Versioning::Enabled;
        let has_flow = flows.as_ref().is_some_and(|it| it.default_days(&bucket.name, is_versioned, &[]).is_some());
        let proposed = with_windows(&held, all, &windows, &classes, has_flow, objects.origin().as_str(), now);
        changing.extend(proposed.map(|proposed| (bucket.versioning, recovery_days(&held), proposed)));
    }

    let deadline = Instant::now() + COUNT_MAX;
    let mut effects = Vec::new();
    for (index, (versioning, earlier_days, proposed)) in changing.iter().enumerate() {
        let bucket = &proposed.bucket;
        let days = recovery_days(proposed);
        let gets_limit = *earlier_days == Some(UNLIMITED_DAYS) && days != *earlier_days;
        let effect = WindowEffect {
            bucket: bucket.name.clone(),
            enables_versioning: *versioning != Versioning::Enabled,
            limited_to_days: if gets_limit { days } else { None },
            quota_bytes: bucket.quota.bytes,
            quota_objects: bucket.quota.objects,
            ..WindowEffect::default()
        };
        let Some(limit) = proposed.history_limit() else {
            let has_effect = bucket.keeps_versions() || gets_limit;
            effects.extend(has_effect.then_some(WindowEffect { keeps_versions: true, ..effect }));
            continue;
        };

        // One large bucket must leave time for those after it.
        let now = Instant::now();
        let share = deadline.saturating_duration_since(now) / if index + 1 < changing.len() { 2 } else { 1 };
        let old_versions = Box::pin(objects.lifecycles.old_versions(proposed, now + share)).await?;
        let has_none = *versioning == Versioning::Unversioned;
        let none = OldVersions { is_complete: true, ..OldVersions::default() };

        effects.push(WindowEffect {
            days: limit.days,
            spares_history: limit.spares_until.is_some(),
            old_versions: old_versions.map(|counted| if has_none { none } else { counted }),
            ..effect
        });
    }
    Ok(effects)
}

fn recovery_days(held: &StoredBucket) -> Option<u32> {
    Some(held.sharing.as_ref()?.recovery?.days)
}

fn recovery_window(proposed: &ProposedWindows) -> Option<Window> {
    let ProposedWindows { include, exclude, recovery_days, history_days } = proposed.clone();
    Some(Window { include, exclude, class: None, days: recovery_days?, history_days })
}

/// Returns the bucket with the proposed windows, or `None` if there is nothing to say about them. `has_flow` says whether a
/// written rule or grant replicates it.
fn with_windows(
    held: &StoredBucket,
    all: &[ProposedWindows],
    windows: &Windows,
    classes: &Classes,
    has_flow: bool,
    site: &str,
    now: Hlc,
) -> Option<StoredBucket> {
    let bucket = &held.bucket.name;
    let class = held.team().map(|team| team.class.clone());
    let mut sharing = held.sharing.as_deref().cloned().unwrap_or_else(Sharing::default);
    let had_explicit_window = sharing.has_explicit_window();

    // The site's own length is in `windows` if it stays.
    sharing.declare_days(None, site, now);
    let effective = windows.effective(Subject {
        class: class.as_deref(),
        saved_class_window: class.as_ref().and_then(|class| classes.get(class)?.window.as_ref()),
        shared_history_days: all.iter().filter(|it| it.selects(bucket)).filter_map(|it| it.history_days).max(),
        is_replicated: has_flow || sharing.is_selected,
        ..sharing.subject(&held.bucket)
    });

    let mut proposed = held.clone();
    sharing.set_windows(&mut proposed.bucket, &effective, now);
    proposed.sharing = Some(Arc::new(sharing));
    let gets_window = effective.is_explicit && !had_explicit_window;
    let ignores_history_window =
        effective.keeps_versions && all.iter().any(|it| it.selects(bucket) && it.history_days.is_some());
    (gets_window || ignores_history_window || proposed.history_limit() != held.history_limit()).then_some(proposed)
}
