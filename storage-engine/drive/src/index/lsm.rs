//! [`LsmTree`]: the size-tiered LSM tree that stores a drive's index.
//!
//! Writes go to a `memtable`. A background thread (`writer`) flushes each full memtable to an `sstable`, atomically
//! with the last applied LSN, and compacts sorted runs (`run`, `merge`). The `manifest` lists the live files. The tree
//! has no WAL of its own: after a crash, the drive's commit log is replayed from that LSN. A row that is overwritten
//! soon, as when an ack follows a write, usually reaches the disk only once.
//!
//! In this module a row's key is called its *name*. Keys are opaque, except for the *stem*: the key prefix that the
//! Bloom filters hash.
mod block;
mod cache;
mod contents;
mod filter;
mod manifest;
mod memtable;
mod merge;
mod run;
mod sstable;
#[cfg(test)]
mod tests;
mod writer;

pub use sstable::{FOLDER, set_cache_bytes};

use super::table::{RowChanges, RowTable, SeeRow};
use super::{Error, rows};
use crate::disk::Disk;
use filter::StemHash;
use memtable::{Memtable, MemtablePage};
use parking_lot::{Condvar, Mutex, MutexGuard};
use run::{Merged, Run, Wanted};
use sstable::SsTables;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use writer::IndexWriter;

/// The target sizes of memtables and SSTables.
#[derive(Clone, Copy)]
pub struct Sizes {
    pub layer_bytes: usize,
    pub file_bytes: usize,
}

/// The default sizes. At most two memtables exist, one taking rows and one being written, so eight drives whose disks
/// have room hold at most 64 MiB of memtable rows. A merge needs free space for about one file of each of its runs.
const SIZES: Sizes = Sizes { layer_bytes: 4 << 20, file_bytes: 8 << 20 };
/// The number of drives whose memtable flushes are staggered, so that they do not all write at the same moment.
const STAGGERED: usize = 8;
/// How many times its target size a memtable may reach while the disk is too full to flush the previous one.
const OVERFULL: usize = 8;
/// How soon the writer checks again for free space, or whether the last reader of a replaced file has finished.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// A size-tiered LSM tree: memtables on top of sorted runs of SSTables.
pub struct LsmTree {
    shared: Arc<SharedRows>,
    /// The access to the SSTable files, which determines whether reads may block.
    files: SsTables,
    /// The writer thread. It is `None` if the tree is closed, or is only a [non-blocking view](RowTable::cached) of an
    /// index.
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// The state that an index's readers, the committer and the writer thread share.
struct SharedRows {
    sizes: Sizes,
    state: Mutex<RowState>,
    /// Notified when a memtable was frozen or flushed, or the index was closed or has failed.
    changed: Condvar,
}

struct RowState {
    memtable: Memtable,
    /// The full memtable that is being flushed, if there is one.
    frozen: Option<Arc<Memtable>>,
    /// The sorted runs, newest first.
    runs: Arc<[Run]>,
    memtables_flushed: u64,
    /// Whether the disk is full, so that the writer keeps retrying.
    is_full: bool,
    /// Whether the last compaction step could not be written. It is retried after the next memtable flush.
    is_stuck: bool,
    /// The tickets of the last merge of all runs that was asked for, and of the last that has ended.
    rewrite_wanted: u64,
    rewrite_done: u64,
    /// Why no more rows are accepted.
    failed: Option<Error>,
    is_closed: bool,
}

impl LsmTree {
    /// Opens or creates the index of a drive. All drives receive rows at the same rate, so `slot` staggers their
    /// flushes and compactions.
    ///
    /// # Errors
    /// Fails if the files are not a valid index. Delete [`FOLDER`] to have the index rebuilt from the log.
    pub fn open(disk: Arc<dyn Disk>, slot: usize) -> Result<Self, Error> {
        LsmTree::with_sizes(disk, SIZES, slot)
    }

    /// Opens or creates the index of a drive with custom memtable and SSTable sizes. Used by simulations.
    pub fn with_sizes(disk: Arc<dyn Disk>, sizes: Sizes, slot: usize) -> Result<Self, Error> {
        let files = SsTables::new(disk);
        let (manifest, runs) = manifest::load(&files)?;
        let mut memtable = Memtable::for_bytes(sizes.layer_bytes);
        memtable.bytes = sizes.layer_bytes / STAGGERED * (STAGGERED - 1 - slot % STAGGERED);
        let shown = runs.iter().rev().cloned().collect();
        let state = RowState {
            memtable,
            frozen: None,
            runs: shown,
            memtables_flushed: 0,
            is_full: false,
            is_stuck: false,
            rewrite_wanted: 0,
            rewrite_done: 0,
            failed: None,
            is_closed: false,
        };
        let shared = Arc::new(SharedRows { sizes, state: Mutex::new(state), changed: Condvar::new() });
        let writer = IndexWriter::new(shared.clone(), files.clone(), manifest, runs);
        // The writer has its own thread, so that the committer continues while whole files are written.
        #[allow(clippy::disallowed_methods)]
        let writer = std::thread::Builder::new().name("index".into()).spawn(move || writer.run())?;
        Ok(LsmTree { shared, files, writer: Mutex::new(Some(writer)) })
    }

    /// Hands the active memtable to the writer; waits while the one before is still being written.
    fn freeze<'a>(&self, mut state: MutexGuard<'a, RowState>) -> Result<MutexGuard<'a, RowState>, Error> {
        while state.frozen.is_some() {
            state.check_writer()?;
            state = self.shared.wait(state, false);
        }
        state.check_open()?;
        let memtable = std::mem::replace(&mut state.memtable, Memtable::for_bytes(self.shared.sizes.layer_bytes));
        state.frozen = Some(Arc::new(memtable));
        self.shared.changed.notify_all();
        Ok(state)
    }

    /// Looks up the newest row with this key in the SSTables of `runs`.
    fn get_from_sstables(&self, runs: &[Run], name: &[u8], stem: Option<StemHash>) -> Result<Option<Vec<u8>>, Error> {
        let found = runs.iter().find_map(|run| run.get(&self.files, name, stem).transpose());
        self.fail_if_damaged(found.unwrap_or(Ok(None)))
    }

    /// Visits at most `most` rows from one snapshot. Returns how many, and where to resume if there may be more.
    fn page(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(usize, Option<Vec<u8>>), Error> {
        // If all keys in the range have the same Bloom filter prefix, only the memtables and runs that may contain it
        // are read.
        let stem = rows::stem_of_range(from, to).map(|stem| (stem, StemHash::of(stem)));
        let (memtable, runs) = {
            let state = self.shared.state.lock();
            let [newer, older] = state.memtables(stem.map(|(_, hash)| hash));
            (MemtablePage::copy(newer, older, from, to, most), state.runs.clone())
        };
        let files = &self.files;
        // A run whose filter cannot be read is searched anyway, so that the search reports the error.
        let may_have = |run: &&Run| stem.is_none_or(|(stem, hash)| run.may_have(files, stem, hash).unwrap_or(true));
        let mut old = Merged::seek(files, runs.iter().filter(may_have), from)?;
        let (end, mut shown) = (memtable.next.as_deref().unwrap_or(to), 0);
        let mut new = memtable.rows().peekable();
        while shown < most {
            let in_files = old.row().filter(|(name, _)| *name < end);
            let in_memory = new.next_if(|(name, _)| in_files.is_none_or(|(old, _)| *name <= old));
            let Some((name, value)) = in_memory.or(in_files) else { break };
            if let Some(value) = value {
                see(name, value);
                shown += 1;
            }
            // The SSTable row was visited, or a memtable row shadows it.
            if shown < most && (in_memory.is_none() || in_files.is_some_and(|(old, _)| old == name)) {
                old.advance()?;
            }
        }
        drop(new);
        Ok((shown, memtable.next))
    }

    /// Passes the result of a read through. Corruption makes the index fail, so that the drive goes offline and
    /// rebuilds the index when it is reopened.
    fn fail_if_damaged<T>(&self, read: Result<T, Error>) -> Result<T, Error> {
        if let Err(damaged @ Error::Damaged(_)) = &read {
            self.shared.fail(damaged.clone());
        }
        read
    }
}

impl SharedRows {
    /// Waits for the state to change. With `for_a_moment`, it waits at most [`RECHECK_AFTER`].
    fn wait<'a>(&self, mut state: MutexGuard<'a, RowState>, for_a_moment: bool) -> MutexGuard<'a, RowState> {
        if for_a_moment {
            self.changed.wait_for(&mut state, RECHECK_AFTER);
        } else {
            self.changed.wait(&mut state);
        }
        state
    }

    fn fail(&self, error: Error) {
        self.state.lock().failed.get_or_insert(error);
        self.changed.notify_all();
    }
}

impl RowState {
    /// The active memtable and the frozen one, each if it may have this stem.
    fn memtables(&self, stem: Option<StemHash>) -> [Option<&Memtable>; 2] {
        [Some(&self.memtable), self.frozen.as_deref()]
            .map(|memtable| memtable.filter(|memtable| memtable.may_have(stem)))
    }

    /// Fails if waiting for the writer is pointless, because the index has failed or the disk is full.
    fn check_writer(&self) -> Result<(), Error> {
        self.failed.clone().or(self.is_full.then_some(Error::Full)).map_or(Ok(()), Err)
    }

    fn check_open(&self) -> Result<(), Error> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None if self.is_closed => Err(Error::Table("the index is closed".into())),
            None => Ok(()),
        }
    }
}

impl RowTable for LsmTree {
    fn get(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let stem = rows::stem(name).map(StemHash::of);
        let state = self.shared.state.lock();
        if let Some(row) = state.memtables(stem).into_iter().flatten().find_map(|memtable| memtable.get(name)) {
            return Ok(row.clone());
        }
        let runs = state.runs.clone();
        drop(state);
        self.get_from_sstables(&runs, name, stem)
    }

    fn get_many(&self, names: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, Error> {
        let mut wanted: Vec<_> = names.iter().enumerate().map(|(at, name)| Wanted::new(at, name)).collect();
        wanted.sort_unstable_by_key(|row| row.name);
        let mut values = vec![None; names.len()];
        let state = self.shared.state.lock();
        wanted.retain(|row| {
            let found = state.memtables(row.stem).into_iter().flatten().find_map(|memtable| memtable.get(row.name));
            values[row.at] = found.cloned().flatten();
            found.is_none()
        });
        let runs = state.runs.clone();
        drop(state);
        for run in runs.iter() {
            wanted = self.fail_if_damaged(run.get_many(&self.files, &wanted, &mut values))?;
        }
        Ok(values)
    }

    fn visit(&self, from: &[u8], to: &[u8], most: usize, see: SeeRow<'_>) -> Result<(), Error> {
        let (mut left, mut next) = (most, None::<Vec<u8>>);
        while left > 0 && next.as_deref().unwrap_or(from) < to {
            let (shown, after) = self.fail_if_damaged(self.page(next.as_deref().unwrap_or(from), to, left, see))?;
            let Some(after) = after else { break };
            (left, next) = (left - shown, Some(after));
        }
        Ok(())
    }

    fn cached(&self) -> Option<Arc<dyn RowTable>> {
        let mut files = self.files.clone();
        files.may_wait = false;
        Some(Arc::new(LsmTree { shared: self.shared.clone(), files, writer: Mutex::default() }))
    }

    fn commit(&self, rows: RowChanges) -> Result<(), Error> {
        let mut state = self.shared.state.lock();
        state.check_open()?;
        if state.memtable.bytes >= self.shared.sizes.layer_bytes {
            state = match self.freeze(state) {
                // Freeing space changes rows too, so the memtable accepts them for a while longer.
                Err(Error::Full) => self.shared.state.lock(),
                frozen => frozen?,
            };
            if state.memtable.bytes >= OVERFULL * self.shared.sizes.layer_bytes && state.is_full {
                return Err(Error::Full);
            }
        }
        rows.into_iter().for_each(|(name, value)| state.memtable.insert(name, value));
        Ok(())
    }

    fn get_saved(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let runs = self.shared.state.lock().runs.clone();
        self.get_from_sstables(&runs, name, rows::stem(name).map(StemHash::of))
    }

    fn save_soon(&self) -> bool {
        let state = self.shared.state.lock();
        // If this fails, the next commit reports the error.
        state.frozen.is_none() && self.freeze(state).is_ok()
    }

    fn save(&self) -> Result<(), Error> {
        let mut state = self.shared.state.lock();
        if state.memtable.is_empty() && state.frozen.is_none() {
            return Ok(());
        }
        if !state.memtable.is_empty() {
            state = self.freeze(state)?;
        }
        let before = state.memtables_flushed;
        while state.memtables_flushed == before {
            state.check_writer()?;
            state = self.shared.wait(state, false);
        }
        Ok(())
    }

    fn drop_replaced_rows(&self, ticket: Option<u64>) -> Result<Option<u64>, Error> {
        // A higher ticket is from before the index was opened.
        let wanted = self.shared.state.lock().rewrite_wanted;
        let Some(ticket) = ticket.filter(|ticket| *ticket <= wanted) else {
            self.save()?;
            let mut state = self.shared.state.lock();
            state.rewrite_wanted += 1;
            state.is_stuck = false;
            self.shared.changed.notify_all();
            return Ok(Some(state.rewrite_wanted));
        };

        let state = self.shared.state.lock();
        state.check_open().and(state.check_writer())?;
        if state.is_stuck {
            return Err(Error::Table("its files cannot be compacted".into()));
        }
        Ok((state.rewrite_done < ticket).then_some(ticket))
    }

    fn is_in_place(&self) -> bool {
        self.files.disk.is_in_place()
    }

    fn has_failed(&self) -> bool {
        self.shared.state.lock().failed.is_some()
    }

    /// Finishes the memtable that is being written; the other rows are replayed from the log.
    fn close(&self) {
        let Some(writer) = self.writer.lock().take() else { return };
        self.shared.state.lock().is_closed = true;
        self.shared.changed.notify_all();
        // The writer only fails by a panic, which has been reported.
        drop(writer.join());
        self.files.disk.close();
    }
}

impl Drop for LsmTree {
    fn drop(&mut self) {
        self.close();
    }
}
