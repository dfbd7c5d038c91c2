//! Garbage collection (GC) of tombstones on one drive. The drive raises its GC floor, the ballot up to which it may
//! drop tombstones, and then drops the deleted versions at or below it. See rule 29 of the commit protocol and
//! [`storage_model::quorum::forget`].
use super::Error;
use super::commit::{CommitBatch, Committer, KeyCache};
use super::index::Index;
use super::local::LocalDrive;
use super::log::segment::LogEntry;
use super::reclaim::ReclaimMessage;
use std::sync::atomic::Ordering;
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{Effect, KeyView, VersionState};
use storage_model::version::{Ballot, VersionId};
use tokio::sync::oneshot;

/// The approximate size of a log entry that garbage-collects a version, without its key.
const ENTRY_BYTES: u64 = 80;

/// Estimates the size of a version's log entries, without its shards.
pub(crate) fn entry_bytes(view: &KeyView, id: VersionId) -> u64 {
    view.records.iter().filter(|r| r.id() == id).map(|r| ENTRY_BYTES + r.bytes().len() as u64).sum()
}

/// A step of tombstone garbage collection, sent to the drive's committer thread.
pub enum FloorMessage {
    /// Refuse write attempts up to this ballot, for all keys.
    Refuse(Ballot, oneshot::Sender<Result<(), Error>>),
    /// Durably raise the garbage collection floor, up to which tombstones may be dropped, to this ballot.
    Raise(Ballot, oneshot::Sender<Result<(), Error>>),
    /// Drop these versions if only their tombstones are stored. The reply is the number of versions that the drive had.
    Forget(Ballot, Vec<DeletedVersion>, oneshot::Sender<Result<usize, Error>>),
}

impl LocalDrive {
    pub(super) async fn run_tombstone_gc_step<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> FloorMessage,
    ) -> Result<T, Error> {
        self.reclaim(|answer| ReclaimMessage::Floor(message(answer))).await
    }
}

impl Committer {
    /// Runs one step of tombstone garbage collection, between two group commits.
    pub(super) fn run_tombstone_gc_step(&mut self, message: FloorMessage) {
        // The receivers may be gone.
        match message {
            FloorMessage::Refuse(ballot, answer) => drop(answer.send(self.refuse_through(ballot))),
            FloorMessage::Raise(floor, answer) => drop(answer.send(self.raise_floor(floor))),
            FloorMessage::Forget(floor, versions, answer) => {
                drop(answer.send(self.forget_versions(floor, versions)));
            }
        }
    }

    fn refuse_through(&mut self, ballot: Ballot) -> Result<(), Error> {
        self.state.check_online()?;
        // After a restart, the ballot ceiling counts as promised for every key, so it must be above `ballot`.
        let mut batch = CommitBatch::default();
        batch.raised = ballot.next();
        self.write(&mut batch)?;
        self.promises.floor = self.promises.floor.max(ballot.next());
        Ok(())
    }

    /// Durably raises the garbage collection floor. The same superblock write records the log positions of all drives,
    /// so that a copy of a drive from before a version's delete is recognized as outdated once the tombstone is gone.
    fn raise_floor(&mut self, floor: Ballot) -> Result<(), Error> {
        self.state.check_online()?;
        self.superblock.gc_floor = self.superblock.gc_floor.max(floor);
        self.store_superblock()?;
        self.state.set_gc_floor(self.superblock.gc_floor);
        Ok(())
    }

    fn forget_versions(&mut self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, Error> {
        self.state.check_online()?;
        if !self.superblock.is_compacted {
            // Earlier releases do not know the log entries that garbage-collect versions, so they must refuse the
            // drive.
            self.superblock.is_compacted = true;
            self.store_superblock()?;
        }
        let forgotten = self.log_forgotten(floor, versions);
        if forgotten.is_err() {
            // The cache may contain changes that were not written; the index never does.
            self.cache = KeyCache::default();
        }
        forgotten
    }

    fn log_forgotten(&mut self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, Error> {
        let mut batch = CommitBatch::default();
        batch.needs_sync = true;
        let (mut purged, mut others) = (Vec::new(), Vec::new());
        for DeletedVersion { bucket, key, id } in versions {
            let key = (bucket, key);
            let held = self.cache.load(&self.index, &key, id);
            let held = held.map_err(|e| Error::Corrupt { slot: self.state.slot, what: e.to_string() })?;
            held.view.gc_floor = self.superblock.gc_floor;
            // Earlier releases kept the head entry of a spread key after its last version.
            let versions = held.view.versions();
            let is_stored = versions.contains(&id) || (held.is_spread && versions.is_empty());
            if !is_stored || !held.view.may_forget(bucket, id, floor) {
                continue;
            }
            let freed = if held.view.tombstoned(id) { &mut purged } else { &mut others };
            freed.extend(held.feed.get(&id).map(|lsn| (*lsn, entry_bytes(&held.view, id))));
            let effect = Effect::Restate { state: VersionState::empty(id), shards: Vec::new() };
            self.state.forgotten_bytes.fetch_add(ENTRY_BYTES + key.1.len() as u64, Ordering::Relaxed);
            let entry = LogEntry { bucket: key.0, key: key.1, effect };
            let next = self.index.add_next(&entry, held);
            next.map_err(|e| Error::Corrupt { slot: self.state.slot, what: e.to_string() })?;
            let lsn = self.log.next() + batch.len() as u64;
            let staged = Index::stage(held, lsn, &entry, &mut batch.rows);
            self.encode(&mut batch, entry, staged);
        }
        let count = batch.len();
        self.write(&mut batch)?;
        self.cache.trim(count);
        let noted = self.log.usage().forget_tombstones(purged.len());
        purged.into_iter().skip(noted).chain(others).for_each(|(lsn, bytes)| self.log.usage().add_at(lsn, bytes));
        Ok(count)
    }
}
