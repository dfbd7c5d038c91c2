//! [`SsTable`]: an immutable file of sorted rows, with a two-level index.
//!
//! Rows are stored in data blocks. An index page lists several blocks and has a Bloom filter of their key prefixes, and
//! the top-level index lists the pages. Only the top-level index always stays in memory, at one key for several hundred
//! typical rows. A lookup takes at most two reads.
mod write;

pub use write::SsTableWriter;

use super::block::{BlockReader, Malformed};
use super::cache::Cache;
use super::contents::{Contents, Place};
use super::filter::{Filter, StemHash};
use crate::disk::{Disk, SHORT_READ_BYTES};
use crate::index::Error;
use crc_fast::CrcAlgorithm::Crc32Iscsi;
use rustix::io::Errno;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use storage_model::wire::plain::Plain;

/// The drive's subdirectory that contains the index.
pub const FOLDER: &str = "index";
/// The memory for one cached block and four index pages. Pages save more reads, and the page cache has the other
/// blocks.
const CACHE_UNIT_BYTES: usize = 18 << 10;
/// The size of the largest block that is cached. A block with the record of an upload in thousands of parts has a
/// megabyte.
const CACHED_BYTES_MAX: u32 = 8 << 10;

/// The size of each index's cache. By default its pages list the keys and shards of a million objects.
static CACHE_BYTES: AtomicUsize = AtomicUsize::new(9 << 20);

/// Sets the size of the cache of each index that this process opens from now on.
pub fn set_cache_bytes(bytes: usize) {
    CACHE_BYTES.store(bytes.max(CACHE_UNIT_BYTES), Ordering::Relaxed);
}

/// Access to the SSTable files of one index, with a block cache that clones share.
#[derive(Clone)]
pub struct SsTables {
    pub disk: Arc<dyn Disk>,
    pages: Arc<Cache<Page>>,
    blocks: Arc<Cache<Vec<u8>>>,
    /// Whether reads may block on the disk. If not, a read that is long or misses the page cache fails with
    /// [`Error::Uncached`].
    pub may_wait: bool,
}

impl SsTables {
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        let units = CACHE_BYTES.load(Ordering::Relaxed) / CACHE_UNIT_BYTES;
        let (pages, blocks) = (Cache::with_slots(4 * units).into(), Cache::with_slots(units).into());
        SsTables { disk, pages, blocks, may_wait: true }
    }

    /// Drops the cached pages and blocks of a deleted SSTable. Otherwise even a small index would slowly fill both caches.
    pub fn evict(&self, number: u64) {
        self.pages.evict(number);
        self.blocks.evict(number);
    }

    /// Reads a section of an SSTable and verifies its checksum.
    pub fn read(&self, number: u64, name: &str, place: Place) -> Result<Vec<u8>, Error> {
        let len = place.len as usize;
        let mut bytes = match self.may_wait {
            true => self.disk.read_at(name, place.offset.into(), len + 4).map_err(|e| classify_read_error(name, e))?,
            false if len + 4 > SHORT_READ_BYTES => return Err(Error::Uncached),
            false => self.disk.read_cached(name, place.offset.into(), len + 4).ok_or(Error::Uncached)?,
        };
        match bytes.split_at_checked(len) {
            Some((piece, sum)) if *sum == checksum(number, place.offset, piece) => bytes.truncate(len),
            _ => return Err(Error::Damaged(name.to_owned())),
        }
        Ok(bytes)
    }
}

/// Converts the error of a read. A bad sector counts as permanent damage, while other errors, such as too many open
/// files, may pass.
fn classify_read_error(name: &str, error: io::Error) -> Error {
    let is_bad = matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::BADMSG));
    if is_bad || error.kind() == io::ErrorKind::NotFound { Error::Damaged(name.to_owned()) } else { error.into() }
}

/// Computes the CRC-32C of a section, mixed with its file number and offset to detect misdirected writes.
pub fn checksum(file: u64, offset: u32, piece: &[u8]) -> [u8; 4] {
    (crc_fast::checksum(Crc32Iscsi, piece) as u32 ^ (file as u32).reverse_bits() ^ offset).to_le_bytes()
}

pub fn file_name(number: u64) -> String {
    format!("{FOLDER}/{number:08}.rows")
}

/// An index page of an SSTable: the locations of several blocks, and a Bloom filter of their key prefixes.
struct Page {
    stems: Filter,
    blocks: Contents,
}

impl Page {
    fn read(bytes: &[u8]) -> Option<Page> {
        let mut rest = Plain(bytes);
        Some(Page { stems: Filter::from_bytes(rest.sized()?)?, blocks: Contents::read(rest)? })
    }
}

/// The page and the block that the previous lookup in one SSTable used. The next one in key order often needs the same.
#[derive(Default)]
pub struct LastRead {
    page: Option<(usize, Arc<Page>)>,
    block: Option<(Place, Arc<Vec<u8>>)>,
}

/// An immutable file with at least one row, sorted by key.
pub struct SsTable {
    pub number: u64,
    pub name: String,
    /// The location of the top-level index, which is the last section of the file.
    pub top: Place,
    pub rows: u64,
    /// The number of rows that mark a deletion.
    pub removed: u64,
    pub first_name: Vec<u8>,
    pub last_name: Vec<u8>,
    pages: Contents,
}

impl SsTable {
    pub fn open(files: &SsTables, number: u64, top: Place) -> Result<SsTable, Error> {
        let name = file_name(number);
        SsTable::with_top(number, top, &files.read(number, &name, top)?).ok_or(Error::Damaged(name))
    }

    fn with_top(number: u64, top: Place, bytes: &[u8]) -> Option<SsTable> {
        let mut rest = Plain(bytes);
        let (rows, removed, first_name) = (rest.number()?, rest.number()?, rest.sized()?.to_vec());
        let pages = Contents::read(rest)?;
        Some(SsTable {
            number,
            name: file_name(number),
            top,
            rows,
            removed,
            first_name,
            last_name: pages.last_name(),
            pages,
        })
    }

    /// Whether the file may contain keys with this prefix, according to its Bloom filter. `from` is the lowest key of
    /// interest, and must not exceed the file's last key.
    pub fn may_have(&self, files: &SsTables, from: &[u8], stem: StemHash) -> Result<bool, Error> {
        Ok(self.page(files, self.pages.find(from))?.is_some_and(|page| page.stems.may_have(stem)))
    }

    /// Looks up a row. Returns `Some(None)` for a deleted row, and `None` if this file has no row with that key.
    pub fn get(
        &self,
        files: &SsTables,
        name: &[u8],
        stem: Option<StemHash>,
        last: &mut LastRead,
    ) -> Result<Option<Option<Vec<u8>>>, Error> {
        let number = self.pages.find(name);
        if last.page.as_ref().is_none_or(|(held, _)| *held != number) {
            last.page = self.page(files, number)?.map(|page| (number, page));
        }
        let page = last.page.as_ref().filter(|(_, page)| stem.is_none_or(|stem| page.stems.may_have(stem)));
        let Some(place) = page.and_then(|(_, page)| page.blocks.place(page.blocks.find(name))) else { return Ok(None) };
        let block = match &last.block {
            Some((held, block)) if *held == place => block.clone(),
            _ => last.block.insert((place, self.block(files, place)?)).1.clone(),
        };
        let mut row = BlockReader::default();
        let has_row = row.seek(block, name).map_err(|Malformed| self.damaged())?;
        Ok((has_row && row.name() == name).then(|| row.into_value()))
    }

    fn page(&self, files: &SsTables, page: usize) -> Result<Option<Arc<Page>>, Error> {
        let Some(place) = self.pages.place(page) else { return Ok(None) };
        let read = || Page::read(&files.read(self.number, &self.name, place)?).ok_or_else(|| self.damaged());
        files.pages.get((self.number, page as u64), read).map(Some)
    }

    fn block(&self, files: &SsTables, place: Place) -> Result<Arc<Vec<u8>>, Error> {
        let read = || files.read(self.number, &self.name, place);
        match place.len <= CACHED_BYTES_MAX {
            true => files.blocks.get((self.number, place.offset.into()), read),
            false => read().map(Arc::new),
        }
    }

    fn damaged(&self) -> Error {
        Error::Damaged(self.name.clone())
    }
}

/// A cursor over the rows of one SSTable.
pub struct SsTableReader<'a> {
    files: &'a SsTables,
    file: &'a SsTable,
    page: (usize, Arc<Page>),
    block: usize,
    pub row: BlockReader,
}

impl<'a> SsTableReader<'a> {
    /// Creates a cursor at the first key that is at least `from`, which must not exceed the file's last key.
    pub fn seek(files: &'a SsTables, file: &'a SsTable, from: &[u8]) -> Result<Self, Error> {
        let number = file.pages.find(from);
        let page = file.page(files, number)?.ok_or_else(|| file.damaged())?;
        let block = page.blocks.find(from);
        let mut reader = SsTableReader { files, file, page: (number, page), block, row: BlockReader::default() };
        reader.enter_block(from)?;
        Ok(reader)
    }

    fn enter_block(&mut self, from: &[u8]) -> Result<(), Error> {
        let place = self.page.1.blocks.place(self.block).ok_or_else(|| self.file.damaged())?;
        match self.row.seek(self.file.block(self.files, place)?, from) {
            Ok(true) => Ok(()),
            Ok(false) | Err(Malformed) => Err(self.file.damaged()),
        }
    }

    /// Moves to the next row. Returns `false` at the end of the file.
    pub fn advance(&mut self) -> Result<bool, Error> {
        if self.row.advance().map_err(|Malformed| self.file.damaged())? {
            return Ok(true);
        }
        self.block += 1;
        if self.page.1.blocks.place(self.block).is_none() {
            let Some(page) = self.file.page(self.files, self.page.0 + 1)? else { return Ok(false) };
            (self.page, self.block) = ((self.page.0 + 1, page), 0);
        }
        self.enter_block(&[]).map(|()| true)
    }
}
