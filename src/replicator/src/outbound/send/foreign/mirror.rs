//! Replicates to a target that holds only the current object of each key. Any change to a key brings the target up to
//! date with the key's history, so changes may be repeated or come in any order.
use super::known::Known;
use super::{End, Failed, is_copy, send, update};
use crate::outbound::send::push::Route;
use futures::FutureExt;
use isthmus_backend::s3::refusal::protection;
use isthmus_backend::s3::{Error, Identity};
use isthmus_backend::{self as store, Store};
use isthmus_journal::Mapped;
use isthmus_link::hiding::History;
use isthmus_link::project::Projection;
use isthmus_link::reconcile::Item;
use isthmus_link::{Outcome, Settings, is_delete};
use std::cmp::Ordering;
use storage_model::version::{Version, VersionId};

/// Orders a version relative to a replica's source. IDs decide no order, because all null versions have the same one.
fn position(version: &Version, held: &Identity) -> Option<Ordering> {
    let order = &version.birth.as_ref()?.order;
    // A version that was restored from the replica has the restoring site as its origin.
    if (order.version_id, order.hlc.bits()) == (held.version_id, held.born) {
        return Some(Ordering::Equal);
    }
    Some((order.hlc.bits(), order.origin.as_str()).cmp(&(held.born, held.site.as_str())))
}

/// Returns the object that the target should hold, or the delete that removes `held`. `None` leaves the target as it is.
fn wanted<'a>(rule: &Projection, history: &'a History, held: Option<&Identity>) -> Option<&'a Version> {
    let is_sent = |it: &Version| !is_copy(it) && rule.item(it).is_some_and(|item| item.hash.is_some());
    let is_ours = |it: &Version| rule.forward_all || it.birth.as_ref().is_some_and(|it| it.order.origin == rule.source);
    // Another site's marker counts, because its own link may have deleted the object.
    let hides =
        |it: &Version| it.is_delete_marker() && !it.is_expiry_marker() && rule.delete_markers && rule.tags.is_empty();
    let newest = history.versions().iter().find(|it| it.is_live() && (is_sent(it) && is_ours(it) || hides(it)));
    let Some(held) = held else { return newest.filter(|it| !it.is_delete_marker()) };
    let is_held = |it: &Version| it.id == held.version_id || position(it, held) == Some(Ordering::Equal);
    match history.versions().iter().find(|it| it.purged().is_some() && is_held(it) && is_sent(it)) {
        Some(tombstone) => newest.or(Some(tombstone)),
        None => newest.filter(|it| is_sent(it) && position(it, held) >= Some(Ordering::Equal)),
    }
}

/// Returns the only version of a key that can be missing at a target which holds the sorted items `there`.
pub(crate) async fn expected(
    store: &dyn Store,
    (bucket, key): (&str, &str),
    rule: &Projection,
    there: &[Item],
) -> Result<Option<VersionId>, store::Error> {
    let versions = store.stretch(bucket, key, None, 1).await?.versions;
    let history = History::new(versions.into_iter().filter(|version| version.key == key).collect());
    let index = there.binary_search_by(|item| item.key.as_str().cmp(key)).ok();
    let held = index.and_then(|index| history.find(there[index].version_id)?.birth.as_ref()).map(Identity::of);
    Ok(wanted(rule, &history, held.as_ref()).map(|version| version.id))
}

pub(super) async fn push(end: &End, route: &Route, settings: &Settings, change: &Version) -> Result<Outcome, Failed> {
    let mut known = Known::load(end, route, &change.key).await?;
    let (held, source) = end.target.current(&change.key).await?.unzip();
    let source = source.flatten();
    let history = route.history(&change.key).await?;
    let version = wanted(&Projection::of(settings), &history, source.as_ref());
    if !change.is_live() || version.is_none_or(|it| it.id != change.id) {
        send::forget_upload(end, &known, change).await?;
    }
    let Some(version) = version else { return Ok(Outcome::Superseded) };
    let position = source.as_ref().and_then(|source| position(version, source));
    // Only a delete may remove data, because the link counts only deletes towards a mass delete.
    if (is_delete(version) || position == Some(Ordering::Less)) && !is_delete(change) {
        return Ok(Outcome::Superseded);
    }
    let outdated: Vec<VersionId> =
        known.rows().map(|row| row.version_id).filter(|id| *id != version.id || is_delete(version)).collect();
    for id in outdated {
        known.remove(id).await?;
    }
    known.check_lease()?;
    match (held, source) {
        (Some(held), Some(_)) if is_delete(version) => end.target.purge(version, &held.remote_id).await?,
        (Some(held), Some(source)) if position == Some(Ordering::Equal) && !end.target.differs(&held, version) => {
            if known.of(version.id).is_none_or(|row| row.remote_id != held.remote_id) {
                let (key, remote_id) = (held.key, held.remote_id);
                known.set(Mapped { key, version_id: version.id, remote_id, born: source.born, state: 0 }).await?;
            }
            return update(end, settings, &mut known, version, version).await;
        }
        (Some(held), None) if version.birth.as_ref().is_some_and(|birth| birth.etag != held.etag) => {
            let why = "this version would overwrite an object that isthmus did not write; move or delete that object at \
                       the target, and run `isthmus rule retry --all`";
            return Err(Error::Refused(why.into()).into());
        }
        (Some(held), Some(_)) if end.take_replaceable(&change.key) => {
            match send::version(end, route, settings, &mut known, version).boxed().await {
                // Azure overwrites neither an archived blob nor one whose retention has ended, but deletes both.
                Err(Failed::S3(error)) if protection(&error).is_some() => {
                    known.check_lease()?;
                    end.target.purge(version, &held.remote_id).await?;
                    send::version(end, route, settings, &mut known, version).boxed().await?;
                }
                sent => sent?,
            }
        }
        _ => send::version(end, route, settings, &mut known, version).await?,
    }
    Ok(Outcome::Applied)
}
