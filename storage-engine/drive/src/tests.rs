//! Lets the unit tests use the disk and the table in memory.
//!
//! Unit tests are compiled into a second copy of this crate, which has its own traits. The doubles implement those of the
//! ordinary copy, `storage_drive`, so each method that they define is forwarded here.
use crate::disk::Disk;
use crate::index::Error;
use crate::index::table::{RowChanges, RowTable, SeeRow};
use std::io;
use std::ops::Range;
use storage_test_support::memory::{MemoryDisk, MemoryTable};

#[isthmus_macros::delegate(storage_drive::disk::Disk::METHOD(self, ARGS))]
impl Disk for MemoryDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;
    fn len(&self, name: &str) -> io::Result<Option<u64>>;
    fn read_at(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>>;
    fn read_cached(&self, name: &str, offset: u64, len: usize) -> Option<Vec<u8>>;
    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn reserve(&self, name: &str, spare: Range<u64>) -> io::Result<()>;
    fn truncate(&self, name: &str, len: u64) -> io::Result<()>;
    fn sync(&self, name: &str) -> io::Result<()>;
    fn sync_folder(&self, folder: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    fn space(&self) -> io::Result<(u64, u64)>;
}

#[isthmus_macros::delegate(storage_drive::index::table::RowTable::METHOD(self, ARGS).map_err(never_fails))]
impl RowTable for MemoryTable {
    fn get(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error>;
    fn visit(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(), Error>;
    fn commit(&self, rows: RowChanges) -> Result<(), Error>;
}

fn never_fails(error: storage_drive::index::Error) -> Error {
    unreachable!("a table in memory has failed: {error}")
}
