//! Finds out from a bucket's change feed whether clients have written to it elsewhere while a site was away.
use super::UnsentDelete;
use crate::monitoring::received::Receipts;
use isthmus_backend::{Cursor, Error, Interest, Store};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::version::{Birth, Origin, Version};
use storage_object::site_roles::later_changes;
use tokio::time::timeout;

/// The changes that are read at once, and how long the store may take.
const BATCH: usize = 256;
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// The most batches that one search reads, because a link waits for it. After that, the bucket counts as written.
const BATCHES_MAX: usize = 400;
/// How often the end of the feed is noted, and how many such positions are kept.
const NOTE_INTERVAL_MILLIS: u64 = 60_000;
const NOTES_MAX: usize = 64;

/// The search of one bucket, for one start of a site. Each of that site's deletes continues it.
struct Search {
    started_at: u64,
    cursor: Option<Cursor>,
    batches: usize,
    /// The date of the latest write that it has found.
    latest: Option<u64>,
}

#[derive(Default)]
pub(super) struct Writes {
    /// Where the store's change feed ended at earlier times, oldest first. A search need not read what came before.
    feed_ends: Mutex<Vec<(u64, Cursor)>>,
    /// By site and bucket.
    searches: tokio::sync::Mutex<BTreeMap<(String, String), Search>>,
}

/// Returns when a client of one of the `selected` sites last changed a version, up to the time `until`.
fn written_at(version: &Version, selected: impl Fn(&str) -> bool, until: u64) -> Option<u64> {
    let is_of_client = |birth: &&Birth| !birth.is_cover() && !version.is_expiry_marker();
    let created = version.birth.iter().filter(is_of_client).map(|birth| (&birth.order.origin, birth.order.hlc));
    let changes = created.chain(later_changes(version));
    let elsewhere = changes.filter(|(origin, _)| selected(origin.as_str()) && !origin.is_lifecycle());
    elsewhere.map(|(_, hlc)| hlc.millis()).filter(|at| *at <= until).max()
}

impl Writes {
    /// Notes the end of the change feed, if that is due. All buckets of a store share its positions.
    pub async fn note_feed_end(&self, store: &dyn Store, received: &Receipts, now: u64) {
        let noted_at = self.feed_ends.lock().last().map(|(at, _)| *at);
        if store.external().is_some() || noted_at.is_some_and(|at| now < at + NOTE_INTERVAL_MILLIS) {
            return;
        }
        let found = received.all().into_iter().flat_map(|peer| peer.buckets).find(|it| it.until.is_some());
        let Some(found) = found else { return };
        let Ok(Ok(end)) = timeout(STORE_TIMEOUT, store.head(&found.bucket)).await else { return };

        // Dropping every second position keeps some from long ago, for a long outage.
        let mut ends = self.feed_ends.lock();
        if ends.len() >= NOTES_MAX {
            *ends = ends.iter().step_by(2).cloned().collect();
        }
        ends.push((now, end));
    }

    fn feed_end_before(&self, millis: u64) -> Option<Cursor> {
        self.feed_ends.lock().iter().rfind(|(at, _)| at + SKEW_MAX_MILLIS <= millis).map(|(_, end)| end.clone())
    }

    /// Whether a client of another site has written to the bucket between a delete and the return of its site. `own` is this site's ID.
    pub async fn has_any_after(
        &self,
        store: &dyn Store,
        own: &str,
        bucket: &str,
        delete: &UnsentDelete,
    ) -> Result<bool, Error> {
        let UnsentDelete { site, hlc, started_at, heard_at, missing_since } = delete;
        let begin = || Search {
            started_at: *started_at,
            cursor: self.feed_end_before(*missing_since),
            batches: 0,
            latest: None,
        };
        let mut searches = self.searches.lock().await;
        let search = searches.entry((site.clone(), bucket.to_owned())).or_insert_with(begin);
        if search.started_at != *started_at {
            *search = begin();
        }

        let of_others = Interest { not_only_at: Some(Origin::new(site)), ..Interest::default() };
        while search.latest < Some(hlc.millis()) && search.batches < BATCHES_MAX {
            let backlog = match store.backlog(bucket, search.cursor.as_ref(), &of_others).await {
                Err(Error::Expired) if search.cursor.is_some() => {
                    search.cursor = None;
                    continue;
                }
                measured => measured?,
            };
            if backlog.oldest_pending_since.is_none_or(|oldest| oldest > *heard_at) {
                return Ok(false);
            }

            let batch = timeout(STORE_TIMEOUT, store.changes(bucket, search.cursor.as_ref(), BATCH)).await;
            let batch =
                batch.map_err(|_| Error::unavailable(format!("the change feed of bucket {bucket} is stalled")))??;
            for event in &batch.events {
                // A third site's write that came only after the start may follow the delete there. If not, that site covers it.
                let came_in_time = event.pending_since <= *started_at;
                let counts = |origin: &str| origin == own || (came_in_time && origin != site.as_str());
                search.latest = search.latest.max(written_at(&event.version, counts, *heard_at));
            }
            search.cursor = Some(batch.cursor);
            search.batches += 1;
        }
        Ok(true)
    }
}
