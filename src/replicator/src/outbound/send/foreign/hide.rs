//! Applies permanent deletes at a versioned S3 target, which could not undo them. The deleted object stays there, and a cover
//! (`link/cover.rs`) hides it if clients would read it. Only delete markers are removed.
//!
//! The map's entry for a deleted version has the state [`HIDDEN`]. That of a repeated version points to its cover and has the
//! cover's date. `plan` decides from the listing, the map and the key's history alone, so every step can be repeated.
pub(super) mod plan;

use super::known::Known;
use super::{End, Failed, includes_birth, send};
use crate::outbound::send::push::Route;
use futures::FutureExt;
use isthmus_journal::Mapped;
use isthmus_link::cover::{self, MARKER};
use isthmus_link::hiding::History;
use isthmus_link::{Outcome, Settings};
use plan::{Cover, HIDDEN, Stack};
use storage_model::version::{Hlc, Version, VersionKind};

/// Applies the permanent delete of an object or a delete marker.
pub(super) async fn purge(
    end: &End,
    route: &Route,
    settings: &Settings,
    known: &mut Known<'_>,
    version: &Version,
) -> Result<Outcome, Failed> {
    send::forget_upload(end, known, version).await?;
    let history = route.history(&version.key).await?;
    let is_disposable = cover::is_disposable(&version.key);
    let is_out_of_sight = !is_disposable && is_below_current(known, &history, version);
    if !is_out_of_sight {
        known.refresh_from_target().await?;
    }

    let row = known.locate(version).await?.filter(|row| row.state != HIDDEN || is_disposable);
    let mut has_changed = row.is_some();
    match row {
        Some(row) if is_disposable => remove(end, known, version, &row).await?,
        Some(row) => known.set(Mapped { state: HIDDEN, ..row }).await?,
        None => {}
    }
    if !is_out_of_sight {
        has_changed |= settle(end, route, settings, known, &history).await?;
    }
    Ok(if has_changed { Outcome::Applied } else { Outcome::AlreadyPresent })
}

/// Whether the map shows an object below the current version, so that its delete needs no request.
fn is_below_current(known: &Known<'_>, history: &History, version: &Version) -> bool {
    let is_object = version.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::Object);
    let current = history.current().and_then(|current| known.of(current.id));
    // A delete that is already recorded comes from a retry or a repair, which must look at the target.
    let is_below = |row: &Mapped| row.state != HIDDEN && current.is_some_and(|current| current.born > row.born);
    is_object && known.of(version.id).is_some_and(is_below)
}

/// Whether a live version may end up below a cover or a hidden version, or makes a covering marker unnecessary.
pub(super) fn may_disturb(known: &Known<'_>, version: &Version) -> bool {
    let born = version.birth.as_ref().map_or(0, |birth| birth.order.hlc.bits());
    known.rows().any(|row| row.version_id == MARKER || row.born > born)
}

/// Makes clients of the target read what they would if its hidden versions were gone. Returns whether that changed the target.
pub(super) async fn settle(
    end: &End,
    route: &Route,
    settings: &Settings,
    known: &mut Known<'_>,
    history: &History,
) -> Result<bool, Failed> {
    let is_repeated =
        |version: &Version| known.of(version.id).is_some_and(|row| plan::cover_date(row, version).is_some());
    let hides_something = known.rows().any(|row| row.state == HIDDEN) || history.versions().iter().any(is_repeated);
    if !hides_something {
        return Ok(false);
    }

    let listed = known.take_listing().await?;
    let stack = Stack::new(&listed, &Vec::from_iter(known.rows().cloned()), history);
    // The target may have expired the previous version, or never got it.
    let can_send = |version: &Version| {
        let has_customer_key =
            version.birth.as_ref().is_some_and(|it| it.encryption.is_some() && !it.is_sealed_by_store());
        settings.existing_objects && includes_birth(settings, version) && !has_customer_key
    };
    let cover = stack.cover(history, can_send);
    let millis = stack.next_millis();
    let key = known.key().to_owned();
    let blank = Version::blank(&key, MARKER);
    let top_marker = stack.top_marker();

    // The marker on top goes last, so that clients read no hidden version in between.
    let (on_top, below): (Vec<&Mapped>, Vec<&Mapped>) =
        stack.spare_markers().into_iter().partition(|row| Some(row.remote_id.as_str()) == top_marker);
    let mut has_changed = !below.is_empty();
    for row in below {
        remove(end, known, history.find(row.version_id).unwrap_or(&blank), row).await?;
    }

    match cover {
        Some(Cover::Marker) => {
            let remote_id = match top_marker {
                Some(remote_id) => remote_id.to_owned(),
                None => {
                    has_changed = true;
                    send::marker(end, known, &cover::of(&cover::marker(&key), millis)).await?
                }
            };
            if known.of(MARKER).is_none_or(|row| row.remote_id != remote_id) {
                let born = Hlc::from_millis(millis).bits();
                known.set(Mapped { key, version_id: MARKER, remote_id, born, state: HIDDEN }).await?;
            }
            // A removed marker that stays has become the cover.
            for row in on_top {
                if row.version_id != MARKER {
                    known.remove(row.version_id).await?;
                }
            }
            return Ok(has_changed);
        }
        Some(Cover::Object(original)) => {
            has_changed = true;
            send::repeat(end, route, settings, known, original, millis).boxed().await?;
        }
        None => {}
    }

    for row in on_top {
        has_changed = true;
        remove(end, known, history.find(row.version_id).unwrap_or(&blank), row).await?;
    }
    Ok(has_changed)
}

async fn remove(end: &End, known: &mut Known<'_>, version: &Version, row: &Mapped) -> Result<(), Failed> {
    known.check_lease()?;
    end.target.purge(version, &row.remote_id).await?;
    known.remove(row.version_id).await
}
