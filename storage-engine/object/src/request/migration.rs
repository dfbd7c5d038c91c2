//! The store's side of a migration from another S3 store. Until the cutover, the old store is the only authority for the
//! bucket's objects, and the S3 API forwards requests to it (docs/decisions/migration.md).
//!
//! - `metadata/bucket/migration` is the durable state in the bucket's system object, and decides its transitions.
//! - `control` executes the replicator's requests, which `message` defines.
//! - `upstream` sends requests through a `client` and makes writes wait during a hold. `reply` and `xml` read the responses.
//! - `traffic` logs the forwarded writes in memory, and `uploads` records the open multipart uploads on the drives.
//! - `receipts` logs the acknowledged writes durably, and `compatibility` records that an old store was MinIO.
mod client;
pub(crate) mod compatibility;
mod control;
mod message;
mod receipts;
mod reply;
#[cfg(test)]
mod tests;
mod traffic;
mod uploads;
mod upstream;
pub mod xml;

pub use crate::metadata::bucket::migration::{
    HOLD_MILLIS_MAX, Migration, MigrationPhase, OldBucket, OldKeys, WriteMark,
};
pub use client::{OldClient, OldConnector, OldRequest, OldResponse, Payload, SendError};
pub use message::{FORWARDING_OPERATION, ForwardingAnswer, ForwardingRequest};
pub use message::{MigrationRequest, MigrationStatus, OpenUpload, Receipt, ReceiptBatch, WrittenKeys};
pub use reply::{ForwardError, LOOP_CODE, LOOP_HEADER, Reply};
pub use upstream::Upstream;

use super::buckets::BucketAdmin;
use crate::metadata::bucket::Buckets;
use crate::metadata::cluster::Cluster;
use crate::metadata::system::SystemObjects;
use crate::pool::Sets;
use compatibility::Compatibility;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use storage_model::record::BucketId;
use tokio::time::Instant;
use traffic::Traffic;

/// The in-memory state of a store's migrations.
pub struct Migrations {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    cluster: Arc<Cluster>,
    buckets: Arc<Buckets>,
    bucket_admin: Arc<BucketAdmin>,
    pub(crate) connector: OnceLock<Arc<dyn OldConnector>>,
    /// The setting `minio_compatibility`, if the configuration has it.
    pub(crate) is_like_minio: OnceLock<bool>,
    /// The cached MinIO compatibility state that migrations have saved, and when it was read.
    compatibility: Mutex<Option<(Instant, Compatibility)>>,
    traffic: Mutex<BTreeMap<BucketId, Arc<Traffic>>>,
}

impl Migrations {
    pub(crate) fn new(bucket_admin: Arc<BucketAdmin>, cluster: Arc<Cluster>) -> Self {
        let BucketAdmin { sets, system, buckets, .. } = &*bucket_admin;
        let (sets, system, buckets) = (sets.clone(), system.clone(), buckets.clone());
        let (connector, is_like_minio, compatibility, traffic) = Default::default();
        Migrations { sets, system, cluster, buckets, bucket_admin, connector, is_like_minio, compatibility, traffic }
    }

    /// Returns the traffic of a bucket. Nothing is kept for a completed migration.
    fn traffic(&self, bucket: BucketId, migration: &Migration) -> Arc<Traffic> {
        let mut buckets = self.traffic.lock();
        if migration.is_active() {
            buckets.entry(bucket).or_insert_with(Traffic::start).clone()
        } else {
            buckets.remove(&bucket).unwrap_or_else(Traffic::start)
        }
    }
}
