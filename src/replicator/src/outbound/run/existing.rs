//! Reads one batch of a link's backfill. The batch comes from the change feed or, if the link's feed position has
//! expired, from comparing a page of keys with the peer.
use super::batch::{BATCH, changes};
use crate::outbound::compare::reconcile::{self, Sides};
use crate::outbound::send::far_end::{Far, FarEnd};
use crate::outbound::send::push::Route;
use isthmus_backend::{self as store, Cursor};
use isthmus_link::project::Projection;
use isthmus_link::reconcile::Difference;
use isthmus_link::{BackfillScan, Change, Settings};
use std::sync::Arc;
use storage_model::version::Version;

/// Items per page. All of them may differ, and then their records are taken in at once, without bytes.
const PAGE_ITEMS: usize = 2048;

/// One batch read by a backfill.
pub struct Surveyed {
    pub changes: Vec<Change>,
    /// Where the next read continues: a change feed position or an object key, depending on the kind of backfill.
    pub cursor: Cursor,
    pub is_last: bool,
}

/// Why a backfill read failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the local store: {0}")]
    Store(#[from] store::Error),
    /// The comparison with the peer failed. The same page will be compared again.
    #[error("cannot compare with the peer: {0}")]
    Compare(#[from] reconcile::Error),
}

/// Reads the next batch from the backfill's position. Cancel-safe.
///
/// # Errors
/// Any [`Error`]. The read can be retried.
pub async fn read(
    route: Arc<Route>,
    settings: Arc<Settings>,
    destination: Far,
    since: Option<u64>,
    backfill: BackfillScan,
) -> Result<Surveyed, Error> {
    if !backfill.compares {
        let batch = route.changes(backfill.cursor.as_ref(), BATCH).await?;
        let is_last = batch.cursor.has_passed(&backfill.until);
        return Ok(Surveyed { changes: changes(batch.events), cursor: batch.cursor, is_last });
    }
    let after = backfill.cursor.as_ref().map(|cursor| String::from_utf8_lossy(&cursor.0).into_owned());
    let (versions, end) = match route.is_import {
        true => compare_import(&settings, &destination, after).await?,
        false => compare(&route, &settings, destination, since, after).await?,
    };
    let change = |it: Version| Change { pending_since: it.max_hlc().millis(), version: it.into(), traceparent: None };
    let is_last = end.is_none();
    let cursor = end.map_or(backfill.until, |key| Cursor(key.into_bytes().into()));
    Ok(Surveyed { changes: versions.into_iter().map(change).collect(), cursor, is_last })
}

/// The versions of a page that differ, and the page's last key unless it is the last page.
type Compared = (Vec<Version>, Option<String>);

async fn compare_import(settings: &Settings, destination: &Far, after: Option<String>) -> Result<Compared, Error> {
    let Some(FarEnd::Import(importer)) = destination.borrow().clone() else {
        return Err(reconcile::Error::PeerDown.into());
    };
    let (page, end) = importer.compare_page(settings, after.as_deref()).await.map_err(reconcile::Error::from)?;
    Ok((page.differences.into_iter().filter_map(|difference| difference.wanted).collect(), end))
}

async fn compare(
    route: &Route,
    settings: &Settings,
    destination: Far,
    since: Option<u64>,
    after: Option<String>,
) -> Result<Compared, Error> {
    let sides = Sides {
        store: route.store.clone(),
        bucket: route.bucket.clone(),
        peer_bucket: route.peer_bucket.clone(),
        projection: Arc::new(Projection { since, ..Projection::of(settings) }),
        line: destination,
        claim: Some(route.claim.clone()),
        wire_bytes: 0.into(),
        questions: 0.into(),
    };
    let page = sides.page(after, PAGE_ITEMS).await?;
    let end = page.range.upto.clone();
    let mut versions = Vec::new();
    for difference in sides.compare(page).await? {
        // What only the peer holds is none of the link's business.
        let (Difference::OnlyHere { key, version_id, .. } | Difference::Unlike { key, version_id, .. }) = difference
        else {
            continue;
        };
        // Gone in the meantime; the feed has that change.
        versions.extend(route.store.stat(&route.bucket, &key, version_id).await?);
    }
    route.check_bucket().await?;
    Ok((versions, end))
}
