//! Tests that code written against the single `Drive` trait still compiles and works. This file must not name the traits
//! in `drive::interface`.

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use storage_core::clock::SystemClock;
use storage_drive::memory::{MemoryBay, MemoryDrive};
// Glob imports must not bring a second trait with the same method names into scope.
use storage_drive::slot::*;
use storage_drive::*;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::BucketId;
use storage_model::version::{Hlc, Origin};
use storage_object::{NewObject, Objects, Versioning};
use tokio::sync::watch;
use uuid::Uuid;

/// A wrapper that implements only the required methods, and counts commit requests.
struct Counting {
    drive: Arc<dyn Drive>,
    calls: AtomicUsize,
}

impl Counting {
    fn new(slot: usize) -> Arc<Counting> {
        Arc::new(Counting { drive: Arc::new(MemoryDrive::new(slot)), calls: AtomicUsize::new(0) })
    }
}

#[async_trait]
impl Drive for Counting {
    fn slot(&self) -> usize {
        self.drive.slot()
    }
    fn incarnation(&self) -> Option<Uuid> {
        self.drive.incarnation()
    }
    fn ceiling(&self) -> Hlc {
        self.drive.ceiling()
    }
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, Error> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.drive.call(request).await
    }
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardSink>, Error> {
        Ok(Box::new(Sink(self.drive.create_shard(blob).await?)))
    }
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, Error> {
        self.drive.read_shard(blob, range).await
    }
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, Error> {
        self.drive.read_key(bucket, key).await
    }
    async fn scan(&self, bucket: BucketId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Heads, Error> {
        self.drive.scan(bucket, prefix, after, limit).await
    }
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, Error> {
        self.drive.tail(bucket, after, limit).await
    }
    fn head(&self) -> watch::Receiver<Lsn> {
        self.drive.head()
    }
    fn space(&self) -> (u64, u64) {
        self.drive.space()
    }
    async fn close(&self) {
        self.drive.close().await;
    }
}

struct Sink(Box<dyn ShardSink>);

#[async_trait]
impl ShardSink for Sink {
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.0.write(bytes).await
    }
    async fn seal(self: Box<Self>) -> Result<(), Error> {
        self.0.seal().await
    }
}

/// A source that implements only the required methods, and always has the same drive.
struct Fixed(Arc<dyn Drive>);

impl DriveSource for Fixed {
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError> {
        Ok(self.0.clone())
    }
    fn holds(&self, incarnation: Option<Uuid>) -> bool {
        self.0.incarnation() == incarnation
    }
    fn check_vacancy(&self) -> Result<(), OpenError> {
        Err(OpenError::Busy { dir: "fixed".into() })
    }
    fn make(&self, _: JoinPlan) -> Result<Arc<dyn Drive>, OpenError> {
        Err(OpenError::Busy { dir: "fixed".into() })
    }
    fn announce(&self, _: Uuid) {}
}

/// Names an error with a match that has no wildcard, so that a new variant fails to compile.
fn kind(error: Error) -> &'static str {
    match error {
        Error::Offline { slot: _, why: _ } => "offline",
        Error::Full { slot: _ } => "full",
        Error::NoShard { slot: _, blob: _ } => "no shard",
        Error::Corrupt { slot: _, what: _ } => "corrupt",
    }
}

/// Stores an object whose shards are files, and reads it back.
async fn round_trip(drives: Vec<Arc<dyn Drive>>, parity: usize) {
    let objects = Objects::new(drives.clone(), parity, Arc::new(SystemClock), Origin::new("here"));
    assert!(objects.drives().iter().zip(&drives).all(|(held, given)| Arc::ptr_eq(held, given)));
    objects.create_bucket("box", Versioning::Enabled).await.unwrap();
    let data: Bytes = (0..3_000_000u32).map(|i| (i % 251) as u8).collect();
    let body = futures::stream::iter([Ok(data.clone())]).boxed();
    objects.put("box", "key", NewObject::default(), body).await.unwrap();
    objects.settle().await;
    let bucket = objects.bucket("box").await.unwrap().id;
    for drive in objects.drives() {
        let view = drive.read_key(bucket, "key").await.unwrap();
        assert_eq!(drive.read_shard(view.records[0].blobs[0].id, 0..100).await.unwrap().len(), 100);
    }
    let opened = objects.open("box", "key", None).await.unwrap();
    let read: Vec<Bytes> = opened.read(0..data.len() as u64).map(Result::unwrap).collect().await;
    assert!(read.concat() == data);
    for drive in objects.drives() {
        drive.close().await;
        assert_eq!(kind(drive.read_key(BucketId::SYSTEM, "key").await.unwrap_err()), "offline");
    }
}

#[tokio::test]
async fn a_store_works_over_drives_with_only_the_required_methods() {
    let wrappers: Vec<_> = (0..4).map(Counting::new).collect();
    round_trip(wrappers.iter().map(|drive| drive.clone() as Arc<dyn Drive>).collect(), 2).await;
    assert!(wrappers.iter().all(|drive| drive.calls.load(Ordering::Relaxed) > 0));
}

#[tokio::test]
async fn a_store_works_over_opened_directories() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [root.path().join("a"), root.path().join("b")];
    let (drives, parity) = open_store(&dirs, None).unwrap();
    round_trip(drives, parity).await;
    let OpenedStore { slots, parity } = open_slots(&dirs, None, true).unwrap();
    assert_eq!((slots[1].slot(), parity), (1, 1));
    for slot in slots {
        assert!(*slot.head().borrow() > 0 && slot.source().holds(slot.incarnation()));
        slot.close().await;
    }
}

#[tokio::test]
async fn concrete_drives_have_the_methods_and_errors_of_the_trait() {
    let drive = MemoryDrive::new(3);
    assert_eq!(kind(drive.shard_bytes(Uuid::nil()).await.unwrap_err()), "no shard");
    assert!(!drive.compact(0.5).await.unwrap());
    drive.set_offline(true);
    let error = drive.read_key(BucketId::SYSTEM, "key").await.unwrap_err();
    assert_eq!(error.to_string(), "drive 3 is offline: simulated outage");
}

#[test]
fn a_slot_returns_and_recognizes_the_drive_that_it_was_given() {
    let (bay, _running) = MemoryBay::start(&MemoryBay::format(1, 0)).remove(0);
    assert!(bay.check_vacancy().is_ok());
    for drive in [Counting::new(0) as Arc<dyn Drive>, Arc::new(MemoryDrive::new(0))] {
        let source: Arc<dyn DriveSource> = Arc::new(Fixed(drive.clone()));
        let slot = DriveSlot::new(0, source.clone(), source.open());
        assert!(Arc::ptr_eq(slot.source(), &source) && Arc::ptr_eq(&slot.lagging().unwrap(), &drive));
        slot.show(&drive, 500, None);
        assert!(matches!(slot.occupant(), Occupant::Voting { healing: Some(Healing { permille: 500, .. }), .. }));
        slot.set_whole(&(Counting::new(0) as Arc<dyn Drive>), slot.missed());
        assert!(slot.lagging().is_some(), "that was another drive");
        slot.set_whole(&drive, slot.missed());
        assert!(slot.lagging().is_none());
        slot.note_miss(HealingStage::CatchingUp);
        assert!(slot.lagging().is_some());
        slot.occupy(Occupant::Nobody { why: "pulled".into() });
        assert_eq!(slot.health().offline.as_deref(), Some("pulled"));
    }
}
