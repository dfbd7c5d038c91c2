//! [`Records`]: a buffer of encoded records that are about to be appended to the commit log.
use bytes::Bytes;

/// A shard of this size is worth a write of its own, which spares its copy.
pub const LARGE_SHARD_BYTES: usize = 64 << 10;

/// Bytes in parts. Large shards stay where they are; all else is copied.
#[derive(Default)]
pub struct Records {
    pub(super) copied: Vec<u8>,
    /// Each large shard, and how many copied bytes come before it.
    large: Vec<(usize, Bytes)>,
    large_bytes: usize,
}

impl Records {
    /// With room for so many copied bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        Records { copied: Vec::with_capacity(bytes), ..Records::default() }
    }

    /// How many bytes there are.
    pub fn size(&self) -> usize {
        self.copied.len() + self.large_bytes
    }

    pub(super) fn add_shard(&mut self, shard: &Bytes) {
        if shard.len() < LARGE_SHARD_BYTES {
            return self.copied.extend_from_slice(shard);
        }
        self.large.push((self.copied.len(), shard.clone()));
        self.large_bytes += shard.len();
    }

    /// All bytes in order.
    pub fn parts(&self) -> Vec<&[u8]> {
        let (mut parts, mut from) = (Vec::new(), 0);
        for (before, shard) in &self.large {
            parts.extend([&self.copied[from..*before], shard]);
            from = *before;
        }
        parts.push(&self.copied[from..]);
        parts.retain(|part| !part.is_empty());
        parts
    }
}
