//! Stages the changes of ordered links out of sight, and publishes them in order, in whole batches.
//!
//! A link numbers the changes of a *run*, and marks where batches end. The store publishes a batch as soon as that and all earlier
//! ones are complete. Staging does not survive a restart: the link then repeats what was not published. See
//! `docs/design/ordered-replication.md`.
mod batch;
mod change;
mod log;
pub mod queue;
mod torn;

pub use storage_protocol::publication::*;

use super::replica::Replicas;
use super::replica::apply::{BytesSource, drop_description};
use super::replica::pieces::Transfer;
use crate::metadata::feed::Feed;
use crate::{Applied, Body, Error, PieceLayout};
use batch::{Batches, Target};
use change::{Change, Holders, Prepared, Storage};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use queue::{Admission, JOINED_CHANGES, Queue};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use storage_model::version::Version;
use tokio::sync::{OwnedSemaphorePermit, RwLockWriteGuard, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Staged data up to this size stays in memory, because writing it twice costs less than a system object that holds it.
const BUFFERED_BYTES_MAX: u64 = 128 << 10;
/// The data that one run, and all runs together, keep in memory. Parity comes on top.
const RUN_BUFFER_BYTES: usize = 16 << 20;
const BUFFER_BYTES: usize = 48 << 20;
/// The most changes of all runs that are staged far ahead of publication. Their records stay in memory.
const DISTANT_CHANGES_MAX: usize = 49_152;
/// The divisor of the free space that gives the most data that one run may stage.
const FREE_SPACE_PARTS: u64 = 4;
/// The most conflicts that wait for a poll.
const CONFLICTS_MAX: usize = 4_096;
/// How long a poll, or a change that arrives faster than the store publishes, waits for the next batch.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// How long a run is kept without a request.
const IDLE_MAX: Duration = Duration::from_hours(1);
/// The shortest and the longest pause between two passes of the worker.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// How long a store that is stopping waits for its batches.
const STOP_MAX: Duration = Duration::from_secs(5);

/// The ID of a run. A greater one replaces a lesser one, and the link's epoch is compared first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RunId {
    epoch: u64,
    run: u64,
}

/// The request after which a run may have something to publish.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Staged,
    /// Only a poll repeats a publication that has failed, so the link's pauses limit the attempts.
    Polled,
}

/// A sequence of changes that an ordered link has numbered consecutively.
struct Run {
    id: RunId,
    target: Target,
    /// The run's share of the memory for small data, in bytes.
    buffer: Arc<Semaphore>,
    /// Notified whenever a batch is published.
    moved: watch::Sender<()>,
    state: Mutex<RunState>,
}

struct RunState {
    queue: Queue<Arc<Change>>,
    /// Whether a task is publishing this run. There is at most one, so batches keep their order.
    is_publishing: bool,
    used_at: Instant,
    /// Why the last attempt to publish failed.
    error: Option<String>,
    /// The conflicts that the next poll reports.
    conflicts: Vec<Conflicting>,
}

impl Run {
    fn new(id: RunId, target: Target) -> Run {
        let state = Mutex::new(RunState {
            queue: Queue::default(),
            is_publishing: false,
            used_at: Instant::now(),
            error: None,
            conflicts: Vec::new(),
        });
        Run { id, target, buffer: Arc::new(Semaphore::new(RUN_BUFFER_BYTES)), moved: watch::Sender::new(()), state }
    }

    /// Waits briefly for the next batch if `must_wait` holds.
    async fn wait_if(&self, must_wait: impl FnOnce(&RunState) -> bool) {
        // Subscribing first means that no batch is missed between the check and the wait.
        let mut moved = self.moved.subscribe();
        let must_wait = must_wait(&self.state.lock());
        if must_wait {
            _ = timeout(WAIT_MAX, moved.changed()).await;
        }
    }

    /// Returns the changes to publish next, and the number that follows them. Without any, the publishing task must end.
    fn next_batch(&self) -> Option<(Vec<Arc<Change>>, u64)> {
        let mut state = self.state.lock();
        debug_assert!(state.is_publishing, "only the publishing task takes batches");

        let next = state.queue.next_batch(|change| change.version.key.as_str());
        state.is_publishing = next.is_some();
        next
    }
}

/// Receives the changes of ordered links.
pub struct Publisher {
    replicas: Arc<Replicas>,
    batches: Batches,
    holders: Arc<Holders>,
    /// The latest run of each link, by bucket and the link's name.
    runs: Mutex<BTreeMap<(Target, String), Arc<Run>>>,
    /// The memory for the small data of all runs, in bytes.
    buffer: Arc<Semaphore>,
    distant_changes: Arc<Semaphore>,
    /// Held throughout [`Self::maintain`], so that a caller also waits for the holders that another one is deleting.
    maintaining: tokio::sync::Mutex<()>,
}

impl Publisher {
    pub(crate) fn new(replicas: Arc<Replicas>, feed: Arc<Feed>) -> Self {
        Publisher {
            batches: Batches::new(replicas.clone(), feed),
            holders: Arc::new(Holders::new(replicas.clone())),
            runs: Mutex::default(),
            buffer: Arc::new(Semaphore::new(BUFFER_BYTES)),
            distant_changes: Arc::new(Semaphore::new(DISTANT_CHANGES_MAX)),
            maintaining: tokio::sync::Mutex::default(),
            replicas,
        }
    }

    /// Stages a replica. Any outcome but [`Applied::NeedsBody`] means that it is staged, and none that it is visible or durable.
    ///
    /// # Errors
    /// Those of `Replicas::apply`, and [`Error::Unavailable`] for a [`Refusal`].
    pub fn stage(self: &Arc<Self>, stage: Stage, body: Option<Body>) -> BoxFuture<'_, Result<Applied, Error>> {
        let layout = stage.piece_bytes.and_then(|bytes| PieceLayout::of_version(&stage.version, bytes));
        let transfer = match layout {
            _ if !stage.segments.is_empty() => {
                Transfer::of_segments(&stage.version, &stage.sender, stage.segments.clone())
            }
            Some(layout) => Ok(Transfer::plain(&stage.version, layout)),
            None => return Box::pin(self.stage_from(stage, body.map_or(BytesSource::Nowhere, BytesSource::Stream))),
        };

        Box::pin(async move {
            let source = BytesSource::Pieces(Box::new(transfer?));
            let _assembling = self.replicas.assemblies.read().await;
            self.stage_from(stage, source).await
        })
    }

    /// Waits until no version is being assembled from transfer chunks, and lets none begin while the guard exists.
    pub(crate) async fn pause_assemblies(&self) -> RwLockWriteGuard<'_, ()> {
        self.replicas.assemblies.write().await
    }

    pub(crate) async fn stage_from(self: &Arc<Self>, stage: Stage, source: BytesSource) -> Result<Applied, Error> {
        let Ticket { link, epoch, slot } = stage.ticket;
        let bucket = self.replicas.buckets.bucket_of_replica(&stage.bucket).await?;
        self.replicas.buckets.open_to_others(&bucket).await?;
        let target = Target { id: bucket.id, name: bucket.name.clone() };
        let run = self.run_of(target, link, RunId { epoch, run: slot.run }, slot.published)?;

        let mut change = Change::new(*stage.version, stage.traceparent);

        // A permanent delete removes the version's description, so the redo log must not store that either. Only a lock could
        // cancel the delete.
        let is_deleted_for_good = change.version.purged().is_some() && bucket.lock.is_none();
        if is_deleted_for_good && !change.version.id.is_null() {
            drop_description(&mut change.version);
        }

        // This is backpressure: spilling small data to the drives would slow publication further.
        let bytes = change.data_bytes();
        let would_spill = bytes <= BUFFERED_BYTES_MAX && run.buffer.available_permits() < bytes as usize;
        run.wait_if(|state| state.is_publishing && would_spill).await;

        match self.admit(&run, slot, bytes, &mut change) {
            Admission::Take => {}
            Admission::Staged => return Ok(Applied::Applied),
            Admission::Published => return Ok(Applied::AlreadyPresent),
            Admission::Full => return Err(Refusal::StagingFull.error()),
        }

        // The data is checked and stored now, so that a fault in it fails one transfer and never a batch.
        let memory = self.reserve_memory(&run, bytes);
        let storage = if memory.is_some() { Storage::Memory } else { Storage::Drives };
        if self.holders.prepare(&bucket, &mut change, source, storage).await? == Prepared::NeedsData {
            return Ok(Applied::NeedsBody);
        }
        change.permits.extend(memory.into_iter().flatten());

        let was_data_unneeded = bytes > 0 && change.data.is_none();
        run.state.lock().queue.stage(slot.number, Arc::new(change));
        self.start_publishing(&run, Trigger::Staged);
        Ok(if was_data_unneeded { Applied::AlreadyPresent } else { Applied::Applied })
    }

    /// Reserves room for small data in the run's budget and in that of all runs. `None` means that it must go to the drives.
    fn reserve_memory(&self, run: &Run, bytes: u64) -> Option<[OwnedSemaphorePermit; 2]> {
        if bytes > BUFFERED_BYTES_MAX {
            return None;
        }

        let take = |buffer: &Arc<Semaphore>| buffer.clone().try_acquire_many_owned(bytes as u32).ok();
        Some([take(&run.buffer)?, take(&self.buffer)?])
    }

    fn admit(&self, run: &Run, slot: Slot, bytes: u64, change: &mut Change) -> Admission {
        let free_bytes = self
            .replicas
            .sets
            .view()
            .in_use()
            .map(|set| set.capacity().recent().free_bytes)
            .fold(0, u64::saturating_add);
        let mut state = run.state.lock();

        // The changes that are published next need no share of the common budget, so no run can stop another.
        let is_distant = slot.batch_start.saturating_sub(state.queue.published) > JOINED_CHANGES;
        if is_distant {
            let Ok(permit) = self.distant_changes.clone().try_acquire_owned() else { return Admission::Full };
            change.permits.push(permit);
        }

        state.queue.admit(slot, bytes, free_bytes / FREE_SPACE_PARTS)
    }

    /// Records the skipped changes, waits briefly for progress, and reports it.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn poll(self: &Arc<Self>, poll: Poll) -> Result<Polled, Error> {
        let bucket = self.replicas.buckets.bucket_of_replica(&poll.bucket).await?;
        let target = Target { id: bucket.id, name: bucket.name };
        let run = self.run_of(target, poll.link.clone(), RunId { epoch: poll.epoch, run: poll.run }, poll.published)?;

        // An empty slot may have been all that a batch was waiting for.
        for slot in poll.skipped {
            run.state.lock().queue.skip(slot);
        }
        self.start_publishing(&run, Trigger::Polled);

        // The link has an acknowledgement for every number below `staged`, so a gap there is a change that this store has lost.
        let is_lost = |state: &RunState| state.queue.first_gap < poll.staged;
        let has_news = |state: &RunState| state.queue.published > poll.published || is_lost(state);
        run.wait_if(|state| !has_news(state)).await;

        // A link learns of a torn batch only once, so it is reported instead of an error, which the next poll repeats.
        let is_torn = self.batches.torn.tell(&run.target.name, &poll.link);
        let mut state = run.state.lock();
        let progress = Progress {
            published: state.queue.published,
            is_lost: is_lost(&state),
            staged_bytes: state.queue.bytes,
            error: if is_torn { Some(PollProblem::BatchTorn) } else { state.error.clone().map(PollProblem::Stalled) },
        };
        Ok((progress, std::mem::take(&mut state.conflicts)))
    }

    /// Lists the buckets that show only a part of a batch, because its data was lost.
    pub fn torn_buckets(&self) -> Vec<String> {
        self.batches.torn.list()
    }

    /// Finds or begins a run, of which the sender knows that `published` changes are published.
    fn run_of(&self, target: Target, link: String, id: RunId, published: u64) -> Result<Arc<Run>, Error> {
        let mut runs = self.runs.lock();
        let run = runs.entry((target, link)).or_insert_with_key(|key| Arc::new(Run::new(id, key.0.clone())));

        // The numbers of two runs mean different changes, so they must never meet in one queue.
        if run.id > id {
            return Err(Refusal::RunReplaced.error());
        }
        if run.id < id {
            *run = Arc::new(Run::new(id, run.target.clone()));
        }

        // After a restart of this store, only the sender knows where the run continues.
        let mut state = run.state.lock();
        state.used_at = Instant::now();
        state.queue.advance(published);
        Ok(run.clone())
    }

    /// Publishes a run's complete batches in a task of its own, so that the end of a request does not interrupt them.
    fn start_publishing(self: &Arc<Self>, run: &Arc<Run>, trigger: Trigger) {
        let mut state = run.state.lock();
        let has_complete_batch = state.queue.complete > state.queue.published;
        let waits_for_poll = state.error.is_some() && trigger != Trigger::Polled;
        if !has_complete_batch || waits_for_poll || state.is_publishing {
            return;
        }

        state.is_publishing = true;
        tokio::spawn(self.clone().publish(run.clone()));
    }

    /// Publishes complete batches, in order, until none is left or one fails.
    async fn publish(self: Arc<Self>, run: Arc<Run>) {
        while let Some((changes, end)) = run.next_batch() {
            let published = Box::pin(self.batches.publish(&run.target, &changes)).await;
            // The queue then has the last reference, so their memory is free by the time that waiting transfers wake up.
            drop(changes);
            let mut state = run.state.lock();

            // Full drives take no redo log, but they take the single deletes that free them.
            if matches!(published, Err(Error::Full)) && state.queue.split(end) {
                continue;
            }
            let conflicts = match published {
                Ok(conflicts) => conflicts,
                Err(error) => return self.stop_publishing(&mut state, &error),
            };

            state.error = None;
            state.conflicts.extend(conflicts);
            state.conflicts.truncate(CONFLICTS_MAX);
            state.queue.advance(end);
            run.moved.send_replace(());
        }
    }

    fn stop_publishing(&self, state: &mut RunState, error: &Error) {
        state.error = Some(error.to_string());
        state.is_publishing = false;

        // The link stages everything again, which replaces data that was lost.
        if matches!(error, Error::Corrupt(_)) {
            state.queue.clear();
        }

        // The batch may have left a redo log, and its keys stay closed until the worker has finished that.
        self.holders.has_work.notify_one();
    }

    /// Returns the key of each staged version with data or a description that an erasure `covers`. Unless it is a dry run,
    /// their links lose all that they have staged.
    pub(crate) fn erase(&self, bucket: &str, covers: impl Fn(&Version) -> bool, dry_run: bool) -> Vec<String> {
        let mut all = BTreeSet::new();
        for run in self.runs.lock().values().filter(|run| run.target.name == bucket) {
            let mut state = run.state.lock();
            let staged = state.queue.staged().filter(|it| it.data.is_some() || it.version.has_description());
            let found = staged.filter(|it| covers(&it.version)).map(|it| (it.version.key.clone(), it.version.id));
            let found = Vec::from_iter(found);

            // A batch must stay whole, so the link sends everything again, as it is after the erasure.
            if !found.is_empty() && !dry_run {
                state.queue.clear();
            }
            all.extend(found);
        }
        all.into_iter().map(|(key, _)| key).collect()
    }

    /// Runs [`Publisher::maintain`] whenever it has work, until `stop` is cancelled.
    pub fn run<'a>(&'a self, stop: &'a CancellationToken) -> BoxFuture<'a, ()> {
        let work = async move {
            let worker = Worker::start("publication");
            let warning = "Cannot finish a batch of replicated changes. It will be retried.";
            loop {
                if worker.try_pass(warning, self.maintain()).await.is_some() {
                    _ = timeout(PAUSE_MAX, self.holders.has_work.notified()).await;
                }
                sleep(PAUSE_MIN).await;
            }
        };
        Box::pin(async move {
            let _: Option<()> = stop.run_until_cancelled(work).await;

            // An earlier release, which may be started next, would not finish a batch.
            let runs = std::mem::take(&mut *self.runs.lock());
            runs.values().for_each(|run| run.state.lock().queue.clear());
            if !runs.is_empty() {
                _ = timeout(STOP_MAX, self.maintain()).await;
            }
        })
    }

    /// Completes interrupted batches, drops abandoned runs, and frees the data that neither needs.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`].
    pub async fn maintain(&self) -> Result<(), Error> {
        let _maintaining = self.maintaining.lock().await;
        self.runs.lock().retain(|_, run| run.state.lock().used_at.elapsed() < IDLE_MAX);

        let gate = &self.replicas.buckets.batches;
        gate.load().await?;
        // Only a log that exists by now can name these holders.
        let released = self.holders.take_released().await;

        let mut failed = Vec::new();
        let mut result = Ok(());
        for bucket in gate.unfinished() {
            if let Err(error) = self.batches.finish(bucket).await {
                failed.push(bucket);
                result = Err(error);
            }
        }

        // A log that is still unfinished needs the data in its bucket's holders.
        result.and(self.holders.delete(released?, &failed).await)
    }
}
