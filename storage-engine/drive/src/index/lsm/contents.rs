//! [`Contents`]: a block index within an SSTable. It lists blocks or index pages, each with its last key and its
//! location.
use super::block::common;
use std::cmp::Ordering;
use storage_model::wire::plain::{Plain, put_number, put_sized};

/// The offset and length of a section in an SSTable, excluding its trailing checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub offset: u32,
    pub len: u32,
}

/// A non-empty index of blocks or pages.
///
/// Every lookup searches two of these indexes per sorted run, and CPU cache misses dominate the cost. A search
/// therefore compares a dense array of 8 bytes per key, and only compares full keys on a tie.
pub struct Contents {
    /// The length of the prefix that all keys share.
    shared: usize,
    /// For each key, the first eight bytes after the shared prefix, as a number.
    hints: Vec<u64>,
    names: Vec<u8>,
    /// For each block or page, the offset at which its last key ends, and its location in the file.
    pieces: Vec<(u32, Place)>,
}

impl Contents {
    /// Appends an entry to an index that is being encoded.
    pub fn put(out: &mut Vec<u8>, last_name: &[u8], place: Place) {
        put_sized(out, last_name);
        [place.offset, place.len].into_iter().for_each(|number| put_number(out, number.into()));
    }

    /// Decodes an index. Returns `None` if the bytes are malformed.
    pub fn read(mut rest: Plain<'_>) -> Option<Contents> {
        let mut found = Vec::with_capacity(rest.0.len() / 32);
        while !rest.0.is_empty() {
            found.push((rest.sized()?, Place { offset: rest.narrow()?, len: rest.narrow()? }));
        }
        let (first, _) = *found.first()?;
        let shared = common(first, found.last()?.0);
        let mut names =
            Vec::with_capacity(shared + found.iter().map(|(name, _)| name.len().saturating_sub(shared)).sum::<usize>());
        names.extend_from_slice(&first[..shared]);
        let (mut hints, mut pieces) = (Vec::with_capacity(found.len()), Vec::with_capacity(found.len()));
        for (name, place) in found {
            let end = name.get(shared..)?;
            names.extend_from_slice(end);
            hints.push(hint(end));
            pieces.push((names.len().try_into().ok()?, place));
        }
        Some(Contents { shared, hints, names, pieces })
    }

    /// Returns the last key of a block or page, without the prefix that all keys share.
    fn end_of_name(&self, piece: usize) -> &[u8] {
        let start = piece.checked_sub(1).map_or(self.shared, |before| self.pieces[before].0 as usize);
        &self.names[start..self.pieces[piece].0 as usize]
    }

    pub fn last_name(&self) -> Vec<u8> {
        [&self.names[..self.shared], self.end_of_name(self.pieces.len() - 1)].concat()
    }

    /// Returns the position of the first entry whose last key is at least `from`, or the number of entries if there is
    /// none.
    pub fn find(&self, from: &[u8]) -> usize {
        let (start, end) = from.split_at(self.shared.min(from.len()));
        match start.cmp(&self.names[..self.shared]) {
            Ordering::Less => return 0,
            Ordering::Greater => return self.pieces.len(),
            Ordering::Equal => {}
        }
        let wanted = hint(end);
        let mut low = self.hints.partition_point(|hint| *hint < wanted);
        let mut high = low + self.hints[low..].iter().take_while(|hint| **hint == wanted).count();
        while low < high {
            let middle = low.midpoint(high);
            if self.end_of_name(middle) < end { low = middle + 1 } else { high = middle }
        }
        low
    }

    pub fn place(&self, piece: usize) -> Option<Place> {
        Some(self.pieces.get(piece)?.1)
    }
}

/// Returns the first 8 bytes of a key as a number. A lower key never has a greater number.
fn hint(name: &[u8]) -> u64 {
    match name.first_chunk() {
        Some(first) => u64::from_be_bytes(*first),
        None => (0..8).fold(0, |hint, at| hint << 8 | u64::from(name.get(at).copied().unwrap_or(0))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    /// Names that often agree in more than their hints.
    fn name() -> impl Strategy<Value = Vec<u8>> {
        (0..3usize, vec(0..2u8, 0..4)).prop_map(|(steps, end)| [vec![1; 7 * steps], end].concat())
    }

    proptest! {
        #[test]
        fn a_search_finds_what_whole_names_would(names in btree_set(name(), 1..12), from in name()) {
            let mut bytes = Vec::new();
            (0..).zip(&names).for_each(|(offset, name)| Contents::put(&mut bytes, name, Place { offset, len: 1 }));
            let (contents, below) = (Contents::read(Plain(&bytes)).unwrap(), names.iter().filter(|name| **name < from).count());
            prop_assert_eq!(contents.place(contents.find(&from)), (below < names.len()).then_some(Place { offset: below as u32, len: 1 }));
            prop_assert_eq!(Some(&contents.last_name()), names.last());
        }

        #[test]
        fn other_bytes_are_read_or_refused(bytes in vec(0..4u8, 0..30), from in name()) {
            prop_assert!(Contents::read(Plain(&bytes)).is_none_or(|contents| contents.find(&from) <= bytes.len() / 3));
        }
    }
}
