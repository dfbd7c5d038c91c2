//! Counts the CPU instructions of each hot path, and fails if one exceeds its baseline in `instructions.txt` by 5 %.
//!
//! `just instructions` compares against the baseline, and `just instructions --record` rewrites it. The program runs
//! itself under Callgrind. Requests are sent one at a time, and periodic work is not counted, because there is more of it
//! on a slow machine.
mod presign;

use presign::{SECRET, presigned};
use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_object::{Objects, Versioning};
use storage_services::config::{Settings, User};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/instructions.txt");
const LOSS_MAX: f64 = 0.05;
const SMALL: usize = 300;
const LARGE: usize = 4;
const LISTS: usize = 30;
/// The paths in the order of [`work`], and how often each is taken.
const PATHS: [(&str, usize); 6] = [
    ("PUT 4 KiB", SMALL),
    ("GET 4 KiB", 4 * SMALL),
    ("a key of a list", LISTS * SMALL),
    ("a replica of 4 KiB, read and applied", SMALL),
    ("PUT 8 MiB", LARGE),
    ("GET 8 MiB", 4 * LARGE),
];

/// Functions that timers start. None may call another, because Callgrind would then count the inner one again.
const PERIODIC: [&str; 4] = [
    "<storage_node::StoreNode>::serve::{closure#0}",
    "<storage_object::background::watchdog::Watchdog>::run::{closure#0}",
    "<storage_drive::superblock::Superblock>::check_is_in_place",
    "<storage_drive::superblock::Superblock>::store",
];
/// A stall makes the store hedge its reads, which only adds instructions. The lowest count of this many runs applies.
const RUNS_MAX: usize = 3;

fn main() -> ExitCode {
    let has = |flag: &str| std::env::args().any(|arg| arg == flag);
    if has("--work") {
        work();
        return ExitCode::SUCCESS;
    }
    let (build, recorded) = (build(), fs::read_to_string(RECORDED).expect("read the recorded counts"));
    if !has("--record") && recorded.lines().next() != Some(&build) {
        println!("The recorded counts are for {}, but this is {build}.", recorded.lines().next().unwrap_or_default());
        println!("Use that compiler, or record counts for this one before your change: just instructions --record");
        return ExitCode::FAILURE;
    }
    let loss = |path: &str, count: u64| {
        let before = recorded.lines().find_map(|line| line.strip_prefix(path)?.strip_prefix(": ")?.parse::<f64>().ok());
        before.map_or(f64::INFINITY, |before| count as f64 / before - 1.0)
    };
    let mut counts = count();
    for _ in 1..RUNS_MAX {
        if PATHS.iter().zip(&counts).any(|((path, _), count)| loss(path, *count) > LOSS_MAX) {
            counts = counts.into_iter().zip(count()).map(|(lowest, new)| lowest.min(new)).collect();
        }
    }
    let (mut text, mut has_lost) = (build + "\n", false);
    for ((path, _), count) in PATHS.iter().zip(counts) {
        let loss = loss(path, count);
        println!("{path}: {count} instructions, {:+.1} %", 100.0 * loss);
        text += &format!("{path}: {count}\n");
        has_lost |= loss > LOSS_MAX;
    }
    if has("--record") {
        fs::write(RECORDED, text).expect("record the counts");
    } else if has_lost {
        println!("A path has become slower. If that is the price of something, run: just instructions --record");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// What the counts depend on besides the code.
fn build() -> String {
    let compiler = Command::new("rustc").arg("--version").output().expect("ask rustc for its version").stdout;
    let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
    format!("{}, {}, {profile}", String::from_utf8_lossy(&compiler).trim(), std::env::consts::ARCH)
}

/// The instructions of each path, taken once.
fn count() -> Vec<u64> {
    let dir = tempfile::tempdir().expect("make a directory");
    let ended = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--dump-before=instructions::lap*", "--callgrind-out-file=lap"])
        .args(PERIODIC.map(|function| format!("--toggle-collect={function}")))
        .arg("--collect-atstart=yes")
        .arg(std::env::current_exe().expect("find this program"))
        .arg("--work")
        .current_dir(dir.path())
        .status();
    assert!(ended.expect("run valgrind; is it installed?").success());
    // Each path has a lap before it, in which it is prepared.
    let of_path = |(number, (_, times)): (usize, &(&str, usize))| {
        let lap = fs::read_to_string(dir.path().join(format!("lap.{}", 2 * number + 2))).expect("read a lap");
        let total = lap.lines().find_map(|line| line.strip_prefix("totals: ")?.parse::<u64>().ok());
        total.expect("a lap has a total") / *times as u64
    };
    PATHS.iter().enumerate().map(of_path).collect()
}

/// Callgrind writes its counts and begins anew whenever this is called.
#[inline(never)]
fn lap() {
    std::hint::black_box(());
}

#[tokio::main(flavor = "current_thread")]
async fn work() {
    fs::write("secret", SECRET).expect("write the secret");
    let drives = (0..8).map(|slot| Path::new(".").join(slot.to_string())).collect();
    let users = vec![User::with_key("bench", "secret".into())];
    let settings = Settings { users, ..Settings::new(drives, ([127, 0, 0, 1], 0).into()) };
    let mut node = StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("bench")).await.expect("it opens");
    node.bind().await.expect("a free port");
    let (host, objects) = (node.s3_addr().expect("it is bound").to_string(), node.objects());
    let stop = CancellationToken::new();
    let store = tokio::spawn(node.run(stop.clone()));
    for bucket in ["small", "large", "replicas"] {
        objects.buckets.create_bucket(bucket, Versioning::Enabled).await.expect("eight drives answer");
    }
    let client = Client { host, objects: objects.clone() };
    let keys = |bucket: &str, count: usize| (0..count).map(|n| format!("/{bucket}/{n:08}")).collect::<Vec<_>>();
    client.send("PUT", &keys("small", SMALL), 4 << 10, 1).await;
    client.send("GET", &keys("small", SMALL), 0, 4).await;
    client.send("GET", &["/small".into()], 0, LISTS).await;
    let versions = objects.reader.versions_after("small", None, SMALL).await.expect("list them");
    lap();
    for version in versions {
        let (_, body) = objects.reader.version_bytes("small", &version.key, version.id).await.expect("read it");
        objects.replicas.apply("replicas", version, Some(body), None).await.expect("apply it");
        objects.sets.settle().await;
    }
    lap();
    client.send("PUT", &keys("large", LARGE), 8 << 20, 1).await;
    client.send("GET", &keys("large", LARGE), 0, 4).await;
    stop.cancel();
    store.await.expect("it does not panic").expect("it was bound");
}

struct Client {
    host: String,
    objects: Objects,
}

impl Client {
    /// One lap: `rounds` requests for each path, with bodies of `length` bytes.
    async fn send(&self, method: &str, paths: &[String], length: usize, rounds: usize) {
        let request =
            |path: &String| [presigned(method, "bench", &self.host, path, length).into(), vec![7; length]].concat();
        let requests: Vec<Vec<u8>> = paths.iter().map(request).collect();
        let mut stream = BufReader::new(TcpStream::connect(&self.host).await.expect("the store listens"));
        let mut body = vec![0; 8 << 20];
        lap();
        for request in (0..rounds).flat_map(|_| &requests) {
            stream.write_all(request).await.expect("send it");
            let mut head = String::new();
            while stream.read_line(&mut head).await.expect("read the answer") > 2 {}
            assert!(head.starts_with("HTTP/1.1 200"), "{head}");
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut body[..length.expect("it has a length")]).await.expect("read the body");
            self.objects.sets.settle().await;
        }
        lap();
    }
}
