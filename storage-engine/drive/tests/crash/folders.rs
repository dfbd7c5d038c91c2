//! Tests of drives in real directories: shard files, a lost index, and misconfigured directories.
use super::*;
use std::assert_matches;

#[tokio::test]
async fn large_shards_survive_when_named_and_vanish_when_not() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [root.path().join("d1")];
    let (drives, parity) = open_store(&dirs, None).unwrap();
    assert_eq!(parity, 0);
    let bytes = Bytes::from((0..600_000u32).map(|i| i as u8).collect::<Vec<_>>());
    for n in [1, 2] {
        let mut sink = drives[0].create_shard(Uuid::from_u128(n)).await.unwrap();
        sink.write(bytes.clone()).await.unwrap();
        sink.seal().await.unwrap();
    }
    let mut dropped = drives[0].create_shard(Uuid::from_u128(3)).await.unwrap();
    dropped.write(bytes.clone()).await.unwrap();
    drop(dropped);
    // An unfinished file is deleted in the background.
    let deleted = async {
        while count_files(&dirs[0].join("data")) != 2 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), deleted).await.expect("only the sealed files remain");
    let mut record = Record::new(BUCKET, version("k", 1, at(1)), at(1));
    record.blobs.push(blob(Uuid::from_u128(1), 3));
    ask(&*drives[0], "k", DriveOp::Accept { record: record.into(), shards: Vec::new() }).await.unwrap();
    drives[0].close().await;
    drop(drives);
    let (drives, _) = open_store(&dirs, None).unwrap();
    assert_eq!(drives[0].read_shard(Uuid::from_u128(1), 0..600_000).await.unwrap(), bytes);
    assert_eq!(drives[0].read_shard(Uuid::from_u128(1), 5..9).await.unwrap(), bytes.slice(5..9));
    assert_matches!(drives[0].read_shard(Uuid::from_u128(2), 0..1).await, Err(Failed(Error::NoShard { .. })));
    assert_eq!(count_files(&dirs[0].join("data")), 1, "orphans are deleted at open");
}

fn count_files(dir: &Path) -> usize {
    let entries = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path());
    entries.map(|p| if p.is_dir() { count_files(&p) } else { 1 }).sum()
}

#[tokio::test]
async fn a_deleted_index_is_rebuilt_from_the_log() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [root.path().join("d1"), root.path().join("d2")];
    let (drives, parity) = open_store(&dirs, None).unwrap();
    assert_eq!(parity, 1);
    for (key, op) in workload(5, 80) {
        ask(&*drives[1], &key, op).await.unwrap();
    }
    let before = shown(&drives[1]).await;
    close(drives).await;
    for _ in 0..2 {
        let (drives, _) = open_store(&dirs, Some(1)).unwrap();
        assert_eq!(shown(&drives[1]).await, before);
        close(drives).await;
        std::fs::remove_dir_all(dirs[1].join("index")).unwrap();
    }
    std::fs::create_dir(dirs[1].join("index")).unwrap();
    std::fs::write(dirs[1].join("index/version"), b"nonsense").unwrap();
    let (drives, _) = open_store(&dirs, None).unwrap();
    assert_eq!(shown(&drives[1]).await, before, "one that does not open is made again");
}

#[tokio::test]
async fn layers_in_files_and_rows_replayed_make_the_index_of_the_whole_log() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [root.path().join("d1")];
    let (drives, _) = open_store(&dirs, None).unwrap();
    // Long keys, so that few changes fill several layers. One key grows all the time. Others are tagged or flagged
    // acked one round later, when their rows may be in files already.
    let key = |n: u64| format!("{n:05}{}", "k".repeat(900));
    for round in 0..8 {
        let asked = (1..=500).map(|i| {
            let n = round * 500 + i;
            let (key, op) = match i % 5 {
                // These may arrive in any order; inserts allow this.
                0 => (key(7), insert(&key(7), n)),
                1 if round > 0 => (key(n - 498), tags(&key(n - 498), n - 498, n, "v")),
                2 if round > 0 => (key(n - 498), DriveOp::Ack { version: id((n - 498).into()), ballot: at(n - 498) }),
                _ => (key(n), put(&key(n), n, 20)),
            };
            let drive = &drives[0];
            async move { ask(&**drive, &key, op).await.unwrap() }
        });
        futures::future::join_all(asked).await;
    }
    let before = shown(&drives[0]).await;
    assert!(before.0.len() > 1_500 && before.0.iter().any(|(_, view)| view.records.len() > 700));
    for (_, record) in &before.1 {
        let (_, view) = before.0.iter().find(|(key, _)| key == record.key()).unwrap();
        assert_eq!(view.held(record.id(), record.ballot), Some(&**record), "the feed shows what the key holds");
    }
    close(drives).await;
    assert!(bytes_in(&dirs[0].join("index")) > 4 << 20, "layers were written");
    for _ in 0..2 {
        let (drives, _) = open_store(&dirs, None).unwrap();
        assert!(shown(&drives[0]).await == before);
        assert_eq!(drives[0].read_shard(Uuid::from_u128(3), 0..20).await.unwrap(), vec![3; 20]);
        close(drives).await;
        std::fs::remove_dir_all(dirs[0].join("index")).unwrap();
    }
}

fn bytes_in(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap());
    entries.map(|e| if e.path().is_dir() { bytes_in(&e.path()) } else { e.metadata().unwrap().len() }).sum()
}

type Shown = (Vec<(String, KeyView)>, Vec<(u64, EncodedRecord)>);

async fn shown(drive: &Arc<DriveSlot>) -> Shown {
    let feed = drive.tail(BUCKET, 0, 1_000).await.unwrap();
    (all(&**drive).await, feed.into_iter().map(|l| (l.lsn, l.record)).collect())
}

async fn close(drives: Vec<Arc<DriveSlot>>) {
    for drive in drives {
        drive.close().await;
    }
}

#[tokio::test]
async fn wrong_directories_are_refused_with_a_reason() {
    let root = tempfile::tempdir().unwrap();
    let dir = |name: &str| root.path().join(name);
    let (one, two) = ([dir("a1"), dir("a2")], [dir("b1"), dir("b2")]);
    let (open, _) = open_store(&one, None).unwrap();
    assert_matches!(open_store(&one, None).map(drop), Err(OpenError::Busy { .. }));
    close(open).await;
    close(open_store(&two, None).unwrap().0).await;
    let refused = |dirs: &[PathBuf], parity| open_store(dirs, parity).map(drop).unwrap_err();
    assert_matches!(refused(&[dir("a2"), dir("a1")], None), OpenError::WrongSlot { found: 1, given: 0, .. });
    assert_matches!(refused(&[dir("a1"), dir("b2")], None), OpenError::OtherStore { .. });
    assert_matches!(refused(&[dir("a1")], None), OpenError::OtherLayout { .. });
    assert_matches!(refused(&one, Some(0)), OpenError::OtherLayout { .. });
    assert_matches!(refused(&one, Some(2)), OpenError::Layout(_));
    assert_matches!(refused(&[], None), OpenError::Layout(_));
    std::fs::create_dir(dir("c")).unwrap();
    std::fs::write(dir("c").join("photo.jpg"), b"mine").unwrap();
    assert_matches!(refused(&[dir("c")], None), OpenError::NotEmpty { .. });
    assert_eq!(open_store(&one, None).unwrap().1, 1, "a refusal leaves nothing behind");
}

#[tokio::test]
async fn a_store_whose_making_was_cut_off_is_made_again() {
    let root = tempfile::tempdir().unwrap();
    let dirs = ["a", "b", "c"].map(|name| root.path().join(name));
    std::fs::create_dir(&dirs[1]).unwrap();
    Superblock::new(Uuid::from_u128(1), Uuid::from_u128(2), Uuid::from_u128(3), 1, 3, 1)
        .store(&Directory::new(&dirs[1]))
        .unwrap();
    for _ in 0..2 {
        let (drives, _) = open_store(&dirs, None).unwrap();
        assert!(drives.iter().all(|drive| drive.health().offline.is_none()));
        close(drives).await;
    }
}

#[tokio::test]
async fn the_files_of_the_platform_are_ignored() {
    let root = tempfile::tempdir().unwrap();
    let dirs = [root.path().to_owned()];
    std::fs::create_dir(dirs[0].join(".snapshot")).unwrap();
    let (drives, _) = open_store(&dirs, None).unwrap();
    ask(&*drives[0], "k", put("k", 1, 10)).await.unwrap();
    let before = shown(&drives[0]).await;
    close(drives).await;
    std::fs::create_dir(dirs[0].join("data")).unwrap();
    let files = ["data/.DS_Store", "data/Thumbs.db", "index/.nfs0001", "log/._1-2.gap"].map(|file| dirs[0].join(file));
    files.iter().for_each(|file| std::fs::write(file, b"").unwrap());
    let (drives, _) = open_store(&dirs, None).unwrap();
    assert_eq!(shown(&drives[0]).await, before);
    assert!(files.iter().all(|file| file.exists()));
}
