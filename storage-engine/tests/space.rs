//! Tests that the space of deleted, overwritten and aborted data is freed, except while it is being read or is under
//! Object Lock.
use futures::{StreamExt, TryStreamExt};
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage_core::clock::SystemClock;
use storage_core::metrics::kept::KeptBytes;
use storage_drive::Drive;
use storage_drive::local::SharedByDrives;
use storage_model::erasure;
use storage_model::quorum::participant::{DriveOp, DriveRequest};
use storage_model::version::{Guards, Origin, Stamp, Version};
use storage_object::{Body, BodyClaims, Collector, Conditions, Error, NewObject, Objects, PartRef, Quota, Versioning};
use storage_test_support::memory::{MemoryBay, MemoryDisk, MemoryDrive};

/// Shards of this are files; those of an object of 100,000 bytes stand in the log.
const LARGE: usize = 6_000_000;

const TIMEOUT: Duration = Duration::from_secs(10);
/// What may be left of an empty store.
const LITTLE: u64 = 1_000_000;

struct Store {
    bays: Vec<Arc<MemoryBay>>,
    objects: Objects,
    collector: Collector,
}

impl Store {
    fn new() -> Store {
        let (bays, slots): (Vec<_>, Vec<_>) = MemoryBay::start(&MemoryBay::format(4, 2)).into_iter().unzip();
        let drives = slots.into_iter().map(|slot| slot as Arc<dyn Drive>).collect();
        let objects = Objects::new(drives, 2, Arc::new(SystemClock), Origin::new("here"));
        let collector = Collector::with_grace(objects.clone(), Duration::ZERO);
        Store { bays, objects, collector }
    }
    /// Frees what can be freed, until no more than this is left on all disks or a while is over. Drives learn only after
    /// the ack that a write counts.
    async fn collect(&self, at_most: u64) -> u64 {
        let begun = Instant::now();
        loop {
            self.collector.clean().await.unwrap();
            self.collector.collect().await.unwrap();
            let used = self.bays.iter().map(|bay| bay.disk().used()).sum();
            if used <= at_most || begun.elapsed() > TIMEOUT {
                return used;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    /// What has to stay, once all drives have got to the deletes.
    async fn kept(&self) -> KeptBytes {
        self.objects.sets.settle().await;
        // Flags are synced a moment later, and the collector looks only at what is synced.
        let is_synced = async |drive: &Arc<dyn Drive>| {
            let head = *drive.head().borrow();
            drive.maintenance().unwrap().dropped_blobs(head + 1, u64::MAX - 1, 1).await.unwrap().is_empty()
        };
        for drive in self.objects.sets.drives() {
            while !is_synced(&drive).await {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        self.collect(u64::MAX).await;
        self.objects.store_health().dead.unwrap().kept
    }
    async fn put(&self, bucket: &str, key: &str, len: usize) {
        self.objects.operations.put(bucket, key, NewObject::default(), body(len)).await.unwrap();
    }
    async fn delete(&self, bucket: &str, key: &str) {
        self.objects.operations.delete(bucket, key, None, Conditions::default(), false).await.unwrap();
    }
}

/// The bytes of an object on all four drives.
fn all_shards(len: usize) -> u64 {
    4 * erasure::shard_bytes(len as u64, erasure::STRIPE_BYTES, 2)
}

fn body(len: usize) -> Body {
    futures::stream::iter([Ok(vec![7; len].into())]).boxed()
}

#[tokio::test]
async fn what_is_overwritten_or_deleted_is_freed() {
    let store = Store::new();
    store.objects.buckets.create_bucket("box", Versioning::Unversioned).await.unwrap();
    for round in 0..6 {
        for key in 0..10 {
            store.put("box", &format!("small{key}"), 100_000).await;
        }
        store.put("box", "large", LARGE).await;
        // Twice the bytes for 2+2; a segment is compacted once half of it is dead.
        let most = 2 * (LARGE + 10 * 100_000) as u64 * 13 / 10;
        let used = store.collect(most).await;
        assert!(used <= most, "round {round}: {used} bytes");
    }
    for key in 0..10 {
        store.delete("box", &format!("small{key}")).await;
    }
    store.delete("box", "large").await;
    let left = store.collect(LITTLE).await;
    assert!(left <= LITTLE, "{left} bytes are left of an empty bucket");
}

#[tokio::test]
#[ignore = "release: 10,000 writes"]
async fn many_keys_that_are_overwritten_again_and_again_take_no_more_space() {
    let store = Store::new();
    store.objects.buckets.create_bucket("box", Versioning::Unversioned).await.unwrap();
    let mut first = None;
    for round in 0..16 {
        for key in 0..600 {
            store.put("box", &key.to_string(), 100).await;
        }
        store.objects.sets.settle().await;
        let used = store.collect(u64::MAX).await;
        assert!(used <= 2 * *first.get_or_insert(used), "{used} bytes in round {round}, {first:?} at first");
    }
}

async fn one_drive_with_dead_segments() -> (Store, Arc<MemoryDrive>, SharedByDrives) {
    let (disk, shared) = (MemoryDisk::default(), SharedByDrives { segment_bytes: 1 << 20, ..Default::default() });
    MemoryDrive::format(&disk, 0);
    let drive = Arc::new(MemoryDrive::open_with(disk, shared.clone()).unwrap());
    let objects = Objects::new(vec![drive.clone() as Arc<dyn Drive>], 0, Arc::new(SystemClock), Origin::new("here"));
    let store = Store { bays: Vec::new(), collector: Collector::with_grace(objects.clone(), Duration::ZERO), objects };
    store.objects.buckets.create_bucket("box", Versioning::Unversioned).await.unwrap();
    for _ in 0..50 {
        store.put("box", "small", 50_000).await;
    }
    (store, drive, shared)
}

#[tokio::test]
async fn deleted_data_is_freed_while_a_compaction_takes_long() {
    let (store, drive, shared) = one_drive_with_dead_segments().await;
    store.put("box", "large", LARGE).await;
    // With so little free space, a compaction waits for this lock.
    let _held = shared.last_space.lock().await;
    drive.disk().set_free(Some(34 << 20));
    let freed = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        store.delete("box", "large").await;
        while drive.disk().used() > LARGE as u64 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        ended = store.collector.collect() => panic!("no compaction is waiting: {ended:?}"),
        freed = tokio::time::timeout(6 * TIMEOUT, freed) => freed.expect("the large object is freed"),
    }
}

#[tokio::test]
async fn a_write_that_compaction_keeps_waiting_is_refused_only_if_it_does_not_fit() {
    let (store, drive, shared) = one_drive_with_dead_segments().await;
    // With so little free space, a compaction waits for this lock.
    let _held = shared.last_space.lock().await;
    drive.disk().set_free(Some(34 << 20));
    let writes = async {
        let refused = store.objects.operations.put("box", "refused", NewObject::default(), body(10)).await.err();
        assert_matches!(&refused, Some(Error::Unavailable(why)) if why.to_string().contains("space is freed"));
        assert!(matches!(store.objects.reader.open("box", "refused", None).await, Err(Error::NoSuchKey)));
        let just_above_the_reserve = 520 << 20;
        drive.disk().set_free(Some(just_above_the_reserve));
        store.put("box", "taken", 10).await;
    };
    tokio::select! {
        biased;
        ended = store.collector.collect() => panic!("no compaction is waiting: {ended:?}"),
        () = writes => {}
    }
}

#[tokio::test]
async fn uploads_leave_nothing_behind() {
    let store = Store::new();
    let objects = &store.objects;
    objects.buckets.create_bucket("box", Versioning::Unversioned).await.unwrap();
    for ends_well in [false, true] {
        let upload = objects.operations.create_upload("box", "key", NewObject::default(), None, None).await.unwrap();
        let part = async |number| {
            objects
                .operations
                .upload_part("box", "key", &upload.id, number, BodyClaims::default(), body(LARGE))
                .await
                .unwrap()
        };
        let parts = [part(1).await, part(2).await, part(1).await];
        let parts = [&parts[2], &parts[1]].map(|part| PartRef {
            number: part.number,
            etag: part.etag.clone(),
            checksums: BTreeMap::new(),
        });
        if !ends_well {
            objects.operations.abort_upload("box", "key", &upload.id).await.unwrap();
            let left = store.collect(LITTLE).await;
            assert!(left <= LITTLE, "{left} bytes are left of an aborted upload");
            continue;
        }
        let complete = || {
            objects.operations.complete_upload(
                "box",
                "key",
                &upload.id,
                parts.to_vec(),
                BTreeMap::new(),
                Conditions::default(),
            )
        };
        complete().await.unwrap();
        let most = 2 * 2 * LARGE as u64 * 11 / 10;
        let used = store.collect(most).await;
        assert!(used <= most, "{used} bytes");
        let read: Vec<_> = objects
            .reader
            .open("box", "key", None)
            .await
            .unwrap()
            .read(0..2 * LARGE as u64)
            .try_collect()
            .await
            .unwrap();
        assert!(read.concat() == vec![7; 2 * LARGE], "the object keeps the bytes of its parts");
        store.delete("box", "key").await;
        let left = store.collect(LITTLE).await;
        assert!(left <= LITTLE, "{left} bytes are left of a deleted object");
        complete().await.expect("its result can still be asked for");
    }
}

#[tokio::test]
async fn who_reads_a_version_reads_it_to_its_end() {
    let store = Store::new();
    store.objects.buckets.create_bucket("box", Versioning::Unversioned).await.unwrap();
    store.put("box", "key", LARGE).await;
    let mut reading = store.objects.reader.open("box", "key", None).await.unwrap().read(0..LARGE as u64);
    let first = reading.next().await.unwrap().unwrap();
    store.delete("box", "key").await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(store.collect(u64::MAX).await > LARGE as u64);
    assert_eq!(store.kept().await, KeptBytes { for_locks: 0, for_readers: all_shards(LARGE) });
    let rest: Vec<_> = reading.try_collect().await.unwrap();
    assert_eq!(first.len() + rest.concat().len(), LARGE);
}

#[tokio::test]
async fn where_a_delete_may_turn_out_to_be_void_the_bytes_stay() {
    let store = Store::new();
    store.objects.buckets.create_locked_bucket("vault").await.unwrap();
    store.objects.feed.register("vault", "another site", true).await.unwrap();
    let written = store.objects.operations.put("vault", "key", NewObject::default(), body(LARGE)).await.unwrap();
    store
        .objects
        .operations
        .delete("vault", "key", Some(written.version.id), Conditions::default(), false)
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(store.collect(u64::MAX).await > 2 * LARGE as u64);
    assert_eq!(store.kept().await, KeptBytes { for_locks: all_shards(LARGE), for_readers: 0 });
}

#[tokio::test]
async fn a_locked_bucket_of_this_site_alone_frees_what_no_drive_knows_a_guard_of() {
    let store = Store::new();
    let objects = &store.objects;
    objects.buckets.create_locked_bucket("vault").await.unwrap();
    let mut deleted = Vec::new();
    for key in ["held", "free"] {
        let version = objects.operations.put("vault", key, NewObject::default(), body(LARGE)).await.unwrap().version;
        objects.operations.delete("vault", key, Some(version.id), Conditions::default(), false).await.unwrap();
        deleted.push(version);
    }
    objects.sets.settle().await;
    // A legal hold that met the delete and was cut off after one drive.
    let later_guards = Guards::default().hold(true, &Stamp::new(deleted[0].max_hlc(), Origin::new("here")));
    let version = Box::new(Version { later_guards, ..Version::blank("held", deleted[0].id) });
    let op = DriveOp::Join { version, pending_since: 0, passed: 0, traceparent: None };
    let bucket = objects.buckets.bucket_to_read("vault").await.unwrap().id;
    objects.sets.drives()[3].call(DriveRequest { epoch: 1, bucket, key: "held".into(), op }).await.unwrap();
    let one = 2 * LARGE as u64;
    let left = store.collect(one + LITTLE).await;
    assert!((one..=one + LITTLE).contains(&left), "{left} bytes are left where one object takes {one}");
}

#[tokio::test]
async fn a_full_store_frees_what_is_deleted_between_objects_that_stay() {
    let store = Store::new();
    store.objects.buckets.create_bucket("box", Versioning::Unversioned).await.unwrap();
    for key in 0..300 {
        store.put("box", &key.to_string(), 10_000).await;
    }
    for key in (0..300).step_by(3) {
        store.delete("box", &key.to_string()).await;
    }
    store.objects.sets.settle().await;
    let with_room = store.collect(u64::MAX).await;
    assert!(with_room > 2 * 300 * 10_000, "a third of a segment is not worth a copy while there is room");
    store.bays.iter().for_each(|bay| bay.disk().set_free(Some(60 << 20)));
    let used = store.collect(with_room * 8 / 10).await;
    assert!(used <= with_room * 8 / 10, "{used} of {with_room} bytes");
}

#[tokio::test]
async fn a_write_waits_for_the_room_that_is_being_made() {
    let store = Store::new();
    store.objects.buckets.create_bucket("box", Versioning::Unversioned).await.unwrap();
    for _ in 0..100 {
        store.put("box", "often", 10_000).await;
    }
    store.objects.sets.settle().await;
    let just_below_the_reserve = (512 << 20) - 100_000;
    store.bays.iter().for_each(|bay| bay.disk().set_free(Some(just_below_the_reserve)));
    let write = async |key| store.objects.operations.put("box", key, NewObject::default(), body(10_000)).await;
    assert_matches!(write("refused").await, Err(Error::Full));
    tokio::try_join!(store.collector.collect(), write("taken")).unwrap();
}

#[tokio::test]
async fn a_bucket_has_no_more_than_its_quota_and_what_is_deleted_makes_room() {
    let store = Store::new();
    let objects = &store.objects;
    objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
    objects.quotas.set_quota("box", Quota { bytes: Some(2_500), objects: Some(3) }).await.unwrap();
    let put = async |key: &str, len| objects.operations.put("box", key, NewObject::default(), body(len)).await;
    let used = async || {
        let usage = objects.quotas.usage().await.unwrap().remove(0);
        (usage.objects, usage.bytes)
    };
    let first = put("a", 1_000).await.unwrap().version.id;
    put("a", 1_000).await.unwrap();
    assert_matches!(put("b", 501).await, Err(Error::QuotaReached(_)));
    put("b", 500).await.unwrap();
    assert_matches!(put("c", 0).await, Err(Error::QuotaReached(_)), "three objects");
    // Drives that did not answer first count a moment later.
    let begun = Instant::now();
    while used().await != (3, 2_500) && begun.elapsed() < TIMEOUT {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(used().await, (3, 2_500));
    store.delete("box", "a").await;
    assert_matches!(put("c", 0).await, Err(Error::QuotaReached(_)), "a marker frees nothing");
    objects.operations.delete("box", "a", Some(first), Conditions::default(), false).await.unwrap();
    let begun = Instant::now();
    while put("c", 1_000).await.is_err() {
        assert!(begun.elapsed() < TIMEOUT, "{:?}", used().await);
    }
    objects.quotas.set_quota("box", Quota::default()).await.unwrap();
    put("d", 1_000_000).await.unwrap();
}
