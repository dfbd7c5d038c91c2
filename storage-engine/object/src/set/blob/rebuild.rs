//! Finds and rebuilds the missing or damaged shards of one drive. Its node does the work if it takes orders, and otherwise
//! this process does.
use super::INLINE_SHARD_BYTES;
use super::orders::{AvoidedSlots, Order, Outcome};
use super::read::BlobReader;
use super::shard::{RebuildError, Shard, ShardDamage, Storage, shard_bytes};
use super::verify::{PageReport, ScrubPage};
use crate::Error;
use crate::set::ErasureSet;
use crate::set::pins::{Pin, Pins};
use bytes::Bytes;
use std::sync::Arc;
use storage_drive::interface::{Drive, OrderLease, RequestError};
use storage_model::erasure;
use storage_model::record::{Blob, Record};
use uuid::Uuid;

/// The rebuilt shards that a drive must store together with their record.
#[derive(Default)]
pub(crate) struct InlineShards {
    /// The shards that this process has rebuilt.
    pub(crate) here: Vec<(Uuid, Bytes)>,
    /// The orders for the shards that the drive's node has rebuilt, and keeps until it gets the record.
    pub(crate) at_node: Vec<OrderLease>,
}

/// The service that checks the shards of an erasure set's drives, and rebuilds them from the other drives.
#[derive(Clone, Copy)]
pub(crate) struct ShardRepair<'s> {
    pub(in crate::set) set: &'s ErasureSet,
}

/// The blobs whose shards are being restored in place, which a rebuild must not replace meanwhile.
#[derive(Default)]
pub(crate) struct Rewrites(Pins);

impl ShardRepair<'_> {
    /// Keeps rebuilds away from these blobs until the pin is dropped.
    pub(super) fn reserve_for_rewrite(self, blobs: &[Blob]) -> Pin {
        self.set.rewrites.0.keep_all(blobs)
    }

    /// Whether a drive has its shard of a blob in full length. The content is not verified.
    pub(crate) async fn has_shard(self, blob: &Blob, drive: &dyn Drive) -> Result<bool, RequestError> {
        let Some(shard) = Shard::of(blob, drive, self.set.drives.len()) else { return Ok(true) };
        shard.exists().await
    }

    /// Reads blobs from all drives, and returns the blob and offset of the first stripe that cannot be decoded.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if that depends on a drive that does not answer.
    pub(crate) async fn find_lost_stripe(self, blobs: &[Blob]) -> Result<Option<(Uuid, u64)>, Error> {
        for blob in blobs {
            for offset in (0..blob.size_bytes).step_by(blob.stripe_bytes.max(1) as usize) {
                if self.is_stripe_lost(blob, offset).await? {
                    return Ok(Some((blob.id, offset)));
                }
            }
        }
        Ok(None)
    }

    /// Whether too few intact shards are left to decode the stripe that begins at `offset`.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if that depends on a drive that does not answer.
    pub(crate) async fn is_stripe_lost(self, blob: &Blob, offset: u64) -> Result<bool, Error> {
        let stripe = offset..blob.size_bytes.min(offset.saturating_add(blob.stripe_bytes.into()));
        let Some(slice) = erasure::slices(blob, stripe).next() else { return Ok(false) };
        match Arc::new(BlobReader::new(&self.set.drives, blob, 0)).read(slice).await {
            Ok(_) => Ok(false),
            Err(Error::Corrupt(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Rebuilds the shards of a record that the drive in `slot` lacks in this process, unless one of them needs a file.
    pub(crate) async fn rebuild_inline(self, record: &Record, slot: usize) -> Option<Vec<(Uuid, Bytes)>> {
        if record.blobs.iter().map(shard_bytes).sum::<u64>() > INLINE_SHARD_BYTES as u64 {
            return None;
        }
        let mut shards = Vec::new();
        for blob in &record.blobs {
            if let Some(shard) = self.shard_to_rebuild(blob, &*self.set.drives[slot]).await.ok()? {
                shards.extend(self.rebuild_here(record, shard, Storage::Inline).await.ok()?);
            }
        }
        Some(shards)
    }

    /// Rebuilds the shards of a record that `target` lacks. Large shards are written to files on that drive, and small
    /// ones are returned, to be stored inline with the record.
    pub(crate) async fn rebuild(self, record: &Record, target: &dyn Drive) -> Result<InlineShards, RebuildError> {
        let mut inline = InlineShards::default();
        let mut total_bytes = 0;
        for blob in &record.blobs {
            let Some(shard) = self.shard_to_rebuild(blob, target).await? else { continue };
            total_bytes += shard_bytes(blob);
            let to = if total_bytes <= INLINE_SHARD_BYTES as u64 { Storage::Inline } else { Storage::File };

            // A drive that is being rebuilt is expected to lack shards.
            let voters = self.voting_slots();
            let order =
                Order::Rebuild { shard: shard.into(), avoid: self.slots_to_read_last(record.missing, target), to };
            match order.send(target).await.map_err(RebuildError::Target)? {
                Some((Outcome::Reconstructed { bad_slots }, lease)) => {
                    if bad_slots & voters != 0 {
                        self.set.faults.reporter(record, blob.id).bad_shards(bad_slots & voters);
                    }
                    if let Storage::Inline = to {
                        inline.at_node.push(lease);
                    }
                }
                _ => inline.here.extend(self.rebuild_here(record, shard, to).await?),
            }
        }
        Ok(inline)
    }

    /// Returns a drive's shard of a blob if the drive lacks it.
    async fn shard_to_rebuild<'a>(
        self,
        blob: &'a Blob,
        target: &'a dyn Drive,
    ) -> Result<Option<Shard<'a>>, RebuildError> {
        let Some(shard) = Shard::of(blob, target, self.set.drives.len()) else { return Ok(None) };
        // After an error the drive may have the shard, and an interrupted rewrite would delete it.
        if shard.exists().await.map_err(RebuildError::Target)? {
            return Ok(None);
        }
        // A rebuild that overtook the restore would fail, and delete the file that the restore is writing.
        if self.set.rewrites.0.has(blob.id) {
            return Err(RebuildError::Source(Error::Unavailable("the version's data is being restored".into())));
        }
        Ok(Some(shard))
    }

    async fn rebuild_here(
        self,
        record: &Record,
        shard: Shard<'_>,
        to: Storage,
    ) -> Result<Option<(Uuid, Bytes)>, RebuildError> {
        let others =
            Arc::new(self.set.blobs().reporting_reader(record, shard.blob, record.missing | 1 << shard.drive.slot()));
        Ok(shard.rebuild(&others, to).await?.map(|bytes| (shard.blob.id, bytes)))
    }

    /// Verifies the shards of a page of `target`'s records.
    pub(crate) async fn scrub_page(self, page: &ScrubPage, target: &dyn Drive) -> Result<PageReport, RequestError> {
        match Order::Scrub(page.clone()).send(target).await? {
            Some((Outcome::Scrubbed(report), _)) => Ok(report),
            _ => page.verify(target).await,
        }
    }

    /// Verifies every block of `target`'s shard of a blob.
    pub(crate) async fn check_shard(self, blob: &Blob, target: &dyn Drive) -> Result<ShardDamage, RebuildError> {
        let Some(shard) = Shard::of(blob, target, self.set.drives.len()) else { return Ok(ShardDamage::default()) };
        match Order::Verify(shard.into()).send(target).await.map_err(RebuildError::Target)? {
            Some((Outcome::Verified(damage), _)) => Ok(damage),
            _ => shard.verify().await.map_err(RebuildError::Target),
        }
    }

    /// Rewrites the damaged parts of `target`'s shard of a blob. Returns the number of stripes repaired. `missing` is a
    /// bitmask of the slots whose drives lack their shard.
    pub(crate) async fn repair_shard(
        self,
        blob: &Blob,
        missing: u32,
        target: &dyn Drive,
        damage: ShardDamage,
    ) -> Result<u64, RebuildError> {
        let Some(shard) = Shard::of(blob, target, self.set.drives.len()) else { return Ok(0) };
        if damage.count() == 0 {
            return Ok(0);
        }

        let order = Order::Repair {
            shard: shard.into(),
            avoid: self.slots_to_read_last(missing, target),
            damage: damage.clone(),
        };
        let outcome = order.send(target).await.map_err(RebuildError::Target)?;
        if !matches!(outcome, Some((Outcome::Reconstructed { .. }, _))) {
            let others = Arc::new(BlobReader::new(&self.set.drives, blob, missing | 1 << target.slot()));
            shard.repair(&others, &damage).await?;
        }
        Ok(damage.count())
    }

    fn slots_to_read_last(self, missing: u32, target: &dyn Drive) -> AvoidedSlots {
        AvoidedSlots { missing: missing | 1 << target.slot(), primary: self.set.local_slots() }
    }

    /// Returns a bitmask of the slots whose drives vote.
    fn voting_slots(self) -> u64 {
        self.set.drives.iter().fold(0, |slots, drive| slots | u64::from(drive.incarnation().is_some()) << drive.slot())
    }
}
