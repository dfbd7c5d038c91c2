//! [`DriveState`]: the state that a drive's committer thread shares with the drive's callers, such as whether it is
//! offline.
use super::listeners::Listeners;
use super::{Error, Lsn};
use crate::histogram::{FSYNC_BOUNDS, GROUP_BOUNDS, Histogram};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use storage_model::version::Hlc;
use tokio::sync::{Semaphore, watch};
use uuid::Uuid;

/// The offline reason of a drive that was closed normally. Every other reason indicates a failure.
pub const CLOSED: &str = "closed";

/// Most threads that read for one drive at a time. Each takes about half a MiB, and a drive that hangs must not get all of them.
const THREADS_MAX: u32 = 16;
/// Most threads that write, sync or delete the shard files of one drive at a time.
const WRITERS_MAX: u32 = 32;

/// The state of an open drive.
pub struct DriveState {
    /// The drive's zero-based index in the drive set.
    pub slot: usize,
    /// Identifies the drive in the log, because every erasure set has the same slots.
    dir: PathBuf,
    offline: OnceLock<String>,
    /// Whether the drive is offline for a reason that reopening it may cure.
    folder_lost: AtomicBool,
    /// Publishes the LSN of the last log record that is durable and indexed.
    pub head: watch::Sender<Lsn>,
    /// The change feed readers that are waiting for changes to a bucket.
    pub listeners: Listeners,
    /// The blobs whose shard files are currently being written.
    pub new_shards: watch::Sender<BTreeSet<Uuid>>,
    /// The blobs whose shard files were written since the last search for orphans.
    pub(crate) unchecked_shards: Mutex<Vec<Uuid>>,
    /// Limits the threads that block on this drive, other than those writing its log and shard files.
    pub threads: Arc<Semaphore>,
    /// Limits the threads that write this drive's shard files.
    pub(crate) writers: Arc<Semaphore>,
    /// The saved ballot ceiling, as the bits of an HLC value.
    ceiling: AtomicU64,
    /// The garbage collection floor, as the bits of an HLC value.
    gc_floor: AtomicU64,
    /// The size of the log entries that garbage-collect versions, and for which no old segment has been compacted yet.
    pub(crate) forgotten_bytes: AtomicU64,
    /// The histogram of log sync durations, in seconds.
    pub fsync_seconds: Histogram,
    /// The histogram of the number of records per group commit.
    pub group_records: Histogram,
}

impl DriveState {
    /// Creates the state of a drive whose log ends at LSN `head`.
    pub fn new(slot: usize, head: Lsn, ceiling: Hlc, gc_floor: Hlc) -> Self {
        DriveState {
            slot,
            dir: PathBuf::new(),
            offline: OnceLock::new(),
            folder_lost: AtomicBool::new(false),
            head: watch::Sender::new(head),
            listeners: Listeners::default(),
            new_shards: watch::Sender::default(),
            unchecked_shards: Mutex::default(),
            threads: Arc::new(Semaphore::new(THREADS_MAX as usize)),
            writers: Arc::new(Semaphore::new(WRITERS_MAX as usize)),
            ceiling: AtomicU64::new(ceiling.bits()),
            gc_floor: AtomicU64::new(gc_floor.bits()),
            forgotten_bytes: AtomicU64::new(0),
            fsync_seconds: Histogram::new(&FSYNC_BOUNDS),
            group_records: Histogram::new(&GROUP_BOUNDS),
        }
    }

    /// Sets the directory that log messages name.
    pub(crate) fn in_directory(self, dir: &Path) -> Self {
        DriveState { dir: dir.to_owned(), ..self }
    }

    /// Waits until the threads that read this drive or write its shard files have ended.
    pub(crate) async fn drain_threads(&self) {
        drop(self.threads.acquire_many(THREADS_MAX).await);
        drop(self.writers.acquire_many(WRITERS_MAX).await);
    }

    /// Returns why the drive is offline, or `None` if it is online.
    pub fn offline(&self) -> Option<&String> {
        self.offline.get()
    }

    /// Checks that the drive is online.
    ///
    /// # Errors
    /// [`Error::Offline`] if it is not.
    pub fn check_online(&self) -> Result<(), Error> {
        match self.offline() {
            Some(why) => Err(Error::Offline { slot: self.slot, why: why.clone() }),
            None => Ok(()),
        }
    }

    /// Takes the drive offline until the process restarts and returns the error for its callers. If it was offline
    /// already, the first reason stays.
    pub fn go_offline(&self, why: &str) -> Error {
        if self.offline.set(why.to_owned()).is_ok() && why != CLOSED {
            tracing::error!(drive = self.slot, path = %self.dir.display(), why, "Drive failed and is offline until it is reopened.");
        }
        let why = self.offline().cloned().unwrap_or_default();
        Error::Offline { slot: self.slot, why }
    }

    /// Takes the drive offline until it is opened again, for example because its directory was emptied or unmounted.
    pub fn lose_folder(&self, why: &str) -> Error {
        self.folder_lost.store(true, Ordering::Release);
        self.go_offline(why)
    }
    /// Whether the drive is offline but may be opened again.
    pub fn has_lost_folder(&self) -> bool {
        self.folder_lost.load(Ordering::Acquire)
    }

    /// Returns the drive's ballot ceiling: an upper bound on the Paxos ballots that it has promised, kept on disk.
    pub fn ceiling(&self) -> Hlc {
        Hlc::from_bits(self.ceiling.load(Ordering::Acquire))
    }
    /// Returns the garbage collection floor. Tombstones at or below this ballot may be dropped from this drive.
    pub fn gc_floor(&self) -> Hlc {
        Hlc::from_bits(self.gc_floor.load(Ordering::Acquire))
    }
    /// Updates the garbage collection floor that callers see. The new value must already be durable.
    pub fn set_gc_floor(&self, floor: Hlc) {
        self.gc_floor.store(floor.bits(), Ordering::Release);
    }
    /// Updates the ballot ceiling (the upper bound on promised ballots) that callers see. The value must be durable, or
    /// be the exact ceiling of a drive that has stopped.
    pub fn set_ceiling(&self, ceiling: Hlc) {
        self.ceiling.store(ceiling.bits(), Ordering::Release);
    }
}
