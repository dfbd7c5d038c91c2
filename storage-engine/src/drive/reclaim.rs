//! Gives space of one drive back: shards that no version needs any more, and segments of the log of which much is dead.
//!
//! A segment is freed after everything in it that is still held was logged again, one version after another
//! ([`Effect::Restate`]). The committer does that between its batches, so nobody waits for more than a few of them.
use super::commit::{CommitBatch, CommitMessage, Committer};
use super::floor::FloorMessage;
use super::index::{DroppedBlob, Locator, Staged, rows};
use super::local::LocalDrive;
use super::log::recover::{ReplayedRecord, SegmentReader};
use super::log::segment::LogEntry;
use super::planted::{self, Planted};
use super::shard::shard_name;
use super::{Drive, Error, Lsn, Space, log};
use crate::quorum::participant::{Effect, VersionState};
use crate::record::{BucketId, Record};
use crate::version::{Ballot, VersionId};
use bytes::Bytes;
use std::collections::BTreeMap;
use tokio::sync::{MutexGuard, oneshot};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// Bytes of a segment that are logged again at a time.
const STEP_BYTES: u64 = 256 << 10;

/// A version that has entries in the segment to be freed.
pub struct RestatedVersion {
    bucket: BucketId,
    key: String,
    id: VersionId,
    entries: Entries,
}

/// What those entries hold.
#[derive(Default)]
struct Entries {
    shards: Vec<(Uuid, Bytes)>,
    /// One says that the version was forgotten.
    was_forgotten: bool,
    /// The highest attempt that they name.
    highest: Option<Ballot>,
    last: Lsn,
}

impl Entries {
    /// Whether a later write of a null version has replaced all that they say. Its ack then does the same in a rebuild (rule 17).
    /// Logging them again would keep one entry for every overwrite.
    fn are_overwritten(&self, state: &VersionState) -> bool {
        let [(newest, is_flagged)] = &state.records[..] else { return false };
        // Only a version that is dated by its ballot is newer than all attempts below it.
        let hides_all = newest.version.birth.as_ref().is_some_and(|birth| birth.order.hlc >= newest.ballot);
        let is_later = self.highest < Some(newest.ballot) && state.place > Some(self.last);
        state.id.is_null() && state.aborts.is_empty() && (*is_flagged || newest.acked) && hides_all && is_later
    }
}

/// What the committer does for this file.
pub enum ReclaimMessage {
    /// Forget the shards of these blobs, unless a version needs them. Answers with the files that can be removed.
    Forget(Vec<DroppedBlob>, oneshot::Sender<Result<Vec<String>, Error>>),
    /// The version of this record no longer needs its blobs.
    Release(Box<Record>, oneshot::Sender<Result<(), Error>>),
    /// Log these versions again, which have entries in this segment.
    Restate(u64, Vec<RestatedVersion>, oneshot::Sender<Result<(), Error>>),
    /// Free this segment.
    Free(u64, oneshot::Sender<Result<(), Error>>),
    /// A step of rule 29.
    Floor(FloorMessage),
}

impl LocalDrive {
    /// Frees the shards of these blobs, unless a version needs them.
    ///
    /// # Errors
    /// The drive is offline, or its index is damaged.
    pub(super) async fn free_shards(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error> {
        let names = self.reclaim(|answer| ReclaimMessage::Forget(blobs, answer)).await?;
        // What is not removed here is an orphan, which the next open removes.
        self.files().blocking(move |files| names.iter().for_each(|name| drop(files.disk.remove(name)))).await;
        Ok(())
    }

    /// Notes that the version of this record no longer needs its blobs.
    ///
    /// # Errors
    /// The drive is offline, or its index is damaged.
    pub(super) async fn release_shards(&self, record: &Record) -> Result<(), Error> {
        self.reclaim(|answer| ReclaimMessage::Release(Box::new(record.clone()), answer)).await
    }

    /// Frees the segment with the most dead bytes, if they are at least this part of it. `false`: there is none.
    ///
    /// # Errors
    /// The drive is offline or full, or the segment is damaged; then it stays.
    pub(super) async fn compact_log(&self, least_dead: f64) -> Result<bool, Error> {
        let usage = self.usage();
        let least = (self.shared().segment_bytes as f64 * least_dead) as u64;
        let Some(segment) = usage.most_dead(least.max(1)) else { return Ok(false) };
        let Some(records) = usage.records(segment) else { return Ok(false) };
        let _turn = self.turn_to_copy(segment).await;
        let mut reader = SegmentReader::new(segment, records);
        loop {
            let incarnation = self.id();
            let begun = Instant::now();
            let found;
            (reader, found) = self
                .files()
                .blocking(move |files| {
                    let found = reader.read(&*files.disk, incarnation, STEP_BYTES);
                    (reader, found)
                })
                .await;
            let found = found.map_err(|e| self.corrupt(&e))?;
            if found.is_empty() {
                break;
            }
            let mut versions = versions_of(found);
            if planted::has(Planted::ShardsNotMoved) {
                versions.iter_mut().for_each(|version| version.entries.shards.clear());
            }
            if planted::has(Planted::ForgottenReturns) {
                versions.iter_mut().for_each(|version| version.entries.was_forgotten = false);
            }
            if !planted::has(Planted::NothingRestated) {
                self.reclaim(|answer| ReclaimMessage::Restate(segment, versions, answer)).await?;
            }
            // While there is room others come first: this takes a quarter of the time.
            if !Space::from(self.space()).is_short() {
                sleep(begun.elapsed() * 3).await;
            }
        }
        self.reclaim(|answer| ReclaimMessage::Free(segment, answer)).await?;
        Ok(true)
    }

    /// Waits until this drive may copy a segment. Drives that share a disk take turns when space is scarce: together they
    /// could use it all, and none could finish.
    async fn turn_to_copy(&self, segment: u64) -> Option<MutexGuard<'_, ()>> {
        let bytes = self.files().disk.len(&log::name(segment)).ok().flatten().unwrap_or(log::SEGMENT_BYTES);
        match Space::from(self.space()).fits_copies(bytes * u64::from(self.set_size())) {
            true => None,
            false => Some(self.shared().last_space.lock().await),
        }
    }

    pub(super) async fn reclaim<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> ReclaimMessage,
    ) -> Result<T, Error> {
        let (answer, done) = oneshot::channel();
        self.send(CommitMessage::Reclaim(message(answer)))?;
        done.await.unwrap_or_else(|_| Err(self.closed()))
    }
}

/// The versions that these entries are about, each once, with all small shards of the entries.
fn versions_of(found: Vec<ReplayedRecord>) -> Vec<RestatedVersion> {
    let mut versions: BTreeMap<(BucketId, String, VersionId), Entries> = BTreeMap::new();
    for ReplayedRecord { lsn, entry: LogEntry { bucket, key, effect }, .. } in found {
        let entries = versions.entry((bucket, key, effect.version())).or_default();
        let (highest, shards) = match effect {
            Effect::Put { record, shards } => (Some(record.ballot), shards),
            Effect::Abort { ballot, .. } | Effect::Ack { ballot, .. } => (Some(ballot), Vec::new()),
            // It changes every attempt.
            Effect::Join { .. } => (Some(Ballot::from_bits(u64::MAX)), Vec::new()),
            Effect::Restate { state, shards } => {
                entries.was_forgotten |= state.is_empty();
                (state.records.iter().map(|(record, _)| record.ballot).chain(state.aborts).max(), shards)
            }
        };
        entries.shards.extend(shards);
        (entries.highest, entries.last) = (entries.highest.max(highest), lsn);
    }
    versions.into_iter().map(|((bucket, key, id), entries)| RestatedVersion { bucket, key, id, entries }).collect()
}

impl Committer {
    /// Does one step, between two batches.
    pub(super) fn reclaim(&mut self, message: ReclaimMessage) {
        // The receivers may be gone.
        match message {
            ReclaimMessage::Forget(blobs, answer) => drop(answer.send(self.forget(&blobs))),
            ReclaimMessage::Restate(segment, versions, answer) => drop(answer.send(self.restate(segment, versions))),
            ReclaimMessage::Free(segment, answer) => drop(answer.send(self.free_segment(segment))),
            ReclaimMessage::Release(record, answer) => drop(answer.send(self.release(&record))),
            ReclaimMessage::Floor(message) => self.step(message),
        }
    }

    fn forget(&mut self, blobs: &[DroppedBlob]) -> Result<Vec<String>, Error> {
        self.state.check_online()?;
        let (mut rows, mut files) = (Vec::new(), Vec::new());
        for dropped in blobs {
            let blob = dropped.blob;
            rows.push((rows::dropped(dropped.lsn, blob), None));
            if self.index.is_needed(blob).map_err(|e| self.damaged(&e))? {
                continue;
            }
            if let Some(Locator::Log { segment, len, .. }) = self.index.locate(blob).map_err(|e| self.damaged(&e))? {
                rows.push((rows::shard(blob), None));
                self.log.usage().add(segment, len.into());
                if !self.index.names_file(blob).map_err(|e| self.damaged(&e))? {
                    continue;
                }
            }
            rows.push((rows::shard_file(blob), None));
            files.push(shard_name(blob));
        }
        self.apply(rows).map_err(|e| self.failed(e))?;
        Ok(files)
    }

    fn release(&mut self, record: &Record) -> Result<(), Error> {
        self.state.check_online()?;
        let (prefix, mut rows) = (rows::key_prefix(record.bucket, record.key()), Vec::new());
        for blob in &record.blobs {
            if self.index.is_needed(blob.id).map_err(|e| self.damaged(&e))? {
                rows.push((rows::owner(blob.id, &prefix, record.id()), None));
                // At the next place of the log, so that readers get their full grace. Not in the name of the bucket:
                // its object lock needs no shards while a tier has the bytes.
                rows.push((rows::dropped(self.log.next(), blob.id), Some(BucketId::SYSTEM.0.as_bytes().to_vec())));
            }
        }
        self.apply(rows).map_err(|e| self.failed(e))
    }

    fn restate(&mut self, segment: u64, versions: Vec<RestatedVersion>) -> Result<(), Error> {
        self.state.check_online()?;
        if !self.superblock.is_compacted {
            self.superblock.is_compacted = true;
            self.store_superblock()?;
        }
        let mut batch = CommitBatch::default();
        batch.needs_sync = true;
        // Earlier segments may still have entries of what was forgotten; a rebuild must not take those for its state.
        let is_oldest = self.log.usage().is_oldest(segment);
        for RestatedVersion { bucket, key, id, mut entries } in versions {
            let state = self.index.version(bucket, &key, id).map_err(|e| self.damaged(&e))?;
            // The others were moved or freed before.
            entries.shards.retain(|(blob, _)| {
                matches!(self.index.locate(*blob), Ok(Some(Locator::Log { segment: at, .. })) if at == segment)
            });
            // If this segment does not say that it was forgotten, a later one does.
            let is_forgotten = state.is_empty() && (is_oldest || !entries.was_forgotten);
            if entries.shards.is_empty() && (is_forgotten || entries.are_overwritten(&state)) {
                continue;
            }
            let entry = LogEntry { bucket, key, effect: Effect::Restate { state, shards: entries.shards } };
            self.encode(&mut batch, entry, Staged::default());
        }
        self.write(&mut batch).map_err(|e| self.failed(e))
    }

    /// What is on the disk is unknown after an error, unless it was full.
    pub(super) fn failed(&self, error: Error) -> Error {
        match error {
            Error::Full { slot } => Error::Full { slot },
            _ => self.state.go_offline(&error.to_string()),
        }
    }

    fn free_segment(&mut self, segment: u64) -> Result<(), Error> {
        // Entries were dropped because of acks, which may not be durable yet.
        self.flush();
        self.state.check_online()?;
        self.log.free(segment).map_err(|e| self.state.go_offline(&format!("free a segment of the log: {e}")))?;
        self.apply(vec![(rows::dead_bytes(segment), None)]).map_err(|e| self.failed(e))
    }

    pub(super) fn damaged(&self, e: &dyn std::fmt::Display) -> Error {
        Error::Corrupt { slot: self.state.slot, what: e.to_string() }
    }
}
