//! Opens the versions that a bucket had at an earlier time. `list/past.rs` lists them.
//!
//! Nothing is copied: each request reads the history, and asks its entries whether they existed at that time.
use super::Reader;
use super::history::{Held, Reading, records_of_key};
use crate::metadata::bucket::past::incarnation_at;
use crate::metadata::bucket::peer_clocks::RemoteClocks;
use crate::metadata::bucket::state::StoredBucket;
use crate::{Bucket, Error, OpenedVersion};
use std::sync::Arc;
use storage_core::access::view::exact_time;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Hlc, VersionId};

/// The versions of a key that are read first. Most keys have no more than these around the time of a view.
const VERSIONS_AT_FIRST: usize = 2;

/// A bucket at a time that its history covers.
#[derive(Clone)]
pub struct PastBucket {
    /// The last state of the bucket that had the name at that time.
    pub bucket: Bucket,
    pub(super) at_millis: u64,
    /// The bucket that has the name now.
    pub(super) current: Option<Bucket>,
    pub(super) reader: Arc<Reader>,
    /// Whether no lost site's late write can show at this time, now or later, as far as that is known.
    pub(super) is_final: bool,
    pub(super) clocks: Arc<RemoteClocks>,
    /// Versions up to this date can say something about any earlier time, or about older versions.
    irregular_until: Hlc,
}

/// A position in the versions of one key, which are read newest first.
pub(super) struct KeyCursor {
    /// The date of the next versions, or `None` after the last.
    from: Option<Hlc>,
    reading: Reading,
}

/// A version as it was at an earlier time.
pub struct PastVersion {
    pub opened: OpenedVersion,
    /// Whether this store has the version's data.
    pub has_data: bool,
    /// Whether the stored data shows that the version existed with these tags.
    pub is_certain: bool,
}

/// The record of a version that existed, with the bucket, the ID and the tags of that time.
pub(super) struct Existing {
    pub(super) record: Record,
    has_data: bool,
    is_certain: bool,
}

/// One of the buckets that have had a name, and when it was deleted.
type Incarnation = (StoredBucket, Option<u64>);

/// Returns the bucket that had the name at a time, if its history is complete from then on. `all` begins with the oldest. Pure.
fn bucket_covering_time<'a>(
    name: &str,
    all: &'a [Incarnation],
    freed: u64,
    time: u64,
    now: u64,
) -> Result<&'a Bucket, Error> {
    let found = incarnation_at(all, time, |(held, _)| held.bucket.created_millis);
    let Some((held, deleted)) = found else { return Err(Error::NoSuchBucket(name.into())) };

    let then = exact_time(time);
    let Some(window) = held.recovery_window() else {
        return Err(Error::Conflict(format!("bucket {name} has no recovery window at this site")));
    };
    let earliest = window.start_millis(now).max(freed);
    if time < earliest {
        let earliest = exact_time(earliest);
        let why =
            format!("{then} is outside the recovery window of bucket {name}, which begins at {earliest} at this site");
        return Err(Error::Conflict(why));
    }

    if deleted.is_some_and(|deleted| deleted <= time) {
        return Err(Error::NoSuchBucket(name.into()));
    }
    Ok(&held.bucket)
}

impl Reader {
    /// Returns a bucket as it was at a time.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`] if there was none. [`Error::Conflict`] if the history does not cover that time.
    /// [`Error::Replication`] if that time has not come yet.
    pub async fn past_bucket(self: &Arc<Self>, name: &str, at_millis: u64) -> Result<PastBucket, Error> {
        let now = self.sets.clock.history_millis();
        if at_millis > now {
            let (then, now) = (exact_time(at_millis), exact_time(now));
            return Err(Error::Replication(format!("{then} is still in the future at this site, where it is {now}")));
        }

        let current = self.buckets.current(name).await?;
        let deleted = self.buckets.deleted(Some(name)).await?;
        let mut all = Vec::from_iter(deleted.into_iter().map(|it| (it.held, Some(it.deleted_millis))));
        let current = current.filter(|held| all.iter().all(|(gone, _)| gone.bucket.id != held.bucket.id));
        all.extend(current.clone().map(|held| (held, None)));

        let freed = self.buckets.freed_millis(name).await?.unwrap_or(0);
        let mut bucket = bucket_covering_time(name, &all, freed, at_millis, now)?.clone();
        bucket.uses_tiers = all.iter().any(|(held, _)| held.bucket.uses_tiers);
        self.view_of(bucket, current.map(|held| held.bucket), at_millis).await
    }

    /// Returns the view of a bucket without any check. `current` is the bucket that has its name now.
    pub(super) async fn view_of(
        self: &Arc<Self>,
        bucket: Bucket,
        current: Option<Bucket>,
        at_millis: u64,
    ) -> Result<PastBucket, Error> {
        let clocks = self.buckets.peer_clocks().await?;
        let irregular_until = Hlc::from_millis(self.buckets.irregular_millis(&bucket.name).await?);
        Ok(PastBucket { bucket, at_millis, current, reader: self.clone(), is_final: true, clocks, irregular_until })
    }
}

impl PastBucket {
    /// Opens a version as it was, or the one that was current for `version: None`.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn open(&self, key: &str, version: Option<VersionId>) -> Result<PastVersion, Error> {
        if let Some(current) = &self.current {
            self.reader.buckets.batches.pass(current, key).await?;
        }

        let Existing { record, has_data, is_certain } = match version {
            None => self.current_version(key).await?.ok_or(Error::NoSuchKey)?,
            Some(id) => self.version(key, id).await?.ok_or(Error::NoSuchVersion)?,
        };
        if record.version.is_delete_marker() {
            let is_latest =
                version.is_none() || self.current_version(key).await?.is_some_and(|it| it.record.id() == record.id());
            return Err(Error::DeleteMarker { version_id: record.id(), is_latest });
        }

        let opened = self.reader.opened(&self.bucket, record.into(), version.is_none()).await?;
        Ok(PastVersion { opened, has_data, is_certain: is_certain && self.is_final })
    }

    /// Takes in what has arrived since the view was opened. Versions until `irregular_millis` count as irregular too.
    pub(super) async fn reload(&mut self, irregular_millis: u64) -> Result<(), Error> {
        let buckets = &self.reader.buckets;
        let saved_millis = buckets.irregular_millis(&self.bucket.name).await?;
        self.clocks = buckets.peer_clocks().await?;
        self.irregular_until = Hlc::from_millis(saved_millis.max(irregular_millis));
        Ok(())
    }

    /// Whether no offset of a peer's clock has changed since the view was opened.
    pub(super) async fn has_present_clocks(&self) -> Result<bool, Error> {
        Ok(Arc::ptr_eq(&self.clocks, &self.reader.buckets.peer_clocks().await?))
    }

    /// Returns the buckets whose records are the history, in the order in which they must be read.
    pub(super) fn sources(&self) -> Vec<BucketId> {
        self.current.iter().map(|it| it.id).chain([BucketId::shadow_of(&self.bucket.name)]).collect()
    }

    /// Returns the latest date that a version of that time can have, unless it is irregular.
    pub(super) fn end(&self) -> Hlc {
        Hlc::from_millis(self.at_millis + SKEW_MAX_MILLIS + 1).before()
    }

    /// Returns the versions that existed at the view's time, newest first, given all live records of one key.
    pub(super) fn existing(&self, records: Vec<Record>) -> Result<Vec<Existing>, Error> {
        self.next_existing(&mut self.reading(), records)
    }

    pub(super) fn reading(&self) -> Reading {
        Reading::new(self.clocks.clone())
    }

    fn next_existing(&self, reading: &mut Reading, records: Vec<Record>) -> Result<Vec<Existing>, Error> {
        Ok(reading.entries(records)?.into_iter().filter_map(|held| self.as_it_was(held)).collect())
    }

    fn as_it_was(&self, Held { entry, record }: Held) -> Option<Existing> {
        let past = entry.into_past(self.at_millis)?;
        // A listing shows when an expiry marker was stored, and the marker's kept record was stored later.
        let pending_since =
            if past.entry.version.is_delete_marker() { past.entry.added_at() } else { record.pending_since };
        let record = Record { version: past.entry.version, pending_since, ..record };
        Some(Existing { record, has_data: past.entry.has_data, is_certain: past.is_certain })
    }

    /// Returns a cursor that passes the versions which are dated `from` or earlier, and perhaps some later ones.
    pub(super) fn cursor(&self, from: Hlc) -> KeyCursor {
        KeyCursor { from: Some(from.max(self.irregular_until)), reading: self.reading() }
    }

    /// Returns the versions that existed among about the next `limit`, or `None` after the last.
    pub(super) async fn page_of_key(
        &self,
        key: &str,
        cursor: &mut KeyCursor,
        limit: usize,
    ) -> Result<Option<Vec<Existing>>, Error> {
        let Some(from) = cursor.from else { return Ok(None) };
        let (records, rest) = records_of_key(&self.reader.sets, &self.sources(), key, Some(from), limit).await?;
        cursor.from = rest;
        self.next_existing(&mut cursor.reading, records).map(Some)
    }

    /// Returns the object or delete marker that was current.
    pub(super) async fn current_version(&self, key: &str) -> Result<Option<Existing>, Error> {
        self.search(key, self.end(), None).await
    }

    /// Returns the version that had this ID.
    pub(super) async fn version(&self, key: &str, id: VersionId) -> Result<Option<Existing>, Error> {
        // Many versions of a key can have had the null ID, one after another.
        if id.is_null() {
            return self.search(key, self.end(), Some(id)).await;
        }

        let found = self.reader.find_recoverable(&self.bucket.name, key, id).await?;
        let Some(held) = self.reading().entries(found.into_iter().collect())?.pop() else {
            return Ok(None);
        };

        // Only a search also finds the record with the earlier tags, and the versions that hide a late write.
        let is_retagged = held.entry.existed_at(self.at_millis) && held.entry.retagged_at().is_some();
        match held.entry.order() {
            Some(order) if is_retagged || order.hlc < self.irregular_until => {
                self.search(key, order.hlc, Some(held.entry.version.id)).await
            }
            _ => Ok(self.as_it_was(held)),
        }
    }

    /// Returns the newest version that existed, and has the ID if there is one. It is known to be dated `from` or earlier, unless
    /// it is irregular.
    async fn search(&self, key: &str, from: Hlc, id: Option<VersionId>) -> Result<Option<Existing>, Error> {
        let (mut cursor, mut limit) = (self.cursor(from), VERSIONS_AT_FIRST);
        while let Some(page) = self.page_of_key(key, &mut cursor, limit).await? {
            if let Some(found) = page.into_iter().find(|it| id.is_none_or(|id| it.record.id() == id)) {
                return Ok(Some(found));
            }
            limit = limit.saturating_mul(4);
        }
        Ok(None)
    }
}
