//! [`Run`], a sorted run of SSTables with disjoint key ranges, and [`Merged`], a merging iterator over several runs.
use super::filter::StemHash;
use super::sstable::{LastRead, SsTable, SsTableReader, SsTables};
use crate::index::{Error, rows};
use std::sync::Arc;

/// A sorted run of SSTables with disjoint key ranges. Its rows shadow rows with the same key in older runs.
#[derive(Clone, Default)]
pub struct Run {
    /// The run's SSTables, in key order.
    pub files: Vec<Arc<SsTable>>,
    /// Rows below this key are obsolete, because a compaction has moved them to a newer run.
    pub from: Vec<u8>,
}

/// One row of a batched lookup.
#[derive(Clone, Copy)]
pub struct Wanted<'a> {
    /// Its position in the result.
    pub at: usize,
    pub name: &'a [u8],
    pub stem: Option<StemHash>,
}

impl<'a> Wanted<'a> {
    pub fn new(at: usize, name: &'a [u8]) -> Self {
        Wanted { at, name, stem: rows::stem(name).map(StemHash::of) }
    }
}

impl Run {
    pub fn rows(&self) -> u64 {
        self.files.iter().map(|file| file.rows).sum()
    }

    /// Returns the run's SSTables, beginning with the first that has a key at or above `from`.
    fn files_from(&self, from: &[u8]) -> &[Arc<SsTable>] {
        &self.files[self.files.partition_point(|file| *file.last_name < *from)..]
    }

    /// Looks up a row in the run. Returns `Some(None)` for a deleted row, and `None` if the run has no row with that
    /// key.
    pub fn get(&self, files: &SsTables, name: &[u8], stem: Option<StemHash>) -> Result<Option<Option<Vec<u8>>>, Error> {
        match self.files_from(name).first() {
            Some(file) if *file.first_name <= *name && *self.from <= *name => {
                file.get(files, name, stem, &mut LastRead::default())
            }
            _ => Ok(None),
        }
    }

    /// Looks up rows, which must be in key order, and puts them in `values`. Returns those that only older runs can have.
    pub fn get_many<'a>(
        &self,
        files: &SsTables,
        mut wanted: &[Wanted<'a>],
        values: &mut [Option<Vec<u8>>],
    ) -> Result<Vec<Wanted<'a>>, Error> {
        let mut absent = Vec::with_capacity(wanted.len());
        while let Some(file) = wanted.first().and_then(|row| self.files_from(row.name).first()) {
            let (through_file, later) = wanted.split_at(wanted.partition_point(|row| *row.name <= *file.last_name));
            let first = (&file.first_name).max(&self.from);
            let (before, within) = through_file.split_at(through_file.partition_point(|row| *row.name < **first));
            absent.extend_from_slice(before);
            let mut last = LastRead::default();
            for row in within {
                match file.get(files, row.name, row.stem, &mut last)? {
                    Some(value) => values[row.at] = value,
                    None => absent.push(*row),
                }
            }
            wanted = later;
        }
        absent.extend_from_slice(wanted);
        Ok(absent)
    }

    /// Whether the run may contain keys with this prefix, according to its Bloom filters.
    pub fn may_have(&self, files: &SsTables, stem: &[u8], hash: StemHash) -> Result<bool, Error> {
        self.files_from(stem).first().map_or(Ok(false), |file| file.may_have(files, stem, hash))
    }

    /// Marks the rows below `from` as obsolete.
    pub fn cut(&mut self, from: &[u8]) {
        self.files = self.files_from(from).to_vec();
        self.from = from.max(&self.from).to_vec();
    }
}

/// A cursor over the rows of one run.
struct RunReader<'a> {
    /// The age of the run. Of two rows with the same key, the one from the run with the lower age counts.
    age: usize,
    /// The file that is being read, and those after it.
    files: &'a [Arc<SsTable>],
    file: SsTableReader<'a>,
}

impl RunReader<'_> {
    fn comes_before(&self, other: &Self) -> bool {
        (self.file.row.name(), self.age) < (other.file.row.name(), other.age)
    }
}

/// A merging iterator over several runs. It visits keys in order and returns the newest row for each.
pub struct Merged<'a> {
    files: &'a SsTables,
    /// The runs that have rows left, ordered by their current row.
    #[allow(clippy::vec_box)] // they change places with many rows, and a pointer is less to move
    readers: Vec<Box<RunReader<'a>>>,
}

impl<'a> Merged<'a> {
    /// Creates an iterator at the first key that is at least `from`. `runs` must be ordered newest first.
    pub fn seek(files: &'a SsTables, runs: impl Iterator<Item = &'a Run>, from: &[u8]) -> Result<Self, Error> {
        let mut merged = Merged { files, readers: Vec::new() };
        for (age, run) in runs.enumerate() {
            let from = from.max(&run.from);
            if let left @ [first, ..] = run.files_from(from) {
                let file = SsTableReader::seek(files, first, from)?;
                merged.readers.insert(0, Box::new(RunReader { age, files: left, file }));
                merged.sort_in(0);
            }
        }
        Ok(merged)
    }

    /// Returns the current key and value, or `None` at the end. A deleted row has no value.
    pub fn row(&self) -> Option<(&[u8], Option<&[u8]>)> {
        self.readers.first().map(|reader| (reader.file.row.name(), reader.file.row.value()))
    }

    /// Moves to the next key.
    pub fn advance(&mut self) -> Result<(), Error> {
        while matches!(&self.readers[..], [shown, hidden, ..] if shown.file.row.name() == hidden.file.row.name()) {
            self.advance_reader(1)?;
        }
        self.advance_reader(0)
    }

    /// Returns the SSTable that starts at the current row, if no other run overlaps its key range.
    pub fn lone_file(&self) -> Option<&'a Arc<SsTable>> {
        let (reader, others) = self.readers.split_first()?;
        let file = &reader.files[0];
        let is_alone = || others.first().is_none_or(|other| *other.file.row.name() > *file.last_name);
        (reader.file.row.name() == file.first_name && is_alone()).then_some(file)
    }

    /// Skips the SSTable that [`lone_file`](Self::lone_file) returned, and moves to the first key after it.
    pub fn skip_file(&mut self) -> Result<(), Error> {
        self.next_file(0)
    }

    fn advance_reader(&mut self, at: usize) -> Result<(), Error> {
        if !self.readers[at].file.advance()? {
            return self.next_file(at);
        }
        self.sort_in(at);
        Ok(())
    }

    fn next_file(&mut self, at: usize) -> Result<(), Error> {
        let reader = &mut self.readers[at];
        reader.files = &reader.files[1..];
        match reader.files.first() {
            Some(file) => {
                reader.file = SsTableReader::seek(self.files, file, &[])?;
                self.sort_in(at);
            }
            None => drop(self.readers.remove(at)),
        }
        Ok(())
    }

    /// Moves a reader behind those whose rows come first. Usually it stays, after one comparison.
    fn sort_in(&mut self, mut at: usize) {
        while self.readers.get(at + 1).is_some_and(|next| next.comes_before(&self.readers[at])) {
            self.readers.swap(at, at + 1);
            at += 1;
        }
    }
}
