//! [`SimulatedTable`]: selects the storage that a simulated drive uses for its index, which may be a [`MemoryTable`].
use super::MemoryDisk;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use storage_drive::disk::Disk;
use storage_drive::index::Error;
use storage_drive::index::lsm::{FOLDER, LsmTree, Sizes};
use storage_drive::index::table::{RowChanges, RowTable, SeeRow};

/// The index sizes of a simulated drive. They are small, so that a few dozen objects cause checkpoints and compactions.
const SIZES: Sizes = Sizes { layer_bytes: 32 << 10, file_bytes: 8 << 10 };

/// Where a simulated drive stores its index. A real drive can rebuild its index from the log or resume from a
/// checkpoint, and both must give the same result.
#[derive(Clone, Copy, Debug)]
pub enum SimulatedTable {
    /// The index is kept in memory, so every start rebuilds it from the log.
    InMemory,
    /// The index is kept on the simulated disk, so every start resumes from a checkpoint.
    OnDisk,
}

impl SimulatedTable {
    /// Opens the index table. If `fresh` is set, any existing index is deleted first.
    pub(super) fn open(self, disk: &Arc<MemoryDisk>, fresh: bool) -> Result<Arc<dyn RowTable>, Error> {
        if let SimulatedTable::InMemory = self {
            return Ok(Arc::new(MemoryTable::default()));
        }
        if fresh {
            disk.list(FOLDER)?.iter().try_for_each(|file| disk.remove(&format!("{FOLDER}/{file}")))?;
        }
        Ok(Arc::new(LsmTree::with_sizes(disk.clone(), SIZES, 0)?))
    }
}

/// A [`RowTable`] that is kept entirely in memory.
#[derive(Default)]
pub struct MemoryTable(RwLock<BTreeMap<Vec<u8>, Vec<u8>>>);

impl RowTable for MemoryTable {
    fn get(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.0.read().get(name).cloned())
    }
    fn visit(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(), Error> {
        let tree = self.0.read();
        if from < to {
            let bounds = (Bound::Included(from), Bound::Excluded(to));
            tree.range::<[u8], _>(bounds).take(most).for_each(|(name, value)| see(name, value));
        }
        Ok(())
    }
    fn commit(&self, rows: RowChanges) -> Result<(), Error> {
        let mut tree = self.0.write();
        for (name, value) in rows {
            match value {
                Some(value) => tree.insert(name, value),
                None => tree.remove(&name),
            };
        }
        Ok(())
    }
}
