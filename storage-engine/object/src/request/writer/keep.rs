//! Writes the kept record of a version before the version is removed, and frees such records.
//!
//! A crash between the two steps leaves a kept record of a live version. Readers of the history ignore it, and it expires.
use super::VersionWriter;
use crate::metadata::bucket::kept::{Kept, kept_ids};
use crate::metadata::bucket::past::{Entry, Timing};
use crate::metadata::bucket::state::{DAY_MILLIS, RecoveryWindow};
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::BlobSet;
use crate::set::union::order;
use crate::{Bucket, Error};
use futures::FutureExt;
use storage_core::shared_buckets::DEFAULT_DAYS;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Birth, Hlc, Origin, Stamp, Version, VersionId};

/// How many versions from just before a time are searched for one that hides an expiring version.
const SUCCESSORS_MAX: usize = 4;

/// From when a recovery window keeps a version that is removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keeping {
    FromNow,
    /// The window counts from when the version stopped being current, because it has been recoverable since. A newer
    /// version has about this timestamp.
    SinceHidden(Hlc),
    /// Like `SinceHidden`, except that a window without a time limit keeps the version only for the default length, because a
    /// lifecycle rule of this site has expired it.
    ByOwnRule(Hlc),
    /// The version is not kept, because an administrator is freeing it.
    Never,
}

/// From when a version counts as removed at this site, in Unix milliseconds, and who removed it.
#[derive(Clone, Copy)]
struct Removed<'a> {
    millis: u64,
    by: &'a Origin,
}

/// When the window of one kept record begins.
#[derive(Clone, Copy)]
enum KeptSince {
    Now,
    /// When this store got the version that hides the kept one, in Unix milliseconds.
    Hidden(u64),
    /// Like `Hidden`, but the record stays only for the default length from now on.
    Limited(u64),
}

/// Returns where a null version was written and from when it was visible, or else the permanent delete that it stands for.
fn stamp_of_write(version: &Version) -> Option<Stamp> {
    if let Some(purge) = version.purged().filter(|purge| !purge.origin.is_lifecycle()) {
        return Some(purge.clone());
    }
    let birth = version.birth.as_ref()?;
    Some(Stamp::new(birth.visible_at().map_or(birth.order.hlc, Hlc::from_millis), birth.order.origin.clone()))
}

impl VersionWriter {
    /// Keeps a version that `purge` is about to delete, if the bucket has a recovery window or an ordered link lacks it.
    pub(crate) async fn keep(&self, bucket: &Bucket, version: &Version, purge: &Stamp) -> Result<(), Error> {
        let keeping = if purge.origin.is_lifecycle() { Keeping::SinceHidden(purge.hlc) } else { Keeping::FromNow };
        self.keep_as(bucket, version, purge, keeping).boxed().await
    }

    /// Like [`Self::keep`], but the caller says from when the version's window counts.
    pub(crate) async fn keep_as(
        &self,
        bucket: &Bucket,
        version: &Version,
        purge: &Stamp,
        keeping: Keeping,
    ) -> Result<(), Error> {
        // Without a window, only an ordered link that has not sent the version still needs it.
        let window = self.buckets.recovery_window(&bucket.name).await?;
        if window.is_none() {
            let (_, is_unsent) = self.feed.before_change(bucket.id, &version.key, version.id, true).boxed().await?;
            if !is_unsent {
                return Ok(());
            }
        }

        let _turn = self.buckets.shadows.keys.take(&version.key).await;
        let held = self.sets.read_one(bucket.id, &version.key, version.id).await?.map(|(record, _)| record);
        let now = self.sets.clock.now_millis();

        let removed = Removed { millis: self.local_millis(purge).await?, by: &purge.origin };

        // Under Object Lock the data stays for another window anyway, and only a kept record counts against a team's limit.
        let must_count = bucket.keeps_purged() && self.buckets.team_of(&bucket.name).await?.is_some();
        let keeping = if must_count && keeping != Keeping::Never { Keeping::FromNow } else { keeping };

        let Some(record) = held.filter(|record| record.version.birth.is_some()) else {
            // The data never arrived. Without a kept record, a restore would take an older version for the current one.
            let is_within_window = window.is_some_and(|window| purge.hlc.millis() >= window.start_millis(now));
            if !is_within_window {
                return Ok(());
            }
            return self.write_kept(bucket, window, version, None, removed, KeptSince::Now).await;
        };

        // An earlier delete has decided whether to keep it.
        if !record.version.is_live() {
            return Ok(());
        }
        let Some(since) = self.kept_since(&record, window, keeping).await? else { return Ok(()) };
        self.write_kept(bucket, window, &record.version, Some(&record), removed, since).await
    }

    /// Commits a null version, and keeps the one that it replaces as [`Self::keep`] does. `replica` is the new version, if it
    /// comes from another site.
    pub(crate) async fn write_null(
        &self,
        bucket: &Bucket,
        draft: RecordDraft<'_>,
        replica: Option<&Version>,
        keeping: Keeping,
    ) -> Result<Record, Error> {
        let window = self.buckets.recovery_window(&bucket.name).await?;
        let (_version_turn, is_unsent) =
            self.feed.before_change(bucket.id, draft.key, VersionId::NULL, window.is_none()).boxed().await?;
        if window.is_none() && !is_unsent {
            return self.sets.write(draft).await;
        }

        // The lock covers the write too, or a concurrent one could be replaced without having been kept.
        let _turn = self.buckets.shadows.keys.take(draft.key).await;
        let Some(null) = self.null_record(bucket, draft.key).await?.filter(|null| null.version.is_live()) else {
            return self.sets.write(draft).await;
        };

        // A write whose condition fails replaces nothing, and must not leave a kept record.
        if let Some(test) = draft.test {
            test(&self.sets.read_key(bucket.id, draft.key).await?)?;
        }

        // An ordered link needs the version even if its window has passed.
        let keeping = if is_unsent { Keeping::FromNow } else { keeping };
        let Some(since) = self.kept_since(&null, window, keeping).await? else { return self.sets.write(draft).await };

        // The version is kept before it is replaced, so the date of its replacement can only be estimated.
        let replacement = replica.and_then(stamp_of_write);
        let by = replacement.as_ref().map_or(&self.origin, |stamp| &stamp.origin);
        let keep = |millis| {
            Box::pin(self.write_kept(bucket, window, &null.version, Some(&null), Removed { millis, by }, since))
        };
        let expected = match &replacement {
            Some(stamp) => self.local_millis(stamp).await?,
            None => self.sets.clock.history_millis(),
        };
        keep(expected).await?;
        let written = self.sets.write(draft).await?;

        // If the estimate was too early, the key would seem absent in between. The write is committed, so it must not fail
        // because of this correction.
        if let Some(stamp) = stamp_of_write(&written.version)
            && let Ok(actual) = self.local_millis(&stamp).await
            && actual > expected
        {
            drop(keep(actual).await);
        }
        Ok(written)
    }

    /// Returns when a version's window begins, or `None` if the version is not to be kept.
    async fn kept_since(
        &self,
        record: &Record,
        window: Option<RecoveryWindow>,
        keeping: Keeping,
    ) -> Result<Option<KeptSince>, Error> {
        let (window, hidden_by) = match (window, keeping) {
            (_, Keeping::Never) => return Ok(None),
            (_, Keeping::FromNow) | (None, _) => return Ok(Some(KeptSince::Now)),
            (Some(window), Keeping::SinceHidden(hidden_by) | Keeping::ByOwnRule(hidden_by)) => (window, hidden_by),
        };

        // Only the time at which this store got a newer version counts, because a peer chooses the dates.
        let now = self.sets.clock.now_millis();
        let start = Hlc::from_millis(now.saturating_sub(window.millis_at(now)));
        // A version that a restore has inserted below older writes has only been recoverable since then.
        let restored_millis = record.version.restored_millis().unwrap_or(0);
        let mut hidden_millis = None;
        for from in [start, hidden_by] {
            let page = self.sets.older_versions(record.bucket, record.key(), Some(from), SUCCESSORS_MAX).await?;
            let newer = page.records.iter().filter(|it| it.version.is_live() && order(it) > order(record));
            hidden_millis = newer.map(|it| it.ballot.millis().max(restored_millis)).chain(hidden_millis).min();

            let has_window_passed = hidden_millis.is_some_and(|hidden| hidden <= start.millis());
            if has_window_passed {
                return Ok(None);
            }
        }

        if window.is_unlimited() && matches!(keeping, Keeping::ByOwnRule(_)) {
            return Ok(Some(KeptSince::Limited(hidden_millis.unwrap_or_else(|| self.sets.clock.present().millis()))));
        }
        Ok(Some(hidden_millis.map_or(KeptSince::Now, KeptSince::Hidden)))
    }

    /// Writes or renews the kept record of a version. The caller holds the key's lock.
    ///
    /// `record` has the version's data, unless that never arrived.
    async fn write_kept(
        &self,
        bucket: &Bucket,
        window: Option<RecoveryWindow>,
        version: &Version,
        record: Option<&Record>,
        removed: Removed<'_>,
        since: KeptSince,
    ) -> Result<(), Error> {
        debug_assert!(!bucket.id.is_shadow(), "a kept record is freed, and never kept again");
        let Some(birth) = &version.birth else { return Ok(()) };

        // The shadow bucket is listed before it has a record, or that record would never be healed or freed.
        self.buckets.note_shadow(&bucket.name, 0).await?;

        // A peer chooses the date of its delete, but no version is removed before its creation or in the future.
        let (live, wall_millis) = (Entry::live(version.clone(), record), self.sets.clock.history_millis());
        let created_millis = live.stated_millis().min(live.written_at());
        let entry = Entry {
            removed_millis: Some(removed.millis.max(created_millis).min(wall_millis)),
            readable_until_millis: record.map(|_| wall_millis),
            has_data: record.is_some() || birth.size_bytes == 0,
            timing: Timing { removed_by: Some(removed.by.as_str().to_owned()), ..Timing::default() },
            ..live
        };

        let now = self.sets.clock.present().millis();
        let since_millis = match since {
            KeptSince::Now => now,
            KeptSince::Hidden(millis) | KeptSince::Limited(millis) => millis.min(now),
        };
        let is_limited = matches!(since, KeptSince::Limited(_));
        let until_millis = match window {
            // Only the before-image keeps the record.
            None => 0,
            Some(_) if is_limited => now + u64::from(DEFAULT_DAYS) * DAY_MILLIS,
            Some(window) => since_millis + window.millis_at(now),
        };
        let mut kept = Kept { entry, bucket: bucket.id.0.as_u128(), since_millis, until_millis, is_limited };

        let shadow = BucketId::shadow_of(&bucket.name);
        for id in kept_ids(kept.entry.source_id()) {
            let Some((held, _)) = self.sets.read_one(shadow, &version.key, id).await? else {
                return self.create_kept(shadow, id, &kept, birth, record.map(BlobSet::of).unwrap_or_default()).await;
            };

            // A freed record leaves a tombstone, which blocks its ID.
            if !held.version.is_live() {
                continue;
            }
            let earlier = Kept::of(&held)?;

            // Without data, there is nothing to add to the earlier record.
            if record.is_none() {
                return Ok(());
            }

            // The earlier record is renewed, but never shortened. Its data keys stay bound to the bucket that it came from.
            let has_same_data = earlier.entry.has_data && earlier.entry.version.birth == version.birth;
            if has_same_data {
                kept.bucket = earlier.bucket;
                kept.until_millis = kept.until_millis.max(earlier.until_millis);
                return self.change_kept(&held, |id, stamp| kept.to_change(id, stamp)).await;
            }
        }
        Err(Error::Unavailable("the version cannot be kept for the recovery window yet; retry the request".into()))
    }

    /// Commits a new record to a shadow bucket.
    pub(super) async fn create_kept(
        &self,
        shadow: BucketId,
        id: VersionId,
        kept: &Kept,
        birth: &Birth,
        data: BlobSet,
    ) -> Result<(), Error> {
        debug_assert!(shadow.is_shadow(), "clients would see a kept record in any other bucket");
        let make = |_, _, _| kept.to_version(id, birth);
        let key = &kept.entry.version.key;
        let draft =
            RecordDraft { bucket: shadow, key, id: NewId::Given(id), make: &make, data, test: None, traceparent: None };
        self.sets.rewrite(draft).await.map(drop)
    }

    /// Replaces a kept record with one that has no data, so that the history still has its version.
    pub(crate) async fn free_kept_data(&self, seen: &Record) -> Result<(), Error> {
        let mut kept = Kept::of(seen)?;
        kept.entry.has_data = false;
        let Some(birth) = &kept.entry.version.birth else { return self.free_kept(seen).await };

        // The record without data comes first, so that a crash cannot remove the version from the history.
        let turn = self.buckets.shadows.keys.take(seen.key()).await;
        for id in kept_ids(kept.entry.source_id()) {
            match self.sets.read_one(seen.bucket, seen.key(), id).await? {
                // A tombstone or a record with data blocks this ID.
                Some((held, _)) if !held.version.is_live() || Kept::of(&held)?.entry.has_data => continue,
                // An earlier attempt has written the replacement.
                Some(_) => {}
                None => self.create_kept(seen.bucket, id, &kept, birth, BlobSet::default()).await?,
            }

            drop(turn);
            return self.free_kept(seen).await;
        }
        Err(Error::Unavailable("the version cannot be freed yet; retry the request".into()))
    }

    /// Frees a kept record, unless it was renewed or freed since it was read.
    pub(crate) async fn free_kept(&self, seen: &Record) -> Result<(), Error> {
        let _turn = self.buckets.shadows.keys.take(seen.key()).await;
        let held = self.sets.read_one(seen.bucket, seen.key(), seen.id()).await?;
        let is_unchanged = held.is_some_and(|(held, _)| held.version == seen.version);
        if !is_unchanged {
            return Ok(());
        }
        self.purge_kept(seen).await
    }

    /// Frees a kept record. The caller has held the key's lock since it read the record.
    pub(crate) async fn purge_kept(&self, held: &Record) -> Result<(), Error> {
        self.change_kept(held, |id, stamp| Version { purges: stamp.into(), ..Version::blank(held.key(), id) }).await
    }

    /// Merges a change into a kept record. `change` gets the record's ID, and a stamp that is later than all of its own.
    pub(super) async fn change_kept(
        &self,
        held: &Record,
        change: impl FnOnce(VersionId, Stamp) -> Version,
    ) -> Result<(), Error> {
        let stamp = self.stamp(self.sets.clock.stamp(held.version.max_hlc()));
        self.join(held.bucket, change(held.id(), stamp), &held.version, None).await
    }
}
