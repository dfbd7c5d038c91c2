//! Searches a bucket's change feed for the keys that may have late writes, and reads their versions.
//!
//! The site that forced the failover begins where its feed ended then, and any other site at the beginning. A process remembers
//! where it has met the first candidate, so only its first search of a bucket reads what came before.
use super::key::History;
use super::{Case, Late};
use futures::future::try_join_all;
use isthmus_backend::{Cursor, Error, Interest, Store};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_core::feed::sets::StoreCursor;
use storage_model::version::{Origin, Version};
use storage_object::pools::PoolState;
use tokio::time::timeout;

/// The changes that are read at once, and how long that may take.
const BATCH: usize = 256;
const BATCH_TIMEOUT: Duration = Duration::from_secs(3);
/// The keys that are read or written at once.
pub(super) const KEYS_AT_ONCE: usize = 16;

/// What decides which changes of a bucket are candidates.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    site: String,
    forced_at: u64,
    covered_by: Option<String>,
    missing_since: Option<u64>,
    bucket: String,
    is_undone: bool,
}

/// For each search, a position before which the feed has no candidate.
#[derive(Default)]
pub(super) struct Starts(Mutex<BTreeMap<Subject, Cursor>>);

impl Starts {
    /// Forgets the positions that belong to an incident.
    pub fn forget(&self, case: Case<'_>) {
        self.0.lock().retain(|it, _| (&it.site, it.forced_at) != (&case.incident.site, case.incident.forced_at));
    }
}

/// A key with all its records.
pub(super) struct Candidate {
    pub key: String,
    versions: Vec<Version>,
}

impl Candidate {
    pub async fn read(store: &dyn Store, bucket: &str, key: &str) -> Result<Candidate, Error> {
        // Of the keys that have this prefix, the key itself is the first.
        let mut versions = store.stretch(bucket, key, None, 1).await?.versions;
        versions.retain(|version| version.key == key && !version.is_stub());
        Ok(Candidate { key: key.into(), versions })
    }

    pub fn history<'a>(&'a self, case: Case<'a>) -> History<'a> {
        History { incidents: case.incidents, incident: case.incident, versions: &self.versions }
    }
}

/// A search of one bucket.
pub(super) struct Search<'a> {
    late: &'a Late,
    case: Case<'a>,
    subject: Subject,
    /// Changes that were committed after this time end the search, which busy clients would otherwise prolong forever.
    horizon: u64,
    pub cursor: Option<Cursor>,
    /// Whether the search has met no candidate since its start.
    is_before_candidates: bool,
}

pub(super) fn decode_cursor(text: &str) -> Option<Cursor> {
    hex::decode(text).ok().filter(|bytes| !bytes.is_empty()).map(|bytes| Cursor(bytes.into()))
}

impl<'a> Search<'a> {
    /// Continues a search at a cursor. `began` is when its first page was requested.
    pub fn resume(late: &'a Late, case: Case<'a>, bucket: &str, began: u64, cursor: Option<Cursor>) -> Self {
        let incident = case.incident;
        let subject = Subject {
            site: incident.site.clone(),
            forced_at: incident.forced_at,
            covered_by: incident.covered_by.clone(),
            missing_since: incident.missing_since,
            bucket: bucket.into(),
            is_undone: incident.undone.contains(bucket),
        };
        // The time of the return is by the store's clock, which may be ahead of this one.
        let horizon = began.max(incident.returned_at.unwrap_or(0));
        Search { late, case, subject, horizon, cursor, is_before_candidates: false }
    }

    /// Begins a search as far into the feed as is known to be safe.
    pub async fn begin(late: &'a Late, case: Case<'a>, bucket: &str, began: u64) -> Result<Self, Error> {
        let search = Search::resume(late, case, bucket, began, None);
        let remembered = late.starts.0.lock().get(&search.subject).cloned();
        let mut cursor = remembered.or_else(|| search.feed_end_at_failover());

        // Only a reader that starts at the beginning meets the versions that a drain has moved meanwhile.
        if cursor.is_some() && late.store().external().is_none() {
            let retired = StoreCursor::parse(cursor.as_ref()).unwrap_or_default().retired;
            let pools = late.store().health().await?.map(|health| health.pools).unwrap_or_default();
            if pools.iter().any(|pool| pool.state != PoolState::Active && !retired.contains(&pool.id)) {
                cursor = None;
            }
        }
        Ok(Search { cursor, is_before_candidates: true, ..search })
    }

    fn feed_end_at_failover(&self) -> Option<Cursor> {
        let outage = self.case.own.outages.get(&self.subject.site)?;
        // The writes that an operator undoes had arrived before the failover.
        if outage.forced_at != self.subject.forced_at || self.subject.is_undone {
            return None;
        }
        decode_cursor(outage.feed_end.as_deref()?)
    }

    /// Returns the `wanted` candidates among the next changes, in the order of the feed, or `None` at its end.
    pub async fn next(&mut self, wanted: impl Fn(&str) -> bool) -> Result<Option<Vec<Candidate>>, Error> {
        let mut keys = match self.next_keys().await {
            Ok(Some(keys)) => keys,
            Ok(None) | Err(Error::NoSuchBucket(_)) => return Ok(None),
            Err(Error::Expired) if self.cursor.is_some() => {
                self.cursor = None;
                Vec::new()
            }
            Err(error) => return Err(error),
        };
        keys.retain(|key| wanted(key));

        let store = self.late.store();
        let bucket = self.subject.bucket.as_str();
        let mut candidates = Vec::new();
        for some in keys.chunks(KEYS_AT_ONCE) {
            let reads = Vec::from_iter(some.iter().map(|key| Candidate::read(store, bucket, key)));
            candidates.extend(try_join_all(reads).await?);
        }
        Ok(Some(candidates))
    }

    async fn next_keys(&mut self) -> Result<Option<Vec<String>>, Error> {
        let store = self.late.store();
        let bucket = self.subject.bucket.as_str();
        let Case { incidents, incident, .. } = self.case;

        // While the site is away, the feed is only read if it has sent something. The last search also looks for covers.
        let made_at = incident.returned_at.is_none().then(|| Origin::new(&incident.site));
        let backlog = store.backlog(bucket, self.cursor.as_ref(), &Interest { made_at, ..Interest::default() }).await?;
        if backlog.oldest_pending_since.is_none_or(|oldest| oldest > self.horizon) {
            return Ok(None);
        }

        let batch = timeout(BATCH_TIMEOUT, store.changes(bucket, self.cursor.as_ref(), BATCH)).await;
        let batch =
            batch.map_err(|_| Error::unavailable(format!("the change feed of bucket {bucket} is stalled")))??;
        let mut seen = BTreeSet::new();
        let versions = batch.events.into_iter().map(|event| event.version);
        let mut keys = Vec::from_iter(versions.filter(|it| incidents.points_to(incident, it)).map(|it| it.key));
        keys.retain(|key| seen.insert(key.clone()));

        self.is_before_candidates &= keys.is_empty();
        if self.is_before_candidates {
            self.late.starts.0.lock().insert(self.subject.clone(), batch.cursor.clone());
        }
        self.cursor = Some(batch.cursor);
        Ok(Some(keys))
    }
}
