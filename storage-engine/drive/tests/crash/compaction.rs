//! Tests that log compaction loses no live data and resurrects no deleted data, wherever the power fails.
use super::*;

#[tokio::test]
async fn a_log_that_is_compacted_keeps_everything_whenever_the_power_fails() {
    let shared = || SharedByDrives { segment_bytes: 4 << 10, ..SharedByDrives::default() };
    let mut forgotten = 0;
    for seed in 0..6 {
        let disk = MemoryDisk::recording();
        MemoryDrive::format(&disk, 0);
        let drive = MemoryDrive::open_with(disk, shared()).unwrap();
        let mut blobs = Vec::new();
        // The last one syncs the flags before it.
        let steps = workload(seed, 60).into_iter().chain([("b".to_owned(), put("b", 1_000, 10))]);
        for (key, op) in steps {
            if let DriveOp::Accept { shards, .. } = &op {
                blobs.extend(shards.clone());
            }
            ask(&drive, &key, op).await.unwrap();
        }
        let feed = lsns(&drive.tail(BUCKET, 0, 1_000).await.unwrap());
        let state = all(&drive).await;
        // Forgets the shards of versions that are gone, and keeps those of the others.
        let dropped = drive.dropped_blobs(0, u64::MAX - 1, 1_000).await.unwrap();
        forgotten += dropped.len();
        let is_dropped = |blob: &Uuid| dropped.iter().any(|dropped| dropped.blob == *blob);
        drive.free_blobs(dropped.clone()).await.unwrap();
        assert!(drive.dropped_blobs(0, u64::MAX - 1, 1_000).await.unwrap().is_empty());
        let begun = drive.disk().steps().len();
        let mut freed = 0;
        while drive.compact(0.01).await.unwrap() {
            freed += 1;
            assert!(freed < 100, "it never ends");
        }
        assert!(freed > 1, "{freed} segments");

        let steps = drive.disk().steps();
        for cut in (begun..=steps.len()).step_by(if seed == 0 { 1 } else { 7 }) {
            for loss in [Loss::All, Loss::None, Loss::Torn { sector_bytes: 512, seed }] {
                let when = format!("seed {seed} cut {cut} of {} {loss:?}", steps.len());
                let again = MemoryDrive::open_with(MemoryDisk::after(&steps[..cut], loss), shared());
                let again = again.unwrap_or_else(|e| panic!("{when}: {e:?}"));
                assert!(all(&again).await == state, "{when}");
                assert_eq!(lsns(&again.tail(BUCKET, 0, 1_000).await.unwrap()), feed, "{when}");
                for (blob, bytes) in blobs.iter().filter(|(blob, _)| !is_dropped(blob)) {
                    let read = again.read_shard(*blob, 0..bytes.len() as u64).await;
                    assert!(read.as_ref().is_ok_and(|read| read == bytes), "{when} {blob}: {read:?}");
                }
            }
        }
    }
    assert!(forgotten > 0, "no shard was dropped");
}

/// Writes of null versions that overtake each other: acked, aborted or left open, and some dated before their ballot.
fn overwrites(seed: &mut u64, millis: std::ops::Range<u64>) -> Vec<(String, DriveOp)> {
    let mut steps = Vec::new();
    for n in millis {
        let (key, ballot) = (dice(seed, 12).to_string(), at(n));
        let born = if dice(seed, 8) == 0 { at(n - 30) } else { ballot };
        let record = Record::new(BUCKET, version(&key, 0, born), ballot).into();
        let when = n + dice(seed, 20);
        steps.push((when, key.clone(), DriveOp::Insert { record, shards: Vec::new() }));
        let end = match dice(seed, 8) {
            0 => continue,
            1 => DriveOp::Abort { version: VersionId::NULL, ballot },
            _ => DriveOp::Ack { version: VersionId::NULL, ballot },
        };
        steps.push((when + dice(seed, 20), key, end));
    }
    steps.sort_by_key(|(when, ..)| *when);
    steps.into_iter().map(|(_, key, op)| (key, op)).collect()
}

#[tokio::test]
#[ignore = "release: many seeds"]
async fn a_rebuild_does_not_miss_the_overwritten_entries_that_compaction_dropped() {
    for seed in 0..60 {
        let (drive, mut rolls) = (with_small_segments(), seed);
        for round in 1..=8 {
            for (key, op) in overwrites(&mut rolls, round * 40..round * 40 + 40) {
                ask(&drive, &key, op).await.unwrap();
            }
            // Only some segments, so that older ones stay.
            assert!(drive.compact(0.01).await.unwrap());
            for _ in 0..dice(&mut rolls, 6) {
                drive.compact(0.01).await.unwrap();
            }
            let again = MemoryDrive::open_with(drive.disk().power_cut(Loss::All), small_segments()).unwrap();
            assert!(all(&again).await == all(&drive).await, "seed {seed} round {round}");
            let feed = async |drive: &MemoryDrive| lsns(&drive.tail(BUCKET, 0, 1_000).await.unwrap());
            assert_eq!(feed(&again).await, feed(&drive).await, "seed {seed} round {round}");
        }
    }
}

#[tokio::test]
async fn compaction_over_many_index_runs_keeps_live_shards_and_does_not_revive_freed_ones() {
    let open = |disk, table| MemoryDrive::open_on(disk, small_segments(), table).unwrap();
    for seed in 0..12 {
        let disk = MemoryDisk::default();
        MemoryDrive::format(&disk, 0);
        let drive = open(disk, SimulatedTable::OnDisk);
        let (mut rolls, mut live, mut freed) = (seed, std::collections::BTreeMap::new(), Vec::new());
        for n in 1..=200 {
            let key = dice(&mut rolls, 40).to_string();
            let DriveOp::Accept { mut record, shards } = put(&key, n, 10) else { panic!("a put is an accept") };
            let version = &mut record.to_mut().version;
            (version.id, version.birth.as_mut().unwrap().order.version_id) = (VersionId::NULL, VersionId::NULL);
            live.insert(key.clone(), shards[0].clone());
            ask(&drive, &key, DriveOp::Accept { record, shards }).await.unwrap();
            ask(&drive, &key, DriveOp::Ack { version: VersionId::NULL, ballot: at(n) }).await.unwrap();
            match dice(&mut rolls, 6) {
                0 => drive.checkpoint(),
                1 => {
                    let dropped = drive.dropped_blobs(0, u64::MAX - 1, 1_000).await.unwrap();
                    freed.extend(dropped.iter().map(|dropped| dropped.blob));
                    drive.free_blobs(dropped).await.unwrap();
                }
                2 => _ = drive.compact(0.01).await.unwrap(),
                _ => {}
            }
        }
        assert!(freed.len() > 50, "seed {seed}");
        for blob in freed {
            assert!(drive.read_shard(blob, 0..10).await.is_err(), "seed {seed}: {blob} is back");
        }
        // This write syncs the last ack.
        ask(&drive, "last", put("last", 201, 10)).await.unwrap();
        for table in [SimulatedTable::OnDisk, SimulatedTable::InMemory] {
            let again = open(drive.disk().power_cut(Loss::All), table);
            assert!(all(&again).await == all(&drive).await, "seed {seed} {table:?}");
            for (blob, bytes) in live.values() {
                assert_eq!(again.read_shard(*blob, 0..10).await.unwrap(), bytes, "seed {seed} {table:?}");
            }
        }
    }
}

fn small_segments() -> SharedByDrives {
    SharedByDrives { segment_bytes: 2 << 10, ..SharedByDrives::default() }
}

fn with_small_segments() -> MemoryDrive {
    let disk = MemoryDisk::default();
    MemoryDrive::format(&disk, 0);
    MemoryDrive::open_with(disk, small_segments()).unwrap()
}

#[tokio::test]
async fn compaction_keeps_the_feed_and_syncs_the_acks_that_it_relies_on() {
    for is_versioned in [true, false] {
        let (drive, mut compactions) = (with_small_segments(), 0);
        for n in 1..60 {
            let (key, number) = if is_versioned { ((n / 3).to_string(), n.into()) } else { ("k".into(), 0) };
            let record = EncodedRecord::from(Record::new(BUCKET, version(&key, number, at(n)), at(n)));
            let ack = DriveOp::Ack { version: record.id(), ballot: record.ballot };
            ask(&drive, &key, DriveOp::Accept { record, shards: Vec::new() }).await.unwrap();
            ask(&drive, &key, ack).await.unwrap();
            if drive.compact(0.01).await.unwrap() {
                let again = MemoryDrive::open(drive.disk().power_cut(Loss::All)).unwrap();
                assert!(all(&again).await == all(&drive).await, "write {n}");
                let feed = async |drive: &MemoryDrive| lsns(&drive.tail(BUCKET, 0, 100).await.unwrap());
                assert_eq!(feed(&again).await, feed(&drive).await);
                compactions += 1;
            }
        }
        assert!(compactions > 3);
    }
}

#[tokio::test]
async fn a_log_that_is_compacted_while_it_is_checked_is_not_damaged() {
    let (drive, mut rolls) = (with_small_segments(), 1);
    for (key, op) in overwrites(&mut rolls, 40..3_000) {
        ask(&drive, &key, op).await.unwrap();
    }
    let through = *drive.head().borrow();
    let check = async {
        loop {
            drive.check_log(dice(&mut rolls, through), through).await.unwrap();
        }
    };
    let compact = async {
        for _ in 0..200 {
            assert!(drive.compact(0.01).await.unwrap());
        }
    };
    tokio::select! {
        () = compact => {}
        () = check => {}
    }
}

#[tokio::test]
async fn a_start_replays_little_however_few_rows_the_log_made() {
    let open = |disk| MemoryDrive::open_on(disk, SharedByDrives::default(), SimulatedTable::OnDisk).unwrap();
    let disk = MemoryDisk::default();
    MemoryDrive::format(&disk, 0);
    let drive = open(disk);
    // One shard is larger here than all that a real batch has, so that few rows come with much log.
    for n in 1..=3 {
        ask(&drive, "k", put("k", n, 33 << 20)).await.unwrap();
    }
    let begun = std::time::Instant::now();
    // The manifest is the second file, and it is synced a moment after it is there.
    while drive.disk().power_cut(Loss::All).list("index").unwrap().len() < 2 {
        assert!(begun.elapsed().as_secs() < 60, "no checkpoint was made");
    }
    let disk = drive.disk().power_cut(Loss::All);
    disk.flip("log/00000001.seg", 1_000);
    assert_eq!(all(&open(disk)).await, all(&drive).await, "the first segment is not read");
}

#[tokio::test]
async fn a_checkpoint_that_is_older_than_what_was_freed_is_not_believed() {
    let open = |disk| MemoryDrive::open_on(disk, small_segments(), SimulatedTable::OnDisk).unwrap();
    let disk = MemoryDisk::default();
    MemoryDrive::format(&disk, 0);
    let drive = open(disk);
    ask(&drive, "k", put("k", 1, 10)).await.unwrap();
    drive.checkpoint();
    let older = drive.disk().power_cut(Loss::All);
    ask(&drive, "k", purge("k", 1, 2)).await.unwrap();
    drive.raise_floor(at(2)).await.unwrap();
    drive.forget(at(2), vec![DeletedVersion { bucket: BUCKET, key: "k".into(), id: id(1) }]).await.unwrap();
    drive.free_blobs(drive.dropped_blobs(0, 9, 9).await.unwrap()).await.unwrap();
    ask(&drive, "other", put("other", 9, 3_000)).await.unwrap();
    assert!(drive.compact(0.01).await.unwrap());
    let held = all(&drive).await;
    drive.close().await;
    let disk = drive.disk().power_cut(Loss::All);
    let files = |disk: &MemoryDisk| disk.list("index").unwrap().into_iter().map(|file| format!("index/{file}"));
    files(&disk).for_each(|file| disk.remove(&file).unwrap());
    files(&older).for_each(|file| disk.write_at(&file, 0, &older.read_at(&file, 0, usize::MAX).unwrap()).unwrap());
    assert_eq!(all(&open(disk)).await, held);
}

#[tokio::test]
async fn a_stalled_step_does_not_multiply_the_rest_of_a_compaction() {
    use std::time::Duration;
    let disk = MemoryDisk::default();
    MemoryDrive::format(&disk, 0);
    let shared = SharedByDrives { segment_bytes: 1 << 20, ..SharedByDrives::default() };
    let drive = MemoryDrive::open_with(disk, shared).unwrap();
    for number in 1..40 {
        ask(&drive, "k", put("k", number, 30_000)).await.unwrap();
    }
    ask(&drive, "k", purge("k", 1, 50)).await.unwrap();
    drive.free_blobs(drive.dropped_blobs(0, 1_000, 9).await.unwrap()).await.unwrap();
    tokio::time::pause();
    let compaction = futures::FutureExt::shared(async { drive.compact(0.01).await.unwrap() });
    // It first waits for the size of the segment, and then for its first step.
    for _ in 0..2 {
        _ = futures::poll!(&mut compaction.clone());
        #[allow(clippy::disallowed_methods)] // the clock of the runtime is paused
        std::thread::sleep(Duration::from_millis(50));
    }
    let stall = Duration::from_hours(1);
    tokio::time::advance(stall).await;
    let resumed = tokio::time::Instant::now();
    assert!(compaction.await);
    assert!(resumed.elapsed() < stall, "it rested for {:?}", resumed.elapsed());
}
