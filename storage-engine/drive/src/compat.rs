//! [`Drive`] and the other items that preceded the traits in [`interface`](crate::interface), with adapters in both
//! directions.
//!
//! They exist only so that existing callers and implementations keep working. The engine converts a drive once, when it
//! receives it. A drive that implements [`StoreDrive`] is never wrapped, so its requests do not pass through this file.
mod adapter;

use crate::deadline::WatchedDrive;
use crate::interface::{DriveMirror, DriveRequests, RequestError, ShardStream, SlotSource, StoreDrive};
use crate::shard::ShardFiles;
use crate::slot::{JoinPlan, SlotState, maintenance_of};
use crate::{
    Count, DriveSlot, DriveStatus, DroppedBlob, Error, Heads, Healing, HealingStage, Logged, Lsn, Membership,
    OlderVersions, OpenError, OpenedStore, open_slots,
};
use adapter::DriveAdapter;
use async_trait::async_trait;
use bytes::Bytes;
use std::any::Any;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::watch;
use uuid::Uuid;

/// The operations of one drive in a drive set, in a single trait.
///
/// Every [`StoreDrive`] implements this trait, and reports an unreachable drive as [`Error::Offline`]. A new kind of drive
/// should implement [`StoreDrive`] instead: the default bodies here report success without doing anything.
#[async_trait]
pub trait Drive: Send + Sync + 'static {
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
    fn epoch(&self) -> u64 {
        1
    }
    /// Returns the drive's membership state: whether it counts towards quorum, and how far it is in sync with the other
    /// drives.
    fn standing(&self) -> Membership {
        Membership::default()
    }
    /// Saves the drive's membership state in its superblock.
    ///
    /// The rebuild state is durable on return. The catch-up position of a voting drive may be written later: losing it
    /// only makes the next comparison start earlier.
    async fn stand(&self, _standing: Membership) -> Result<(), Error> {
        Ok(())
    }

    /// Handles a commit protocol request, and replies once its effect is durable. Concurrent requests share one sync.
    ///
    /// # Errors
    /// After any [`Error`], the outcome of the request is unknown.
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, Error>;

    /// Starts writing this drive's shard of a blob that is too large to be stored inline with its record.
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardSink>, Error>;
    /// Reads a byte range of this drive's shard of a blob, from the commit log or from the shard's own file.
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, Error>;
    /// Returns the length of this drive's shard of a blob, after checking that its last byte is readable. If the shard
    /// is still being written, the call first waits for the writer, which may discard the file.
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, Error> {
        Err(Error::NoShard { slot: self.slot(), blob })
    }

    /// Repairs this drive's shard in place, by rewriting the original bytes at `offset`.
    async fn mend_shard(&self, blob: Uuid, _offset: u64, _bytes: Bytes) -> Result<(), Error> {
        Err(Error::NoShard { slot: self.slot(), blob })
    }
    /// Checks one segment of the commit log for corruption, and returns the segment's last log sequence number (LSN).
    /// The segment is the one that contains LSN `after + 1`. It is only checked if it ends at or before LSN `through`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the segment is damaged, in which case the drive must be rebuilt.
    async fn check_log(&self, _after: Lsn, _through: Lsn) -> Result<Option<Lsn>, Error> {
        Ok(None)
    }

    /// Returns all records and aborted write attempts that this drive stores for an object key.
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, Error>;
    /// Returns up to `limit` keys of a bucket that sort after `after`, in key order. A key with many versions is
    /// returned with only its newest version and its null version.
    async fn scan(&self, bucket: BucketId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Heads, Error>;
    /// Returns the records and aborted write attempts that this drive stores for an object key. For a key with many
    /// versions, it returns only the newest version, the null version and the requested versions.
    async fn read_newest(&self, bucket: BucketId, key: &str, _also: &[VersionId]) -> Result<KeyView, Error> {
        self.read_key(bucket, key).await
    }
    /// Returns about `limit` versions of a key that were created at or before the given time and are not known to be
    /// deleted, newest first. For a key with few versions it returns all of them.
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        _from: Option<Hlc>,
        _limit: usize,
    ) -> Result<OlderVersions, Error> {
        Ok(OlderVersions { view: self.read_key(bucket, key).await?, through: None })
    }
    /// Returns the last change of a version in this drive's log, or `None` if the drive does not have the version.
    async fn last_change(&self, _bucket: BucketId, _key: &str, _version: VersionId) -> Result<Option<Logged>, Error> {
        Ok(None)
    }
    /// Returns up to `limit` changes of a bucket that follow LSN `after` in this drive's log, in log order.
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, Error>;
    /// Returns up to `limit` blobs that a version stopped referencing within the given range of log sequence numbers,
    /// oldest first.
    async fn dropped_blobs(&self, _from: Lsn, _through: Lsn, _limit: usize) -> Result<Vec<DroppedBlob>, Error> {
        Ok(Vec::new())
    }
    /// Whether any version on this drive references the blob.
    async fn needs_blob(&self, _blob: Uuid) -> Result<bool, Error> {
        Ok(true)
    }
    /// Returns the size of this drive's shard of an unreferenced blob. It is 0 if there is no shard or the blob is
    /// still referenced.
    async fn dead_shard_bytes(&self, _blob: Uuid) -> Result<u64, Error> {
        Ok(0)
    }
    /// Returns the blobs whose shard files in the given subdirectory are not referenced by any record.
    async fn unnamed_blobs(&self, _folder: u8) -> Result<Vec<Uuid>, Error> {
        Ok(Vec::new())
    }
    /// Frees the shards of the given blobs, except those that another version still references.
    async fn free_blobs(&self, _blobs: Vec<DroppedBlob>) -> Result<(), Error> {
        Ok(())
    }
    /// Marks the blobs of a record as unreferenced because a storage tier now has their data. The mark may be lost on
    /// restart.
    async fn release_blobs(&self, _record: &Record) -> Result<(), Error> {
        Ok(())
    }
    /// Returns the number and size of a bucket's versions on this drive.
    fn count(&self, _bucket: BucketId) -> Count {
        Count::default()
    }
    /// Compacts the log segment with the most obsolete (dead) bytes, if at least the given fraction of that segment is
    /// obsolete. Returns `false` if no segment qualifies.
    async fn compact(&self, _least_dead: f64) -> Result<bool, Error> {
        Ok(false)
    }

    /// Makes the drive refuse undecided write attempts at or below the given ballot. This is the first step of
    /// tombstone garbage collection (commit protocol rule 29).
    async fn refuse_through(&self, _ballot: Ballot) -> Result<(), Error> {
        Ok(())
    }
    /// Durably raises the garbage collection (GC) floor. The drive then refuses all write attempts at or below that
    /// ballot, and may drop tombstones up to it.
    async fn raise_floor(&self, _floor: Ballot) -> Result<(), Error> {
        Ok(())
    }
    /// Drops the tombstones of the given versions, if all their write attempts are at or below the garbage collection
    /// floor. Returns how many of the versions the drive had.
    async fn forget(&self, _floor: Ballot, _versions: Vec<DeletedVersion>) -> Result<usize, Error> {
        Ok(0)
    }

    /// Returns a watch receiver for the LSN of the last log record that is durable and indexed.
    fn head(&self) -> watch::Receiver<Lsn>;
    /// Returns a watch receiver for the position (LSN) of the last durable, indexed log record. The receiver is
    /// notified when the given bucket changes, and may also be notified at other times.
    fn head_of(&self, _bucket: BucketId) -> watch::Receiver<Lsn> {
        self.head()
    }
    /// Records that the drive missed a write, or may have, and which stage of healing it needs.
    fn note_miss(&self, _stage: HealingStage) {}
    fn health(&self) -> DriveStatus {
        DriveStatus::default()
    }
    /// Returns the free and total bytes of the drive's file system.
    fn space(&self) -> (u64, u64);
    /// Closes the drive: stops accepting requests, finishes the queued ones and syncs. The drive is offline afterwards.
    async fn close(&self);

    /// Returns this drive as a [`StoreDrive`] if it is one, so that [`from_drive`] needs no adapter.
    fn into_store_drive(self: Arc<Self>) -> Option<Arc<dyn StoreDrive>> {
        None
    }
}

/// A writer for one shard on a drive. If it is dropped before [`seal`](ShardSink::seal), the shard is discarded.
#[async_trait]
pub trait ShardSink: Send {
    /// Appends bytes to the shard. The caller must already have split them into checksummed blocks
    /// ([`storage_model::erasure::block`]).
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error>;
    /// Hints that the shard will not be read soon and may bypass the page cache. The shard will have at least the given
    /// size. Call this before the first write.
    fn skip_cache(&mut self, _least_bytes: u64) {}
    /// Finishes writing the shard. The shard is only durable once the drive has also accepted a record that references
    /// the shard's blob.
    async fn seal(self: Box<Self>) -> Result<(), Error>;
}

/// The storage behind a drive slot: a directory or, in tests, memory. Its methods may block.
pub trait DriveSource: Send + Sync + 'static {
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
    /// As [`check_vacancy`](DriveSource::check_vacancy), or the disk fails.
    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn Drive>, OpenError>;
    /// Deletes the files that were moved aside. Called once the new drive has been rebuilt.
    fn clean(&self) {}
    /// Records that the other drives should now expect this incarnation in the slot.
    fn announce(&self, incarnation: Uuid);
}

/// The current content of a drive slot.
#[derive(Clone)]
pub enum Occupant {
    /// The slot has no usable drive, for the given reason.
    Nobody { why: String },
    /// A drive that is being rebuilt. It accepts writes, but does not count towards quorum.
    Joining { drive: Arc<dyn Drive>, healing: Healing },
    /// A drive that counts towards quorum. `healing` is set if it may have missed writes.
    Voting { drive: Arc<dyn Drive>, healing: Option<Healing> },
}

/// Opens the drives of a store, or formats a new store if all directories are empty. It is a simpler form of
/// [`open_slots`] for callers that never replace drives at run time.
///
/// # Errors
/// As [`open_slots`].
pub fn open_store(dirs: &[PathBuf], asked: Option<u8>) -> Result<(Vec<Arc<dyn Drive>>, usize), OpenError> {
    let OpenedStore { slots, parity } = open_slots(dirs, asked, false)?;
    Ok((slots.into_iter().map(|slot| slot as Arc<dyn Drive>).collect(), parity))
}

/// Converts a [`Drive`] to a [`StoreDrive`]. It is only wrapped in an adapter if it does not implement that trait.
pub fn from_drive(drive: Arc<dyn Drive>) -> Arc<dyn StoreDrive> {
    drive.clone().into_store_drive().unwrap_or_else(|| Arc::new(DriveAdapter(drive)))
}

/// Converts a [`StoreDrive`] to a [`Drive`]. For a result of [`from_drive`], it returns the original pointer.
pub fn to_drive(drive: Arc<dyn StoreDrive>) -> Arc<dyn Drive> {
    drive.into_drive()
}

/// Implements [`to_drive`]. It is a supertrait of [`StoreDrive`] because the conversion needs the drive's concrete type.
pub trait IntoDrive {
    /// Returns the same drive as a [`Drive`].
    fn into_drive(self: Arc<Self>) -> Arc<dyn Drive>;
}

impl<T: StoreDrive> IntoDrive for T {
    fn into_drive(self: Arc<Self>) -> Arc<dyn Drive> {
        if let Some(watched) = (&*self as &dyn Any).downcast_ref::<WatchedDrive>() {
            return watched.inner().clone().into_drive();
        }
        match (&*self as &dyn Any).downcast_ref::<DriveAdapter>() {
            Some(adapter) => adapter.0.clone(),
            None => self,
        }
    }
}

#[isthmus_macros::delegate(DriveRequests::METHOD(self, ARGS).await.map_err(RequestError::into_error))]
#[async_trait]
impl<T: StoreDrive> Drive for T {
    fn slot(&self) -> usize {
        DriveMirror::slot(self)
    }
    fn incarnation(&self) -> Option<Uuid> {
        DriveMirror::incarnation(self)
    }
    fn ceiling(&self) -> Hlc {
        DriveMirror::ceiling(self)
    }
    fn epoch(&self) -> u64 {
        DriveMirror::epoch(self)
    }
    fn standing(&self) -> Membership {
        DriveMirror::standing(self)
    }
    async fn stand(&self, standing: Membership) -> Result<(), Error>;
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, Error>;
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardSink>, Error> {
        Ok(Box::new(SinkAdapter(DriveRequests::create_shard(self, blob).await.map_err(RequestError::into_error)?)))
    }
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, Error>;
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, Error>;
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), Error>;
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error> {
        maintenance_of(self)?.check_log(after, through).await
    }
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, Error>;
    async fn scan(&self, bucket: BucketId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Heads, Error>;
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, Error>;
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<OlderVersions, Error>;
    async fn last_change(&self, bucket: BucketId, key: &str, version: VersionId) -> Result<Option<Logged>, Error>;
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, Error>;
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error> {
        maintenance_of(self)?.dropped_blobs(from, through, limit).await
    }
    async fn needs_blob(&self, blob: Uuid) -> Result<bool, Error>;
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error> {
        maintenance_of(self)?.dead_shard_bytes(blob).await
    }
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error> {
        maintenance_of(self)?.unnamed_blobs(folder).await
    }
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error> {
        maintenance_of(self)?.free_blobs(blobs).await
    }
    async fn release_blobs(&self, record: &Record) -> Result<(), Error>;
    fn count(&self, bucket: BucketId) -> Count {
        DriveMirror::count(self, bucket)
    }
    async fn compact(&self, least_dead: f64) -> Result<bool, Error> {
        maintenance_of(self)?.compact(least_dead).await
    }
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), Error>;
    async fn raise_floor(&self, floor: Ballot) -> Result<(), Error>;
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, Error>;
    fn head(&self) -> watch::Receiver<Lsn> {
        DriveMirror::head(self)
    }
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn> {
        DriveMirror::head_of(self, bucket)
    }
    fn note_miss(&self, stage: HealingStage) {
        StoreDrive::note_miss(self, stage);
    }
    fn health(&self) -> DriveStatus {
        DriveMirror::health(self)
    }
    fn space(&self) -> (u64, u64) {
        DriveMirror::space(self)
    }
    async fn close(&self) {
        if let Some(maintenance) = self.maintenance() {
            maintenance.close().await;
        }
    }
    fn into_store_drive(self: Arc<Self>) -> Option<Arc<dyn StoreDrive>> {
        Some(self)
    }
}

/// A [`ShardSink`] over a [`ShardStream`].
struct SinkAdapter(Box<dyn ShardStream>);

#[async_trait]
impl ShardSink for SinkAdapter {
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.0.write(bytes).await.map_err(RequestError::into_error)
    }
    fn skip_cache(&mut self, least_bytes: u64) {
        self.0.skip_cache(least_bytes);
    }
    async fn seal(self: Box<Self>) -> Result<(), Error> {
        self.0.seal().await.map_err(RequestError::into_error)
    }
}

/// A [`ShardStream`] over a [`ShardSink`].
struct StreamAdapter(Box<dyn ShardSink>);

#[async_trait]
impl ShardStream for StreamAdapter {
    async fn write(&mut self, bytes: Bytes) -> Result<(), RequestError> {
        Ok(self.0.write(bytes).await?)
    }
    fn skip_cache(&mut self, least_bytes: u64) {
        self.0.skip_cache(least_bytes);
    }
    async fn seal(self: Box<Self>) -> Result<(), RequestError> {
        Ok(self.0.seal().await?)
    }
}

impl ShardFiles {
    /// Creates a shard file, after waiting for any earlier writer of the same file to finish.
    pub async fn create(&self, blob: Uuid) -> Box<dyn ShardSink> {
        Box::new(SinkAdapter(self.stream(blob).await))
    }
}

impl<T: SlotSource> DriveSource for T {
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError> {
        SlotSource::open(self).map(to_drive)
    }
    fn holds(&self, incarnation: Option<Uuid>) -> bool {
        SlotSource::holds(self, incarnation)
    }
    fn check_vacancy(&self) -> Result<(), OpenError> {
        SlotSource::check_vacancy(self)
    }
    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn Drive>, OpenError> {
        SlotSource::make(self, plan).map(to_drive)
    }
    fn clean(&self) {
        SlotSource::clean(self);
    }
    fn announce(&self, incarnation: Uuid) {
        SlotSource::announce(self, incarnation);
    }
}

/// A [`SlotSource`] over a [`DriveSource`].
struct SourceAdapter(Arc<dyn DriveSource>);

impl SlotSource for SourceAdapter {
    fn open(&self) -> Result<Arc<dyn StoreDrive>, OpenError> {
        self.0.open().map(from_drive)
    }
    fn holds(&self, incarnation: Option<Uuid>) -> bool {
        self.0.holds(incarnation)
    }
    fn check_vacancy(&self) -> Result<(), OpenError> {
        self.0.check_vacancy()
    }
    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn StoreDrive>, OpenError> {
        self.0.make(plan).map(from_drive)
    }
    fn clean(&self) {
        self.0.clean();
    }
    fn announce(&self, incarnation: Uuid) {
        self.0.announce(incarnation);
    }
}

impl Occupant {
    /// Converts the result of opening a drive into the content of its slot.
    pub fn of(opened: Result<Arc<dyn Drive>, OpenError>) -> Occupant {
        Occupant::from_state(SlotState::of(opened.map(from_drive)))
    }

    fn from_state(state: SlotState) -> Occupant {
        match state {
            SlotState::Nobody { why } => Occupant::Nobody { why },
            SlotState::Joining { drive, healing } => Occupant::Joining { drive: to_drive(drive), healing },
            SlotState::Voting { drive, healing } => Occupant::Voting { drive: to_drive(drive), healing },
        }
    }
}

impl DriveSlot {
    /// Creates a slot from the result of opening `source`.
    pub fn new(slot: usize, source: Arc<dyn DriveSource>, opened: Result<Arc<dyn Drive>, OpenError>) -> DriveSlot {
        let mut slot = DriveSlot::with_storage(slot, Arc::new(SourceAdapter(source.clone())), opened.map(from_drive));
        slot.compat_source = source;
        slot
    }

    /// Returns the storage behind this slot.
    pub fn source(&self) -> &Arc<dyn DriveSource> {
        &self.compat_source
    }

    /// Returns the slot's current content.
    pub fn occupant(&self) -> Occupant {
        Occupant::from_state(self.state())
    }

    /// Replaces the slot's content. In-flight requests finish on the previous drive.
    pub fn occupy(&self, occupant: Occupant) {
        self.set_state(match occupant {
            Occupant::Nobody { why } => SlotState::Nobody { why },
            Occupant::Joining { drive, healing } => SlotState::Joining { drive: from_drive(drive), healing },
            Occupant::Voting { drive, healing } => SlotState::Voting { drive: from_drive(drive), healing },
        });
    }

    /// Returns the slot's drive if it counts towards quorum but may have missed writes.
    pub fn lagging(&self) -> Option<Arc<dyn Drive>> {
        self.lagging_drive().map(to_drive)
    }

    /// Updates the healing progress of the drive `of`. Does nothing if that drive is no longer in this slot.
    pub fn show(&self, of: &Arc<dyn Drive>, permille: u32, seconds_left: Option<u64>) {
        if let Some(drive) = self.drive_if_same(of) {
            self.set_progress(&drive, permille, seconds_left);
        }
    }

    /// Marks the drive `of` as in sync. Does nothing if that drive is no longer in this slot, or if the slot's count of
    /// missed writes is no longer `missed`.
    pub fn set_whole(&self, of: &Arc<dyn Drive>, missed: u64) {
        if let Some(drive) = self.drive_if_same(of) {
            self.set_in_sync(&drive, missed);
        }
    }

    /// Returns the slot's drive if it is `other`, or an adapter over it.
    fn drive_if_same(&self, other: &Arc<dyn Drive>) -> Option<Arc<dyn StoreDrive>> {
        let drive: Arc<dyn StoreDrive> = self.watched()?;
        Arc::ptr_eq(&to_drive(drive.clone()), other).then_some(drive)
    }
}
