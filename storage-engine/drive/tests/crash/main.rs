//! Crash tests of a single drive: power loss, torn writes, full disks and a lost index.
//!
//! Every test runs the real drive code. Only the file system may be simulated (`MemoryDisk`).
mod ageing;
mod compaction;
mod file_systems;
mod folders;
mod format;
mod shards;
mod worlds;

use bytes::Bytes;
use std::assert_matches;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_drive::disk::{Directory, Disk};
use storage_drive::interface::RequestError::{self, Failed};
use storage_drive::interface::{DriveMaintenance, DriveMirror, DriveRequests};
use storage_drive::local::SharedByDrives;
use storage_drive::log::segment::{self, LogEntry};
use storage_drive::planted::{Planted, plant};
use storage_drive::superblock::Superblock;
use storage_drive::{Drive, DriveSlot, DroppedBlob, Error, Heads, Logged, OpenError, open_slots};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveOp, DriveRequest, DriveVerdict, Effect, KeyView, VersionState};
use storage_model::record::{BucketId, EncodedRecord, Record};
use storage_model::version::{Ballot, Birth, Hlc, Order, Origin, Part, Stamp, Tags, Version, VersionId, VersionKind};
use storage_model::wire::Fields;
use storage_test_support::blob;
use storage_test_support::memory::{DiskStep, Loss, MemoryDisk, MemoryDrive, SimulatedTable};
use uuid::Uuid;

const BUCKET: BucketId = BucketId(Uuid::from_u128(0xb0c));

/// Opens or formats the drives in these directories, and returns them with their parity.
fn open_store(dirs: &[PathBuf], parity: Option<u8>) -> Result<(Vec<Arc<DriveSlot>>, usize), OpenError> {
    open_slots(dirs, parity, false).map(|store| (store.slots, store.parity))
}

fn at(millis: u64) -> Ballot {
    Hlc::from_millis(millis)
}

fn id(n: u128) -> VersionId {
    VersionId::from_uuid(Uuid::from_u128(n))
}

fn stamp(millis: u64) -> Stamp {
    Stamp::new(at(millis), Origin::new("a"))
}

fn version(key: &str, n: u128, hlc: Ballot) -> Version {
    let birth = Birth {
        size_bytes: 3,
        etag: "0123".into(),
        crc64nvme: 7,
        ..Birth::blank(Order { hlc, origin: Origin::new("a"), version_id: id(n) }, VersionKind::Object)
    };
    Version { birth: Some(birth), ..Version::blank(key, id(n)) }
}

/// A PUT of version `n` at millisecond `n` with an inline shard of `bytes` bytes (0: none).
fn put(key: &str, n: u64, bytes: usize) -> DriveOp {
    let mut record = Record::new(BUCKET, version(key, n.into(), at(n)), at(n));
    let mut shards = Vec::new();
    if bytes > 0 {
        record.blobs.push(blob(Uuid::from_u128(n.into()), 3));
        shards.push((Uuid::from_u128(n.into()), Bytes::from(vec![n as u8; bytes])));
    }
    // With these sizes it is an object as a PUT makes it, so workloads mix both forms of records.
    if let (10 | 3_000, Some(birth)) = (bytes, &mut record.version.birth) {
        birth.etag = format!("{n:032x}");
        let (etag, checksums, unknown) = (birth.etag.clone(), BTreeMap::new(), Fields::default());
        birth.parts = vec![Part { number: 1, size_bytes: 3, etag, checksums, seal: None, unknown }];
    }
    DriveOp::Accept { record: record.into(), shards }
}

fn insert(key: &str, n: u64) -> DriveOp {
    let mut record = Record::new(BUCKET, version(key, n.into(), at(n)), at(n));
    record.acked = n.is_multiple_of(2);
    DriveOp::Insert { record: record.into(), shards: Vec::new() }
}

fn tags(key: &str, n: u64, millis: u64, value: &str) -> DriveOp {
    let tags = Tags::new(stamp(millis), BTreeMap::from([("t".to_owned(), value.to_owned())]));
    let version = Version { tags: Some(tags), ..Version::blank(key, id(n.into())) };
    DriveOp::Join { version: Box::new(version), pending_since: millis, passed: 0, traceparent: None }
}

fn purge(key: &str, n: u64, millis: u64) -> DriveOp {
    let version = Version { purges: stamp(millis).into(), ..Version::blank(key, id(n.into())) };
    DriveOp::Join { version: Box::new(version), pending_since: millis, passed: 0, traceparent: None }
}

/// Flags a purge as held by a write quorum. This has an effect only if the drive holds exactly that purge.
fn settle(key: &str, n: u64, millis: u64) -> DriveOp {
    let version = Version { purges: stamp(millis).into(), ..Version::blank(key, id(n.into())) };
    DriveOp::Settle { version: Box::new(version) }
}

fn request(epoch: u64, key: &str, op: DriveOp) -> DriveRequest {
    DriveRequest { epoch, bucket: BUCKET, key: key.into(), op }
}

async fn ask(drive: &dyn Drive, key: &str, op: DriveOp) -> Result<DriveVerdict, RequestError> {
    Ok(drive.call(request(1, key, op)).await?.verdict)
}

async fn all(drive: &dyn Drive) -> Vec<(String, KeyView)> {
    let mut found = Vec::new();
    for head in drive.scan(BUCKET, "", None, 10_000).await.unwrap().iter() {
        let key = head.key().unwrap();
        let mut view = drive.read_key(BUCKET, &key).await.unwrap();
        view.records.sort_by_key(|r| (r.id(), r.ballot));
        view.aborts.sort();
        found.push((key, view));
    }
    found
}

fn lsns(logged: &[Logged]) -> Vec<(u64, VersionId)> {
    logged.iter().map(|l| (l.lsn, l.record.id())).collect()
}

fn dice(seed: &mut u64, sides: u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 33) % sides
}

/// A repeatable mixed workload: a key and an operation for each step.
fn workload(mut seed: u64, steps: u64) -> Vec<(String, DriveOp)> {
    let (mut done, mut purged) = (Vec::new(), ("a".to_owned(), 1));
    for step in 1..=steps {
        let mut key = ["a", "a\0b", "b", "../x"][dice(&mut seed, 4) as usize].to_owned();
        let earlier = 1 + dice(&mut seed, step);
        let op = match dice(&mut seed, 9) {
            0 => tags(&key, earlier, step, "v"),
            1 => {
                purged = (key.clone(), earlier);
                purge(&key, earlier, earlier)
            }
            2 => DriveOp::Abort { version: id(earlier.into()), ballot: at(earlier) },
            8 => {
                key.clone_from(&purged.0);
                settle(&key, purged.1, purged.1)
            }
            3 => DriveOp::Ack { version: id(earlier.into()), ballot: at(earlier) },
            4 => {
                let mut record = Record::new(BUCKET, version(&key, 0, at(step)), at(step));
                record.acked = dice(&mut seed, 2) == 0;
                DriveOp::Insert { record: record.into(), shards: Vec::new() }
            }
            _ => put(&key, step, [0, 10, 700, 3_000][dice(&mut seed, 4) as usize]),
        };
        done.push((key, op));
    }
    done
}

#[tokio::test]
async fn a_drive_of_which_nothing_is_in_memory_gives_the_same_answers() {
    let disk = MemoryDisk::default();
    MemoryDrive::format(&disk, 0);
    let open = |disk| MemoryDrive::open_on(disk, SharedByDrives::default(), SimulatedTable::OnDisk).unwrap();
    let warm = open(disk);
    for (key, op) in workload(7, 120).into_iter().chain([("k".into(), put("k", 500, 700))]) {
        ask(&warm, &key, op).await.unwrap();
    }
    warm.close().await;
    let (disk, blob) = (warm.disk(), Uuid::from_u128(500));
    // Each question gets a drive that has read nothing yet.
    let drive = |is_cold| {
        let drive = open(disk.power_cut(Loss::None));
        drive.disk().set_cold(is_cold);
        drive
    };
    assert_eq!(drive(true).read_shard(blob, 0..700).await.unwrap(), vec![500u64 as u8; 700]);
    assert!(drive(true).needs_blob(blob).await.unwrap());
    assert_eq!(drive(true).last_change(BUCKET, "k", id(500)).await.unwrap().unwrap().record.id(), id(500));
    for key in ["a", "k", "absent"] {
        assert_eq!(drive(true).read_key(BUCKET, key).await.unwrap(), drive(false).read_key(BUCKET, key).await.unwrap());
    }
    let last = *warm.head().borrow() - 1;
    assert_eq!(lsns(&drive(true).tail(BUCKET, last, 9).await.unwrap()), [(last + 1, id(500))]);
}

#[tokio::test]
async fn what_is_put_reads_back_with_its_shard() {
    let drive = MemoryDrive::new(3);
    for (n, bytes) in [(1, 100), (2, 5_000)] {
        assert_eq!(ask(&drive, "k", put("k", n, bytes)).await.unwrap(), DriveVerdict::Ok);
        let read = drive.read_shard(Uuid::from_u128(n.into()), 10..20).await.unwrap();
        assert_eq!(read, vec![n as u8; 10]);
        assert!(drive.corrupt_shard(Uuid::from_u128(n.into())));
        assert_ne!(drive.read_shard(Uuid::from_u128(n.into()), 0..bytes as u64).await.unwrap(), vec![n as u8; bytes]);
    }
    assert_eq!(drive.read_key(BUCKET, "k").await.unwrap().records.len(), 2);
    assert_eq!(*drive.head().borrow(), 2);
}

#[tokio::test]
async fn every_prefix_of_the_writes_recovers_to_what_was_acked() {
    for seed in 0..4 {
        let disk = MemoryDisk::recording();
        MemoryDrive::format(&disk, 0);
        let drive = MemoryDrive::open(disk).unwrap();
        // After each answer: the number of steps that the disk had seen, and the content that must survive from then
        // on.
        let mut acked = vec![(drive.disk().steps().len(), all(&drive).await)];
        for (key, op) in workload(seed, 25) {
            // An ack flag may reach the disk up to 100 ms after its answer, but one that an insert carries may not.
            if !matches!(op, DriveOp::Ack { .. } | DriveOp::Settle { .. }) {
                ask(&drive, &key, op).await.unwrap();
                acked.push((drive.disk().steps().len(), all(&drive).await));
            }
        }
        let steps = drive.disk().steps();
        for cut in acked[0].0..=steps.len() {
            let answered = acked.iter().rposition(|(len, _)| *len <= cut).unwrap();
            let torn = [512, 4096]
                .into_iter()
                .flat_map(|sector_bytes| (0..4).map(move |seed| Loss::Torn { sector_bytes, seed }));
            for loss in [Loss::All, Loss::None].into_iter().chain(torn) {
                let opened = MemoryDrive::open(MemoryDisk::after(&steps[..cut], loss));
                let again = opened.unwrap_or_else(|e| panic!("seed {seed} cut {cut} {loss:?}: {e:?}"));
                let found = all(&again).await;
                // The next change was being written: all of it or nothing is there.
                let next = acked[answered..].iter().map(|(_, state)| state).find(|state| **state != acked[answered].1);
                assert!(
                    found == acked[answered].1 || Some(&found) == next,
                    "seed {seed} cut {cut} of {} {loss:?}",
                    steps.len()
                );
            }
        }
    }
}

#[tokio::test]
async fn acks_on_their_way_lose_only_the_flag() {
    let disk = MemoryDisk::recording();
    MemoryDrive::format(&disk, 0);
    let drive = MemoryDrive::open(disk).unwrap();
    let first = drive.disk().steps().len();
    for n in 1..=8 {
        ask(&drive, "k", put("k", n, 100)).await.unwrap();
        ask(&drive, "k", DriveOp::Ack { version: id(n.into()), ballot: at(n) }).await.unwrap();
    }
    let steps = drive.disk().steps();
    for cut in first..=steps.len() {
        for seed in 0..8 {
            let after = MemoryDisk::after(&steps[..cut], Loss::Torn { sector_bytes: 512, seed });
            MemoryDrive::open(after).unwrap_or_else(|e| panic!("cut {cut} seed {seed}: {e:?}"));
        }
    }
    let again = drive.crash();
    assert_eq!(again.read_key(BUCKET, "k").await.unwrap().records.len(), 8);
}

#[tokio::test]
async fn an_ack_that_a_later_write_has_overtaken_is_no_miss() {
    let drive = MemoryDrive::new(0);
    for ballot in [at(1), at(2)] {
        let record = Record::new(BUCKET, version("k", 0, ballot), ballot).into();
        ask(&drive, "k", DriveOp::Accept { record, shards: Vec::new() }).await.unwrap();
    }
    for (millis, verdict) in [(2, DriveVerdict::Ok), (1, DriveVerdict::Ok), (3, DriveVerdict::Gone)] {
        let ack = DriveOp::Ack { version: VersionId::NULL, ballot: at(millis) };
        assert_eq!(ask(&drive, "k", ack).await.unwrap(), verdict, "{millis}");
    }
}

#[tokio::test]
async fn index_equals_replay_of_the_log() {
    for seed in 100..140 {
        let drive = MemoryDrive::new(0);
        // Sent together, so that many requests share a batch.
        let asked = workload(seed, 60).into_iter().map(|(key, op)| {
            let drive = &drive;
            async move { ask(drive, &key, op).await.unwrap() }
        });
        futures::future::join_all(asked).await;
        drive.close().await;
        let again = MemoryDrive::open(drive.disk().power_cut(Loss::All)).unwrap();
        assert_eq!(again.rows(), drive.rows(), "seed {seed}");
    }
}

#[tokio::test]
async fn each_version_has_one_feed_entry_that_only_news_moves() {
    let drive = MemoryDrive::new(0);
    ask(&drive, "k", put("k", 1, 0)).await.unwrap();
    ask(&drive, "k", put("k", 2, 0)).await.unwrap();
    ask(&drive, "k", DriveOp::Ack { version: id(1), ballot: at(1) }).await.unwrap();
    assert_eq!(lsns(&drive.tail(BUCKET, 0, 10).await.unwrap()), [(1, id(1)), (2, id(2))]);
    ask(&drive, "k", tags("k", 1, 9, "x")).await.unwrap();
    ask(&drive, "k", tags("k", 1, 9, "x")).await.unwrap();
    let moved = drive.tail(BUCKET, 0, 10).await.unwrap();
    assert!(moved[1].record.acked);
    assert_eq!(lsns(&moved), [(2, id(2)), (4, id(1))]);
    assert_eq!(lsns(&drive.tail(BUCKET, 2, 10).await.unwrap()), [(4, id(1))]);
    assert_eq!(lsns(&drive.tail(BUCKET, 0, 1).await.unwrap()), [(2, id(2))]);
}

#[tokio::test]
async fn an_aborted_version_leaves_the_feed_and_the_rest_is_still_paged() {
    let drive = MemoryDrive::new(0);
    for n in 1..=4 {
        ask(&drive, "k", put("k", n, 0)).await.unwrap();
    }
    for n in [1, 2] {
        ask(&drive, "k", DriveOp::Abort { version: id(n.into()), ballot: at(n) }).await.unwrap();
    }
    assert_eq!(lsns(&drive.tail(BUCKET, 0, 1).await.unwrap()), [(3, id(3))]);
    assert_eq!(lsns(&drive.tail(BUCKET, 0, 9).await.unwrap()), [(3, id(3)), (4, id(4))]);
}

#[tokio::test]
async fn keys_with_zero_bytes_and_prefixes_scan_in_order() {
    let drive = MemoryDrive::new(0);
    let keys = ["a", "a\0", "a\0b", "a\u{1}", "ab", "b"];
    for (n, key) in (1..).zip(keys.iter().rev()) {
        ask(&drive, key, put(key, n, 0)).await.unwrap();
    }
    let names = |found: Heads| found.iter().map(|head| head.key().unwrap()).collect::<Vec<_>>();
    assert_eq!(names(drive.scan(BUCKET, "", None, 100).await.unwrap()), keys);
    assert_eq!(names(drive.scan(BUCKET, "a\0", None, 100).await.unwrap()), ["a\0", "a\0b"]);
    assert_eq!(names(drive.scan(BUCKET, "a", Some("a\0b"), 2).await.unwrap()), ["a\u{1}", "ab"]);
    assert_eq!(names(drive.scan(BUCKET, "", Some("aa"), 1).await.unwrap()), ["ab"]);
}

#[tokio::test]
async fn a_promise_outlives_the_power() {
    let drive = MemoryDrive::new(0);
    assert_eq!(
        ask(&drive, "k", DriveOp::Fence { version: id(7), ballot: at(500) }).await.unwrap(),
        DriveVerdict::Denied
    );
    let again = drive.crash();
    assert!(again.ceiling() >= at(500));
    assert_matches!(ask(&again, "k", put("k", 500, 0)).await.unwrap(), DriveVerdict::Stale { .. });
    assert!(ask(&drive, "k", DriveOp::Read).await.is_err(), "the old one is gone");
}

#[tokio::test]
async fn a_clean_stop_keeps_the_exact_ceiling() {
    let drive = MemoryDrive::new(0);
    ask(&drive, "k", put("k", 500, 0)).await.unwrap();
    drive.close().await;
    let again = MemoryDrive::open(drive.disk().power_cut(Loss::All)).unwrap();
    assert_eq!(again.ceiling(), at(500));
}

#[tokio::test]
async fn a_newer_epoch_is_adopted_for_good() {
    let drive = MemoryDrive::new(0);
    assert_eq!(drive.call(request(5, "k", DriveOp::Read)).await.unwrap().epoch, 5);
    let again = drive.crash();
    assert_eq!(ask(&again, "k", put("k", 90_000, 0)).await.unwrap(), DriveVerdict::Epoch { current: 5 });
}

#[tokio::test]
async fn a_flip_amid_synced_records_is_a_fault_and_not_a_torn_tail() {
    let drive = MemoryDrive::new(0);
    for n in 1..=5 {
        ask(&drive, "k", put("k", n, 100)).await.unwrap();
    }
    drive.disk().flip("log/00000001.seg", 512 + 40);
    let opened = MemoryDrive::open(drive.disk().power_cut(Loss::All));
    assert_matches!(opened.map(drop), Err(OpenError::Log { .. }));
}

#[tokio::test]
async fn a_ghost_of_a_torn_batch_never_continues_the_log() {
    let disk = MemoryDisk::recording();
    MemoryDrive::format(&disk, 0);
    let drive = MemoryDrive::open(disk).unwrap();
    // The sync of the first one is slow, so the others share the next batch.
    drive.disk().set_delay(std::time::Duration::from_millis(20));
    let asked = (10_001..10_006).map(|n| ask(&drive, "k", put("k", n, 700)));
    futures::future::join_all(asked).await;
    let steps = drive.disk().steps();
    let is_batch = |step: &DiskStep| matches!(step, DiskStep::Write { bytes, .. } if bytes.len() > 3_000);
    let torn = steps.iter().rposition(is_batch).expect("several shared a batch");
    for seed in 0..64 {
        let cut = Loss::Torn { sector_bytes: 512, seed };
        let again = MemoryDrive::open(MemoryDisk::after(&steps[..=torn], cut)).unwrap();
        let before = again.read_key(BUCKET, "k").await.unwrap().records.len();
        // It has the same length as the record that it replaces.
        assert_eq!(ask(&again, "k", put("k", 30_000, 700)).await.unwrap(), DriveVerdict::Ok);
        let last = again.crash().read_key(BUCKET, "k").await.unwrap().records;
        assert_eq!(last.len(), before + 1, "seed {seed}");
    }
}

#[tokio::test]
async fn a_failed_sync_ends_the_drive_and_a_full_disk_does_not() {
    let drive = MemoryDrive::new(0);
    ask(&drive, "k", put("k", 1, 100)).await.unwrap();
    drive.disk().set_free(Some(1 << 20));
    assert_matches!(ask(&drive, "k", put("k", 2, 100)).await, Err(Failed(Error::Full { .. })));
    assert_eq!(ask(&drive, "k", purge("k", 1, 3)).await.unwrap(), DriveVerdict::Ok, "a delete fits into the reserve");
    drive.disk().set_free(None);
    assert_eq!(ask(&drive, "k", put("k", 4, 100)).await.unwrap(), DriveVerdict::Ok);
    drive.disk().set_fault(Some(std::io::ErrorKind::Other));
    assert_matches!(ask(&drive, "k", put("k", 5, 100)).await, Err(Failed(Error::Offline { .. })));
    drive.disk().set_fault(None);
    assert_matches!(
        ask(&drive, "k", put("k", 6, 100)).await,
        Err(Failed(Error::Offline { .. })),
        "it is never tried again"
    );
    assert_matches!(drive.read_key(BUCKET, "k").await, Err(Failed(Error::Offline { .. })));
}

#[tokio::test]
async fn no_put_is_answered_before_its_sync() {
    let disk = MemoryDisk::recording();
    MemoryDrive::format(&disk, 0);
    let drive = MemoryDrive::open(disk).unwrap();
    for n in 1..=10 {
        ask(&drive, "k", put("k", n, 50)).await.unwrap();
        assert_matches!(drive.disk().steps().last(), Some(DiskStep::Sync { name }) if name.starts_with("log/"));
    }
}
