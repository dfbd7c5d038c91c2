//! [`DriveAdapter`]: lets the store use a type that only implements [`Drive`].
use super::{Drive, StreamAdapter};
use crate::deadline::empty_read;
use crate::interface::{DriveMaintenance, DriveMirror, DriveRequests, Probe, RequestError, ShardStream, StoreDrive};
use crate::{Count, DriveStatus, DroppedBlob, Error, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, VersionId};
use tokio::sync::watch;
use uuid::Uuid;

/// A [`StoreDrive`] over a type that only implements [`Drive`].
pub(super) struct DriveAdapter(pub(super) Arc<dyn Drive>);

impl StoreDrive for DriveAdapter {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        Some(self)
    }
    fn note_miss(&self, stage: HealingStage) {
        self.0.note_miss(stage);
    }
}

#[isthmus_macros::delegate(Ok(self.0.METHOD(ARGS).await?))]
#[async_trait]
impl DriveRequests for DriveAdapter {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError>;
    async fn stand(&self, standing: Membership) -> Result<(), RequestError>;
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardStream>, RequestError> {
        Ok(Box::new(StreamAdapter(self.0.create_shard(blob).await?)))
    }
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
    async fn needs_blob(&self, blob: Uuid) -> Result<bool, RequestError>;
    async fn release_blobs(&self, record: &Record) -> Result<(), RequestError>;
    async fn refuse_through(&self, ballot: Ballot) -> Result<(), RequestError>;
    async fn raise_floor(&self, floor: Ballot) -> Result<(), RequestError>;
    async fn forget(&self, floor: Ballot, versions: Vec<DeletedVersion>) -> Result<usize, RequestError>;
    /// [`Drive`] has no probe, so this only checks that the drive answers a request.
    async fn probe(&self, _: Probe) -> Result<(), RequestError> {
        Ok(self.0.call(empty_read()).await.map(drop)?)
    }
}

#[isthmus_macros::delegate(self.0.METHOD(ARGS))]
impl DriveMirror for DriveAdapter {
    fn slot(&self) -> usize;
    fn incarnation(&self) -> Option<Uuid>;
    fn ceiling(&self) -> Hlc;
    fn epoch(&self) -> u64;
    fn standing(&self) -> Membership;
    fn count(&self, bucket: BucketId) -> Count;
    fn head(&self) -> watch::Receiver<Lsn>;
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn>;
    fn health(&self) -> DriveStatus;
    fn takes_writes(&self) -> bool {
        // A drive that is being rebuilt is reported as offline.
        let status = self.0.health();
        status.offline.is_none() || status.healing.is_some()
    }
    fn is_avoided(&self) -> bool {
        false
    }
    fn space(&self) -> (u64, u64);
}

#[isthmus_macros::delegate(self.0.METHOD(ARGS).await)]
#[async_trait]
impl DriveMaintenance for DriveAdapter {
    async fn check_log(&self, after: Lsn, through: Lsn) -> Result<Option<Lsn>, Error>;
    async fn compact(&self, least_dead: f64) -> Result<bool, Error>;
    async fn dropped_blobs(&self, from: Lsn, through: Lsn, limit: usize) -> Result<Vec<DroppedBlob>, Error>;
    async fn dead_shard_bytes(&self, blob: Uuid) -> Result<u64, Error>;
    async fn unnamed_blobs(&self, folder: u8) -> Result<Vec<Uuid>, Error>;
    async fn free_blobs(&self, blobs: Vec<DroppedBlob>) -> Result<(), Error>;
    async fn close(&self) {
        self.0.close().await;
    }
}
