//! Tests of large shards: shard files written with buffered and direct I/O, and inline shards that are appended to the
//! log without copying.
use super::*;
use std::assert_matches;
use std::os::unix::fs::MetadataExt;
use storage_drive::interface::ShardStream;
use storage_drive::shard::{ShardFiles, shard_name};
use storage_drive::state::DriveState;

const BLOB: Uuid = Uuid::from_u128(9);
/// Of a full stripe over four data drives.
const PIECE_BYTES: usize = (256 << 10) + 32;

fn content(len: usize) -> Bytes {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn files(disk: Arc<dyn Disk>) -> ShardFiles {
    ShardFiles { disk, state: Arc::new(DriveState::new(0, 0, Hlc::ZERO, Hlc::ZERO)) }
}

/// `direct`: the least length of a shard that skips the cache.
async fn sink(disk: Arc<dyn Disk>, direct: Option<usize>) -> Box<dyn ShardStream> {
    let mut sink = files(disk).stream(BLOB).await;
    direct.into_iter().for_each(|len| sink.skip_cache(len as u64));
    sink
}

async fn write(sink: &mut Box<dyn ShardStream>, mut bytes: Bytes, piece_bytes: usize) -> Result<(), RequestError> {
    while !bytes.is_empty() {
        sink.write(bytes.split_to(piece_bytes.min(bytes.len()))).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_sealed_shard_is_whole_after_a_power_cut_and_takes_no_more_space_than_it_needs() {
    let sizes = [(1, 1), (512 << 10, 4 << 10), (1_200_000, 1_000), (2_000_001, 87_398), (9_000_000, PIECE_BYTES)];
    for ((len, piece_bytes), is_direct) in sizes.into_iter().flat_map(|size| [(size, false), (size, true)]) {
        let (dir, memory, bytes) = (tempfile::tempdir().unwrap(), Arc::new(MemoryDisk::default()), content(len));
        for disk in [Arc::new(Directory::new(dir.path())) as Arc<dyn Disk>, memory.clone()] {
            let mut sink = sink(disk, is_direct.then_some(len)).await;
            write(&mut sink, bytes.clone(), piece_bytes).await.unwrap();
            sink.seal().await.unwrap();
        }
        let path = dir.path().join(shard_name(BLOB));
        assert!(std::fs::read(&path).unwrap() == bytes, "{len} bytes, direct: {is_direct}");
        assert!(memory.power_cut(Loss::All).read_at(&shard_name(BLOB), 0, usize::MAX).unwrap() == bytes);
        assert!(!is_direct || path.metadata().unwrap().blocks() * 512 < len as u64 + (128 << 10), "{len} bytes");
    }
}

#[tokio::test]
async fn a_write_that_fails_after_its_caller_went_on_fails_the_seal() {
    for direct in [None, Some(2 * PIECE_BYTES)] {
        let disk = Arc::new(MemoryDisk::default());
        disk.set_free(Some(0));
        let mut sink = sink(disk.clone(), direct).await;
        write(&mut sink, content(512 << 10), 512 << 10).await.unwrap();
        // The write has failed once it has made the file. The seal's own write and sync would succeed.
        while disk.len(&shard_name(BLOB)).unwrap().is_none() {
            tokio::task::yield_now().await;
        }
        disk.set_free(None);
        assert_matches!(sink.seal().await, Err(Failed(Error::Full { .. })));
    }
}

#[tokio::test]
async fn a_shard_that_is_dropped_amid_a_write_leaves_no_file() {
    for direct in [None, Some(9 << 20)].repeat(10) {
        let disk = Arc::new(MemoryDisk::default());
        let mut sink = sink(disk.clone(), direct).await;
        write(&mut sink, content(2 * PIECE_BYTES), PIECE_BYTES).await.unwrap();
        drop(sink);
        while Arc::strong_count(&disk) > 1 {
            tokio::task::yield_now().await;
        }
        assert_eq!(disk.len(&shard_name(BLOB)).unwrap(), None);
    }
}

#[tokio::test]
async fn a_shard_that_is_begun_again_is_not_removed_by_its_first_try() {
    let disk = Arc::new(MemoryDisk::default());
    let files = files(disk.clone());
    // The first try is dropped amid a slow sync.
    disk.set_delay(std::time::Duration::from_millis(300));
    let mut first = files.stream(BLOB).await;
    write(&mut first, content(20 * PIECE_BYTES), PIECE_BYTES).await.unwrap();
    drop(first);
    disk.set_delay(std::time::Duration::ZERO);
    let mut second = files.stream(BLOB).await;
    write(&mut second, content(20 * PIECE_BYTES), PIECE_BYTES).await.unwrap();
    second.seal().await.unwrap();
    drop(files);
    while Arc::strong_count(&disk) > 1 {
        tokio::task::yield_now().await;
    }
    assert!(disk.read_at(&shard_name(BLOB), 0, usize::MAX).unwrap() == content(20 * PIECE_BYTES));
}

#[tokio::test]
async fn a_shard_that_is_about_to_be_removed_does_not_count_as_held() {
    let drive = MemoryDrive::new(0);
    let DriveOp::Accept { record, .. } = put("k", 9, 700) else { panic!("a put is an accept") };
    ask(&drive, "k", DriveOp::Accept { record, shards: Vec::new() }).await.unwrap();
    // It is dropped amid a slow sync.
    drive.disk().set_delay(std::time::Duration::from_millis(300));
    let mut sink = drive.create_shard(BLOB).await.unwrap();
    write(&mut sink, content(20 * PIECE_BYTES), PIECE_BYTES).await.unwrap();
    drop(sink);
    assert_matches!(drive.shard_bytes(BLOB).await, Err(Failed(Error::NoShard { .. })));
}

#[tokio::test]
async fn large_shards_in_the_log_are_whole_or_absent_after_a_power_cut_at_any_step() {
    let disk = MemoryDisk::recording();
    MemoryDrive::format(&disk, 5);
    let drive = MemoryDrive::open(disk).unwrap();
    let (begun, sizes) = (drive.disk().steps().len(), [70_000, 10, 65_536, 200_000, 65_535]);
    let puts = (1..).zip(sizes).map(|(n, bytes)| ask(&drive, "k", put("k", n, bytes)));
    futures::future::try_join_all(puts).await.unwrap();
    for (n, bytes) in (1u8..).zip(sizes) {
        assert!(
            drive.read_shard(Uuid::from_u128(n.into()), 0..bytes as u64).await.unwrap() == vec![n; bytes],
            "shard {n}"
        );
    }
    let steps = drive.disk().steps();
    for cut in begun..=steps.len() {
        for loss in [Loss::All, Loss::None, Loss::Torn { sector_bytes: 4_096, seed: cut as u64 }] {
            let after = MemoryDrive::open(MemoryDisk::after(&steps[..cut], loss)).unwrap();
            let held = after.read_key(BUCKET, "k").await.unwrap().records.len();
            assert!(cut < steps.len() || held == sizes.len());
            for (n, bytes) in (1u8..).zip(sizes).take(held) {
                let read = after.read_shard(Uuid::from_u128(n.into()), 0..bytes as u64).await.unwrap();
                assert!(read == vec![n; bytes], "shard {n} after {cut} steps, {loss:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_drive_keeps_few_threads_however_many_wait_for_it() {
    let disk = Arc::new(MemoryDisk::default());
    disk.write_at("slow", 0, b"bytes").unwrap();
    disk.set_delay(std::time::Duration::from_millis(5));
    let (files, busy) = (files(disk), Arc::new(()));
    let work = (0..100).map(|_| {
        let busy = Arc::downgrade(&busy);
        files.blocking(move |files| {
            let _counted = busy.upgrade();
            files.disk.sync("slow").unwrap();
            busy.strong_count() - 1
        })
    });
    assert!(futures::future::join_all(work).await.into_iter().all(|at_once| at_once <= 16));
}

#[tokio::test]
async fn the_length_of_a_shard_is_what_the_drive_has_of_it() {
    let drive = MemoryDrive::new(0);
    let DriveOp::Accept { record, .. } = put("k", 9, 700) else { panic!("a put is an accept") };
    ask(&drive, "k", DriveOp::Accept { record, shards: Vec::new() }).await.unwrap();
    assert_matches!(drive.shard_bytes(BLOB).await, Err(Failed(Error::NoShard { .. })));
    drive.disk().write_at(&shard_name(BLOB), 0, &[9; 300]).unwrap();
    ask(&drive, "k", put("k", 10, 700)).await.unwrap();
    assert_eq!(drive.shard_bytes(BLOB).await.unwrap(), 300);
    assert_eq!(drive.shard_bytes(Uuid::from_u128(10)).await.unwrap(), 700);
    for segment in drive.disk().list("log").unwrap() {
        drive.disk().remove(&format!("log/{segment}")).unwrap();
    }
    assert_matches!(drive.shard_bytes(Uuid::from_u128(10)).await, Err(Failed(Error::NoShard { .. })));
}

#[test]
fn a_shard_file_that_was_deleted_from_outside_is_missing_although_it_is_open() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, name) = (Directory::new(dir.path()), "data/00/blob.shard");
    disk.write_at(name, 0, b"content").unwrap();
    assert_eq!(disk.read_at(name, 0, 7).unwrap(), b"content");
    std::fs::remove_file(dir.path().join(name)).unwrap();
    assert_eq!(disk.read_cached(name, 0, 7), None);
    assert_eq!(disk.read_at(name, 0, 7).unwrap_err().kind(), std::io::ErrorKind::NotFound);
}

#[tokio::test]
async fn a_file_system_that_promises_only_posix_needs_both_syncs_of_a_seal() {
    let disk = Arc::new(MemoryDisk::recording());
    let mut sink = sink(disk.clone(), None).await;
    write(&mut sink, content(1_000), 1_000).await.unwrap();
    sink.seal().await.unwrap();
    let survives_without = |is_left_out: fn(&DiskStep) -> bool| {
        let steps: Vec<_> = disk.steps().into_iter().filter(|step| !is_left_out(step)).collect();
        MemoryDisk::after(&steps, Loss::All)
            .read_at(&shard_name(BLOB), 0, 1_000)
            .is_ok_and(|read| read == content(1_000))
    };
    assert!(survives_without(|_| false));
    assert!(!survives_without(|step| matches!(step, DiskStep::Sync { .. })));
    assert!(!survives_without(|step| matches!(step, DiskStep::SyncFolder { .. })));
}
