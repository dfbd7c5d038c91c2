//! Tests of tiered objects through the S3 API.
use crate::client::Call;
use crate::s3_conformance::lifecycles::Days;
use crate::tier::{MOVE_ALL, MemoryTier};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_object::{Collector, Expirer, TierKeeper};
use tokio::time::{sleep, timeout};

pub async fn with_tier() -> (Days, Arc<MemoryTier>) {
    let (days, tier) = (Days::begin().await, Arc::new(MemoryTier::default()));
    days.call(Call::new("PUT", "/box")).await.expect(200);
    tier.serve(&days.objects);
    days.set(MOVE_ALL).await.expect(200);
    days.look().await;
    (days, tier)
}

/// The store does the work of a day.
pub async fn next_day(days: &Days) {
    days.clock.0.fetch_add(1, Relaxed);
    let keeper = TierKeeper::new(days.objects.clone());
    keeper.check(|_| true).await;
    Expirer::new(days.objects.clone()).take_turns(Duration::from_mins(1)).await.unwrap();
    keeper.sweep().await.unwrap();
    days.objects.sets.settle().await;
    Collector::with_grace(days.objects.clone(), Duration::ZERO).collect().await.unwrap();
}

#[tokio::test]
async fn an_object_in_a_tier_is_read_tagged_copied_and_deleted_like_any_other() {
    let (days, tier) = with_tier().await;
    let large = b"plain text ".repeat(800_000);
    days.call(Call::new("PUT", "/box/sealed").header("x-amz-server-side-encryption", "AES256").body(&large))
        .await
        .expect(200);
    days.store.put("/box/small", b"small").await;
    next_day(&days).await;
    assert_eq!(tier.count(), 3);
    assert!(tier.objects.lock().unwrap().values().all(|bytes| !bytes.windows(10).any(|some| some == b"plain text")));
    assert_eq!(days.store.get("/box").await.all("StorageClass"), ["COLD", "COLD"]);
    let read = days.store.get("/box/sealed").await.expect(200);
    assert!(read.body == large && read.header("x-amz-storage-class") == "COLD");
    let range = days.call(Call::new("GET", "/box/sealed").header("range", "bytes=8300000-8399999")).await.expect(206);
    assert!(range.body == large[8_300_000..8_400_000]);

    let tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    days.call(Call::new("PUT", "/box/sealed").query("tagging", "").body(tags).with_md5()).await.expect(200);
    days.call(Call::new("PUT", "/box/copy").header("x-amz-copy-source", "/box/small")).await.expect(200);
    days.store.put("/box/small", b"overwritten").await;
    assert_eq!(days.store.get("/box").await.all("StorageClass"), ["STANDARD", "COLD", "STANDARD"]);
    next_day(&days).await;
    TierKeeper::new(days.objects.clone()).sweep().await.unwrap();
    assert_eq!(tier.count(), 5, "somebody may still read the overwritten one");
    next_day(&days).await;
    assert_eq!(tier.count(), 4, "the overwritten one is gone");
    for (path, bytes) in [("/box/sealed", &large[..]), ("/box/small", b"overwritten"), ("/box/copy", b"small")] {
        assert!(days.store.get(path).await.body == bytes, "{path}");
        days.call(Call::new("DELETE", path)).await.expect(204);
    }
    days.call(Call::new("DELETE", "/box")).await.expect(204);
    next_day(&days).await;
    next_day(&days).await;
    assert_eq!(tier.count(), 0);
}

#[tokio::test]
async fn a_restored_object_is_read_without_its_tier_until_its_days_are_over() {
    let (days, tier) = with_tier().await;
    let restore = || {
        days.call(
            Call::new("POST", "/box/a").query("restore", "").body(b"<RestoreRequest><Days>1</Days></RestoreRequest>"),
        )
    };
    days.store.put("/box/a", b"bytes").await;
    restore().await.error(403, "InvalidObjectState");
    next_day(&days).await;
    restore().await.expect(202);
    let restored = async {
        while !days.store.get("/box/a").await.header("x-amz-restore").contains("\"false\", expiry-date=") {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), restored).await.expect("it is restored");
    restore().await.expect(200);
    tier.lies.store(true, Relaxed);
    next_day(&days).await;
    assert_eq!(days.store.get("/box/a").await.body, b"bytes");
    next_day(&days).await;
    days.call(Call::new("GET", "/box/a")).await.error(503, "ServiceUnavailable");
    days.call(Call::new("PUT", "/box/b").header("x-amz-copy-source", "/box/a")).await.error(503, "ServiceUnavailable");
    restore().await.expect(202);
    restore().await.error(409, "RestoreAlreadyInProgress");
}

#[tokio::test]
async fn nothing_leaves_the_drives_for_a_tier_that_only_says_yes() {
    let (days, tier) = with_tier().await;
    days.store.put("/box/a", b"bytes").await;
    tier.lies.store(true, Relaxed);
    days.clock.0.store(1, Relaxed);
    days.look().await;
    assert_eq!(
        days.objects.store_health().tier_troubles,
        ["storage tier COLD failed: the data read back differs from the data written"]
    );
    // A shard that is let go on one day is freed on the next.
    next_day(&days).await;
    next_day(&days).await;
    assert_eq!(days.store.get("/box/a").await.body, b"bytes");
    tier.lies.store(false, Relaxed);
    next_day(&days).await;
    assert_eq!((tier.count(), days.objects.store_health().tier_troubles.len()), (1, 0));
}

#[tokio::test]
async fn transitions_that_cannot_be_carried_out_are_refused() {
    let (days, _) = with_tier().await;
    let unknown = days.set(&MOVE_ALL.replace("COLD", "GLACIER")).await.error(400, "InvalidArgument");
    assert!(unknown.text().contains("Configured tiers: COLD"));
    let late = MOVE_ALL.replace("<Transition><Days>0", "<Expiration><Days>3</Days></Expiration><Transition><Days>3");
    days.set(&late).await.error(400, "InvalidArgument");
    days.set(&MOVE_ALL.replace("<Days>0", "<Days>-1")).await.error(400, "InvalidArgument");
    let second = "<Filter/><Transition><Days>9</Days><StorageClass>COLD</StorageClass></Transition>";
    days.set(&MOVE_ALL.replace("<Filter/>", second)).await.error(501, "NotImplemented");
}
