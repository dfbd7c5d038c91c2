//! Blobs: how a body is stored as erasure-coded shards on the drives, and read back.
//!
//! `write` hashes and encodes a body and spreads it over the drives. `read` returns it with every block verified. `digest`
//! computes checksums, and `unread` decides what goes through the page cache. `shard` and `verify` check and recreate one
//! drive's shards, and `rebuild` runs them here or, through `orders`, on the drive's node.
//!
//! This module commits nothing: a blob is garbage until a record refers to it.
mod copy;
pub(crate) mod delegate;
pub mod digest;
pub(crate) mod orders;
mod read;
mod rebuild;
mod rewrite;
mod shard;
#[cfg(test)]
mod tests;
mod unread;
pub(crate) mod verify;
mod write;

pub(super) use rebuild::Rewrites;
pub(crate) use rebuild::{InlineShards, ShardRepair};
pub(crate) use rewrite::ShardRewrite;
pub(crate) use shard::RebuildError;
pub use write::spool::SpoolDirectories;
pub use write::turns::{Pressure, Turn, UploadMemory, with_upload_memory};
pub(crate) use write::{BodyCipher, StoredBody};

use super::ErasureSet;
use super::pins::Pin;
use crate::Error;
use bytes::Bytes;
use std::sync::Arc;
use storage_core::feed::sets::SetId;
use storage_model::erasure;
use storage_model::erasure::code::{self, Code};
use storage_model::record::{Blob, Record};
use storage_model::version::Encryption;
use tokio::task::JoinError;
use unread::UnreadBytes;
use uuid::Uuid;

/// Work on up to this many bytes runs on the async thread: a hop to another thread costs more than the 130 µs that MD5
/// takes for 64 KiB.
const INLINE_WORK_BYTES: usize = 64 << 10;

/// Shards up to this size are stored inside their record; larger ones get a file of their own
/// (`storage-engine/README.md`, files).
const INLINE_SHARD_BYTES: usize = 1 << 20;

/// The service that writes, reads and copies the object data of an erasure set.
#[derive(Clone, Copy)]
pub(crate) struct Blobs<'s> {
    pub(super) set: &'s ErasureSet,
}

/// What [`Blobs`] keeps between requests.
pub(super) struct BlobState {
    /// The erasure code of new blobs, while all drives work.
    code: Result<Arc<Code>, code::Error>,
    /// Tracks whether recently written data is being read, to decide if new shard files should use the page cache.
    unread: UnreadBytes,
}

impl BlobState {
    pub(super) fn new(data_shards: usize, parity_shards: usize) -> Self {
        BlobState { code: Code::new(data_shards, parity_shards).map(Arc::new), unread: UnreadBytes::default() }
    }
}

/// Whether a blob of `size_bytes` with `k` data shards has shards that are too large to be stored inline.
fn needs_files(size_bytes: u64, k: usize) -> bool {
    size_bytes > (INLINE_SHARD_BYTES * k) as u64
}

/// The stored data that a record references: its blobs, and the small shards that are stored inline with the record.
#[derive(Clone, Debug, Default)]
pub struct BlobSet {
    /// One blob per part, in order. Empty if the object has no data.
    pub(crate) blobs: Vec<Blob>,
    /// The inline shards to store with each drive's record, indexed by slot. Empty if the shards are separate files.
    pub(crate) shards: Vec<Vec<(Uuid, Bytes)>>,
    /// A bitmask of the slots whose drives lack their shard and need healing.
    pub(crate) missing: u32,
    /// Set while the data is new, meaning that no record references it yet. The pin protects its shards from garbage
    /// collection. While this is set, a drive that lacks its shard does not count towards the write quorum.
    pub(crate) fresh: Option<Arc<Pin>>,
    /// For new data in shard files, how often drives had been reopened when the files were created.
    pub(crate) files_written_at: Option<u64>,
    /// The encryption that the bucket's default applied to a replica that arrived unencrypted. See
    /// [`Record::default_encryption`].
    pub(crate) default_encryption: Option<Box<Encryption>>,
}

impl PartialEq for BlobSet {
    fn eq(&self, other: &Self) -> bool {
        (&self.blobs, &self.shards, self.missing) == (&other.blobs, &other.shards, other.missing)
    }
}

impl BlobSet {
    /// Creates a set from blobs that a committed record already references.
    pub(crate) fn held(blobs: Vec<Blob>, missing: u32) -> Self {
        BlobSet { blobs, missing, ..BlobSet::default() }
    }
    /// Returns the blobs that a committed record references.
    pub(crate) fn of(record: &Record) -> Self {
        let default_encryption = record.default_encryption.clone();
        BlobSet { default_encryption, ..BlobSet::held(record.blobs.clone(), record.missing) }
    }
    /// Returns the size of the data as it is stored, without parity.
    pub(crate) fn bytes(&self) -> u64 {
        self.blobs.iter().map(|blob| blob.size_bytes).sum()
    }

    /// Whether all blobs belong to the set.
    pub(crate) fn is_in(&self, set: SetId) -> bool {
        self.blobs.iter().all(|blob| SetId::of_blob(blob.id) == set)
    }

    /// Appends the blobs of another committed record to this set.
    pub(crate) fn append(&mut self, next: &BlobSet) {
        self.blobs.extend(next.blobs.iter().cloned());
        self.missing |= next.missing;
    }
    /// Whether the reply of the drive in `slot` counts towards the write quorum for a record with this data, whose
    /// shards the drives in the bitmask `missing` lack.
    ///
    /// For new data, only drives that store their shard count. A write quorum of records therefore implies a write
    /// quorum of shards. Data for which that is too few is staged first (rule 42).
    pub(super) fn can_confirm(&self, slot: usize, missing: u32) -> bool {
        self.fresh.is_none() || missing & (1 << slot) == 0
    }
    /// Returns a copy that only has the inline shards of the drives in the bitmask `slots`.
    pub(super) fn only_for(&self, slots: u64) -> BlobSet {
        let of = |slot: usize| if slots & (1 << slot) == 0 { Vec::new() } else { self.shards_of(slot) };
        let shards = (0..self.shards.len()).map(of).collect();
        BlobSet { shards, fresh: self.fresh.clone(), ..BlobSet::held(self.blobs.clone(), self.missing) }
    }
    /// Joins the data shards of a new blob that is still only in memory. Returns `None` if the data is on the drives.
    pub(crate) fn inline_bytes(&self) -> Option<Bytes> {
        let [blob] = &self.blobs[..] else { return None };
        self.inline_bytes_of(blob)
    }
    /// Joins the data shards of one of the blobs, like [`inline_bytes`](Self::inline_bytes).
    fn inline_bytes_of(&self, blob: &Blob) -> Option<Bytes> {
        let on_drive = |index| self.shards.get(blob.slot(index, self.shards.len().max(1)));
        let shard = |index| Some(&on_drive(index)?.iter().find(|(id, _)| *id == blob.id)?.1);
        let shards: Vec<&Bytes> = (0..usize::from(blob.k)).map(shard).collect::<Option<_>>()?;
        let mut bytes = Vec::new();
        for slice in erasure::slices(blob, 0..blob.size_bytes) {
            let end = bytes.len() + slice.data_bytes;
            let piece = erasure::piece_bytes(slice.data_bytes, shards.len());
            let start = erasure::place(blob, slice.stripe, slice.data_bytes, 0..piece).on_drive.start as usize;
            for shard in &shards {
                for block in erasure::block::blocks(piece) {
                    bytes.extend_from_slice(shard.get(start + block.start..start + block.end)?);
                }
            }
            bytes.truncate(end);
        }
        Some(bytes.into())
    }
    /// Returns the inline shards for the drive in `slot`.
    pub(super) fn shards_of(&self, slot: usize) -> Vec<(Uuid, Bytes)> {
        self.shards.get(slot).cloned().unwrap_or_default()
    }
}

/// Returns why a stream of stored data failed.
pub(crate) fn read_error(error: std::io::Error) -> Error {
    error.downcast().unwrap_or_else(Error::unavailable)
}

/// Converts the error of a spawned task. A task only ends early if it panics, and the panic is then resumed here, or if
/// the runtime shuts down.
pub(crate) fn task_error(err: JoinError) -> Error {
    match err.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Error::Unavailable("the store is stopping".into()),
    }
}
