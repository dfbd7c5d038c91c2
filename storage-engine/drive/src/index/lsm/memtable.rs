//! [`Memtable`]: the sorted in-memory rows of the LSM tree that have not been flushed to an SSTable yet.
use super::filter::{Filter, StemHash};
use crate::index::rows;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};

/// The approximate memory that a memtable row takes besides its key and value.
const ROW_BYTES: usize = 128;

/// A sorted in-memory map of rows. A value of `None` marks a deleted row.
pub struct Memtable {
    rows: BTreeMap<Name, Option<Vec<u8>>>,
    stems: Filter,
    /// The approximate memory usage.
    pub bytes: usize,
}

/// A row key with a copy of its first bytes, which decide most comparisons. A search in the tree then reads only its
/// nodes, and does not miss the processor's cache for every name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    start: [u64; 4],
    whole: Vec<u8>,
}

impl From<Vec<u8>> for Name {
    fn from(whole: Vec<u8>) -> Name {
        let (mut start, len) = ([[0; 8]; 4], whole.len().min(32));
        start.as_flattened_mut()[..len].copy_from_slice(&whole[..len]);
        Name { start: start.map(u64::from_be_bytes), whole }
    }
}

impl Memtable {
    /// Creates an empty memtable that is sized for about `bytes`.
    pub fn for_bytes(bytes: usize) -> Memtable {
        Memtable { rows: BTreeMap::new(), stems: Filter::for_stems(bytes / ROW_BYTES), bytes: 0 }
    }

    pub fn insert(&mut self, name: Vec<u8>, value: Option<Vec<u8>>) {
        let (weigh, overhead) = (|value: &Option<Vec<u8>>| value.as_ref().map_or(0, Vec::len), name.len() + ROW_BYTES);
        self.bytes += overhead + weigh(&value);
        rows::stem(&name).into_iter().for_each(|stem| self.stems.add(StemHash::of(stem)));
        if let Some(old) = self.rows.insert(name.into(), value) {
            self.bytes -= overhead + weigh(&old);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn may_have(&self, stem: Option<StemHash>) -> bool {
        stem.is_none_or(|stem| self.stems.may_have(stem))
    }

    pub fn get(&self, name: &[u8]) -> Option<&Option<Vec<u8>>> {
        self.rows.get(&Name::from(name.to_vec()))
    }

    /// Iterates over the rows whose key is at least `from`.
    pub fn rows_from(&self, from: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + use<'_> {
        let rows = self.rows.range((Bound::Included(Name::from(from.to_vec())), Bound::Unbounded));
        rows.map(|(name, value)| (&name.whole[..], value.as_deref()))
    }
}

/// A sorted copy of some memtable rows in a single buffer, so that the memtable lock can be released quickly.
#[derive(Default)]
pub struct MemtablePage {
    bytes: Vec<u8>,
    /// The byte ranges of each row's key and value. A deleted row has no value.
    rows: Vec<(Range<usize>, Option<Range<usize>>)>,
    /// The key of the first memtable row after this page.
    pub next: Option<Vec<u8>>,
}

impl MemtablePage {
    /// Copies the first `most` rows in `from..to`, merged from two memtables.
    pub fn copy(
        newer: Option<&Memtable>,
        older: Option<&Memtable>,
        from: &[u8],
        to: &[u8],
        most: usize,
    ) -> MemtablePage {
        let [mut newer, mut older] = [newer, older].map(|memtable| {
            let rows = memtable.into_iter().flat_map(|memtable| memtable.rows_from(from));
            rows.take_while(|(name, _)| *name < to).peekable()
        });
        let mut page = MemtablePage::default();
        loop {
            let row = older.next_if(|(old, _)| newer.peek().is_none_or(|(new, _)| old < new)).or_else(|| newer.next());
            let Some((name, value)) = row else { return page };
            older.next_if(|(hidden, _)| *hidden == name);
            if page.rows.len() == most {
                return MemtablePage { next: Some(name.to_vec()), ..page };
            }
            let mut add = |bytes: &[u8]| {
                page.bytes.extend_from_slice(bytes);
                page.bytes.len() - bytes.len()..page.bytes.len()
            };
            page.rows.push((add(name), value.map(add)));
        }
    }

    pub fn rows(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.rows.iter().map(|(name, value)| (&self.bytes[name.clone()], value.clone().map(|at| &self.bytes[at])))
    }
}
