//! Finds the ranges of a base that resemble a unit, from a few samples of the base. This module does no I/O.
//!
//! Content-defined chunking (FastCDC) picks the same positions in equal data, however it has moved. An *anchor* is a hash of
//! the bytes after such a position. Anchors that a sample shares with the unit tell how far the data has moved there.
use super::patch::{PREFIX_BYTES_MAX, RANGES_MAX};
use crc_fast::{CrcAlgorithm, checksum};
use fastcdc::v2020::{FastCDC, Normalization};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A base is divided into blocks of this size, and a sample is one of them. It has about 30 anchors.
pub(super) const BLOCK_BYTES: u64 = 64 << 10;
/// An anchor spans only a few rows of a table, so that most anchors survive if a tenth of the rows change.
const ANCHOR_BYTES: usize = 160;
/// The least, the average and the greatest distance between anchors.
const GAP_BYTES: [usize; 3] = [64, 2 << 10, 16 << 10];
/// Fewer anchors in common may be a coincidence, or a few rows that have moved.
const SHARED_ANCHORS_MIN: usize = 3;
/// The most that insertions and deletions within one sample may move its anchors against each other.
const SHIFT_SPREAD_BYTES: u64 = 8 << 10;
/// The number of samples from where a unit is expected.
const NEAR_SAMPLES: u64 = 4;
/// The distance between the samples of a wide search. A chunk of 8 MiB that comes from that area contains one.
const WIDE_STEP_BLOCKS: u64 = 64;
/// The most samples in an index, which then takes about 2 MiB. A wide search thus spans up to 4 GiB.
const SAMPLES_MAX: usize = 1024;

pub(super) struct Anchor {
    hash: u64,
    offset: u64,
}

/// Two positions at which a unit and its base have the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Match {
    pub in_unit: u64,
    pub in_base: u64,
}

/// The anchors of the samples that have been read from one base.
#[derive(Default)]
pub(super) struct Index {
    blocks: BTreeSet<u64>,
    /// The offset in the base by hash, or `None` for content that repeats, which says nothing about a position.
    offsets: BTreeMap<u64, Option<u64>>,
}

pub(super) fn anchors(data: &[u8]) -> Vec<Anchor> {
    let [least, average, greatest] = GAP_BYTES;
    let anchor_at = |offset: usize| {
        let bytes = data.get(offset..offset + ANCHOR_BYTES)?;
        Some(Anchor { hash: checksum(CrcAlgorithm::Crc64Nvme, bytes), offset: offset as u64 })
    };

    // Without normalization, a position hardly depends on the previous one, so a sample may begin anywhere.
    let chunks = FastCDC::with_level(data, least, average, greatest, Normalization::Level0);
    chunks.filter_map(|chunk| anchor_at(chunk.offset)).collect()
}

impl Index {
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns the blocks to sample for a unit that is expected at an offset of the base.
    pub fn near(&self, expected: u64, unit_bytes: u64, base_bytes: u64) -> Vec<u64> {
        let span = unit_bytes.min(base_bytes);
        let start = expected.min(base_bytes - span);
        let block = |number: u64| (start + span * (2 * number + 1) / (2 * NEAR_SAMPLES)) / BLOCK_BYTES;
        let blocks = BTreeSet::from_iter((0..NEAR_SAMPLES).map(block));
        blocks.difference(&self.blocks).copied().collect()
    }

    /// Returns up to `count` further blocks to sample on both sides of an offset. Each call reaches further than the last.
    pub fn wide(&self, around: u64, base_bytes: u64, count: usize) -> Vec<u64> {
        let centre = around.min(base_bytes) / BLOCK_BYTES / WIDE_STEP_BLOCKS;
        let steps = (0..SAMPLES_MAX as u64 / 2).flat_map(|away| [centre.checked_sub(away), Some(centre + away + 1)]);
        let blocks = steps.flatten().map(|step| step * WIDE_STEP_BLOCKS);
        blocks.filter(|block| block * BLOCK_BYTES < base_bytes && !self.blocks.contains(block)).take(count).collect()
    }

    /// Empties a full index. A transfer has by then moved past most of its samples.
    pub fn make_room(&mut self) {
        if self.blocks.len() >= SAMPLES_MAX {
            *self = Index::default();
        }
    }

    pub fn add(&mut self, block: u64, sample: &[u8]) {
        self.blocks.insert(block);
        for Anchor { hash, offset } in anchors(sample) {
            self.offsets.entry(hash).and_modify(|known| *known = None).or_insert(Some(block * BLOCK_BYTES + offset));
        }
    }

    /// Returns one match for each sample that occurs in the unit, in the order of the unit.
    pub fn matches(&self, unit: &[Anchor]) -> Vec<Match> {
        let mut shared = BTreeMap::<u64, Option<u64>>::new();
        for anchor in unit {
            if let Some(Some(in_base)) = self.offsets.get(&anchor.hash) {
                shared.entry(*in_base).and_modify(|known| *known = None).or_insert(Some(anchor.offset));
            }
        }
        let unique = shared.into_iter().filter_map(|(in_base, in_unit)| Some(Match { in_unit: in_unit?, in_base }));
        let mut unique: Vec<Match> = unique.collect();

        // The median ignores single rows that have moved. Anchors that are equal by chance do not agree on a distance.
        let shift = |found: &Match| found.in_base as i64 - found.in_unit as i64;
        let mut matches = Vec::new();
        for of_sample in unique.chunk_by_mut(|one, next| one.in_base / BLOCK_BYTES == next.in_base / BLOCK_BYTES) {
            of_sample.sort_unstable_by_key(shift);
            let median = of_sample[of_sample.len() / 2];
            let agreeing = of_sample.iter().filter(|found| shift(found).abs_diff(shift(&median)) <= SHIFT_SPREAD_BYTES);
            if agreeing.count() >= SHARED_ANCHORS_MIN {
                matches.push(median);
            }
        }
        matches.sort_unstable();
        matches
    }
}

/// Returns the ranges of a base to encode a unit against, in order and within the limits of a prefix.
pub(super) fn ranges(matches: &[Match], unit_bytes: u64, base_bytes: u64) -> Vec<Range<u64>> {
    // Each match may hold as far as its neighbours. The margin covers what was deleted beyond the outermost ones.
    let margin = (unit_bytes / 8).max(BLOCK_BYTES);
    let mut wanted = Vec::new();
    for (number, found) in matches.iter().enumerate() {
        let from = number.checked_sub(1).map_or(0, |previous| matches[previous].in_unit);
        let to = matches.get(number + 1).map_or(unit_bytes, |next| next.in_unit);
        let start = found.in_base.saturating_sub(found.in_unit - from + margin);
        wanted.push(start..base_bytes.min(found.in_base + (to - found.in_unit) + margin));
    }
    wanted.sort_unstable_by_key(|range| range.start);

    let mut merged: Vec<Range<u64>> = Vec::new();
    for range in wanted {
        match merged.last_mut() {
            Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
            _ => merged.push(range),
        }
    }

    let mut left_bytes = PREFIX_BYTES_MAX;
    for range in &mut merged {
        range.end = range.end.min(range.start + left_bytes);
        left_bytes -= range.end - range.start;
    }
    merged.retain(|range| !range.is_empty());
    merged.truncate(RANGES_MAX);
    merged
}
