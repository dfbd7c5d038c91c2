//! The [`RowTable`] trait, an ordered key-value map with atomic write batches, and its in-memory implementation. Keys
//! and values are opaque to it.
use crate::drive::disk::is_full;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock};

/// Why the index gave no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The table failed.
    #[error("index: {0}")]
    Table(String),
    /// Nothing could be saved. The table still works.
    #[error("not enough free space to write the index")]
    Full,
    /// A table that never waits would have to.
    #[error("the index entry is not cached in memory")]
    Uncached,
    /// A row is damaged; delete the folder, and the index is rebuilt from the log.
    #[error("the index is corrupt: cannot read {0}")]
    Damaged(String),
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        if is_full(&error) { Error::Full } else { Error::Table(error.to_string()) }
    }
}

/// The row changes of one batch: name, and value or `None` to delete. The last change of a name counts.
pub type RowChanges = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Name and value of a row.
pub type RowValue = (Vec<u8>, Vec<u8>);

/// Looks at the name and the value of a row.
pub type SeeRow<'a> = &'a mut dyn FnMut(&[u8], &[u8]);

/// An ordered map of bytes. What was not saved may be lost; its owner can rebuild it.
pub trait RowTable: Send + Sync + 'static {
    /// One value.
    fn get(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error>;
    /// Shows the first `most` rows in `from..to` to `see`, in order; fewer only at the end. `see` must not use the table.
    fn visit(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(), Error>;
    /// Copies of the same rows.
    fn range(&self, from: &[u8], to: &[u8], most: usize) -> Result<Vec<RowValue>, Error> {
        let mut found = Vec::new();
        self.visit(from, to, most, &mut |name, value| found.push((name.to_vec(), value.to_vec())))?;
        Ok(found)
    }
    /// The same table for async threads: its reads fail with [`Error::Uncached`] rather than wait for a disk. `None`: this one
    /// never waits.
    fn cached(&self) -> Option<Arc<dyn RowTable>> {
        None
    }
    /// All of the rows or none.
    fn commit(&self, rows: RowChanges) -> Result<(), Error>;
    /// One value as the next open would find it.
    fn get_saved(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.get(name)
    }
    /// On return the next open finds all that was committed. A table that always opens empty has nothing to do.
    fn save(&self) -> Result<(), Error> {
        Ok(())
    }
    /// The same without waiting. `false`: not at the moment, since it is still saving earlier rows.
    fn save_soon(&self) -> bool {
        true
    }
    /// On return it changes no file any more, so that another table may open them.
    fn close(&self) {}
}

/// Rows in memory.
#[derive(Default)]
pub struct MemoryTable(RwLock<BTreeMap<Vec<u8>, Vec<u8>>>);

impl RowTable for MemoryTable {
    fn get(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.0.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned())
    }
    fn visit(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(), Error> {
        let tree = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if from < to {
            let bounds = (Bound::Included(from), Bound::Excluded(to));
            tree.range::<[u8], _>(bounds).take(most).for_each(|(name, value)| see(name, value));
        }
        Ok(())
    }
    fn commit(&self, rows: RowChanges) -> Result<(), Error> {
        let mut tree = self.0.write().unwrap_or_else(PoisonError::into_inner);
        for (name, value) in rows {
            match value {
                Some(value) => tree.insert(name, value),
                None => tree.remove(&name),
            };
        }
        Ok(())
    }
}
