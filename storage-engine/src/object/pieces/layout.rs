//! Computes how a large version is split into chunks for transfer.
use std::ops::Range;

/// Least size of a piece that is not the last.
pub const PIECE_BYTES_MIN: u64 = 1 << 20;
/// Most pieces of a version; its record names a blob for each.
pub const PIECES_MAX: u64 = 10_000;

/// The pieces of a version: all have the same size, except the last one, which holds the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceLayout {
    size_bytes: u64,
    piece_bytes: u64,
    /// Whether the store must encrypt the version, and so its pieces.
    pub is_encrypted: bool,
}

impl PieceLayout {
    /// `None`: these sizes are not allowed.
    pub fn new(size_bytes: u64, piece_bytes: u64) -> Option<PieceLayout> {
        let is_sound =
            piece_bytes >= PIECE_BYTES_MIN && size_bytes > 0 && size_bytes.div_ceil(piece_bytes) <= PIECES_MAX;
        is_sound.then_some(PieceLayout { size_bytes, piece_bytes, is_encrypted: false })
    }
    /// Pieces of `piece_bytes`, or larger ones where there would be too many.
    pub fn about(size_bytes: u64, piece_bytes: u64) -> Option<PieceLayout> {
        let least = size_bytes.div_ceil(PIECES_MAX).next_multiple_of(PIECE_BYTES_MIN);
        PieceLayout::new(size_bytes, piece_bytes.max(least))
    }
    /// The same layout for a version that must be encrypted, or need not.
    pub fn encrypted(self, is_encrypted: bool) -> PieceLayout {
        PieceLayout { is_encrypted, ..self }
    }
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }
    pub fn piece_bytes(&self) -> u64 {
        self.piece_bytes
    }
    /// Pieces are numbered from 0 to below this.
    pub fn count(&self) -> u32 {
        u32::try_from(self.size_bytes.div_ceil(self.piece_bytes)).expect("a transfer has at most 10,000 chunks")
    }
    /// The byte range of a piece in the whole; `None`: there is no piece with this number.
    pub fn range(&self, number: u32) -> Option<Range<u64>> {
        let start = u64::from(number).checked_mul(self.piece_bytes).filter(|start| *start < self.size_bytes)?;
        Some(start..(start + self.piece_bytes).min(self.size_bytes))
    }
}
