//! Benchmarks operations on a key with many versions against the same operations on a new key, with eight drives (4+4)
//! on one disk.
//!
//! Run `cargo bench -p storage-engine --bench history -- [--dir DIR] [--versions N]`. It writes one key N times and
//! times each operation alternately on that key and on new keys, first with all versions present and then with all but
//! one permanently deleted. It also compares a page of a version listing with a page of as many keys, including when
//! only one version in a hundred remains. Medians are printed, not asserted.
use futures::{StreamExt, stream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage_core::clock::SystemClock;
use storage_drive::{Drive, OpenedStore, open_slots};
use storage_model::version::{Origin, VersionId};
use storage_object::{Conditions, ListMarker, ListQuery, NewObject, Objects, Versioning};

const DRIVES: usize = 8;
const BUCKET: &str = "bench";
const OLD: &str = "old/key";
/// Calls of each kind.
const CALLS: usize = 200;
/// Keys for a page of keys.
const PAGED: &str = "paged/";
/// Entries of a page.
const PAGE: usize = 1_000;
/// Pages of each kind.
const PAGES: usize = 20;
/// Requests sent together while the history is made.
const AT_ONCE: usize = 64;

struct Options {
    dir: PathBuf,
    versions: usize,
}

fn options() -> Options {
    let mut options = Options { dir: env!("CARGO_TARGET_TMPDIR").into(), versions: 100_000 };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut value = || args.next().unwrap_or_else(|| panic!("{arg} needs a value"));
        match arg.as_str() {
            "--dir" => options.dir = value().into(),
            "--versions" => options.versions = value().parse().expect("--versions takes a number"),
            "--bench" => {} // cargo's own
            other => panic!("unknown argument {other}; known: --dir DIR --versions N"),
        }
    }
    options
}

async fn put(objects: &Objects, key: &str) -> VersionId {
    let body = stream::iter([Ok(vec![7; 1_024].into())]).boxed();
    objects.operations.put(BUCKET, key, NewObject::default(), body).await.expect("eight drives answer").version.id
}

/// Microseconds.
fn median(mut times: Vec<Duration>) -> f64 {
    times.sort();
    times[times.len() / 2].as_secs_f64() * 1e6
}

/// The median time of a page of versions after each of these, and of a page of keys.
async fn compare_pages(objects: &Objects, after: &[Option<VersionId>]) {
    let list = |query: ListQuery| async move {
        let begun = Instant::now();
        let page = objects.reader.list(BUCKET, ListQuery { limit: PAGE, ..query }).await.expect("a read quorum");
        (begun.elapsed(), page.entries.len())
    };
    for (at, id) in after.iter().enumerate() {
        let (mut versions, mut keys, mut shown) = (Vec::new(), Vec::new(), 0);
        for _ in 0..PAGES {
            let marker = id.map(|id| ListMarker { key: OLD.into(), version: Some(id) });
            let page =
                list(ListQuery { prefix: OLD.into(), after: marker, versions: true, ..ListQuery::default() }).await;
            versions.push(page.0);
            shown = page.1;
            keys.push(list(ListQuery { prefix: PAGED.into(), ..ListQuery::default() }).await.0);
        }
        let (versions, keys) = (median(versions), median(keys));
        println!(
            "page {at}: {shown} versions {versions:>9.0} µs, {PAGE} keys {keys:>7.0} µs: {:.2} times",
            versions / keys
        );
    }
}

/// The median time of a call on the old key, and on fresh ones.
async fn compare(objects: &Objects, what: &str, call: impl AsyncFn(&Objects, &str)) {
    let (mut old, mut fresh) = (Vec::new(), Vec::new());
    for n in 0..CALLS {
        let key = format!("new/{what}{n:04}");
        put(objects, &key).await;
        for (key, times) in [(OLD, &mut old), (&key, &mut fresh)] {
            let begun = Instant::now();
            call(objects, key).await;
            times.push(begun.elapsed());
        }
    }
    let (old, fresh) = (median(old), median(fresh));
    println!("{what:<8} {old:>9.0} µs, fresh key {fresh:>7.0} µs: {:.2} times", old / fresh);
}

async fn compare_all(objects: &Objects) {
    compare(objects, "GET", async |objects, key| {
        let opened = objects.reader.open(BUCKET, key, None).await.expect("it was written");
        assert!(opened.read(0..1_024).all(async |chunk| chunk.is_ok()).await);
    })
    .await;
    compare(objects, "HEAD", async |objects, key| {
        drop(objects.reader.open(BUCKET, key, None).await.expect("it was written"))
    })
    .await;
    compare(objects, "LIST", async |objects, key| {
        let query = ListQuery { prefix: key.to_owned(), limit: 1_000, ..ListQuery::default() };
        assert_eq!(objects.reader.list(BUCKET, query).await.expect("a read quorum").entries.len(), 1);
    })
    .await;
    compare(objects, "PUT", async |objects, key| _ = put(objects, key).await).await;
    compare(objects, "PUT if", async |objects, key| {
        let conditions = Conditions::only_new();
        let body = stream::iter([Ok(vec![7; 1_024].into())]).boxed();
        let refused = objects.operations.put(BUCKET, key, NewObject { conditions, ..NewObject::default() }, body).await;
        assert!(refused.is_err(), "the key exists");
    })
    .await;
    compare(objects, "DELETE", async |objects, key| {
        objects.operations.delete(BUCKET, key, None, Conditions::default(), false).await.expect("eight drives answer");
    })
    .await;
    put(objects, OLD).await;
}

#[tokio::main]
async fn main() {
    let Options { dir, versions } = options();
    let root = tempfile::tempdir_in(dir).expect("make a directory for the drives");
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!("{DRIVES} drives in {}, load {}", root.path().display(), load.trim());
    let dirs: Vec<PathBuf> = (0..DRIVES).map(|n| root.path().join(n.to_string())).collect();
    let OpenedStore { slots, parity } = open_slots(&dirs, None, false).expect("open new drives");
    let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
    let objects = Objects::new(drives, parity, Arc::new(SystemClock), Origin::new("bench"));
    objects.buckets.create_bucket(BUCKET, Versioning::Enabled).await.expect("eight drives answer");

    let begun = Instant::now();
    let written = stream::iter(0..versions).map(|_| put(&objects, OLD)).buffer_unordered(AT_ONCE);
    let ids: Vec<VersionId> = written.collect().await;
    println!("{versions} versions written in {:.0} s", begun.elapsed().as_secs_f64());
    let keys = stream::iter(0..PAGE).map(async |n| _ = put(&objects, &format!("{PAGED}{n:04}")).await);
    keys.buffer_unordered(AT_ONCE).collect::<()>().await;
    let places = [None, Some(ids[versions / 2]), Some(ids[versions / 100])];
    compare_pages(&objects, &places).await;
    compare_all(&objects).await;

    let begun = Instant::now();
    let (kept, purged): (Vec<_>, Vec<_>) = ids.into_iter().enumerate().partition(|(at, _)| at % 100 == 0);
    for ids in [purged, kept] {
        let purges = stream::iter(ids)
            .map(|(_, id)| objects.operations.delete(BUCKET, OLD, Some(id), Conditions::default(), false));
        purges.buffer_unordered(AT_ONCE).for_each(async |deleted| _ = deleted.expect("eight drives answer")).await;
        compare_pages(&objects, &places).await;
    }
    println!("all but the newest deleted for good in {:.0} s", begun.elapsed().as_secs_f64());
    compare_all(&objects).await;
}
