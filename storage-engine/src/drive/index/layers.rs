//! [`Layers`]: the rows of an index, the young ones in memory, the others in fjall tables on disk.
//!
//! The index is derived, so young rows need no journal: if the process dies they are replayed from the log. A full
//! layer is written as one sorted table by a thread of its own, together with the applied lsn, all or nothing. So a
//! row that is soon replaced (an ack follows each write) is written once. This file knows nothing of what rows mean.
//! Only the committer writes.
use super::Error;
use super::filter::NameFilter;
use super::table::{RowChanges, RowTable, SeeRow};
use crate::drive::descriptors;
use fjall::compaction::Leveled;
use fjall::config::{CompressionPolicy, PartitioningPolicy};
use fjall::{CompressionType, Database, Keyspace, KeyspaceCreateOptions};
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::JoinHandle;

/// Block cache of one drive's index. Eight drives share a process of 300 MiB.
const CACHE_BYTES: u64 = 6 << 20;
/// Bytes of a layer, including names and the overhead of the tree. At most two exist, one taking rows and one being
/// written, so eight drives have at most 64 MiB of young rows.
const LAYER_BYTES: usize = 4 << 20;
/// Size of a table file. The names of new rows rise with time, so a compaction leaves most files of this size alone.
/// The first level, which is rewritten with every fourth layer, stays at four of them.
const FILE_BYTES: u64 = 8 << 20;
/// Drives that take turns in writing their layers instead of all writing at the same moment.
const STAGGERED: usize = 8;
/// Priority that compactions give up: a burst of them on few cores would otherwise be felt as a pause.
const NICE: i32 = 5;
/// Overhead of a row in the tree, roughly.
const ROW_BYTES: usize = 96;

/// Rows by name; `None`: removed.
type Layer = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Rows in memory over rows in files.
pub struct Layers {
    shared: Arc<LayersShared>,
    /// Dropping it ends the writer.
    full: Option<mpsc::Sender<Arc<Layer>>>,
    writer: Option<JoinHandle<()>>,
}

struct LayersShared {
    /// Bytes at which a layer is full.
    layer_bytes: usize,
    young: Mutex<Young>,
    written: Condvar,
    /// The files. They are written as whole tables, never through the journal of fjall.
    files: Keyspace,
    /// Keeps the workers of the keyspace alive.
    _db: Database,
}

#[derive(Default)]
struct Young {
    rows: Layer,
    names: NameFilter,
    bytes: usize,
    /// Full and being written.
    frozen: Option<Arc<Layer>>,
    /// Why a layer could not be written; then no more are accepted.
    failed: Option<String>,
}

/// Young rows in order, copied into one buffer so that the lock is soon free again.
#[derive(Default)]
struct YoungPage {
    bytes: Vec<u8>,
    /// Where the name and the value of each row are; without a value it was removed.
    rows: Vec<(Range<usize>, Option<Range<usize>>)>,
    /// The first young row that is not in the page.
    next: Option<Vec<u8>>,
}

impl Young {
    /// The first `most` rows in `from..to` of both layers.
    fn copy(&self, from: &[u8], to: &[u8], most: usize) -> YoungPage {
        let bounds = (Bound::Included(from), Bound::Excluded(to));
        let mut newer = self.rows.range::<[u8], _>(bounds).peekable();
        let mut older = self.frozen.iter().flat_map(|layer| layer.range::<[u8], _>(bounds)).peekable();
        let mut page = YoungPage::default();
        loop {
            let row = older.next_if(|(old, _)| newer.peek().is_none_or(|(new, _)| old < new)).or_else(|| newer.next());
            let Some((name, value)) = row else { return page };
            older.next_if(|(hidden, _)| *hidden == name);
            if page.rows.len() == most {
                return YoungPage { next: Some(name.clone()), ..page };
            }
            let mut add = |bytes: &Vec<u8>| {
                page.bytes.extend_from_slice(bytes);
                page.bytes.len() - bytes.len()..page.bytes.len()
            };
            page.rows.push((add(name), value.as_ref().map(add)));
        }
    }
}

impl Layers {
    /// Opens or creates the table in a folder. All drives of a set take rows at the same rate; `slot` shifts the time
    /// at which each writes its layers, so that they do not all write and compact together.
    ///
    /// # Errors
    /// [`Error::Table`]: the files are not an index; delete the folder, and the index is rebuilt from the log.
    pub fn open(folder: &Path, slot: usize) -> Result<Self, Error> {
        Layers::with_layers_of(folder, LAYER_BYTES, slot)
    }

    fn with_layers_of(folder: &Path, layer_bytes: usize, slot: usize) -> Result<Self, Error> {
        let (files, db) = open_nicely(folder)?;
        let head_start = layer_bytes / STAGGERED * (STAGGERED - 1 - slot % STAGGERED);
        let young = Mutex::new(Young { bytes: head_start, ..Young::default() });
        let shared = Arc::new(LayersShared { layer_bytes, young, written: Condvar::new(), files, _db: db });
        let (full, waiting) = mpsc::channel();
        let writer = shared.clone();
        // A thread of its own: it blocks while it writes whole tables, and the committer goes on.
        #[allow(clippy::disallowed_methods)]
        let writer = std::thread::Builder::new()
            .name("index".into())
            .spawn(move || waiting.into_iter().for_each(|layer: Arc<Layer>| writer.write(&layer)))
            .map_err(|e| Error::Table(e.to_string()))?;
        Ok(Layers { shared, full: Some(full), writer: Some(writer) })
    }

    /// Hands a full layer to the writer; waits while the one before is still being written.
    fn freeze<'a>(&self, mut young: MutexGuard<'a, Young>) -> MutexGuard<'a, Young> {
        while young.frozen.is_some() && young.failed.is_none() {
            young = self.shared.written.wait(young).unwrap_or_else(PoisonError::into_inner);
        }
        let layer = Arc::new(std::mem::take(&mut young.rows));
        young.bytes = 0;
        young.names = NameFilter::default();
        young.frozen = Some(layer.clone());
        let sent = self.full.as_ref().map(|full| full.send(layer));
        if !matches!(sent, Some(Ok(()))) {
            young.failed = Some("its writer has ended".into());
        }
        young
    }
}

impl Drop for Layers {
    /// Finishes the layer that is being written; the other rows are replayed from the log.
    fn drop(&mut self) {
        self.full = None;
        // The writer only fails by a panic, which has been reported.
        drop(self.writer.take().map(JoinHandle::join));
    }
}

fn error(e: fjall::Error) -> Error {
    Error::Table(e.to_string())
}

/// Opens the files on a thread with low priority, which the compaction threads inherit.
fn open_nicely(folder: &Path) -> Result<(Keyspace, Database), Error> {
    let open = || {
        // If this is refused, compactions run with normal priority.
        let _ = rustix::process::nice(NICE);
        let builder =
            Database::builder(folder).cache_size(CACHE_BYTES).max_cached_files(Some(descriptors::of_one_cache()));
        let db = builder.worker_threads(1).open().map_err(error)?;
        let levels = || Arc::new(Leveled::default().with_table_target_size(FILE_BYTES));
        // Neighbouring rows have most of their bytes in common, so they are compressed from the first file on.
        let compression = || CompressionPolicy::all(CompressionType::Lz4);
        let options = || {
            KeyspaceCreateOptions::default()
                .compaction_strategy(levels())
                .data_block_compression_policy(compression())
                // In pieces, so that a read that misses the cache loads 4 KiB of a file's filter and index, not all.
                .filter_block_partitioning_policy(PartitioningPolicy::all(true))
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
        };
        Ok((db.keyspace("rows", options).map_err(error)?, db))
    };
    // The thread ends before this returns.
    #[allow(clippy::disallowed_methods)]
    std::thread::scope(|scope| scope.spawn(open).join()).expect("opening an index does not panic")
}

impl LayersShared {
    fn young(&self) -> MutexGuard<'_, Young> {
        self.young.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a layer to the files and takes it out of memory.
    fn write(&self, layer: &Layer) {
        let written = self.ingest(layer);
        let mut young = self.young();
        match written {
            Ok(()) => young.frozen = None,
            Err(e) => young.failed = Some(e.to_string()),
        }
        self.written.notify_all();
    }

    fn ingest(&self, layer: &Layer) -> Result<(), fjall::Error> {
        let mut table = self.files.start_ingestion()?;
        for (name, value) in layer {
            match value {
                Some(value) => table.write(&name[..], &value[..])?,
                None => table.write_tombstone(&name[..])?,
            }
        }
        table.finish()
    }

    /// Shows at most `most` rows from one snapshot. Returns how many, and where to go on if there may be more.
    fn page(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(usize, Option<Vec<u8>>), Error> {
        let (young, files) = {
            let young = self.young();
            // The snapshot is taken under the lock, so that a layer is either in memory or in the snapshot.
            (young.copy(from, to, most), self.files.range(from..to))
        };
        let YoungPage { bytes, rows, next } = young;
        let end = next.as_deref().unwrap_or(to);
        let mut young = rows.into_iter().map(|(name, value)| (&bytes[name], value.map(|at| &bytes[at]))).peekable();
        let mut files = files.map(fjall::Guard::into_inner);
        let mut next_old = || Ok(files.next().transpose().map_err(error)?.filter(|(name, _)| name[..] < *end));
        let (mut old, mut shown) = (next_old()?, 0);
        while shown < most {
            let comes_first = |name: &[u8]| old.as_ref().is_none_or(|(old, _)| *name <= old[..]);
            let (name, value) = match (young.next_if(|(name, _)| comes_first(name)), &old) {
                (Some(row), _) => row,
                (None, Some((name, value))) => (&name[..], Some(&value[..])),
                (None, None) => break,
            };
            if let Some(value) = value {
                see(name, value);
                shown += 1;
            }
            // The row of the files was shown, or a young one hides it.
            if shown < most && old.as_ref().is_some_and(|(old, _)| old[..] == *name) {
                old = next_old()?;
            }
        }
        Ok((shown, next))
    }
}

impl RowTable for Layers {
    fn get(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let young = self.shared.young();
        let frozen = young.frozen.as_ref();
        let newest = young.names.may_have(name).then(|| young.rows.get(name)).flatten();
        if let Some(row) = newest.or_else(|| frozen.and_then(|layer| layer.get(name))) {
            return Ok(row.clone());
        }
        drop(young);
        Ok(self.shared.files.get(name).map_err(error)?.map(|v| v.to_vec()))
    }

    fn visit(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(), Error> {
        let (mut left, mut from) = (most, from.to_vec());
        while *from < *to && left > 0 {
            let (shown, next) = self.shared.page(&from, to, left, see)?;
            let Some(next) = next else { break };
            (left, from) = (left - shown, next);
        }
        Ok(())
    }

    fn commit(&self, rows: RowChanges) -> Result<(), Error> {
        let mut young = self.shared.young();
        if young.bytes >= self.shared.layer_bytes {
            young = self.freeze(young);
        }
        if let Some(why) = &young.failed {
            return Err(Error::Table(why.clone()));
        }
        for (name, value) in rows {
            let weigh = |value: &Option<Vec<u8>>| value.as_ref().map_or(0, Vec::len);
            young.bytes += name.len() + weigh(&value) + ROW_BYTES;
            let len = name.len();
            young.names.add(&name);
            if let Some(old) = young.rows.insert(name, value) {
                young.bytes -= len + weigh(&old) + ROW_BYTES;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drive::index::table::MemoryTable;
    use proptest::prelude::*;

    fn name(n: u8) -> Vec<u8> {
        vec![b'k', n / 16, n % 16]
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]
        /// Rows in memory, in frozen layers and in files read as one ordered map, whatever the size of the pages. The
        /// layers are small, so several are written.
        #[test]
        fn layers_read_like_one_map(
            batches in prop::collection::vec(prop::collection::vec((any::<u8>(), prop::option::of(0usize..40)), 1..12), 1..40),
            reads in prop::collection::vec((any::<u8>(), any::<u8>(), 1usize..9), 1..12),
        ) {
            let folder = tempfile::tempdir().unwrap();
            let (layers, tree) = (Layers::with_layers_of(folder.path(), 1_500, 3).unwrap(), MemoryTable::default());
            for (at, batch) in batches.into_iter().enumerate() {
                let rows: RowChanges = batch.iter().map(|(n, len)| (name(*n), len.map(|len| vec![at as u8; len]))).collect();
                layers.commit(rows.clone()).unwrap();
                tree.commit(rows).unwrap();
                let (from, to, most) = reads[at % reads.len()];
                let (from, to) = (name(from), name(to));
                prop_assert_eq!(layers.range(&from, &to, most).unwrap(), tree.range(&from, &to, most).unwrap());
                prop_assert_eq!(layers.get(&from).unwrap(), tree.get(&from).unwrap());
            }
            prop_assert_eq!(layers.range(&[], &[0xff], usize::MAX).unwrap(), tree.range(&[], &[0xff], usize::MAX).unwrap());
            drop(layers);
            // Only whole layers are written to files, never a part of a batch. This test shows only that they open
            // again.
            Layers::open(folder.path(), 0).unwrap();
        }
    }
}
