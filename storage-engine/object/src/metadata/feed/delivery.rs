//! Stores each bucket's replication destinations and its consumers' progress, and reports the replication status of a
//! version. `feed/delivery.rs` derives the status.
//!
//! A bucket's destinations are one system object keyed by the bucket's name, so they also apply to a bucket that is
//! created later. A consumer's progress is written together with its cursor. Both are read from the drives once and
//! then cached, which relies on all reports going through this process.
use super::Feed;
use crate::Error;
use crate::metadata::bucket::CACHED_BUCKETS_MAX;
use crate::metadata::system::document::DocumentContent;
use crate::set::ErasureSet;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::feed::Cursor;
use storage_core::feed::delivery::{Destination, Destinations, Progress, ReplicationStatus, Side, status};
use storage_core::feed::sets::StoreCursor;
use storage_drive::Lsn;
use storage_drive::interface::RequestError;
use storage_model::record::{BucketId, Record};
use tokio::time::{Instant, timeout_at};

const PREFIX: &str = "destinations/";
/// The field of the system object that holds the list, as JSON.
const FIELD: &str = "list";

/// How many lists are written at once, so that they share the drives' syncs.
const WRITES_AT_ONCE: usize = 64;

/// How long a request waits for drives to say where they logged a version. A hung drive must not hold up a read.
const LOCATE_TIMEOUT: Duration = Duration::from_millis(100);

/// A cache of replication destinations and consumer progress.
#[derive(Default)]
pub(crate) struct DeliveryCache {
    /// The destinations by bucket name, or `None` if they have not been read yet.
    destinations: Mutex<Option<BTreeMap<String, Arc<[Destination]>>>>,
    /// Held while the destinations are read from the drives.
    loading: tokio::sync::Mutex<()>,
    /// Held while the destinations are written to the drives. True if the drives are known to have the cached lists.
    saving: tokio::sync::Mutex<bool>,
    progress: Mutex<BTreeMap<BucketId, BucketProgress>>,
}

#[derive(Default)]
struct BucketProgress {
    /// Whether the registrations have been read from the drives.
    is_loaded: bool,
    /// By consumer. `None` stands for a report that was withdrawn, so that a slow load cannot bring it back.
    consumers: BTreeMap<String, Option<Arc<Progress>>>,
}

impl DeliveryCache {
    /// Caches a consumer's latest progress report. The report stays valid even if saving it to the drives fails.
    pub(crate) fn set_progress(&self, bucket: BucketId, consumer: &str, progress: Option<Arc<Progress>>) {
        self.with_bucket(bucket, |known| known.consumers.insert(consumer.to_owned(), progress));
    }

    /// Caches new lists, and returns the buckets whose list has changed.
    fn replace_destinations(&self, all: &Destinations) -> Vec<String> {
        let mut known = self.destinations.lock();
        let known = known.get_or_insert_default();
        let buckets = changed_buckets(known, all);
        for bucket in &buckets {
            known.remove(bucket);
            known.extend(all.get(bucket).map(|list| (bucket.clone(), Arc::from(&list[..]))));
        }
        buckets
    }

    /// The destinations of a bucket. The outer `None` means that they were not read yet.
    fn destinations(&self, bucket: &str) -> Option<Option<Arc<[Destination]>>> {
        self.destinations.lock().as_ref().map(|all| all.get(bucket).cloned())
    }

    fn with_bucket<T>(&self, bucket: BucketId, action: impl FnOnce(&mut BucketProgress) -> T) -> T {
        let mut known = self.progress.lock();
        if known.len() >= CACHED_BUCKETS_MAX && !known.contains_key(&bucket) {
            known.pop_first();
        }
        action(known.entry(bucket).or_default())
    }
}

impl BucketProgress {
    fn reports(&self) -> Vec<Arc<Progress>> {
        self.consumers.values().flatten().cloned().collect()
    }
}

fn into_shared_lists(all: Destinations) -> BTreeMap<String, Arc<[Destination]>> {
    all.into_iter().map(|(bucket, list)| (bucket, list.into())).collect()
}

fn changed_buckets(old: &BTreeMap<String, Arc<[Destination]>>, new: &Destinations) -> Vec<String> {
    let removed = old.keys().filter(|bucket| !new.contains_key(*bucket));
    let changed = new.iter().filter(|(bucket, list)| old.get(*bucket).is_none_or(|old| old[..] != list[..]));
    removed.chain(changed.map(|(bucket, _)| bucket)).cloned().collect()
}

impl Feed {
    /// Replaces and saves the destinations of all buckets. `prepare` runs first, while no other call can change them.
    pub(crate) async fn save_destinations(
        &self,
        all: &Destinations,
        prepare: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let deliveries = &self.deliveries;
        let mut is_saved = deliveries.saving.lock().await;
        prepare.await?;
        let mut buckets = deliveries.replace_destinations(all);
        if !std::mem::take(&mut *is_saved) {
            buckets = changed_buckets(&into_shared_lists(self.read_destinations().await?), all);
        }
        for some in buckets.chunks(WRITES_AT_ONCE) {
            let writes: Vec<_> = some.iter().map(|bucket| self.write_destinations(bucket, all)).collect();
            join_all(writes).await.into_iter().collect::<Result<(), Error>>()?;
        }
        *is_saved = true;
        Ok(())
    }

    /// Returns the replication destinations of a bucket, or `None` if it has none.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub async fn destinations(&self, bucket: &str) -> Result<Option<Arc<[Destination]>>, Error> {
        Ok(match self.destinations_and_placeholders(bucket).await? {
            Some(all) if all.iter().any(Destination::is_placeholder) => {
                let real: Arc<[Destination]> = all.iter().filter(|it| !it.is_placeholder()).cloned().collect();
                (!real.is_empty()).then_some(real)
            }
            all => all,
        })
    }

    /// Like [`Feed::destinations`], including the placeholders of rules that are not in effect.
    pub(crate) async fn destinations_and_placeholders(
        &self,
        bucket: &str,
    ) -> Result<Option<Arc<[Destination]>>, Error> {
        match self.deliveries.destinations(bucket) {
            Some(known) => Ok(known),
            None => Box::pin(self.load_destinations(bucket)).await,
        }
    }

    /// Lists the buckets whose writes can depend on another site.
    pub(crate) async fn buckets_with_guarantees(&self) -> Result<Vec<String>, Error> {
        self.destinations("").await?;
        let all = self.deliveries.destinations.lock();
        let found = all.iter().flatten().filter(|(_, list)| list.iter().any(|it| it.guarantees.is_some()));
        Ok(found.map(|(bucket, _)| bucket.clone()).collect())
    }

    async fn load_destinations(&self, bucket: &str) -> Result<Option<Arc<[Destination]>>, Error> {
        let _loading = self.deliveries.loading.lock().await;
        if self.deliveries.destinations(bucket).is_none() {
            let stored = self.read_destinations().await?;
            self.deliveries.destinations.lock().get_or_insert_with(|| into_shared_lists(stored));
        }
        Ok(self.deliveries.destinations(bucket).flatten())
    }

    /// Reads all lists from the drives. One that cannot be decoded is left out until the replicator writes it again.
    async fn read_destinations(&self) -> Result<Destinations, Error> {
        let decoded = self.system.documents(PREFIX).await?.into_iter().filter_map(|document| {
            let list = serde_json::from_str(document.content.fields.get(FIELD)?).ok()?;
            Some((document.key.strip_prefix(PREFIX)?.to_owned(), list))
        });
        Ok(decoded.collect())
    }

    /// Saves the list that `all` has for a bucket, or deletes the saved one if it has none.
    async fn write_destinations(&self, bucket: &str, all: &Destinations) -> Result<(), Error> {
        let key = format!("{PREFIX}{bucket}");
        if let Some(list) = all.get(bucket) {
            let list = serde_json::to_string(list).expect("all map keys are strings");
            let fields = BTreeMap::from([(FIELD.to_owned(), list)]);
            self.system.put_document(&key, &DocumentContent { fields, ..DocumentContent::default() }).await?;
        } else if let Some(saved) = self.system.document(&key).await? {
            self.system.swap_document(&key, Some(&saved.order), None).await?;
        }
        Ok(())
    }

    async fn reports(&self, bucket: BucketId) -> Result<Vec<Arc<Progress>>, Error> {
        if let Some(known) = self.deliveries.with_bucket(bucket, |known| known.is_loaded.then(|| known.reports())) {
            return Ok(known);
        }
        let stored = Box::pin(self.consumers(bucket)).await?;
        Ok(self.deliveries.with_bucket(bucket, |known| {
            for consumer in stored {
                known.consumers.entry(consumer.name).or_insert(consumer.progress);
            }
            known.is_loaded = true;
            known.reports()
        }))
    }

    /// Asks drives where they logged the version until its status is certain. For a version that has arrived, one lookup
    /// in the index of one drive is usually enough.
    pub(crate) async fn status_at(&self, destinations: &[Destination], record: &Record) -> Option<ReplicationStatus> {
        let version = &record.version;
        // Without reports every selected version is pending.
        let reports = self.reports(record.bucket).await.unwrap_or_default();
        let report_of = |id: &str| reports.iter().map(Arc::as_ref).find(|report| report.destination == id);
        let pairs: Vec<_> = destinations.iter().map(|destination| (destination, report_of(&destination.id))).collect();
        // A version that has moved was logged earlier too, perhaps before the end of a backfill.
        let ends_backfill =
            |at: &Cursor| reports.iter().flat_map(|it| &it.backfill).any(|backfill| backfill.until == *at);
        let side = |logged: &LoggedAt, cursor: &Cursor| match logged.side(cursor) {
            Side::After if record.is_moved() && ends_backfill(cursor) => Side::Unknown,
            side => side,
        };
        let decide = |logged: &LoggedAt| status(version, pairs.iter().copied(), &|cursor| side(logged, cursor));
        let sets = self.sets.view().for_key(record.bucket, record.key());
        let mut logged = LoggedAt { unanswered: sets.iter().map(|set| set.drives.len()).sum(), places: Vec::new() };
        let mut status = decide(&logged);
        if status != Some(ReplicationStatus::Pending) {
            return status;
        }
        let mut lookups: FuturesUnordered<_> =
            sets.iter().flat_map(|set| (0..set.drives.len()).map(move |slot| locate(set, slot, record))).collect();
        let deadline = Instant::now() + LOCATE_TIMEOUT;
        while status == Some(ReplicationStatus::Pending)
            && let Ok(Some(answer)) = timeout_at(deadline, lookups.next()).await
        {
            if let Ok(place) = answer {
                logged.unanswered -= 1;
                logged.places.extend(place);
                status = decide(&logged);
            }
        }
        status
    }
}

/// A set, a slot and a position in that drive's log.
type LogPlace = (Arc<ErasureSet>, usize, Lsn);

/// What the drives have said so far about one state of a version.
struct LoggedAt {
    unanswered: usize,
    /// Where exactly this state is logged.
    places: Vec<LogPlace>,
}

impl LoggedAt {
    fn side(&self, cursor: &Cursor) -> Side {
        let Ok(cursor) = StoreCursor::parse(Some(cursor)) else { return Side::Unknown };
        let is_before = |(set, slot, lsn): &LogPlace| {
            let position = set.logs().position(cursor.sets.get(&set.id)).ok()?;
            position.reads(*slot).then(|| *lsn <= position.place(*slot))
        };
        match self.places.iter().filter_map(is_before).max() {
            Some(true) => Side::Before,
            Some(false) if self.unanswered == 0 => Side::After,
            _ => Side::Unknown,
        }
    }
}

/// Where a drive has logged exactly this state of a version.
async fn locate(set: &Arc<ErasureSet>, slot: usize, record: &Record) -> Result<Option<LogPlace>, RequestError> {
    let change = set.drives[slot].last_change(record.bucket, record.key(), record.id()).await?;
    Ok(change.filter(|change| change.record.version == record.version).map(|change| (set.clone(), slot, change.lsn)))
}
