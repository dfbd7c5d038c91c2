//! The layout of a version's data in a storage tier.
//!
//! The data is split into chunks, each stored as one object, so that requests stay small and need no multipart upload.
//! A chunk consists of blocks. Each block is followed by a checksum that also covers its offset, so any range read can
//! be verified.
use super::ColdId;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use std::ops::Range;

const BLOCK_BYTES: u64 = 64 << 10;
const CHUNK_BYTES: u64 = 8 << 20;
const CHECKSUM_BYTES: u64 = 8;

/// A range of whole blocks within one chunk of a tiered version.
pub struct Chunk {
    id: ColdId,
    /// The byte range of the version that these blocks hold.
    pub bytes: Range<u64>,
    wanted: Range<u64>,
}

/// Returns the chunks that hold the byte `range` of a version whose total size is `size`.
pub fn chunks(id: ColdId, size: u64, range: Range<u64>) -> impl Iterator<Item = Chunk> {
    let end = if range.is_empty() { 0 } else { range.end.div_ceil(CHUNK_BYTES) };
    (range.start / CHUNK_BYTES..end).map(move |number| {
        let wanted = range.start.max(number * CHUNK_BYTES)..range.end.min((number + 1) * CHUNK_BYTES);
        let bytes = wanted.start / BLOCK_BYTES * BLOCK_BYTES..wanted.end.next_multiple_of(BLOCK_BYTES).min(size);
        Chunk { id, bytes, wanted }
    })
}

impl Chunk {
    /// Returns the name of the chunk's object in the tier.
    pub fn name(&self) -> String {
        format!("{}/{}", self.id, self.bytes.start / CHUNK_BYTES)
    }

    /// Returns the blocks' byte range within the chunk's object.
    pub fn stored(&self) -> Range<u64> {
        let begin = self.bytes.start / CHUNK_BYTES * CHUNK_BYTES;
        let place = |at: u64| (at - begin) + (at - begin).div_ceil(BLOCK_BYTES) * CHECKSUM_BYTES;
        place(self.bytes.start)..place(self.bytes.end)
    }

    /// Encodes the data for storage in the tier, by adding a checksum to each block.
    pub fn frame(&self, bytes: &[u8]) -> Bytes {
        let mut stored = Vec::with_capacity(self.stored_bytes());
        for (at, block) in self.block_starts().zip(bytes.chunks(BLOCK_BYTES as usize)) {
            stored.extend_from_slice(block);
            stored.extend_from_slice(&self.checksum(at, block));
        }
        stored.into()
    }

    /// Verifies the bytes that the tier returned and extracts the requested range. Returns `None` if they are corrupt.
    pub fn verify(&self, mut stored: Bytes) -> Option<Vec<Bytes>> {
        if stored.len() != self.stored_bytes() {
            return None;
        }
        let next = |at: u64| {
            let end = (at + BLOCK_BYTES).min(self.bytes.end);
            let block = stored.split_to((end - at) as usize);
            let is_whole = stored.split_to(CHECKSUM_BYTES as usize) == self.checksum(at, &block)[..];
            let wanted = (self.wanted.start.max(at) - at) as usize..(self.wanted.end.min(end) - at) as usize;
            is_whole.then(|| block.slice(wanted))
        };
        self.block_starts().map(next).collect()
    }

    fn stored_bytes(&self) -> usize {
        (self.stored().end - self.stored().start) as usize
    }

    fn block_starts(&self) -> impl Iterator<Item = u64> {
        self.bytes.clone().step_by(BLOCK_BYTES as usize)
    }

    fn checksum(&self, at: u64, block: &[u8]) -> [u8; CHECKSUM_BYTES as usize] {
        let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
        digest.update(&self.id.0.to_be_bytes());
        digest.update(&at.to_be_bytes());
        digest.update(block);
        digest.finalize().to_be_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn slice(bytes: &Bytes, range: Range<u64>) -> Bytes {
        bytes.slice(range.start as usize..range.end as usize)
    }

    #[test]
    fn every_range_around_the_edges_reads_back() {
        let (id, size) = (ColdId(7), CHUNK_BYTES + BLOCK_BYTES + 5);
        let all: Bytes = (0..size).map(|at| (at / 251 + at) as u8).collect();
        let write = |chunk: Chunk| (chunk.name(), chunk.frame(&slice(&all, chunk.bytes.clone())));
        let tier: BTreeMap<_, _> = chunks(id, size, 0..size).map(write).collect();
        let edges = [1, BLOCK_BYTES, CHUNK_BYTES, size - 1].map(|at| [at - 1, at, at + 1]).concat();
        for (from, to) in edges.iter().flat_map(|a| edges.iter().map(move |b| (*a, *b))).filter(|(a, b)| a <= b) {
            let read = |chunk: Chunk| chunk.verify(slice(&tier[&chunk.name()], chunk.stored())).unwrap();
            let got: Vec<Bytes> = chunks(id, size, from..to).flat_map(read).collect();
            assert!(got.concat() == slice(&all, from..to), "{from}..{to}");
        }
    }

    #[test]
    fn changed_cut_and_misplaced_bytes_are_noticed() {
        let chunk = |id, at| chunks(ColdId(id), at + 20, at..at + 20).next().unwrap();
        let stored = chunk(1, 0).frame(&[9; 20]);
        for at in 0..stored.len() {
            let mut changed = stored.to_vec();
            changed[at] ^= 1;
            assert_eq!((chunk(1, 0).verify(changed.into()), chunk(1, 0).verify(stored.slice(..at))), (None, None));
        }
        assert_eq!((chunk(2, 0).verify(stored.clone()), chunk(1, CHUNK_BYTES).verify(stored)), (None, None));
    }
}
