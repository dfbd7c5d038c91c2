//! [`NameFilter`]: tells quickly that a young layer lacks a name. Most reads are of rows that are not in it, and a search in its
//! tree misses the processor's cache at every step. Pure.

/// 32 KiB; a full layer sets about one bit in twelve.
const BITS_LOG2: u32 = 18;

/// A Bloom filter with one hash. Names that collide only cost the search.
pub struct NameFilter(Vec<u64>);

impl Default for NameFilter {
    fn default() -> Self {
        NameFilter(vec![0; (1 << BITS_LOG2) / 64])
    }
}

impl NameFilter {
    pub fn add(&mut self, name: &[u8]) {
        let bit = bit_of(name);
        self.0[bit / 64] |= 1 << (bit % 64);
    }

    pub fn may_have(&self, name: &[u8]) -> bool {
        let bit = bit_of(name);
        self.0[bit / 64] & 1 << (bit % 64) != 0
    }
}

fn bit_of(name: &[u8]) -> usize {
    let (words, rest) = name.as_chunks();
    let words = words.iter().map(|word| u64::from_le_bytes(*word)).chain(rest.iter().map(|byte| u64::from(*byte)));
    let hash = words.fold(0u64, |hash, word| (hash.rotate_left(26) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    (hash >> (64 - BITS_LOG2)) as usize
}
