//! Frees space on one drive by deleting the shards that no version references any more.
//!
//! This file also has the maintenance steps that the committer runs between batches for `compaction.rs` and `floor.rs`.
use super::Error;
use super::commit::{CommitMessage, Committer};
use super::compaction::RestatedVersion;
use super::floor::FloorMessage;
use super::index::{BlobRow, DroppedBlob, Locator, rows};
use super::local::LocalDrive;
use super::shard::shard_name;
use storage_model::record::{BucketId, Record};
use tokio::sync::oneshot;
use uuid::Uuid;

/// A step of space reclamation, sent to the drive's committer thread.
pub enum ReclaimMessage {
    /// Drop the shards of these blobs unless a version references them. The reply lists the files to delete.
    Forget(Vec<DroppedBlob>, oneshot::Sender<Result<Vec<String>, Error>>),
    /// Drop this record's references to its blobs.
    Release(Box<Record>, oneshot::Sender<Result<(), Error>>),
    /// Copy these versions to the end of the log, so that the given segment, which has entries for them, can be freed.
    /// If it is the newest segment, the next one is started first.
    Restate(u64, Vec<RestatedVersion>, oneshot::Sender<Result<(), Error>>),
    /// Mark this segment as freed, so that its file can be deleted.
    Free(u64, oneshot::Sender<Result<(), Error>>),
    /// Run a step of tombstone garbage collection (commit protocol rule 29).
    Floor(FloorMessage),
}

impl LocalDrive {
    /// Frees the shards of these blobs, unless a version references them.
    ///
    /// # Errors
    /// The drive is offline, or its index is damaged.
    pub(super) async fn free_shards(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error> {
        let names = self.reclaim(|answer| ReclaimMessage::Forget(blobs, answer)).await?;
        // What is not removed here is an orphan, which is found after the next open.
        self.files().blocking(move |files| names.iter().for_each(|name| drop(files.disk.remove(name)))).await;
        Ok(())
    }

    /// Returns the size of an unreferenced blob's shard. It is 0 if there is no shard or the blob is still referenced.
    ///
    /// # Errors
    /// The index is damaged.
    pub(super) async fn measure_dead_shard(&self, blob: Uuid) -> Result<u64, Error> {
        let held = self.look_up(move |index| index.blob_rows(blob)).await?;
        Ok(match held.first().filter(|_| !held.contains(&BlobRow::Owner)) {
            Some(BlobRow::Shard(Locator::Log { len, .. })) => u64::from(*len),
            Some(BlobRow::Shard(Locator::File)) => {
                self.files().blocking(move |files| files.len(blob)).await.unwrap_or(0)
            }
            Some(BlobRow::Owner) | None => 0,
        })
    }

    /// Drops this record's references to its blobs.
    ///
    /// # Errors
    /// The drive is offline, or its index is damaged.
    pub(super) async fn release_shards(&self, record: &Record) -> Result<(), Error> {
        self.reclaim(|answer| ReclaimMessage::Release(Box::new(record.clone()), answer)).await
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

impl Committer {
    /// Runs one step of space reclamation, between two group commits.
    pub(super) fn reclaim(&mut self, message: ReclaimMessage) {
        // The receivers may be gone.
        match message {
            ReclaimMessage::Forget(blobs, answer) => drop(answer.send(self.forget(&blobs))),
            ReclaimMessage::Restate(segment, versions, answer) => drop(answer.send(self.restate(segment, versions))),
            ReclaimMessage::Free(segment, answer) => drop(answer.send(self.free_segment(segment))),
            ReclaimMessage::Release(record, answer) => drop(answer.send(self.release(&record))),
            ReclaimMessage::Floor(message) => self.run_tombstone_gc_step(message),
        }
    }

    fn forget(&mut self, blobs: &[DroppedBlob]) -> Result<Vec<String>, Error> {
        self.state.check_online()?;
        let (mut rows, mut files) = (Vec::new(), Vec::new());
        for dropped in blobs {
            let blob = dropped.blob;
            rows.push((rows::dropped(dropped.lsn, blob), None));
            let held = self.index.blob_rows(blob).map_err(|e| self.damaged(&e))?;
            if held.contains(&BlobRow::Owner) {
                continue;
            }
            if let Some(BlobRow::Shard(Locator::Log { segment, len, .. })) = held.first() {
                rows.push((rows::shard(blob), None));
                self.log.usage().add(*segment, u64::from(*len));
                if !held.contains(&BlobRow::Shard(Locator::File)) {
                    continue;
                }
            }
            rows.push((rows::shard_file(blob), None));
            files.push(shard_name(blob));
        }
        self.apply(rows)?;
        Ok(files)
    }

    fn release(&mut self, record: &Record) -> Result<(), Error> {
        self.state.check_online()?;
        let (prefix, mut rows) = (rows::key_prefix(record.bucket, record.key()), Vec::new());
        for blob in &record.blobs {
            if self.index.is_needed(blob.id).map_err(|e| self.damaged(&e))? {
                rows.push((rows::owner(blob.id, &prefix, record.id()), None));
                // The reference is dropped at the next LSN, so that readers get their full grace period. It is not
                // attributed to the bucket, because Object Lock needs no shards while a tier has the data.
                rows.push((rows::dropped(self.log.next(), blob.id), Some(BucketId::SYSTEM.0.as_bytes().to_vec())));
            }
        }
        self.apply(rows)
    }

    pub(super) fn damaged(&self, e: &dyn std::fmt::Display) -> Error {
        self.state.read_failed(&self.index, e)
    }
}
