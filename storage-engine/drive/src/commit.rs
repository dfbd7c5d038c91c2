//! The committer: the single thread per drive that evaluates requests, appends to the commit log and updates the index.
//!
//! It uses group commit. It takes all queued requests, evaluates each against the index and the earlier changes of the
//! batch, writes them together, syncs once, and then replies. There is no batching timer, so a lone request never waits
//! for others.
pub mod queue;

use super::Error;
use super::count::BucketCounts;
use super::disk::{Disk, is_full};
use super::floor::entry_bytes;
use super::index::key::IndexedKey;
use super::index::table::RowChanges;
use super::index::{Index, Staged};
use super::interface::weight;
use super::log::records::{LARGE_SHARD_BYTES, Records};
use super::log::segment::{self, LogEntry, ShardPlaces};
use super::log::{self, CommitLog};
use super::membership::{Members, Membership};
use super::reclaim::ReclaimMessage;
use super::space::Space;
use super::state::{CLOSED, DriveState};
use super::superblock::Superblock;
use queue::Inbox;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};
use storage_model::quorum::participant::{
    DriveContext, DriveOp, DriveReply, DriveRequest, DriveVerdict, Effect, decide,
};
use storage_model::record::{BucketId, EncodedRecord};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// The most requests in one batch. It bounds the time until the first of them is answered.
const BATCH_MAX: usize = 512;
/// Bytes of inline shards after which a batch is closed.
const BATCH_BYTES: usize = 4 << 20;
/// The size of a usual log entry without its shards, rounded up.
const ENTRY_BYTES: usize = 320;
/// The most index rows that a usual log entry changes.
const ENTRY_ROWS: usize = 6;
/// The bytes of log after which the index is checkpointed, however few rows have changed. It bounds the replay at
/// startup.
const CHECKPOINT_BYTES: usize = 64 << 20;
/// An ack flag is durable at most this long after it was answered.
const ACK_FLUSH: Duration = Duration::from_millis(100);
/// The ballot ceiling is persisted this far above a promise, so that it costs at most one superblock write in this
/// time. After a crash the clock of the drive starts up to this far ahead.
const HEADROOM_MILLIS: u64 = 3_000;
/// How often the committer checks that the directory still contains the drive, even when there are no requests.
const FOLDER_CHECK: Duration = Duration::from_secs(2);
/// Records of hot keys that are kept decoded, per generation of the cache; about 2 KiB each.
const CACHED_RECORDS: usize = 512;
/// Versions of one key that are kept decoded.
const CACHED_VERSIONS: usize = 16;
/// The most keys with a promise of their own. Beyond this number, all keys promise the highest ballot, which is always
/// safe.
const PROMISES_MAX: usize = 16_384;

/// A request that is queued for the committer.
pub struct CommitJob {
    /// The request to evaluate.
    pub request: DriveRequest,
    /// The channel for the reply. The caller may have dropped its end.
    pub answer: oneshot::Sender<Result<DriveReply, Error>>,
    /// The permit for the queue capacity that this request uses. It is released when the reply is sent.
    pub room: OwnedSemaphorePermit,
}

/// A message to the committer, the thread that performs a drive's writes.
pub enum CommitMessage {
    /// Evaluate and commit a request.
    Call(CommitJob),
    /// Run a step of space reclamation.
    Reclaim(ReclaimMessage),
    /// Save this membership state in the superblock, and reply once it is durable.
    Stand(Box<Membership>, oneshot::Sender<Result<(), Error>>),
    /// Finish the queued requests, sync, save the exact ballot ceiling, and stop the committer thread.
    Close(oneshot::Sender<()>),
}

/// The state of a drive's committer thread.
pub struct Committer {
    /// The drive's directory, for error messages.
    pub dir: PathBuf,
    /// The drive's files.
    pub disk: Arc<dyn Disk>,
    /// The commit log, open for appending.
    pub log: CommitLog,
    /// The index derived from the log.
    pub index: Index,
    /// The drive's superblock, as it was last written.
    pub superblock: Superblock,
    /// The state that the committer thread shares with the drive's callers, such as whether the drive is offline.
    pub state: Arc<DriveState>,
    /// The incarnation (format ID) and synced log position of every drive in the set.
    pub members: Members,
    /// The Paxos ballots that this drive has promised since startup.
    pub promises: Promises,
    /// The number and size of each bucket's versions.
    pub buckets: BucketCounts,
    /// A cache of recently used keys.
    pub cache: KeyCache,
    /// The buckets that have changes which are not synced to disk yet. Their change feed readers are notified after the
    /// sync.
    pub unannounced: BTreeSet<BucketId>,
    /// When the directory was last verified to still contain this drive.
    pub checked_at: Instant,
    /// Whether the superblock has changes that are not urgent and have not been written yet.
    pub has_news: bool,
    /// The number of bytes written to the log since the last index checkpoint.
    pub unsaved_bytes: usize,
}

/// One effect of a batch, encoded.
struct EncodedChange {
    entry: LogEntry,
    placed: ShardPlaces,
    /// The size of the log entry without its shards.
    bytes: u64,
    staged: Staged,
}

/// The log records and pending replies of one group commit.
#[derive(Default)]
pub(super) struct CommitBatch {
    bytes: Records,
    changes: Vec<EncodedChange>,
    pub(super) rows: RowChanges,
    answers: Vec<(CommitJob, DriveVerdict)>,
    /// The highest Paxos ballot that any request in the batch promises or stores.
    pub(super) raised: Ballot,
    pub(super) needs_sync: bool,
}

impl CommitBatch {
    /// Creates an empty batch with capacity for `changes` changes and `shard_bytes` of inline shards.
    pub(super) fn with_room_for(changes: usize, shard_bytes: usize) -> Self {
        CommitBatch {
            bytes: Records::with_capacity(shard_bytes + changes * ENTRY_BYTES),
            changes: Vec::with_capacity(changes),
            rows: Vec::with_capacity(changes * ENTRY_ROWS),
            answers: Vec::with_capacity(changes),
            ..CommitBatch::default()
        }
    }
    /// Returns the number of changes in the batch.
    pub(super) fn len(&self) -> usize {
        self.changes.len()
    }
}

impl Committer {
    /// Processes requests until the drive is closed, is dropped or fails. It then closes all files of the drive, so that
    /// the disk can be unmounted.
    pub fn run(mut self, queue: &Inbox) {
        let mut patience = ACK_FLUSH;
        loop {
            let unsynced = self.state.offline().is_none() && self.log.synced() + 1 < self.log.next();
            // The timeout is halved with each batch that has only acks, so that a flag never waits longer than
            // [`ACK_FLUSH`] in total.
            patience = if unsynced { patience / 2 } else { ACK_FLUSH };
            let closing = match queue.wait(if unsynced { patience } else { FOLDER_CHECK }) {
                Ok(CommitMessage::Call(job)) => self.commit_queued(job, queue),
                Ok(CommitMessage::Stand(standing, answer)) => {
                    self.save_membership(*standing, answer);
                    None
                }
                Ok(CommitMessage::Reclaim(message)) => {
                    self.reclaim(message);
                    None
                }
                Ok(CommitMessage::Close(done)) => Some(Some(done)),
                Err(RecvTimeoutError::Timeout) => {
                    if self.is_usable() {
                        self.flush();
                    }
                    None
                }
                Err(RecvTimeoutError::Disconnected) => Some(None),
            };
            if closing.is_some() || self.state.offline().is_some() {
                self.close();
                // The receiver may be gone.
                let _ = closing.flatten().map(|done| done.send(()));
                return;
            }
        }
    }

    /// Commits `first` and all requests that wait. Returns the message to close, if one was among them.
    fn commit_queued(&mut self, first: CommitJob, queue: &Inbox) -> Option<Option<oneshot::Sender<()>>> {
        let mut bytes = weight(&first.request);
        let mut jobs = vec![first];
        let mut closing = None;
        let mut other = None;
        while closing.is_none() && other.is_none() && jobs.len() < BATCH_MAX && bytes < BATCH_BYTES {
            match queue.next() {
                Some(CommitMessage::Call(job)) => {
                    bytes += weight(&job.request);
                    jobs.push(job);
                }
                Some(message @ (CommitMessage::Stand(..) | CommitMessage::Reclaim(_))) => other = Some(message),
                Some(CommitMessage::Close(done)) => closing = Some(Some(done)),
                None => break,
            }
        }
        self.commit(jobs);
        match other {
            Some(CommitMessage::Stand(standing, answer)) => self.save_membership(*standing, answer),
            Some(CommitMessage::Reclaim(message)) => self.reclaim(message),
            _ => {}
        }
        closing
    }

    fn save_membership(&mut self, standing: Membership, answer: oneshot::Sender<Result<(), Error>>) {
        // The catch-up position of a voting drive may be written later: losing it only makes the next comparison
        // longer.
        let can_wait = standing.joins_above.is_none() && standing.filled == self.superblock.standing.filled;
        self.superblock.standing = standing;
        self.has_news = true;
        let stored = if can_wait { self.state.check_online() } else { self.store_superblock() };
        // The receiver may be gone.
        drop(answer.send(stored));
    }

    /// Whether the drive is online. If a check of its directory is due, that runs first.
    fn is_usable(&mut self) -> bool {
        self.state.offline().is_none() && (self.checked_at.elapsed() < FOLDER_CHECK || self.check_folder().is_ok())
    }

    /// Takes the drive offline if its directory, or that of its index, holds something else by now.
    fn check_folder(&mut self) -> Result<(), Error> {
        self.checked_at = Instant::now();
        // This keeps `Disk::recent_space` current on a drive without writes.
        drop(self.disk.space());
        self.superblock.check_is_in_place(&*self.disk).map_err(|what| {
            self.state.lose_folder(&format!("{} no longer contains this drive: {what}", self.dir.display()))
        })?;
        if !self.index.table.is_in_place() {
            return Err(self.state.lose_folder("the directory of its index was emptied or unmounted"));
        }
        Ok(())
    }

    /// Writes the superblock, after checking that the directory still contains this drive. Without that check, an
    /// emptied or replaced directory would look like an intact drive at the next start, and would count towards quorum
    /// although its records are gone.
    pub(super) fn store_superblock(&mut self) -> Result<(), Error> {
        self.state.check_online()?;
        self.check_folder()?;
        self.superblock.synced = self.log.synced();
        self.superblock.members = self.members.read();
        let stored = self.superblock.store(&*self.disk);
        self.has_news = false;
        stored.map_err(|e| self.state.write_failed("cannot write the superblock", e.into()))
    }

    fn commit(&mut self, jobs: Vec<CommitJob>) {
        self.is_usable();
        if let Some(why) = self.state.offline() {
            return jobs
                .into_iter()
                .for_each(|job| answer(job, Err(Error::Offline { slot: self.state.slot, why: why.clone() })));
        }
        let epoch = jobs.iter().map(|j| j.request.epoch).max().unwrap_or(0);
        if epoch > self.superblock.epoch {
            // A newer epoch must be durable before any request is evaluated under it.
            self.superblock.epoch = epoch;
            if self.store_superblock().is_err() {
                return self.commit(jobs);
            }
        }
        let mut batch = self.evaluate_requests(jobs);
        match self.write(&mut batch) {
            Ok(()) => {
                self.cache.trim(batch.changes.len());
                self.reply(batch);
            }
            Err(_) => {
                // The cache may contain changes that were not written; the index never does.
                self.cache = KeyCache::default();
                let error = || self.state.check_online().err().unwrap_or(Error::Full { slot: self.state.slot });
                batch.answers.into_iter().for_each(|(job, _)| answer(job, Err(error())));
            }
        }
    }

    /// Evaluates the requests one by one, without writing anything yet.
    fn evaluate_requests(&mut self, jobs: Vec<CommitJob>) -> CommitBatch {
        let copied = jobs.iter().map(|job| weight(&job.request)).filter(|bytes| *bytes < LARGE_SHARD_BYTES);
        let mut batch = CommitBatch::with_room_for(jobs.len(), copied.sum());
        let needs_space = jobs.iter().any(|job| needs_new_space(&job.request));
        let space = if needs_space { self.disk.space().ok().map(Space::from) } else { None };
        for mut job in jobs {
            if space.is_some_and(|space| is_refused(&job.request, space)) {
                answer(job, Err(Error::Full { slot: self.state.slot }));
                continue;
            }
            match self.evaluate_request(&mut job.request, &mut batch) {
                Ok(verdict) => batch.answers.push((job, verdict)),
                Err(e) => answer(job, Err(self.damaged(&e))),
            }
        }
        batch
    }

    fn evaluate_request(
        &mut self,
        request: &mut DriveRequest,
        batch: &mut CommitBatch,
    ) -> Result<DriveVerdict, crate::index::Error> {
        let key = (request.bucket, std::mem::take(&mut request.key));
        let held = self.cache.load(&self.index, &key, request.op.version())?;
        held.view.gc_floor = self.superblock.gc_floor;
        let context = DriveContext {
            epoch: self.superblock.epoch,
            promise: self.promises.of(&key),
            ceiling_at_start: self.promises.floor,
            place: match &request.op {
                DriveOp::Join { version, .. } => held.feed.get(&version.id).copied().unwrap_or(0),
                _ => 0,
            },
        };
        let decision = decide(&held.view, &context, request);
        if let Some(promise) = decision.promise {
            batch.raised = batch.raised.max(promise);
            self.promises.raise(key.clone(), promise);
        }
        if let Some(effect) = decision.effect {
            match &effect {
                Effect::Put { record, .. } => batch.raised = batch.raised.max(record.ballot),
                // The next process must order and date its writes after this change too.
                Effect::Join { record } => batch.raised = batch.raised.max(record.changed_at()),
                _ => {}
            }
            batch.needs_sync |= !matches!(request.op, DriveOp::Ack { .. } | DriveOp::Settle { .. });
            let entry = LogEntry { bucket: key.0, key: key.1, effect };
            let lsn = self.log.next() + batch.changes.len() as u64;
            self.index.add_next(&entry, held)?;
            let id = entry.effect.version();
            let may_delete = matches!(entry.effect, Effect::Join { .. }) && !held.view.tombstoned(id);
            let place = may_delete.then(|| held.feed.get(&id).copied()).flatten();
            let staged = Index::stage(held, lsn, &entry, &mut batch.rows);
            if let Some(place) = place.filter(|_| held.view.tombstoned(id)) {
                self.log.usage().add_tombstone(place, entry_bytes(&held.view, id));
            }
            self.encode(batch, entry, staged);
        }
        Ok(decision.verdict)
    }

    pub(super) fn encode(&self, batch: &mut CommitBatch, entry: LogEntry, staged: Staged) {
        let lsn = self.log.next() + batch.changes.len() as u64;
        let unsynced = u32::try_from(lsn - self.log.synced() - 1).expect("acks are synced within 100 ms");
        let begin = batch.bytes.size();
        let placed = segment::encode(&mut batch.bytes, self.log.incarnation(), lsn, unsynced, &entry);
        let shards: usize = placed.shards.iter().map(|(_, _, len)| len).sum();
        let bytes = (batch.bytes.size() - begin - segment::HEADER - shards) as u64;
        batch.changes.push(EncodedChange { entry, placed, bytes, staged });
    }

    /// Writes the batch, makes it durable and applies it to the index. After an error, the drive is full or offline.
    pub(super) fn write(&mut self, batch: &mut CommitBatch) -> Result<(), Error> {
        self.promises.highest = self.promises.highest.max(batch.raised);
        if batch.raised > self.superblock.ceiling {
            self.superblock.ceiling = Hlc::from_millis(batch.raised.millis() + HEADROOM_MILLIS);
            self.store_superblock()?;
            self.state.set_ceiling(self.superblock.ceiling);
        }
        if batch.changes.is_empty() {
            return Ok(());
        }
        self.raise_format(batch)?;
        let at = self.log.append(&batch.bytes, batch.changes.len() as u64);
        let at = at.map_err(|e| self.state.write_failed("cannot write the commit log", e))?;
        if batch.needs_sync {
            let started = Instant::now();
            self.log.sync().map_err(|e| self.state.write_failed("cannot sync the commit log", e))?;
            self.state.fsync_seconds.observe(started.elapsed().as_secs_f64());
            self.state.group_records.observe(batch.changes.len() as f64);
            batch.changes.iter().for_each(|change| self.uncache(change, at));
        }
        self.unannounced.extend(batch.changes.iter().map(|change| change.entry.bucket));
        // A batch with only acks is applied before its sync, because the flag only repeats what other logs hold
        // durably.
        let mut rows = std::mem::take(&mut batch.rows);
        for change in &batch.changes {
            Index::stage_shards(&change.entry, &change.placed, at, &mut rows);
            self.log.usage().count(at.0, &change.entry, change.bytes, change.staged.replaced);
            self.buckets.add(change.entry.bucket, change.staged.grown);
        }
        self.apply(rows)?;
        self.announce();
        self.unsaved_bytes += batch.bytes.size();
        if self.unsaved_bytes >= CHECKPOINT_BYTES && self.index.save_soon() {
            self.unsaved_bytes = 0;
        }
        Ok(())
    }

    /// Drops large shards from the kernel's cache that nobody is about to read: parity, and those of replicas.
    fn uncache(&self, change: &EncodedChange, (segment, at): (u64, u64)) {
        let Effect::Put { record, .. } = &change.entry.effect else { return };
        for (id, offset, len) in change.placed.shards.iter().filter(|(.., len)| *len >= LARGE_SHARD_BYTES) {
            let is_parity = record.blobs.iter().any(|blob| blob.id == *id && blob.has_parity_on(self.state.slot));
            if is_parity || record.is_likely_a_replica() {
                self.disk.uncache(&log::name(segment), at + *offset as u64..at + (offset + len) as u64);
            }
        }
    }

    /// Raises the format version before the first record that earlier releases would misread, so that they refuse the
    /// drive.
    fn raise_format(&mut self, batch: &CommitBatch) -> Result<(), Error> {
        let Superblock { is_encrypted, has_stand_ins, has_short_records, has_pools, .. } = &mut self.superblock;
        let kinds: [(&mut bool, fn(&EncodedRecord) -> bool); 4] = [
            (has_pools, |record| record.is_pool_map()),
            (is_encrypted, |record| record.is_encrypted()),
            (has_stand_ins, |record| record.is_stand_in()),
            (has_short_records, EncodedRecord::has_short_form),
        ];
        let mut is_raised = false;
        for (has_kind, is_of_kind) in kinds {
            if !*has_kind && batch.changes.iter().any(|change| change.entry.effect.brings(is_of_kind)) {
                (*has_kind, is_raised) = (true, true);
            }
        }
        if is_raised { self.store_superblock() } else { Ok(()) }
    }

    /// Writes rows to the index, and records that the index is up to date with the commit log.
    pub(super) fn apply(&self, mut rows: RowChanges) -> Result<(), Error> {
        Index::stage_counts(self.log.usage(), &self.buckets, &mut rows);
        let applied = self.index.commit(rows, self.log.next() - 1);
        // The log is intact, so opening the drive again restores the index.
        applied.map_err(|e| self.state.lose_folder(&format!("cannot update the index: {e}")))
    }

    /// Advances the log's head to the last durable record, and notifies the change feed readers of the buckets that
    /// have changed.
    fn announce(&mut self) {
        let synced = self.log.synced();
        if self.state.head.send_if_modified(|head| std::mem::replace(head, synced) != synced) {
            // The slot may have a new drive by now, if this one hung in its sync.
            if self.state.offline().is_none() {
                self.members.set(self.state.slot, self.superblock.incarnation, synced);
            }
            self.state.listeners.notify(&std::mem::take(&mut self.unannounced), synced);
        }
    }

    fn reply(&self, batch: CommitBatch) {
        let (incarnation, epoch) = (self.superblock.incarnation, self.superblock.epoch);
        for (job, verdict) in batch.answers {
            let voting = self.superblock.standing.joins_above.is_none_or(|floor| began_above(&job.request, floor));
            answer(job, Ok(DriveReply { incarnation, epoch, voting, verdict }));
        }
    }

    pub(super) fn flush(&mut self) {
        match self.log.sync() {
            Ok(()) => self.announce(),
            Err(e) => _ = self.state.write_failed("cannot sync the commit log", e),
        }
    }

    /// Syncs and saves the drive's state for a clean shutdown. After a failure it writes nothing, because the disk's
    /// contents are unknown.
    fn close(&mut self) {
        let exact = self.promises.highest.max(self.promises.floor);
        if self.state.offline().is_none() && self.check_folder().is_ok() {
            self.flush();
            if exact < self.superblock.ceiling || self.superblock.synced < self.log.synced() || self.has_news {
                self.superblock.ceiling = exact.min(self.superblock.ceiling);
                // If this fails, the old ceiling stays, which is above every promise.
                drop(self.store_superblock());
            }
            // If this fails, the next start replays more.
            drop(self.index.save());
        }
        self.index.close();
        self.state.set_ceiling(exact.min(self.state.ceiling()));
        self.state.go_offline(CLOSED);
        self.disk.close();
    }
}

impl DriveState {
    /// Returns the error for a failed write, and takes the drive offline unless nothing was written. A copy-on-write file
    /// system needs space even to overwrite. Its disk is sound, so the drive may then be opened again.
    pub(crate) fn write_failed(&self, what: &str, error: log::Error) -> Error {
        match error {
            log::Error::Full => Error::Full { slot: self.slot },
            log::Error::Io(error) if is_full(&error) => self.lose_folder(&format!("{what}: {error}")),
            log::Error::Io(error) => self.go_offline(&format!("{what}: {error}")),
        }
    }
    /// Returns the error for a failed read. A failed index says nothing about the data, so the drive is then opened again.
    pub(crate) fn read_failed(&self, index: &Index, error: &dyn std::fmt::Display) -> Error {
        let what = error.to_string();
        if index.table.has_failed() { self.lose_folder(&what) } else { Error::Corrupt { slot: self.slot, what } }
    }
}

/// Whether the request needs space that a full drive refuses. Deletes never do: markers and purges use the reserve,
/// for without them no space could ever be freed.
fn needs_new_space(request: &DriveRequest) -> bool {
    match &request.op {
        DriveOp::Insert { record, shards } if record.bucket.is_shadow() && !shards.is_empty() => true,
        DriveOp::Accept { record, .. } | DriveOp::Forward { record, .. } | DriveOp::Insert { record, .. } => {
            !record.may_use_reserve()
        }
        _ => false,
    }
}

/// Whether a drive with this space has no room for the request. A restore must work on the store that an attack has filled.
fn is_refused(request: &DriveRequest, space: Space) -> bool {
    if !space.is_full() || !needs_new_space(request) {
        return false;
    }

    let helps_recovery = matches!(&request.op, DriveOp::Accept { record, .. } | DriveOp::Forward { record, .. } if record.helps_recovery());
    !(helps_recovery && space.fits_restores())
}

/// Whether the request is about a write attempt above this ballot. Such an attempt began after the slot's previous
/// drive was gone, so the reply of the drive that is being rebuilt counts towards quorum.
fn began_above(request: &DriveRequest, floor: Ballot) -> bool {
    match &request.op {
        DriveOp::Accept { record, .. } | DriveOp::Forward { record, .. } => record.ballot > floor,
        DriveOp::Fence { ballot, .. } => *ballot > floor,
        _ => false,
    }
}

fn answer(job: CommitJob, reply: Result<DriveReply, Error>) {
    // The receiver may be gone; the decision is valid anyway.
    drop(job.answer.send(reply));
    drop(job.room);
}

type KeyName = (BucketId, String);

/// The Paxos promises that a drive has made since startup. For each key, this is the ballot below which the drive
/// refuses writes. When per-key entries are evicted, the promise that applies to all keys (`floor`) is raised to the
/// highest of them.
pub struct Promises {
    by_key: BTreeMap<KeyName, Ballot>,
    /// The ballot below which the drive refuses writes to any key.
    pub floor: Ballot,
    /// The highest ballot promised or stored since startup.
    pub highest: Ballot,
}

impl Promises {
    /// Creates the initial promises. At startup, the drive's saved ballot ceiling counts as promised for every key
    /// (commit protocol rule 9).
    pub fn new(ceiling: Ballot) -> Self {
        Promises { by_key: BTreeMap::new(), floor: ceiling, highest: ceiling }
    }
    fn of(&self, key: &KeyName) -> Ballot {
        self.by_key.get(key).copied().unwrap_or(Ballot::ZERO)
    }
    fn raise(&mut self, key: KeyName, to: Ballot) {
        if self.by_key.len() >= PROMISES_MAX && !self.by_key.contains_key(&key) {
            self.floor = self.floor.max(self.by_key.values().copied().max().unwrap_or(Ballot::ZERO));
            self.by_key.clear();
        }
        let promise = self.by_key.entry(key).or_default();
        *promise = (*promise).max(to);
    }
}

/// A cache of decoded keys, which includes the changes of the current batch. It has two generations: when the newer one
/// is full, the older one is evicted.
#[derive(Default)]
pub struct KeyCache {
    young: HashMap<KeyName, IndexedKey>,
    old: HashMap<KeyName, IndexedKey>,
    records: usize,
    /// Keys with many versions that the current batch read.
    spread: Vec<KeyName>,
}

impl KeyCache {
    /// Loads the state of a key for modification. For a key with many versions, it includes at least the given version.
    pub fn load(
        &mut self,
        index: &Index,
        key: &KeyName,
        version: VersionId,
    ) -> Result<&mut IndexedKey, crate::index::Error> {
        let held = match self.young.entry(key.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let held = self.old.remove(key).map_or_else(|| index.load_version(key.0, &key.1, version), Ok)?;
                self.records += 1 + held.view.records.len();
                place.insert(held)
            }
        };
        if held.is_spread {
            self.spread.push(key.clone());
            index.add_version(key.0, &key.1, version, held)?;
            for copy in if version.is_null() { held.view.guarded_null_copies() } else { Vec::new() } {
                index.add_version(key.0, &key.1, copy, held)?;
            }
        }
        Ok(held)
    }
    /// Evicts keys that were not used recently, after `changes` were written. Do not call it in the middle of a batch,
    /// because the batch's changes exist only in this cache.
    pub fn trim(&mut self, changes: usize) {
        // Without this, the cache would keep more and more versions of a hot key.
        for key in std::mem::take(&mut self.spread) {
            if self.young.get(&key).is_some_and(|held| held.read.len() > CACHED_VERSIONS) {
                self.young.remove(&key);
            }
        }
        self.records += changes;
        if self.records > CACHED_RECORDS {
            self.records = 0;
            std::mem::swap(&mut self.old, &mut self.young);
            self.young.clear();
        }
    }
}
