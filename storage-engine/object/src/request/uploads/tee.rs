//! [`Tee`]: the latest chunks of the bodies that are arriving. This module does no I/O.
//!
//! It shares the stripes of the write pipeline, so it copies nothing. It never makes a write wait: when it is full, it drops
//! its oldest chunk or skips the new one.
use bytes::Bytes;
use std::ops::Range;
use storage_model::version::VersionId;
use storage_protocol::early::Segment;

/// The size of all chunks together. An incomplete chunk counts with its final size.
const TEE_BYTES_MAX: u64 = 48 << 20;
/// The share of incomplete chunks. If they could take all memory, a chunk would be dropped as soon as it was complete.
const FILLING_BYTES_MAX: u64 = TEE_BYTES_MAX / 2;

#[derive(Default)]
pub(super) struct Tee {
    /// The complete chunks among these are in the order of their completion.
    chunks: Vec<Chunk>,
}

struct Chunk {
    segment: VersionId,
    number: u32,
    size_bytes: u64,
    lacking_bytes: u64,
    stripes: Vec<Bytes>,
}

impl Chunk {
    fn is_complete(&self) -> bool {
        self.lacking_bytes == 0
    }
}

impl Tee {
    /// Takes the next bytes of a segment, which begin at `offset`. It begins new chunks only if `may_begin` is set. Returns the
    /// segments that have gained or lost a complete chunk.
    pub(super) fn push(
        &mut self,
        segment: &Segment,
        mut offset: u64,
        bytes: &Bytes,
        may_begin: bool,
    ) -> Vec<VersionId> {
        let mut changed = Vec::new();
        let mut rest = bytes.clone();
        while !rest.is_empty() {
            // The last chunk is left out, because it is on the drives a moment after it has arrived.
            let number = u32::try_from(offset / segment.piece_bytes).unwrap_or(u32::MAX);
            let Some(range) = segment.range(number).filter(|range| range.end < segment.size_bytes) else { break };
            if may_begin && offset == range.start {
                changed.extend(self.begin(segment.id, number, range.end - range.start));
            }

            let taken = rest.split_to((range.end - offset).min(rest.len() as u64) as usize);
            offset += taken.len() as u64;
            let Some(at) = self.position(segment.id, number) else { continue };
            self.chunks[at].lacking_bytes -= taken.len() as u64;
            self.chunks[at].stripes.push(taken);
            if self.chunks[at].is_complete() {
                self.chunks[at..].rotate_left(1);
                changed.push(segment.id);
            }
        }
        changed
    }

    /// Returns the newest consecutive complete chunks of a segment.
    pub(super) fn ready(&self, segment: VersionId) -> Range<u32> {
        let complete = self.chunks.iter().filter(|chunk| chunk.segment == segment && chunk.is_complete());
        complete.fold(0..0, |run, chunk| {
            let start = if run.end == chunk.number { run.start } else { chunk.number };
            start..chunk.number + 1
        })
    }

    /// Returns the data of a complete chunk. It stays, because each link reads it.
    pub(super) fn read(&self, segment: VersionId, number: u32) -> Option<Vec<Bytes>> {
        let chunk = &self.chunks[self.position(segment, number)?];
        chunk.is_complete().then(|| chunk.stripes.clone())
    }

    pub(super) fn forget(&mut self, segment: VersionId) {
        self.chunks.retain(|chunk| chunk.segment != segment);
    }

    /// Reserves memory for a chunk if that is possible, and returns the segments whose chunks were dropped for it.
    fn begin(&mut self, segment: VersionId, number: u32, size_bytes: u64) -> Vec<VersionId> {
        let filling_bytes: u64 = self.chunks.iter().filter(|it| !it.is_complete()).map(|it| it.size_bytes).sum();
        if filling_bytes + size_bytes > FILLING_BYTES_MAX {
            return Vec::new();
        }
        self.chunks.push(Chunk { segment, number, size_bytes, lacking_bytes: size_bytes, stripes: Vec::new() });

        let mut dropped = Vec::new();
        while self.size_bytes() > TEE_BYTES_MAX
            && let Some(oldest) = self.chunks.iter().position(Chunk::is_complete)
        {
            dropped.push(self.chunks.remove(oldest).segment);
        }
        dropped
    }

    fn position(&self, segment: VersionId, number: u32) -> Option<usize> {
        self.chunks.iter().position(|chunk| chunk.segment == segment && chunk.number == number)
    }

    fn size_bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.size_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use storage_protocol::early::CHUNK_BYTES;

    fn segment(name: u8, chunks: u64) -> Segment {
        Segment::of_part(VersionId::from_bytes([name; 16]), 1, chunks * CHUNK_BYTES)
    }

    fn zeros(size_bytes: u64) -> Bytes {
        vec![0; size_bytes as usize].into()
    }

    #[test]
    fn a_full_tee_drops_its_oldest_chunk_and_never_keeps_the_last_one() {
        let (mut tee, segment, chunk) = (Tee::default(), segment(1, 10), zeros(CHUNK_BYTES));
        for number in 0..10 {
            tee.push(&segment, number * CHUNK_BYTES, &chunk, true);
        }
        assert_eq!(tee.ready(segment.id), 3..9);
        assert_eq!([2, 3, 8, 9].map(|number| tee.read(segment.id, number).is_some()), [false, true, true, false]);

        tee.forget(segment.id);
        assert_eq!(tee.size_bytes(), 0);
    }

    #[test]
    fn a_chunk_whose_beginning_was_missed_is_never_ready() {
        let (mut tee, segment, half) = (Tee::default(), segment(1, 10), zeros(CHUNK_BYTES / 2));
        for at in 0..6 {
            tee.push(&segment, at * CHUNK_BYTES / 2, &half, at != 2);
        }
        assert_eq!(tee.ready(segment.id), 2..3);
        assert!(tee.read(segment.id, 1).is_none());
    }

    #[test]
    fn many_concurrent_writes_leave_room_for_complete_chunks() {
        let (mut tee, half) = (Tee::default(), zeros(CHUNK_BYTES / 2));
        for at in 0..5 {
            for name in 1..=20 {
                tee.push(&segment(name, 10), at * CHUNK_BYTES / 2, &half, true);
            }
        }
        assert_eq!(tee.chunks.iter().filter(|chunk| chunk.is_complete()).count(), 3);
    }

    proptest! {
        #[test]
        fn ready_chunks_are_the_written_bytes_and_memory_is_bounded(
            pushes in prop::collection::vec((0..6u8, 1..6_000_000u64, prop::bool::weighted(0.9)), 0..120),
        ) {
            // All bodies are slices of this buffer, so an address identifies a byte and also shows that it was not copied.
            let body = zeros(8 * CHUNK_BYTES);
            let (mut tee, mut offsets) = (Tee::default(), [0u64; 6]);
            for (name, length, may_begin) in pushes {
                let before: Vec<_> = (0..6).map(|other| tee.ready(segment(other, 8).id)).collect();
                let start = offsets[usize::from(name)];
                let end = (start + length).min(8 * CHUNK_BYTES);
                let changed = tee.push(&segment(name, 8), start, &body.slice(start as usize..end as usize), may_begin);
                offsets[usize::from(name)] = end;
                prop_assert!(tee.size_bytes() <= TEE_BYTES_MAX);

                for (other, before) in (0..6).map(|other| segment(other, 8)).zip(before) {
                    prop_assert!(tee.ready(other.id) == before || changed.contains(&other.id));
                    for number in tee.ready(other.id) {
                        let range = other.range(number).unwrap();
                        let mut at = range.start as usize;
                        for stripe in tee.read(other.id, number).unwrap() {
                            prop_assert_eq!(stripe.as_ptr(), body[at..].as_ptr());
                            at += stripe.len();
                        }
                        prop_assert_eq!(at as u64, range.end);
                    }
                }
            }
        }
    }
}
