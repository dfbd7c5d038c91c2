//! [`WatchedDrive`]: a drive whose requests, shard streams and maintenance calls all have deadlines.
use super::{Kind, Monitor};
use crate::interface::{
    Drive, DriveMaintenance, DriveMirror, DriveRequests, OrderLease, Probe, RequestError, ShardStream, maintenance_of,
    weight,
};
use crate::{Count, DriveStatus, DroppedBlob, Error, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveOp, DriveReply, DriveRequest, KeyView};
use storage_model::record::description::ErasedKeys;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::watch;
use uuid::Uuid;

/// A local or remote drive behind a [`Monitor`]. A slot wraps every drive that is put into it.
pub struct WatchedDrive {
    drive: Arc<dyn Drive>,
    monitor: Arc<Monitor>,
}

impl WatchedDrive {
    pub(crate) fn new(slot: usize, drive: Arc<dyn Drive>) -> WatchedDrive {
        WatchedDrive { drive, monitor: Arc::new(Monitor::new(slot)) }
    }

    /// Returns the drive without its deadlines.
    pub fn inner(&self) -> &Arc<dyn Drive> {
        &self.drive
    }

    /// Returns the drive's deadlines.
    pub fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// Sends a commit protocol request. Unlike the trait method, this allocates no future of its own.
    pub(crate) async fn commit(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        let kind =
            if matches!(request.op, DriveOp::Read | DriveOp::Prepare { .. }) { Kind::Other } else { Kind::Write };
        let _backlog = self.monitor.admit(|| weight(&request))?;
        self.monitor.run(kind, self.drive.call(request)).await
    }

    async fn maintain<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.monitor.run(Kind::Long, async { Ok(work.await?) }).await.map_err(RequestError::into_error)
    }
}

impl Drive for WatchedDrive {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        self.drive.maintenance().and(Some(self as &dyn DriveMaintenance))
    }
    fn note_miss(&self, stage: HealingStage) {
        self.drive.note_miss(stage);
    }
}

#[isthmus_macros::delegate(self.monitor.run(Kind::Read, self.drive.METHOD(ARGS)).await)]
#[async_trait]
impl DriveRequests for WatchedDrive {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        self.commit(request).await
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError> {
        let stream = self.monitor.run(Kind::Other, self.drive.create_shard(blob)).await?;
        Ok(Box::new(WatchedStream { stream, monitor: self.monitor.clone() }))
    }
    async fn stand(&self, standing: Membership) -> Result<(), RequestError> {
        self.monitor.run(Kind::Other, self.drive.stand(standing)).await
    }
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError>;
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError> {
        self.monitor.run(Kind::Other, self.drive.shard_bytes(blob)).await
    }
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), RequestError> {
        self.monitor.run(Kind::Write, self.drive.mend_shard(blob, offset, bytes)).await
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
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, RequestError>;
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
        self.monitor.run(Kind::Other, self.drive.release_blobs(record)).await
    }
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), RequestError> {
        self.monitor.run(Kind::Other, self.drive.refuse_through(ballot)).await
    }
    async fn raise_floor(&self, floor: Ballot) -> Result<(), RequestError> {
        self.monitor.run(Kind::Write, self.drive.raise_floor(floor)).await
    }
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, RequestError> {
        self.monitor.run(Kind::Other, self.drive.forget(floor, versions)).await
    }
    /// A probe has no deadline, and also reaches a hung drive: its caller measures how long it takes.
    async fn probe(&self, probe: Probe) -> Result<(), RequestError> {
        self.drive.probe(probe).await
    }
    async fn order(&self, order: Bytes) -> Result<Option<(Bytes, OrderLease)>, RequestError> {
        self.monitor.run(Kind::Long, self.drive.order(order)).await
    }
    async fn insert_ordered(&self, request: DriveRequest, orders: &[OrderLease]) -> Result<DriveReply, RequestError> {
        self.monitor.run(Kind::Write, self.drive.insert_ordered(request, orders)).await
    }
}

#[isthmus_macros::delegate(self.drive.METHOD(ARGS))]
impl DriveMirror for WatchedDrive {
    fn slot(&self) -> usize;
    fn incarnation(&self) -> Option<Uuid>;
    fn ceiling(&self) -> Hlc;
    fn epoch(&self) -> u64;
    fn standing(&self) -> Membership;
    fn count(&self, bucket: BucketId) -> Count;
    fn head(&self) -> watch::Receiver<Lsn>;
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn>;
    fn space(&self) -> (u64, u64);
    fn health(&self) -> DriveStatus {
        let status = self.drive.health();
        let responsiveness = self.monitor.responsiveness.lock();
        let offline = status.offline.or_else(|| responsiveness.hung.clone());
        let slow = responsiveness.slow.clone().filter(|_| offline.is_none());
        DriveStatus { offline, slow, ..status }
    }
    fn takes_writes(&self) -> bool {
        !self.monitor.is_hung() && self.drive.takes_writes()
    }
    fn is_avoided(&self) -> bool {
        self.monitor.is_avoided.load(Ordering::Relaxed)
    }
}

#[isthmus_macros::delegate(self.maintain(maintenance_of(&*self.drive)?.METHOD(ARGS)).await)]
#[async_trait]
impl DriveMaintenance for WatchedDrive {
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error>;
    async fn compact(&self, least_dead: f64) -> Result<bool, Error>;
    async fn erase_from_log(&self, prefix: &str, segment: u64) -> Result<Option<u64>, Error>;
    async fn erase_traces(&self, keys: &ErasedKeys, place: u64) -> Result<Option<u64>, Error>;
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error>;
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error>;
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error>;
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error>;
    /// A hung drive is told to close too, but is not waited for. It then recovers as it would after a crash.
    async fn close(&self) {
        let Some(local) = self.drive.maintenance() else { return };
        self.monitor.is_closing.store(true, Ordering::Relaxed);
        let close = async {
            local.close().await;
            Ok(())
        };
        let kind = if self.drive.health().offline.is_some() { Kind::Release } else { Kind::Other };
        drop(self.monitor.wait(kind, close).await);
    }
}

struct WatchedStream {
    stream: Box<dyn ShardStream>,
    monitor: Arc<Monitor>,
}

#[async_trait]
impl ShardStream for WatchedStream {
    async fn write(&mut self, bytes: Bytes) -> Result<(), RequestError> {
        self.monitor.run(Kind::Other, self.stream.write(bytes)).await
    }
    fn skip_cache(&mut self, least_bytes: u64) {
        self.stream.skip_cache(least_bytes);
    }
    async fn seal(self: Box<Self>) -> Result<(), RequestError> {
        let WatchedStream { stream, monitor } = *self;
        monitor.run(Kind::Write, stream.seal()).await
    }
}
