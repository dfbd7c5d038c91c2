//! [`DriveSlot`]: a fixed position in the drive set.
//!
//! The object layer always addresses the same slots, while the drive in a slot may fail, be replaced and be rebuilt at
//! run time. The engine's healer makes those transitions. Every drive in a slot has [deadlines](crate::deadline).
use super::deadline::{Kind, WatchedDrive};
use super::interface::{
    Drive, DriveMaintenance, DriveMirror, DriveRequests, OrderLease, Probe, RequestError, ShardStream, SlotSource,
    maintenance_of,
};
use super::membership::Membership;
use super::planted::{self, Planted};
use super::{Count, DriveStatus, DroppedBlob, Error, Heads, Logged, Lsn, OlderVersions, OpenError};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::RwLock;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::description::ErasedKeys;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::{Mutex, Notify, watch};
use uuid::Uuid;

/// The stage of healing for a drive that is not known to be in sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealingStage {
    /// The drive is being compared with the others, because it may have missed writes.
    #[default]
    Compared,
    /// The drive is receiving the writes that it missed. It still counts towards quorum.
    CatchingUp,
    /// The drive is new and is being rebuilt. It does not count towards quorum yet.
    Filled,
}

impl HealingStage {
    /// Returns the stage's name, as used in reports and in the private API.
    pub fn name(self) -> &'static str {
        match self {
            HealingStage::Compared => "compared",
            HealingStage::CatchingUp => "catching up",
            HealingStage::Filled => "filled",
        }
    }
    /// Looks up a healing stage by its name.
    pub fn by_name(name: &str) -> Option<Self> {
        [HealingStage::Compared, HealingStage::CatchingUp, HealingStage::Filled].into_iter().find(|s| s.name() == name)
    }
}

/// The progress of a drive's rebuild or catch-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Healing {
    pub stage: HealingStage,
    pub permille: u32,
    pub seconds_left: Option<u64>,
}

impl Healing {
    /// Returns the initial progress of a healing stage that has just begun.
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

/// The current content of a drive slot.
#[derive(Clone)]
pub enum SlotState {
    /// The slot has no usable drive, for the given reason.
    Nobody { why: String },
    /// A drive that is being rebuilt. It accepts writes, but does not count towards quorum.
    Joining { drive: Arc<dyn Drive>, healing: Healing },
    /// A drive that counts towards quorum. `healing` is set if it may have missed writes.
    Voting { drive: Arc<dyn Drive>, healing: Option<Healing> },
}

/// A slot's state, whose drive is always the one in `watched`.
struct Content {
    state: SlotState,
    watched: Option<Arc<WatchedDrive>>,
}

impl Content {
    /// Puts the drive of `state` behind deadlines. If it is the `current` drive, it keeps the ones that it has.
    fn new(slot: usize, mut state: SlotState, current: Option<Arc<WatchedDrive>>) -> Content {
        let (SlotState::Voting { drive, .. } | SlotState::Joining { drive, .. }) = &mut state else {
            return Content { state, watched: None };
        };
        let current = current.filter(|current| std::ptr::addr_eq(Arc::as_ptr(current), Arc::as_ptr(drive)));
        let watched = current.unwrap_or_else(|| Arc::new(WatchedDrive::new(slot, drive.clone())));
        *drive = watched.clone();
        Content { state, watched: Some(watched) }
    }
}

/// A fixed position in the drive set, whose drive can be replaced at run time.
pub struct DriveSlot {
    slot: usize,
    source: Arc<dyn SlotSource>,
    /// Held while a thread uses the source, so that a hung directory takes only one thread.
    source_lock: Arc<Mutex<()>>,
    content: RwLock<Content>,
    /// The number of writes that the drives in this slot have missed, or may have missed.
    missed: AtomicU64,
    /// The log head that readers watch while the slot has no voting drive. It never changes.
    idle: watch::Sender<Lsn>,
    check_requested: Notify,
}

impl DriveSlot {
    /// Creates a slot from the result of opening `source`.
    pub fn with_storage(
        slot: usize,
        source: Arc<dyn SlotSource>,
        opened: Result<Arc<dyn Drive>, OpenError>,
    ) -> DriveSlot {
        DriveSlot {
            slot,
            source,
            source_lock: Arc::default(),
            content: RwLock::new(Content::new(slot, SlotState::of(opened), None)),
            missed: AtomicU64::new(0),
            idle: watch::Sender::new(0),
            check_requested: Notify::new(),
        }
    }

    /// Asks the healer to check the slot's storage now, for example because its node has returned.
    pub fn request_check(&self) {
        self.check_requested.notify_one();
    }

    /// Waits for a call of [`request_check`](Self::request_check).
    pub async fn check_requested(&self) {
        self.check_requested.notified().await;
    }

    /// Returns the storage behind this slot.
    pub fn storage(&self) -> &Arc<dyn SlotSource> {
        &self.source
    }

    /// Runs a function of the slot's storage on a thread that may block, after all earlier ones have ended. If the future
    /// is dropped, a function that has started runs to its end.
    pub async fn with_source<T: Send + 'static>(&self, work: impl FnOnce(&dyn SlotSource) -> T + Send + 'static) -> T {
        let (source, turn) = (self.source.clone(), self.source_lock.clone().lock_owned().await);
        let work = planted::carry(move || {
            let _held_until_the_end = turn;
            work(&*source)
        });
        match tokio::task::spawn_blocking(work).await {
            Ok(done) => done,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // Only the end of the runtime cancels a blocking task, and it drops this future next.
            Err(_) => std::future::pending().await,
        }
    }

    /// Returns the slot's drive together with its deadlines.
    pub fn watched(&self) -> Option<Arc<WatchedDrive>> {
        self.content.read().watched.clone()
    }

    /// Returns the slot's current content.
    pub fn state(&self) -> SlotState {
        self.content.read().state.clone()
    }

    /// Replaces the slot's content. In-flight requests finish on the previous drive.
    pub fn set_state(&self, state: SlotState) {
        let mut content = self.content.write();
        *content = Content::new(self.slot, state, content.watched.clone());
    }

    /// Returns the slot's drive if it counts towards quorum but may have missed writes.
    pub fn lagging_drive(&self) -> Option<Arc<dyn Drive>> {
        match &self.content.read().state {
            SlotState::Voting { drive, healing: Some(_) } => Some(drive.clone()),
            _ => None,
        }
    }

    /// Returns the number of writes that drives in this slot have missed, or may have missed.
    pub fn missed(&self) -> u64 {
        self.missed.load(Ordering::Acquire)
    }

    /// Updates the healing progress of the drive `of`. Does nothing if that drive is no longer in this slot.
    pub fn set_progress(&self, of: &Arc<dyn Drive>, permille: u32, seconds_left: Option<u64>) {
        match &mut self.content.write().state {
            SlotState::Voting { drive, healing: Some(healing) } | SlotState::Joining { drive, healing }
                if Arc::ptr_eq(drive, of) =>
            {
                *healing = Healing { permille, seconds_left, ..*healing };
            }
            _ => {}
        }
    }

    /// Marks the drive `of` as in sync. Does nothing if that drive is no longer in this slot, or if the slot's count of
    /// missed writes is no longer `missed`.
    pub fn set_in_sync(&self, of: &Arc<dyn Drive>, missed: u64) {
        if let SlotState::Voting { drive, healing } = &mut self.content.write().state
            && Arc::ptr_eq(drive, of)
            && self.missed() == missed
        {
            *healing = None;
        }
    }

    fn offline(&self, why: String) -> Error {
        Error::Offline { slot: self.slot, why }
    }

    /// Returns the drive whose answers count towards quorum.
    fn voter(&self) -> Result<Arc<WatchedDrive>, Error> {
        self.drive(false)
    }

    /// Returns the drive that takes writes, which may still be being rebuilt.
    fn writer(&self) -> Result<Arc<WatchedDrive>, Error> {
        self.drive(true)
    }

    fn drive(&self, may_be_rebuilding: bool) -> Result<Arc<WatchedDrive>, Error> {
        let content = self.content.read();
        match &content.state {
            SlotState::Nobody { why } => Err(self.offline(why.clone())),
            SlotState::Joining { healing, .. } if !may_be_rebuilding => Err(self.offline(healing.to_string())),
            _ => Ok(content.watched.clone().expect("every state with a drive has a watched one")),
        }
    }
}

impl SlotState {
    /// Converts the result of opening a drive into the content of its slot.
    pub fn of(opened: Result<Arc<dyn Drive>, OpenError>) -> SlotState {
        match opened {
            Ok(drive) if drive.standing().joins_above.is_some() && !planted::has(Planted::BlankVotes) => {
                SlotState::Joining { drive, healing: Healing::begun(HealingStage::Filled) }
            }
            // It is not known yet which writes the drive has missed.
            Ok(drive) => SlotState::Voting { drive, healing: Some(Healing::default()) },
            Err(error) => SlotState::Nobody { why: error.reason() },
        }
    }
}

impl Drive for DriveSlot {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        // An empty slot reports that it is offline, as it does for requests.
        let is_remote = self.writer().is_ok_and(|drive| drive.maintenance().is_none());
        if is_remote { None } else { Some(self) }
    }
    fn note_miss(&self, stage: HealingStage) {
        self.missed.fetch_add(1, Ordering::AcqRel);
        if let SlotState::Voting { healing, .. } = &mut self.content.write().state
            && healing.is_none_or(|healing| healing.stage < stage)
        {
            *healing = Some(Healing::begun(stage));
        }
    }
}

#[isthmus_macros::delegate(self.voter()?.METHOD(ARGS).await)]
#[async_trait]
impl DriveRequests for DriveSlot {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        self.writer()?.commit(request).await
    }
    async fn stand(&self, standing: Membership) -> Result<(), RequestError> {
        self.writer()?.stand(standing).await
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError> {
        self.writer()?.create_shard(blob).await
    }
    /// This also reads from a drive that is being rebuilt, which is safe because every block has a checksum.
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError> {
        // Every GET and PUT makes this call or `read_newest`, so both skip the future that the watched drive would allocate.
        let drive = self.writer()?;
        drive.monitor().run(Kind::Read, drive.inner().read_shard(blob, range)).await
    }
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError> {
        self.writer()?.shard_bytes(blob).await
    }
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), RequestError> {
        self.writer()?.mend_shard(blob, offset, bytes).await
    }
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, RequestError>;
    async fn scan(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Heads, RequestError>;
    async fn scan_except(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        skipped: &[Range<String>],
    ) -> Result<Heads, RequestError>;
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, RequestError> {
        let drive = self.voter()?;
        drive.monitor().run(Kind::Read, drive.inner().read_newest(bucket, key, also)).await
    }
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
    async fn release_blobs(&self, record: &Record) -> Result<(), RequestError> {
        self.writer()?.release_blobs(record).await
    }
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), RequestError>;
    async fn raise_floor(&self, floor: Ballot) -> Result<(), RequestError>;
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, RequestError>;
    async fn probe(&self, probe: Probe) -> Result<(), RequestError> {
        self.writer()?.probe(probe).await
    }
    async fn order(&self, order: Bytes) -> Result<Option<(Bytes, OrderLease)>, RequestError> {
        self.writer()?.order(order).await
    }
    async fn insert_ordered(&self, request: DriveRequest, orders: &[OrderLease]) -> Result<DriveReply, RequestError> {
        self.writer()?.insert_ordered(request, orders).await
    }
}

impl DriveMirror for DriveSlot {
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
    fn count(&self, bucket: BucketId) -> Count {
        self.voter().map_or_else(|_| Count::default(), |drive| drive.count(bucket))
    }
    fn head(&self) -> watch::Receiver<Lsn> {
        self.voter().map_or_else(|_| self.idle.subscribe(), |drive| drive.head())
    }
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn> {
        self.voter().map_or_else(|_| self.idle.subscribe(), |drive| drive.head_of(bucket))
    }
    fn health(&self) -> DriveStatus {
        match self.state() {
            SlotState::Voting { drive, healing } => {
                let status = drive.health();
                DriveStatus { healing: healing.filter(|_| status.offline.is_none()), ..status }
            }
            SlotState::Joining { drive, healing } => {
                let status = drive.health();
                // A new drive that has failed is not being rebuilt.
                let progress = status.offline.is_none().then_some(healing);
                let offline = Some(status.offline.unwrap_or_else(|| healing.to_string()));
                DriveStatus { offline, healing: progress, ..status }
            }
            SlotState::Nobody { why } => DriveStatus { offline: Some(why), ..DriveStatus::default() },
        }
    }
    fn takes_writes(&self) -> bool {
        self.writer().is_ok_and(|drive| drive.takes_writes())
    }
    fn is_avoided(&self) -> bool {
        self.content.read().watched.as_ref().is_some_and(|drive| drive.is_avoided())
    }
    fn space(&self) -> (u64, u64) {
        self.writer().map_or((0, 0), |drive| drive.space())
    }
}

#[isthmus_macros::delegate(maintenance_of(&*self.writer()?)?.METHOD(ARGS).await)]
#[async_trait]
impl DriveMaintenance for DriveSlot {
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error>;
    async fn compact(&self, least_dead: f64) -> Result<bool, Error>;
    async fn erase_from_log(&self, prefix: &str, segment: u64) -> Result<Option<u64>, Error>;
    async fn erase_traces(&self, keys: &ErasedKeys, place: u64) -> Result<Option<u64>, Error>;
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error>;
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error>;
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error>;
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error>;
    async fn close(&self) {
        if let Ok(drive) = self.writer()
            && let Some(maintenance) = drive.maintenance()
        {
            maintenance.close().await;
        }
    }
}
