//! [`DriveSlot`]: a fixed position in the drive set.
//!
//! The object layer always addresses the same slots, while the drive in a slot may fail, be replaced and be rebuilt at
//! run time. `object/heal.rs` makes those transitions.
use super::membership::Membership;
use super::planted::{self, Planted};
use super::{Count, Drive, DriveStatus, DroppedBlob, Error, Heads, Logged, Lsn, OlderVersions, OpenError, ShardSink};
use crate::quorum::forget::DeletedVersion;
use crate::quorum::participant::{DriveReply, DriveRequest, KeyView};
use crate::record::{BucketId, Record};
use crate::version::{Ballot, Hlc, VersionId};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use tokio::sync::watch;
use uuid::Uuid;

/// How a new drive joins a store that exists.
#[derive(Clone, Copy, Debug)]
pub struct JoinPlan {
    pub incarnation: Uuid,
    /// The epoch in which it is there; drives refuse operations that began earlier.
    pub epoch: u64,
    /// Above every ballot of an earlier epoch.
    pub floor: Ballot,
    /// No drive in this slot can have taken an attempt above this ballot.
    pub vacant_above: Ballot,
}

/// Where the drive of a slot comes from: a folder or, in tests, memory. Its functions may block.
pub trait DriveSource: Send + Sync + 'static {
    /// Opens the drive that is there.
    ///
    /// # Errors
    /// [`OpenError::can_be_filled`] says whether a new drive may take its place.
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError>;
    /// Whether the drive with this incarnation is still there.
    fn holds(&self, incarnation: Option<Uuid>) -> bool;
    /// Whether a new drive could be made.
    ///
    /// # Errors
    /// There is something that must not be touched.
    fn check_vacancy(&self) -> Result<(), OpenError>;
    /// Makes a new drive that is to be filled. What is left of an earlier one is set aside.
    ///
    /// # Errors
    /// As [`check_vacancy`](DriveSource::check_vacancy), or the disk fails.
    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn Drive>, OpenError>;
    /// The new drive is whole: deletes what was set aside.
    fn clean(&self) {}
    /// From now on the other drives expect this incarnation here.
    fn announce(&self, incarnation: Uuid);
}

/// What is being done for a drive that is not known to be whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealingStage {
    /// It is compared with the others, because it may lack something.
    #[default]
    Compared,
    /// It gets what it missed. Its answers count.
    CatchingUp,
    /// It is new and gets everything. Its answers do not count yet.
    Filled,
}

impl HealingStage {
    /// As people read it, and as it is sent.
    pub fn name(self) -> &'static str {
        match self {
            HealingStage::Compared => "compared",
            HealingStage::CatchingUp => "catching up",
            HealingStage::Filled => "filled",
        }
    }
    /// The stage with this name.
    pub fn by_name(name: &str) -> Option<Self> {
        [HealingStage::Compared, HealingStage::CatchingUp, HealingStage::Filled].into_iter().find(|s| s.name() == name)
    }
}

/// How far a drive is with getting what it lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Healing {
    pub stage: HealingStage,
    pub permille: u32,
    pub seconds_left: Option<u64>,
}

impl Healing {
    /// The beginning of a stage.
    pub fn begun(stage: HealingStage) -> Self {
        Healing { stage, ..Healing::default() }
    }
}

impl std::fmt::Display for Healing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "rebuilding from the other drives: {}.{} %", self.permille / 10, self.permille % 10)?;
        self.seconds_left.map_or(Ok(()), |seconds| write!(f, ", about {seconds} s left"))
    }
}

/// What is in a slot.
#[derive(Clone)]
pub enum Occupant {
    /// No drive that can be used, and why.
    Nobody { why: String },
    /// A drive that is being filled: it takes writes, but nothing follows from what it lacks.
    Joining { drive: Arc<dyn Drive>, healing: Healing },
    /// A drive whose answers count. `healing`: it may lack something.
    Voting { drive: Arc<dyn Drive>, healing: Option<Healing> },
}

/// One place in the set.
pub struct DriveSlot {
    slot: usize,
    source: Arc<dyn DriveSource>,
    occupant: RwLock<Occupant>,
    /// Writes that its drives missed, or may have.
    missed: AtomicU64,
    /// Followed by readers while no drive votes here; it never moves.
    idle: watch::Sender<Lsn>,
}

impl DriveSlot {
    /// The slot with what `source` gave at first.
    pub fn new(slot: usize, source: Arc<dyn DriveSource>, opened: Result<Arc<dyn Drive>, OpenError>) -> DriveSlot {
        let (occupant, missed) = (RwLock::new(Occupant::of(opened)), AtomicU64::new(0));
        DriveSlot { slot, source, occupant, missed, idle: watch::Sender::new(0) }
    }

    /// Where its drives come from.
    pub fn source(&self) -> &Arc<dyn DriveSource> {
        &self.source
    }

    fn read(&self) -> RwLockReadGuard<'_, Occupant> {
        self.occupant.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is in it now.
    pub fn occupant(&self) -> Occupant {
        self.read().clone()
    }

    /// Replaces what is in it. Requests that are under way end with the former drive.
    pub fn occupy(&self, occupant: Occupant) {
        *self.occupant.write().unwrap_or_else(PoisonError::into_inner) = occupant;
    }

    /// Its drive, if that votes and may lack something.
    pub fn lagging(&self) -> Option<Arc<dyn Drive>> {
        match &*self.read() {
            Occupant::Voting { drive, healing: Some(_) } => Some(drive.clone()),
            _ => None,
        }
    }

    /// How many writes its drives have missed, or may have.
    pub fn missed(&self) -> u64 {
        self.missed.load(Ordering::Acquire)
    }

    /// Shows how far its drive is, unless there is another one by now.
    pub fn show(&self, of: &Arc<dyn Drive>, permille: u32, seconds_left: Option<u64>) {
        match &mut *self.occupant.write().unwrap_or_else(PoisonError::into_inner) {
            Occupant::Voting { drive, healing: Some(healing) } | Occupant::Joining { drive, healing }
                if Arc::ptr_eq(drive, of) =>
            {
                *healing = Healing { permille, seconds_left, ..*healing };
            }
            _ => {}
        }
    }

    /// Its drive has everything, if it is still this one and has missed no more writes than these.
    pub fn set_whole(&self, of: &Arc<dyn Drive>, missed: u64) {
        if let Occupant::Voting { drive, healing } = &mut *self.occupant.write().unwrap_or_else(PoisonError::into_inner)
            && Arc::ptr_eq(drive, of)
            && self.missed() == missed
        {
            *healing = None;
        }
    }

    fn offline(&self, why: String) -> Error {
        Error::Offline { slot: self.slot, why }
    }

    /// The drive whose answers count.
    fn voter(&self) -> Result<Arc<dyn Drive>, Error> {
        match &*self.read() {
            Occupant::Voting { drive, .. } => Ok(drive.clone()),
            Occupant::Joining { healing, .. } => Err(self.offline(healing.to_string())),
            Occupant::Nobody { why } => Err(self.offline(why.clone())),
        }
    }

    /// The drive that takes writes.
    fn writer(&self) -> Result<Arc<dyn Drive>, Error> {
        match &*self.read() {
            Occupant::Voting { drive, .. } | Occupant::Joining { drive, .. } => Ok(drive.clone()),
            Occupant::Nobody { why } => Err(self.offline(why.clone())),
        }
    }
}

impl Occupant {
    /// What is in a slot after its source was opened.
    pub fn of(opened: Result<Arc<dyn Drive>, OpenError>) -> Occupant {
        match opened {
            Ok(drive) if drive.standing().joins_above.is_some() && !planted::has(Planted::BlankVotes) => {
                Occupant::Joining { drive, healing: Healing::begun(HealingStage::Filled) }
            }
            // Nobody knows yet what it missed before.
            Ok(drive) => Occupant::Voting { drive, healing: Some(Healing::default()) },
            Err(error) => Occupant::Nobody { why: error.reason() },
        }
    }
}

#[async_trait]
impl Drive for DriveSlot {
    fn slot(&self) -> usize {
        self.slot
    }
    fn incarnation(&self) -> Option<Uuid> {
        self.voter().ok()?.incarnation()
    }
    fn ceiling(&self) -> Hlc {
        self.writer().map_or(Hlc::ZERO, |drive| drive.ceiling())
    }
    fn epoch(&self) -> u64 {
        self.writer().map_or(1, |drive| drive.epoch())
    }
    fn standing(&self) -> Membership {
        self.writer().map_or_else(|_| Membership::default(), |drive| drive.standing())
    }
    async fn stand(&self, standing: Membership) -> Result<(), Error> {
        self.writer()?.stand(standing).await
    }
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, Error> {
        self.writer()?.call(request).await
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardSink>, Error> {
        self.writer()?.create_shard(blob).await
    }
    /// Also of a drive that is being filled: every block proves itself.
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, Error> {
        self.writer()?.read_shard(blob, range).await
    }
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, Error> {
        self.writer()?.shard_bytes(blob).await
    }
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), Error> {
        self.writer()?.mend_shard(blob, offset, bytes).await
    }
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error> {
        self.writer()?.check_log(after, through).await
    }
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, Error> {
        self.voter()?.read_key(bucket, key).await
    }
    async fn scan(&self, bucket: BucketId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Heads, Error> {
        self.voter()?.scan(bucket, prefix, after, limit).await
    }
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, Error> {
        self.voter()?.read_newest(bucket, key, also).await
    }
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<OlderVersions, Error> {
        self.voter()?.read_older(bucket, key, from, limit).await
    }
    async fn last_change(&self, bucket: BucketId, key: &str, version: VersionId) -> Result<Option<Logged>, Error> {
        self.voter()?.last_change(bucket, key, version).await
    }
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, Error> {
        self.voter()?.tail(bucket, after, limit).await
    }
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error> {
        self.writer()?.dropped_blobs(from, through, limit).await
    }
    async fn needs_blob(&self, blob: Uuid) -> Result<bool, Error> {
        self.voter()?.needs_blob(blob).await
    }
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error> {
        self.writer()?.dead_shard_bytes(blob).await
    }
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error> {
        self.writer()?.unnamed_blobs(folder).await
    }
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error> {
        self.writer()?.free_blobs(blobs).await
    }
    async fn release_blobs(&self, record: &Record) -> Result<(), Error> {
        self.writer()?.release_blobs(record).await
    }
    fn count(&self, bucket: BucketId) -> Count {
        self.voter().map_or_else(|_| Count::default(), |drive| drive.count(bucket))
    }
    async fn compact(&self, least_dead: f64) -> Result<bool, Error> {
        self.writer()?.compact(least_dead).await
    }
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), Error> {
        self.voter()?.refuse_through(ballot).await
    }
    async fn raise_floor(&self, floor: Ballot) -> Result<(), Error> {
        self.voter()?.raise_floor(floor).await
    }
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, Error> {
        self.voter()?.forget(floor, versions).await
    }
    fn head(&self) -> watch::Receiver<Lsn> {
        self.voter().map_or_else(|_| self.idle.subscribe(), |drive| drive.head())
    }
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn> {
        self.voter().map_or_else(|_| self.idle.subscribe(), |drive| drive.head_of(bucket))
    }
    fn health(&self) -> DriveStatus {
        match self.occupant() {
            Occupant::Voting { drive, healing } => {
                let status = drive.health();
                DriveStatus { healing: healing.filter(|_| status.offline.is_none()), ..status }
            }
            Occupant::Joining { drive, healing } => {
                let status = drive.health();
                let offline = Some(status.offline.unwrap_or_else(|| healing.to_string()));
                DriveStatus { offline, healing: Some(healing), ..status }
            }
            Occupant::Nobody { why } => DriveStatus { offline: Some(why), ..DriveStatus::default() },
        }
    }
    fn note_miss(&self, stage: HealingStage) {
        self.missed.fetch_add(1, Ordering::AcqRel);
        if let Occupant::Voting { healing, .. } = &mut *self.occupant.write().unwrap_or_else(PoisonError::into_inner)
            && healing.is_none_or(|healing| healing.stage < stage)
        {
            *healing = Some(Healing::begun(stage));
        }
    }
    fn space(&self) -> (u64, u64) {
        self.writer().map_or((0, 0), |drive| drive.space())
    }
    async fn close(&self) {
        if let Ok(drive) = self.writer() {
            drive.close().await;
        }
    }
}
