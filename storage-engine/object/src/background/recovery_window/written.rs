//! Frees the versions that were written after a time, so that a full store loses what an attack wrote and keeps the originals.
//!
//! A current version stays, because clients read it. Each freed version leaves a kept record without data, so that the times
//! before the attack can still be restored completely, and a restore to a later one names what it lacks.
use super::{AT_ONCE, FreeWritten, Freed, Windows};
use crate::metadata::bucket::kept::{Kept, kept_ids};
use crate::metadata::bucket::past::source_id;
use crate::metadata::feed::unsent::is_unsent;
use crate::request::read::history::{PAGE_MAX, live_records};
use crate::{Bucket, Error};
use futures::future::try_join_all;
use storage_model::record::{BucketId, Record};
use storage_model::version::VersionKind;

/// What became of one version.
enum Outcome {
    Freed { bytes: u64, is_unsent: bool },
    Current,
    Locked,
}

impl Windows {
    /// Frees one page of the noncurrent and kept versions that were written after a time.
    pub(crate) async fn free_written(&self, request: FreeWritten) -> Result<Freed, Error> {
        let FreeWritten { bucket: name, after_millis, dry_run, after } = request;
        let bucket = self.buckets.current(&name).await?.map(|held| held.bucket);
        if bucket.is_none() && self.buckets.freed_millis(&name).await?.is_none() {
            return Err(Error::NoSuchBucket(name));
        }

        let ids = Vec::from_iter(bucket.iter().map(|it| it.id).chain([BucketId::shadow_of(&name)]));
        let (mut records, next) = live_records(&self.sets, &ids, "", after.as_ref(), PAGE_MAX).await?;
        records.retain(|record| {
            let birth = record.version.birth.as_ref();
            birth.is_some_and(|it| it.kind == VersionKind::Object && it.order.hlc.millis() > after_millis)
        });

        let mut freed = Freed { next, ..Freed::default() };
        for some in records.chunks(AT_ONCE) {
            let work = Vec::from_iter(some.iter().map(|record| self.free_version(bucket.as_ref(), record, dry_run)));
            for outcome in try_join_all(work).await? {
                match outcome {
                    Outcome::Freed { bytes, is_unsent } => {
                        freed.versions += 1;
                        freed.bytes += bytes;
                        freed.unsent += u64::from(is_unsent);
                    }
                    Outcome::Locked => freed.locked += 1,
                    Outcome::Current => {}
                }
            }
        }

        if !dry_run {
            for id in ids {
                self.sets.settle_bucket(id).await;
            }
        }
        Ok(freed)
    }

    async fn free_version(&self, bucket: Option<&Bucket>, record: &Record, dry_run: bool) -> Result<Outcome, Error> {
        let bytes = record.version.birth.as_ref().map_or(0, |birth| birth.size_bytes);
        let bucket = match bucket {
            Some(bucket) if !record.bucket.is_shadow() => bucket,
            // The version is deleted already, and only its kept record has the data.
            _ => return Ok(Outcome::Freed { bytes, is_unsent: self.free_data(record, dry_run).await? }),
        };

        let latest = self.sets.read_latest(bucket.id, record.key()).await?;
        if latest.is_none_or(|latest| latest.id() == record.id()) {
            return Ok(Outcome::Current);
        }
        if record.version.guards().permit_purge(self.sets.clock.now_millis()).is_err() {
            return Ok(Outcome::Locked);
        }
        if dry_run {
            return Ok(Outcome::Freed { bytes, is_unsent: false });
        }

        // The delete is a client's, so that it replicates, and a peer does not send the version back.
        match Box::pin(self.writer.purge_version(bucket, record.key(), record.id(), false)).await {
            Err(Error::Guarded(_)) => return Ok(Outcome::Locked),
            purged => purged?,
        }

        // The delete has kept the version, so its data is freed only with that of the kept record.
        let mut is_unsent = false;
        for id in kept_ids(source_id(&record.version)) {
            let kept = self.sets.read_one(BucketId::shadow_of(&bucket.name), record.key(), id).await?;
            if let Some((kept, _)) = kept.filter(|(it, _)| it.version.is_live() && !it.version.is_delete_marker()) {
                is_unsent |= self.free_data(&kept, false).await?;
            }
        }
        Ok(Outcome::Freed { bytes, is_unsent })
    }

    /// Frees the data of a kept record. Returns whether an ordered link has yet to send it.
    async fn free_data(&self, record: &Record, dry_run: bool) -> Result<bool, Error> {
        let is_in_backlog = is_unsent(self.writer.feed.notes().await?, &Kept::of(record)?);
        if !dry_run {
            Box::pin(self.writer.free_kept_data(record)).await?;
        }
        Ok(is_in_backlog)
    }
}
