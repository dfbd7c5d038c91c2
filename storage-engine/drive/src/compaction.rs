//! [`Compaction`] of the commit log: frees a segment that holds a lot of dead data.
//!
//! The live records of the segment are appended to the log again, version by version ([`Effect::Restate`]), and then
//! the segment is deleted. The committer rewrites a few versions between its batches, so client requests are only
//! delayed briefly.
mod entries;
mod salvage;

pub use entries::RestatedVersion;

use super::commit::{CommitBatch, Committer};
use super::index::{Staged, rows};
use super::interface::DriveMirror;
use super::local::LocalDrive;
use super::log::recover::{ReplayedRecord, SegmentReader};
use super::log::segment::LogEntry;
use super::planted::{self, Planted};
use super::reclaim::ReclaimMessage;
use super::{Error, Lsn, Space, log};
use entries::{EntrySummary, Overwrite, versions_of};
use std::sync::atomic::Ordering;
use storage_model::quorum::participant::Effect;
use storage_model::record::description::ErasedKeys;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep};

/// How many bytes of a segment one step of compaction rewrites.
const STEP_BYTES: u64 = 512 << 10;
/// How many bytes of old segments are compacted for each byte of log entries that garbage-collect a version. Such
/// entries then take about an eighth of the log at most.
const COPIED_PER_FORGOTTEN_BYTE: u64 = 8;

/// The compaction of one log segment, run in steps. Other operations may run between steps, and it can be abandoned
/// after any step.
pub struct Compaction {
    drive: LocalDrive,
    segment: u64,
    /// The last record of the segment.
    last: Lsn,
    next: Step,
}

enum Step {
    Read(SegmentReader),
    Restate(SegmentReader, Vec<RestatedVersion>),
    Checkpoint,
    Free,
}

impl Compaction {
    /// Starts compacting `segment`. Returns `None` if it does not exist or is the active segment.
    pub fn of(drive: &LocalDrive, segment: u64) -> Option<Compaction> {
        let records = drive.usage().records(segment).filter(|records| records.end != Lsn::MAX)?;
        let (last, next) = (records.end - 1, Step::Read(SegmentReader::new(segment, records)));
        Some(Compaction { drive: drive.clone(), segment, last, next })
    }

    /// Runs all remaining steps without a pause.
    async fn complete(mut next: Option<Compaction>) -> Result<(), Error> {
        while let Some(compaction) = next {
            next = compaction.step().await?;
        }
        Ok(())
    }

    /// Runs the next step. Returns `None` once the segment has been freed.
    ///
    /// # Errors
    /// Fails if the drive is offline or full, or the segment is corrupt. The segment is then kept.
    pub async fn step(self) -> Result<Option<Compaction>, Error> {
        let Compaction { drive, segment, last, next } = self;
        let next = match next {
            Step::Read(reader) => drive.read_part(reader).await?,
            Step::Restate(reader, versions) => {
                if !planted::has(Planted::NothingRestated) {
                    drive.reclaim(|answer| ReclaimMessage::Restate(segment, versions, answer)).await?;
                }
                if reader.is_at_end() { Step::Checkpoint } else { Step::Read(reader) }
            }
            // Startup resumes from the last checkpoint. If that were older than the segment, the segment's deletes
            // would be lost.
            Step::Checkpoint => {
                if !planted::has(Planted::NoCheckpoint) {
                    let index = drive.index().clone();
                    drive.files().blocking(move |_| index.save_through(last)).await.map_err(|e| drive.corrupt(&e))?;
                }
                Step::Free
            }
            Step::Free => {
                drive.reclaim(|answer| ReclaimMessage::Free(segment, answer)).await?;
                // The committer does not delete the file, because that takes milliseconds. If this is interrupted, the
                // next open deletes it.
                let removed = drive.files().blocking(move |files| files.disk.remove(&log::name(segment))).await;
                removed.map_err(|e| drive.state().write_failed("cannot delete a compacted log segment", e.into()))?;
                return Ok(None);
            }
        };
        Ok(Some(Compaction { drive, segment, last, next }))
    }
}

impl LocalDrive {
    /// Compacts the log segment with the most obsolete (dead) bytes, if at least the fraction `least_dead` of that
    /// segment is obsolete. Returns `false` if no segment qualifies.
    ///
    /// # Errors
    /// Fails if the drive is offline or full, or the segment is corrupt. The segment is then kept.
    pub(super) async fn compact_log(&self, least_dead: f64) -> Result<bool, Error> {
        let least = ((self.shared().segment_bytes as f64 * least_dead) as u64).max(1);
        let most_dead = self.usage().most_dead(least).map(|(segment, _)| segment);
        let Some(segment) = most_dead.or_else(|| self.oldest_if_due()) else { return Ok(false) };
        match self.compact_slowly(segment, least).await {
            Err(damage @ Error::Corrupt { .. }) => self.salvage(segment, damage).await.map(|()| true),
            compacted => compacted,
        }
    }

    async fn compact_slowly(&self, segment: u64, least: u64) -> Result<bool, Error> {
        let segment_bytes = self.shared().segment_bytes as f64;
        let Some(mut compaction) = Compaction::of(self, segment) else { return Ok(false) };
        let _turn = self.wait_for_copy_turn(segment).await;
        let mut begun = Instant::now();
        while let Some(next) = compaction.step().await? {
            compaction = next;
            if let Step::Read(_) = compaction.next {
                // A compaction that began slowly must not hold up segments that have become mostly obsolete since.
                let dead_bytes = self.usage().most_dead(least).map_or(0, |(_, bytes)| bytes);
                let factor = Space::from(self.space()).pause_factor(dead_bytes as f64 / segment_bytes);
                if factor > 0.0 {
                    sleep(begun.elapsed().mul_f64(factor).min(crate::REST_MAX)).await;
                }
                begun = Instant::now();
            }
        }
        Ok(true)
    }

    /// Returns the oldest segment if enough versions were garbage-collected since the last time. The log entries that
    /// record this can only be dropped from the oldest segment, so one with long-lived data would otherwise keep them
    /// all.
    fn oldest_if_due(&self) -> Option<u64> {
        let (oldest, records) = self.usage().first_from(0)?;
        let price = self.shared().segment_bytes.div_ceil(COPIED_PER_FORGOTTEN_BYTE);
        let forgotten = &self.state().forgotten_bytes;
        let left = forgotten.load(Ordering::Relaxed).checked_sub(price)?;
        if records.end == Lsn::MAX || Space::from(self.space()).is_short() {
            return None;
        }
        forgotten.store(left, Ordering::Relaxed);
        Some(oldest)
    }

    /// Compacts the first segment from number `from` on, if it has freed shards or outdated descriptions of erased keys.
    /// Returns the number to continue with, or `None` after the newest segment.
    pub(super) async fn erase_segment(&self, keys: &ErasedKeys, from: u64) -> Result<Option<u64>, Error> {
        self.state().check_online()?;
        let head = *self.head().borrow();
        let Some((segment, records)) = self.usage().first_from(from) else { return Ok(None) };

        // The whole segment is read, because each of its tombstones must lose its description before it is copied.
        let mut reader = SegmentReader::new(segment, records.start..records.end.min(head + 1));
        let mut has_traces = false;
        while !reader.is_at_end() {
            let (rest, found) = self.read_entries(reader).await?;
            reader = rest;
            has_traces |= self.erase_entries(segment, keys, found).await?;
        }

        if has_traces {
            let _turn = self.wait_for_copy_turn(segment).await;
            self.reclaim(|answer| ReclaimMessage::Restate(segment, Vec::new(), answer)).await?;
            Compaction::complete(Compaction::of(self, segment)).await?;
        }
        Ok((records.end != Lsn::MAX).then_some(segment + 1))
    }

    async fn read_entries(&self, mut reader: SegmentReader) -> Result<(SegmentReader, Vec<ReplayedRecord>), Error> {
        let incarnation = self.id();
        let read = self.files().blocking(move |files| {
            let found = reader.read(&*files.disk, incarnation, STEP_BYTES);
            found.map(|found| (reader, found))
        });
        read.await.map_err(|e| self.corrupt(&e))
    }

    async fn read_part(&self, mut reader: SegmentReader) -> Result<Step, Error> {
        let incarnation = self.id();
        let read = self.files().blocking(move |files| {
            let found = reader.read_as(&*files.disk, incarnation, STEP_BYTES, EntrySummary::of_short_record);
            found.map(|found| (reader, versions_of(found)))
        });
        let (reader, mut versions) = read.await.map_err(|e| self.corrupt(&e))?;
        if planted::has(Planted::ShardsNotMoved) {
            versions.iter_mut().flat_map(|version| &mut version.entries).for_each(|it| it.shards.clear());
        }
        if planted::has(Planted::ForgottenReturns) {
            versions.iter_mut().flat_map(|version| &mut version.entries).for_each(|it| it.was_forgotten = false);
        }
        Ok(Step::Restate(reader, versions))
    }

    /// Waits until this drive may copy a segment. Drives that share a disk take turns when space is scarce: together they
    /// could use it all, and none could finish.
    async fn wait_for_copy_turn(&self, segment: u64) -> Option<MutexGuard<'_, ()>> {
        let bytes = self.files().blocking(move |files| files.disk.len(&log::name(segment))).await;
        let bytes = bytes.ok().flatten().unwrap_or(log::SEGMENT_BYTES);
        match Space::from(self.space()).fits_copies(bytes * u64::from(self.drives_in_set())) {
            true => None,
            false => Some(self.shared().last_space.lock().await),
        }
    }
}

impl Committer {
    pub(super) fn restate(&mut self, segment: u64, versions: Vec<RestatedVersion>) -> Result<(), Error> {
        self.state.check_online()?;
        if self.log.usage().records(segment).is_some_and(|records| records.end == Lsn::MAX) {
            self.flush();
            self.state.check_online()?;
            self.log.rotate().map_err(|e| self.state.write_failed("cannot start a log segment", e))?;
        }
        if !self.superblock.is_compacted {
            self.superblock.is_compacted = true;
            self.store_superblock()?;
        }
        let (versions, erased): (Vec<_>, Vec<_>) = versions.into_iter().partition(|it| it.entries.is_some());
        if !erased.is_empty() {
            self.erase_descriptions(erased)?;
        }

        let mut batch = CommitBatch::with_room_for(versions.len(), STEP_BYTES as usize);
        batch.needs_sync = true;
        // Earlier segments may still have entries of a garbage-collected version, which an index rebuild must not take
        // for its state.
        let is_oldest = self.log.usage().is_oldest(segment);
        let prefixes: Vec<_> = versions.iter().map(|version| rows::key_prefix(version.bucket, &version.key)).collect();
        let heads = self.index.heads(&prefixes).map_err(|e| self.damaged(&e))?;
        let shards = versions.iter().flat_map(|version| &version.entries).flat_map(|it| &it.shards);
        let blobs: Vec<_> = shards.map(|(id, _)| *id).collect();
        // The other shards were moved or freed before.
        let live = self.index.shards_in(segment, &blobs).map_err(|e| self.damaged(&e))?;

        for ((version, prefix), head) in versions.into_iter().zip(&prefixes).zip(heads) {
            let RestatedVersion { bucket, key, id, entries: Some(mut entries) } = version else { continue };
            entries.shards.retain(|(blob, _)| live.contains(blob));
            // Most entries in a segment of overwrites end here, without a record being decoded.
            if id.is_null() && entries.are_superseded_by(head.as_deref().and_then(Overwrite::in_head)) {
                continue;
            }

            let state = self.index.load_version_from_head(prefix, head, &key, id).map_err(|e| self.damaged(&e))?;
            // If this segment does not record the version's garbage collection, a later one does.
            let is_forgotten = entries.shards.is_empty() && state.is_empty() && (is_oldest || !entries.was_forgotten);
            if is_forgotten || entries.are_superseded_by(Overwrite::in_state(&state)) {
                continue;
            }
            let entry = LogEntry { bucket, key, effect: Effect::Restate { state, shards: entries.shards } };
            self.encode(&mut batch, entry, Staged::default());
        }
        self.write(&mut batch)
    }

    pub(super) fn free_segment(&mut self, segment: u64) -> Result<(), Error> {
        // Entries were dropped because of acks, which may not be durable yet.
        self.flush();
        self.state.check_online()?;
        self.log.free(segment).map_err(|e| self.state.write_failed("cannot delete a compacted log segment", e))?;
        self.apply(vec![(rows::dead_bytes(segment), None)])
    }
}
