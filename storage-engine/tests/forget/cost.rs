//! Tests that the cost of collecting tombstones does not grow with those that were collected before.
use super::*;

impl Store {
    async fn put_and_purge(&self, keys: impl Iterator<Item = String>) {
        let delete = async |key: String| self.purge("box", &key, self.put("box", &key).await).await;
        futures::stream::iter(keys).for_each_concurrent(16, &delete).await;
        self.objects.sets.settle().await;
    }

    /// Raises the floor above all writes so far, without a periodic sweep. Returns how many tombstones were dropped.
    async fn follow_changes(&self) -> usize {
        let mut dropped = 0;
        for _ in 0..2 {
            self.healer.heal().await;
            dropped += Box::pin(self.healer.forget_after(Duration::ZERO, Duration::MAX)).await.unwrap();
        }
        dropped
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_scattered_tombstone_waits_for_others_of_its_pack() {
    let store = Store::start(&MemoryBay::format(4, 2));
    let bucket = store.once_replicated("box").await;
    // With 8 KiB of metadata, a pack holds six tombstones.
    for number in 0..420 {
        let mut version = Version { key: format!("k{number:03}"), ..foreign() };
        version.birth.as_mut().unwrap().metadata.insert("filler".into(), "x".repeat(8 << 10));
        store.objects.replicas.apply("box", version.clone(), None, None).await.unwrap();
        store.purge("box", &version.key, version.id).await;
    }
    store.is_forgotten(bucket, "k").await;
    store.put_and_purge((0..60).map(|number| format!("k{:03}-", number * 7))).await;
    let dropped = store.follow_changes().await;
    assert!(dropped <= 32, "the feed and a sweep may each rewrite 16 packs for one tombstone, but not {dropped}");
    store.is_forgotten(bucket, "k").await;
    assert_eq!(store.compared("box", "k", 1_000).await.len(), 480);
}

#[tokio::test]
async fn a_restart_keeps_the_place_of_a_bucket_that_waits_for_its_peer() {
    let store = Store::start(&MemoryBay::format(4, 2));
    let bucket = store.objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap().id;
    store.objects.feed.register("box", "ams", true).await.unwrap();
    store.put_and_purge((0..100).map(|number| format!("k{number}"))).await;
    let collect = async |store: &Store| {
        store.follow_changes().await;
        store.objects.system.documents("pass/collection/").await.unwrap().is_empty()
    };
    timeout(DEADLINE, async { while collect(&store).await {} }).await.expect("the place is saved");
    assert_eq!(store.left(bucket, "k").await, 100);
    let store = store.restart().await;
    let forgotten = async {
        while store.left(bucket, "k").await > 0 {
            store.pass("box").await;
            store.follow_changes().await;
        }
    };
    timeout(DEADLINE, forgotten).await.expect("the feed still leads to the tombstones");
}

#[tokio::test]
#[ignore = "slow"]
async fn old_live_data_does_not_keep_the_log_entries_of_forgotten_versions() {
    const DELETES: u64 = 1_500;
    let store = Store::start(&MemoryBay::format(4, 2));
    let bucket = store.once_replicated("box").await;
    for _ in 0..8 {
        store.objects.operations.put("box", "old", NewObject::default(), body(50_000)).await.unwrap();
    }
    let log_bytes = async || {
        use storage_drive::disk::Disk;
        store.used().await;
        let disk = store.bays[1].disk();
        disk.list("log").unwrap().iter().map(|name| disk.len(&format!("log/{name}")).unwrap().unwrap()).sum::<u64>()
    };
    let before = log_bytes().await;
    store.put_and_purge((0..DELETES).map(|number| format!("k{number:0100}"))).await;
    store.is_forgotten(bucket, "k").await;
    let left = log_bytes().await.saturating_sub(before) / DELETES;
    println!("{left} bytes of log per deleted version");
    assert!(left < 100);
}
