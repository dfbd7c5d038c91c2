//! Particular cases of damage, and what the store repairs and reports in each.
use super::redundancy::{LARGE, Store, body, shard_files};
use super::{BUCKET, bytes_of};
use std::collections::BTreeSet;
use std::time::Duration;
use storage_drive::disk::Disk;
use storage_drive::interface::{DriveMaintenance, DriveMirror, DriveRequests};
use storage_model::quorum::participant::{DriveOp, DriveRequest};
use storage_model::record::Record;
use storage_model::version::VersionId;
use storage_object::{Conditions, NewObject, PartRef, Versioning};
use storage_test_support::memory::{Loss, MemoryBay, MemoryDisk};

/// Starts a store of 2+2 drives with `count` large objects, whose keys are their numbers.
async fn store_with(count: usize, versioning: Versioning) -> (Store, Vec<VersionId>) {
    let store = Store::start(&MemoryBay::format(4, 2), 2);
    store.objects.buckets.create_bucket(BUCKET, versioning).await.unwrap();
    let mut ids = Vec::new();
    for key in 0..count {
        let put = store.objects.operations.put(BUCKET, &key.to_string(), NewObject::default(), body(LARGE)).await;
        ids.push(put.unwrap().version.id);
    }
    store.heal_all().await;
    (store, ids)
}

fn tolerated(store: &Store) -> Option<u32> {
    store.objects.redundancy.redundancy_apart_from(Duration::ZERO).tolerated_failures
}

fn delete_files(disk: &MemoryDisk) {
    shard_files(disk).iter().for_each(|name| disk.remove(name).unwrap());
}

fn contents(disk: &MemoryDisk) -> Vec<Vec<u8>> {
    shard_files(disk).iter().map(|name| disk.read_at(name, 0, usize::MAX).unwrap()).collect()
}

#[tokio::test]
async fn a_corrupt_block_that_a_read_meets_is_rewritten() {
    let (store, ids) = store_with(1, Versioning::Enabled).await;
    let mut repaired = 0;
    for disk in store.bays.iter().map(|bay| bay.disk()) {
        let (before, name) = (contents(&disk), shard_files(&disk).remove(0));
        disk.flip(&name, 1_000);
        assert!(store.read("0", ids[0]).await == Ok(bytes_of(LARGE)));
        store.healer.repair().await.unwrap();
        if contents(&disk) == before {
            repaired += 1;
        } else {
            disk.flip(&name, 1_000);
        }
    }
    assert!(repaired >= 2, "a read meets at least the two data shards, not {repaired}");
    assert!(store.objects.redundancy.current().is_full());
}

#[tokio::test]
async fn one_absent_shard_gets_all_shards_of_its_drive_checked() {
    let (store, ids) = store_with(3, Versioning::Enabled).await;
    let view =
        store.slots[0].read_key(store.objects.buckets.bucket_to_read(BUCKET).await.unwrap().id, "0").await.unwrap();
    let disk = store.bays[view.records[0].blobs[0].slot(0, 4)].disk();
    let before = contents(&disk);
    delete_files(&disk);
    assert!(store.read("0", ids[0]).await == Ok(bytes_of(LARGE)));
    store.healer.repair().await.unwrap();
    assert_eq!((shard_files(&disk).len(), tolerated(&store)), (1, Some(1)));
    store.heal_all().await;
    assert!(contents(&disk) == before);
    assert_eq!(tolerated(&store), Some(2));
}

#[tokio::test]
async fn files_that_vanish_while_the_store_is_stopped_are_noticed_without_a_read() {
    let (store, _) = store_with(3, Versioning::Enabled).await;
    for slot in &store.slots {
        slot.close().await;
    }
    let disks = store.kill(Loss::None);
    let before = contents(&disks[1]);
    delete_files(&disks[1]);
    let store = Store::start(&disks, 2);
    assert_eq!(tolerated(&store), None);
    store.heal_all().await;
    assert!(contents(&disks[1]) == before);
    assert_eq!(tolerated(&store), Some(2));
}

#[tokio::test]
async fn a_lost_version_is_listed_across_restarts_until_it_is_overwritten_or_deleted() {
    for versioning in [Versioning::Enabled, Versioning::Unversioned] {
        let (store, ids) = store_with(1, versioning).await;
        store.bays[..3].iter().for_each(|bay| delete_files(&bay.disk()));
        assert!(store.read("0", ids[0]).await.is_err());
        store.heal_all().await;

        let store = Store::start(&store.kill(Loss::All), 2);
        store.heal_all().await;
        let redundancy = store.objects.redundancy.current();
        assert_eq!((redundancy.tolerated_failures, redundancy.lost_versions), (Some(0), 1));
        assert_eq!(store.lost().await, BTreeSet::from([("0".to_owned(), ids[0])]));

        if versioning == Versioning::Enabled {
            store.objects.operations.delete(BUCKET, "0", Some(ids[0]), Conditions::default(), false).await.unwrap();
        } else {
            store.objects.operations.put(BUCKET, "0", NewObject::default(), body(1)).await.unwrap();
        }
        store.heal_all().await;
        assert!(store.objects.redundancy.current().is_full() && store.lost().await.is_empty());
    }
}

#[tokio::test]
async fn a_lost_version_is_repaired_everywhere_once_enough_shards_are_back() {
    let (store, ids) = store_with(1, Versioning::Enabled).await;
    let disks: Vec<_> = store.bays.iter().map(|bay| bay.disk()).collect();
    let before: Vec<_> = disks.iter().map(|disk| contents(disk)).collect();
    let name = shard_files(&disks[0]).remove(0);
    disks[..3].iter().for_each(|disk| disk.flip(&name, 1_000));
    assert!(store.read("0", ids[0]).await.is_err());
    store.healer.repair().await.unwrap();
    assert_eq!(store.objects.redundancy.current().lost_versions, 1);
    disks[0].flip(&name, 1_000);
    store.healer.repair().await.unwrap();
    assert!(disks.iter().map(|disk| contents(disk)).eq(before));
    assert!(store.objects.redundancy.current().is_full());
}

#[tokio::test]
async fn a_loss_is_listed_although_the_store_is_read_only() {
    let (store, ids) = store_with(1, Versioning::Enabled).await;
    let name = shard_files(&store.bays[0].disk()).remove(0);
    store.bays[..2].iter().for_each(|bay| bay.disk().flip(&name, 1_000));
    store.bays[2..].iter().for_each(|bay| bay.replace(MemoryDisk::default()));
    assert!(store.read("0", ids[0]).await.is_err());
    _ = store.healer.repair().await;
    let redundancy = store.objects.redundancy.current();
    assert_eq!((redundancy.tolerated_failures, redundancy.damaged_versions), (None, 1), "{redundancy:?}");
    store.heal_all().await;
    assert_eq!(store.lost().await.len(), 1);
}

#[tokio::test]
async fn an_upload_that_is_completed_during_a_rebuild_gets_its_shard() {
    let (store, _) = store_with(0, Versioning::Enabled).await;
    let objects = &store.objects;
    let upload = objects.operations.create_upload(BUCKET, "k", NewObject::default(), None, None).await.unwrap().id;
    let etag = objects.operations.upload_part(BUCKET, "k", &upload, 1, Default::default(), body(2)).await.unwrap().etag;
    store.heal_all().await;
    store.bays[0].replace(MemoryDisk::default());
    store.open_drives().await;
    // The new drive accepts the version's record, but never saw the part that holds the data.
    let parts = vec![PartRef { number: 1, etag, checksums: Default::default() }];
    let written =
        objects.operations.complete_upload(BUCKET, "k", &upload, parts, Default::default(), Default::default()).await;
    storage_object::Collector::new(objects.clone()).clean().await.unwrap();
    store.heal_all().await;
    assert_eq!(tolerated(&store), Some(2));
    store.bays[1..3].iter().for_each(|bay| bay.replace(MemoryDisk::default()));
    assert_eq!(store.read("k", written.unwrap().version.id).await, Ok(bytes_of(2)));
}

#[tokio::test]
async fn an_interrupted_write_that_only_a_new_drive_received_is_aborted_by_its_rebuild() {
    let (store, _) = store_with(0, Versioning::Enabled).await;
    let bucket = store.objects.buckets.bucket_to_read(BUCKET).await.unwrap().id;
    store.bays[0].replace(MemoryDisk::default());
    store.open_drives().await;
    store.objects.operations.put(BUCKET, "complete", NewObject::default(), body(2)).await.unwrap();
    store.objects.sets.settle().await;
    let complete = store.slots[1].read_key(bucket, "complete").await.unwrap().records[0].clone();
    let mut record = Record { acked: false, ..complete.into_record() };
    record.version.key = "interrupted".into();
    let op = DriveOp::Accept { record: record.into(), shards: Vec::new() };
    let request = DriveRequest { epoch: store.slots[0].epoch(), bucket, key: "interrupted".into(), op };
    store.slots[0].call(request).await.unwrap();

    let store = Store::start(&store.kill(Loss::None), 2);
    store.heal_all().await;
    store.objects.sets.settle().await;
    let view = store.slots[0].read_key(bucket, "interrupted").await.unwrap();
    assert_eq!((view.records.len(), view.aborts.len()), (0, 1));
}

#[tokio::test]
async fn the_scrubber_verifies_a_shard_that_its_drive_received_late() {
    let (store, _) = store_with(0, Versioning::Enabled).await;
    store.unplug(0);
    store.objects.operations.put(BUCKET, "late", NewObject::default(), body(LARGE)).await.unwrap();
    store.heal_all().await;
    let disk = store.bays[0].disk();
    let before = contents(&disk);
    disk.flip(&shard_files(&disk)[0], 1_000);
    let head = *store.slots[0].head().borrow();
    assert!(store.healer.scrub(&store.slots[0], 0, head).await);
    assert!(contents(&disk) == before);
}

/// Rebuilds a drive while a version is tagged again and again. Returns whether the drive then has it.
async fn is_rebuilt_while_it_changes() -> bool {
    let (store, _) = store_with(0, Versioning::Enabled).await;
    let objects = &store.objects;
    let id = objects.operations.put(BUCKET, "k", NewObject::default(), body(2)).await.unwrap().version.id;
    // The version becomes older than the garbage collection floor, below which a drive accepts no unknown version.
    for _ in 0..2 {
        store.heal_all().await;
        store.healer.forget_after(Duration::ZERO, Duration::ZERO).await.unwrap();
    }
    store.bays[0].replace(MemoryDisk::default());
    store.open_drives().await;
    // The healer copies the system objects first, which takes long enough for the version to change.
    store.bays[0].slow_down(Duration::from_millis(30));
    let tag = async {
        for round in 0..u32::MAX {
            objects
                .operations
                .set_tags(BUCKET, "k", Some(id), [("round".to_owned(), round.to_string())].into(), None)
                .await
                .unwrap();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = store.healer.heal() => {}
        () = tag => {}
    }
    store.bays[0].release();
    store.heal_all().await;
    store.bays[1..3].iter().for_each(|bay| bay.replace(MemoryDisk::default()));
    store.read("k", id).await == Ok(bytes_of(2))
}

#[tokio::test]
async fn a_version_that_changes_during_a_rebuild_is_not_skipped() {
    assert!(is_rebuilt_while_it_changes().await);
    #[cfg(debug_assertions)]
    {
        use storage_drive::planted::{Planted, plant};
        plant(Some(Planted::MovedEntriesSkipped));
        let mut attempts = 0;
        while is_rebuilt_while_it_changes().await {
            attempts += 1;
            assert!(attempts < 20, "the test does not notice the injected bug");
        }
    }
}

/// Tags a version that one drive lacks without the store knowing it. Returns whether that drive then gets the version.
async fn is_healed_after_a_change() -> bool {
    let (store, _) = store_with(0, Versioning::Enabled).await;
    let objects = &store.objects;
    let bucket = objects.buckets.bucket_to_read(BUCKET).await.unwrap().id;
    let empty = Box::pin(futures::stream::empty());
    let id = objects.operations.put(BUCKET, "template", NewObject::default(), empty).await.unwrap().version.id;
    objects.sets.settle().await;
    store.heal_all().await;
    let mut record = store.slots[1].read_key(bucket, "template").await.unwrap().records[0].clone().into_record();
    record.version.key = "k".into();
    for slot in &store.slots[..3] {
        let op = DriveOp::Insert { record: record.clone().into(), shards: Vec::new() };
        slot.call(DriveRequest { epoch: slot.epoch(), bucket, key: "k".into(), op }).await.unwrap();
    }
    objects
        .operations
        .set_tags(BUCKET, "k", Some(id), [("team".to_owned(), "red".to_owned())].into(), None)
        .await
        .unwrap();
    objects.sets.settle().await;
    store.heal_all().await;
    store.slots[3].read_key(bucket, "k").await.unwrap().records.iter().any(|record| record.version.birth.is_some())
}

#[tokio::test]
async fn a_drive_that_gets_a_change_to_a_version_that_it_lacks_is_healed() {
    assert!(is_healed_after_a_change().await);
    #[cfg(debug_assertions)]
    {
        use storage_drive::planted::{Planted, plant};
        plant(Some(Planted::HalfJoined));
        assert!(!is_healed_after_a_change().await, "the test does not notice the injected bug");
    }
}

/// Stores 20 objects in the logs, and deletes the sixth. Returns the segment and offset of its record's key on drive 0.
async fn store_with_dead_shard() -> (Store, String, u64) {
    use futures::StreamExt as _;
    let (store, _) = store_with(0, Versioning::Enabled).await;
    for n in 0..20u8 {
        let (key, data) = (format!("object-{n}"), futures::stream::iter([Ok(vec![n; 30_000].into())]).boxed());
        let id = store.objects.operations.put(BUCKET, &key, NewObject::default(), data).await.unwrap().version.id;
        store.heal_all().await;
        if n == 5 {
            store.objects.operations.delete(BUCKET, &key, Some(id), Conditions::default(), false).await.unwrap();
        }
    }
    let disk = store.bays[0].disk();
    let found = disk.list("log").unwrap().into_iter().map(|name| format!("log/{name}")).find_map(|name| {
        let at = disk.read_at(&name, 0, usize::MAX).unwrap().windows(8).position(|bytes| bytes == b"object-5")?;
        Some((name, at as u64))
    });
    let (segment, offset) = found.unwrap();
    (store, segment, offset)
}

#[tokio::test]
async fn a_bad_sector_in_a_dead_shard_costs_one_segment_and_the_log_still_restores_the_drive() {
    for is_freed in [false, true] {
        let (store, segment, offset) = store_with_dead_shard().await;
        let (drive, disk) = (store.slots[0].clone(), store.bays[0].disk());
        let (incarnation, head) = (drive.incarnation(), *drive.head().borrow());
        if is_freed {
            drive.free_blobs(drive.dropped_blobs(0, head, 100).await.unwrap()).await.unwrap();
        }
        disk.write_at(&segment, offset + 4_096, &[0xee; 4_096]).unwrap();
        assert!(store.healer.scrub(&drive, 0, head).await);
        assert_eq!(disk.len(&segment).unwrap(), None);

        let disks = store.kill(Loss::None);
        for name in disks[0].list("index").unwrap() {
            disks[0].remove(&format!("index/{name}")).unwrap();
        }
        let store = Store::start(&disks, 2);
        assert_eq!(store.slots[0].incarnation(), incarnation);
        let bucket = store.objects.buckets.bucket_to_read(BUCKET).await.unwrap().id;
        assert_eq!(store.slots[0].count(bucket).versions, 19);
        let head = *store.slots[0].head().borrow();
        assert!(store.healer.scrub(&store.slots[0], 0, head).await);
        assert_eq!(store.objects.metrics().snapshot().pieces_mended, 0);
    }
}

#[tokio::test]
async fn damaged_metadata_in_the_log_gets_the_drive_rebuilt() {
    // The key, and the blob ID, whose damage also makes the shard fail its checksums.
    for distance in [0, 65] {
        let (store, segment, offset) = store_with_dead_shard().await;
        let (incarnation, head) = (store.slots[0].incarnation(), *store.slots[0].head().borrow());
        store.bays[0].disk().flip(&segment, offset + distance);
        assert!(!store.healer.scrub(&store.slots[0], 0, head).await);
        store.heal_all().await;
        assert_ne!(store.slots[0].incarnation(), incarnation);
    }
}
