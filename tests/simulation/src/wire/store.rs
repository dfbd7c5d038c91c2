//! An in-memory `Store` that survives simulated restarts. It discards object data and records only whether it was
//! correct. The data is derived from the version ID, so any site can check it.
use super::locked;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use isthmus_backend::fixture::MinimalStore;
use isthmus_backend::{Activity, Applied, Backlog, Body, BucketInfo, Cursor, Error, FeedBatch, Interest, Stretch};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_model::version::{Origin, Version, VersionId, VersionKind, merge};
use test_doubles::MemoryStore;
use tokio::sync::Notify;

/// The only bucket of every site.
pub const BUCKET: &str = "logs";
/// Bodies come in pieces of about this size, as from drives.
const PIECE_BYTES: usize = 60_000;

/// The store of one site; clones share their contents.
#[derive(Clone)]
pub struct SiteStore(Arc<Inner>);

struct Inner {
    contents: Mutex<Contents>,
    changed: Notify,
    clock: Arc<dyn Clock>,
}

/// A fault of a store that affects its replicator but not its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// Reads and measurements of the change feed do not return.
    FeedHangs,
    /// Reads and measurements of the change feed fail.
    FeedFails,
    /// Versions from peers are refused, so their senders park them.
    RefusesVersions,
}

struct Contents {
    fault: Option<StoreFault>,
    store: MemoryStore,
    /// Versions whose bytes have arrived.
    whole: BTreeSet<VersionId>,
    registered: BTreeSet<String>,
    /// Bodies with wrong bytes.
    wrong: u64,
}

/// The bytes of a version: hashes of its id and their position, so that no two pieces of any versions are equal, and all of them
/// cross the network at their full size.
pub fn bytes_of(id: VersionId, size: u64) -> Bytes {
    let size = usize::try_from(size).expect("a size in memory");
    let mut bytes = Vec::with_capacity(size + 8);
    let mut state =
        id.as_bytes().iter().fold(0u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
    while bytes.len() < size {
        // SplitMix64.
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bytes.extend_from_slice(&(mixed ^ (mixed >> 31)).to_le_bytes());
    }
    bytes.truncate(size);
    bytes.into()
}

/// The same bytes as a body.
pub fn body_of(id: VersionId, size: u64) -> Body {
    let bytes = bytes_of(id, size);
    let pieces: Vec<_> = (0..bytes.len()).step_by(PIECE_BYTES).collect();
    stream::iter(pieces.into_iter().map(move |at| Ok(bytes.slice(at..bytes.len().min(at + PIECE_BYTES))))).boxed()
}

fn has_bytes(version: &Version) -> bool {
    version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::Object && b.size_bytes > 0)
}

impl SiteStore {
    pub fn new(origin: &str, clock: Arc<dyn Clock>) -> Self {
        let (whole, registered) = Default::default();
        let contents =
            Contents { fault: None, store: MemoryStore::new(Origin::new(origin)), whole, registered, wrong: 0 };
        SiteStore(Arc::new(Inner { contents: Mutex::new(contents), changed: Notify::new(), clock }))
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        locked(&self.0.contents)
    }
    fn bucket_contents(&self, bucket: &str) -> Result<MutexGuard<'_, Contents>, Error> {
        if bucket == BUCKET { Ok(self.contents()) } else { Err(Error::NoSuchBucket(bucket.into())) }
    }

    /// Starts a fault, or ends it with `None`.
    pub fn set_fault(&self, fault: Option<StoreFault>) {
        self.contents().fault = fault;
        self.0.changed.notify_waiters();
    }

    /// Waits while the change feed hangs, and fails while it fails.
    async fn feed_responds(&self) -> Result<(), Error> {
        loop {
            let changed = self.0.changed.notified();
            let fault = self.contents().fault;
            match fault {
                Some(StoreFault::FeedHangs) => changed.await,
                Some(StoreFault::FeedFails) => return Err(Error::Unavailable("too few drives respond".into())),
                _ => return Ok(()),
            }
        }
    }

    /// Reads the contents directly, whatever fault the store has.
    pub fn inspect<T>(&self, read: impl FnOnce(&MemoryStore) -> T) -> T {
        read(&self.contents().store)
    }

    /// Performs a client's write, which counts as acked, and wakes everyone who waits for changes.
    pub fn write<T>(&self, write: impl FnOnce(&mut MemoryStore, u64) -> T) -> T {
        let done = write(&mut self.contents().store, self.0.clock.now_millis());
        self.0.changed.notify_waiters();
        done
    }

    /// Puts a client's object, with its bytes.
    pub fn put(&self, key: &str, id: VersionId, size_bytes: u64) -> Version {
        self.contents().whole.insert(id);
        self.write(|store, now| store.put(now, key, id, VersionKind::Object, size_bytes))
    }

    /// All versions, by key and id.
    pub fn versions(&self) -> BTreeMap<(String, VersionId), Version> {
        self.contents().store.versions().map(|(_, v)| ((v.key.clone(), v.id), v.clone())).collect()
    }

    /// Live versions without their bytes, and how many bodies were wrong.
    pub fn unsound(&self) -> (Vec<String>, u64) {
        let contents = self.contents();
        let lacks = |v: &&Version| v.is_live() && has_bytes(v) && !contents.whole.contains(&v.id);
        let without = contents.store.versions().map(|(_, v)| v).filter(lacks);
        (without.map(|v| format!("{}/{}", v.key, v.id)).collect(), contents.wrong)
    }
}

#[async_trait]
impl MinimalStore for SiteStore {
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error> {
        drop(self.bucket_contents(name)?);
        Ok(BucketInfo { id: "0".repeat(32), name: name.into(), versioned: true, ..BucketInfo::default() })
    }
    async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error> {
        loop {
            self.feed_responds().await?;
            let changed = self.0.changed.notified();
            let (events, cursor) = self.bucket_contents(bucket)?.store.changes(cursor, limit);
            if !events.is_empty() {
                return Ok(FeedBatch { events, cursor, bucket: "0".repeat(32) });
            }
            changed.await;
        }
    }
    async fn activity(&self, token: &str, wait: Duration) -> Result<Option<Activity>, Error> {
        let (began, changed) = (tokio::time::Instant::now(), self.0.changed.notified());
        let head = || format!("{:?}", self.contents().store.head());
        if head() == token {
            _ = tokio::time::timeout(wait, changed).await;
        }
        self.feed_responds().await?;
        let mut found = Activity::default();
        (found.token, found.is_complete) = (head(), !token.is_empty());
        found.objects.extend((found.token != token).then(|| BUCKET.to_owned()));
        found.waited_millis = began.elapsed().as_millis() as u64;
        Ok(Some(found))
    }
    async fn head(&self, bucket: &str) -> Result<Cursor, Error> {
        Ok(self.bucket_contents(bucket)?.store.head())
    }
    async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error> {
        Ok(self.bucket_contents(bucket)?.store.get(key, id).cloned())
    }
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error> {
        let contents = self.bucket_contents(bucket)?;
        let version = contents.store.get(key, id).filter(|v| v.is_live()).ok_or(Error::NoSuchVersion)?;
        Ok(body_of(id, version.birth.as_ref().map_or(0, |b| b.size_bytes)))
    }
    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        _traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        if self.contents().fault == Some(StoreFault::RefusesVersions) {
            return Err(Error::Invalid("the store refuses versions".into()));
        }
        let known = self.bucket_contents(bucket)?.store.get(&version.key, version.id).cloned();
        let is_new = known.as_ref().is_none_or(|v| v.birth.is_none());
        let mut all = known.unwrap_or_else(|| Version::blank(&version.key, version.id));
        merge::join(&mut all, &version);
        if is_new && has_bytes(&version) && all.purged().is_none() {
            let Some(body) = body else { return Ok(Applied::NeedsBody) };
            let bytes = body.try_collect::<Vec<_>>().await.map_err(Error::Body)?.concat();
            let size = version.birth.as_ref().map_or(0, |b| b.size_bytes);
            let mut contents = self.bucket_contents(bucket)?;
            if bytes != bytes_of(version.id, size) {
                contents.wrong += 1;
                return Err(Error::BadDigest(format!("{} bytes of {size}", bytes.len())));
            }
            contents.whole.insert(version.id);
        }
        Ok(self.write(|store, now| store.apply(now, &version)))
    }
    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error> {
        Ok(self.bucket_contents(bucket)?.store.list(key).into_iter().cloned().collect())
    }
    async fn list_versions(
        &self,
        bucket: &str,
        after: Option<(String, VersionId)>,
        limit: usize,
    ) -> Result<Vec<Version>, Error> {
        Ok(self.bucket_contents(bucket)?.store.page(after, limit))
    }
    async fn stretch(&self, bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error> {
        Ok(self.bucket_contents(bucket)?.store.stretch(prefix, after, limit))
    }
    async fn register(&self, bucket: &str, consumer: &str, _keeps: bool) -> Result<Option<Cursor>, Error> {
        let mut contents = self.bucket_contents(bucket)?;
        contents.registered.insert(consumer.into());
        Ok(contents.store.register(consumer))
    }
    async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error> {
        let mut contents = self.bucket_contents(bucket)?;
        if !contents.registered.contains(consumer) {
            return Err(Error::Invalid(format!("consumer {consumer} is not registered")));
        }
        contents.store.commit(consumer, Some(cursor.clone()), Some(floor.clone()));
        Ok(())
    }
    async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error> {
        self.bucket_contents(bucket)?.registered.remove(consumer);
        Ok(())
    }
    async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error> {
        self.feed_responds().await?;
        Ok(self.bucket_contents(bucket)?.store.backlog(cursor, interest))
    }
}
