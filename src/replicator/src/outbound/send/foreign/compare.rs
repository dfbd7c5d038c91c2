//! Compares a page of keys with an external S3 target, without sending anything. It lists the target and matches
//! versions through the journal's version ID map. Unmapped versions are inspected, which also rebuilds a lost map.
use super::hide::plan::{HIDDEN, Stack};
use super::known::Known;
use super::{End, Failed, mirror};
use crate::outbound::send::claim::LinkClaim;
use futures::{StreamExt, TryStreamExt};
use isthmus_backend::Store;
use isthmus_backend::s3::list::RemoteVersion;
use isthmus_backend::s3::probe::CANARY;
use isthmus_journal::Mapped;
use isthmus_link::cover::MARKER;
use isthmus_link::hiding::History;
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{Difference, Item, KeyRange, between};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_model::version::{Origin, Version, VersionId, VersionKind};

/// Keys whose unknown versions are examined at once.
const KEYS_AT_ONCE: usize = 16;
/// The maximum number of versions that one page of a comparison reads, both from the journal's map of local to target version
/// IDs and from the target's listing.
pub const PAGE_MAX: usize = 200_000;

/// Why a page could not be compared.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Failed(String),
    /// The target has far more versions than this site in one key range.
    #[error("cannot compare: the S3 target has more than {PAGE_MAX} versions in one key range")]
    Surplus,
}

impl From<Failed> for Error {
    fn from(e: Failed) -> Self {
        Error::Failed(e.to_string())
    }
}

/// The local side of a comparison with an external S3 target.
pub struct Here<'a> {
    pub store: &'a Arc<dyn Store>,
    pub bucket: &'a str,
    pub projection: &'a Projection,
    pub claim: Arc<LinkClaim>,
}

/// Compares the local `items` of a key range with the target and returns the differences.
///
/// # Errors
/// Any [`Error`]; nothing is known about the range then.
pub async fn page(end: &End, here: &Here<'_>, range: &KeyRange, items: &[Item]) -> Result<Vec<Difference>, Error> {
    let (after, upto) = (range.after.as_deref(), range.upto.as_deref());
    // The map is read first: a version sent before the target is listed is in the list, and so counts as present.
    let rows = end.journal.mapped(&end.link, after, upto, PAGE_MAX).await.map_err(Failed::from)?;
    let listed = end.target.versions_in(after, upto, &here.projection.prefix, PAGE_MAX).await.map_err(Failed::from)?;
    let mut by_key: BTreeMap<String, Vec<RemoteVersion>> = BTreeMap::new();
    for one in listed.ok_or(Error::Surplus)? {
        by_key.entry(one.key.clone()).or_default().push(one);
    }
    if rows.len() == PAGE_MAX {
        return Err(Error::Surplus);
    }
    let mut mapped: BTreeMap<String, Vec<Mapped>> = BTreeMap::new();
    for row in rows.into_iter().filter(|row| range.contains(&row.key)) {
        mapped.entry(row.key.clone()).or_default().push(row);
    }
    let keys: BTreeSet<String> = by_key.keys().chain(mapped.keys()).cloned().collect();
    let keys = keys.into_iter().filter(|key| !key.contains(CANARY)).map(|key| {
        let (listed, rows) = (by_key.remove(&key).unwrap_or_default(), mapped.remove(&key).unwrap_or_default());
        target_items_of_key(end, here, key, listed, rows)
    });
    let keys: Vec<_> = keys.collect();
    let there: Vec<Vec<Item>> = futures::stream::iter(keys).buffer_unordered(KEYS_AT_ONCE).try_collect().await?;
    let mut there: Vec<Item> = there.into_iter().flatten().collect();
    there.sort();
    let mut differences = Vec::new();
    let mut expected: BTreeMap<String, Option<VersionId>> = BTreeMap::new();
    for difference in between(items, &there) {
        if end.target.is_mirror()
            && let Difference::OnlyHere { key, version_id, .. } = &difference
        {
            if !expected.contains_key(key) {
                let id = mirror::expected(&**here.store, (here.bucket, key.as_str()), here.projection, &there).await;
                expected.insert(key.clone(), id.map_err(Failed::from)?);
            }
            if expected[key] != Some(*version_id) {
                continue;
            }
        }
        if !is_absent_on_both(end, here, &difference).await? {
            differences.push(difference);
        }
    }
    Ok(differences)
}

/// Returns the comparison items for the target's versions of one key. They come from the version ID map, or from
/// inspecting the target if the map and the listing disagree. `listed` is ordered newest first.
async fn target_items_of_key(
    end: &End,
    here: &Here<'_>,
    key: String,
    listed: Vec<RemoteVersion>,
    rows: Vec<Mapped>,
) -> Result<Vec<Item>, Error> {
    // A replica whose data differs counts as missing. It is replaced when the version is sent again.
    let ours = here.store.versions_of(here.bucket, &key).await.map_err(Failed::from)?;
    let differs = |row: &Mapped| {
        let held = listed.iter().find(|held| held.remote_id == row.remote_id);
        let version = ours.iter().find(|version| version.id == row.version_id && version.is_live());
        held.zip(version).is_some_and(|(held, version)| end.target.differs(held, version))
    };
    let (other, mut rows): (Vec<Mapped>, Vec<Mapped>) = rows.into_iter().partition(differs);
    if !other.is_empty() {
        let mut known = Known::load_with_claim(end, here.claim.clone(), here.store.clone(), here.bucket, &key).await?;
        for row in other {
            known.remove(row.version_id).await?;
        }
    }
    let remote: BTreeSet<&str> = listed.iter().map(|s| s.remote_id.as_str()).collect();
    let mapped: BTreeSet<&str> = rows.iter().map(|row| row.remote_id.as_str()).collect();
    if remote != mapped {
        let claim = here.claim.clone();
        let mut known = Known::load_with_claim(end, claim, here.store.clone(), here.bucket, &key).await?;
        let before = rows.iter().map(|row| row.version_id).collect();
        known.learn(&listed, &before).await?;
        rows = known.rows().cloned().collect();
        for row in rows.iter_mut().filter(|row| row.state == 0) {
            if let Some(state) = state_of_found(end, here, row, &listed).await? {
                row.state = state;
                known.set(row.clone()).await?;
            }
        }
    }

    // A hidden version counts as gone. If its cover is missing, it differs from its tombstone, which a repair then sends again.
    if rows.iter().any(|row| row.state == HIDDEN) {
        let mut records = here.store.stretch(here.bucket, &key, None, 1).await.map_err(Failed::from)?.versions;
        records.retain(|record| record.key == key);
        let history = History::new(records);
        let is_exposed = Stack::new(&listed, &rows, &history).is_exposed(&history);
        rows.retain(|row| row.state != HIDDEN || is_exposed && row.version_id != MARKER);
    }
    rows.sort_by_key(|row| row.version_id);
    Ok(rows.into_iter().map(item).collect())
}

/// Converts an entry of the version ID map into a comparison item. Its hash covers everything that was sent, including locks.
fn item(row: Mapped) -> Item {
    Item { key: row.key, version_id: row.version_id, hash: Some(row.state), beside: None, purged_at: None, twin: None }
}

/// Returns the state hash of a version whose ID at the target was just discovered, if the target holds everything that
/// the link would send.
async fn state_of_found(
    end: &End,
    here: &Here<'_>,
    row: &Mapped,
    listed: &[RemoteVersion],
) -> Result<Option<u128>, Error> {
    let version = here.store.stat(here.bucket, &row.key, row.version_id).await.map_err(Failed::from)?;
    let Some(version) = version.filter(|v| v.is_live()) else { return Ok(None) };
    let Some(birth) = &version.birth else { return Ok(None) };
    let is_alike = |s: &RemoteVersion| match birth.kind {
        VersionKind::DeleteMarker => s.is_marker,
        VersionKind::Object => !s.is_marker && s.size_bytes == birth.size_bytes,
    };
    if !listed.iter().any(|s| s.remote_id == row.remote_id && is_alike(s)) {
        return Ok(None);
    }
    // Only a push finds out whether the target has the guards.
    if !version.guards().is_empty() {
        return Ok(None);
    }
    let tags = version.tags.as_ref().filter(|_| here.projection.object_tags).map(|tags| &tags.set);
    if let Some(tags) = tags
        && end.target.tags(&row.key, &row.remote_id).await.map_err(Failed::from)? != *tags
    {
        return Ok(None);
    }
    Ok(here.projection.item(&version).and_then(|item| item.hash))
}

/// Whether the version was purged here and is not at the target, was born at a site whose versions the link does not send, or
/// has no place at the target.
async fn is_absent_on_both(end: &End, here: &Here<'_>, difference: &Difference) -> Result<bool, Error> {
    let Difference::OnlyHere { key, version_id, .. } = difference else { return Ok(false) };
    let version = here.store.stat(here.bucket, key, *version_id).await.map_err(Failed::from)?;
    let is_sent = |origin: &Origin| here.projection.forward_all || *origin == here.projection.source;
    let is_of_others = |v: &Version| v.birth.as_ref().is_none_or(|birth| !is_sent(&birth.order.origin));
    Ok(version.is_none_or(|v| !v.is_live() || super::is_copy(&v) || super::cannot_insert(end, &v) || is_of_others(&v)))
}

/// Returns the versions of `key` that the journal records as sent to the external S3 target, each in the state in which it
/// was sent. Used by `isthmus object locate`.
///
/// # Errors
/// Returns a message that says why the versions are unknown.
pub async fn items(end: &End, key: &str) -> Result<BTreeMap<VersionId, Item>, String> {
    let listed = end.target.versions_of(key).await.map_err(|e| e.to_string())?;
    let rows = end.journal.mapped(&end.link, Some(key), Some(key), PAGE_MAX).await.map_err(|e| e.to_string())?;
    let is_there = |row: &Mapped| row.state != HIDDEN && listed.iter().any(|s| s.remote_id == row.remote_id);
    Ok(rows.into_iter().filter(is_there).map(|row| (row.version_id, item(row))).collect())
}
