//! Gap files, which record the ranges of the commit log that compaction has freed.
//!
//! A gap file is synced before its segments are deleted, and their live records have been rewritten by then. A segment
//! that is missing without a gap file therefore indicates data loss.
use super::{Error, Lsn, number};
use crate::disk::Disk;
use crc_fast::CrcAlgorithm::Crc32Iscsi;
use std::cmp::Reverse;
use std::ops::Range;
use uuid::Uuid;

const MAGIC: [u8; 8] = *b"ISTHMGAP";
/// The size of a gap file: magic number, incarnation, the start and end of the LSN range and of the segment range, and
/// a checksum.
const GAP_BYTES: usize = 60;

/// A range of consecutive log segments that compaction has freed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub records: Range<Lsn>,
    pub segments: Range<u64>,
}

/// All ranges of a commit log that compaction has freed, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gaps(pub(super) Vec<Gap>);

impl Gaps {
    /// Loads the gap files, and deletes leftover freed segments and superseded gap files.
    ///
    /// # Errors
    /// Any I/O error of the disk.
    pub fn load(disk: &dyn Disk, incarnation: Uuid) -> Result<Self, Error> {
        let gaps = Gaps::read(disk, incarnation)?;
        gaps.remove_leftovers(disk, &disk.list("log")?).map(|()| gaps)
    }

    pub(super) fn remove_leftovers(&self, disk: &dyn Disk, files: &[String]) -> Result<(), Error> {
        for file in files {
            if number(file).is_some_and(|it| self.has(it)) || (file.ends_with(".gap") && self.in_file(file).is_none()) {
                disk.remove(&format!("log/{file}"))?;
            }
        }
        Ok(())
    }

    /// Reads the gap files without modifying anything.
    ///
    /// # Errors
    /// Any I/O error of the disk.
    pub fn read(disk: &dyn Disk, incarnation: Uuid) -> Result<Self, Error> {
        Ok(Gaps::among(disk, incarnation, &disk.list("log")?, &Gaps::default())?.0)
    }

    /// Returns the gaps among the log's `files`, and how many had to be read because they are not `known`.
    pub(super) fn among(
        disk: &dyn Disk,
        incarnation: Uuid,
        files: &[String],
        known: &Gaps,
    ) -> Result<(Self, usize), Error> {
        let (mut gaps, mut reads) = (Vec::new(), 0);
        for file in files.iter().filter(|file| file.ends_with(".gap")) {
            if let Some(gap) = known.in_file(file) {
                gaps.push(gap.clone());
            } else {
                // An invalid gap file is ignored. Either its write was interrupted, or the log has a hole without it.
                gaps.extend(Gap::from_bytes(&disk.read_at(&format!("log/{file}"), 0, GAP_BYTES)?, incarnation));
                reads += 1;
            }
        }
        gaps.sort_unstable_by_key(|gap| (gap.segments.start, Reverse(gap.segments.end)));
        gaps.dedup_by(|gap, earlier| earlier.covers(gap));
        Ok((Gaps(gaps), reads))
    }

    fn in_file(&self, file: &str) -> Option<&Gap> {
        self.around(file.split_once('-')?.0.parse().ok()?).filter(|gap| gap.name() == format!("log/{file}"))
    }

    fn around(&self, segment: u64) -> Option<&Gap> {
        self.0[..self.0.partition_point(|gap| gap.segments.start <= segment)]
            .last()
            .filter(|gap| segment < gap.segments.end)
    }

    /// Whether this segment was freed.
    pub fn has(&self, segment: u64) -> bool {
        self.around(segment).is_some()
    }

    /// Returns the number of records that compaction has freed.
    pub(crate) fn records(&self) -> u64 {
        self.0.iter().map(|gap| gap.records.end - gap.records.start).sum()
    }

    /// Returns the highest LSN that compaction has freed, or 0 if it has freed nothing.
    pub fn last_record(&self) -> Lsn {
        self.0.last().map_or(0, |gap| gap.records.end.saturating_sub(1))
    }

    /// Returns the first LSN at or after `lsn` that compaction has not freed.
    pub fn skip(&self, mut lsn: Lsn) -> Lsn {
        while let Some(gap) = self.0.get(self.0.partition_point(|gap| gap.records.end <= lsn))
            && gap.records.contains(&lsn)
        {
            lsn = gap.records.end;
        }
        lsn
    }

    /// Returns the end of the LSN range of the segment that starts at `first`. That is `end`, the first LSN of the next
    /// existing segment, unless a freed range starts earlier.
    pub fn cut(&self, first: Lsn, end: Lsn) -> Lsn {
        self.0
            .get(self.0.partition_point(|gap| gap.records.start < first))
            .map_or(end, |gap| end.min(gap.records.start))
    }

    /// Durably records that a segment with these LSNs is freed. The caller, or the next startup, deletes its file.
    ///
    /// # Errors
    /// Any I/O error of the disk. The segment must then be kept.
    pub fn free(&mut self, disk: &dyn Disk, incarnation: Uuid, segment: u64, records: Range<Lsn>) -> Result<(), Error> {
        let mut gap = Gap { records, segments: segment..segment + 1 };
        let (neighbours, others) = self.0.drain(..).partition(|other| gap.touches(other));
        self.0 = others;
        for other in &neighbours {
            gap.records = gap.records.start.min(other.records.start)..gap.records.end.max(other.records.end);
            gap.segments = gap.segments.start.min(other.segments.start)..gap.segments.end.max(other.segments.end);
        }
        self.0.insert(self.0.partition_point(|other| other.segments.start < gap.segments.start), gap.clone());
        disk.write_at(&gap.name(), 0, &gap.to_bytes(incarnation))?;
        disk.seal(&gap.name())?;
        neighbours.iter().try_for_each(|other: &Gap| disk.remove(&other.name()))?;
        Ok(())
    }
}

impl Gap {
    fn name(&self) -> String {
        format!("log/{:08}-{:08}.gap", self.segments.start, self.segments.end - 1)
    }
    fn covers(&self, other: &Gap) -> bool {
        self.records.start <= other.records.start && other.records.end <= self.records.end
    }
    fn touches(&self, other: &Gap) -> bool {
        self.records.start == other.records.end || other.records.start == self.records.end
    }

    fn to_bytes(&self, incarnation: Uuid) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(GAP_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(incarnation.as_bytes());
        for number in [self.records.start, self.records.end, self.segments.start, self.segments.end] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        let crc = crc_fast::checksum(Crc32Iscsi, &bytes) as u32;
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a gap file. Returns `None` if it is damaged or belongs to another incarnation of the drive.
    fn from_bytes(bytes: &[u8], incarnation: Uuid) -> Option<Gap> {
        let (body, crc) = bytes.split_at_checked(GAP_BYTES - 4)?;
        let is_whole = body[..8] == MAGIC
            && body[8..24] == *incarnation.as_bytes()
            && (crc_fast::checksum(Crc32Iscsi, body) as u32).to_le_bytes() == *crc;
        let number = |i: usize| u64::from_le_bytes(body[24 + 8 * i..32 + 8 * i].try_into().expect("eight bytes"));
        is_whole.then(|| Gap { records: number(0)..number(1), segments: number(2)..number(3) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::name;
    use storage_test_support::memory::{Loss, MemoryDisk};

    #[test]
    fn gaps_grow_together_and_outlive_a_power_cut_at_any_step() {
        let incarnation = Uuid::from_u128(7);
        let disk = MemoryDisk::recording();
        for segment in 1..=4 {
            disk.write_at(&name(segment), 0, b"x").unwrap();
        }
        disk.sync_folder("log").unwrap();
        let mut gaps = Gaps::default();
        for (segment, records) in [(1, 1..5), (3, 9..20), (2, 5..9)] {
            gaps.free(&disk, incarnation, segment, records).unwrap();
            disk.remove(&name(segment)).unwrap();
        }
        assert_eq!(gaps, Gaps(vec![Gap { records: 1..20, segments: 1..4 }]));
        assert_eq!((gaps.skip(1), gaps.skip(19), gaps.skip(20), gaps.cut(20, 30)), (20, 20, 20, 30));
        assert_eq!(disk.list("log").unwrap(), ["00000001-00000003.gap", "00000004.seg"]);

        let steps = disk.steps();
        for cut in 0..=steps.len() {
            for loss in [Loss::All, Loss::None] {
                let disk = MemoryDisk::after(&steps[..cut], loss);
                let gaps = Gaps::load(&disk, incarnation).unwrap();
                for (segment, first) in [(1, 1), (2, 5), (3, 9)] {
                    let is_there = disk.len(&name(segment)).unwrap().is_some();
                    assert!(is_there != (gaps.skip(first) > first) || cut < 6, "segment {segment} after step {cut}");
                }
                assert_eq!(Gaps::load(&disk, incarnation).unwrap(), gaps);
            }
        }
    }
}
