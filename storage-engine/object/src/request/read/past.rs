//! Opens the versions that a bucket had at an earlier time. `list/past.rs` lists them.
//!
//! Nothing is copied: each request reads the history, and asks its entries whether they existed at that time.
use super::Reader;
use super::history::{Held, entries_with_records, records_of_key};
use crate::metadata::bucket::past::incarnation_at;
use crate::metadata::bucket::state::StoredBucket;
use crate::{Bucket, Error, OpenedVersion};
use std::sync::Arc;
use storage_core::access::view::exact_time;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Hlc, VersionId};

/// The versions of a key that are read first. The newest one that is old enough is nearly always the right one.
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
    pub async fn past_bucket(self: &Arc<Self>, name: &str, at_millis: u64) -> Result<PastBucket, Error> {
        let now = self.sets.clock.present().millis();
        if at_millis > now {
            return Err(Error::unavailable(format!("{} is still in the future at this site", exact_time(at_millis))));
        }

        let current = self.buckets.current(name).await?;
        let deleted = self.buckets.deleted(Some(name)).await?;
        let mut all = Vec::from_iter(deleted.into_iter().map(|it| (it.held, Some(it.deleted_millis))));
        let current = current.filter(|held| all.iter().all(|(gone, _)| gone.bucket.id != held.bucket.id));
        all.extend(current.clone().map(|held| (held, None)));

        let freed = self.buckets.freed_millis(name).await?.unwrap_or(0);
        let mut bucket = bucket_covering_time(name, &all, freed, at_millis, now)?.clone();
        bucket.uses_tiers = all.iter().any(|(held, _)| held.bucket.uses_tiers);
        Ok(PastBucket { bucket, at_millis, current: current.map(|held| held.bucket), reader: self.clone() })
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
        Ok(PastVersion { opened, has_data, is_certain })
    }

    /// Returns the buckets whose records are the history, in the order in which they must be read.
    pub(super) fn sources(&self) -> Vec<BucketId> {
        self.current.iter().map(|it| it.id).chain([BucketId::shadow_of(&self.bucket.name)]).collect()
    }

    /// Returns the latest date that a version of that time can have.
    pub(super) fn end(&self) -> Hlc {
        Hlc::from_millis(self.at_millis + 1).before()
    }

    /// Returns the versions that existed at the view's time, newest first, given the live records of one key.
    pub(super) fn existing(&self, records: Vec<Record>) -> Result<Vec<Existing>, Error> {
        Ok(entries_with_records(records)?.into_iter().filter_map(|held| self.as_it_was(held)).collect())
    }

    fn as_it_was(&self, Held { entry, record }: Held) -> Option<Existing> {
        let past = entry.into_past(self.at_millis)?;
        let record = Record { version: past.entry.version, ..record };
        Some(Existing { record, has_data: past.entry.has_data, is_certain: past.is_certain })
    }

    /// Returns the versions that existed among about `limit` that are dated `from` or earlier, and the date of the next ones.
    pub(super) async fn page_of_key(
        &self,
        key: &str,
        from: Hlc,
        limit: usize,
    ) -> Result<(Vec<Existing>, Option<Hlc>), Error> {
        let (records, rest) = records_of_key(&self.reader.sets, &self.sources(), key, Some(from), limit).await?;
        Ok((self.existing(records)?, rest))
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
        let Some(held) = entries_with_records(found.into_iter().collect())?.pop() else { return Ok(None) };

        // Only a search also finds the record with the earlier tags.
        let was_retagged = held.entry.existed_at(self.at_millis) && held.entry.tagged_at() > self.at_millis;
        match held.entry.order() {
            Some(order) if was_retagged => self.search(key, order.hlc, Some(held.entry.version.id)).await,
            _ => Ok(self.as_it_was(held)),
        }
    }

    /// Returns the newest version that existed, is dated `from` or earlier, and has the ID if there is one.
    async fn search(&self, key: &str, mut from: Hlc, id: Option<VersionId>) -> Result<Option<Existing>, Error> {
        let mut limit = VERSIONS_AT_FIRST;
        loop {
            let (page, rest) = self.page_of_key(key, from, limit).await?;
            let found = page.into_iter().find(|it| id.is_none_or(|id| it.record.id() == id));
            match rest {
                Some(rest) if found.is_none() => from = rest,
                _ => return Ok(found),
            }
            limit = limit.saturating_mul(4);
        }
    }
}
