//! Benchmarks the rebuild of a wiped drive and its effect on client latency, with eight drives (4+4) on one disk.
//!
//! Run `cargo bench -p storage-engine --bench heal -- [--dir DIR] [--mib N]`. It writes N MiB in objects of 4 KiB to 16
//! MiB. It then wipes one drive while the store is idle, and another while clients read and write. Results are printed,
//! not asserted.
use futures::{StreamExt, TryStreamExt, stream};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage_core::clock::SystemClock;
use storage_drive::interface::DriveMirror;
use storage_drive::{Drive, DriveSlot, OpenedStore, open_slots};
use storage_model::version::Origin;
use storage_object::{Healer, NewObject, Objects, Versioning};
use tokio_util::sync::CancellationToken;

const DRIVES: usize = 8;
/// Data shards of a stripe: healing reads as many to write one.
const DATA: f64 = 4.0;
/// How many objects of each size there are in a round of writes.
const MIX: [(usize, usize); 5] = [(1, 16 << 20), (5, 3 << 20), (32, 512 << 10), (64, 64 << 10), (64, 4 << 10)];
const BUCKET: &str = "bench";
/// Requests of a client while its times are taken.
const CALLS: usize = 500;
const MB: f64 = 1e6;

struct Options {
    dir: PathBuf,
    mib: usize,
}

fn options() -> Options {
    let mut options = Options { dir: env!("CARGO_TARGET_TMPDIR").into(), mib: 1024 };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut value = || args.next().unwrap_or_else(|| panic!("{arg} needs a value"));
        match arg.as_str() {
            "--dir" => options.dir = value().into(),
            "--mib" => options.mib = value().parse().expect("--mib takes a number"),
            "--bench" => {} // cargo's own
            other => panic!("unknown argument {other}; known: --dir DIR --mib N"),
        }
    }
    options
}

/// Bytes per second that the disk takes from one writer.
fn bandwidth(dir: &Path) -> f64 {
    let (block, begun) = (vec![7u8; 4 << 20], Instant::now());
    let mut file = std::fs::File::create(dir.join("bandwidth")).expect("make a file");
    (0..128).for_each(|_| file.write_all(&block).expect("write"));
    file.sync_all().expect("sync");
    (128 * block.len()) as f64 / begun.elapsed().as_secs_f64()
}

struct Bench {
    objects: Objects,
    slots: Vec<Arc<DriveSlot>>,
    dirs: Vec<PathBuf>,
    keys: usize,
}

impl Bench {
    async fn put(&self, key: usize, size: usize) {
        let body = stream::iter([Ok(vec![key as u8; size].into())]).boxed();
        self.objects
            .operations
            .put(BUCKET, &format!("{key:06}"), NewObject::default(), body)
            .await
            .expect("eight drives answer");
    }

    async fn get(&self, key: usize) {
        let opened = self.objects.reader.open(BUCKET, &format!("{key:06}"), None).await.expect("it was written");
        let size = opened.version().birth.as_ref().expect("it is an object").size_bytes.min(1 << 20);
        let read: Vec<_> = opened.read(0..size).try_collect().await.expect("enough shards");
        assert_eq!(read.iter().map(|chunk| chunk.len() as u64).sum::<u64>(), size);
    }

    /// The 99th percentile of a client that reads and writes by turns.
    async fn p99(&self) -> Duration {
        let mut times = Vec::new();
        for call in 0..CALLS {
            let begun = Instant::now();
            match call % 2 {
                0 => self.put(self.keys + call, 4 << 10).await,
                _ => self.get(call * 7 % self.keys).await,
            }
            times.push(begun.elapsed());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        times.sort();
        times[times.len() * 99 / 100]
    }

    fn is_whole(&self, slot: usize) -> bool {
        let health = self.slots[slot].health();
        health.offline.is_none() && health.healing.is_none()
    }

    /// Empties the directory of a drive; returns when that was noticed.
    async fn wipe(&self, slot: usize) {
        std::fs::remove_dir_all(&self.dirs[slot]).expect("remove the drive");
        std::fs::create_dir(&self.dirs[slot]).expect("make an empty folder");
        while self.is_whole(slot) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn healed(&self, slot: usize) -> Duration {
        let begun = Instant::now();
        while !self.is_whole(slot) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        begun.elapsed()
    }
}

#[tokio::main]
async fn main() {
    let Options { dir, mib } = options();
    let root = tempfile::tempdir_in(dir).expect("make a directory for the drives");
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let disk = bandwidth(root.path());
    println!("{DRIVES} drives in {}, load {}, disk {:.0} MB/s", root.path().display(), load.trim(), disk / MB);

    let dirs: Vec<PathBuf> = (0..DRIVES).map(|n| root.path().join(n.to_string())).collect();
    let OpenedStore { slots, parity } = open_slots(&dirs, None, false).expect("open new drives");
    let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
    let objects = Objects::new(drives, parity, Arc::new(SystemClock), Origin::new("bench"));
    objects.buckets.create_bucket(BUCKET, Versioning::Enabled).await.expect("eight drives answer");
    let (healer, stop) = (Healer::new(objects.clone(), slots.clone(), 0), CancellationToken::new());
    let healing = tokio::spawn({
        let stop = stop.clone();
        async move { healer.run(&stop).await }
    });

    let mut bench = Bench { objects, slots, dirs, keys: 0 };
    let mut bytes = 0;
    while bytes < mib << 20 {
        for size in MIX.into_iter().flat_map(|(count, size)| std::iter::repeat_n(size, count)) {
            bench.put(bench.keys, size).await;
            (bytes, bench.keys) = (bytes + size, bench.keys + 1);
        }
    }
    println!("{} objects, {} MiB", bench.keys, bytes >> 20);
    let quiet = bench.p99().await;

    bench.wipe(3).await;
    let took = bench.healed(3).await;
    let rate = bytes as f64 / DATA / took.as_secs_f64();
    let part = rate / (disk / (DATA + 1.0));
    println!(
        "idle: a drive of {:.0} MB filled in {:.1} s, {:.0} MB/s, {:.0} % of the disk's bandwidth / (k+1)",
        bytes as f64 / DATA / MB,
        took.as_secs_f64(),
        rate / MB,
        part * 100.0
    );

    bench.wipe(5).await;
    let busy = bench.p99().await;
    let is_done = bench.is_whole(5);
    println!(
        "under load: p99 {:.1} ms while a drive is filled{}, {:.1} ms before",
        busy.as_secs_f64() * 1e3,
        if is_done { " (it was whole before the end)" } else { "" },
        quiet.as_secs_f64() * 1e3
    );
    stop.cancel();
    healing.await.expect("it ends");
}
