//! [`NodeDrive`]: a drive on this or another node, as the object layer uses it for the length of one session.
//!
//! When the session ends, the drive reports that it has left its directory. The healer then attaches it again.
use super::connection::{Awaited, UntilReply};
use super::link::{Link, Route};
use super::message::{ChangeOp, OpenedDrive, ReadOp, Reply, Request, ShardOp};
use super::mirror::RemoteMirror;
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use storage_drive::interface::{
    Drive, DriveMaintenance, DriveMirror, DriveRequests, OrderLease, Probe, RequestError, ShardStream, weight,
};
use storage_drive::{
    Count, DriveStatus, DroppedBlob, Error, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions,
};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::description::ErasedKeys;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use uuid::Uuid;

/// The flow control window of each kind of request to one drive, in KiB. It bounds the memory on both nodes.
const WINDOW_KIB: usize = 4 << 10;
/// The largest read that uses the connection for records. Longer ones use the connection for shard files.
const SHORT_READ_BYTES: u64 = 32 << 10;

/// Numbers the shard files that this process writes.
static SHARD_STREAMS: AtomicU64 = AtomicU64::new(0);
/// Numbers the orders that this process gives.
static ORDERS: AtomicU64 = AtomicU64::new(0);

/// The bytes of the requests that have no reply yet.
#[derive(Clone)]
struct Window(Arc<Semaphore>);

impl Default for Window {
    fn default() -> Window {
        Window(Arc::new(Semaphore::new(WINDOW_KIB)))
    }
}

impl Window {
    async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.0.clone().acquire_many_owned((1 + bytes / 1024).min(WINDOW_KIB) as u32).await.ok()
    }
}

pub(super) struct NodeDrive {
    link: Arc<Link>,
    slot: usize,
    handle: u64,
    /// The epoch in which the drive was attached. A local drive may since have entered that of the next primary.
    epoch: u64,
    /// The drive itself if it is local, and otherwise `remote`.
    mirror: Arc<dyn DriveMirror>,
    remote: Option<Arc<RemoteMirror>>,
    /// Whether the healer has retired the drive.
    is_closed: AtomicBool,
    calls: Window,
    reads: Window,
    shards: Window,
}

/// Awaits a reply, and fails unless it has the expected form.
macro_rules! expect {
    ($drive:expr, $reply:expr, $pattern:pat => $value:expr) => {
        match $reply.await {
            $pattern => Ok($value),
            other => Err(failure(&$drive.link, $drive.slot, other)),
        }
    };
}

fn failure(link: &Link, slot: usize, reply: Reply) -> RequestError {
    match reply {
        Reply::Failed(error) => error.into(),
        other => RequestError::Unreachable { slot, why: format!("node {}: {}", link.name, other.into_reason()) },
    }
}

fn as_offline(error: RequestError) -> Error {
    match error {
        RequestError::Unreachable { slot, why } => Error::Offline { slot, why },
        RequestError::Failed(error) => error,
    }
}

impl NodeDrive {
    /// Returns `None` if a local drive has been closed since it was `opened`.
    pub fn new(link: Arc<Link>, slot: usize, opened: OpenedDrive) -> Option<NodeDrive> {
        let (handle, epoch) = (opened.report.handle, opened.epoch);
        let (mirror, remote): (Arc<dyn DriveMirror>, _) = if let Route::Local(session) = &link.route {
            (Arc::new(session.host.drive(handle)?), None)
        } else {
            let mirror = Arc::new(RemoteMirror::new(slot, opened));
            link.mirrors.lock().push(Arc::downgrade(&mirror));
            (mirror.clone(), Some(mirror))
        };
        let (is_closed, calls, reads, shards) = Default::default();
        Some(NodeDrive { link, slot, handle, epoch, mirror, remote, is_closed, calls, reads, shards })
    }

    fn retirement_reason(&self) -> Option<&'static str> {
        self.is_closed.load(Ordering::Acquire).then_some("the drive is being replaced")
    }

    async fn ask(&self, request: Request) -> Reply {
        if let Some(why) = self.retirement_reason() {
            return Reply::Gone(why.to_owned());
        }
        let (records, shards) = match &self.link.route {
            Route::Local(session) => return session.execute(request).await,
            Route::Remote { records, shards } => (records, shards),
        };
        self.link.speed.note_demand(match &request {
            Request::Call { request, .. } => weight(request),
            Request::Read { op: ReadOp::Shard { range, .. }, .. } => (range.end - range.start) as usize,
            _ => 0,
        });

        let (mut connection, mut kept) = (records, UntilReply::default());
        match &request {
            Request::Call { request, .. } | Request::InsertOrdered { request, .. } => {
                kept.window = self.calls.reserve(weight(request)).await;
                kept.mirror = self.remote.clone().map(|mirror| (mirror, request.bucket));
            }
            Request::Read { op: ReadOp::Shard { range, .. }, .. } if range.end - range.start > SHORT_READ_BYTES => {
                kept.window = self.shards.reserve((range.end - range.start) as usize).await;
                connection = shards;
            }
            // The work runs in the task of its connection, where it must not delay records.
            Request::Order { .. } => connection = shards,
            Request::Read { .. } => kept.window = self.reads.reserve(0).await,
            _ => {}
        }
        let awaited = connection.send(&request, kept);
        drop(request);
        awaited.reply().await
    }

    fn read(&self, op: ReadOp) -> impl Future<Output = Reply> {
        self.ask(Request::Read { handle: self.handle, op })
    }

    fn change(&self, op: ChangeOp) -> impl Future<Output = Reply> {
        self.ask(Request::Change { handle: self.handle, op })
    }
}

impl Drive for NodeDrive {
    /// The drive's node does the maintenance work, but the primary directs it, because only it knows which blobs are in use.
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        Some(self)
    }
    fn note_miss(&self, _stage: HealingStage) {}
}

#[async_trait]
impl DriveRequests for NodeDrive {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        expect!(self, self.ask(Request::Call { handle: self.handle, request }), Reply::Called { reply, .. } => reply)
    }
    async fn stand(&self, standing: Membership) -> Result<(), RequestError> {
        expect!(self, self.change(ChangeOp::Stand(standing.clone())), Reply::Done => ())?;
        if let Some(mirror) = &self.remote {
            mirror.note_membership(standing);
        }
        Ok(())
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError> {
        let mut shard = NodeShard {
            link: self.link.clone(),
            slot: self.slot,
            stream: SHARD_STREAMS.fetch_add(1, Ordering::Relaxed),
            window: self.shards.clone(),
            skip_cache: None,
            previous: None,
        };
        shard.send(ShardOp::Create { handle: self.handle, blob }, 0).await?;
        shard.flush().await?;
        Ok(Box::new(shard))
    }
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError> {
        expect!(self, self.read(ReadOp::Shard { blob, range }), Reply::Bytes(bytes) => bytes)
            .inspect(|bytes| self.link.speed.count(bytes.len()))
    }
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError> {
        expect!(self, self.read(ReadOp::ShardBytes(blob)), Reply::Number(bytes) => bytes)
    }
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), RequestError> {
        expect!(self, self.change(ChangeOp::Mend { blob, offset, bytes }), Reply::Done => ())
    }
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, RequestError> {
        expect!(self, self.read(ReadOp::Key { bucket, key: key.into() }), Reply::View(view) => view)
    }
    async fn scan(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Heads, RequestError> {
        let op = ReadOp::Scan { bucket, prefix: prefix.into(), after: after.map(String::from), limit };
        expect!(self, self.read(op), Reply::Heads(heads) => heads)
    }
    async fn scan_except(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        skipped: &[Range<String>],
    ) -> Result<Heads, RequestError> {
        let (prefix, after, skipped) = (prefix.into(), after.map(String::from), skipped.to_vec());
        let op = ReadOp::ScanExcept { bucket, prefix, after, limit, skipped };
        expect!(self, self.read(op), Reply::Heads(heads) => heads)
    }
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, RequestError> {
        let op = ReadOp::Newest { bucket, key: key.into(), also: also.into() };
        expect!(self, self.read(op), Reply::View(view) => view)
    }
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<OlderVersions, RequestError> {
        expect!(self, self.read(ReadOp::Older { bucket, key: key.into(), from, limit }), Reply::Older(older) => older)
    }
    async fn last_change(
        &self,
        bucket: BucketId,
        key: &str,
        version: VersionId,
    ) -> Result<Option<Logged>, RequestError> {
        let op = ReadOp::LastChange { bucket, key: key.into(), version };
        expect!(self, self.read(op), Reply::Changes(mut changes) => changes.pop())
    }
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, RequestError> {
        expect!(self, self.read(ReadOp::Tail { bucket, after, limit }), Reply::Changes(changes) => changes)
    }
    async fn needs_blob(&self, blob: Uuid) -> Result<bool, RequestError> {
        expect!(self, self.read(ReadOp::NeedsBlob(blob)), Reply::Flag(needs) => needs)
    }
    async fn release_blobs(&self, record: &Record) -> Result<(), RequestError> {
        expect!(self, self.change(ChangeOp::Release(record.clone().into())), Reply::Done => ())
    }
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), RequestError> {
        expect!(self, self.change(ChangeOp::RefuseThrough(ballot)), Reply::Done => ())
    }
    async fn raise_floor(&self, floor: Ballot) -> Result<(), RequestError> {
        // The superblock must show that a copy from before the deletes is outdated.
        self.link.send_members();
        expect!(self, self.change(ChangeOp::RaiseFloor(floor)), Reply::Done => ())
    }
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, RequestError> {
        expect!(self, self.change(ChangeOp::Forget { floor, versions }), Reply::Number(count) => count as usize)
    }
    async fn probe(&self, probe: Probe) -> Result<(), RequestError> {
        let both = async { tokio::join!(self.change(ChangeOp::Probe(probe)), self.link.test_speed()).0 };
        expect!(self, both, Reply::Done => ())
    }
    async fn order(&self, order: Bytes) -> Result<Option<(Bytes, OrderLease)>, RequestError> {
        if self.link.for_orders().is_none() {
            return Ok(None);
        }
        let number = ORDERS.fetch_add(1, Ordering::Relaxed);
        let lease = OrderLease::new(number, EndOrderOnDrop { link: self.link.clone(), number });
        let request = Request::Order { handle: self.handle, number, order };
        expect!(self, self.ask(request), Reply::Bytes(outcome) => Some((outcome, lease)))
    }
    async fn insert_ordered(&self, request: DriveRequest, orders: &[OrderLease]) -> Result<DriveReply, RequestError> {
        if self.link.for_orders().is_none() {
            return Err(failure(&self.link, self.slot, Reply::Gone("it no longer takes orders".into())));
        }
        let orders = orders.iter().map(OrderLease::number).collect();
        let request = Request::InsertOrdered { handle: self.handle, request, orders };
        expect!(self, self.ask(request), Reply::Called { reply, .. } => reply)
    }
}

/// Ends an order on its node. The request follows the order on the same connection, so it cannot overtake it.
struct EndOrderOnDrop {
    link: Arc<Link>,
    number: u64,
}

impl Drop for EndOrderOnDrop {
    fn drop(&mut self) {
        if let Route::Remote { shards, .. } = &self.link.route {
            drop(shards.send(&Request::EndOrder(self.number), UntilReply::default()));
        }
    }
}

#[async_trait]
impl DriveMaintenance for NodeDrive {
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error> {
        expect!(self, self.change(ChangeOp::CheckLog { after, through }), Reply::Position(last) => last)
            .map_err(as_offline)
    }
    async fn compact(&self, least_dead: f64) -> Result<bool, Error> {
        expect!(self, self.change(ChangeOp::Compact(least_dead)), Reply::Flag(done) => done).map_err(as_offline)
    }
    async fn erase_from_log(&self, prefix: &str, segment: u64) -> Result<Option<u64>, Error> {
        let op = ChangeOp::EraseFromLog { prefix: prefix.to_owned(), segment };
        expect!(self, self.change(op), Reply::Position(next) => next).map_err(as_offline)
    }
    async fn erase_traces(&self, keys: &ErasedKeys, place: u64) -> Result<Option<u64>, Error> {
        let ErasedKeys { keys, are_prefixes, spared, .. } = keys.clone();
        let op = ChangeOp::EraseTraces { keys, are_prefixes, spared, place };
        expect!(self, self.change(op), Reply::Position(next) => next).map_err(as_offline)
    }
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error> {
        expect!(self, self.change(ChangeOp::DroppedBlobs { from, through, limit }), Reply::Dropped(blobs) => blobs)
            .map_err(as_offline)
    }
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error> {
        expect!(self, self.change(ChangeOp::DeadShardBytes(blob)), Reply::Number(bytes) => bytes).map_err(as_offline)
    }
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error> {
        expect!(self, self.change(ChangeOp::UnnamedBlobs(folder)), Reply::Blobs(blobs) => blobs).map_err(as_offline)
    }
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error> {
        expect!(self, self.change(ChangeOp::FreeBlobs(blobs)), Reply::Done => ()).map_err(as_offline)
    }
    /// Only stops using the drive. Its node closes it before formatting another one in its place.
    async fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }
}

#[isthmus_macros::delegate(self.mirror.METHOD(ARGS))]
impl DriveMirror for NodeDrive {
    fn slot(&self) -> usize {
        self.slot
    }
    fn incarnation(&self) -> Option<Uuid>;
    fn ceiling(&self) -> Hlc;
    fn epoch(&self) -> u64 {
        self.epoch
    }
    fn standing(&self) -> Membership;
    fn count(&self, bucket: BucketId) -> Count;
    fn head(&self) -> watch::Receiver<Lsn>;
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn>;
    fn space(&self) -> (u64, u64);
    fn is_avoided(&self) -> bool;
    fn health(&self) -> DriveStatus {
        let status = self.mirror.health();
        let gone = self.link.ended().or(self.retirement_reason());
        let was_closed_here =
            matches!(&self.link.route, Route::Local(session) if session.host.drive(self.handle).is_none());
        DriveStatus {
            offline: gone.or(status.offline.as_deref()).map(|why| format!("node {}: {why}", self.link.name)),
            has_lost_folder: self.link.ended().is_some() || was_closed_here || status.has_lost_folder,
            // Nodes number their file systems independently.
            device: status.device.map(|device| device.rotate_left(8) ^ self.link.node as u64),
            ..status
        }
    }
    fn takes_writes(&self) -> bool {
        self.link.takes_writes && self.link.ended().or(self.retirement_reason()).is_none() && self.mirror.takes_writes()
    }
}

/// A shard file that is being written. One step is in flight while the caller prepares the next.
struct NodeShard {
    link: Arc<Link>,
    slot: usize,
    stream: u64,
    window: Window,
    skip_cache: Option<u64>,
    /// The step in flight, and its bytes.
    previous: Option<(Awaited, usize)>,
}

impl NodeShard {
    async fn send(&mut self, op: ShardOp, bytes: usize) -> Result<(), RequestError> {
        self.flush().await?;
        let request = Request::Shard { stream: self.stream, op };
        match &self.link.route {
            Route::Local(session) => expect!(self, session.execute(request), Reply::Done => ()),
            Route::Remote { shards, .. } => {
                self.link.speed.note_demand(bytes);
                let kept = UntilReply { window: self.window.reserve(bytes).await, mirror: None };
                self.previous = Some((shards.send(&request, kept), bytes));
                Ok(())
            }
        }
    }

    async fn flush(&mut self) -> Result<(), RequestError> {
        let Some((previous, bytes)) = self.previous.take() else { return Ok(()) };
        expect!(self, previous.reply(), Reply::Done => self.link.speed.count(bytes))
    }
}

#[async_trait]
impl ShardStream for NodeShard {
    async fn write(&mut self, bytes: Bytes) -> Result<(), RequestError> {
        let (length, skip_cache) = (bytes.len(), self.skip_cache.take());
        self.send(ShardOp::Write { bytes, skip_cache }, length).await
    }
    fn skip_cache(&mut self, least_bytes: u64) {
        self.skip_cache = Some(least_bytes);
    }
    async fn seal(mut self: Box<Self>) -> Result<(), RequestError> {
        self.send(ShardOp::Seal, 0).await?;
        self.flush().await
    }
}

impl Drop for NodeShard {
    /// Discards the file. That has no effect once it is sealed.
    fn drop(&mut self) {
        let request = Request::Shard { stream: self.stream, op: ShardOp::Discard };
        match &self.link.route {
            Route::Local(session) => drop(session.execute(request).now_or_never()),
            Route::Remote { shards, .. } => drop(shards.send(&request, UntilReply::default())),
        }
    }
}
