//! [`Output`]: encoded messages that refer to large shards instead of copying them.
use bytes::Bytes;
use storage_model::wire::plain::put_number;

/// The size from which a byte string is referenced in the output. Shorter ones are copied.
const SHARED_BYTES_MIN: usize = 16 << 10;
/// The most memory that is kept between two writes.
const SPARE_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Output {
    pub copied: Vec<u8>,
    /// The long byte strings, each with the position in `copied` at which it belongs.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
}

impl Output {
    /// Appends a byte string with its length.
    pub fn put_shared(&mut self, bytes: &Bytes) {
        put_number(&mut self.copied, bytes.len() as u64);
        if bytes.len() < SHARED_BYTES_MIN {
            self.copied.extend_from_slice(bytes);
        } else {
            self.shared.push((self.copied.len(), bytes.clone()));
            self.shared_bytes += bytes.len();
        }
    }

    pub fn len(&self) -> usize {
        self.copied.len() + self.shared_bytes
    }

    /// Returns all bytes in order.
    pub fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        let rest = &self.copied[self.shared.last().map_or(0, |(end, _)| *end)..];
        self.shared
            .iter()
            .flat_map(move |(end, bytes)| [&self.copied[std::mem::replace(&mut start, *end)..*end], &bytes[..]])
            .chain([rest])
    }

    pub fn clear(&mut self) {
        self.copied.clear();
        self.copied.shrink_to(SPARE_BYTES_MAX);
        self.shared.clear();
        self.shared_bytes = 0;
    }
}
