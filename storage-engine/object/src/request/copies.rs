//! Creates versions from data that the store already has: for a restore, and for a replica that arrives as a reference.
//!
//! The data is copied, unless `share` finds that both versions can safely use the same blobs.
mod restore;
mod share;

pub use restore::{MARKERS_MAX, Restore, RestoreSource, Restored};
pub use storage_protocol::references::{REFERENCED_BYTES_MIN, References, Source};

use super::operation::Operations;
use super::publication::{Publisher, Stage, Ticket};
use super::read::Reader;
use super::replica::Replicas;
use super::replica::apply::BytesSource;
use crate::metadata::bucket::Buckets;
use crate::{Applied, Body, Error, OpenedVersion, PieceLayout};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use storage_model::version::{Birth, Version};
use storage_protocol::encoded;
use tokio::sync::Semaphore;

/// The operation of the private API that takes a [`Restore`], followed by the data of a supplied version.
pub const RESTORE_OPERATION: &str = "RestoreVersion";
/// The operation of the private API that takes a [`ReplicaCopy`].
pub const REPLICA_OPERATION: &str = "CopyReplica";

/// The largest replica that is copied in one step. A larger one is copied in chunks, so that the work resumes after an
/// interruption.
const WHOLE_BYTES_MAX: u64 = 16 << 20;
/// The bytes of replicas that are copied at once. No flow control limits them, because they do not cross the network.
const COPYING_BYTES_MAX: usize = 48 << 20;

/// A request to take a replica's data from the sources that it refers to. The caller checks that its sender may read them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplicaCopy {
    pub bucket: String,
    #[serde(with = "encoded::version")]
    pub version: Box<Version>,
    /// The transfer chunk to store. Without it, the whole version is applied.
    pub chunk: Option<Chunk>,
    pub traceparent: Option<String>,
    /// Set if the whole version is staged instead of applied.
    pub ticket: Option<Ticket>,
}

/// One transfer chunk of a version.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Chunk {
    pub piece_bytes: u64,
    pub number: u32,
    pub crc64nvme: u64,
}

impl ReplicaCopy {
    /// Returns the ranges that the request reads, or `None` if the version's references do not cover its data.
    pub fn sources(&self) -> Option<Vec<(Source, Range<u64>)>> {
        References::of(&self.version).covering(match self.chunk {
            Some(chunk) => PieceLayout::of_version(&self.version, chunk.piece_bytes)?.range(chunk.number)?,
            None => 0..sent_bytes(&self.version),
        })
    }
}

/// Copies or shares stored data.
pub struct Copies {
    buckets: Arc<Buckets>,
    reader: Arc<Reader>,
    replicas: Arc<Replicas>,
    operations: Arc<Operations>,
    publisher: Arc<Publisher>,
    copying_bytes: Semaphore,
}

impl Copies {
    pub(crate) fn new(replicas: Arc<Replicas>, operations: Arc<Operations>, publisher: Arc<Publisher>) -> Self {
        let (buckets, reader) = (replicas.buckets.clone(), replicas.reader.clone());
        Copies { buckets, reader, replicas, operations, publisher, copying_bytes: Semaphore::new(COPYING_BYTES_MAX) }
    }

    /// Returns the references for a client's copy from the bucket `from` to the bucket `into`. There are none for SSE-C, whose
    /// ciphertext changes, or to another bucket that is not replicated, whose keys must not leave the site.
    pub async fn references(&self, from: &str, source: &OpenedVersion, range: Range<u64>, into: &str) -> References {
        let is_private = from != into && !self.buckets.bucket_by_name(from).await.is_ok_and(|it| !it.is_only_here);
        if is_private || source.customer_check().is_some() {
            return References::default();
        }
        References::to(from, source.version(), range, into)
    }

    /// Stores a replica, or one of its chunks, from local data, and verifies it against the sender's checksum.
    pub async fn copy_replica(&self, copy: ReplicaCopy) -> Result<Applied, Error> {
        let Some(sources) = copy.sources() else { return Ok(Applied::NeedsBody) };
        let (target, version, chunk) = (&copy.bucket, &*copy.version, copy.chunk);
        let bucket = self.buckets.bucket_of_replica(target).await?;
        if let (None, [(Source { bucket: None, key, id }, _)]) = (chunk, &sources[..])
            && *key == version.key
            && !version.id.is_null()
        {
            let source = self.reader.open_recoverable(&bucket.name, key, *id).await?;
            if let Some((data, _pin)) = self.share(&bucket, &source, version).await {
                return self.apply_or_stage(copy, BytesSource::Stored(data)).await;
            }
        }
        let size_bytes: u64 = sources.iter().map(|(_, range)| range.end - range.start).sum();
        // Null versions are never sent in chunks.
        if chunk.is_none() && size_bytes > WHOLE_BYTES_MAX && !version.id.is_null() {
            return Ok(Applied::NeedsBody);
        }
        let _turn = self.copying_bytes.acquire_many(size_bytes.min(WHOLE_BYTES_MAX) as u32).await;
        let body = self.read(&bucket.name, sources).await?;
        match chunk.and_then(|chunk| Some((chunk, PieceLayout::of_version(version, chunk.piece_bytes)?))) {
            Some((Chunk { number, crc64nvme, .. }, layout)) => {
                self.replicas.put_piece(target, version.id, layout, number, crc64nvme, body).await?;
                Ok(Applied::Applied)
            }
            None => self.apply_or_stage(copy, BytesSource::Stream(body)).await,
        }
    }

    async fn apply_or_stage(&self, copy: ReplicaCopy, source: BytesSource) -> Result<Applied, Error> {
        let ReplicaCopy { bucket, version, traceparent, ticket, .. } = copy;
        let Some(ticket) = ticket else {
            return self.replicas.apply_from(&bucket, *version, source, traceparent).await;
        };
        self.publisher.stage_from(Stage { traceparent, ..Stage::new(ticket, bucket, version) }, source).await
    }

    async fn read(&self, own_bucket: &str, sources: Vec<(Source, Range<u64>)>) -> Result<Body, Error> {
        let mut ranges = Vec::new();
        for (Source { bucket, key, id }, range) in sources {
            let source = self.reader.open_recoverable(bucket.as_deref().unwrap_or(own_bucket), &key, id).await?;
            if range.end > sent_bytes(source.version()) {
                return Err(Error::Invalid(format!("version {id} is shorter than the range that refers to it")));
            }
            ranges.push((source, range));
        }
        Ok(stream::iter(ranges).flat_map(|(source, range)| source.read_sent(range)).boxed())
    }
}

fn sent_bytes(version: &Version) -> u64 {
    version.birth.as_ref().map_or(0, Birth::sent_bytes)
}
