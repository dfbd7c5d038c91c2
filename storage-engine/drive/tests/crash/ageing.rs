//! Tests that a drive with many files opens and checks only a few of them.
use super::*;
use std::assert_matches;
use storage_drive::log;
use storage_drive::shard::shard_name;

/// Opens a drive that gives each batch a segment of its own.
fn open(disk: MemoryDisk) -> MemoryDrive {
    let shared = SharedByDrives { segment_bytes: 1, ..SharedByDrives::default() };
    MemoryDrive::open_on(disk, shared, SimulatedTable::OnDisk).unwrap()
}

/// Returns a drive whose segment n has record n, up to `count`.
async fn with_segments(count: u64) -> MemoryDrive {
    let disk = MemoryDisk::recording();
    MemoryDrive::format(&disk, 0);
    let drive = open(disk);
    write(&drive, 1..=count).await;
    drive
}

async fn write(drive: &MemoryDrive, numbers: std::ops::RangeInclusive<u64>) {
    for n in numbers {
        ask(drive, &n.to_string(), put(&n.to_string(), n, 10)).await.unwrap();
    }
}

async fn compact(drive: &MemoryDrive, segment: u64) {
    let mut next = drive.compaction(segment);
    while let Some(compaction) = next {
        next = compaction.step().await.unwrap();
    }
}

#[tokio::test]
async fn a_start_and_a_check_read_no_other_old_file() {
    let drive = with_segments(20).await;
    compact(&drive, 3).await;
    compact(&drive, 10).await;
    write(&drive, 21..=280).await;
    // This merges a gap that the catalog knows into one that it does not.
    compact(&drive, 11).await;
    let held = all(&drive).await;
    drive.close().await;
    let disk = drive.disk().power_cut(Loss::All);
    disk.flip(&log::name(7), 30);
    disk.flip("log/00000003-00000003.gap", 30);
    disk.remove(&log::name(12)).unwrap();
    let again = open(disk);
    assert!(all(&again).await == held);
    for (after, end) in [(0, 1), (1, 2), (2, 3), (5, 6), (9, 11), (269, 270)] {
        assert_eq!(again.check_log(after, 999).await.unwrap(), Some(end));
    }
    assert_matches!(again.check_log(11, 999).await, Err(Error::Corrupt { .. }), "a lost segment is not a freed one");
}

#[tokio::test]
async fn a_catalog_that_is_torn_at_any_step_loses_nothing() {
    let drive = with_segments(256).await;
    let begun = drive.disk().steps().len();
    assert_eq!(drive.disk().len("log/catalog").unwrap(), None);
    write(&drive, 257..=257).await;
    assert!(drive.disk().len("log/catalog").unwrap().is_some());
    let steps = drive.disk().steps();
    for cut in begun..=steps.len() {
        for loss in [Loss::All, Loss::None] {
            let disk = MemoryDisk::after(&steps[..cut], loss);
            disk.flip("log/catalog", 100 + cut as u64 % 2 * 10_000);
            let again = MemoryDrive::open(disk).unwrap();
            assert!(all(&again).await.len() >= 256 + usize::from(cut == steps.len()), "{cut} {loss:?}");
        }
    }
}

#[tokio::test]
async fn a_rebuild_of_the_index_continues_after_a_power_cut() {
    let drive = with_segments(2_500).await;
    compact(&drive, 2_499).await;
    let (held, disk) = (all(&drive).await, MemoryDisk::recording());
    let log_files = drive.disk().list("log").unwrap().into_iter().map(|file| format!("log/{file}"));
    for name in log_files.chain(["superblock.a", "superblock.b"].map(String::from)) {
        disk.write_at(&name, 0, &drive.disk().read_at(&name, 0, usize::MAX).unwrap()).unwrap();
    }
    let rebuilt = open(disk);
    rebuilt.close().await;
    let steps = rebuilt.disk().steps();
    let first = steps.iter().position(|step| matches!(step, DiskStep::SyncFolder { folder } if folder == "index"));
    let disk = MemoryDisk::after(&steps[..=first.unwrap()], Loss::None);
    // Beginning again would meet this damage.
    disk.flip(&log::name(1), 560);
    assert!(all(&open(disk)).await == held);
}

#[tokio::test]
async fn orphans_are_found_in_small_steps() {
    let disk = MemoryDisk::default();
    MemoryDrive::format(&disk, 0);
    let blob = |n: u128| Uuid::from_u128(n << 8);
    (1..=800).for_each(|n| disk.write_at(&shard_name(blob(n)), 0, b"x").unwrap());
    let drive = open(disk);
    assert_eq!(drive.disk().list("data/00").unwrap().len(), 800 - 256);
    for found in [256, 512, 544, 544] {
        assert_eq!(drive.unnamed_blobs(0).await.unwrap().len(), found);
    }
    let new = Uuid::from_u128(9);
    drive.create_shard(new).await.unwrap().seal().await.unwrap();
    assert_eq!(drive.unnamed_blobs(9).await.unwrap(), [new]);
    let DriveOp::Accept { record, .. } = put("k", 9, 700) else { panic!("a put is an accept") };
    ask(&drive, "k", DriveOp::Accept { record, shards: Vec::new() }).await.unwrap();
    assert!(drive.unnamed_blobs(9).await.unwrap().is_empty());
}

#[test]
fn the_totals_of_dead_bytes_follow_every_change() {
    let usage = log::usage::SegmentUsage::new(BTreeMap::from([(1, 10), (2, 30), (3, 50), (9, 1_000)]));
    (1..=3).for_each(|segment| usage.set(segment, segment..segment + 1));
    assert_eq!((usage.dead(), usage.most_dead(30), usage.most_dead(31)), (90, Some((2, 30)), None));
    usage.add(1, 25);
    usage.add(3, 1);
    assert_eq!((usage.dead(), usage.most_dead(1)), (116, Some((1, 35))));
    usage.set(4, 4..5);
    assert_eq!((usage.dead(), usage.most_dead(1)), (116, Some((3, 51))));
    usage.remove(3);
    usage.add(3, 99);
    assert_eq!((usage.dead(), usage.most_dead(1)), (65, Some((1, 35))));
}

/// Compacts every complete segment, and returns by how much that has shrunk the log.
async fn compact_all(drive: &MemoryDrive) -> u64 {
    let segments = || (1..1_000).filter_map(|n| Some((n, drive.disk().len(&log::name(n)).unwrap()?)));
    let before = Vec::from_iter(segments());
    // The oldest comes last, so that the entries which forget versions stay. They are not garbage until then.
    for (segment, _) in before.iter().rev() {
        compact(drive, *segment).await;
    }
    before.iter().map(|(_, bytes)| bytes).sum::<u64>().saturating_sub(segments().map(|(_, bytes)| bytes).sum())
}

#[tokio::test]
async fn tombstones_and_their_copies_count_as_dead_once_they_are_forgotten() {
    for compactions in 0..3 {
        let disk = MemoryDisk::default();
        MemoryDrive::format(&disk, 0);
        let shared = SharedByDrives { segment_bytes: 16 << 10, ..SharedByDrives::default() };
        let drive = MemoryDrive::open_with(disk, shared).unwrap();
        let mut deleted = Vec::new();
        for n in 1..=1_000 {
            ask(&drive, &n.to_string(), put(&n.to_string(), n, 0)).await.unwrap();
        }
        for n in (1..=1_000).filter(|n| n % 4 > 0) {
            ask(&drive, &n.to_string(), purge(&n.to_string(), n, 2_000)).await.unwrap();
            deleted.push(DeletedVersion { bucket: BUCKET, key: n.to_string(), id: id(n.into()) });
        }
        assert!(!drive.compact(0.25).await.unwrap(), "compaction would only copy the tombstones");
        for _ in 0..compactions {
            compact_all(&drive).await;
        }
        drive.raise_floor(at(2_000)).await.unwrap();
        assert_eq!(drive.forget(at(2_000), deleted).await.unwrap(), 750);
        let (counted, freed) = (drive.health().dead_log_bytes, compact_all(&drive).await);
        let ratio = counted as f64 / freed as f64;
        assert!((0.75..1.35).contains(&ratio), "{counted} bytes counted and {freed} freed after {compactions}");
    }
}

#[tokio::test]
async fn a_lost_index_is_not_reported_as_lost_data() {
    let drive = with_segments(3).await;
    drive.close().await;
    let drive = open(drive.disk().power_cut(Loss::All));
    drive.disk().list("index").unwrap().iter().for_each(|file| drive.disk().remove(&format!("index/{file}")).unwrap());
    assert_matches!(drive.read_shard(Uuid::from_u128(2), 0..10).await, Err(Failed(Error::Offline { .. })));
    assert!(drive.health().has_lost_folder, "the healer opens it again");
}
