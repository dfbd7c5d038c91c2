//! A small in-memory store for tests. It can write records that bypass S3 semantics, and simulate a process crash after
//! a given number of drive calls.
use crate::migration::{Migration, MigrationRequest, OldBucket};
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::BlobSet;
use crate::{Body, Bucket, ListQuery, Objects};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use storage_core::clock::{HlcClock, SystemClock};
use storage_drive::interface::{DriveMaintenance, DriveMirror, DriveRequests, Probe, RequestError, ShardStream};
use storage_drive::{
    self as drive, Count, Drive, DriveStatus, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions,
};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Birth, Hlc, Order, Origin, Version, VersionId, VersionKind};
use storage_test_support::memory::MemoryDrive;
use tokio::sync::watch;
use uuid::Uuid;

/// Four drives, 2+2.
pub struct Set {
    pub drives: Vec<Arc<MemoryDrive>>,
    /// One clock for all processes, so that no two coordinators use the same ballot.
    clock: HlcClock,
}

impl Default for Set {
    fn default() -> Self {
        Self::new()
    }
}

impl Set {
    pub fn new() -> Self {
        let drives = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot))).collect();
        Set { drives, clock: HlcClock::new(Arc::new(SystemClock), Hlc::ZERO) }
    }
    /// A process that uses these drives.
    pub fn start(&self) -> Objects {
        self.start_with(i64::MAX)
    }
    /// A process that dies after this number of calls to drives.
    pub fn start_with(&self, calls: i64) -> Objects {
        let left = Arc::new(AtomicI64::new(calls));
        self.process(|_| left.clone())
    }
    /// A process that cannot reach the drives in these slots.
    pub fn start_without(&self, slots: &[usize]) -> Objects {
        self.process(|slot| Arc::new(AtomicI64::new(if slots.contains(&slot) { 0 } else { i64::MAX })))
    }
    fn process(&self, left: impl Fn(usize) -> Arc<AtomicI64>) -> Objects {
        let mortal =
            |d: &Arc<MemoryDrive>| Arc::new(Mortal { drive: d.clone(), left: left(d.slot()) }) as Arc<dyn Drive>;
        let drives = self.drives.iter().map(mortal).collect();
        Objects::with_clock(drives, 2, self.clock.clone(), Origin::new("here"))
    }
}

/// Returns a drive that also sends the keys that a scan lets it skip.
pub fn without_skipping(drive: Arc<MemoryDrive>) -> Arc<dyn Drive> {
    Arc::new(Mortal { drive, left: Arc::new(AtomicI64::new(i64::MAX)) })
}

pub fn body(bytes: impl Into<Bytes>) -> Body {
    let bytes = bytes.into();
    futures::stream::once(async move { Ok(bytes) }).boxed()
}

/// A body in chunks of 100,000 bytes. Each event happens before the chunk with its number.
pub fn eventful(bytes: &[u8], mut events: Vec<(usize, Event)>) -> Body {
    let chunks: Vec<Bytes> = bytes.chunks(100_000).map(Bytes::copy_from_slice).collect();
    let bodies = chunks.into_iter().enumerate().map(move |(number, chunk)| {
        events.extract_if(.., |(at, _)| *at == number).for_each(|(_, event)| event());
        Ok(chunk)
    });
    futures::stream::iter(bodies).boxed()
}
/// An event in the middle of a body.
pub type Event = Box<dyn FnOnce() + Send>;

/// Writes an empty version, as PUT (or, with a marker, DELETE) would.
#[cfg_attr(not(test), allow(dead_code))]
pub(crate) async fn write(objects: &Objects, bucket: &Bucket, key: &str, id: NewId, kind: VersionKind) -> Record {
    let make = |hlc: Hlc, id: VersionId, base: Option<Order>| {
        let mut version = Version::blank(key, id);
        version.birth =
            Some(Birth { base, ..Birth::blank(Order { hlc, origin: Origin::new("here"), version_id: id }, kind) });
        version
    };
    let draft = RecordDraft {
        bucket: bucket.id,
        key,
        id,
        make: &make,
        data: BlobSet::default(),
        test: None,
        traceparent: None,
    };
    objects.sets.write(draft).await.expect("four drives answer")
}

/// Every live version of a bucket, as (key, id).
pub async fn versions(objects: &Objects, bucket: &str) -> Vec<(String, VersionId)> {
    let page = objects
        .reader
        .list(bucket, ListQuery { limit: 1_000, versions: true, ..ListQuery::default() })
        .await
        .expect("a list");
    page.entries.into_iter().map(|l| (l.version.key.clone(), l.version.id)).collect()
}

/// A drive as a process sees it that dies after some calls. It counts no versions, and ignores garbage collection.
struct Mortal {
    drive: Arc<MemoryDrive>,
    left: Arc<AtomicI64>,
}

impl Mortal {
    fn spend(&self) -> Result<&MemoryDrive, RequestError> {
        if self.left.fetch_sub(1, Ordering::Relaxed) > 0 {
            return Ok(&self.drive);
        }
        Err(drive::Error::Offline { slot: self.drive.slot(), why: "the process is dead".into() }.into())
    }
}

impl Drive for Mortal {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        None
    }
    fn note_miss(&self, _: HealingStage) {}
}

#[isthmus_macros::delegate(self.spend()?.METHOD(ARGS).await)]
#[async_trait]
impl DriveRequests for Mortal {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError>;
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
    async fn probe(&self, probe: Probe) -> Result<(), RequestError>;
}

#[isthmus_macros::delegate(self.drive.METHOD(ARGS))]
impl DriveMirror for Mortal {
    fn slot(&self) -> usize;
    fn incarnation(&self) -> Option<Uuid>;
    fn ceiling(&self) -> Hlc;
    fn epoch(&self) -> u64;
    fn standing(&self) -> Membership;
    fn count(&self, _: BucketId) -> Count {
        Count::default()
    }
    fn head(&self) -> watch::Receiver<Lsn>;
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn>;
    fn health(&self) -> DriveStatus;
    fn takes_writes(&self) -> bool;
    fn is_avoided(&self) -> bool;
    fn space(&self) -> (u64, u64);
}

/// Gives a bucket a migration whose old store is never contacted.
pub async fn begin_migration(objects: &Objects, bucket: &str) {
    let migration = Migration::new("test".into(), &OldBucket::default(), Default::default(), objects.now_millis());
    objects.bucket_admin.begin_migration(bucket, false, migration).await.unwrap();
}

pub async fn end_migration(objects: &Objects, bucket: &str) {
    objects.migrations.migration(bucket, MigrationRequest::Abandon { revision: 1 }).await.unwrap();
}

/// Asserts that a property fails for some input while the bug is injected, and holds for that input without it.
#[cfg(all(test, debug_assertions))]
pub(crate) fn assert_finds<S: proptest::strategy::Strategy>(
    bug: storage_drive::planted::Planted,
    inputs: &S,
    property: impl Fn(S::Value) -> proptest::test_runner::TestCaseResult,
) {
    use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};
    use storage_drive::planted::plant;

    let config = Config { failure_persistence: None, max_shrink_iters: 0, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    plant(Some(bug));
    let outcome = runner.run(inputs, &property);
    plant(None);

    let Err(TestError::Fail(_, input)) = outcome else { panic!("the property does not find {bug:?}") };
    assert!(property(input).is_ok(), "the property also fails without {bug:?}");
}
