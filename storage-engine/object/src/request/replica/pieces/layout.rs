//! Computes how a large version is split into chunks for transfer.
use crate::pool::KeyHash;
use std::ops::Range;
use storage_model::version::{Version, VersionId};
use storage_protocol::early::{Segment, SegmentPiece};

/// The minimum size of a transfer chunk, except for the last one.
pub const PIECE_BYTES_MIN: u64 = 1 << 20;
/// The maximum number of transfer chunks per segment. The version's record references one blob per chunk.
pub const PIECES_MAX: u64 = 10_000;

/// How a version is split into transfer chunks. All have the same size, except the last, which holds the remainder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceLayout {
    size_bytes: u64,
    piece_bytes: u64,
    /// Whether the store must encrypt the version, and therefore its chunks.
    pub is_encrypted: bool,
    /// The hash of the object's key. Without it, the chunks may have to be copied to the key's erasure set.
    pub key_hash: Option<KeyHash>,
}

impl PieceLayout {
    /// Creates a layout, or returns `None` if the sizes are outside the limits.
    pub fn new(size_bytes: u64, piece_bytes: u64) -> Option<PieceLayout> {
        let is_sound =
            piece_bytes >= PIECE_BYTES_MIN && size_bytes > 0 && size_bytes.div_ceil(piece_bytes) <= PIECES_MAX;
        is_sound.then_some(PieceLayout { size_bytes, piece_bytes, is_encrypted: false, key_hash: None })
    }
    /// Creates a layout with chunks of `piece_bytes`, or larger chunks if there would otherwise be too many.
    pub fn about(size_bytes: u64, piece_bytes: u64) -> Option<PieceLayout> {
        let least = size_bytes.div_ceil(PIECES_MAX).next_multiple_of(PIECE_BYTES_MIN);
        PieceLayout::new(size_bytes, piece_bytes.max(least))
    }
    /// Returns this layout with the given encryption requirement.
    pub fn encrypted(self, is_encrypted: bool) -> PieceLayout {
        PieceLayout { is_encrypted, ..self }
    }
    /// Returns this layout for a version of `key`, so that the store puts the chunks where the version will be.
    pub fn for_key(self, key: &str) -> PieceLayout {
        self.with_key_hash(Some(KeyHash::of(key)))
    }
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }
    pub fn piece_bytes(&self) -> u64 {
        self.piece_bytes
    }
    /// Returns the number of chunks. They are numbered from 0.
    pub fn count(&self) -> u32 {
        u32::try_from(self.size_bytes.div_ceil(self.piece_bytes)).expect("a transfer has at most 10,000 chunks")
    }
    /// Returns a chunk's byte range within the version, or `None` if the number is out of range.
    pub fn range(&self, number: u32) -> Option<Range<u64>> {
        let start = u64::from(number).checked_mul(self.piece_bytes).filter(|start| *start < self.size_bytes)?;
        Some(start..(start + self.piece_bytes).min(self.size_bytes))
    }

    /// Returns the layout in which a version from a peer is stored, or `None` if it cannot have chunks of this size.
    pub fn of_version(version: &Version, piece_bytes: u64) -> Option<PieceLayout> {
        let birth = version.birth.as_ref().filter(|_| !version.id.is_null())?;
        let layout = PieceLayout::new(birth.sent_bytes(), piece_bytes)?;
        Some(layout.encrypted(birth.is_sealed_by_store()).for_key(&version.key))
    }

    /// Returns the layout of a segment, or `None` if it is empty or its sizes are outside the limits.
    pub fn of_segment(segment: &Segment) -> Option<PieceLayout> {
        PieceLayout::new(segment.size_bytes, segment.piece_bytes)
    }

    /// Returns the request that stores a chunk of the segment `id`, which has this layout.
    pub fn segment_piece(
        self,
        bucket: &str,
        sender: &str,
        id: VersionId,
        number: u32,
        crc64nvme: u64,
        is_early: bool,
    ) -> SegmentPiece {
        SegmentPiece {
            bucket: bucket.into(),
            sender: sender.into(),
            segment: Segment { id, size_bytes: self.size_bytes, piece_bytes: self.piece_bytes },
            is_encrypted: self.is_encrypted,
            key_hash: self.key_hash.map(|hash| hash.0),
            number,
            crc64nvme,
            is_early,
        }
    }

    /// Sets the hash of the version's key in a layout.
    pub fn with_key_hash(self, key_hash: Option<KeyHash>) -> PieceLayout {
        PieceLayout { key_hash, ..self }
    }
}
