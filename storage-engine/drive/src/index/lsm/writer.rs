//! [`IndexWriter`]: the background thread that flushes full memtables to SSTables and compacts sorted runs. Nothing
//! else modifies the index directory.
use super::memtable::Memtable;
use super::merge::Merge;
use super::run::Run;
use super::sstable::{SsTable, SsTableWriter, SsTables};
use super::{RowState, SharedRows, manifest};
use crate::index::Error;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of sorted runs at which compaction takes priority and the committer waits, because every read searches
/// every run.
const RUNS_MAX: usize = 32;
/// How much the writer thread lowers its scheduling priority. Otherwise a burst of compactions on few cores would stall
/// requests.
const NICE: i32 = 5;

/// A change of the sorted runs, which takes effect when a manifest lists it.
#[derive(Clone, Copy, PartialEq)]
enum RunChange {
    /// The frozen memtable was written as the newest run.
    Flush,
    /// A merge has made a step.
    Merge,
}

pub struct IndexWriter {
    shared: Arc<SharedRows>,
    files: SsTables,
    /// The sorted runs, oldest first.
    runs: Vec<Run>,
    /// The number of the current manifest, or zero if there is none.
    manifest: u64,
    /// The last number that a file or a manifest got.
    number: u64,
    /// The compactions in progress. Each covers newer runs than the previous one, and finishes before that one resumes.
    merges: Vec<Merge>,
    /// The ticket of the merge of all runs that is in progress.
    rewriting: Option<u64>,
    /// The change of the runs that could not be stored in a manifest yet. No other change starts until it is.
    unpublished: Option<RunChange>,
    /// The SSTables that belong to no run any more, but that a reader may still use.
    replaced: Vec<Arc<SsTable>>,
}

impl IndexWriter {
    pub fn new(shared: Arc<SharedRows>, files: SsTables, manifest: u64, runs: Vec<Run>) -> Self {
        let (merges, replaced) = (Vec::new(), Vec::new());
        IndexWriter {
            shared,
            files,
            runs,
            manifest,
            number: manifest,
            merges,
            rewriting: None,
            unpublished: None,
            replaced,
        }
    }

    /// Flushes and compacts until the index is closed or has failed.
    pub fn run(mut self) {
        // If this is refused, it runs with normal priority.
        let _ = rustix::process::nice(NICE);
        let ended = self.work();
        self.remove_replaced();
        if let Err(error) = ended {
            if let Error::Damaged(_) = error {
                // Without a manifest, the index is rebuilt when it is next opened.
                drop(self.files.disk.remove(&manifest::name(self.manifest)));
            }
            self.shared.fail(error);
        }
    }

    fn work(&mut self) -> Result<(), Error> {
        let shared = self.shared.clone();
        loop {
            self.remove_replaced();
            let mut state = shared.state.lock();
            self.follow_rewrites(&mut state);
            let first_free = self.merges.last().map_or(0, Merge::end);
            self.merges.extend(Merge::begin(&mut self.runs, first_free));
            let can_merge = !self.merges.is_empty() && !state.is_stuck;
            let is_idle = state.frozen.is_none() && !can_merge && self.unpublished.is_none();
            if (is_idle || state.is_full) && !state.is_closed && state.failed.is_none() {
                let for_a_moment = state.is_full || !self.replaced.is_empty();
                state = shared.wait(state, for_a_moment);
            }
            state.failed.clone().map_or(Ok(()), Err)?;
            let (frozen, is_closed) = (state.frozen.clone(), state.is_closed);
            drop(state);
            let done = match (self.unpublished, frozen) {
                (Some(change), _) => self.publish(change),
                (None, Some(memtable)) if !can_merge || is_closed || self.runs.len() < RUNS_MAX => {
                    self.write(&memtable)
                }
                _ if is_closed => return Ok(()),
                _ if can_merge => self.merge(),
                _ => Ok(()),
            };
            match done {
                // The drive must keep running, because only it can free space.
                Err(Error::Full) if !is_closed => {
                    self.shared.state.lock().is_full = true;
                    self.shared.changed.notify_all();
                }
                done => done?,
            }
        }
    }

    /// Confirms a merge of all runs once its inputs have left the disk, and begins the next one that is wanted.
    fn follow_rewrites(&mut self, state: &mut RowState) {
        if !self.merges.is_empty() || self.unpublished.is_some() {
            return;
        }
        if let Some(ticket) = self.rewriting.take_if(|_| self.replaced.is_empty()) {
            state.rewrite_done = ticket;
        }
        if self.rewriting.is_none() && state.rewrite_wanted > state.rewrite_done {
            self.rewriting = Some(state.rewrite_wanted);
            self.merges.push(Merge::of_all(&mut self.runs));
        }
    }

    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Writes a memtable as the newest run, and takes it out of memory.
    fn write(&mut self, memtable: &Memtable) -> Result<(), Error> {
        let number = self.next_number();
        let mut file = SsTableWriter::new(&self.files, number);
        memtable.rows_from(&[]).try_for_each(|(name, value)| file.add(name, value))?;
        self.runs.push(Run { files: file.finish()?.map(Arc::new).into_iter().collect(), from: Vec::new() });
        self.shared.state.lock().is_stuck = false;
        self.publish(RunChange::Flush)
    }

    fn merge(&mut self) -> Result<(), Error> {
        let number = self.next_number();
        let Some(merge) = self.merges.last() else { return Ok(()) };
        match merge.step(&mut self.runs, &self.files, number, self.shared.sizes.file_bytes) {
            Ok(is_done) => {
                self.merges.pop_if(|_| is_done);
                self.publish(RunChange::Merge)
            }
            Err(damaged @ Error::Damaged(_)) => Err(damaged),
            // There may still be room for memtables, which matter more.
            Err(error) => {
                tracing::warn!(%error, "Index compaction failed and will be retried.");
                self.shared.state.lock().is_stuck = true;
                Ok(())
            }
        }
    }

    /// Makes the runs durable, then shows them to readers.
    fn publish(&mut self, change: RunChange) -> Result<(), Error> {
        self.unpublished = Some(change);
        let number = self.next_number();
        manifest::store(&self.files, number, &self.runs)?;
        self.files.disk.remove(&manifest::name(std::mem::replace(&mut self.manifest, number)))?;
        let runs = self.runs.iter().rev().filter(|run| !run.files.is_empty()).cloned().collect();
        let is_flush = change == RunChange::Flush;
        let mut state = self.shared.state.lock();
        (self.unpublished, state.is_full) = (None, false);
        let before = std::mem::replace(&mut state.runs, runs);
        state.frozen.take_if(|_| is_flush);
        state.memtables_flushed += u64::from(is_flush);
        drop(state);
        self.shared.changed.notify_all();
        let kept: BTreeSet<u64> = self.runs.iter().flat_map(|run| &run.files).map(|file| file.number).collect();
        let files = before.iter().flat_map(|run| &run.files);
        self.replaced.extend(files.filter(|file| !kept.contains(&file.number)).cloned());
        Ok(())
    }

    fn remove_replaced(&mut self) {
        for file in self.replaced.extract_if(.., |file| Arc::strong_count(file) == 1) {
            // If this fails, the next open removes it.
            drop(self.files.disk.remove(&file.name));
            self.files.evict(file.number);
        }
    }
}
