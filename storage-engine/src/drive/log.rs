//! The commit log (WAL) of one drive. A change is durable once it has been synced to this log.
//!
//! [`CommitLog`] appends encoded batches to segment files and syncs them. `segment` defines the format, `recover`
//! replays the log at startup, `usage` tracks dead bytes, and `gaps` records which segments were freed. A failed write
//! or sync is never retried: the caller takes the drive offline.
pub mod gaps;
pub mod records;
pub mod recover;
pub mod segment;
pub mod usage;

use super::Lsn;
use super::disk::{self, Disk};
use gaps::Gaps;
use records::Records;
use segment::SEGMENT_HEADER;
use std::io;
use std::sync::Arc;
use usage::SegmentUsage;
use uuid::Uuid;

/// Most bytes of a segment: few files on a large drive, and small enough to be copied by a compaction.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// What a log needs to know of its drive.
#[derive(Clone, Copy, Debug)]
pub struct LogLayout {
    pub incarnation: Uuid,
    /// Bytes of a segment.
    pub segment_bytes: u64,
}
/// Space is allocated in steps of this size, so that a full disk shows before a batch is written, and a small store
/// stays small. The sync after a step also writes its zeros, which takes some milliseconds.
const RESERVE_STEP: u64 = 1 << 20;

/// A batch of this size allocates just the pages that it needs. The rest of the last one usually takes its acks.
const LARGE_BATCH_BYTES: u64 = RESERVE_STEP / 4;
const PAGE_BYTES: u64 = 4 << 10;
/// The first step after a large batch. The next large one may come soon, and all its bytes would be written twice.
const FIRST_STEP: u64 = RESERVE_STEP / 16;

/// Why an append did nothing, or the log ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No space: nothing was written, and the log can still be used.
    #[error("not enough free space to write the commit log")]
    Full,
    /// A write or sync failed. What is on the disk is unknown until the drive is opened again.
    #[error("cannot write the commit log")]
    Io(#[from] io::Error),
}

/// The end of the log, where batches are added.
pub struct CommitLog {
    disk: Arc<dyn Disk>,
    layout: LogLayout,
    gaps: Gaps,
    usage: SegmentUsage,
    segment: u64,
    offset: u64,
    reserved: u64,
    /// The next step of allocation.
    step: u64,
    next: Lsn,
    synced: Lsn,
}

/// File name of a segment.
pub fn name(segment: u64) -> String {
    format!("log/{segment:08}.seg")
}

impl CommitLog {
    /// The incarnation of the drive that writes these records.
    pub fn incarnation(&self) -> Uuid {
        self.layout.incarnation
    }
    /// How much of each segment is dead.
    pub fn usage(&self) -> &SegmentUsage {
        &self.usage
    }
    /// The last record that was freed; 0: none was.
    pub fn last_freed(&self) -> Lsn {
        self.gaps.last_record()
    }
    /// The lsn the next record gets.
    pub fn next(&self) -> Lsn {
        self.next
    }
    /// The last lsn that survives a power cut.
    pub fn synced(&self) -> Lsn {
        self.synced
    }

    /// Appends `count` records, encoded from [`next`](Self::next) on, without a sync. Returns the
    /// segment and the offset of `batch`.
    pub fn append(&mut self, batch: &Records, count: u64) -> Result<(u64, u64), Error> {
        let len = batch.size() as u64;
        if self.offset + len > self.layout.segment_bytes && self.offset > SEGMENT_HEADER {
            self.rotate()?;
        }
        let end = self.offset + len;
        if end > self.reserved {
            // Zeros only pay for the many small batches that follow; a large one would overwrite them at once.
            let upto;
            (upto, self.step) = match len >= LARGE_BATCH_BYTES {
                true => (end.next_multiple_of(PAGE_BYTES), FIRST_STEP),
                false => (end.next_multiple_of(self.step), RESERVE_STEP.min(2 * self.step)),
            };
            self.disk.reserve(&name(self.segment), end..upto).map_err(full)?;
            self.reserved = upto;
        }
        self.disk.write_parts(&name(self.segment), self.offset, &batch.parts())?;
        let at = self.offset;
        self.offset = end;
        self.next += count;
        Ok((self.segment, at))
    }

    /// Makes everything appended durable.
    pub fn sync(&mut self) -> Result<(), Error> {
        if self.synced + 1 < self.next {
            self.disk.sync(&name(self.segment))?;
            self.synced = self.next - 1;
        }
        Ok(())
    }

    /// Starts the next segment. The old one is complete and synced before the new one exists, so only the newest
    /// segment can have a torn end.
    fn rotate(&mut self) -> Result<(), Error> {
        self.sync()?;
        let (segment, reserved) = (self.segment + 1, RESERVE_STEP);
        create(&*self.disk, self.layout.incarnation, segment, self.next)?;
        if let Some(records) = self.usage.records(self.segment) {
            self.usage.set(self.segment, records.start..self.next);
        }
        self.usage.set(segment, self.next..Lsn::MAX);
        (self.segment, self.reserved, self.offset) = (segment, reserved, SEGMENT_HEADER);
        Ok(())
    }

    /// Takes out a segment that nothing needs any more. Afterwards its file may be removed.
    pub fn free(&mut self, segment: u64) -> Result<(), Error> {
        let Some(records) = self.usage.records(segment).filter(|_| segment != self.segment) else { return Ok(()) };
        self.gaps.free(&*self.disk, self.layout.incarnation, segment, records)?;
        self.usage.remove(segment);
        Ok(())
    }
}

/// Creates an empty segment, durable including its name.
fn create(disk: &dyn Disk, incarnation: Uuid, segment: u64, first: Lsn) -> Result<(), Error> {
    let name = name(segment);
    if let Err(e) = disk.reserve(&name, 0..RESERVE_STEP) {
        disk.remove(&name)?;
        return Err(full(e));
    }
    disk.write_at(&name, 0, &segment::segment_header(incarnation, first))?;
    disk.sync(&name)?;
    disk.sync_folder("log")?;
    Ok(())
}

fn full(e: io::Error) -> Error {
    if disk::is_full(&e) { Error::Full } else { Error::Io(e) }
}
