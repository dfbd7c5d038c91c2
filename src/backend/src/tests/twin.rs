//! Adapts [`MemoryStore`] to the store's interface, so that the simulator's store runs the same conformance suite as the real ones.
use crate::fixture::MinimalStore;
use crate::{Applied, Backlog, Body, BucketInfo, Cursor, Error, FeedBatch, Interest, Stretch};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use storage_model::version::{Origin, Version, VersionId, VersionKind, merge};
use test_doubles::MemoryStore;
use tokio::sync::Notify;

/// One bucket in memory, with the bytes of its objects.
pub struct StoreTwin {
    bucket: String,
    contents: Mutex<Contents>,
    changed: Notify,
}

struct Contents {
    store: MemoryStore,
    bytes: BTreeMap<VersionId, Bytes>,
    registered: BTreeSet<String>,
    /// A clock that rises by one with each change.
    now: u64,
}

impl StoreTwin {
    pub fn new(bucket: &str) -> Self {
        let (bytes, registered) = Default::default();
        let contents = Contents { store: MemoryStore::new(Origin::new("here")), bytes, registered, now: 1 };
        StoreTwin { bucket: bucket.into(), contents: Mutex::new(contents), changed: Notify::new() }
    }
    fn contents(&self, bucket: &str) -> Result<std::sync::MutexGuard<'_, Contents>, Error> {
        if bucket != self.bucket {
            return Err(Error::NoSuchBucket(bucket.into()));
        }
        Ok(self.contents.lock().unwrap())
    }
}

#[async_trait]
impl MinimalStore for StoreTwin {
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error> {
        drop(self.contents(name)?);
        Ok(BucketInfo { id: "0".repeat(32), name: name.into(), versioned: true, ..BucketInfo::default() })
    }
    async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error> {
        loop {
            let changed = self.changed.notified();
            let (events, cursor) = self.contents(bucket)?.store.changes(cursor, limit);
            if !events.is_empty() {
                return Ok(FeedBatch { events, cursor, bucket: "0".repeat(32) });
            }
            changed.await;
        }
    }
    async fn head(&self, bucket: &str) -> Result<Cursor, Error> {
        Ok(self.contents(bucket)?.store.head())
    }
    async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error> {
        Ok(self.contents(bucket)?.store.get(key, id).cloned())
    }
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error> {
        let contents = self.contents(bucket)?;
        contents.store.get(key, id).filter(|v| v.is_live()).ok_or(Error::NoSuchVersion)?;
        let bytes = contents.bytes.get(&id).cloned().unwrap_or_default();
        Ok(stream::iter([Ok(bytes)]).boxed())
    }
    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        _traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let known = self.contents(bucket)?.store.get(&version.key, version.id).cloned();
        let is_new = known.as_ref().is_none_or(|v| v.birth.is_none());
        let mut whole = known.unwrap_or_else(|| Version::blank(&version.key, version.id));
        merge::join(&mut whole, &version);
        let birth = version.birth.as_ref().filter(|b| b.kind == VersionKind::Object && b.size_bytes > 0);
        if let (true, Some(birth), None) = (is_new, birth, whole.purged()) {
            let Some(body) = body else { return Ok(Applied::NeedsBody) };
            let bytes = Bytes::from(body.try_collect::<Vec<_>>().await.map_err(Error::Body)?.concat());
            if bytes.len() as u64 != birth.size_bytes || crc64nvme(&bytes) != birth.crc64nvme {
                return Err(Error::BadDigest("crc64nvme".into()));
            }
            self.contents(bucket)?.bytes.insert(version.id, bytes);
        }
        let mut contents = self.contents(bucket)?;
        contents.now += 1;
        let now = contents.now;
        let applied = contents.store.apply(now, &version);
        drop(contents);
        self.changed.notify_waiters();
        Ok(applied)
    }
    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error> {
        Ok(self.contents(bucket)?.store.list(key).into_iter().cloned().collect())
    }
    async fn list_versions(
        &self,
        bucket: &str,
        after: Option<(String, VersionId)>,
        limit: usize,
    ) -> Result<Vec<Version>, Error> {
        Ok(self.contents(bucket)?.store.page(after, limit))
    }
    async fn stretch(&self, bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error> {
        Ok(self.contents(bucket)?.store.stretch(prefix, after, limit))
    }
    async fn register(&self, bucket: &str, consumer: &str, _keeps: bool) -> Result<Option<Cursor>, Error> {
        let mut contents = self.contents(bucket)?;
        contents.registered.insert(consumer.into());
        Ok(contents.store.register(consumer))
    }
    async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error> {
        let mut contents = self.contents(bucket)?;
        if !contents.registered.contains(consumer) {
            return Err(Error::Invalid(format!("consumer {consumer} is not registered")));
        }
        contents.store.commit(consumer, Some(cursor.clone()), Some(floor.clone()));
        Ok(())
    }
    async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error> {
        let mut contents = self.contents(bucket)?;
        contents.registered.remove(consumer);
        contents.store.commit(consumer, None, None);
        Ok(())
    }
    async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error> {
        Ok(self.contents(bucket)?.store.backlog(cursor, interest))
    }
}

/// CRC-64/NVME, bit by bit: slow, but independent of the library under test.
fn crc64nvme(bytes: &[u8]) -> u64 {
    const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;
    !bytes.iter().fold(!0u64, |crc, byte| {
        (0..8).fold(crc ^ u64::from(*byte), |crc, _| if crc & 1 == 1 { crc >> 1 ^ POLYNOMIAL } else { crc >> 1 })
    })
}
