//! SSTable data blocks: sorted rows that are read as one unit.
//!
//! Blocks use prefix compression. A row omits the key prefix that it shares with the previous row, and the value prefix
//! that it shares with the block's first value. That saves about as much space as general-purpose compression, and
//! reads need no decompression.
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;
use storage_model::wire::plain::{Plain, put_number, put_sized};

/// Builds the data blocks of an SSTable, one after another.
#[derive(Default)]
pub struct BlockWriter {
    bytes: Vec<u8>,
    last_name: Vec<u8>,
    first_value: Range<usize>,
}

impl BlockWriter {
    /// Adds a row, whose key must sort after all previous keys. A value of `None` marks a deleted row.
    pub fn add(&mut self, name: &[u8], value: Option<&[u8]>) {
        let is_first = self.bytes.is_empty();
        let shared = if is_first { 0 } else { common(&self.last_name, name) };
        put_number(&mut self.bytes, shared as u64);
        put_sized(&mut self.bytes, &name[shared..]);
        self.last_name.truncate(shared);
        self.last_name.extend_from_slice(&name[shared..]);
        let Some(value) = value else { return put_number(&mut self.bytes, 0) };
        let shared = common(&self.bytes[self.first_value.clone()], value);
        put_number(&mut self.bytes, 1 + shared as u64);
        put_sized(&mut self.bytes, &value[shared..]);
        if is_first {
            self.first_value = self.bytes.len() - value.len()..self.bytes.len();
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the key of the last row added, even if it was in an earlier block.
    pub fn last_name(&self) -> &[u8] {
        &self.last_name
    }

    /// Clears the buffer to start the next block.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.first_value = 0..0;
    }
}

/// Returns the length of the common prefix of `a` and `b`.
pub fn common(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let at = 8 * words.take_while(|(a, b)| a == b).count();
    at + a[at..].iter().zip(&b[at..]).take_while(|(a, b)| a == b).count()
}

/// The error for bytes that are not a valid block.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed;

/// A row as it is stored. Its key and its value each consist of the length of a shared prefix, and the remaining bytes.
struct StoredRow<'a> {
    name: (usize, &'a [u8]),
    value: Option<(usize, &'a [u8])>,
}

impl<'a> StoredRow<'a> {
    #[inline(always)]
    fn read(rest: &mut Plain<'a>) -> Option<Self> {
        let name = (rest.narrow()?, rest.sized()?);
        let value = match rest.narrow::<usize>()?.checked_sub(1) {
            Some(shared) => Some((shared, rest.sized()?)),
            None => None,
        };
        Some(StoredRow { name, value })
    }
}

/// A cursor over the rows of a block. It must be positioned with `seek` first.
#[derive(Default)]
pub struct BlockReader {
    block: Arc<Vec<u8>>,
    /// Where the next row begins.
    next: usize,
    first_value: Range<usize>,
    name: Vec<u8>,
    value: Vec<u8>,
    is_removed: bool,
}

impl BlockReader {
    /// Moves to the first row of `block` whose key is at least `from`. Returns `false` if there is none.
    pub fn seek(&mut self, block: Arc<Vec<u8>>, from: &[u8]) -> Result<bool, Malformed> {
        let mut rest = Plain(&block);
        let first = StoredRow::read(&mut rest).ok_or(Malformed)?;
        let end = block.len() - rest.0.len();
        self.first_value = end - first.value.map_or(0, |(_, value)| value.len())..end;
        // The search does not reassemble the keys that it passes. The previous key is below `from`, and shares
        // `matched` bytes with it.
        let (mut rest, mut matched) = (Plain(&block), 0);
        while !rest.0.is_empty() {
            let mut after = rest;
            let (shared, end) = StoredRow::read(&mut after).ok_or(Malformed)?.name;
            match shared.cmp(&matched) {
                Ordering::Greater => {}
                Ordering::Less => break,
                Ordering::Equal => {
                    let more = common(end, &from[matched..]);
                    if end.get(more) >= from.get(matched + more) {
                        break;
                    }
                    matched += more;
                }
            }
            rest = after;
        }
        self.name.clear();
        self.name.extend_from_slice(&from[..matched]);
        self.next = block.len() - rest.0.len();
        self.block = block;
        self.advance()
    }

    /// Moves to the next row. Returns `false` at the end of the block.
    pub fn advance(&mut self) -> Result<bool, Malformed> {
        let mut rest = Plain(&self.block[self.next..]);
        if rest.0.is_empty() {
            return Ok(false);
        }
        let StoredRow { name: (shared, end), value } = StoredRow::read(&mut rest).ok_or(Malformed)?;
        if shared > self.name.len() {
            return Err(Malformed);
        }
        self.name.truncate(shared);
        self.name.extend_from_slice(end);
        self.is_removed = value.is_none();
        if let Some((shared, end)) = value {
            self.value.clear();
            self.value.reserve(shared.min(self.block.len()) + end.len());
            self.value.extend_from_slice(self.block[self.first_value.clone()].get(..shared).ok_or(Malformed)?);
            self.value.extend_from_slice(end);
        }
        self.next = self.block.len() - rest.0.len();
        Ok(true)
    }

    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the current row's value, or `None` for a deleted row.
    pub fn value(&self) -> Option<&[u8]> {
        (!self.is_removed).then_some(&self.value)
    }

    pub fn into_value(self) -> Option<Vec<u8>> {
        (!self.is_removed).then_some(self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    /// Few different bytes, so that names and values often begin alike.
    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![vec(0..3u8, 0..5), vec(0..2u8, 0..4).prop_map(|end| [&[1; 15][..], &end].concat())]
    }

    fn rows_from(block: &[u8], from: &[u8]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, Malformed> {
        let (mut reader, mut rows) = (BlockReader::default(), Vec::new());
        let mut has_row = reader.seek(Arc::new(block.to_vec()), from)?;
        while has_row {
            rows.push((reader.name().to_vec(), reader.value().map(<[u8]>::to_vec)));
            has_row = reader.advance()?;
        }
        Ok(rows)
    }

    proptest! {
        #[test]
        fn a_block_reads_like_a_map(rows in btree_map(bytes(), prop::option::of(bytes()), 1..30), from in bytes()) {
            let mut writer = BlockWriter::default();
            rows.iter().for_each(|(name, value)| writer.add(name, value.as_deref()));
            prop_assert_eq!(rows_from(writer.bytes(), &from), Ok(rows.into_iter().filter(|row| row.0 >= from).collect()));
        }

        #[test]
        fn other_bytes_are_read_or_refused(block in vec(prop_oneof![4 => 0..4u8, 1 => any::<u8>()], 0..40), from in bytes()) {
            prop_assert!(rows_from(&block, &from).map_or(true, |rows| rows.len() <= block.len() / 3));
        }
    }
}
