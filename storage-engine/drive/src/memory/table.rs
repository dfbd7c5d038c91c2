//! [`SimulatedTable`]: selects the storage that a simulated drive uses for its index.
use super::MemoryDisk;
use crate::disk::Disk;
use crate::index::Error;
use crate::index::lsm::{FOLDER, LsmTree, Sizes};
use crate::index::table::{MemoryTable, RowTable};
use std::sync::Arc;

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
