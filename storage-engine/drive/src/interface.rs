//! The traits through which the store uses a drive, and their durability guarantees.
//!
//! They are separated by what a network between the store and the drive would do to them:
//!
//! - [`DriveRequests`] can cross a network. Each request waits for a reply, which may never come.
//! - [`DriveMirror`] never waits. It returns the last known state of the drive.
//! - [`DriveMaintenance`] runs beside the drive, so only the process that has the drive's files offers it.
//!
//! The store holds each drive as a [`Drive`], which combines them. A default body only ever declines or fails,
//! because a drive that inherited any other would report a promise that it never made.
use crate::{
    Count, DriveStatus, DroppedBlob, Error, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions, OpenError,
};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveOp, DriveReply, DriveRequest, KeyView};
use storage_model::record::description::ErasedKeys;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::watch;
use uuid::Uuid;

/// Why a request to a drive has no result. For a write, the outcome is unknown in both cases.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No reply arrived. The drive may have executed the request, or may still do so. This says nothing about what the
    /// drive stores, so it must never be treated as "not found".
    #[error("drive {slot} is unreachable: {why}")]
    Unreachable { slot: usize, why: String },
    /// The drive replied with an error.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl RequestError {
    /// Whether the drive replied that the data is missing or corrupt. After any other error, it may still have the data.
    pub fn is_data_loss(&self) -> bool {
        match self {
            RequestError::Failed(Error::NoShard { .. } | Error::Corrupt { .. }) => true,
            RequestError::Failed(Error::Offline { .. } | Error::Full { .. }) | RequestError::Unreachable { .. } => {
                false
            }
        }
    }

    /// Converts to an [`Error`], which reports an unreachable drive as offline because it has no variant for that.
    pub(crate) fn into_error(self) -> Error {
        match self {
            RequestError::Unreachable { slot, why } => Error::Offline { slot, why },
            RequestError::Failed(error) => error,
        }
    }
}

/// What a [probe](DriveRequests::probe) checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The disk alone. The probe does not queue behind other requests, so it tells a busy drive from a hung one.
    Disk,
    /// The disk, after every earlier request has ended. A request that its caller abandoned cannot take effect later.
    Drain,
}

/// One drive of a drive set, as the store holds it.
pub trait Drive: DriveRequests + DriveMirror {
    /// Returns the drive's maintenance operations, or `None` if another process runs them.
    fn maintenance(&self) -> Option<&dyn DriveMaintenance>;
    /// Records that the drive missed a write, or may have, and which stage of healing it needs. The drive itself is not
    /// contacted. Only a [`DriveSlot`](crate::DriveSlot) keeps this record, because only drives in slots are healed.
    fn note_miss(&self, stage: HealingStage);
}

/// The requests that the store sends to a drive.
#[async_trait]
pub trait DriveRequests: Send + Sync + 'static {
    /// Handles a commit protocol request, and replies once its effect is durable. Concurrent requests share one sync.
    ///
    /// # Errors
    /// After any [`RequestError`], the outcome of the request is unknown.
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError>;
    /// Saves the drive's membership state in its superblock.
    ///
    /// The rebuild state is durable on return. The catch-up position of a voting drive may be written later: losing it
    /// only makes the next comparison start earlier.
    async fn stand(&self, standing: Membership) -> Result<(), RequestError>;
    /// Starts writing this drive's shard of a blob that is too large to be stored inline with its record.
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError>;
    /// Reads a byte range of this drive's shard of a blob, from the commit log or from the shard's own file. A sealed
    /// file can be read before a record references it.
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError>;
    /// Returns the length of this drive's shard of a blob, after checking that its last byte is readable. If the shard
    /// is still being written, the call first waits for the writer, which may discard the file.
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError>;
    /// Repairs this drive's shard in place, by rewriting the original bytes at `offset`.
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), RequestError>;
    /// Returns all records and aborted write attempts that this drive stores for an object key.
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, RequestError>;
    /// Returns up to `limit` keys of a bucket that sort after `after`, in key order. A key with many versions is
    /// returned with only its newest version and its null version.
    async fn scan(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Heads, RequestError>;
    /// Like [`scan`](Self::scan), but the drive may leave out the keys in the `skipped` ranges, which are sorted and disjoint.
    async fn scan_except(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        _skipped: &[Range<String>],
    ) -> Result<Heads, RequestError> {
        self.scan(bucket, prefix, after, limit).await
    }
    /// Returns the records and aborted write attempts that this drive stores for an object key. For a key with many
    /// versions, it returns only the newest version, the null version and the requested versions.
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, RequestError>;
    /// Returns about `limit` versions of a key that were created at or before the given time and are not known to be
    /// deleted, newest first. For a key with few versions it returns all of them.
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<OlderVersions, RequestError>;
    /// Returns the last change of a version in this drive's log, or `None` if the drive does not have the version.
    async fn last_change(
        &self,
        bucket: BucketId,
        key: &str,
        version: VersionId,
    ) -> Result<Option<Logged>, RequestError>;
    /// Returns up to `limit` changes of a bucket that follow LSN `after` in this drive's log, in log order.
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, RequestError>;
    /// Whether any version on this drive references the blob.
    async fn needs_blob(&self, blob: Uuid) -> Result<bool, RequestError>;
    /// Marks the blobs of a record as unreferenced because a storage tier now has their data. The mark may be lost on
    /// restart.
    async fn release_blobs(&self, record: &Record) -> Result<(), RequestError>;
    /// Makes the drive refuse undecided write attempts at or below the given ballot. This is the first step of
    /// tombstone garbage collection (commit protocol rule 29).
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), RequestError>;
    /// Durably raises the garbage collection (GC) floor. The drive then refuses all write attempts at or below that
    /// ballot, and may drop tombstones up to it.
    async fn raise_floor(&self, floor: Ballot) -> Result<(), RequestError>;
    /// Drops the tombstones of the given versions, if all their write attempts are at or below the garbage collection
    /// floor. Returns how many of the versions the drive had.
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, RequestError>;
    /// Writes and syncs one block, and reads it back from the disk. Caches cannot answer this, and it changes no data.
    async fn probe(&self, probe: Probe) -> Result<(), RequestError>;
    /// Has the drive's node verify, rebuild or repair shards of the drive, and returns the outcome. The object layer encodes
    /// both. Dropping the future cancels the order.
    ///
    /// Returns `None` if the caller must do the work itself, because the drive is local or its node takes no orders.
    async fn order(&self, _order: Bytes) -> Result<Option<(Bytes, OrderLease)>, RequestError> {
        Ok(None)
    }
    /// Handles an `insert` like [`call`](Self::call), after adding the inline shards that the node keeps for `orders`.
    ///
    /// # Errors
    /// If the node lacks one of these shards, the request fails without storing the record.
    async fn insert_ordered(&self, _request: DriveRequest, _orders: &[OrderLease]) -> Result<DriveReply, RequestError> {
        Err(RequestError::Unreachable { slot: 0, why: "this kind of drive takes no orders".into() })
    }
}

/// An [order](DriveRequests::order) that a node has carried out. The node keeps the inline shard that it has rebuilt for the
/// order, if there is one, until this is dropped.
pub struct OrderLease {
    number: u64,
    _release: Box<dyn Send + Sync>,
}

impl OrderLease {
    /// Creates the lease of an order. Dropping `release` must end the order on its node.
    pub fn new(number: u64, release: impl Send + Sync + 'static) -> OrderLease {
        OrderLease { number, _release: Box::new(release) }
    }

    /// Returns the number by which the node knows the order.
    pub fn number(&self) -> u64 {
        self.number
    }
}

/// A writer for one shard on a drive. If it is dropped before [`seal`](ShardStream::seal), the shard is discarded.
#[async_trait]
pub trait ShardStream: Send {
    /// Appends bytes to the shard. The caller must already have split them into checksummed blocks
    /// ([`storage_model::erasure::block`]). An empty write asks the drive to write out what it has buffered in memory.
    async fn write(&mut self, bytes: Bytes) -> Result<(), RequestError>;
    /// Hints that the shard will not be read soon and may bypass the page cache. The shard will have at least the given
    /// size. Call this before the first write.
    fn skip_cache(&mut self, least_bytes: u64);
    /// Finishes writing the shard. The shard is only durable once the drive has also accepted a record that references
    /// the shard's blob.
    async fn seal(self: Box<Self>) -> Result<(), RequestError>;
}

/// The last known state of a drive, which is available without waiting.
///
/// A local drive returns its own state. A remote drive returns a copy that replies and heartbeats update, under these
/// rules:
///
/// - Every value was reported by the drive. The store gets the drive only after its first report.
/// - A reply updates the copy before the request returns. The change feed relies on this: it does not query a drive
///   whose [`head`](Self::head) has not moved.
/// - While the drive is unreachable, the values stay as they were, and [`health`](Self::health) reports it as offline.
pub trait DriveMirror: Send + Sync + 'static {
    /// Returns the drive's zero-based index in the drive set.
    fn slot(&self) -> usize;
    /// Returns the drive's incarnation: a random ID that changes whenever the drive is formatted. `None` if the slot
    /// has no voting drive.
    fn incarnation(&self) -> Option<Uuid>;
    /// Returns the drive's ballot ceiling: an upper bound on the Paxos ballots that it has promised, kept on disk. A
    /// restarted store starts its clock above it.
    ///
    /// It is zero for an empty slot. After the drive is closed, it is the exact highest ballot promised or stored.
    fn ceiling(&self) -> Hlc;
    /// Returns the epoch that the drive had when it was opened. The epoch is a counter that increases when a new drive
    /// joins the set.
    fn epoch(&self) -> u64;
    /// Returns the drive's membership state: whether it counts towards quorum, and how far it is in sync with the other
    /// drives.
    fn standing(&self) -> Membership;
    /// Returns the number and size of a bucket's versions on this drive.
    fn count(&self, bucket: BucketId) -> Count;
    /// Returns a watch receiver for the LSN of the last log record that is durable and indexed.
    fn head(&self) -> watch::Receiver<Lsn>;
    /// Returns a watch receiver for the position (LSN) of the last durable, indexed log record. The receiver is
    /// notified when the given bucket changes, and may also be notified at other times.
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn>;
    /// Returns the drive's status.
    fn health(&self) -> DriveStatus;
    /// Whether the drive is expected to accept a write now. Unlike [`health`](Self::health), this includes a drive that
    /// is being rebuilt, and is cheap enough to call for every write.
    fn takes_writes(&self) -> bool;
    /// Whether the drive is slow or hung, so that callers should ask other drives first and not wait for it.
    fn is_avoided(&self) -> bool;
    /// Returns the free and total bytes of the drive's file system.
    fn space(&self) -> (u64, u64);
}

/// The operations that run in the same process as the drive: log checks, compaction, space reclamation and shutdown.
#[async_trait]
pub trait DriveMaintenance: Send + Sync + 'static {
    /// Checks one segment of the commit log for corruption, and returns the segment's last log sequence number (LSN).
    /// The segment is the one that contains LSN `after + 1`. It is only checked if it ends at or before LSN `through`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if metadata is damaged, so that the drive must be rebuilt. Damage in shards compacts the segment.
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error>;
    /// Compacts the log segment with the most obsolete (dead) bytes, if at least the given fraction of that segment is
    /// obsolete. Returns `false` if no segment qualifies.
    async fn compact(&self, least_dead: f64) -> Result<bool, Error>;
    /// Compacts the first log segment from number `segment` on, if it has freed inline shards of system objects or of keys
    /// with this prefix. Returns the number to continue with, or `None` after the newest segment.
    ///
    /// # Errors
    /// The default always fails, so that a drive which cannot do this never confirms an erasure.
    async fn erase_from_log(&self, _prefix: &str, _segment: u64) -> Result<Option<u64>, Error> {
        Err(Error::Offline { slot: 0, why: "this kind of drive cannot erase data from its log".into() })
    }
    /// Runs one step that removes the freed inline shards, the metadata and the tags of deleted versions from the log
    /// and the index. Begin with `place` 0, and repeat it with each result until there is none. After the last step,
    /// [`unnamed_blobs`](Self::unnamed_blobs) knows every file.
    ///
    /// # Errors
    /// The default always fails, so that a drive which cannot do this never confirms an erasure.
    async fn erase_traces(&self, _keys: &ErasedKeys, _place: u64) -> Result<Option<u64>, Error> {
        Err(Error::Offline { slot: 0, why: "this kind of drive cannot erase data from its log".into() })
    }
    /// Returns up to `limit` blobs that a version stopped referencing within the given range of log sequence numbers,
    /// oldest first.
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error>;
    /// Returns the size of this drive's shard of an unreferenced blob. It is 0 if there is no shard or the blob is
    /// still referenced.
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error>;
    /// Returns the blobs whose shard files in the given subdirectory are not referenced by any record. Files from
    /// before the drive was opened are found gradually, over many calls.
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error>;
    /// Frees the shards of the given blobs, except those that another version still references.
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error>;
    /// Closes the drive: stops accepting requests, finishes the queued ones and syncs. The drive is offline afterwards.
    async fn close(&self);
}

/// The storage behind a drive slot: a directory or, in tests, memory. Its methods may block.
pub trait SlotSource: Send + Sync + 'static {
    /// Opens the existing drive.
    ///
    /// # Errors
    /// [`OpenError::can_be_filled`] tells whether a new drive may replace it.
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError>;
    /// Whether this location still contains the drive with the given incarnation (format ID).
    fn holds(&self, incarnation: Option<Uuid>) -> bool;
    /// Checks that a new drive could be formatted here.
    ///
    /// # Errors
    /// Fails if the location contains data that must not be modified.
    fn check_vacancy(&self) -> Result<(), OpenError>;
    /// Formats a new drive, which must then be rebuilt. The files of an earlier drive are moved aside.
    ///
    /// # Errors
    /// As [`check_vacancy`](SlotSource::check_vacancy), or the disk fails.
    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn Drive>, OpenError>;
    /// Deletes the files that were moved aside. Called once the new drive has been rebuilt.
    fn clean(&self);
    /// Records that the other drives should now expect this incarnation in the slot.
    fn announce(&self, incarnation: Uuid);
}

/// The parameters with which a new drive joins an existing store.
#[derive(Clone, Copy, Debug)]
pub struct JoinPlan {
    pub incarnation: Uuid,
    /// The epoch in which the drive joins. The epoch is a counter that increases with each new drive, and drives refuse
    /// operations that began in an earlier one.
    pub epoch: u64,
    /// A ballot that is higher than every ballot of an earlier epoch. The new drive refuses write attempts up to it.
    pub floor: Ballot,
    /// The highest ballot that a previous drive in this slot can have accepted.
    pub vacant_above: Ballot,
}

/// Returns the maintenance operations of a drive, for a caller that cannot do without them.
pub(crate) fn maintenance_of(drive: &dyn Drive) -> Result<&dyn DriveMaintenance, Error> {
    drive.maintenance().ok_or_else(|| Error::Offline { slot: drive.slot(), why: "another process maintains it".into() })
}

/// Returns the total size in bytes of the inline shards in a request.
pub fn weight(request: &DriveRequest) -> usize {
    match &request.op {
        DriveOp::Accept { shards, .. } | DriveOp::Forward { shards, .. } | DriveOp::Insert { shards, .. } => {
            shards.iter().map(|(_, bytes)| bytes.len()).sum()
        }
        _ => 0,
    }
}
