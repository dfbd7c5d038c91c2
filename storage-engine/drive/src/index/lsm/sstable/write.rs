//! [`SsTableWriter`]: builds an [`SsTable`] from rows that arrive in key order.
use super::{Contents, Place, SsTable, SsTables, checksum, file_name};
use crate::disk::Disk;
use crate::index::lsm::block::BlockWriter;
use crate::index::lsm::filter::{Filter, StemHash};
use crate::index::rows;
use std::io;
use storage_model::wire::plain::{put_number, put_sized};

/// The size at which a block is full, which is about a dozen keys. Reading one row copies and verifies the whole block.
const BLOCK_BYTES: usize = 2 << 10;
/// The size at which an index page is full, including its Bloom filter.
const PAGE_BYTES: usize = 3 << 10;
/// The fewest blocks in an index page, however long their keys are. It bounds the top-level index, which has one key
/// per page and stays in memory.
const PAGE_BLOCKS_MIN: usize = 8;
/// Bytes that are written to a file at a time.
const WRITE_BYTES: usize = 256 << 10;

/// An SSTable that is being written. Dropping it before it is finished deletes the file.
pub struct SsTableWriter<'a> {
    out: Pieces<'a>,
    block: BlockWriter,
    /// The blocks and the stems of the current page.
    blocks: Vec<u8>,
    block_count: usize,
    stems: Vec<StemHash>,
    pages: Vec<u8>,
    first_name: Vec<u8>,
    rows: u64,
    removed: u64,
}

impl<'a> SsTableWriter<'a> {
    pub fn new(files: &'a SsTables, number: u64) -> Self {
        let out = Pieces { disk: &*files.disk, number, waiting: Vec::new(), written: 0, is_kept: false };
        let (block, blocks, stems, pages, first_name) = Default::default();
        SsTableWriter { out, block, blocks, block_count: 0, stems, pages, first_name, rows: 0, removed: 0 }
    }

    /// Adds a row, whose key must sort after all previous keys.
    pub fn add(&mut self, name: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        if self.rows == 0 {
            self.first_name = name.to_vec();
        }
        // The rows with the segments' dead bytes get larger blocks, because they are only read all together, at
        // startup.
        let len = self.block.bytes().len();
        let is_full = len >= BLOCK_BYTES && (name.first() != Some(&b'g') || len >= 8 * BLOCK_BYTES);
        // Each kind of row starts a new block, because different kinds share no prefix.
        if is_full || name.first() != self.block.last_name().first() {
            self.end_block()?;
            if self.block_count >= PAGE_BLOCKS_MIN && self.blocks.len() + self.stems.len() * 3 / 2 >= PAGE_BYTES {
                self.end_page()?;
            }
        }
        self.block.add(name, value);
        let stem = rows::stem(name).map(StemHash::of).filter(|stem| self.stems.last() != Some(stem));
        self.stems.extend(stem);
        (self.rows, self.removed) = (self.rows + 1, self.removed + u64::from(value.is_none()));
        Ok(())
    }

    /// Returns the approximate size of the file so far.
    pub fn bytes(&self) -> usize {
        self.out.written + self.out.waiting.len() + self.block.bytes().len()
    }

    fn end_block(&mut self) -> io::Result<()> {
        if !self.block.bytes().is_empty() {
            Contents::put(&mut self.blocks, self.block.last_name(), self.out.add(self.block.bytes())?);
            self.block.clear();
            self.block_count += 1;
        }
        Ok(())
    }

    fn end_page(&mut self) -> io::Result<()> {
        let (mut filter, mut page) = (Filter::for_stems(self.stems.len()), Vec::new());
        self.stems.drain(..).for_each(|stem| filter.add(stem));
        put_sized(&mut page, filter.as_bytes());
        page.append(&mut self.blocks);
        self.block_count = 0;
        Contents::put(&mut self.pages, self.block.last_name(), self.out.add(&page)?);
        Ok(())
    }

    /// Completes and syncs the file. Returns `None`, and leaves no file, if no rows were added.
    pub fn finish(mut self) -> io::Result<Option<SsTable>> {
        if self.rows == 0 {
            return Ok(None);
        }
        self.end_block()?;
        self.end_page()?;
        let mut top = Vec::new();
        [self.rows, self.removed].into_iter().for_each(|count| put_number(&mut top, count));
        put_sized(&mut top, &self.first_name);
        top.append(&mut self.pages);
        let place = self.out.add(&top)?;
        self.out.keep()?;
        Ok(Some(SsTable::with_top(self.out.number, place, &top).expect("the top-level index was just written")))
    }
}

/// The output of a new SSTable, which appends each section with its checksum.
struct Pieces<'a> {
    disk: &'a dyn Disk,
    number: u64,
    waiting: Vec<u8>,
    written: usize,
    is_kept: bool,
}

impl Pieces<'_> {
    fn add(&mut self, piece: &[u8]) -> io::Result<Place> {
        let narrow = |bytes: usize| u32::try_from(bytes).map_err(io::Error::other);
        if self.waiting.len() >= WRITE_BYTES {
            self.flush()?;
        }
        let place = Place { offset: narrow(self.written + self.waiting.len())?, len: narrow(piece.len())? };
        self.waiting.extend_from_slice(piece);
        self.waiting.extend_from_slice(&checksum(self.number, place.offset, piece));
        Ok(place)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.disk.write_at(&file_name(self.number), self.written as u64, &self.waiting)?;
        self.written += self.waiting.len();
        self.waiting.clear();
        Ok(())
    }

    fn keep(&mut self) -> io::Result<()> {
        self.flush()?;
        self.disk.sync(&file_name(self.number))?;
        self.is_kept = true;
        Ok(())
    }
}

impl Drop for Pieces<'_> {
    fn drop(&mut self) {
        if !self.is_kept {
            // If this fails, the next open removes the file.
            drop(self.disk.remove(&file_name(self.number)));
        }
    }
}
