//! Benchmarks lifecycle expiration and its effect on client latency, with eight drives (4+4) on one disk.
//!
//! Run `cargo bench -p storage-engine --bench lifecycle -- [--dir DIR] [--objects N]`. It writes N objects of 1 KiB and
//! advances the store's clock by two days. Half of the objects expire while the store is idle. The other half expire
//! while clients write and read other objects, and their latency is compared with the latency before. Results are
//! printed, not asserted.
use futures::future::join_all;
use futures::{StreamExt, stream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use storage_core::clock::{Clock, SystemClock};
use storage_drive::{Drive, OpenedStore, open_slots};
use storage_model::version::Origin;
use storage_object::{DocumentKind, Expirer, NewObject, Objects, Versioning};

const DRIVES: usize = 8;
/// Buckets whose objects expire alone, and beside clients.
const EXPIRING: [&str; 2] = ["alone", "beside"];
const CLIENTS: &str = "clients";
/// Requests sent together while objects are written.
const AT_ONCE: usize = 64;
/// Clients of the store while it is measured.
const READERS: usize = 8;
const DAY_MILLIS: u64 = 86_400_000;
const RULES: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix/><Expiration><Days>1</Days></Expiration>\
    </Rule></LifecycleConfiguration>";

/// The clock of the machine, and some days.
#[derive(Clone, Default)]
struct Later(Arc<AtomicU64>);

impl Clock for Later {
    fn now_millis(&self) -> u64 {
        SystemClock.now_millis() + self.0.load(Ordering::Relaxed) * DAY_MILLIS
    }
}

async fn put(objects: &Objects, bucket: &str, key: &str) {
    let body = stream::iter([Ok(vec![7; 1_024].into())]).boxed();
    objects.operations.put(bucket, key, NewObject::default(), body).await.expect("eight drives answer");
}

/// Clients that write and read their own objects until `work` has ended. Returns its result, and the times in order.
async fn beside_clients<T>(objects: &Objects, work: impl Future<Output = T>) -> (T, Vec<Duration>) {
    let times = Mutex::new(Vec::new());
    let client = |number: usize| {
        let (times, key) = (&times, number.to_string());
        async move {
            loop {
                let begun = Instant::now();
                put(objects, CLIENTS, &key).await;
                objects.reader.open(CLIENTS, &key, None).await.expect("it was written");
                times.lock().expect("nobody panics").push(begun.elapsed());
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    };
    let done = tokio::select! {
        done = work => done,
        _ = join_all((0..READERS).map(client)) => unreachable!("clients never end"),
    };
    let mut times = times.into_inner().expect("nobody panics");
    times.sort();
    (done, times)
}

/// Carries out what is due in one bucket. Returns how many objects expired a second.
async fn expire(objects: &Objects, bucket: &str, clock: &Later) -> f64 {
    objects
        .buckets
        .set_bucket_document(bucket, DocumentKind::Lifecycle, Some(RULES.into()))
        .await
        .expect("eight drives answer");
    let expirer = Expirer::new(objects.clone());
    // Changed rules are noted, and left alone for a while.
    assert!(!expirer.take_turns(Duration::ZERO).await.expect("a read quorum"));
    clock.0.fetch_add(1, Ordering::Relaxed);
    let begun = Instant::now();
    while expirer.take_turns(Duration::from_mins(1)).await.expect("a read quorum") {}
    let pass = objects.lifecycles.lifecycle_state(bucket).await.expect("a read quorum").pass;
    pass.expired as f64 / begun.elapsed().as_secs_f64()
}

fn percentile(times: &[Duration], of: usize) -> f64 {
    times[(times.len() - 1) * of / 100].as_secs_f64() * 1e3
}

#[tokio::main]
async fn main() {
    let (mut dir, mut count) = (PathBuf::from(env!("CARGO_TARGET_TMPDIR")), 20_000);
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut value = || args.next().unwrap_or_else(|| panic!("{arg} needs a value"));
        match arg.as_str() {
            "--dir" => dir = value().into(),
            "--objects" => count = value().parse().expect("--objects takes a number"),
            "--bench" => {} // cargo's own
            other => panic!("unknown argument {other}; known: --dir DIR --objects N"),
        }
    }
    let root = tempfile::tempdir_in(dir).expect("make a directory for the drives");
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!("{DRIVES} drives in {}, load {}", root.path().display(), load.trim());
    let dirs: Vec<PathBuf> = (0..DRIVES).map(|n| root.path().join(n.to_string())).collect();
    let OpenedStore { slots, parity } = open_slots(&dirs, None, false).expect("open new drives");
    let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
    let clock = Later::default();
    let objects = Objects::new(drives, parity, Arc::new(clock.clone()), Origin::new("bench"));
    objects.buckets.create_bucket(CLIENTS, Versioning::Enabled).await.expect("eight drives answer");
    let begun = Instant::now();
    for bucket in EXPIRING {
        objects.buckets.create_bucket(bucket, Versioning::Enabled).await.expect("eight drives answer");
        let keys = (0..count / 2).map(|number| format!("{number:09}"));
        let puts = stream::iter(keys).map(|key| {
            let objects = &objects;
            async move { put(objects, bucket, &key).await }
        });
        puts.buffer_unordered(AT_ONCE).collect::<Vec<()>>().await;
    }
    println!("written    {:>8.0} objects/s by {AT_ONCE} clients", count as f64 / begun.elapsed().as_secs_f64());
    clock.0.store(2, Ordering::Relaxed);
    let alone = expire(&objects, EXPIRING[0], &clock).await;
    println!("expired    {alone:>8.0} objects/s alone: a million in {:.0} min", 1e6 / alone / 60.0);
    let ((), before) = beside_clients(&objects, tokio::time::sleep(Duration::from_secs(10))).await;
    let (beside, during) = beside_clients(&objects, expire(&objects, EXPIRING[1], &clock)).await;
    println!(
        "expired    {beside:>8.0} objects/s beside {READERS} clients: a million in {:.0} min",
        1e6 / beside / 60.0
    );
    for of in [50, 99] {
        let (before, during) = (percentile(&before, of), percentile(&during, of));
        println!(
            "p{of} of a write and a read {before:.2} ms before, {during:.2} ms meanwhile: {:.2} times",
            during / before
        );
    }
}
