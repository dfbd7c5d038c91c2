//! The [`RowTable`] trait, an ordered key-value map with atomic write batches. Keys and values are opaque to it.
use crate::disk::is_full;
use std::sync::Arc;

/// An error from a drive's index.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The underlying table failed.
    #[error("index: {0}")]
    Table(String),
    /// There was not enough free space to save the index. It remains usable.
    #[error("not enough free space to write the index")]
    Full,
    /// A non-blocking read would have had to wait for the disk.
    #[error("the index entry is not cached in memory")]
    Uncached,
    /// The index is corrupt. Delete its directory to have it rebuilt from the log.
    #[error("the index is corrupt: cannot read {0}")]
    Damaged(String),
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        if is_full(&error) { Error::Full } else { Error::Table(error.to_string()) }
    }
}

/// A write batch: row keys with their new values, or `None` to delete a row. The last change of a key wins.
pub type RowChanges = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// The key and value of a row.
pub type RowValue = (Vec<u8>, Vec<u8>);

/// A callback that receives the key and value of each row.
pub type SeeRow<'a> = &'a mut dyn FnMut(&[u8], &[u8]);

/// An ordered key-value map. Unsaved rows may be lost in a crash, so the owner must be able to rebuild them.
pub trait RowTable: Send + Sync + 'static {
    /// Returns the value of a row.
    fn get(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error>;
    /// Returns the values of several rows, in the order of `names`. Rows that are close to each other share their reads.
    fn get_many(&self, names: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, Error> {
        names.iter().map(|name| self.get(name)).collect()
    }
    /// Calls `see` for the first `most` rows in `from..to`, in order. `see` must not access the table.
    fn visit(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(), Error>;
    /// Returns copies of the first `most` rows in `from..to`.
    fn range(&self, from: &[u8], to: &[u8], most: usize) -> Result<Vec<RowValue>, Error> {
        let mut found = Vec::new();
        self.visit(from, to, most, &mut |name, value| found.push((name.to_vec(), value.to_vec())))?;
        Ok(found)
    }
    /// Returns a view for async threads, whose reads fail with [`Error::Uncached`] instead of blocking on the disk.
    /// `None` if this table never blocks.
    fn cached(&self) -> Option<Arc<dyn RowTable>> {
        None
    }
    /// Applies a batch of changes atomically.
    fn commit(&self, rows: RowChanges) -> Result<(), Error>;
    /// Returns the value of a row as of the last save, which is what a restart would find.
    fn get_saved(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.get(name)
    }
    /// Makes all committed rows durable. An in-memory table does nothing.
    fn save(&self) -> Result<(), Error> {
        Ok(())
    }
    /// Starts a save in the background. Returns `false` if the previous save is still running.
    fn save_soon(&self) -> bool {
        true
    }
    /// Removes the replaced and deleted rows from the table's files, in the background. Call it without a ticket, and then with
    /// each one that it returns, until there is none. An in-memory table has no such rows.
    fn drop_replaced_rows(&self, _ticket: Option<u64>) -> Result<Option<u64>, Error> {
        Ok(None)
    }
    /// Whether the table is unusable until it is opened again.
    fn has_failed(&self) -> bool {
        false
    }
    /// Whether the table's disk [is in place](crate::disk::Disk::is_in_place). It may wait for the disk.
    fn is_in_place(&self) -> bool {
        true
    }
    /// Closes the table. Afterwards it modifies no files, so another table may open them.
    fn close(&self) {}
}
