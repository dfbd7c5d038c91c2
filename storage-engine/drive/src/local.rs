//! [`LocalDrive`]: a drive that this process runs, backed by a directory or by memory.
//!
//! At startup it replays the log, removes orphaned shard files and starts the committer thread. It then queues writes
//! for the committer and serves reads itself. Protocol decisions are left to the committer
//! ([`storage_model::quorum::participant`]).
use super::commit::queue::{Ended, Queue, queue};
use super::commit::{CommitJob, CommitMessage, Committer, KeyCache, Promises};
use super::count::{BucketCounts, Count};
use super::deadline::empty_read;
use super::disk::{Disk, SHORT_READ_BYTES};
use super::floor::FloorMessage;
use super::index::table::RowTable;
use super::index::{self, Index, Locator};
use super::interface::{
    Drive, DriveMaintenance, DriveMirror, DriveRequests, JoinPlan, Probe, RequestError, ShardStream, SlotSource, weight,
};
use super::log::usage::SegmentUsage;
use super::log::{self, CommitLog, LogLayout, SEGMENT_BYTES, recover};
use super::membership::{Members, Membership};
use super::planted::{self, Planted};
use super::progress::Progress;
use super::shard::{OrphanSearch, ShardFiles, shard_name};
use super::space::Space;
use super::state::{CLOSED, DriveState};
use super::superblock::Superblock;
use super::{
    DriveStartError, DriveStatus, DroppedBlob, Error, Heads, HealingStage, Logged, Lsn, OlderVersions, OpenError,
    mounts,
};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Weak};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::description::ErasedKeys;
use storage_model::record::{BucketId, Recent, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::{spawn_blocking, yield_now};
use uuid::Uuid;

/// The capacity of the committer's queue, in units of 4 KiB and one per request. At most 4 MiB of shards wait per
/// drive.
const QUEUE_ROOM: u32 = 1_024;
const ROOM_BYTES: usize = 4 << 10;
/// Reads up to this size run on the async thread if the kernel has the bytes in memory: a piece of a stripe over four data
/// drives is copied in less time than a hop to another thread takes. Longer ones would hold the thread up.
const READ_INLINE: usize = 260 << 10;
/// How often a short read tries the page cache before it moves to another thread. The first try makes the kernel fetch
/// the bytes, and on a busy store they have often arrived once the other tasks have run.
const CACHED_READ_TRIES: usize = 4;
/// A reader of the feed that is at most this many log records behind reads on the async thread: such recent changes
/// are usually in memory, and a hop to another thread for each drive would cost more. So does the reader of a quiet bucket.
const TAIL_INLINE: Lsn = 32;
/// Index rows gathered during replay before they are written.
const REPLAY_ROWS: usize = 4_096;

/// A handle to a drive that this process runs. Cheap to clone.
#[derive(Clone)]
pub struct LocalDrive(Arc<OpenDrive>);

struct OpenDrive {
    incarnation: Uuid,
    /// The drive's epoch when it was opened.
    epoch: u64,
    standing: Mutex<Membership>,
    files: ShardFiles,
    orphans: Arc<Mutex<OrphanSearch>>,
    index: Index,
    /// A view of the index whose reads fail instead of blocking on the disk.
    cached: Index,
    usage: SegmentUsage,
    shared: SharedByDrives,
    /// Held during a compaction, so that an erasure does not read a segment that is being deleted.
    compacting: tokio::sync::Mutex<()>,
    /// The number of drives in this drive's erasure set.
    drives_in_set: u8,
    buckets: BucketCounts,
    queue: Queue,
    room: Arc<Semaphore>,
    /// The lock file, which the committer thread keeps open until it ends.
    lock: Weak<File>,
    /// The device number of the drive's file system.
    device: Option<u64>,
}

/// The caches and settings that all drives of a process share.
#[derive(Clone)]
pub struct SharedByDrives {
    pub members: Members,
    /// The cache of decoded records. It is shared because all drives store the same records.
    pub recent: Recent,
    /// The maximum size of a log segment.
    pub segment_bytes: u64,
    /// A lock that a drive holds while it uses the last of its free space for compaction, so that only one drive does
    /// so at a time.
    pub last_space: Arc<tokio::sync::Mutex<()>>,
}
impl Default for SharedByDrives {
    fn default() -> Self {
        SharedByDrives {
            members: Members::default(),
            recent: Recent::default(),
            segment_bytes: SEGMENT_BYTES,
            last_space: Arc::default(),
        }
    }
}

/// A function that opens the index's table. With `true`, it first deletes the existing index.
type OpenTable<'a> = &'a dyn Fn(bool) -> Result<Arc<dyn RowTable>, index::Error>;

impl LocalDrive {
    /// Replays the commit log and starts the committer thread. `dir` identifies the drive in log messages.
    ///
    /// # Errors
    /// The log or the index cannot be read or written.
    pub fn start(
        dir: &Path,
        disk: Arc<dyn Disk>,
        superblock: Superblock,
        table: OpenTable<'_>,
        shared: &SharedByDrives,
        lock: Option<Arc<File>>,
    ) -> Result<Self, DriveStartError> {
        let segment_bytes = shared.segment_bytes.min(Space::from(disk.space()?).segment_bytes());
        let shared = SharedByDrives { segment_bytes, ..shared.clone() };
        let Replayed { index, log, buckets } = replay(dir, &disk, &superblock, table, &shared)?;
        let orphans = OrphanSearch::start(&*disk, &index, superblock.generation)?;
        let (slot, incarnation) = (usize::from(superblock.slot), superblock.incarnation);
        let members = shared.members.clone();
        members.set(slot, incarnation, log.synced());
        let state =
            Arc::new(DriveState::new(slot, log.synced(), superblock.ceiling, superblock.gc_floor).in_directory(dir));
        let (queue, waiting) = queue();
        let drive = OpenDrive {
            compacting: Default::default(),
            incarnation,
            epoch: superblock.epoch,
            standing: Mutex::new(superblock.standing.clone()),
            files: ShardFiles { disk: disk.clone(), state: state.clone() },
            orphans: Arc::new(Mutex::new(orphans)),
            index: index.clone(),
            cached: index.cached(),
            usage: log.usage().clone(),
            shared,
            drives_in_set: superblock.drives,
            buckets: buckets.clone(),
            queue,
            room: Arc::new(Semaphore::new(QUEUE_ROOM as usize)),
            lock: lock.as_ref().map(Arc::downgrade).unwrap_or_default(),
            device: lock.as_ref().and_then(|lock| mounts::device(dir, lock)),
        };
        let promises = Promises::new(superblock.ceiling);
        let (cache, unannounced) = (KeyCache::default(), BTreeSet::new());
        let (dir, checked_at) = (dir.to_path_buf(), std::time::Instant::now());
        let committer = Committer {
            dir,
            disk,
            log,
            index,
            superblock,
            state,
            members,
            promises,
            buckets,
            cache,
            unannounced,
            checked_at,
            has_news: false,
            unsaved_bytes: 0,
        };
        // The committer has its own thread, because it blocks in fdatasync most of the time, for as long as the drive
        // is open.
        #[allow(clippy::disallowed_methods)]
        std::thread::Builder::new().name(format!("drive-{slot}")).spawn(move || {
            committer.run(&waiting);
            // Dropping the file would unlock it too, but not while a child process shares it.
            drop(lock.map(|lock| lock.unlock()));
        })?;
        Ok(LocalDrive(Arc::new(drive)))
    }

    /// Returns the number and size of the versions in every bucket.
    pub fn counts(&self) -> Vec<(BucketId, Count)> {
        self.0.buckets.all()
    }

    /// Returns the state that the drive shares with its committer.
    pub fn state(&self) -> &DriveState {
        &self.0.files.state
    }

    /// Returns the index, to which only the committer may write.
    pub fn index(&self) -> &Index {
        &self.0.index
    }
    pub(super) fn files(&self) -> &ShardFiles {
        &self.0.files
    }
    pub(super) fn usage(&self) -> &SegmentUsage {
        &self.0.usage
    }
    pub(super) fn shared(&self) -> &SharedByDrives {
        &self.0.shared
    }
    pub(super) fn drives_in_set(&self) -> u8 {
        self.0.drives_in_set
    }
    pub(super) fn id(&self) -> Uuid {
        self.0.incarnation
    }
    /// Returns the error for a request to a committer that has ended, because the drive was closed or has failed.
    pub(super) fn closed(&self) -> Error {
        let why = self.state().offline().map_or(CLOSED, String::as_str);
        Error::Offline { slot: self.state().slot, why: why.into() }
    }
    pub(super) fn send(&self, message: CommitMessage) -> Result<(), Error> {
        self.0.queue.send(message).map_err(|Ended| self.closed())
    }

    /// Runs a small index lookup. It runs on the current thread if the rows are cached, and otherwise on a blocking
    /// thread.
    pub(super) async fn look_up<T: Send + 'static>(
        &self,
        read: impl Fn(&Index) -> Result<T, index::Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.state().check_online()?;
        for _ in 0..CACHED_READ_TRIES {
            match read(&self.0.cached) {
                Err(index::Error::Uncached) => yield_now().await,
                found => return found.map_err(|e| self.corrupt(&e)),
            }
        }
        self.wait_for_index(read).await
    }

    /// Reads rows on a thread that may block.
    async fn wait_for_index<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Index) -> Result<T, index::Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.state().check_online()?;
        let index = self.0.index.clone();
        self.0.files.blocking(move |_| read(&index)).await.map_err(|e| self.corrupt(&e))
    }

    /// Returns the file that holds a byte range of a shard, and that range's position in the file.
    async fn locate(&self, blob: Uuid, range: Range<u64>) -> Result<(String, Range<u64>), Error> {
        match self.look_up(move |index| index.locate(blob)).await? {
            None => Err(Error::NoShard { slot: self.slot(), blob }),
            Some(Locator::Log { len, .. }) if range.end > u64::from(len) => {
                Err(self.corrupt(&format!("shard {blob} (truncated)")))
            }
            Some(Locator::Log { segment, offset, .. }) => {
                Ok((log::name(segment), offset + range.start..offset + range.end))
            }
            Some(Locator::File) => Ok((shard_name(blob), range)),
        }
    }

    pub(super) fn corrupt(&self, e: &dyn std::fmt::Display) -> Error {
        self.state().read_failed(&self.0.index, e)
    }
}

/// The commit log after its replay, with the state that is derived from it.
struct Replayed {
    index: Index,
    log: CommitLog,
    buckets: BucketCounts,
}

/// Brings the index up to the end of the log. An index that cannot be opened or read, or that is ahead of the log (a
/// power cut can lose the last acks), is deleted and rebuilt.
fn replay(
    dir: &Path,
    disk: &Arc<dyn Disk>,
    superblock: &Superblock,
    table: OpenTable<'_>,
    shared: &SharedByDrives,
) -> Result<Replayed, DriveStartError> {
    let index = |table| Index::new(table, shared.recent.clone());
    let catch_up = |index| catch_up(dir, disk, superblock, shared.segment_bytes, index);
    match table(false).map_err(DriveStartError::from).and_then(|t| catch_up(index(t))) {
        Ok(Some(done)) => return Ok(done),
        Err(error @ (DriveStartError::Log(_) | DriveStartError::Index(index::Error::Full))) => return Err(error),
        Ok(None) | Err(_) => {
            tracing::info!(drive = %dir.display(), "Rebuilding the drive's index from its commit log.")
        }
    }
    let rebuilt = catch_up(index(table(true)?))?;
    Ok(rebuilt.expect("an empty index is not ahead of a log"))
}

/// Applies the log records that the index lacks. Returns `None` if the index is ahead of the log, or too far behind.
fn catch_up(
    dir: &Path,
    disk: &Arc<dyn Disk>,
    superblock: &Superblock,
    segment_bytes: u64,
    index: Index,
) -> Result<Option<Replayed>, DriveStartError> {
    let (applied, mut progress) = (index.applied()?, Progress::new(dir));
    let catalog = recover::list(&**disk, superblock.incarnation, &mut progress)?;
    let (freed, mut unfinished) = (catalog.gaps.records(), index.interrupted_replay()?);
    // A checkpoint that is older than what was freed may have versions whose deletes are no longer in the log, unless it was
    // made from the log as it is now.
    let is_too_old = (1..catalog.gaps.last_record()).contains(&applied) && unfinished != Some(freed);
    if is_too_old && !planted::has(Planted::NoCheckpoint) {
        return Ok(None);
    }
    let (mut cache, mut rows, mut last) = (KeyCache::default(), Vec::new(), applied);
    let (usage, buckets) = (SegmentUsage::new(index.dead_bytes()?), BucketCounts::new(index.counts()?));
    let layout = LogLayout { incarnation: superblock.incarnation, segment_bytes };
    let apply = |found: recover::ReplayedRecord| -> Result<(), DriveStartError> {
        let key = (found.entry.bucket, found.entry.key.clone());
        let held = cache.load(&index, &key, found.entry.effect.version())?;
        index.add_next(&found.entry, held)?;
        let staged = Index::stage(held, found.lsn, &found.entry, &mut rows);
        Index::stage_shards(&found.entry, &found.placed, (found.segment, found.offset), &mut rows);
        usage.count(found.segment, &found.entry, found.bytes, staged.replaced);
        buckets.add(found.entry.bucket, staged.grown);
        last = found.lsn;
        if rows.len() >= REPLAY_ROWS {
            Index::stage_counts(&usage, &buckets, &mut rows);
            rows.push((index::rows::REPLAYING.to_vec(), Some(freed.to_be_bytes().to_vec())));
            unfinished = Some(freed);
            index.commit(std::mem::take(&mut rows), last)?;
            cache.trim(REPLAY_ROWS);
        }
        Ok(())
    };
    let log = recover::replay(disk, layout, catalog, superblock.synced, applied, usage.clone(), &mut progress, apply)?;
    if log.next() <= applied {
        return Ok(None);
    }
    if last > applied || unfinished.is_some() {
        rows.extend(unfinished.map(|_| (index::rows::REPLAYING.to_vec(), None)));
        Index::stage_counts(&usage, &buckets, &mut rows);
        index.commit(rows, last)?;
        // A checkpoint keeps a process that is killed again from replaying the same records.
        index.save_soon();
    }
    Ok(Some(Replayed { index, log, buckets }))
}

impl LocalDrive {
    /// Adds the garbage collection floor to a view that was read earlier. Everything that was dropped by then is at or
    /// below it.
    fn with_gc_floor(&self, view: KeyView) -> KeyView {
        KeyView { gc_floor: self.state().gc_floor(), ..view }
    }

    async fn read_at(&self, blob: Uuid, (name, range): &(String, Range<u64>)) -> Result<Bytes, Error> {
        let len = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let looks = if len <= SHORT_READ_BYTES { CACHED_READ_TRIES } else { usize::from(len <= READ_INLINE) };
        for _ in 0..looks {
            match self.0.files.disk.read_cached(name, range.start, len) {
                Some(bytes) => return Ok(bytes.into()),
                None => yield_now().await,
            }
        }
        let (name, range) = (name.clone(), range.clone());
        self.0.files.blocking(move |files| files.read(blob, &name, range)).await
    }
}

impl Drive for LocalDrive {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        Some(self)
    }
    fn note_miss(&self, _stage: HealingStage) {}
}

#[async_trait]
impl DriveRequests for LocalDrive {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        let room = (weight(&request) / ROOM_BYTES + 1).min(QUEUE_ROOM as usize) as u32;
        let room = self.0.room.clone().acquire_many_owned(room).await.map_err(|_| self.closed())?;
        self.state().check_online()?;
        let (answer, reply) = oneshot::channel();
        self.send(CommitMessage::Call(CommitJob { request, answer, room }))?;
        Ok(reply.await.map_err(|_| self.closed())??)
    }
    async fn stand(&self, standing: Membership) -> Result<(), RequestError> {
        let (answer, stored) = oneshot::channel();
        self.send(CommitMessage::Stand(Box::new(standing.clone()), answer))?;
        stored.await.unwrap_or_else(|_| Err(self.closed()))?;
        *self.0.standing.lock() = standing;
        Ok(())
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError> {
        self.state().check_online()?;
        if Space::from(self.space()).is_full() {
            return Err(Error::Full { slot: self.slot() }.into());
        }
        Ok(self.0.files.stream(blob).await)
    }
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError> {
        let place = match self.locate(blob, range.clone()).await {
            // A shard file is not in the index until a record references it, but a forwarded write reads it before that.
            Err(absent @ Error::NoShard { .. }) => {
                return Ok(self.read_at(blob, &(shard_name(blob), range)).await.map_err(|_| absent)?);
            }
            place => place?,
        };
        let read = match self.read_at(blob, &place).await {
            // Compaction has just freed the shard's segment, so the shard has moved.
            Err(Error::NoShard { .. }) if self.locate(blob, range.clone()).await? != place => {
                self.read_at(blob, &self.locate(blob, range).await?).await
            }
            read => read,
        };
        Ok(read?)
    }
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError> {
        self.0.files.until_unwritten(blob).await;
        let len = match self.look_up(move |index| index.locate(blob)).await? {
            None => return Err(Error::NoShard { slot: self.slot(), blob }.into()),
            Some(Locator::Log { len, .. }) => len.into(),
            Some(Locator::File) => self.0.files.blocking(move |files| files.len(blob)).await?,
        };
        self.read_shard(blob, len.saturating_sub(1)..len).await.map(|_| len)
    }
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), RequestError> {
        let (name, range) = self.locate(blob, offset..offset + bytes.len() as u64).await?;
        Ok(self.0.files.blocking(move |files| files.mend(&name, range.start, &bytes)).await?)
    }
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, RequestError> {
        let newest = self.read_newest(bucket, key, &[]).await?;
        if newest.rest.is_none() {
            return Ok(newest);
        }
        // A key can have any number of versions, so this read could block the async thread for long.
        let key = key.to_owned();
        Ok(self.with_gc_floor(self.wait_for_index(move |index| index.load(bucket, &key)).await?.view))
    }
    async fn scan(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Heads, RequestError> {
        self.scan_except(bucket, prefix, after, limit, &[]).await
    }
    async fn scan_except(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        skipped: &[Range<String>],
    ) -> Result<Heads, RequestError> {
        let (prefix, after, skipped) = (prefix.to_owned(), after.map(str::to_owned), skipped.to_vec());
        let scan = move |index: &Index| index.scan_except(bucket, &prefix, after.as_deref(), limit, &skipped);
        let mut heads = self.wait_for_index(scan).await?;
        heads.gc_floor = self.state().gc_floor();
        Ok(heads)
    }
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, RequestError> {
        let (key, also) = (key.to_owned(), also.to_vec());
        Ok(self.with_gc_floor(self.look_up(move |index| index.load_newest(bucket, &key, &also)).await?))
    }
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<OlderVersions, RequestError> {
        let view = self.read_newest(bucket, key, &[]).await?;
        if view.rest.is_none() {
            return Ok(OlderVersions { view, through: None });
        }
        let key = key.to_owned();
        let OlderVersions { view, through } =
            self.wait_for_index(move |index| index.load_older(bucket, &key, from, limit)).await?;
        Ok(OlderVersions { view: self.with_gc_floor(view), through })
    }
    async fn last_change(
        &self,
        bucket: BucketId,
        key: &str,
        version: VersionId,
    ) -> Result<Option<Logged>, RequestError> {
        let key = key.to_owned();
        Ok(self.look_up(move |index| index.last_change(bucket, &key, version)).await?)
    }
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, RequestError> {
        let behind = self.state().head.borrow().saturating_sub(after);
        let read = move |index: &Index| index.tail(bucket, after, limit);
        let is_short = behind <= TAIL_INLINE || self.state().listeners.has_few_commits(bucket, after);
        let changes = if is_short { self.look_up(read).await } else { self.wait_for_index(read).await };
        Ok(changes?)
    }
    async fn needs_blob(&self, blob: Uuid) -> Result<bool, RequestError> {
        Ok(self.look_up(move |index| index.is_needed(blob)).await?)
    }
    async fn release_blobs(&self, record: &Record) -> Result<(), RequestError> {
        Ok(self.release_shards(record).await?)
    }
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), RequestError> {
        Ok(self.run_tombstone_gc_step(|answer| FloorMessage::Refuse(ballot, answer)).await?)
    }
    async fn raise_floor(&self, floor: Ballot) -> Result<(), RequestError> {
        Ok(self.run_tombstone_gc_step(|answer| FloorMessage::Raise(floor, answer)).await?)
    }
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, RequestError> {
        Ok(self.run_tombstone_gc_step(|answer| FloorMessage::Forget(floor, versions, answer)).await?)
    }
    async fn probe(&self, probe: Probe) -> Result<(), RequestError> {
        self.state().check_online()?;
        if probe == Probe::Drain {
            // The committer handles its messages in order.
            self.call(empty_read()).await?;
            self.state().drain_threads().await;
        }
        let files = self.0.files.clone();
        let probed = spawn_blocking(move || files.probe()).await.unwrap_or_else(|error| Err(error.into()));
        Ok(probed.map_err(|error| Error::Offline { slot: self.slot(), why: format!("a probe failed: {error}") })?)
    }
}

impl DriveMirror for LocalDrive {
    fn slot(&self) -> usize {
        self.state().slot
    }
    fn incarnation(&self) -> Option<Uuid> {
        Some(self.0.incarnation)
    }
    fn ceiling(&self) -> Hlc {
        self.state().ceiling()
    }
    fn epoch(&self) -> u64 {
        self.0.epoch
    }
    fn standing(&self) -> Membership {
        self.0.standing.lock().clone()
    }
    fn count(&self, bucket: BucketId) -> Count {
        self.0.buckets.of(bucket)
    }
    fn head(&self) -> watch::Receiver<Lsn> {
        self.state().head.subscribe()
    }
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn> {
        self.state().listeners.listen(bucket)
    }
    fn health(&self) -> DriveStatus {
        let state = self.state();
        DriveStatus {
            offline: state.offline().cloned(),
            slow: None,
            device: self.0.device,
            has_lost_folder: state.has_lost_folder(),
            healing: None,
            dead_log_bytes: self.0.usage.dead(),
            fsync_seconds: Some(state.fsync_seconds.read()),
            group_commit_records: Some(state.group_records.read()),
        }
    }
    fn takes_writes(&self) -> bool {
        self.state().offline().is_none()
    }
    fn is_avoided(&self) -> bool {
        false
    }
    fn space(&self) -> (u64, u64) {
        self.0.files.disk.recent_space()
    }
}

impl LocalDrive {
    /// Advances the search for shard files that no record names. Returns whether it has seen every file.
    pub(super) async fn hurry_orphan_search(&self) -> Result<bool, Error> {
        let (index, orphans) = (self.0.index.clone(), self.0.orphans.clone());
        let is_complete = self.0.files.blocking(move |files| orphans.lock().hurry(files, &index)).await;
        is_complete.map_err(|e| self.corrupt(&e))
    }
}

#[async_trait]
impl DriveMaintenance for LocalDrive {
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error> {
        self.state().check_online()?;
        let (id, usage) = (self.0.incarnation, self.0.usage.clone());
        let Some((segment, records)) = usage.segment_from(after + 1) else { return Ok(None) };
        let checked =
            self.0.files.blocking(move |files| recover::check_open(&*files.disk, id, &usage, after, through)).await;
        let damage = match checked {
            Ok(last) => return Ok(last),
            Err(fault) => self.corrupt(&format!("the commit log ({fault})")),
        };
        let _alone = self.0.compacting.lock().await;
        self.salvage(segment, damage).await.map(|()| Some(through.min(records.end - 1)))
    }
    async fn compact(&self, least_dead: f64) -> Result<bool, Error> {
        let _alone = self.0.compacting.lock().await;
        self.compact_log(least_dead).await
    }
    async fn erase_from_log(&self, prefix: &str, segment: u64) -> Result<Option<u64>, Error> {
        let _alone = self.0.compacting.lock().await;
        self.erase_segment(&ErasedKeys::new(vec![prefix.into()], true, Vec::new()), segment).await
    }
    async fn erase_traces(&self, keys: &ErasedKeys, place: u64) -> Result<Option<u64>, Error> {
        let _alone = self.0.compacting.lock().await;
        self.erase_step(keys, place).await
    }
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error> {
        self.wait_for_index(move |index| index.dropped(from, through, limit)).await
    }
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error> {
        self.measure_dead_shard(blob).await
    }
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error> {
        self.state().check_online()?;
        let (index, orphans) = (self.0.index.clone(), self.0.orphans.clone());
        let found = self.0.files.blocking(move |files| orphans.lock().step(files, &index, folder)).await;
        found.map_err(|e| self.corrupt(&e))
    }
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error> {
        self.free_shards(blobs).await
    }
    async fn close(&self) {
        let _if_abandoned = OfflineOnDrop(self.state());
        let (done, closed) = oneshot::channel();
        if self.0.queue.send(CommitMessage::Close(done)).is_ok() {
            // An error means that the committer had ended already.
            drop(closed.await);
        }
        if let Some(lock) = self.0.lock.upgrade() {
            // The committer thread unlocks it too, but only after its reply.
            drop(lock.unlock());
        }
    }
}

/// Takes a drive offline when it is dropped. A hung drive whose closing is abandoned may be replaced, so it must not
/// write anything more when its disk answers again.
struct OfflineOnDrop<'a>(&'a DriveState);

impl Drop for OfflineOnDrop<'_> {
    fn drop(&mut self) {
        self.0.go_offline(CLOSED);
    }
}

/// Storage whose drive runs in this process, so that a node can offer it to the other nodes. Its methods may block.
pub trait LocalSource: SlotSource {
    /// Reads the superblock without opening the drive.
    ///
    /// # Errors
    /// There is no intact drive.
    fn superblock(&self) -> Result<Superblock, OpenError>;
    /// Opens the existing drive, like [`SlotSource::open`].
    ///
    /// # Errors
    /// As [`SlotSource::open`].
    fn open_local(&self) -> Result<LocalDrive, OpenError>;
    /// Formats a new drive, like [`SlotSource::make`].
    ///
    /// # Errors
    /// As [`SlotSource::make`].
    fn make_local(&self, plan: JoinPlan) -> Result<LocalDrive, OpenError>;
}
