//! Prepares a replica for its batch: verifies, encrypts and stores its data, so that only the record remains to be written.
//!
//! Small data stays in memory. Other data is written once, and a system object, its holder, references the blobs until the version
//! does. Like a transfer chunk, a holder is healed and moves between pools.
use crate::metadata::leftovers::Leftover;
use crate::metadata::system::document::DocumentContent;
use crate::pool::KeyHash;
use crate::request::replica::Replicas;
use crate::request::replica::apply::BytesSource;
use crate::set::blob::BlobSet;
use crate::{Bucket, Error};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use std::sync::Arc;
use storage_drive::entropy;
use storage_model::record::BucketId;
use storage_model::version::null::{Arrival, arrival};
use storage_model::version::{Birth, Version, VersionKind, merge};
use tokio::sync::{Notify, OnceCell, OwnedSemaphorePermit};
use uuid::Uuid;

const HOLDERS: &str = "piece/staged/";
const DELETES_AT_ONCE: usize = 64;

/// A replica that is ready to be applied.
pub(super) struct Change {
    pub(super) version: Version,
    pub(super) traceparent: Option<String>,
    /// The version's data, or `None` if the store needs none. With a holder, the blobs are read from the holder
    /// instead.
    pub(super) data: Option<BlobSet>,
    pub(super) holder: Option<Holder>,
    /// The version's transfer chunks, which are deleted once it is published.
    pub(super) pieces: Option<Leftover>,
    /// The shares of memory budgets that are returned with the change.
    pub(super) permits: Vec<OwnedSemaphorePermit>,
}

impl Change {
    pub(super) fn new(version: Version, traceparent: Option<String>) -> Change {
        Change { version, traceparent, data: None, holder: None, pieces: None, permits: Vec::new() }
    }

    /// Returns the size of the data that the link sends with this change.
    pub(super) fn data_bytes(&self) -> u64 {
        if !self.version.is_live() {
            return 0;
        }
        self.version.birth.as_ref().map_or(0, Birth::sent_bytes)
    }
}

/// Where the data of a staged change is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Memory,
    Drives,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Prepared {
    /// The change has its data, or needs none.
    Ready,
    /// The link must send the data.
    NeedsData,
}

/// The key of a holder: the system object that references staged data. If this has an owner, dropping it queues the
/// holder for deletion.
pub(super) struct Holder {
    pub(super) key: String,
    pub(super) owner: Option<Arc<Holders>>,
}

impl Drop for Holder {
    fn drop(&mut self) {
        if let Some(owner) = &self.owner {
            owner.released.lock().push(std::mem::take(&mut self.key));
            owner.has_work.notify_one();
        }
    }
}

/// Creates and deletes holders, the system objects that reference the data of staged changes.
pub(super) struct Holders {
    replicas: Arc<Replicas>,
    /// Set once the holders of earlier processes are in `released`.
    inherited: OnceCell<()>,
    released: Mutex<Vec<String>>,
    /// Wakes the background worker.
    pub(super) has_work: Notify,
}

impl Holders {
    pub(super) fn new(replicas: Arc<Replicas>) -> Self {
        Holders { replicas, inherited: OnceCell::new(), released: Mutex::default(), has_work: Notify::new() }
    }

    /// Gives a change its data, unless the store needs none.
    pub(super) async fn prepare(
        self: &Arc<Self>,
        bucket: &Bucket,
        change: &mut Change,
        source: BytesSource,
        storage: Storage,
    ) -> Result<Prepared, Error> {
        let version = &change.version;
        if version.is_stub() {
            return Err(Error::Invalid("the version has a kind that is reserved for the store itself".into()));
        }
        let birth = version.birth.as_ref().filter(|birth| birth.kind == VersionKind::Object && birth.size_bytes > 0);
        let Some(birth) = birth else { return Ok(Prepared::Ready) };

        // Encoding a small body costs less than asking the drives whether it is needed.
        let is_cheap = storage == Storage::Memory && matches!(source, BytesSource::Stream(_));
        if !is_cheap && !Box::pin(self.needs_data(bucket, version)).await? {
            return Ok(Prepared::Ready);
        }

        if let BytesSource::Pieces(transfer) = &source {
            change.pieces = Some(transfer.leftover(bucket.id));
        }
        let Some(mut data) = self.replicas.take_bytes(bucket, version, birth, source).await? else {
            return Ok(Prepared::NeedsData);
        };

        // Shard files that no record references would be collected as garbage.
        let stays_in_memory = is_cheap && data.files_written_at.is_none();
        if !stays_in_memory {
            let default_encryption = data.default_encryption.take();
            change.holder = Some(Box::pin(self.create_holder(bucket.id, &version.key, data)).await?);
            data = BlobSet { default_encryption, ..BlobSet::default() };
        }
        change.data = Some(data);
        Ok(Prepared::Ready)
    }

    /// Whether the version is new here, and not deleted.
    async fn needs_data(&self, bucket: &Bucket, version: &Version) -> Result<bool, Error> {
        let mut version = version.clone();

        // A null version that loses against the stored one may still be kept, under another ID.
        if version.id.is_null() {
            let held = self.replicas.reader.stat(&bucket.name, &version.key, version.id).await?;
            version = match arrival(held.as_ref(), &version) {
                Arrival::Drop | Arrival::Join => return Ok(false),
                Arrival::Replace { .. } => return Ok(version.purged().is_none()),
                Arrival::Displace(displaced) => displaced,
            };
        }

        // A delete can have arrived before its version.
        let held = self.replicas.reader.stat(&bucket.name, &version.key, version.id).await?;
        if let Some(held) = &held {
            merge::join(&mut version, held);
        }
        Ok(version.purged().is_none() && !held.is_some_and(|held| held.is_live()))
    }

    async fn create_holder(self: &Arc<Self>, bucket: BucketId, key: &str, data: BlobSet) -> Result<Holder, Error> {
        // Otherwise the search for abandoned holders would find this one too.
        self.release_earlier_holders().await?;

        // The guard exists before the write, because even a write that fails may leave the holder.
        let id = entropy::id_at(self.replicas.sets.clock.now_millis());
        let holder = Holder { key: format!("{HOLDERS}{}/{id}", bucket.0.as_simple()), owner: Some(self.clone()) };
        let fields = KeyHash::of(key).to_fields();
        let size_bytes = data.bytes();
        let content = DocumentContent { fields, size_bytes, data, ..DocumentContent::default() };
        self.replicas.system.put_document(&holder.key, &content).await?;
        Ok(holder)
    }

    /// Releases the holders that earlier processes have left, once.
    async fn release_earlier_holders(&self) -> Result<(), Error> {
        let read = || async {
            let found = self.replicas.system.documents(HOLDERS).await?;
            self.released.lock().extend(found.into_iter().map(|holder| holder.key));
            Ok::<(), Error>(())
        };
        self.inherited.get_or_try_init(read).await.copied()
    }

    /// Takes the holders that no staged change uses. A redo log may still name them.
    pub(super) async fn take_released(&self) -> Result<Vec<String>, Error> {
        self.release_earlier_holders().await?;
        Ok(std::mem::take(&mut *self.released.lock()))
    }

    /// Deletes released holders, except in the buckets that are `spared`. What remains is queued again.
    pub(super) async fn delete(&self, keys: Vec<String>, spared: &[BucketId]) -> Result<(), Error> {
        let deletes = Vec::from_iter(keys.into_iter().map(|key| async move {
            let bucket = key[HOLDERS.len()..].split('/').next().and_then(|id| Uuid::try_parse(id).ok());
            let is_spared = bucket.is_some_and(|id| spared.contains(&BucketId(id)));
            let result = if is_spared { Ok(()) } else { Box::pin(self.replicas.system.delete_key(&key)).await };
            if is_spared || result.is_err() {
                self.released.lock().push(key);
            }
            result
        }));
        let results: Vec<_> = stream::iter(deletes).buffer_unordered(DELETES_AT_ONCE).collect().await;
        results.into_iter().collect()
    }
}
