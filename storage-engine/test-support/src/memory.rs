//! An in-memory drive with fault injection (lost and torn writes, corruption, delays, I/O errors), for tests and
//! simulations.
//!
//! [`MemoryDisk`] replaces only the file system, so [`MemoryDrive`] runs the same code as a real drive.
mod bay;
mod disk;
mod table;

pub use bay::MemoryBay;
pub use disk::{DiskStep, Loss, MemoryDisk, Response};
pub use table::{MemoryTable, SimulatedTable};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use storage_drive::compaction::Compaction;
use storage_drive::disk::Disk;
use storage_drive::index::Locator;
use storage_drive::interface::{Drive, DriveMaintenance, DriveMirror, DriveRequests, Probe, RequestError, ShardStream};
use storage_drive::local::{LocalDrive, SharedByDrives};
use storage_drive::membership::Membership;
use storage_drive::shard::shard_name;
use storage_drive::superblock::Superblock;
use storage_drive::{
    Count, DriveStatus, DroppedBlob, Error, Heads, HealingStage, Logged, Lsn, OlderVersions, OpenError, entropy, log,
};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::description::ErasedKeys;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::watch;
use uuid::Uuid;

const OUTAGE: &str = "simulated outage";

/// A drive on an in-memory disk, with fault injection for tests.
pub struct MemoryDrive {
    drive: LocalDrive,
    disk: Arc<MemoryDisk>,
    offline: AtomicBool,
    mute: AtomicBool,
    /// Notifies readers instead of the real head while that is held back.
    held_head: Mutex<Option<watch::Sender<Lsn>>>,
    scanned_keys: AtomicUsize,
}

impl MemoryDrive {
    /// Creates a new, empty drive for `slot`.
    pub fn new(slot: usize) -> Self {
        let disk = MemoryDisk::default();
        MemoryDrive::format(&disk, slot);
        MemoryDrive::open(disk).expect("a new drive opens")
    }
    /// Formats an empty disk as a drive.
    pub fn format(disk: &MemoryDisk, slot: usize) {
        let slot = u8::try_from(slot).expect("a set has at most 16 drives");
        let mut block = Superblock::new(Uuid::nil(), entropy::id(), entropy::id(), slot, 8, 4);
        block.store(disk).expect("a new disk takes writes");
    }
    /// Opens a formatted disk and rebuilds its index from the log.
    ///
    /// # Errors
    /// The same errors as opening a real drive.
    pub fn open(disk: MemoryDisk) -> Result<Self, OpenError> {
        MemoryDrive::open_with(disk, SharedByDrives::default())
    }
    /// Opens a formatted disk with the given shared caches and settings, and rebuilds its index from the log.
    ///
    /// # Errors
    /// The same errors as opening a real drive.
    pub fn open_with(disk: MemoryDisk, shared: SharedByDrives) -> Result<Self, OpenError> {
        MemoryDrive::open_on(disk, shared, SimulatedTable::InMemory)
    }
    /// Opens a formatted disk with the given shared caches and settings. `table` selects where the index is stored.
    ///
    /// # Errors
    /// The same errors as opening a real drive.
    pub fn open_on(disk: MemoryDisk, shared: SharedByDrives, table: SimulatedTable) -> Result<Self, OpenError> {
        let dir = Path::new("memory");
        let damaged = |why: String| OpenError::Damaged { dir: dir.into(), why };
        let disk = Arc::new(disk);
        let block = Superblock::load(&*disk)
            .map_err(|e| damaged(e.to_string()))?
            .ok_or_else(|| damaged("no superblock found".into()))?;
        let drive = LocalDrive::start(dir, disk.clone(), block, &|fresh| table.open(&disk, fresh), &shared, None);
        let drive = drive.map_err(|error| OpenError::at(dir, error))?;
        Ok(MemoryDrive {
            drive,
            disk,
            offline: false.into(),
            mute: false.into(),
            held_head: Mutex::default(),
            scanned_keys: 0.into(),
        })
    }
    /// Simulates a power loss. This drive goes offline, and the returned drive has only the synced data.
    pub fn crash(&self) -> MemoryDrive {
        self.drive.state().go_offline("power cut");
        MemoryDrive::open(self.disk.power_cut(Loss::All)).expect("a drive recovers from a power cut")
    }
    /// Simulates an unreachable drive: while set to `true`, every call fails. No data is lost.
    pub fn set_offline(&self, offline: bool) {
        self.offline.store(offline, Ordering::Release);
    }
    /// Simulates an unresponsive drive: while set to `true`, no commit request reaches it, but shards can still be
    /// written and read.
    pub fn set_mute(&self, mute: bool) {
        self.mute.store(mute, Ordering::Release);
    }
    /// While `held` is `true`, the drive keeps announcing the same end of its log, although newer records are already
    /// readable.
    pub fn hold_head(&self, held: bool) {
        let now = || watch::Sender::new(*self.drive.head().borrow());
        *self.held_head.lock() = held.then(now);
    }
    /// Flips a bit in the middle of this drive's shard of a blob. Returns `false` if there is no such shard.
    pub fn corrupt_shard(&self, blob: Uuid) -> bool {
        match self.drive.index().locate(blob).expect("an in-memory index is readable") {
            None => false,
            Some(Locator::Log { segment, offset, len }) => {
                self.disk.flip(&log::name(segment), offset + u64::from(len) / 2);
                true
            }
            Some(Locator::File) => {
                let name = shard_name(blob);
                let len = self.disk.len(&name).ok().flatten();
                self.disk.flip(&name, len.unwrap_or(0) / 2);
                len.is_some()
            }
        }
    }
    /// Returns the drive's disk, for injecting faults.
    pub fn disk(&self) -> &MemoryDisk {
        &self.disk
    }
    /// Starts a compaction of `segment` that the test runs step by step. Returns `None` if the segment does not exist
    /// or is the active one.
    pub fn compaction(&self, segment: u64) -> Option<Compaction> {
        Compaction::of(&self.drive, segment)
    }
    /// Writes a checkpoint of the index.
    pub fn checkpoint(&self) {
        self.drive.index().save().expect("an in-memory index is writable");
    }
    /// Returns the last LSN that the index checkpoint includes.
    pub fn saved(&self) -> Lsn {
        self.drive.index().saved().expect("an in-memory index is readable")
    }
    /// Returns all rows of the drive's index.
    pub fn rows(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.drive.index().dump().expect("an in-memory index is readable")
    }
    /// Returns how many keys the drive has sent to scans.
    pub fn scanned_keys(&self) -> usize {
        self.scanned_keys.load(Ordering::Relaxed)
    }
    fn count_scanned(&self, page: &Heads) {
        self.scanned_keys.fetch_add(page.iter().count(), Ordering::Relaxed);
    }
    /// Returns the drive for a request, which gets no reply during a simulated outage.
    fn reachable(&self) -> Result<&LocalDrive, RequestError> {
        self.online().map_err(|_| RequestError::Unreachable { slot: self.drive.slot(), why: OUTAGE.into() })
    }
    /// Returns the drive for maintenance, which finds it offline during a simulated outage.
    fn online(&self) -> Result<&LocalDrive, Error> {
        if self.offline.load(Ordering::Acquire) {
            return Err(Error::Offline { slot: self.drive.slot(), why: OUTAGE.into() });
        }
        Ok(&self.drive)
    }
}

impl Drive for MemoryDrive {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        Some(self)
    }
    fn note_miss(&self, _stage: HealingStage) {}
}

#[isthmus_macros::delegate(self.reachable()?.METHOD(ARGS).await)]
#[async_trait]
impl DriveRequests for MemoryDrive {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        if self.mute.load(Ordering::Acquire) {
            return Err(RequestError::Unreachable { slot: self.drive.slot(), why: "simulated loss of replies".into() });
        }
        self.reachable()?.call(request).await
    }
    async fn stand(&self, standing: Membership) -> Result<(), RequestError>;
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError>;
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError>;
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError>;
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), RequestError>;
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, RequestError>;
    async fn scan(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Heads, RequestError> {
        self.reachable()?.scan(bucket, prefix, after, limit).await.inspect(|page| self.count_scanned(page))
    }
    async fn scan_except(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        skipped: &[Range<String>],
    ) -> Result<Heads, RequestError> {
        let page = self.reachable()?.scan_except(bucket, prefix, after, limit, skipped).await;
        page.inspect(|page| self.count_scanned(page))
    }
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, RequestError>;
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<OlderVersions, RequestError>;
    async fn last_change(
        &self,
        bucket: BucketId,
        key: &str,
        version: VersionId,
    ) -> Result<Option<Logged>, RequestError>;
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, RequestError>;
    async fn needs_blob(&self, blob: Uuid) -> Result<bool, RequestError>;
    async fn release_blobs(&self, record: &Record) -> Result<(), RequestError>;
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), RequestError>;
    async fn raise_floor(&self, floor: Ballot) -> Result<(), RequestError>;
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, RequestError>;
    async fn probe(&self, probe: Probe) -> Result<(), RequestError>;
}

#[isthmus_macros::delegate(self.drive.METHOD(ARGS))]
impl DriveMirror for MemoryDrive {
    fn slot(&self) -> usize;
    fn incarnation(&self) -> Option<Uuid>;
    fn ceiling(&self) -> Hlc;
    fn epoch(&self) -> u64;
    fn standing(&self) -> Membership;
    fn count(&self, bucket: BucketId) -> Count;
    fn head(&self) -> watch::Receiver<Lsn> {
        let held = self.held_head.lock();
        held.as_ref().map_or_else(|| self.drive.head(), watch::Sender::subscribe)
    }
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn> {
        let held = self.held_head.lock();
        held.as_ref().map_or_else(|| self.drive.head_of(bucket), watch::Sender::subscribe)
    }
    fn health(&self) -> DriveStatus {
        let status = self.drive.health();
        let offline = status.offline.clone().or_else(|| Some(self.online().err()?.to_string()));
        DriveStatus { offline, ..status }
    }
    fn takes_writes(&self) -> bool {
        self.online().is_ok_and(|drive| drive.takes_writes())
    }
    fn is_avoided(&self) -> bool {
        false
    }
    fn space(&self) -> (u64, u64);
}

#[isthmus_macros::delegate(self.online()?.METHOD(ARGS).await)]
#[async_trait]
impl DriveMaintenance for MemoryDrive {
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error>;
    async fn compact(&self, least_dead: f64) -> Result<bool, Error>;
    async fn erase_from_log(&self, prefix: &str, segment: u64) -> Result<Option<u64>, Error>;
    async fn erase_traces(&self, keys: &ErasedKeys, place: u64) -> Result<Option<u64>, Error>;
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error>;
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error>;
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error>;
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error>;
    async fn close(&self) {
        self.drive.close().await;
    }
}
