//! Adapters from the [`Store`] trait to the isthmus storage engine: [`BundledStore`] calls an engine in this process,
//! and [`network::NetworkStore`] uses the private API of one in another process.
pub mod network;

use super::{Applied, Body, Client, DrillReply, DrillRequest, Error, PieceLayout, Pieces, Readers, Store};
use crate::early::{Assembly, Held, HeldQuery, OpenWrites, Segment, WritesQuery};
use crate::external::ExternalStore;
use async_trait::async_trait;
use isthmus_report::capability::Capability;
use std::ops::Range;
use storage_api::operations::{Location, Reaches};
use storage_model::version::{Version, VersionId};
use storage_object::audit::AuditEntry;
use storage_object::coordination::{Reply, Request};
use storage_object::copies::{Restore, Restored};
use storage_object::{Objects, Versioning, publication};

/// A store in this process, reached by function calls.
pub struct BundledStore(pub Objects);

impl Reaches<Objects> for BundledStore {
    fn location(&self) -> Location<'_, Objects> {
        Location::ThisProcess(&self.0)
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Client for BundledStore {
    async fn drill(&self, bucket: &str, request: DrillRequest) -> Result<DrillReply, Error> {
        self.0.drill(bucket, request).await
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Store for BundledStore {
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error> {
        Ok(self.0.reader.version_bytes(bucket, key, id).await?.1)
    }
    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        self.0.replicas.apply(bucket, version, body, traceparent).await
    }
    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error> {
        self.0.reader.versions(bucket, key).await
    }
    async fn keep_versions(&self, bucket: &str, object_lock: bool) -> Result<(), Error> {
        let made = match object_lock {
            true => self.0.buckets.create_locked_bucket(bucket).await,
            false => self.0.buckets.create_bucket(bucket, Versioning::Enabled).await,
        };
        match made {
            Err(Error::BucketExists) => self.0.bucket_admin.set_versioning(bucket, Versioning::Enabled).await,
            made => made.map(drop),
        }
    }
    fn audit(&self, entry: AuditEntry) {
        self.0.audit.write_entry(&entry);
    }
    async fn coordinate(&self, request: Request, body: Option<Body>) -> Result<(Reply, Option<Body>), Error> {
        self.0.coordinator.coordinate(request, body).await
    }
    async fn repair_data(&self, bucket: &str, key: &str, id: VersionId, body: Body) -> Result<(), Error> {
        self.0.replicas.repair_data(bucket, key, id, body).await
    }
    async fn restore_version(&self, restore: Restore, body: Option<Body>) -> Result<Restored, Error> {
        self.0.copies.restore_version(restore, body).await
    }
    async fn stage_replica(&self, stage: publication::Stage, body: Option<Body>) -> Result<Applied, Error> {
        self.0.publisher.stage(stage, body).await
    }
    fn client(&self) -> Option<&dyn Client> {
        Some(self)
    }
    fn pieces(&self) -> Option<&dyn Pieces> {
        Some(self)
    }
    async fn prepare(&self, _bucket: &str, _version: &Version) -> Result<Option<Version>, Error> {
        Ok(None)
    }
    fn capabilities(&self) -> &'static [Capability] {
        &Capability::ALL
    }
    fn readers(&self) -> Option<&dyn Readers> {
        None
    }
    fn external(&self) -> Option<&ExternalStore> {
        None
    }
    fn trouble(&self) -> Option<String> {
        None
    }
    fn has_tls_failed(&self) -> bool {
        false
    }
    fn session(&self) -> Option<u64> {
        Some(0)
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Pieces for BundledStore {
    async fn read_range(&self, bucket: &str, key: &str, id: VersionId, range: Range<u64>) -> Result<Body, Error> {
        self.0.reader.version_range(bucket, key, id, range).await
    }
    async fn put_piece(
        &self,
        bucket: &str,
        id: VersionId,
        layout: PieceLayout,
        number: u32,
        crc64nvme: u64,
        body: Body,
    ) -> Result<(), Error> {
        self.0.replicas.put_piece(bucket, id, layout, number, crc64nvme, body).await
    }
    async fn held_pieces(&self, bucket: &str, id: VersionId, layout: PieceLayout) -> Result<Vec<u32>, Error> {
        self.0.replicas.pieces(bucket, id, layout).await
    }
    async fn apply_pieces(
        &self,
        bucket: &str,
        version: Version,
        layout: PieceLayout,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        self.0.replicas.apply_pieces(bucket, version, layout, traceparent).await
    }
    async fn forget_pieces(&self, bucket: &str, before_millis: u64) -> Result<u64, Error> {
        self.0.replicas.forget_pieces(bucket, before_millis).await
    }
    fn takes_segments(&self) -> bool {
        true
    }
    async fn open_writes(&self, query: WritesQuery) -> Result<OpenWrites, Error> {
        Ok(self.0.uploads.open_writes(query).await)
    }
    async fn read_open(&self, bucket: &str, id: VersionId, number: u32) -> Result<Body, Error> {
        self.0.uploads.read_open(bucket, id, number).await
    }
    async fn segments(&self, bucket: &str, key: &str, id: VersionId) -> Result<Vec<Segment>, Error> {
        self.0.uploads.segments(bucket, key, id).await
    }
    async fn put_segment_piece(
        &self,
        bucket: &str,
        sender: &str,
        id: VersionId,
        layout: PieceLayout,
        number: u32,
        crc64nvme: u64,
        is_early: bool,
        body: Body,
    ) -> Result<(), Error> {
        let piece = layout.segment_piece(bucket, sender, id, number, crc64nvme, is_early);
        self.0.replicas.put_segment_piece(piece, body).await
    }
    async fn held_segments(&self, query: HeldQuery) -> Result<Held, Error> {
        self.0.replicas.held_segments(query).await
    }
    async fn apply_segments(
        &self,
        bucket: &str,
        sender: &str,
        version: Version,
        segments: Vec<Segment>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let version = Box::new(version);
        let assembly = Assembly { bucket: bucket.into(), sender: sender.into(), version, segments, traceparent };
        self.0.replicas.apply_segments(assembly).await
    }
}
