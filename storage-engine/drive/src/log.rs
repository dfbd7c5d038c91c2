//! The commit log (WAL) of one drive. A change is durable once it has been synced to this log.
//!
//! [`CommitLog`] appends encoded batches to segment files and syncs them. `segment` defines the format, `recover`
//! replays the log at startup, `usage` tracks dead bytes, and `gaps` records which segments were freed. A failed write
//! or sync is never retried: the caller takes the drive offline.
mod catalog;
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
use storage_model::erasure::block::PAGE_BYTES;
use usage::SegmentUsage;
use uuid::Uuid;

/// The maximum size of a log segment. It is large enough to keep the file count low on a large drive, and small enough
/// for compaction to copy a segment quickly.
pub const SEGMENT_BYTES: u64 = 64 << 20;
/// The drive's settings that the commit log needs.
#[derive(Clone, Copy, Debug)]
pub struct LogLayout {
    pub incarnation: Uuid,
    /// The maximum size of a segment.
    pub segment_bytes: u64,
}
/// Space for the log is preallocated in steps of up to this size, so that a full disk shows before a batch is written,
/// and a small store stays small. The sync after a step also writes its zeros, which takes some milliseconds.
const RESERVE_STEP: u64 = 1 << 20;

/// A batch of this size allocates just the pages that it needs. The rest of the last one usually takes its acks.
const LARGE_BATCH_BYTES: u64 = RESERVE_STEP / 4;
/// The first preallocation step after a large batch. It is small because the next large batch may come soon, and would
/// overwrite the zeros.
const FIRST_STEP: u64 = RESERVE_STEP / 16;

/// An error from writing to the commit log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is not enough free space. Nothing was written, and the log remains usable.
    #[error("not enough free space to write the commit log")]
    Full,
    /// A write or sync failed. What is on the disk is unknown until the drive is opened again.
    #[error("cannot write the commit log")]
    Io(#[from] io::Error),
}

/// The commit log of a drive, open for appending.
pub struct CommitLog {
    disk: Arc<dyn Disk>,
    layout: LogLayout,
    gaps: Gaps,
    usage: SegmentUsage,
    segment: u64,
    offset: u64,
    reserved: u64,
    /// The size of the next preallocation of the segment file. It doubles up to [`RESERVE_STEP`].
    step: u64,
    next: Lsn,
    synced: Lsn,
    /// The number of segments and gaps that the stored catalog lacks.
    uncached: usize,
}

/// Returns the file name of a log segment.
pub fn name(segment: u64) -> String {
    format!("log/{segment:08}.seg")
}

/// Returns the number of a segment, from the name of its file within the directory.
fn number(file: &str) -> Option<u64> {
    file.strip_suffix(".seg")?.parse().ok()
}

impl CommitLog {
    /// Returns the incarnation of the drive that owns this log: a random ID that changes whenever the drive is
    /// formatted.
    pub fn incarnation(&self) -> Uuid {
        self.layout.incarnation
    }
    /// Returns the tracker of dead bytes per segment.
    pub fn usage(&self) -> &SegmentUsage {
        &self.usage
    }
    /// Returns the LSN that the next record will get.
    pub fn next(&self) -> Lsn {
        self.next
    }
    /// Returns the last LSN that has been synced.
    pub fn synced(&self) -> Lsn {
        self.synced
    }

    /// Appends a batch of `count` records without syncing. Their LSNs must start at [`next`](Self::next). Returns the
    /// segment and offset of the batch.
    pub fn append(&mut self, batch: &Records, count: u64) -> Result<(u64, u64), Error> {
        let len = batch.size() as u64;
        if self.offset + len > self.layout.segment_bytes && self.offset > SEGMENT_HEADER {
            self.rotate()?;
        }
        let end = self.offset + len;
        if end > self.reserved {
            // Preallocated zeros only help the small batches that follow. A large batch would overwrite them at once.
            let upto;
            (upto, self.step) = match len >= LARGE_BATCH_BYTES {
                true => (end.next_multiple_of(PAGE_BYTES as u64), FIRST_STEP),
                false => (end.next_multiple_of(self.step), RESERVE_STEP.min(2 * self.step)),
            };
            self.disk.reserve(&name(self.segment), end..upto).map_err(classify_write_error)?;
            self.reserved = upto;
        }
        self.disk.write_parts(&name(self.segment), self.offset, &batch.parts())?;
        let at = self.offset;
        self.offset = end;
        self.next += count;
        Ok((self.segment, at))
    }

    /// Syncs the log, which makes all appended records durable.
    pub fn sync(&mut self) -> Result<(), Error> {
        if self.synced + 1 < self.next {
            let name = name(self.segment);
            // The kernel keeps pages that it failed to write, and the next replay would take them for durable.
            self.disk.sync(&name).inspect_err(|_| self.disk.uncache(&name, 0..self.reserved))?;
            self.synced = self.next - 1;
        }
        Ok(())
    }

    /// Starts the next segment. The old one is complete and synced before the new one exists, so only the newest
    /// segment can have a torn end.
    pub(crate) fn rotate(&mut self) -> Result<(), Error> {
        self.sync()?;
        let (segment, reserved) = (self.segment + 1, RESERVE_STEP);
        create(&*self.disk, self.layout.incarnation, segment, self.next)?;
        if let Some(records) = self.usage.records(self.segment) {
            self.usage.set(self.segment, records.start..self.next);
        }
        self.usage.set(segment, self.next..Lsn::MAX);
        (self.segment, self.reserved, self.offset) = (segment, reserved, SEGMENT_HEADER);
        self.count_uncached(1);
        Ok(())
    }

    /// Durably marks a fully compacted segment as freed. Its file may then be deleted.
    pub fn free(&mut self, segment: u64) -> Result<(), Error> {
        let Some(records) = self.usage.records(segment).filter(|_| segment != self.segment) else { return Ok(()) };
        self.gaps.free(&*self.disk, self.layout.incarnation, segment, records)?;
        self.usage.remove(segment);
        self.count_uncached(1);
        Ok(())
    }

    fn count_uncached(&mut self, files: usize) {
        self.uncached += files;
        if self.uncached >= catalog::UNCACHED_MAX {
            catalog::store(&*self.disk, self.layout.incarnation, &self.usage, &self.gaps);
            self.uncached = 0;
        }
    }
}

/// Creates an empty segment, durable including its name.
fn create(disk: &dyn Disk, incarnation: Uuid, segment: u64, first: Lsn) -> Result<(), Error> {
    let name = name(segment);
    if let Err(e) = disk.reserve(&name, 0..RESERVE_STEP) {
        disk.remove(&name)?;
        return Err(classify_write_error(e));
    }
    disk.write_at(&name, 0, &segment::segment_header(incarnation, first))?;
    disk.sync(&name)?;
    disk.sync_folder("log")?;
    Ok(())
}

fn classify_write_error(e: io::Error) -> Error {
    if disk::is_full(&e) { Error::Full } else { Error::Io(e) }
}
