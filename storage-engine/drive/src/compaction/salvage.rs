//! Frees a log segment in which the bytes of shards are damaged, so that the drive need not be rebuilt.
//!
//! Compaction takes each version's state from the index, and needs only to know which versions the segment names. A damaged
//! shard that is still needed moves as it is. Its checksums move with it, so a read or a scrub repairs it.
use super::{Compaction, STEP_BYTES, Step, versions_of};
use crate::disk::{DIRECT_BYTES, Disk};
use crate::local::LocalDrive;
use crate::log::recover::ReplayedRecord;
use crate::log::segment::{self, HEADER, RecordHeader, SEGMENT_HEADER};
use crate::reclaim::ReclaimMessage;
use crate::{Error, Lsn, index, log};
use bytes::Bytes;
use std::ops::Range;
use storage_model::erasure::{self, Slice, block::ShardId};
use storage_model::record::Blob;
use uuid::Uuid;

impl LocalDrive {
    /// Compacts a damaged segment. The caller holds the lock that admits one compaction at a time.
    ///
    /// # Errors
    /// `damage` if a record's metadata is unreadable. The log can then no longer restore the index, and the segment is kept.
    pub(crate) async fn salvage(&self, segment: u64, damage: Error) -> Result<(), Error> {
        let Some(records) = self.usage().records(segment) else { return Ok(()) };
        let (incarnation, last) = (self.id(), records.end - 1);
        let read = self.files().blocking(move |files| read_damaged(&*files.disk, incarnation, segment, records));
        let Some(mut found) = read.await else { return Err(damage) };
        let _turn = self.wait_for_copy_turn(segment).await;
        while let Some(end) = found.first().map(|first| first.offset + STEP_BYTES) {
            let count = found.partition_point(|record| record.offset < end);
            let versions = versions_of(found.drain(..count).map(Into::into));
            self.reclaim(|answer| ReclaimMessage::Restate(segment, versions, answer)).await?;
        }
        // A shard also fails its checksums if the record has a damaged blob ID. It has then been left behind.
        let index = self.index().clone();
        if self.files().blocking(move |_| index.has_shards_in(segment)).await.map_err(|e| self.corrupt(&e))? {
            return Err(damage);
        }
        Compaction::complete(Some(Compaction { drive: self.clone(), segment, last, next: Step::Checkpoint })).await?;
        tracing::warn!(%damage, "Moved the contents of a damaged log segment.");
        Ok(())
    }
}

/// Returns all records of a segment, or `None` if one is damaged outside its shards.
fn read_damaged(disk: &dyn Disk, incarnation: Uuid, segment: u64, records: Range<Lsn>) -> Option<Vec<ReplayedRecord>> {
    let name = log::name(segment);
    let sectors = (0..disk.len(&name).ok()??).step_by(DIRECT_BYTES);
    let read = |at| disk.read_at(&name, at, DIRECT_BYTES).unwrap_or_else(|_| vec![0; DIRECT_BYTES]);
    let file: Bytes = sectors.flat_map(read).collect();
    let (mut found, mut at) = (Vec::new(), SEGMENT_HEADER as usize);
    for lsn in records {
        let header = RecordHeader::read(file.get(at..)?).filter(|header| header.lsn == lsn)?;
        let record = file.get(at..at + HEADER + header.length)?;
        let (entry, placed) = segment::decode_shared(header.kind, &file.slice_ref(&record[HEADER..])).ok()?;
        let is_explained = |(id, shard): &(Uuid, Bytes)| {
            let mut blobs = index::key::records_as_received(&entry.effect).flat_map(|record| &record.blobs);
            blobs.any(|blob| blob.id == *id && is_damaged(blob, shard))
        };
        if !header.holds(record, incarnation) && !entry.effect.shards().iter().any(is_explained) {
            return None;
        }
        found.push(ReplayedRecord { lsn, entry, segment, offset: (at + HEADER) as u64, placed, bytes: 0 });
        at += record.len();
    }
    Some(found)
}

/// Whether a shard has the right length and wrong checksums. A record stores the size after the key and the version ID, so
/// a right length shows that the damage begins after those.
fn is_damaged(blob: &Blob, shard: &Bytes) -> bool {
    let k = usize::from(blob.k.max(1));
    let is_intact = |Slice { stripe, data_bytes, .. }| {
        let place = erasure::place(blob, stripe, data_bytes, 0..data_bytes);
        let framed = shard.slice(place.on_drive.start as usize..place.on_drive.end as usize);
        (0..blob.k.saturating_add(blob.m)).any(|index| ShardId { blob: blob.id, index }.verify(&place, &framed).is_ok())
    };
    blob.size_bytes <= (shard.len() * k) as u64
        && blob.stripe_bytes > 0
        && erasure::shard_bytes(blob.size_bytes, blob.stripe_bytes, k) == shard.len() as u64
        && !erasure::slices(blob, 0..blob.size_bytes).all(is_intact)
}
