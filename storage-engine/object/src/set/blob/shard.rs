//! [`Shard`]: verifies, rebuilds and repairs one drive's shard of one blob.
//!
//! This is the bulk work of scrubbing and healing. It needs nothing but drives, so it can run on the node that has the shard.
use super::read::{BlobReader, joined};
use super::{INLINE_WORK_BYTES, task_error};
use crate::Error;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use storage_drive as drive;
use storage_drive::interface::{Drive, RequestError};
use storage_model::erasure::block::{BlockRange, ShardId};
use storage_model::erasure::code::Code;
use storage_model::erasure::{self, Slice, piece_bytes};
use storage_model::record::Blob;
use tokio::task::{spawn_blocking, yield_now};

/// Stripes rebuilt at the same time.
const STRIPES_AT_ONCE: usize = 4;
/// The most bytes that a repair in place writes and syncs at a time.
const REPAIR_BYTES: usize = 8 << 20;

/// Why a shard was not rebuilt.
#[derive(Debug)]
pub enum RebuildError {
    /// The shard could not be reconstructed from the other drives.
    Source(Error),
    /// The drive that is being repaired returned an error.
    Target(RequestError),
}

/// The parts of one shard that could not be read.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct ShardDamage {
    /// Whether the drive does not have the shard at all.
    pub(crate) is_absent: bool,
    /// The numbers of the damaged stripes, as ascending runs.
    stripes: Vec<Range<u64>>,
}

impl ShardDamage {
    /// Returns the number of damaged stripes.
    pub(super) fn count(&self) -> u64 {
        self.stripes.iter().map(|run| run.end.saturating_sub(run.start)).sum()
    }

    fn add(&mut self, stripe: u64) {
        match self.stripes.last_mut() {
            Some(run) if run.end == stripe => run.end += 1,
            _ => self.stripes.push(stripe..stripe + 1),
        }
    }
}

/// Where a drive stores a rebuilt shard.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Storage {
    /// In the log, together with its record.
    Inline,
    File,
}

/// Returns the size of each shard of a blob on its drive.
pub(super) fn shard_bytes(blob: &Blob) -> u64 {
    erasure::shard_bytes(blob.size_bytes, blob.stripe_bytes, blob.k.max(1).into())
}

/// The shard of a blob that belongs on a drive.
#[derive(Clone, Copy)]
pub(super) struct Shard<'a> {
    pub(super) blob: &'a Blob,
    pub(super) index: u8,
    pub(super) drive: &'a dyn Drive,
}

impl<'a> Shard<'a> {
    /// Returns `None` if the drive stores nothing of the blob. `drives` is the size of the erasure set.
    pub(super) fn of(blob: &'a Blob, drive: &'a dyn Drive, drives: usize) -> Option<Shard<'a>> {
        if blob.size_bytes == 0 {
            return None;
        }
        let index = (0..blob.k.saturating_add(blob.m)).find(|i| blob.slot((*i).into(), drives) == drive.slot())?;
        Some(Shard { blob, index, drive })
    }

    /// Whether the drive has the shard in full length. The content is not verified.
    pub(super) async fn exists(self) -> Result<bool, RequestError> {
        match self.drive.shard_bytes(self.blob.id).await {
            // A process that was killed while it healed leaves the beginning of a file.
            Ok(held) => Ok(held >= shard_bytes(self.blob)),
            Err(error) if error.is_data_loss() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Reads the shard, from its file or from the log, and verifies every block.
    pub(super) async fn verify(self) -> Result<ShardDamage, RequestError> {
        let id = ShardId { blob: self.blob.id, index: self.index };
        let mut damage = ShardDamage::default();
        for slice in erasure::slices(self.blob, 0..self.blob.size_bytes) {
            if damage.is_absent {
                damage.add(slice.stripe);
                continue;
            }

            let place = stripe_block_range(self.blob, &slice);
            match self.drive.read_shard(self.blob.id, place.on_drive.clone()).await {
                Ok(held) if id.verify(&place, &held).is_ok() => {}
                Err(error) if !error.is_data_loss() => return Err(error),
                damaged => {
                    damage.is_absent = matches!(damaged, Err(RequestError::Failed(drive::Error::NoShard { .. })));
                    damage.add(slice.stripe);
                }
            }
            // Reads from the page cache never wait, and other requests share this task.
            yield_now().await;
        }
        Ok(damage)
    }

    /// Reconstructs the whole shard. A file is durable on return. An inline shard is returned, to be stored with its record.
    pub(super) async fn rebuild(self, others: &Arc<BlobReader>, to: Storage) -> Result<Option<Bytes>, RebuildError> {
        let mut pieces = self.reconstruct(others, 0..u64::MAX)?;
        if let Storage::Inline = to {
            return concatenate(pieces).await.map(Some);
        }

        let mut file = self.drive.create_shard(self.blob.id).await.map_err(RebuildError::Target)?;
        // Rebuilt shards bypass the page cache, or they would evict data that clients use.
        file.skip_cache(shard_bytes(self.blob));
        while let Some(piece) = pieces.next().await {
            file.write(piece.map_err(RebuildError::Source)?).await.map_err(RebuildError::Target)?;
        }
        file.seal().await.map_err(RebuildError::Target)?;
        Ok(None)
    }

    /// Durably rewrites the damaged stripes in place.
    pub(super) async fn repair(self, others: &Arc<BlobReader>, damage: &ShardDamage) -> Result<(), RebuildError> {
        let piece = piece_bytes(self.blob.stripe_bytes.max(1) as usize, self.blob.k.max(1).into());
        let stripes_at_once = (REPAIR_BYTES / piece).max(1);
        for run in &damage.stripes {
            for first in run.clone().step_by(stripes_at_once) {
                let stripes = first..run.end.min(first + stripes_at_once as u64);
                let bytes = concatenate(self.reconstruct(others, stripes)?).await?;
                let offset = erasure::place(self.blob, first, 0, 0..0).on_drive.start;
                self.drive.mend_shard(self.blob.id, offset, bytes).await.map_err(RebuildError::Target)?;
            }
        }
        Ok(())
    }

    /// Streams the shard's pieces of these stripes, in the layout of the drive.
    fn reconstruct(self, others: &Arc<BlobReader>, stripes: Range<u64>) -> Result<Pieces, RebuildError> {
        let code = Code::new(self.blob.k.into(), self.blob.m.into());
        let code = Arc::new(code.map_err(|error| RebuildError::Source(Error::Corrupt(error.to_string())))?);
        let offset = |stripe: u64| stripe.saturating_mul(self.blob.stripe_bytes.max(1).into());
        let slices = erasure::slices(self.blob, offset(stripes.start)..offset(stripes.end));

        let others = others.clone();
        let index = usize::from(self.index);
        let pieces =
            stream::iter(slices).map(move |slice| reconstruct_piece(others.clone(), code.clone(), slice, index));
        Ok(pieces.buffered(STRIPES_AT_ONCE).boxed())
    }
}

type Pieces = BoxStream<'static, Result<Bytes, Error>>;

async fn concatenate(mut pieces: Pieces) -> Result<Bytes, RebuildError> {
    let mut whole = BytesMut::new();
    while let Some(piece) = pieces.next().await {
        whole.extend_from_slice(&piece.map_err(RebuildError::Source)?);
    }
    Ok(whole.freeze())
}

/// Returns where each shard of a blob has its piece of a stripe.
fn stripe_block_range(blob: &Blob, slice: &Slice) -> BlockRange {
    erasure::place(blob, slice.stripe, slice.data_bytes, 0..piece_bytes(slice.data_bytes, blob.k.max(1).into()))
}

/// Computes one shard's piece of a stripe from verified blocks of the other shards.
async fn reconstruct_piece(
    others: Arc<BlobReader>,
    code: Arc<Code>,
    slice: Slice,
    index: usize,
) -> Result<Bytes, Error> {
    let id = others.blob().id;
    let stripe = slice.stripe;
    let data = joined(others.clone().read(slice.clone()).await?);
    let encode = move || erasure::encode(&code, id, stripe, &data);
    let coded = if slice.data_bytes <= INLINE_WORK_BYTES {
        encode()
    } else {
        spawn_blocking(encode).await.map_err(task_error)?
    };
    let mut pieces = coded.map_err(|error| Error::Corrupt(format!("cannot rebuild a shard of blob {id}: {error}")))?;
    let rebuilt = std::mem::take(&mut pieces[index]);

    let spare = if stripe == 0 { others.spare_parity(index) } else { None };
    if let Some((parity, drive)) = spare {
        // The other pieces must not stay in memory while the drive is asked.
        let computed = std::mem::take(&mut pieces[parity]);
        drop(pieces);
        check_against_parity(Shard { blob: others.blob(), index: parity as u8, drive }, &slice, &computed).await?;
    }
    Ok(rebuilt)
}

/// Compares a computed piece of parity with the stored one. A mistake in the coding would spoil every shard that is rebuilt.
async fn check_against_parity(parity: Shard<'_>, slice: &Slice, computed: &Bytes) -> Result<(), Error> {
    let blob = parity.blob.id;
    let place = stripe_block_range(parity.blob, slice);
    let Ok(held) = parity.drive.read_shard(blob, place.on_drive.clone()).await else { return Ok(()) };

    // A corrupt block in the stored parity does not show that the computation is wrong.
    let id = ShardId { blob, index: parity.index };
    if held != *computed && id.verify(&place, &held).is_ok() {
        return Err(Error::Corrupt(format!("blob {blob}: parity does not match the data shards")));
    }
    Ok(())
}
