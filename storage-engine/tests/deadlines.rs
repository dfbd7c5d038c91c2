//! Tests a store whose drives hang, freeze, slow down and return.

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_drive::interface::{DriveMaintenance, DriveMirror};
use storage_drive::{Drive, DriveSlot, open_slots};
use storage_model::version::Origin;
use storage_object::{Conditions, Error, Healer, ListQuery, NewObject, Objects, Versioning, Watchdog};
use storage_test_support::memory::{MemoryBay, MemoryDisk};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// How long a test waits for a fact.
const DEADLINE: Duration = Duration::from_mins(2);
const TICK: Duration = Duration::from_millis(20);
/// With two data shards, an object of this size has its shards in files.
const LARGE_BYTES: usize = 3 << 20;

/// A store with parity 2 on four drives. It writes with three drives and reads with two.
struct Store {
    bays: Vec<Arc<MemoryBay>>,
    slots: Vec<Arc<DriveSlot>>,
    objects: Objects,
    healer: Healer,
    watchdog: Option<AbortOnDropHandle<()>>,
}

impl Store {
    fn over(bays: Vec<Arc<MemoryBay>>, slots: Vec<Arc<DriveSlot>>) -> Store {
        let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
        let objects = Objects::new(drives, 2, Arc::new(SystemClock), Origin::new("here"));
        let healer = Healer::new(objects.clone(), slots.clone(), 0);
        Store { bays, slots, objects, healer, watchdog: None }
    }

    fn on_directories(dirs: &[PathBuf]) -> Store {
        Store::over(Vec::new(), open_slots(dirs, Some(2), false).unwrap().slots)
    }

    async fn in_memory() -> Store {
        let (bays, slots) = MemoryBay::start(&MemoryBay::format(4, 2)).into_iter().unzip();
        let store = Store::over(bays, slots);
        store.objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
        store.heal().await;
        store
    }

    fn watched(mut self) -> Store {
        let watchdog = Watchdog::new(self.slots.clone(), 2).with_tick(TICK);
        self.watchdog = Some(AbortOnDropHandle::new(tokio::spawn(watchdog.run())));
        self
    }

    async fn put(&self, key: &str, data: &Bytes) -> Result<(), Error> {
        let body = futures::stream::iter([Ok(data.clone())]).boxed();
        in_time(self.objects.operations.put("box", key, NewObject::default(), body)).await.map(drop)
    }

    async fn assert_has(&self, key: &str, data: &Bytes) {
        let opened = in_time(self.objects.reader.open("box", key, None)).await.unwrap();
        let read: Vec<Bytes> = in_time(opened.read(0..data.len() as u64).try_collect()).await.unwrap();
        assert!(read.concat() == *data, "{key} differs");
    }

    async fn count_keys(&self) -> usize {
        in_time(self.objects.reader.list("box", ListQuery { limit: 1_000, ..ListQuery::default() }))
            .await
            .unwrap()
            .entries
            .len()
    }

    async fn heal(&self) {
        until("all drives are in sync", async || {
            join_all(self.slots.iter().map(|slot| self.healer.look_at(slot))).await;
            self.healer.heal().await;
            self.healer.is_done()
        })
        .await;
    }

    async fn until_offline(&self, slot: usize) {
        let is_hung = || self.slots[slot].health().offline.is_some_and(|why| why.contains("did not respond"));
        until("the drive is offline", async || is_hung()).await;
    }

    /// Pulls the two drives that follow `slot`, so that every read needs the drive in `slot`.
    fn depend_on(&self, slot: usize) {
        [1, 2].into_iter().for_each(|after| self.bays[(slot + after) % 4].replace(MemoryDisk::default()));
    }

    async fn close(&self) {
        in_time(join_all(self.slots.iter().map(|slot| slot.close()))).await;
    }
}

impl Drop for Store {
    /// The runtime waits for its blocked threads when it shuts down.
    fn drop(&mut self) {
        self.bays.iter().for_each(|bay| bay.release());
    }
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    timeout(DEADLINE, work).await.expect("nothing waits for a hung drive")
}

async fn until(what: &str, is_true: impl AsyncFn() -> bool) {
    let wait = async {
        while !is_true().await {
            sleep(TICK).await;
        }
    };
    timeout(DEADLINE, wait).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

fn content(seed: u64, len: usize) -> Bytes {
    let block: Vec<u8> =
        (0..251).map(|at: u64| ((seed + at).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u8).collect();
    Bytes::from(block.repeat(len / 251 + 1)).slice(..len)
}

/// Returns keys with their contents. The first is large, and the sizes of the others depend on the seed.
fn objects(prefix: &str, seed: u64) -> Vec<(String, Bytes)> {
    let len = |n: u64| if n == 0 { LARGE_BYTES } else { 1 + ((seed + n) * 7_919 % 60_000) as usize };
    (0..8).map(|n| (format!("{prefix}/{n}"), content(seed * 8 + n, len(n)))).collect()
}

#[tokio::test]
async fn hedged_reads_need_no_watchdog_to_pass_a_hung_drive() {
    let (store, written) = (Store::in_memory().await, objects("cold", 1));
    for (key, data) in &written {
        store.put(key, data).await.unwrap();
    }
    store.objects.sets.settle().await;
    for bay in &store.bays {
        bay.hang();
        join_all(written.iter().map(|(key, data)| store.assert_has(key, data))).await;
        assert_eq!(store.count_keys().await, written.len());
        bay.release();
    }
}

#[tokio::test]
async fn a_hung_or_frozen_drive_goes_offline_and_is_caught_up_when_it_returns() {
    join_all((0..4).map(async |seed| {
        let (store, sick) = (Store::in_memory().await.watched(), seed as usize);
        let incarnation = store.slots[sick].incarnation();
        let (before, during) = (objects("before", seed), objects("during", seed + 4));
        for (key, data) in &before {
            store.put(key, data).await.unwrap();
        }
        store.heal().await;
        if seed % 2 == 0 {
            store.bays[sick].hang()
        } else {
            store.bays[sick].freeze()
        }
        // The first of these writes wait in the drive's queue, and are executed after their version was deleted.
        store.put("deleted", &before[1].1).await.unwrap();
        store.objects.operations.delete("box", "deleted", None, Conditions::default(), false).await.unwrap();
        for ((key, data), (old_key, old_data)) in during.iter().zip(&before) {
            store.put(key, data).await.unwrap();
            store.assert_has(old_key, old_data).await;
        }
        store.until_offline(sick).await;
        in_time(store.healer.look_at(&store.slots[sick])).await;
        in_time(store.healer.heal()).await;
        sleep(TICK * 50).await;
        assert!(store.slots[sick].health().offline.is_some() && !store.healer.is_done(), "seed {seed}");

        store.bays[sick].release();
        store.heal().await;
        assert_eq!(store.slots[sick].incarnation(), incarnation, "the drive was not formatted");
        store.depend_on(sick);
        for (key, data) in before.iter().chain(&during) {
            store.assert_has(key, data).await;
        }
        assert_eq!(store.count_keys().await, before.len() + during.len());
    }))
    .await;
}

#[tokio::test]
async fn a_slow_drive_is_reported_and_large_writes_leave_it_out() {
    let (store, large) = (Store::in_memory().await.watched(), content(3, LARGE_BYTES));
    store.bays[1].slow_down(TICK * 3);
    until("the drive is slow", async || {
        store.put("small", &content(1, 100)).await.unwrap();
        store.objects.store_health().drives[1].slow.is_some()
    })
    .await;
    let used = store.bays[1].disk().used();
    store.put("large", &large).await.unwrap();
    assert!(store.bays[1].disk().used() < used + LARGE_BYTES as u64 / 4, "the slow drive got no shard");
    store.assert_has("large", &large).await;

    store.bays[1].release();
    until("the drive is no longer slow", async || !store.slots[1].is_avoided()).await;
    assert_eq!(store.slots[1].health().slow, None);
    store.heal().await;
    store.depend_on(1);
    store.assert_has("large", &large).await;
}

#[tokio::test]
async fn slow_drives_are_waited_for_when_the_quorum_needs_them() {
    let store = Store::in_memory().await.watched();
    store.bays[..2].iter().for_each(|bay| bay.slow_down(TICK * 8));
    for (key, data) in &objects("slow", 5)[..3] {
        store.put(key, data).await.unwrap();
        store.assert_has(key, data).await;
    }
}

#[tokio::test]
async fn a_hung_majority_fails_writes_and_the_store_recovers() {
    let (store, data) = (Store::in_memory().await.watched(), content(2, 1_000));
    store.put("before", &data).await.unwrap();
    store.bays[..3].iter().for_each(|bay| bay.hang());
    let refused = store.put("refused", &data).await;
    assert_matches!(refused, Err(Error::Unavailable(_)));
    store.bays.iter().for_each(|bay| bay.release());
    store.heal().await;
    store.put("after", &data).await.unwrap();
    store.assert_has("before", &data).await;
}

#[tokio::test]
async fn closing_does_not_wait_for_a_drive_that_has_just_hung() {
    let store = Store::in_memory().await.watched();
    store.bays[2].hang();
    store.close().await;
    assert!(store.slots[2].watched().unwrap().monitor().is_hung());
}

#[tokio::test]
async fn a_hung_disk_can_be_replaced() {
    let (store, data) = (Store::in_memory().await.watched(), content(6, 5_000));
    let old = store.bays[0].disk();
    store.bays[0].freeze();
    store.put("key", &data).await.unwrap();
    store.until_offline(0).await;
    store.bays[0].replace(MemoryDisk::default());
    store.heal().await;
    old.set_response(Default::default());
    store.depend_on(0);
    store.assert_has("key", &data).await;
}

fn directories(root: &Path) -> Vec<PathBuf> {
    (0..4).map(|slot| root.join(slot.to_string())).collect()
}

#[tokio::test]
async fn a_store_starts_without_a_drive_that_does_not_open_and_takes_it_in_later() {
    let (root, data) = (tempfile::tempdir().unwrap(), content(7, 5_000));
    let dirs = directories(root.path());
    let first = Store::on_directories(&dirs);
    first.objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
    let incarnation = first.slots[3].incarnation();
    first.close().await;
    // Opening a named pipe for writing blocks until it has a reader.
    let lock = dirs[3].join("lock");
    fs::remove_file(&lock).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(&lock).status().unwrap().success());

    let store = Store::on_directories(&dirs);
    store.put("key", &data).await.unwrap();
    in_time(store.healer.look_at_vacant()).await;
    let offline = store.slots[3].health().offline;
    assert!(offline.as_ref().is_some_and(|why| why.contains("is not responding")), "{offline:?}");

    let _reader = fs::File::open(&lock).unwrap();
    store.heal().await;
    assert_eq!(store.slots[3].incarnation(), incarnation, "the drive was not formatted");
    join_all(store.slots[..2].iter().map(|slot| slot.close())).await;
    store.assert_has("key", &data).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_failed_drive_closes_its_files() {
    let root = tempfile::tempdir().unwrap();
    let dirs = directories(&root.path().canonicalize().unwrap());
    let store = Store::on_directories(&dirs);
    store.objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
    store.put("large", &content(8, LARGE_BYTES)).await.unwrap();
    let open_files = |dir: &Path| {
        let targets = fs::read_dir("/proc/self/fd").unwrap().flatten().filter_map(|fd| fs::read_link(fd.path()).ok());
        targets.filter(|target| target.starts_with(dir)).count()
    };
    assert!(open_files(&dirs[1]) > 0);
    fs::rename(&dirs[1], root.path().join("moved")).unwrap();
    let moved = dirs[1].with_file_name("moved");
    until("the drive has closed its files", async || open_files(&moved) == 0).await;
    assert!(store.slots[1].health().offline.is_some() && open_files(&dirs[0]) > 0);
}
