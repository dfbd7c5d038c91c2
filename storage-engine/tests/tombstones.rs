//! Measures the disk space of a tombstone, for docs/decisions/tombstones.md. It reads the memory use of the whole
//! process, so run it alone: `cargo test --workspace --test engine tombstones:: -- --ignored --nocapture`.
use futures::StreamExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage_core::clock::SystemClock;
use storage_drive::{Drive, OpenedStore, open_slots};
use storage_model::record::BucketId;
use storage_model::version::{Origin, VersionId};
use storage_object::{Collector, Conditions, Healer, NewObject, Objects, Versioning};

/// So many that the newest rows, which are only in memory, hardly matter.
const VERSIONS: usize = 12_000;
const AT_ONCE: usize = 64;
const DRIVES: usize = 4;

/// Size of all files in a directory, in bytes.
fn bytes(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).expect("list a folder of the test").map(|e| e.expect("read an entry").path());
    entries.map(|path| if path.is_dir() { bytes(&path) } else { path.metadata().map_or(0, |m| m.len()) }).sum()
}

fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("read the status of this process");
    let line = status.lines().find_map(|l| l.strip_prefix("VmRSS:")).expect("it has a VmRSS");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
}

async fn open(dirs: &[PathBuf]) -> (Objects, Healer) {
    let dirs = dirs.to_vec();
    let opened = tokio::task::spawn_blocking(move || open_slots(&dirs, None, false).expect("open")).await.unwrap();
    let OpenedStore { slots, parity } = opened;
    let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
    let objects = Objects::new(drives, parity, Arc::new(SystemClock), Origin::new("here"));
    (objects.clone(), Healer::new(objects, slots, 0))
}

fn say(what: &str, dirs: &[PathBuf]) {
    let of = |part: &str| dirs.iter().map(|dir| bytes(&dir.join(part))).sum::<u64>() / DRIVES as u64 / VERSIONS as u64;
    let (index, log) = (of("index"), of("log"));
    println!("{what}: a version takes on a drive {index} bytes of index, {log} of log; RSS {} MiB", resident() >> 20);
}

#[ignore = "a measurement"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_tombstone_takes() {
    let root = tempfile::tempdir().unwrap();
    let dirs: Vec<PathBuf> = (0..DRIVES).map(|n| root.path().join(n.to_string())).collect();
    let (objects, healer) = open(&dirs).await;
    objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
    say("nothing", &dirs);
    // A bucket that was replicated packs its tombstones.
    objects.feed.register("box", "a peer", false).await.unwrap();
    objects.feed.deregister("box", "a peer").await.unwrap();
    let put = |n: usize| {
        let objects = objects.clone();
        async move {
            let body = futures::stream::iter([Ok(format!("{n:064}").into())]).boxed();
            objects
                .operations
                .put("box", &format!("2026/11/22/object-{n:08}"), NewObject::default(), body)
                .await
                .unwrap()
                .version
                .id
        }
    };
    let ids: Vec<VersionId> = futures::stream::iter(0..VERSIONS).map(put).buffered(AT_ONCE).collect().await;
    say("live, of 64 bytes", &dirs);
    let purge = |(n, id): (usize, VersionId)| {
        let objects = objects.clone();
        async move {
            let key = format!("2026/11/22/object-{n:08}");
            objects.operations.delete("box", &key, Some(id), Conditions::default(), false).await.unwrap();
        }
    };
    futures::stream::iter(ids.into_iter().enumerate()).map(purge).buffer_unordered(AT_ONCE).collect::<Vec<()>>().await;
    say("purged", &dirs);
    let collector = Collector::with_grace(objects.clone(), Duration::ZERO);
    collector.collect().await.unwrap();
    say("purged and compacted", &dirs);
    let (begun, mut forgotten) = (Instant::now(), 0);
    while forgotten < VERSIONS {
        healer.heal().await;
        forgotten += healer.forget_after(Duration::ZERO, Duration::ZERO).await.unwrap();
    }
    println!("forgotten within {:.1} s", begun.elapsed().as_secs_f64());
    collector.collect().await.unwrap();
    say("forgotten", &dirs);
    let packs = objects.sets.drives()[0].count(BucketId::SYSTEM);
    println!(
        "{} packs; {} bytes of them for each tombstone, before parity",
        packs.versions,
        packs.bytes / VERSIONS as i64
    );
}
