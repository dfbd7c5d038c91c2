//! [`Merge`]: size-tiered compaction. It combines several sorted runs into one, which speeds up reads and drops
//! overwritten rows.
//!
//! Compaction proceeds one output file at a time. After each file, the input runs release the key range that the new
//! run now covers. A merge therefore needs little free space, however large its runs are, and can stop after any step.
use super::run::{Merged, Run};
use super::sstable::{SsTableWriter, SsTables};
use crate::index::Error;
use std::ops::Range;
use std::sync::Arc;

/// The approximate size of the smallest rows in an SSTable.
const LEAST_ROW_BYTES: usize = 16;

/// A compaction in progress: the positions of its input runs, counted from the oldest. The output run directly follows
/// them.
pub struct Merge(Range<usize>);

impl Merge {
    /// Starts a compaction if the sorted runs from position `first` on need one.
    pub fn begin(runs: &mut Vec<Run>, first: usize) -> Option<Merge> {
        let rows: Vec<u64> = runs.iter().map(Run::rows).collect();
        let merge = Merge(oldest_run_due_for_merge(&rows, first)?..runs.len());
        runs.push(Run::default());
        Some(merge)
    }

    /// Starts a compaction of all runs, after which no file has a replaced row.
    pub(super) fn of_all(runs: &mut Vec<Run>) -> Merge {
        runs.push(Run::default());
        Merge(0..runs.len() - 1)
    }

    /// Returns the position of the first run that is newer than this compaction's input and output runs.
    pub fn end(&self) -> usize {
        self.0.end + 1
    }

    /// Runs one compaction step: moves the next rows into a new SSTable of the output run. The SSTable gets the file
    /// number `number` and holds about `file_bytes`. Returns `true` once the compaction is complete and the input runs
    /// are removed. After an error, the runs are unchanged.
    pub fn step(&self, runs: &mut Vec<Run>, files: &SsTables, number: u64, file_bytes: usize) -> Result<bool, Error> {
        // If the oldest run takes part, deletion markers have no older rows to hide, and can be dropped.
        let drops_removed = self.0.start == 0;
        let mut old = Merged::seek(files, runs[self.0.clone()].iter().rev(), &[])?;
        let (mut new, mut kept) = (SsTableWriter::new(files, number), Vec::new());
        // Rows that are dropped count too, or a step could keep the next memtable waiting for long.
        let mut rows_left = file_bytes / LEAST_ROW_BYTES;
        while let Some((name, value)) = old.row() {
            // Many keys rise with time, so large SSTables often overlap no other run and can be kept as they are.
            let stays = old
                .lone_file()
                .filter(|file| file.top.offset as usize >= file_bytes / 2 && !(drops_removed && file.removed > 0));
            if let Some(file) = stays {
                kept.push(file.clone());
                old.skip_file()?;
                continue;
            }
            if !kept.is_empty() || new.bytes() >= file_bytes || rows_left == 0 {
                break;
            }
            if value.is_some() || !drops_removed {
                new.add(name, value)?;
            }
            old.advance()?;
            rows_left -= 1;
        }
        let next = old.row().map(|(name, _)| name.to_vec());
        runs[self.0.end].files.extend(new.finish()?.map(Arc::new).into_iter().chain(kept));
        match &next {
            Some(next) => runs[self.0.clone()].iter_mut().for_each(|run| run.cut(next)),
            None => drop(runs.drain(self.0.clone())),
        }
        Ok(next.is_none())
    }
}

/// Returns the position of the oldest run, from `first` on, that is due to be merged with all newer ones. `rows` has
/// the row count of each run, oldest first.
///
/// About four runs of one size make one of the next, so a row is written again each time the index has grown fourfold. The
/// oldest run joins much sooner: only then replaced and removed rows go, which so take a third of it at most.
fn oldest_run_due_for_merge(rows: &[u64], first: usize) -> Option<usize> {
    (first..rows.len().saturating_sub(1)).find(|at| {
        let newer: u64 = rows[at + 1..].iter().sum();
        if *at == 0 { newer * 3 >= rows[0] } else { newer * 2 >= rows[*at] * 5 }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_stay_few_and_rows_are_written_a_few_times() {
        let (mut rows, mut most, mut written) = (Vec::new(), 0, 0);
        for _ in 0..10_000 {
            rows.push(1);
            most = most.max(rows.len());
            while let Some(oldest) = oldest_run_due_for_merge(&rows, 0) {
                let merged = rows.drain(oldest..).sum();
                rows.push(merged);
                written += merged;
            }
        }
        assert!(most <= 20 && written <= 10 * 10_000, "{most} runs, {written} rows written");
    }
}
