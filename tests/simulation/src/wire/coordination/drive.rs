//! An in-memory drive that keeps step with the simulated clock.
//!
//! A drive commits on a thread of its own, and the simulated clock would run on while a request waits for that thread.
//! tokio does not advance a paused clock while a blocking task runs, so each commit waits in such a task.
use crate::wire::locked;
use crate::wire::rng::Rng;
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage_drive::memory::MemoryDrive;
use storage_drive::{Count, Drive, Error, Heads, Logged, Lsn, OlderVersions, ShardSink};
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::BucketId;
use storage_model::version::{Hlc, VersionId};
use tokio::sync::watch;
use uuid::Uuid;

/// The longest simulated delay of a slow commit, in milliseconds.
const SLOW_MAX_MS: u64 = 120;

/// A drive whose commits take no simulated time, except for some that a seed delays.
pub struct PacedDrive {
    inner: Arc<MemoryDrive>,
    rng: Mutex<Rng>,
}

impl PacedDrive {
    pub fn new(inner: Arc<MemoryDrive>, rng: Rng) -> PacedDrive {
        PacedDrive { inner, rng: Mutex::new(rng) }
    }

    /// Sometimes waits, so that other requests and crashes fall between the steps of a write.
    async fn delay(&self) {
        let delay_ms = {
            let mut rng = locked(&self.rng);
            rng.chance(100).then(|| rng.range(1, SLOW_MAX_MS))
        };
        if let Some(delay_ms) = delay_ms {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        }
    }
}

#[async_trait]
impl Drive for PacedDrive {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, Error> {
        self.delay().await;
        let inner = self.inner.clone();
        let reply = tokio::task::spawn_blocking(move || futures::executor::block_on(inner.call(request))).await;
        self.delay().await;
        reply.map_err(|error| Error::Offline { slot: self.slot(), why: error.to_string() })?
    }
    fn slot(&self) -> usize {
        self.inner.slot()
    }
    fn incarnation(&self) -> Option<Uuid> {
        self.inner.incarnation()
    }
    fn ceiling(&self) -> Hlc {
        self.inner.ceiling()
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardSink>, Error> {
        self.inner.create_shard(blob).await
    }
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, Error> {
        self.inner.read_shard(blob, range).await
    }
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, Error> {
        self.inner.shard_bytes(blob).await
    }
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, Error> {
        self.inner.read_key(bucket, key).await
    }
    async fn scan(&self, bucket: BucketId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Heads, Error> {
        self.inner.scan(bucket, prefix, after, limit).await
    }
    async fn read_newest(&self, bucket: BucketId, key: &str, also: &[VersionId]) -> Result<KeyView, Error> {
        self.inner.read_newest(bucket, key, also).await
    }
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
    ) -> Result<OlderVersions, Error> {
        self.inner.read_older(bucket, key, from, limit).await
    }
    async fn last_change(&self, bucket: BucketId, key: &str, version: VersionId) -> Result<Option<Logged>, Error> {
        self.inner.last_change(bucket, key, version).await
    }
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, Error> {
        self.inner.tail(bucket, after, limit).await
    }
    fn count(&self, bucket: BucketId) -> Count {
        self.inner.count(bucket)
    }
    fn head(&self) -> watch::Receiver<Lsn> {
        self.inner.head()
    }
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn> {
        self.inner.head_of(bucket)
    }
    fn space(&self) -> (u64, u64) {
        self.inner.space()
    }
    async fn close(&self) {
        self.inner.close().await;
    }
}
