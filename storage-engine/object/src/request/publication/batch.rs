//! Applies a batch of prepared changes, all or nothing.
//!
//! Writing its redo log decides a batch. Its keys are then closed until every change is applied, by this process or the next.
//! Applying a replica twice changes nothing, so the log needs no record of the progress.
use super::change::{Change, Holder};
use super::log::{self, Entry};
use super::torn::Torn;
use crate::metadata::bucket::gate::{BatchGate, BucketLocks, log_key};
use crate::metadata::bucket::sharing::ReplicaBucket;
use crate::metadata::feed::Feed;
use crate::metadata::system::document::DocumentContent;
use crate::request::replica::Replicas;
use crate::request::replica::apply::BytesSource;
use crate::set::ErasureSet;
use crate::set::blob::{BlobSet, read_error};
use crate::{Applied, BodyClaims, Bucket, Error};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Hlc, Version, VersionId, merge};
use storage_protocol::publication::Conflicting;

/// The keys that are written at once, so that they share the drives' syncs.
const KEYS_AT_ONCE: usize = 256;
/// A batch is only decided if this multiple of its log is free, because its keys would stay closed on full drives.
const SPACE_FACTOR: u64 = 4;
/// The smallest redo log that is stored in shard files. For a smaller one, files would cost more than its garbage in
/// the commit log.
const FILE_BYTES_MIN: usize = 64 << 10;
/// The names of a redo log's fields: the bucket's name, and a clock reading from before the batch's first write.
const BUCKET: &str = "bucket";
const BEGUN: &str = "begun";

/// The bucket that a batch changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) id: BucketId,
    pub(super) name: String,
}

pub(super) struct Batches {
    replicas: Arc<Replicas>,
    feed: Arc<Feed>,
    /// The locks that serialize the batches of each bucket, because a bucket has only one redo log.
    turns: BucketLocks,
    pub(super) torn: Torn,
}

impl Batches {
    pub(super) fn new(replicas: Arc<Replicas>, feed: Arc<Feed>) -> Self {
        Batches { replicas, feed, turns: BucketLocks::default(), torn: Torn::default() }
    }

    fn gate(&self) -> &BatchGate {
        &self.replicas.buckets.batches
    }

    /// Makes the changes visible together. After an error, [`Batches::finish`] either completes them or finds none applied.
    pub(super) async fn publish(&self, target: &Target, changes: &[Arc<Change>]) -> Result<Vec<Conflicting>, Error> {
        let _turn = self.turns.of(target.id).write_owned().await;

        // An interrupted batch comes earlier in the order, and has the bucket's only log.
        Box::pin(self.redo(target.id)).await?;

        // A single change is atomic by itself.
        if changes.len() <= 1 {
            return self.apply(target, changes).await;
        }

        // Once the log is durable, the batch is decided: whoever finds the log applies all of it.
        let begun = self.replicas.sets.clock.tick(Hlc::ZERO);
        Box::pin(self.write_log(target, changes, begun)).await?;
        let conflicts = self.apply(target, changes).await?;

        // A relay must not pass on a part of the batch, so the feed learns its extent before the log is gone.
        Box::pin(self.feed.note_batch(target.id, begun)).await?;
        Box::pin(self.delete_log(target.id)).await?;
        Ok(conflicts)
    }

    /// Completes the batch that a crash or an error has interrupted, if there is one.
    pub(super) async fn finish(&self, bucket: BucketId) -> Result<(), Error> {
        let _turn = self.turns.of(bucket).write_owned().await;
        Box::pin(self.redo(bucket)).await
    }

    async fn write_log(&self, target: &Target, changes: &[Arc<Change>], begun: Hlc) -> Result<(), Error> {
        let key = log_key(target.id);
        let log = log::encode(target.id, changes);
        let size_bytes = log.len() as u64;

        let set = self.replicas.sets.place(BucketId::SYSTEM, &key, Some(size_bytes)).await?;
        let capacity = set.capacity().recent();
        let needed_bytes = capacity.usable_bytes.min(SPACE_FACTOR * size_bytes);
        if capacity.free_bytes < needed_bytes {
            return Err(Error::Full);
        }

        let fields = BTreeMap::from([(BUCKET.into(), target.name.clone()), (BEGUN.into(), begun.bits().to_string())]);
        let layout = if log.len() >= FILE_BYTES_MIN { Layout::ShardFiles } else { Layout::BySize };
        let data = store(&set, log, layout).await?;
        let content = DocumentContent { fields, size_bytes, data, ..DocumentContent::default() };

        // Even a write that fails may leave a log.
        self.gate().open(target.id);
        self.replicas.system.put_document(&key, &content).await.map(drop)
    }

    async fn delete_log(&self, bucket: BucketId) -> Result<(), Error> {
        self.gate().open(bucket);
        self.replicas.system.delete_key(&log_key(bucket)).await?;
        self.gate().forget(bucket);
        Ok(())
    }

    /// Applies and deletes the bucket's log, if it has one. The caller has the bucket's turn.
    async fn redo(&self, id: BucketId) -> Result<(), Error> {
        self.gate().load().await?;
        if !self.gate().unfinished().contains(&id) {
            return Ok(());
        }

        // Without a log, the batch was either never decided or is complete.
        if let Some(log) = self.replicas.system.document(&log_key(id)).await? {
            self.replay(id, log.content).await?;
        }
        self.delete_log(id).await
    }

    /// Applies a logged batch. Success means that its log is no longer needed.
    async fn replay(&self, id: BucketId, log: DocumentContent) -> Result<(), Error> {
        let target = Target { id, name: log.fields.get(BUCKET).cloned().unwrap_or_default() };
        let begun = log.fields.get(BEGUN).and_then(|bits| bits.parse().ok()).unwrap_or_default();

        let applying = async { self.apply(&target, &self.read_log(log).await?).await };
        match Box::pin(applying).await {
            Ok(_) => self.feed.note_batch(id, Hlc::from_bits(begun)).await,
            // Nobody can read a part of the batch in a bucket that is gone.
            Err(Error::NoSuchBucket(_)) => Ok(()),
            // Waiting would not bring the data back, and the link has not been told that the batch is published.
            Err(error @ Error::Corrupt(_)) => {
                tracing::error!(bucket = target.name, %error, "Cannot complete a batch of replicated changes.");
                self.torn.note(&target.name);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    async fn read_log(&self, log: DocumentContent) -> Result<Vec<Arc<Change>>, Error> {
        let sets = &self.replicas.sets;
        let blank = Record::new(BucketId::SYSTEM, Version::blank("", VersionId::NULL), Ballot::ZERO);
        let stored = Record { blobs: log.data.blobs, missing: log.data.missing, ..blank };
        let chunks: Vec<Bytes> = sets.read_blobs(&stored, 0..log.size_bytes).try_collect().await.map_err(read_error)?;

        // Large data is still in its holder. Small data was only in memory, and is stored again from the log.
        let mut changes = Vec::new();
        for Entry { record, holder, data } in log::decode(chunks.concat().into())? {
            let mut change = Change::new(record.version, record.traceparent);
            let default_encryption = record.default_encryption;
            if !holder.is_empty() {
                change.holder = Some(Holder { key: holder, owner: None });
                change.data = Some(BlobSet { default_encryption, ..BlobSet::default() });
            } else if let Some(logged) = record.blobs.first() {
                let set = sets.place(record.bucket, &change.version.key, Some(logged.size_bytes)).await?;
                let mut data = store(&set, data, Layout::BySize).await?;
                data.blobs.iter_mut().for_each(|blob| blob.seal = logged.seal.clone());
                change.data = Some(BlobSet { default_encryption, ..data });
            }
            changes.push(Arc::new(change));
        }
        Ok(changes)
    }

    /// Closes the keys of a batch and applies its changes. Those of one key keep their order.
    async fn apply(&self, target: &Target, changes: &[Arc<Change>]) -> Result<Vec<Conflicting>, Error> {
        let wanted = ReplicaBucket { name: &target.name, id: Some(target.id) };
        let bucket = self.replicas.buckets.find_replica_bucket(wanted).await?;

        let mut by_key = BTreeMap::<String, Vec<Arc<Change>>>::new();
        for change in changes {
            by_key.entry(change.version.key.clone()).or_default().push(change.clone());
        }

        // A listing that has passed the key of one batch must not show the next one either.
        self.gate().close(target.id, (changes.len() > 1).then(|| by_key.keys().cloned().collect())).await;

        // Every write runs to its end, even after an error, so that none is still under way when the batch is repeated.
        let writes = Vec::from_iter(by_key.into_values().map(|of_key| self.apply_to_key(&bucket, of_key)));
        let results: Vec<_> = stream::iter(writes).buffer_unordered(KEYS_AT_ONCE).collect().await;
        self.replicas.buckets.confirm_bucket(&bucket).await?;
        Ok(results.into_iter().collect::<Result<Vec<_>, Error>>()?.concat())
    }

    async fn apply_to_key(&self, bucket: &Bucket, changes: Vec<Arc<Change>>) -> Result<Vec<Conflicting>, Error> {
        let mut conflicts = Vec::new();
        for change in changes {
            let version = &change.version;
            let source = self.source_of(&change).await?;
            let applying = self.replicas.apply_in(bucket, version.clone(), source, change.traceparent.clone());
            let applied = Box::pin(applying).await?;
            if applied == Applied::NeedsBody {
                return Err(Error::Corrupt(format!("the staged data of version {} is missing", version.id)));
            }

            if applied == Applied::Applied && Box::pin(self.has_conflict(&bucket.name, version)).await {
                conflicts.push(Conflicting(Box::new(version.clone())));
            }
            if let Some(pieces) = &change.pieces {
                self.replicas.leftovers.push(pieces.clone());
            }
        }
        Ok(conflicts)
    }

    async fn source_of(&self, change: &Change) -> Result<BytesSource, Error> {
        let Some(data) = change.data.clone() else { return Ok(BytesSource::Nowhere) };
        let Some(holder) = &change.holder else { return Ok(BytesSource::Stored(data)) };

        // A drain may have moved the blobs since they were staged.
        let held = Box::pin(self.replicas.system.document(&holder.key)).await?;
        let held = held.map(|held| BlobSet { default_encryption: data.default_encryption, ..held.content.data });
        Ok(held.map_or(BytesSource::Nowhere, BytesSource::Stored))
    }

    async fn has_conflict(&self, bucket: &str, version: &Version) -> bool {
        let Some(birth) = &version.birth else { return false };
        let base = birth.base.as_ref().filter(|_| !version.id.is_null() && !version.is_displaced());
        let known = base.map(|base| base.hlc);
        let siblings = self.replicas.reader.versions_since(bucket, &version.key, known).await.unwrap_or_default();
        !merge::conflicts(version, &Vec::from_iter(&siblings)).is_empty()
    }
}

/// How data is laid out on the drives.
#[derive(Clone, Copy)]
enum Layout {
    /// Like an object's data.
    BySize,
    /// In shard files, which free their space as soon as they are deleted.
    ShardFiles,
}

async fn store(set: &ErasureSet, bytes: Bytes, layout: Layout) -> Result<BlobSet, Error> {
    let claims = BodyClaims { size_bytes: Some(bytes.len() as u64), is_replica: true, ..BodyClaims::default() };
    let body = stream::iter([Ok(bytes)]).boxed();
    match layout {
        Layout::BySize => Ok(Box::pin(set.blobs().store_body(body, claims, None)).await?.data),
        Layout::ShardFiles => Ok(Box::pin(set.blobs().store_temporary(body, claims)).await?.data),
    }
}
