//! [`Catalog`]: the segments and gaps of a commit log, with their LSNs.
//!
//! The file `log/catalog` caches their headers, which never change, so that a start opens only the files that are newer than it.
//! The directory alone says which files exist. A catalog that is old, damaged or missing therefore costs nothing but time.
use super::gaps::{Gap, Gaps};
use super::recover::{Error, fault};
use super::segment::{SEGMENT_HEADER, read_segment_header};
use super::usage::SegmentUsage;
use super::{name, number};
use crate::Lsn;
use crate::disk::Disk;
use crate::progress::Progress;
use crc_fast::crc32_iscsi;
use std::collections::BTreeMap;
use storage_model::wire::plain::{Plain, put_number};
use uuid::Uuid;

const FILE: &str = "log/catalog";
const MAGIC: &[u8] = b"ISTHMCAT";
/// The number of new files after which the catalog is written again. A hard disk opens them in a few seconds.
pub(super) const UNCACHED_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Catalog {
    /// The first LSN of each segment, by number.
    pub(super) segments: BTreeMap<u64, Lsn>,
    pub(crate) gaps: Gaps,
    /// The newest segment, if it has no valid header. It is not in `segments`.
    pub(super) torn: Option<u64>,
    /// The number of files that had to be opened.
    pub(super) uncached: usize,
}

impl Catalog {
    /// Describes the `files` of the log's directory, without modifying any.
    pub(super) fn read(
        disk: &dyn Disk,
        incarnation: Uuid,
        files: &[String],
        progress: &mut Progress,
    ) -> Result<Self, Error> {
        let cached = Catalog::cached(disk, incarnation).unwrap_or_default();
        let (gaps, uncached) = Gaps::among(disk, incarnation, files, &cached.gaps)?;
        // A shard that is repaired while its segment is being freed leaves a file behind.
        let numbers: Vec<u64> = files.iter().filter_map(|file| number(file)).filter(|it| !gaps.has(*it)).collect();
        let (newest, total) = (numbers.iter().copied().max(), numbers.len() as u64);
        let mut catalog = Catalog { gaps, uncached, ..Catalog::default() };
        for (done, segment) in (0..).zip(numbers) {
            let mut first = cached.segments.get(&segment).copied();
            if first.is_none() {
                progress.note("reading the headers of its log", done, total);
                first = read_segment_header(&disk.read_at(&name(segment), 0, SEGMENT_HEADER as usize)?, incarnation);
                catalog.uncached += 1;
            }
            match first {
                Some(first) => _ = catalog.segments.insert(segment, first),
                None if Some(segment) == newest => catalog.torn = newest,
                None => return Err(fault(segment, 0, 0)),
            }
        }
        Ok(catalog)
    }

    /// Tells `usage` the LSNs of each segment.
    pub(super) fn fill(&self, usage: &SegmentUsage) {
        let mut segments = self.segments.clone();
        // A segment must follow each gap. One that is lost is listed too, so that a check does not take it for freed.
        for (segment, first) in self.gaps.0.iter().map(|gap| (gap.segments.end, gap.records.end)).chain([(1, 1)]) {
            if !self.gaps.has(segment) && self.segments.range(segment..).next().is_some_and(|(_, next)| *next > first) {
                segments.entry(segment).or_insert(first);
            }
        }
        let mut following = segments.values().skip(1);
        for (segment, first) in &segments {
            usage.set(*segment, *first..following.next().map_or(Lsn::MAX, |next| self.gaps.cut(*first, *next)));
        }
    }

    fn cached(disk: &dyn Disk, incarnation: Uuid) -> Option<Catalog> {
        let bytes = disk.read_at(FILE, 0, disk.len(FILE).ok()??.try_into().ok()?).ok()?;
        let (body, _) = bytes.split_last_chunk::<4>().filter(|(body, crc)| crc32_iscsi(body).to_le_bytes() == **crc)?;
        let mut rest = Plain(body.strip_prefix(MAGIC)?.strip_prefix(incarnation.as_bytes())?);
        let mut catalog = Catalog::default();
        for _ in 0..rest.number()? {
            catalog
                .gaps
                .0
                .push(Gap { records: rest.number()?..rest.number()?, segments: rest.number()?..rest.number()? });
        }
        while !rest.0.is_empty() {
            catalog.segments.insert(rest.number()?, rest.number()?);
        }
        Some(catalog)
    }
}

/// Writes the catalog. It leaves out the newest segment, which a start may remove and create again with another LSN.
pub(super) fn store(disk: &dyn Disk, incarnation: Uuid, usage: &SegmentUsage, gaps: &Gaps) {
    let mut bytes = [MAGIC, &incarnation.as_bytes()[..]].concat();
    put_number(&mut bytes, gaps.0.len() as u64);
    let of_gaps =
        gaps.0.iter().flat_map(|gap| [gap.records.start, gap.records.end, gap.segments.start, gap.segments.end]);
    of_gaps.chain(usage.complete().into_iter().flatten()).for_each(|number| put_number(&mut bytes, number));
    bytes.extend(crc32_iscsi(&bytes).to_le_bytes());
    // If this fails, the next start reads the headers.
    drop(disk.remove(FILE).and_then(|()| disk.write_at(FILE, 0, &bytes)).and_then(|()| disk.seal(FILE)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_catalog_is_read() {
        let golden = b"ISTHMCAT0123456789abcdef\x01\x01\x64\x01\x03\x03\x64\x04\xac\x02\x58\x50\xa7\xe6";
        let disk = storage_test_support::memory::MemoryDisk::default();
        disk.write_at("log/catalog", 0, golden).unwrap();
        let catalog = Catalog::cached(&disk, Uuid::from_bytes(*b"0123456789abcdef")).unwrap();
        assert_eq!(catalog.gaps.0, [Gap { records: 1..100, segments: 1..3 }]);
        assert_eq!(catalog.segments, BTreeMap::from([(3, 100), (4, 300)]));
    }
}
