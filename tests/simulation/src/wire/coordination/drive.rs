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
use storage_drive::interface::{DriveMaintenance, DriveMirror, DriveRequests, Probe, RequestError, ShardStream};
use storage_drive::{Count, Drive, DriveStatus, Error, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use storage_test_support::memory::MemoryDrive;
use tokio::sync::watch;
use uuid::Uuid;

/// The longest simulated delay of a slow commit, in milliseconds.
const SLOW_MAX_MS: u64 = 120;

/// A drive whose commits take no simulated time, except for some that a seed delays. It ignores the other requests
/// that would wait for its thread.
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

impl Drive for PacedDrive {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        None
    }
    fn note_miss(&self, _: HealingStage) {}
}

#[isthmus_macros::delegate(self.inner.METHOD(ARGS).await)]
#[async_trait]
impl DriveRequests for PacedDrive {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        self.delay().await;
        let inner = self.inner.clone();
        let reply = tokio::task::spawn_blocking(move || futures::executor::block_on(inner.call(request))).await;
        self.delay().await;
        reply.map_err(|error| Error::Offline { slot: self.slot(), why: error.to_string() })?
    }
    async fn stand(&self, _: Membership) -> Result<(), RequestError> {
        Ok(())
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError>;
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, RequestError>;
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, RequestError>;
    async fn mend_shard(&self, blob: Uuid, offset: u64, bytes: Bytes) -> Result<(), RequestError>;
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, RequestError>;
    async fn scan(
        &self,
        bucket: BucketId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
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
    async fn needs_blob(&self, _: Uuid) -> Result<bool, RequestError> {
        Ok(true)
    }
    async fn release_blobs(&self, _: &Record) -> Result<(), RequestError> {
        Ok(())
    }
    async fn refuse_through(&self, _: Ballot) -> Result<(), RequestError> {
        Ok(())
    }
    async fn raise_floor(&self, _: Ballot) -> Result<(), RequestError> {
        Ok(())
    }
    async fn forget(&self, _: Ballot, _: Vec<DeletedVersion>) -> Result<usize, RequestError> {
        Ok(0)
    }
    async fn probe(&self, _: Probe) -> Result<(), RequestError> {
        Ok(())
    }
}

#[isthmus_macros::delegate(self.inner.METHOD(ARGS))]
impl DriveMirror for PacedDrive {
    fn slot(&self) -> usize;
    fn incarnation(&self) -> Option<Uuid>;
    fn ceiling(&self) -> Hlc;
    fn epoch(&self) -> u64;
    fn standing(&self) -> Membership;
    fn count(&self, bucket: BucketId) -> Count;
    fn head(&self) -> watch::Receiver<Lsn>;
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn>;
    fn health(&self) -> DriveStatus;
    fn takes_writes(&self) -> bool;
    fn is_avoided(&self) -> bool;
    fn space(&self) -> (u64, u64);
}
