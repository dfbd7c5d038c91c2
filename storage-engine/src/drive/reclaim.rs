//! Gives space of one drive back: shards that no version needs any more, and segments of the log of which much is dead.
//!
//! A segment is freed after everything in it that is still held was logged again, one version after another
//! ([`Effect::Restate`]). The committer does that between its batches, so nobody waits for more than a few of them.
use super::Error;
use super::commit::{CommitBatch, CommitMessage, Committer};
use super::floor::FloorMessage;
use super::index::{DroppedBlob, Locator, Staged, rows};
use super::local::LocalDrive;
use super::log::recover::{ReplayedRecord, SegmentReader};
use super::log::segment::LogEntry;
use super::planted::{self, Planted};
use super::shard::shard_name;
use crate::quorum::participant::Effect;
use crate::record::{BucketId, Record};
use crate::version::VersionId;
use bytes::Bytes;
use std::collections::BTreeMap;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// Bytes of a segment that are logged again at a time.
const STEP_BYTES: u64 = 256 << 10;

/// A version that is logged again, with the small shards that stand in the segment to be freed.
pub struct RestatedVersion {
    bucket: BucketId,
    key: String,
    id: VersionId,
    shards: Vec<(Uuid, Bytes)>,
    /// The segment says that the version was forgotten.
    was_forgotten: bool,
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
        let least = (self.segment_bytes() as f64 * least_dead) as u64;
        let Some(segment) = usage.most_dead(least.max(1)) else { return Ok(false) };
        let Some(records) = usage.records(segment) else { return Ok(false) };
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
                versions.iter_mut().for_each(|version| version.shards.clear());
            }
            if planted::has(Planted::ForgottenReturns) {
                versions.iter_mut().for_each(|version| version.was_forgotten = false);
            }
            if !planted::has(Planted::NothingRestated) {
                self.reclaim(|answer| ReclaimMessage::Restate(segment, versions, answer)).await?;
            }
            // Others come first: this takes a quarter of the time.
            sleep(begun.elapsed() * 3).await;
        }
        self.reclaim(|answer| ReclaimMessage::Free(segment, answer)).await?;
        Ok(true)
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
    let mut versions: BTreeMap<(BucketId, String, VersionId), (Vec<(Uuid, Bytes)>, bool)> = BTreeMap::new();
    for ReplayedRecord { entry: LogEntry { bucket, key, effect }, .. } in found {
        let id = effect.version();
        let was_forgotten = matches!(&effect, Effect::Restate { state, .. } if state.is_empty());
        let shards = match effect {
            Effect::Put { shards, .. } | Effect::Restate { shards, .. } => shards,
            Effect::Abort { .. } | Effect::Ack { .. } | Effect::Join { .. } => Vec::new(),
        };
        let version = versions.entry((bucket, key, id)).or_default();
        version.0.extend(shards);
        version.1 |= was_forgotten;
    }
    let of = |((bucket, key, id), (shards, was_forgotten))| RestatedVersion { bucket, key, id, shards, was_forgotten };
    versions.into_iter().map(of).collect()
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
        for RestatedVersion { bucket, key, id, mut shards, was_forgotten } in versions {
            let state = self.index.version(bucket, &key, id).map_err(|e| self.damaged(&e))?;
            // The others were moved or freed before.
            shards.retain(|(blob, _)| {
                matches!(self.index.locate(*blob), Ok(Some(Locator::Log { segment: at, .. })) if at == segment)
            });
            if state.is_empty() && shards.is_empty() && (is_oldest || !was_forgotten) {
                // If this segment does not say that it was forgotten, a later one does.
                continue;
            }
            let entry = LogEntry { bucket, key, effect: Effect::Restate { state, shards } };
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
        self.state.check_online()?;
        self.log.free(segment).map_err(|e| self.state.go_offline(&format!("free a segment of the log: {e}")))?;
        self.apply(vec![(rows::dead_bytes(segment), None)]).map_err(|e| self.failed(e))
    }

    pub(super) fn damaged(&self, e: &dyn std::fmt::Display) -> Error {
        Error::Corrupt { slot: self.state.slot, what: e.to_string() }
    }
}
