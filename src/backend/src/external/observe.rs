//! Brings the rows of one key up to date: asks the store what a listing leaves open, merges, and expires tombstones.
use super::bucket::Bucket;
use super::catalog::{POLL, Snapshot};
use super::lost_commits::{LostCommits, destination_of};
use super::merge::{self, Context};
use super::notes::{LISTED, REBUILT, RESTARTED, REWOUND};
use super::problem::{Problem, affects_one_key, busy, is_busy};
use super::remote::PAGE_ENTRIES;
use super::row::{Row, Rows, StoredCopy, order_of};
use super::write::hiding::is_spare_marker;
use super::{Depth, Purpose};
use crate::Error;
use crate::s3::Dialect;
use crate::s3::headers::Details;
use crate::s3::listing::Entry;
use crate::s3::probe::CANARY;
use futures::future::try_join_all;
use isthmus_link::cover::MARKER;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_model::version::VersionId;
use tokio::time::Instant;

/// How long an operation waits for a key that is locked.
pub const LOCK_WAIT: Duration = Duration::from_mins(1);
/// The most concurrent requests for the versions of one key.
const REQUESTS_MAX: usize = 8;
/// The minimum time for which a tombstone is kept.
const TOMBSTONE_MILLIS: u64 = 7 * 86_400_000;
/// How long an import keeps the tombstone of an overwritten null version, of which a busy key collects many.
const OVERWRITTEN_MILLIS: u64 = 10_000;

/// Whether a key is that of a probe object, which is never replicated.
pub fn is_reserved(key: &str) -> bool {
    key.contains(CANARY)
}

/// Returns the copies that `entries` lack, each with its row.
pub fn unlisted<'a>(rows: &'a Rows, entries: &[Entry]) -> Vec<(&'a Row, &'a StoredCopy)> {
    let listed: BTreeSet<&str> = entries.iter().map(|entry| entry.store_id.as_str()).collect();
    let copies = rows.values().flat_map(|row| row.copies.iter().map(move |copy| (row, copy)));
    copies.filter(|(_, copy)| !listed.contains(copy.store_id.as_str())).collect()
}

/// Whether a delete marker is missing from `entries`. On Ceph, only another listing can confirm that it is gone.
pub fn lacks_marker(rows: &Rows, entries: &[Entry]) -> bool {
    unlisted(rows, entries).iter().any(|(row, _)| row.version.is_delete_marker() || is_spare_marker(&row.version))
}

/// Lists a key and saves the result, waiting up to `wait` while others change it. Returns its rows and its listing.
pub async fn refresh(
    bucket: &Bucket<'_>,
    key: &str,
    depth: Depth,
    wait: Duration,
) -> Result<(Rows, Vec<Entry>), Error> {
    let since = Instant::now();
    let _lock = bucket.catalog.lock_locally(key, wait).await?;
    loop {
        let mut snapshot = bucket.catalog.load(key, None).await?;
        let mut rows = snapshot.rows();
        match refresh_locked(bucket, &mut snapshot, &mut rows, depth).await {
            Err(error) if is_busy(&error) && since.elapsed() < wait => tokio::time::sleep(POLL).await,
            entries => return Ok((rows, entries?)),
        }
    }
}

/// Lists a key that the caller has locked, and saves the result.
pub async fn refresh_locked(
    bucket: &Bucket<'_>,
    snapshot: &mut Snapshot,
    rows: &mut Rows,
    depth: Depth,
) -> Result<Vec<Entry>, Error> {
    let key = &snapshot.scope.key;
    let mut entries = Box::pin(bucket.remote.versions_among(key, bucket.expected_ids)).await?;
    // Ceph skips the rest of a key if the last version of a page is deleted before the next page is read.
    if entries.len() >= PAGE_ENTRIES
        && lacks_marker(rows, &entries)
        && entries != Box::pin(bucket.remote.versions_among(key, bucket.expected_ids)).await?
    {
        return Err(busy());
    }
    observe(bucket, snapshot, rows, &mut entries, depth).await?;
    bucket.catalog.save(snapshot, rows, bucket.now_millis()).await?;
    Ok(entries)
}

/// Merges a key's listing into `rows`, without saving them.
pub async fn observe(
    bucket: &Bucket<'_>,
    snapshot: &Snapshot,
    rows: &mut Rows,
    entries: &mut [Entry],
    depth: Depth,
) -> Result<(), Error> {
    let key = &snapshot.scope.key;
    if bucket.remote.misreads(key) {
        // An earlier release has recorded replicas of keys that the store misreads. No client has deleted them, so they get no
        // tombstones.
        rows.retain(|_, row| !row.version.is_live() && row.copies.is_empty());
        return Ok(());
    }
    // An unreadable entry could be the copy that a write is looking for.
    let expects_copy = rows.values().any(|row| row.intent.is_some() || row.in_doubt_until > bucket.now_millis());
    let (mut gone, mut incomplete) = triage(rows, entries, depth);
    for chunk in incomplete.chunks_mut(REQUESTS_MAX) {
        let requests: Vec<_> =
            chunk.iter_mut().map(|(entry, is_new)| read_details(bucket, entry, *is_new && !expects_copy)).collect();
        try_join_all(requests).await?;
    }
    let knows_replicas = bucket.store.purpose == Purpose::Site || bucket.remote.server.has_copies;
    for (entry, _) in incomplete {
        let id = merge::version_id(entry);
        let Some((row, details)) = rows.get(&id).zip(entry.details.as_ref()) else { continue };
        if row.digest().differs_from(details.digest) {
            gone.insert(entry.store_id.clone());
        } else if row.is_unread() && details.identity.is_some() && knows_replicas {
            // The unread replica was mistaken for a client's write, and has never been sent.
            rows.remove(&id);
        }
    }
    for (row, copy) in unlisted(rows, entries) {
        let is_gone = match Box::pin(bucket.remote.exists(key, &copy.store_id)).await {
            Err(error) if row.is_unread() && Problem::of(&error).is_denial() => {
                Box::pin(bucket.remote.versions_of(key)).await?.iter().all(|entry| entry.store_id != copy.store_id)
            }
            exists => !exists?,
        };
        gone.extend(is_gone.then(|| copy.store_id.clone()));
    }
    if !gone.is_empty() {
        Box::pin(bucket.check_identity(Duration::ZERO)).await?;
    }
    let catalog = &bucket.catalog;
    let lost_commits = lost_commits(bucket, key, rows, entries).await?;
    let context = Context {
        origin: bucket.store.origin.clone(),
        now_millis: bucket.now_millis(),
        has_replicas: bucket.store.purpose == Purpose::Site,
        is_copy: bucket.remote.server.has_copies,
        keeps_ids: bucket.store.settings().dialect.map_or(bucket.remote.is_minio(), Dialect::keeps_ids),
        // AWS rounds times down to seconds.
        complete_since_millis: catalog
            .note(&LISTED)
            .map_or(u64::MAX, |_| catalog.info.created_millis.saturating_sub(1000)),
        lost_commits,
    };
    let has_unknown_replica = merge::merge(rows, entries, &gone, &context);

    // Each loss is reported once, so that a verification can clear it.
    let is_reported = catalog.note(&REBUILT).is_some_and(|rebuilt| Some(rebuilt) >= catalog.note(&RESTARTED));
    if has_unknown_replica && !is_reported {
        catalog.set_note(&REBUILT, Some(context.now_millis)).await?;
    }
    let is_unversioned = rows.contains_key(&VersionId::NULL);
    rows.retain(|id, row| {
        let saved = snapshot.saved.get(id);
        !is_expired(row, is_unversioned, &context)
            || saved.is_none_or(|saved| saved.row != *row || saved.sequence > catalog.notes().delivered())
    });
    Ok(())
}

/// Returns what a change of the journal's database may have lost, if that matters for one of the entries.
async fn lost_commits(
    bucket: &Bucket<'_>,
    key: &str,
    rows: &Rows,
    entries: &[Entry],
) -> Result<Option<LostCommits>, Error> {
    let catalog = &bucket.catalog;
    if !catalog.db.is_shared() || bucket.store.purpose != Purpose::Site {
        return Ok(None);
    }

    let known: BTreeSet<&str> = rows.values().flat_map(|row| &row.copies).map(|copy| copy.store_id.as_str()).collect();
    let may_be_replica = |entry: &Entry| entry.is_marker || entry.details.iter().any(|it| it.identity.is_some());
    if !entries.iter().any(|entry| may_be_replica(entry) && !known.contains(entry.store_id.as_str())) {
        return Ok(None);
    }

    // The cached notes may be from the previous server, while the rows are from the new one.
    catalog.reload_notes().await?;
    Ok(catalog.note(&RESTARTED).map(|restarted_millis| LostCommits {
        restarted_millis,
        rewound_millis: catalog.note(&REWOUND).unwrap_or(0),
        destination: destination_of(bucket.name(), key),
    }))
}

/// Returns the IDs of the copies that were overwritten, and the entries whose details must be read. Each entry comes with whether
/// its details have never been read.
fn triage<'a>(rows: &Rows, entries: &'a mut [Entry], depth: Depth) -> (BTreeSet<String>, Vec<(&'a mut Entry, bool)>) {
    let copies = rows.values().flat_map(|row| row.copies.iter().map(move |copy| (copy.store_id.as_str(), (row, copy))));
    let copies: BTreeMap<&str, (&Row, &StoredCopy)> = copies.collect();
    let mut overwritten = BTreeSet::new();
    let mut incomplete = Vec::new();
    for entry in entries {
        let mut known = copies.get(entry.store_id.as_str()).copied();
        let has_other_data =
            |row: &Row| row.version.id.is_null() && row.version.birth.iter().any(|it| it.etag != entry.etag);
        let replaced = known.take_if(|(row, copy)| entry.replaces(copy) || row.is_unread() && has_other_data(row));
        overwritten.extend(replaced.map(|(_, copy)| copy.store_id.clone()));
        let known = known.filter(|(row, _)| !row.is_unread());
        let is_incomplete = match &entry.details {
            // MinIO also lists no tags if the user may not read them.
            Some(listed) => {
                listed.attributes.tags.is_empty() && known.is_some_and(|(_, copy)| !copy.attributes.tags.is_empty())
            }
            None => {
                !entry.is_marker && (depth == Depth::Attributes || known.is_none_or(|(row, _)| row.digest().is_early()))
            }
        };
        if is_incomplete {
            incomplete.push((entry, known.is_none()));
        }
    }
    (overwritten, incomplete)
}

/// Reads the details of a listed version into `entry`. With `may_stay_unread`, an unreadable version still gets a row, so that
/// links show it with the reason.
async fn read_details(bucket: &Bucket<'_>, entry: &mut Entry, may_stay_unread: bool) -> Result<(), Error> {
    let has_lock = bucket.store.bucket(bucket.name()).await?.object_lock;
    entry.details = match bucket.remote.details(&entry.key, &entry.store_id, has_lock).await {
        Err(error) if may_stay_unread && affects_one_key(&error) => {
            Some(Details { is_unread: true, ..Details::default() })
        }
        details => details?,
    };
    Ok(())
}

/// Whether a row is a tombstone that can be removed once every consumer has delivered it. That requires a delete by the site that
/// wrote the version, because that site would otherwise send it again.
fn is_expired(row: &Row, is_unversioned: bool, context: &Context) -> bool {
    if !row.copies.is_empty() || row.intent.is_some() {
        return false;
    }
    // The row of a covering marker leaves no tombstone.
    let Some(purge) = row.version.purged() else { return row.version.id == MARKER };
    let is_overwritten = is_unversioned && !context.has_replicas && row.version.birth.is_none();
    let kept_millis = if is_overwritten { OVERWRITTEN_MILLIS } else { TOMBSTONE_MILLIS };
    let is_by_author = order_of(&row.version).map_or(!context.has_replicas, |order| order.origin == purge.origin);
    is_by_author && purge.hlc.millis().max(row.pending_since) + kept_millis < context.now_millis
}
