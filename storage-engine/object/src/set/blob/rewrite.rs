//! Rewrites the shards of an existing blob in place, from data that the drives can no longer reconstruct.
//!
//! The caller must have verified the data. Erasure coding is deterministic, so the shards get their original bytes, and
//! every record that references the blob stays valid.
use super::task_error;
use crate::Error;
use crate::set::ErasureSet;
use crate::set::pins::Pin;
use bytes::Bytes;
use futures::future::join_all;
use storage_drive as drive;
use storage_drive::interface::{Drive, RequestError};
use storage_model::erasure::block::{BlockRange, ShardId};
use storage_model::erasure::code::Code;
use storage_model::erasure::{self, piece_bytes};
use storage_model::quorum::participant::{DriveOp, DriveRequest};
use storage_model::record::{Blob, Record};
use tokio::task::spawn_blocking;

/// A rewrite of the shards of one version. It continues without a drive that fails, while a write quorum remains.
pub(crate) struct ShardRewrite<'a> {
    set: &'a ErasureSet,
    /// A bitmask of the slots whose drives have every stripe so far.
    complete: u32,
    _registered: Pin,
}

/// What a drive holds of one stripe, compared with the bytes that it should hold.
enum HeldPiece {
    Same,
    /// The bytes are missing or fail their checksums.
    Damaged,
    /// The bytes pass their checksums but are different, so the new data is not the original.
    Different,
}

impl<'a> ShardRewrite<'a> {
    /// Starts a rewrite of `blobs` on all drives of `set`.
    pub(crate) fn new(set: &'a ErasureSet, blobs: &[Blob]) -> Self {
        let complete = (0..set.drives.len()).fold(0, |slots, slot| slots | 1 << slot);
        ShardRewrite { set, complete, _registered: set.shard_repair().reserve_for_rewrite(blobs) }
    }

    /// Durably writes one stripe of a blob to the drives on which it is missing or damaged. `data` is the stripe as it is
    /// stored, which for an encrypted blob is the ciphertext. Stripes must be written in order.
    ///
    /// # Errors
    /// - [`Error::BadDigest`]: an intact shard contradicts `data`. The stripe was not written.
    /// - [`Error::Unavailable`], [`Error::Full`]: fewer than a write quorum of drives remain.
    pub(crate) async fn stripe(&mut self, blob: &Blob, stripe: u64, data: Vec<u8>) -> Result<(), Error> {
        let id = blob.id;
        let k = usize::from(blob.k);
        let m = usize::from(blob.m);
        let range = erasure::place(blob, stripe, data.len(), 0..piece_bytes(data.len(), k.max(1)));
        let encode = move || erasure::encode(&Code::new(k, m)?, id, stripe, &data);
        let pieces = spawn_blocking(encode).await.map_err(task_error)?;
        let pieces = pieces.map_err(|err| Error::Corrupt(format!("cannot encode blob {id}: {err}")))?;
        let drives = &self.set.drives;
        let target = |(index, piece): (u8, Bytes)| {
            (&*drives[blob.slot(index.into(), drives.len())], ShardId { blob: id, index }, piece)
        };
        let targets: Vec<_> = (0..).zip(pieces).map(target).filter(|(drive, ..)| self.has(drive.slot())).collect();

        let reads: Vec<_> = targets.iter().map(|(drive, shard, piece)| compare(*drive, shard, &range, piece)).collect();
        let held = join_all(reads).await;
        let mut writes = Vec::new();
        for ((drive, _, piece), held) in targets.into_iter().zip(held) {
            match held {
                Ok(HeldPiece::Same) => {}
                Ok(HeldPiece::Damaged) => {
                    let offset = range.on_drive.start;
                    writes.push(async move { (drive.slot(), drive.mend_shard(id, offset, piece).await) });
                }
                Ok(HeldPiece::Different) => {
                    return Err(Error::BadDigest(format!("the intact shard on drive {}", drive.slot())));
                }
                Err(err) => self.exclude(drive.slot(), &err)?,
            }
        }
        for (slot, written) in join_all(writes).await {
            written.or_else(|err| self.exclude(slot, &err))?;
        }
        Ok(())
    }

    /// Tells the drives that the rewritten shards of `record` are no longer missing. A drive that does not learn this
    /// only makes readers try those shards last, until healing corrects its record.
    pub(crate) async fn finish(self, record: &Record) {
        let updates: Vec<_> = self.set.drives.iter().map(|drive| self.clear_missing(&**drive, record)).collect();
        for err in join_all(updates).await.into_iter().filter_map(Result::err) {
            tracing::debug!(error = %err, "Cannot tell a drive that shards were restored.");
        }
    }

    /// Updates the drive's own copy of the record, so that nothing else changes and no change feed entry is added.
    async fn clear_missing(&self, drive: &dyn Drive, record: &Record) -> Result<(), RequestError> {
        let view = drive.read_newest(record.bucket, record.key(), &[record.id()]).await?;
        let Some(held) = view.held(record.id(), record.ballot).filter(|held| held.missing & self.complete != 0) else {
            return Ok(());
        };
        let updated = Record { missing: held.missing & !self.complete, ..held.clone() };
        let op = DriveOp::Insert { record: updated.into(), shards: Vec::new() };
        let request = DriveRequest { epoch: self.set.epoch(), bucket: record.bucket, key: record.key().into(), op };
        drive.call(request).await.map(drop)
    }

    fn has(&self, slot: usize) -> bool {
        self.complete & (1 << slot) != 0
    }

    /// Continues without a drive, or fails if that leaves no write quorum.
    fn exclude(&mut self, slot: usize, err: &RequestError) -> Result<(), Error> {
        self.complete &= !(1 << slot);
        let needed = self.set.quorum.write();
        match err {
            _ if self.complete.count_ones() as usize >= needed => Ok(()),
            RequestError::Failed(drive::Error::Full { .. }) => Err(Error::Full),
            _ => Err(Error::unavailable(format!("fewer than {needed} drives can store their shard: {err}"))),
        }
    }
}

/// Reads a drive's piece of a stripe and compares it with `piece`.
async fn compare(
    drive: &dyn Drive,
    shard: &ShardId,
    range: &BlockRange,
    piece: &Bytes,
) -> Result<HeldPiece, RequestError> {
    match drive.read_shard(shard.blob, range.on_drive.clone()).await {
        Ok(held) if held == *piece => Ok(HeldPiece::Same),
        Ok(held) if shard.verify(range, &held).is_ok() => Ok(HeldPiece::Different),
        Ok(_) => Ok(HeldPiece::Damaged),
        Err(err) if err.is_data_loss() => Ok(HeldPiece::Damaged),
        Err(err) => Err(err),
    }
}
