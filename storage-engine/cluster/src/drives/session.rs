//! [`Session`]: executes the requests of one primary, or of one read-only node, on this node's drives.
//!
//! A primary's session ends when the next one begins. From then on it may only read shards, which never change and have
//! checksums, so that downloads survive a takeover.
use super::host::{DriveHost, HostedSlot};
use super::message::{ChangeOp, DriveReport, Fence, OpenedDrive, ReadOp, Reply, Request, ShardOp, SourceOp, Vacancy};
use super::orders::Orders;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use storage_drive::interface::{DriveMaintenance, DriveMirror, DriveRequests, RequestError, ShardStream};
use storage_drive::local::LocalDrive;
use storage_drive::planted::{self, Planted};
use storage_drive::{DriveStatus, Lsn, entropy};
use storage_model::quorum::participant::{DriveOp, DriveRequest};
use storage_model::record::BucketId;
use storage_model::record::description::ErasedKeys;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

type OpenShard = Arc<tokio::sync::Mutex<Option<Box<dyn ShardStream>>>>;

/// What the connections of a session share.
pub(super) struct SessionState {
    pub id: Uuid,
    /// The primary's fencing token, or `None` if the session is not a primary's.
    fence: Option<Fence>,
    ended: CancellationToken,
    /// Shared with all earlier sessions. It is held for reading by the changes that carry no epoch of their own.
    changing: Arc<RwLock<()>>,
    shards: Mutex<HashMap<u64, OpenShard>>,
    orders: Orders,
}

impl SessionState {
    pub fn new(fence: Option<Fence>, predecessor: Option<&SessionState>) -> Arc<SessionState> {
        let changing = predecessor.map(|session| session.changing.clone()).unwrap_or_default();
        let (ended, shards, orders) = Default::default();
        Arc::new(SessionState { id: entropy::id(), fence, ended, changing, shards, orders })
    }

    /// Cancels the running changes and orders, refuses further requests, and discards the unfinished shards.
    pub fn end(&self) {
        self.ended.cancel();
        self.shards.lock().clear();
        self.orders.end_all();
    }

    /// Waits until the changes of the earlier sessions have been queued or cancelled.
    pub async fn outwait_predecessors(&self) {
        drop(self.changing.write().await);
    }
}

/// A session on this node.
pub(super) struct Session {
    pub host: Arc<DriveHost>,
    pub state: Arc<SessionState>,
}

fn gone(why: &str) -> Reply {
    Reply::Gone(why.to_owned())
}

impl Session {
    /// Executes a request. Its first poll queues a call at the drive, so calls keep their order.
    pub async fn execute(&self, request: Request) -> Reply {
        let has_ended = self.state.ended.is_cancelled();
        let is_primary = self.state.fence.is_some();
        let is_allowed = match &request {
            Request::Read { op: ReadOp::Shard { .. }, .. } => true,
            Request::Read { .. } => !has_ended || planted::has(Planted::UnfencedReads),
            Request::Heartbeat(None) | Request::Source { op: SourceOp::Open { .. } | SourceOp::Holds(_), .. } => {
                !has_ended
            }
            // A node writes the shard files of the new blobs that the primary gives it.
            Request::Shard { .. } | Request::Change { op: ChangeOp::Probe(_), .. } => !has_ended,
            Request::Change { .. } | Request::Order { .. } => !self.end_of_changes().is_cancelled() && is_primary,
            _ => !has_ended && is_primary,
        };
        if !is_allowed {
            return self.refusal();
        }
        match self.run(request).await {
            Ok(reply) => reply,
            Err(RequestError::Failed(error)) => Reply::Failed(error),
            Err(RequestError::Unreachable { why, .. }) => Reply::Gone(why),
        }
    }

    /// Returns the token that fences the requests which carry no epoch, and which the drive therefore cannot refuse itself.
    fn end_of_changes(&self) -> CancellationToken {
        if planted::has(Planted::UnfencedOrders) { CancellationToken::new() } else { self.state.ended.clone() }
    }

    fn refusal(&self) -> Reply {
        match self.state.fence {
            Some(own) if self.host.fence() > own => Reply::Fenced(self.host.fence()),
            Some(_) => gone("the session has ended"),
            None => gone("only the primary may write"),
        }
    }

    fn drive(&self, handle: u64) -> Result<LocalDrive, RequestError> {
        let closed = || RequestError::Unreachable { slot: 0, why: "the drive has been closed".into() };
        self.host.drive(handle).ok_or_else(closed)
    }

    async fn run(&self, request: Request) -> Result<Reply, RequestError> {
        match request {
            Request::Heartbeat(members) => {
                members.iter().for_each(|members| self.host.learn(members));
                Ok(Reply::Reports(self.host.drives().map(|(handle, drive)| report(handle, &drive)).collect()))
            }
            Request::Read { handle, op } => read(&self.drive(handle)?, op).await,
            Request::Call { handle, request } => self.call(handle, request).await,
            Request::Order { handle, number, order } => Box::pin(self.carry_out(handle, number, order)).await,
            Request::EndOrder(number) => {
                self.state.orders.end(number);
                Ok(Reply::Done)
            }
            Request::InsertOrdered { handle, request, orders } => {
                match self.state.orders.add_shards(handle, request, &orders) {
                    Some(request) => Box::pin(self.call(handle, request)).await,
                    None => Ok(gone("the rebuilt shard was discarded")),
                }
            }
            Request::Change { handle, op } => {
                let _changing = self.state.changing.read().await;
                let (drive, ended) = (self.drive(handle)?, self.end_of_changes());
                let changed = Box::pin(ended.run_until_cancelled(change(&drive, op))).await;
                changed.unwrap_or_else(|| Ok(self.refusal()))
            }
            Request::Shard { stream, op } => Box::pin(self.write_shard(stream, op)).await,
            Request::Source { slot, op } => match self.host.slot(slot) {
                Some(slot) => Box::pin(self.use_source(slot, op)).await,
                None => Ok(gone("the slot is on another node")),
            },
        }
    }

    async fn call(&self, handle: u64, request: DriveRequest) -> Result<Reply, RequestError> {
        let (drive, bucket) = (self.drive(handle)?, request.bucket);
        let reply = drive.call(request).await?;
        let head = *drive.head().borrow();
        Ok(Reply::Called { reply, head, ceiling: drive.ceiling(), count: drive.count(bucket) })
    }

    /// Executes an order with the fencing of a change: it is cancelled with its session, and the next session waits for that.
    async fn carry_out(&self, handle: u64, number: u64, order: Bytes) -> Result<Reply, RequestError> {
        let running = self.state.orders.begin(number, handle);
        let _changing = self.state.changing.read().await;
        let (drive, ended) = (self.drive(handle)?, self.end_of_changes());
        let outcome = running.carry_out(&order, &drive, self.host.shard_drives(), &ended).await?;
        Ok(outcome.map_or_else(|| self.refusal(), Reply::Bytes))
    }

    async fn write_shard(&self, stream: u64, op: ShardOp) -> Result<Reply, RequestError> {
        let shard = match op {
            ShardOp::Create { .. } => Some(self.state.shards.lock().entry(stream).or_default().clone()),
            ShardOp::Write { .. } => self.state.shards.lock().get(&stream).cloned(),
            ShardOp::Seal | ShardOp::Discard => self.state.shards.lock().remove(&stream),
        };
        let shard = shard.unwrap_or_default();
        let mut shard = shard.lock().await;
        // A shard is put back only after a success, so that a file with a gap is never sealed.
        match (op, shard.take()) {
            (ShardOp::Create { handle, blob }, _) => *shard = Some(self.drive(handle)?.create_shard(blob).await?),
            (ShardOp::Write { bytes, skip_cache }, Some(mut file)) => {
                skip_cache.into_iter().for_each(|least_bytes| file.skip_cache(least_bytes));
                file.write(bytes).await?;
                *shard = Some(file);
            }
            (ShardOp::Seal, Some(file)) => file.seal().await?,
            (ShardOp::Discard, _) => {}
            (_, None) => return Ok(gone("the shard file was discarded")),
        }
        Ok(Reply::Done)
    }

    async fn use_source(&self, slot: &Arc<HostedSlot>, op: SourceOp) -> Result<Reply, RequestError> {
        let ended = self.state.ended.clone();
        match op {
            SourceOp::Open { expected, epoch } => self.open(slot, expected, epoch).await,
            SourceOp::Holds(incarnation) => Ok(Reply::Flag(slot.blocking(move |slot| slot.holds(incarnation)).await)),
            SourceOp::CheckVacancy => {
                let checked = slot.blocking(|slot| slot.source.check_vacancy()).await;
                Ok(checked.map_or_else(|error| Reply::Vacant(error.into()), |()| Reply::Done))
            }
            SourceOp::Make(plan) => {
                slot.blocking(move |slot| (!ended.is_cancelled()).then(|| slot.make(plan))).await;
                self.open(slot, (plan.incarnation, 0), plan.epoch).await
            }
            SourceOp::Clean => {
                slot.blocking(move |slot| (!ended.is_cancelled()).then(|| slot.source.clean())).await;
                Ok(Reply::Done)
            }
        }
    }

    async fn open(&self, slot: &HostedSlot, expected: (Uuid, Lsn), epoch: u64) -> Result<Reply, RequestError> {
        let (handle, drive) = match slot.content() {
            Ok(content) => content,
            Err(vacancy) => return Ok(Reply::Vacant(vacancy)),
        };
        if let Some(why) = drive.health().offline {
            return Ok(Reply::Vacant(Vacancy { why, can_be_filled: false }));
        }
        let incarnation = drive.incarnation().unwrap_or_default();
        let is_outdated = !expected.0.is_nil() && (incarnation != expected.0 || *drive.head().borrow() < expected.1);
        if is_outdated && !planted::has(Planted::StaleVotes) {
            let why = "the drive is an outdated copy; it will be rebuilt if enough other drives are online".into();
            return Ok(Reply::Vacant(Vacancy { why, can_be_filled: true }));
        }
        if self.state.fence.is_some() {
            // The drive saves the epoch, and replies after everything that an earlier session has queued.
            drive.call(DriveRequest { epoch, bucket: BucketId::SYSTEM, key: String::new(), op: DriveOp::Read }).await?;
        }
        if self.state.ended.is_cancelled() {
            return Ok(self.refusal());
        }
        Ok(Reply::Opened(Box::new(OpenedDrive {
            incarnation,
            epoch,
            ceiling: drive.ceiling(),
            membership: drive.standing(),
            counts: drive.counts(),
            report: report(handle, &drive),
        })))
    }
}

fn report(handle: u64, drive: &LocalDrive) -> DriveReport {
    let DriveStatus { offline, device, dead_log_bytes, fsync_seconds, group_commit_records, .. } = drive.health();
    let (head, space) = (*drive.head().borrow(), drive.space());
    DriveReport { handle, head, space, offline, device, dead_log_bytes, fsync_seconds, group_commit_records }
}

async fn read(drive: &LocalDrive, op: ReadOp) -> Result<Reply, RequestError> {
    Ok(match op {
        ReadOp::Shard { blob, range } => Reply::Bytes(drive.read_shard(blob, range).await?),
        ReadOp::ShardBytes(blob) => Reply::Number(drive.shard_bytes(blob).await?),
        ReadOp::Key { bucket, key } => Reply::View(drive.read_key(bucket, &key).await?),
        ReadOp::Scan { bucket, prefix, after, limit } => {
            Reply::Heads(drive.scan(bucket, &prefix, after.as_deref(), limit).await?)
        }
        ReadOp::ScanExcept { bucket, prefix, after, limit, skipped } => {
            Reply::Heads(drive.scan_except(bucket, &prefix, after.as_deref(), limit, &skipped).await?)
        }
        ReadOp::Newest { bucket, key, also } => Reply::View(drive.read_newest(bucket, &key, &also).await?),
        ReadOp::Older { bucket, key, from, limit } => Reply::Older(drive.read_older(bucket, &key, from, limit).await?),
        ReadOp::LastChange { bucket, key, version } => {
            Reply::Changes(Vec::from_iter(drive.last_change(bucket, &key, version).await?))
        }
        ReadOp::Tail { bucket, after, limit } => Reply::Changes(drive.tail(bucket, after, limit).await?),
        ReadOp::NeedsBlob(blob) => Reply::Flag(drive.needs_blob(blob).await?),
    })
}

async fn change(drive: &LocalDrive, op: ChangeOp) -> Result<Reply, RequestError> {
    let done = |()| Reply::Done;
    Ok(match op {
        ChangeOp::Stand(membership) => drive.stand(membership).await.map(done)?,
        ChangeOp::Mend { blob, offset, bytes } => drive.mend_shard(blob, offset, bytes).await.map(done)?,
        ChangeOp::Release(record) => drive.release_blobs(&record).await.map(done)?,
        ChangeOp::RefuseThrough(ballot) => drive.refuse_through(ballot).await.map(done)?,
        ChangeOp::RaiseFloor(floor) => drive.raise_floor(floor).await.map(done)?,
        ChangeOp::Forget { floor, versions } => Reply::Number(drive.forget(floor, versions).await? as u64),
        ChangeOp::Probe(probe) => drive.probe(probe).await.map(done)?,
        ChangeOp::CheckLog { after, through } => Reply::Position(drive.check_log(after, through).await?),
        ChangeOp::Compact(least_dead) => Reply::Flag(drive.compact(least_dead).await?),
        ChangeOp::DroppedBlobs { from, through, limit } => {
            Reply::Dropped(drive.dropped_blobs(from, through, limit).await?)
        }
        ChangeOp::DeadShardBytes(blob) => Reply::Number(drive.dead_shard_bytes(blob).await?),
        ChangeOp::UnnamedBlobs(folder) => Reply::Blobs(drive.unnamed_blobs(folder).await?),
        ChangeOp::EraseFromLog { prefix, segment } => Reply::Position(drive.erase_from_log(&prefix, segment).await?),
        ChangeOp::EraseTraces { keys, are_prefixes, spared, place } => {
            Reply::Position(drive.erase_traces(&ErasedKeys::new(keys, are_prefixes, spared), place).await?)
        }
        ChangeOp::FreeBlobs(blobs) => drive.free_blobs(blobs).await.map(done)?,
    })
}
