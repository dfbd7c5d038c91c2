//! Serves a bucket's change feed and listings from its catalog.
use super::catalog::{Catalog, POLL, Snapshot, successor};
use super::notes::{FAILURE, LISTED, LISTED_PREFIXES};
use super::prefixes::Prefixes;
use super::problem::unavailable;
use super::row::order_of;
use crate::{Backlog, Cursor, Error, FeedBatch, Interest, Stretch};
use isthmus_report::ReasonCode;
use sha2::{Digest, Sha256};
use std::time::Duration;
use storage_core::feed::FeedEvent;
use storage_core::feed::cursor::{DriveLog, Position, SetLogs};
use storage_model::version::{Version, VersionId};
use tokio::time::Instant;

/// How long a call that needs the whole catalog waits for the first scan.
const FIRST_SCAN_WAIT: Duration = Duration::from_secs(10);
/// A backlog is counted up to this many versions, and estimated beyond.
const BACKLOG_COUNTED: usize = 256;
/// The most pages of that size that one measurement reads.
const BACKLOG_PAGES_MAX: usize = 16;

/// Returns a bucket's ID. It does not depend on the catalog, so links keep their identity when that is lost.
pub fn bucket_id(store: &str, bucket: &str) -> String {
    hex::encode(&Sha256::digest(format!("{store}\0{bucket}"))[..16])
}

/// Describes a catalog as a store with one log, so that its cursors can be compared like those of the bundled store.
fn with_log<T>(catalog: &Catalog, work: impl FnOnce(SetLogs<'_>) -> T) -> T {
    let incarnation = format!("{:016x}{:016x}", u64::MAX, catalog.info.id).parse().expect("32 digits are a UUID");
    work(SetLogs { epoch: 0, drives: &[Some(DriveLog { incarnation, filled: None })], read_quorum: 1 })
}

/// Encodes a feed position.
pub fn cursor(catalog: &Catalog, position: u64) -> Cursor {
    with_log(catalog, |log| Position::end(log, &[position]).to_cursor())
}

/// Decodes a feed position. The cursor of another catalog has expired.
pub fn position(catalog: &Catalog, cursor: Option<&Cursor>) -> Result<u64, Error> {
    let Some(cursor) = cursor else { return Ok(0) };
    Ok(with_log(catalog, |log| Position::resume(cursor, log)).map_err(|_| Error::Expired)?.place(0))
}

/// Waits until the selected keys have been listed once. Before that, a version that the catalog lacks may well exist.
pub async fn await_first_scan(catalog: &Catalog, selected: &Prefixes) -> Result<(), Error> {
    let since = Instant::now();
    while catalog.note(&LISTED).is_none() || !catalog.note(&LISTED_PREFIXES).unwrap_or_default().includes(selected) {
        if since.elapsed() > FIRST_SCAN_WAIT {
            return Err(match catalog.note(&FAILURE) {
                Some(problem) => Error::unavailable(problem),
                None => unavailable(
                    ReasonCode::Scanning,
                    format!("the first scan of bucket {} has not finished", catalog.info.bucket),
                ),
            });
        }
        tokio::time::sleep(since.elapsed().min(POLL)).await;
        catalog.reload_notes().await?;
    }
    Ok(())
}

/// Reads up to `limit` changes after a position, waiting until there is one.
pub async fn changes(catalog: &Catalog, after: u64, limit: usize) -> Result<FeedBatch, Error> {
    let mut moved = catalog.head.subscribe();
    let head = loop {
        match catalog.counters().await?.head {
            head if head < after => return Err(Error::Expired),
            head if head > after => break head,
            _ if catalog.db.is_shared() => _ = tokio::time::timeout(POLL, moved.changed()).await,
            _ => _ = moved.changed().await,
        }
    };
    let rows = catalog.feed(after, limit.max(1)).await?;
    let end = rows.last().map_or(head, |last| last.sequence);
    let rows = rows.into_iter().map(|saved| saved.row).filter(|row| row.is_visible());
    let mut events: Vec<_> = rows
        .map(|row| FeedEvent { version: row.version, pending_since: row.pending_since, traceparent: None })
        .collect();
    events.sort_by_key(|event| order_of(&event.version).map(|order| order.hlc));
    Ok(FeedBatch { events, cursor: cursor(catalog, end), bucket: bucket_id(&catalog.info.store, &catalog.info.bucket) })
}

/// Measures the changes after a position that match `interest`.
pub async fn backlog(catalog: &Catalog, after: u64, interest: &Interest) -> Result<Backlog, Error> {
    let head = catalog.counters().await?.head;
    let mut backlog = Backlog::default();
    let mut position = after;
    for page in 1..=BACKLOG_PAGES_MAX {
        if position >= head || backlog.versions >= BACKLOG_COUNTED as u64 {
            break;
        }
        let rows = catalog.feed(position, BACKLOG_COUNTED).await?;
        for saved in rows.iter().filter(|saved| interest.covers(&saved.row.version)) {
            backlog.add(&saved.row.version, saved.row.pending_since);
        }
        let Some(last) = rows.get(BACKLOG_COUNTED - 1) else { return Ok(backlog) };
        position = last.sequence;
        if page == BACKLOG_PAGES_MAX && backlog.versions == 0 && position < head {
            // The unread changes may match, so the backlog must not look empty.
            backlog.add(&last.row.version, last.row.pending_since);
        }
    }
    backlog.extrapolate(position - after, head.saturating_sub(position));
    Ok(backlog)
}

/// Returns all records of about `limit` keys that have `prefix` and come after `after`.
pub async fn stretch(catalog: &Catalog, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error> {
    let from = after.map(successor).unwrap_or_default();
    let (keys, has_more) = catalog.keys_from(prefix.max(from.as_str()), limit.max(1)).await?;
    let through = keys.last().map(|last| last.scope.key.clone()).filter(|key| has_more && key.starts_with(prefix));
    let keys = keys.into_iter().filter(|key| key.scope.key.starts_with(prefix));
    Ok(Stretch { versions: keys.flat_map(Snapshot::into_versions).collect(), through })
}

/// Returns the live versions of a key, newest first. With `after`, only those that are older than that version.
pub fn live_versions(key: Snapshot, after: Option<VersionId>) -> Vec<Version> {
    let mut versions: Vec<Version> = key.into_versions().collect();
    versions.sort_by(|a, b| order_of(b).cmp(&order_of(a)));
    let last = versions.iter().position(|version| Some(version.id) == after && version.birth.is_some());
    versions.into_iter().skip(last.map_or(0, |index| index + 1)).filter(Version::is_live).collect()
}

/// Lists up to `limit` live versions after the given one.
pub async fn list(catalog: &Catalog, after: Option<(String, VersionId)>, limit: usize) -> Result<Vec<Version>, Error> {
    let (mut versions, mut from) = match after {
        Some((key, id)) => (live_versions(catalog.load(&key, None).await?, Some(id)), successor(&key)),
        None => Default::default(),
    };
    while versions.len() < limit {
        let (keys, has_more) = catalog.keys_from(&from, limit).await?;
        for key in keys {
            from = successor(&key.scope.key);
            versions.extend(live_versions(key, None));
        }
        if !has_more {
            break;
        }
    }
    versions.truncate(limit);
    Ok(versions)
}
