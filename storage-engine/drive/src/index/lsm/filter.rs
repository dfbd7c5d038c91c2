//! [`Filter`]: a blocked Bloom filter over key prefixes (stems). Lookups use it to skip memtables and SSTable pages
//! that cannot contain a key.

/// The filter's bits per key prefix. With this many, about one absent prefix in a hundred is a false positive.
const STEM_BITS: usize = 12;

/// The hash of a key prefix (stem), for Bloom filters. Filters are stored on disk, so the hash function must never
/// change. A collision only costs an extra search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct StemHash(u64);

impl StemHash {
    pub fn of(stem: &[u8]) -> StemHash {
        let mix = |hash: u64, word: u64| {
            let product = u128::from(hash ^ word) * 0x9e37_79b9_7f4a_7c15;
            (product >> 64) as u64 ^ product as u64
        };
        let (words, rest) = stem.as_chunks();
        let last = rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte));
        let hash = words.iter().map(|word| u64::from_le_bytes(*word)).fold(0x243f_6a88_85a3_08d3, mix);
        StemHash(mix(mix(hash, last), 0))
    }

    /// Returns the index of this hash's word in a filter of `words` words, and the bits that it sets there.
    fn bits(self, words: usize) -> (usize, u64) {
        let word = ((self.0 >> 32) * words as u64) >> 32;
        (word as usize, (0..5).fold(0, |bits, n| bits | 1 << (self.0 >> (6 * n) & 63)))
    }
}

/// A blocked Bloom filter. All bits for one key prefix are in the same word, so a lookup takes one memory access.
pub struct Filter(Vec<[u8; 8]>);

impl Filter {
    pub fn for_stems(count: usize) -> Filter {
        Filter(vec![[0; 8]; (count * STEM_BITS).div_ceil(64).max(1)])
    }

    /// Decodes a filter. Returns `None` if the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<Filter> {
        let (words @ [_, ..], []) = bytes.as_chunks() else { return None };
        Some(Filter(words.to_vec()))
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_flattened()
    }

    pub fn add(&mut self, stem: StemHash) {
        let (word, bits) = stem.bits(self.0.len());
        self.0[word] = (u64::from_le_bytes(self.0[word]) | bits).to_le_bytes();
    }

    pub fn may_have(&self, stem: StemHash) -> bool {
        let (word, bits) = stem.bits(self.0.len());
        u64::from_le_bytes(self.0[word]) & bits == bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_that_was_added_passes_and_little_else() {
        let stem = |n: u32| StemHash::of(format!("photos/2026/{n:08}.jpg").as_bytes());
        let mut filter = Filter::for_stems(2_000);
        (0..2_000).for_each(|n| filter.add(stem(n)));
        let filter = Filter::from_bytes(filter.as_bytes()).unwrap();
        assert!((0..2_000).all(|n| filter.may_have(stem(n))));
        assert!((2_000..12_000).filter(|n| filter.may_have(stem(*n))).count() < 200);
    }
}
