//! Crash recovery of the commit log: replays the records at startup, truncates a torn tail, and detects corruption.
//!
//! A damaged record at the end of the log is a harmless torn write if it was never synced, and corruption otherwise. To
//! tell the two apart, each record stores how many of the preceding records were unsynced when it was written. If a
//! later intact record shows that the damaged one had already been synced, the log is corrupt.
use super::catalog::Catalog;
use super::segment::{self, HEADER, LogEntry, MAGIC, RecordHeader, SEGMENT_HEADER, ShardPlaces};
use super::usage::SegmentUsage;
use super::{CommitLog, LogLayout, RESERVE_STEP, create, name};
use crate::Lsn;
use crate::disk::Disk;
use crate::progress::Progress;
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

/// An error from replaying the commit log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Data that had been synced is missing or corrupt, so the drive must be rebuilt from the other drives.
    #[error("log segment {segment} is corrupt at byte {offset}: record {lsn} had been synced but is unreadable")]
    Fault { segment: String, offset: u64, lsn: Lsn },
    /// A record is intact, but this release cannot decode it.
    #[error("cannot decode the record at byte {offset} of log segment {segment}: {source}")]
    Unknown { segment: String, offset: u64, source: storage_model::wire::Error },
    /// The log could not be written or extended.
    #[error(transparent)]
    Log(#[from] super::Error),
    /// Reading the log, or repairing it after a crash, failed with an I/O error.
    #[error("cannot read the commit log")]
    Io(#[from] io::Error),
}

/// A record that was read back from the commit log.
pub struct ReplayedRecord {
    /// The record's position in the log.
    pub lsn: Lsn,
    /// The change that the record describes.
    pub entry: LogEntry,
    /// The segment that contains the record.
    pub segment: u64,
    /// The offset of the record's payload in the segment. The positions in `placed` are relative to it.
    pub offset: u64,
    /// The locations of the inline shards within the payload.
    pub placed: ShardPlaces,
    /// The length of the payload in bytes, excluding inline shards.
    pub bytes: u64,
}

/// Replays every record after `after` in order, truncates a torn tail, and opens the log for appending.
///
/// Segments that end at or before `after` are skipped. If the log ends before LSN `synced`, it has lost data: recovery
/// fails and nothing is truncated.
pub fn recover<E: From<Error>>(
    disk: &Arc<dyn Disk>,
    layout: LogLayout,
    synced: Lsn,
    after: Lsn,
    usage: SegmentUsage,
    visit: impl FnMut(ReplayedRecord) -> Result<(), E>,
) -> Result<CommitLog, E> {
    let mut progress = Progress::new("log");
    let catalog = list(&**disk, layout.incarnation, &mut progress)?;
    replay(disk, layout, catalog, synced, after, usage, &mut progress, visit)
}

/// The first half of [`recover`]: lists the log, and deletes the files that a crash has left behind.
pub(crate) fn list(disk: &dyn Disk, incarnation: Uuid, progress: &mut Progress) -> Result<Catalog, Error> {
    let files = disk.list("log")?;
    let catalog = Catalog::read(disk, incarnation, &files, progress)?;
    catalog.gaps.remove_leftovers(disk, &files)?;
    if let Some(torn) = catalog.torn {
        if !LogWindow::open(disk, torn, incarnation)?.is_tail(0, 0, true)? {
            return Err(fault(torn, 0, 0));
        }
        disk.remove(&name(torn))?;
        disk.sync_folder("log")?;
    }
    Ok(catalog)
}

/// The second half of [`recover`].
pub(crate) fn replay<E: From<Error>>(
    disk: &Arc<dyn Disk>,
    layout: LogLayout,
    catalog: Catalog,
    synced: Lsn,
    after: Lsn,
    usage: SegmentUsage,
    progress: &mut Progress,
    mut visit: impl FnMut(ReplayedRecord) -> Result<(), E>,
) -> Result<CommitLog, E> {
    catalog.fill(&usage);
    let Catalog { segments, gaps, uncached, .. } = catalog;
    let (incarnation, segments) = (layout.incarnation, Vec::from_iter(segments));
    let skip = segments.iter().rposition(|(_, first)| *first <= after + 1).unwrap_or(0);
    let mut end = (0, SEGMENT_HEADER);
    let mut next = segments.get(skip).map_or(1, |(_, first)| (*first).min(after + 1));
    for (i, (number, first)) in segments.iter().enumerate().skip(skip) {
        progress.note("replaying its log", (i - skip) as u64, (segments.len() - skip) as u64);
        next = gaps.skip(next);
        if *first != next {
            return Err(fault(end.0, end.1, next).into());
        }
        let newest = i + 1 == segments.len();
        let mut window = LogWindow::open(&**disk, *number, incarnation)?;
        let mut offset = SEGMENT_HEADER;
        while let Some((header, payload)) = window.record(offset, next).map_err(Error::from)? {
            if header.lsn > after {
                visit(decode_record(*number, offset, header, &payload)?)?;
            }
            offset += (HEADER + header.length) as u64;
            next += 1;
        }
        if !window.is_tail(offset, next, newest).map_err(Error::from)? {
            return Err(fault(*number, offset, next).into());
        }
        end = (*number, offset);
    }
    if next <= synced {
        return Err(fault(end.0.max(1), end.1, next).into());
    }
    let (segment, offset) = truncate_torn_tail(disk, incarnation, end, next).map_err(E::from)?;
    if usage.records(segment).is_none() {
        usage.set(segment, next..Lsn::MAX);
    }
    let (disk, synced, step) = (disk.clone(), next - 1, RESERVE_STEP);
    let mut log =
        CommitLog { disk, layout, gaps, usage, segment, offset, reserved: offset, step, next, synced, uncached };
    log.count_uncached(0);
    Ok(log)
}

/// Reads the records of one log segment in batches.
pub struct SegmentReader {
    segment: u64,
    offset: u64,
    /// The LSNs of the segment's records that have not been read yet.
    records: Range<Lsn>,
}

impl SegmentReader {
    /// Creates a reader for `segment`, which contains the LSNs in `records`.
    pub fn new(segment: u64, records: Range<Lsn>) -> Self {
        SegmentReader { segment, offset: SEGMENT_HEADER, records }
    }

    /// Whether all records of the segment have been read.
    pub fn is_at_end(&self) -> bool {
        self.records.is_empty()
    }

    /// Reads the next records, about `bytes` in total. Returns none at the end of the segment.
    ///
    /// # Errors
    /// [`Error::Fault`]: a record is damaged.
    pub fn read(&mut self, disk: &dyn Disk, incarnation: Uuid, bytes: u64) -> Result<Vec<ReplayedRecord>, Error> {
        self.read_as(disk, incarnation, bytes, |_, _| None)
    }

    /// Like [`Self::read`], but only decodes the records for which `shortcut` has no result.
    pub(crate) fn read_as<T: From<ReplayedRecord>>(
        &mut self,
        disk: &dyn Disk,
        incarnation: Uuid,
        bytes: u64,
        shortcut: fn(RecordHeader, &Bytes) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        // The read-ahead is small, because the next call opens a window of its own.
        let mut window = LogWindow { ahead: bytes as usize / 4, ..LogWindow::open(disk, self.segment, incarnation)? };
        let (mut found, begun) = (Vec::new(), self.offset);
        while self.offset - begun < bytes && !self.records.is_empty() {
            let lsn = self.records.start;
            let Some((header, payload)) = window.record(self.offset, lsn)? else {
                return Err(fault(self.segment, self.offset, lsn));
            };
            found.push(match shortcut(header, &payload) {
                Some(record) => record,
                None => decode_record(self.segment, self.offset, header, &payload)?.into(),
            });
            self.offset += (HEADER + header.length) as u64;
            self.records.start += 1;
        }
        Ok(found)
    }
}

/// How often the check of a segment is repeated when compaction disturbs it, before it is left to the next pass.
const CHECKS_MAX: usize = 8;

/// Checks the log segment that contains LSN `after + 1` for corruption, and returns the segment's last LSN. The segment
/// is only checked if it ends at or before `through`. Another thread may append records and free segments concurrently.
///
/// # Errors
/// [`Error::Fault`] if the segment is corrupt, or an I/O error.
pub fn check(disk: &dyn Disk, incarnation: Uuid, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error> {
    for _ in 0..CHECKS_MAX {
        let (files, usage) = (disk.list("log")?, SegmentUsage::default());
        let listed = Catalog::read(disk, incarnation, &files, &mut Progress::new("log")).map(|it| it.fill(&usage));
        let checked = listed.and_then(|()| check_open(disk, incarnation, &usage, after, through));
        // A file that is deleted during the check looks lost, so the check is repeated if the directory has changed.
        if checked.is_ok() || disk.list("log")? == files {
            return checked;
        }
    }
    Ok(None)
}

/// Like [`check`], for a log whose segments are known. It opens no other file than the one that it checks.
pub(crate) fn check_open(
    disk: &dyn Disk,
    incarnation: Uuid,
    usage: &SegmentUsage,
    after: Lsn,
    through: Lsn,
) -> Result<Option<Lsn>, Error> {
    let Some((segment, records)) = usage.segment_from(after + 1) else { return Ok(None) };
    if records.start > after + 1 {
        return Ok((records.start - 1 <= through).then_some(records.start - 1));
    }
    if records.end == Lsn::MAX || records.end - 1 > through {
        return Ok(None);
    }
    let look = || check_segment(disk, incarnation, segment, records.clone());
    // Damage only counts if it is found twice, in a segment that compaction has not freed meanwhile.
    match look().or_else(|_| look()) {
        Err(error) if usage.records(segment).is_some() => Err(error),
        _ => Ok(Some(records.end - 1)),
    }
}

fn check_segment(disk: &dyn Disk, incarnation: Uuid, number: u64, records: Range<Lsn>) -> Result<(), Error> {
    let mut window = LogWindow::open(disk, number, incarnation)?;
    if segment::read_segment_header(window.at(0, SEGMENT_HEADER as usize)?, incarnation) != Some(records.start) {
        return Err(fault(number, 0, records.start));
    }
    let mut offset = SEGMENT_HEADER;
    for lsn in records {
        let Some((header, _)) = window.record(offset, lsn)? else { return Err(fault(number, offset, lsn)) };
        offset += (HEADER + header.length) as u64;
    }
    Ok(())
}

pub(super) fn fault(segment: u64, offset: u64, lsn: Lsn) -> Error {
    Error::Fault { segment: name(segment), offset, lsn }
}

fn decode_record(segment: u64, offset: u64, header: RecordHeader, payload: &Bytes) -> Result<ReplayedRecord, Error> {
    let (entry, placed) = segment::decode_shared(header.kind, payload).map_err(|source| Error::Unknown {
        segment: name(segment),
        offset,
        source,
    })?;
    let bytes = (header.length - placed.shards.iter().map(|(_, _, len)| len).sum::<usize>()) as u64;
    Ok(ReplayedRecord { lsn: header.lsn, entry, segment, offset: offset + HEADER as u64, placed, bytes })
}

/// Cuts off the torn end, so that its remains can never be read as records again. Returns the segment and the offset
/// where the log goes on.
fn truncate_torn_tail(
    disk: &Arc<dyn Disk>,
    incarnation: Uuid,
    end: (u64, u64),
    next: Lsn,
) -> Result<(u64, u64), Error> {
    let (mut segment, offset) = end;
    if segment == 0 {
        segment = 1;
        create(&**disk, incarnation, segment, next)?;
    } else {
        disk.truncate(&name(segment), offset)?;
        disk.sync(&name(segment))?;
    }
    Ok((segment, offset))
}

/// Bytes read ahead: one read per MiB of log, and bounded memory.
const WINDOW: usize = 1 << 20;

/// A segment read through a sliding window.
struct LogWindow<'a> {
    disk: &'a dyn Disk,
    incarnation: Uuid,
    name: String,
    len: u64,
    /// The fewest bytes that one read fetches.
    ahead: usize,
    start: u64,
    bytes: Bytes,
}

impl<'a> LogWindow<'a> {
    fn open(disk: &'a dyn Disk, segment: u64, incarnation: Uuid) -> Result<Self, Error> {
        let name = name(segment);
        let len = disk.len(&name)?.unwrap_or(0);
        Ok(LogWindow { disk, incarnation, name, len, ahead: WINDOW, start: 0, bytes: Bytes::new() })
    }

    /// Up to `len` bytes at `offset`, fewer only at the end.
    fn at(&mut self, offset: u64, len: usize) -> io::Result<&[u8]> {
        let len = len.min(usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX));
        let end = offset + len as u64;
        if offset < self.start || end > self.start + self.bytes.len() as u64 {
            self.bytes = self.disk.read_at(&self.name, offset, len.max(self.ahead))?.into();
            self.start = offset;
        }
        let from = ((offset - self.start) as usize).min(self.bytes.len());
        Ok(&self.bytes[from..(from + len).min(self.bytes.len())])
    }

    /// Returns the header and payload of the record with this LSN at `offset`, or `None` if there is no intact one.
    fn record(&mut self, offset: u64, lsn: Lsn) -> io::Result<Option<(RecordHeader, Bytes)>> {
        let Some(header) = RecordHeader::read(self.at(offset, HEADER)?) else { return Ok(None) };
        if header.lsn != lsn {
            return Ok(None);
        }
        let incarnation = self.incarnation;
        let record = self.at(offset, HEADER + header.length)?;
        if !header.holds(record, incarnation) {
            return Ok(None);
        }
        let payload = (offset - self.start) as usize + HEADER;
        Ok(Some((header, self.bytes.slice(payload..payload + header.length))))
    }

    /// Whether the rest from `offset` on is a torn end: nothing in it proves that record `lsn` had been synced. Only
    /// the newest segment can have one; the rest of any other segment must be zeros.
    fn is_tail(&mut self, mut offset: u64, lsn: Lsn, newest: bool) -> io::Result<bool> {
        while offset < self.len {
            let chunk = self.at(offset, WINDOW)?;
            let Some(step) =
                (if newest { chunk.windows(4).position(|w| w == MAGIC) } else { chunk.iter().position(|b| *b != 0) })
            else {
                // Overlaps by three bytes, so that a magic number across two windows is found.
                offset += (chunk.len() as u64).saturating_sub(3).max(1);
                continue;
            };
            if !newest {
                return Ok(false);
            }
            offset += step as u64;
            if let Some(header) = RecordHeader::read(self.at(offset, HEADER)?) {
                let incarnation = self.incarnation;
                let whole = self.at(offset, HEADER + header.length)?;
                if header.lsn.saturating_sub(header.unsynced.into()) > lsn && header.holds(whole, incarnation) {
                    return Ok(false);
                }
            }
            offset += 1;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::quorum::participant::Effect;
    use storage_model::record::BucketId;
    use storage_model::version::{Hlc, VersionId};
    use storage_test_support::memory::MemoryDisk;

    #[test]
    fn whole_segments_are_checked_one_after_another_and_the_newest_is_left_alone() {
        let incarnation = Uuid::from_u128(7);
        let memory = Arc::new(MemoryDisk::default());
        let disk: Arc<dyn Disk> = memory.clone();
        let layout = LogLayout { incarnation, segment_bytes: super::super::SEGMENT_BYTES };
        let mut log = recover::<Error>(&disk, layout, 0, 0, SegmentUsage::default(), |_| Ok(())).unwrap();
        // Records 1 to 3, 4 and 5, 6.
        for (count, is_last) in [(3, false), (2, false), (1, true)] {
            let mut batch = super::super::records::Records::default();
            for lsn in log.next()..log.next() + count {
                let effect = Effect::Abort { version: VersionId::NULL, ballot: Hlc::ZERO };
                let entry = LogEntry { bucket: BucketId::SYSTEM, key: "k".into(), effect };
                segment::encode(&mut batch, incarnation, lsn, 0, &entry);
            }
            log.append(&batch, count).unwrap();
            if !is_last {
                log.rotate().unwrap();
            }
        }
        let check = |after, through| check(&*disk, incarnation, after, through).map_err(|error| error.to_string());
        assert_eq!((check(0, 9), check(3, 9), check(5, 9)), (Ok(Some(3)), Ok(Some(5)), Ok(None)));
        assert_eq!((check(1, 3), check(0, 2), check(3, 4)), (Ok(Some(3)), Ok(None), Ok(None)));
        log.free(1).unwrap();
        assert_eq!(
            (check(0, 9), check(1, 2), check(3, 9)),
            (Ok(Some(3)), Ok(None), Ok(Some(5))),
            "what is freed is whole"
        );
        memory.flip(&name(2), SEGMENT_HEADER + 40);
        assert_eq!(check(0, 9), Ok(Some(3)));
        assert!(check(3, 9).is_err_and(|error| error.contains("00000002.seg is corrupt")));
    }
}
