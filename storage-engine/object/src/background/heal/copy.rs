//! [`Copier`]: gives one drive the record, the flags and the shards of one committed version.
use crate::Error;
use crate::metadata::tier::Tiers;
use crate::set::ErasureSet;
use crate::set::blob::{InlineShards, RebuildError};
use std::sync::Arc;
use storage_drive::Lsn;
use storage_drive::interface::{Drive, OrderLease, RequestError};
use storage_drive::planted::{self, Planted};
use storage_model::quorum::participant::{DriveOp, DriveRequest, DriveVerdict, has_no_components, later_components};
use storage_model::record::{Record, reading};
use storage_model::version::merge;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The most data of one version that is in memory while its shard is reconstructed.
const DECODED_BYTES: u64 = 4 << 20;

/// Why a drive does not have all of a version.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    /// The drive may lack the record.
    #[error("{0}")]
    Record(String),
    /// The drive's shard could not be reconstructed from the other drives, or the drive refuses the version.
    #[error("{0}")]
    Shard(Error),
}

impl From<RequestError> for CopyError {
    fn from(error: RequestError) -> Self {
        CopyError::Record(error.to_string())
    }
}

impl From<RebuildError> for CopyError {
    fn from(error: RebuildError) -> Self {
        match error {
            RebuildError::Source(error) => CopyError::Shard(error),
            RebuildError::Target(error) => error.into(),
        }
    }
}

/// A version to copy, and what the drives' logs show about it.
pub(super) struct Source<'a> {
    pub(super) record: &'a Record,
    /// Whether the data counts even if the version is permanently deleted, because another site may void the delete.
    pub(super) keeps_purged: bool,
    /// The slots whose drives are known to have this state of the version.
    pub(super) holders: Vec<usize>,
    /// Whether the drive that is being healed has flagged that state as committed.
    pub(super) is_flagged: bool,
}

/// The drive that receives a version.
#[derive(Clone, Copy)]
pub(super) struct Destination<'a> {
    pub(super) drive: &'a dyn Drive,
    /// Whether the drive counts towards quorum. The version then stays out of its change feed.
    pub(super) votes: bool,
    /// Whether to look for the shard even if the drive's own record says that the drive has it.
    pub(super) verifies_shards: bool,
    /// The bytes that concurrent copies may decode. They take turns in order, and overlap with the drive's syncs.
    pub(super) decoding: Option<&'a Semaphore>,
}

impl<'a> Destination<'a> {
    async fn turn_to_decode(self, record: &Record) -> Option<SemaphorePermit<'a>> {
        let bytes = record.blobs.iter().map(|blob| blob.size_bytes).sum::<u64>().min(DECODED_BYTES);
        self.decoding?.acquire_many(bytes as u32).await.ok()
    }
}

/// Whether a version has tags, locks or deletes that were added after it was created.
pub(super) fn has_components(record: &Record) -> bool {
    !record.id().is_null() && !has_no_components(&later_components(&record.version))
}

pub(super) struct Copier {
    pub(super) set: Arc<ErasureSet>,
    pub(super) tiers: Arc<Tiers>,
}

impl Copier {
    /// Gives a drive whatever it lacks of a version.
    pub(super) async fn copy(&self, source: &Source<'_>, to: Destination<'_>) -> Result<(), CopyError> {
        let (record, drive) = (source.record, to.drive);
        let _pin = self.set.pins.keep_all(&record.blobs);
        if planted::has(Planted::PurgesForgotten) && record.version.purged().is_some() {
            return Ok(());
        }
        let held = drive.read_newest(record.bucket, record.key(), &[record.id()]).await?;
        let mine = held.held(record.id(), record.ballot);
        // Only the drive's own record of this attempt tells whether it was given its shard.
        let has_shard = mine.map_or(record.version.birth.is_none(), |mine| mine.missing & (1 << drive.slot()) == 0);
        let needs_bytes = !record.blobs.is_empty() && (source.keeps_purged || record.version.purged().is_none());
        let lacks_shard = needs_bytes && !has_shard && !planted::has(Planted::ShardsForgotten);
        let is_complete = |mine: &Record| !merge::join(&mut mine.version.clone(), &record.version).changed;

        if has_shard && source.holders.contains(&drive.slot()) {
            if !source.is_flagged {
                self.set_commit_flags(drive, record).await?;
            }
        } else if !lacks_shard && mine.is_some_and(is_complete) {
            self.set_commit_flags(drive, record).await?;
        } else if record.version.birth.is_none() {
            let version = Box::new(record.version.clone());
            let traceparent = reading::encode(record.merged_at, record.traceparent.as_deref()).map(String::from);
            let op = DriveOp::Join { version, pending_since: record.pending_since, passed: Lsn::MAX, traceparent };
            self.send_op(drive, record, op).await?;
            self.set_commit_flags(drive, record).await?;
        } else {
            self.insert(source, to, lacks_shard, mine.is_some()).await?;
        }
        if to.verifies_shards && has_shard && record.version.is_live() && !planted::has(Planted::ShardsForgotten) {
            let _turn = to.turn_to_decode(record).await;
            self.rebuild_absent_shards(record, drive).await?;
        }
        Ok(())
    }

    /// Stores a version's record on a drive, together with the drive's shard if it lacks that.
    async fn insert(
        &self,
        source: &Source<'_>,
        to: Destination<'_>,
        lacks_shard: bool,
        has_record: bool,
    ) -> Result<(), CopyError> {
        let (record, slot_bit) = (source.record, 1u32 << to.drive.slot());
        let mut copy = Record { acked: true, is_late: to.votes, ..record.clone() };
        let (mut shards, mut outcome) = (InlineShards::default(), Ok(()));
        if lacks_shard && self.is_cold(record).await? {
            copy.missing &= !slot_bit;
        } else if lacks_shard {
            let _turn = to.turn_to_decode(record).await;
            match self.set.shard_repair().rebuild(record, to.drive).await {
                Ok(rebuilt) => {
                    shards = rebuilt;
                    copy.missing &= !slot_bit;
                }
                Err(RebuildError::Target(error)) => return Err(error.into()),
                // The record is needed even if its data cannot be read.
                Err(RebuildError::Source(error)) => {
                    copy.missing |= slot_bit;
                    outcome = Err(CopyError::Shard(error));
                }
            }
        } else if !has_record && !record.blobs.is_empty() && !planted::has(Planted::ShardsForgotten) {
            copy.missing |= slot_bit;
        }
        let op = DriveOp::Insert { record: copy.clone().into(), shards: shards.here };
        let verdict = self.send_op_with_shards(to.drive, record, op, shards.at_node).await?;
        if matches!(verdict, DriveVerdict::Gone | DriveVerdict::Guarded) && record.version.is_live() {
            return Err(CopyError::Shard(Error::Conflict(format!("the drive refuses the version: {verdict:?}"))));
        }
        self.set_commit_flags(to.drive, record).await?;
        if record.missing & slot_bit != 0 && copy.missing & slot_bit == 0 {
            // Without this, readers would decode stripes although the shard is there again.
            let op = |_| DriveOp::Insert { record: copy.clone().into(), shards: Vec::new() };
            let is_holder = |slot| source.holders.contains(&slot);
            self.set.ask_some(self.set.epoch(), record.bucket, record.key(), is_holder, op).drain().await;
        }
        outcome
    }

    /// Writes the shards that a drive lacks although its record says otherwise. Their files may have been deleted, or
    /// the record may share the data of a version that the drive never received.
    async fn rebuild_absent_shards(&self, record: &Record, drive: &dyn Drive) -> Result<(), CopyError> {
        for blob in &record.blobs {
            if self.set.shard_repair().has_shard(blob, drive).await? {
                continue;
            }
            if self.is_cold(record).await? || self.is_outdated(record).await {
                break;
            }
            let damage = self.set.shard_repair().check_shard(blob, drive).await?;
            self.set.metrics.mended(self.set.shard_repair().repair_shard(blob, record.missing, drive, damage).await?);
        }
        Ok(())
    }

    /// Whether the version was overwritten or deleted after this record was read. Its shards may have been freed since.
    pub(super) async fn is_outdated(&self, record: &Record) -> bool {
        let blobs = |record: &Record| record.blobs.iter().map(|blob| blob.id).collect::<Vec<_>>();
        let differs =
            |now: &Record| blobs(now) != blobs(record) || (record.version.is_live() && !now.version.is_live());
        let now = self.set.read_stored_version(record.bucket, record.key(), record.id()).await;
        now.is_ok_and(|now| now.is_none_or(|now| differs(&now)))
    }

    async fn is_cold(&self, record: &Record) -> Result<bool, CopyError> {
        self.tiers.is_cold(record).await.map_err(|error| CopyError::Record(error.to_string()))
    }

    /// Sets the `acked` and `settled` flags of a drive's record. Without them, a read quorum alone could not know that
    /// a write quorum has it.
    async fn set_commit_flags(&self, drive: &dyn Drive, record: &Record) -> Result<(), CopyError> {
        if record.version.birth.is_some() {
            self.send_op(drive, record, DriveOp::Ack { version: record.id(), ballot: record.ballot }).await?;
        }
        if has_components(record) {
            self.send_op(drive, record, DriveOp::Settle { version: Box::new(record.version.clone()) }).await?;
        }
        Ok(())
    }

    async fn send_op(&self, drive: &dyn Drive, record: &Record, op: DriveOp) -> Result<DriveVerdict, CopyError> {
        self.send_op_with_shards(drive, record, op, Vec::new()).await
    }

    /// Sends a request, to which the drive's node adds the inline shards that it has rebuilt for `orders`.
    async fn send_op_with_shards(
        &self,
        drive: &dyn Drive,
        record: &Record,
        op: DriveOp,
        orders: Vec<OrderLease>,
    ) -> Result<DriveVerdict, CopyError> {
        let _writing = self.set.activity.writing(record.bucket);
        self.set.skipped.touch(record.bucket, record.key());
        loop {
            let (epoch, bucket, key) = (self.set.epoch(), record.bucket, record.key().to_owned());
            let request = DriveRequest { epoch, bucket, key, op: op.clone() };
            let reply = if orders.is_empty() { drive.call(request) } else { drive.insert_ordered(request, &orders) };
            match reply.await?.verdict {
                // A new drive has joined meanwhile. The version is committed, so it may be sent in any epoch.
                DriveVerdict::Epoch { .. } if epoch < self.set.epoch() => {}
                DriveVerdict::Epoch { .. } => return Err(CopyError::Record("the drive is in a later epoch".into())),
                verdict => return Ok(verdict),
            }
        }
    }
}
