//! Writes versions, and changes to them, on behalf of clients, other sites and lifecycle rules.
mod keep;
mod keep_tags;

pub(crate) use keep::Keeping;

use crate::metadata::audit::deletes::DeleteLog;
use crate::metadata::bucket::Buckets;
use crate::metadata::feed::Feed;
use crate::metadata::packed::Packs;
use crate::pool::Sets;
use crate::set::ErasureSet;
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::BlobSet;
use crate::{Bucket, Error, Versioning};
use futures::FutureExt;
use std::sync::Arc;
use storage_core::trace;
use storage_model::quorum::participant::later_components;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Hlc, Origin, Stamp, Version, VersionId, merge};

/// Commits new versions, and changes to existing ones, to an erasure set.
pub struct VersionWriter {
    pub(crate) sets: Arc<Sets>,
    pub(crate) buckets: Arc<Buckets>,
    /// Knows which states of a version the change feed's consumers have received.
    pub(crate) feed: Arc<Feed>,
    pub(crate) packs: Arc<Packs>,
    pub(crate) deletes: Arc<DeleteLog>,
    pub(crate) origin: Origin,
}

impl VersionWriter {
    /// Creates a [`Stamp`], which records the time of a change and this store as its origin.
    pub(crate) fn stamp(&self, hlc: Hlc) -> Stamp {
        Stamp::new(hlc, self.origin.clone())
    }

    /// Creates the stamp of a client's permanent delete or new tags, which also says from when clients can see that change.
    pub(crate) fn visible_stamp(&self, hlc: Hlc) -> Stamp {
        let mut stamp = self.stamp(hlc);
        stamp.note_wall_clock(self.sets.clock.history_millis());
        stamp
    }

    /// Returns from when a change counts at this site, if it is applied now.
    async fn local_millis(&self, change: &Stamp) -> Result<u64, Error> {
        let now = self.sets.clock.history_millis();
        if change.origin.is_lifecycle() {
            // A lifecycle rule dates its change with the time at which it was due.
            return Ok(now);
        }
        let mut ahead = 0;
        if change.origin != self.origin {
            ahead = Box::pin(self.buckets.peer_clocks()).await?.ahead_millis(change.origin.as_str(), now);
        }
        Ok(change.visible_millis().saturating_add_signed(ahead.saturating_neg()).min(now))
    }

    /// Merges the tag, Object Lock and delete changes in `version` into the version that was read as `held`. Returns
    /// once a write quorum has synced them.
    ///
    /// The earlier changes in `held` are sent too, so that the drives can flag all of them as stored by a write quorum
    /// (`settled`). Do not use this for null versions, which are rewritten as a whole.
    ///
    /// # Errors
    /// [`Error::Unavailable`] or [`Error::Full`]: no write quorum; it may still take effect.
    pub(crate) async fn join(
        &self,
        bucket: BucketId,
        mut version: Version,
        held: &Version,
        traceparent: Option<String>,
    ) -> Result<(), Error> {
        merge::join(&mut version, &later_components(held));
        let _turn = self.feed.before_change(bucket, &version.key, version.id, false).boxed().await?;
        let traced = trace::commit(version.id, traceparent.as_deref());

        // A purge must not fail because the floors of consumers are unknown: its version may then look older than it is,
        // never younger.
        let floors = self.feed.recent_floors(bucket).await.ok();
        let passed =
            |set: &ErasureSet| floors.map_or_else(|| vec![0; set.drives.len()], |it| it.passed(set, bucket, held));
        let joined = self.sets.join(bucket, version, passed, traceparent).await;

        if let Some(work) = traced {
            match &joined {
                Ok((acks, drives)) => work.acked(*acks, *drives),
                Err(e) => work.failed(&e.to_string()),
            }
        }
        joined.map(drop)
    }

    /// Commits a client's write, as `ErasureSet::write` does, and handles the null version that it may overwrite.
    ///
    /// Other sites may hold the overwritten null version under a derived version ID, so a tombstone for that ID is
    /// written too. It keeps the old content from coming back, and replicates like any permanent delete.
    pub(crate) async fn write_for_client(&self, bucket: &Bucket, draft: RecordDraft<'_>) -> Result<Record, Error> {
        debug_assert!(draft.bucket == bucket.id, "the draft belongs to the bucket");

        // An overwritten version matters only if another site may hold it, or a recovery window must keep it.
        let may_overwrite = matches!(draft.id, NewId::Null);
        let must_handle_overwritten = may_overwrite
            && (bucket.may_share_null_versions() || self.buckets.recovery_window(&bucket.name).await?.is_some());
        let written = if must_handle_overwritten {
            // Boxed, so that this rare path does not enlarge the future of every write.
            Box::pin(self.replace_null(bucket, draft, self.origin.clone(), Keeping::FromNow)).await?
        } else {
            self.sets.write(draft).await?
        };

        // Only the commit chooses the date, which is far ahead if that of the key's previous version is.
        self.buckets.note_if_irregular(&bucket.name, &written.version).await?;
        Ok(written)
    }

    /// Writes a null version, and then a tombstone for the null version that it overwrites. The tombstone has the
    /// origin `by`. In the opposite order, a crash could delete the old content without storing the new.
    pub(crate) async fn replace_null(
        &self,
        bucket: &Bucket,
        draft: RecordDraft<'_>,
        by: Origin,
        keeping: Keeping,
    ) -> Result<Record, Error> {
        // A null version without a record may be a tombstone in a pack.
        let is_shared = bucket.may_share_null_versions();
        let before = match self.null_record(bucket, draft.key).await? {
            None if is_shared => self.packs.packed(bucket, draft.key, VersionId::NULL, None).await?,
            held => held.map(|record| record.version),
        };
        let written = self.write_null(bucket, draft, None, keeping).await?;

        // Only a version that is ordered before the new one was displaced by it.
        let order = |version: &Version| version.birth.as_ref().map(|birth| birth.order.clone());
        let replaced = before.filter(|before| is_shared && order(before) < order(&written.version));
        let stamp = Stamp { origin: by, ..self.visible_stamp(self.sets.clock.stamp(written.version.max_hlc())) };
        if let Some(tombstone) = replaced.and_then(|before| before.displaced_tombstone(stamp)) {
            let held = self.sets.read_one(bucket.id, &tombstone.key, tombstone.id).await?;
            let blank = || Version::blank(&tombstone.key, tombstone.id);
            let held = held.map_or_else(blank, |(record, _)| record.into_record().version);
            self.join(bucket.id, tombstone, &held, None).await?;
        }
        Ok(written)
    }

    /// Reads the null version of a key, which may be a tombstone.
    pub(crate) async fn null_record(&self, bucket: &Bucket, key: &str) -> Result<Option<Record>, Error> {
        Ok(self.sets.read_one(bucket.id, key, VersionId::NULL).await?.map(|(record, _)| record.into_record()))
    }

    /// Rewrites the null version with changed tags, ACL or Object Lock state, keeping its order and data. Returns
    /// `false` if it has changed since it was read as `seen`.
    ///
    /// Changes to a null version cannot be merged like those of other versions. Every overwrite reuses the ID `null`,
    /// but a change applies to only one of those writes.
    pub(crate) async fn rewrite_null(
        &self,
        bucket: &Bucket,
        seen: &Record,
        change: &(dyn Fn(Hlc, &mut Version) + Sync),
        traceparent: Option<String>,
    ) -> Result<bool, Error> {
        const RACE: &str = "null version unchanged since it was read";
        debug_assert!(seen.id().is_null(), "changes to other versions are merged");

        // The change must be ordered after all that the version has seen, even if this store's clock is behind.
        let make = |hlc: Hlc, _, _| {
            let mut version = seen.version.clone();
            change(hlc.max(seen.version.max_hlc().next()), &mut version);
            version
        };

        // Every write has its own ballot, so an equal ballot proves that the key was not written meanwhile.
        let unchanged = |records: &[Record]| match records.iter().find(|r| r.id().is_null()) {
            Some(now) if now.ballot == seen.ballot => Ok(()),
            _ => Err(Error::PreconditionFailed(RACE)),
        };
        let draft = RecordDraft {
            bucket: bucket.id,
            key: seen.key(),
            id: NewId::Null,
            make: &make,
            data: BlobSet::of(seen),
            test: Some(&unchanged),
            traceparent,
        };

        let _turn = self.feed.before_change(bucket.id, seen.key(), VersionId::NULL, false).boxed().await?;
        match self.sets.rewrite(draft).await {
            Ok(_) => Ok(true),
            Err(Error::PreconditionFailed(_)) => Ok(false),
            Err(err) => Err(err),
        }
    }

    /// Logs that a retention period or legal hold has cancelled a permanent delete, and counts it in the metrics.
    pub(crate) fn report_void_purge(&self, version: &Version) {
        self.sets.metrics.purge_voided();
        tracing::warn!(
            key = version.key,
            version_id = %version.id,
            "A permanent delete was cancelled by a retention period or legal hold that was set concurrently. The \
             version is kept."
        );
    }
}

impl Bucket {
    /// Whether other sites may hold null versions of this bucket. Replication needs versioning, so none has been replicated
    /// from a bucket that never had it.
    fn may_share_null_versions(&self) -> bool {
        !self.is_only_here && self.versioning != Versioning::Unversioned
    }
}
