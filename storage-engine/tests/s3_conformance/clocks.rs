//! Tests of a store whose clock is wrong. The clients use the correct time, which their signatures require.
use crate::client::{Call, Store, settings};
use std::sync::Arc;
use storage_core::clock::{Clock, SystemClock};
use storage_model::version::Origin;
use storage_node::StoreNode;
use tempfile::TempDir;

/// 400 days ahead.
struct Ahead;

impl Clock for Ahead {
    fn now_millis(&self) -> u64 {
        SystemClock.now_millis() + 400 * 86_400_000
    }
}

async fn start_ahead(dir: TempDir) -> Store {
    let node = StoreNode::open(&settings(&dir), Arc::new(Ahead), Origin::new("here")).await.unwrap();
    Store::serve(dir, node).await
}

#[tokio::test]
async fn a_start_with_a_clock_far_ahead_reads_and_lets_nobody_write() {
    let store = Store::with_bucket().await;
    store.put("/box/k", b"1").await;
    let store = start_ahead(store.stop().await).await;
    assert_eq!(store.get("/box/k").await.expect(200).body, b"1");
    for method in ["PUT", "DELETE"] {
        let refused = store.call(Call::new(method, "/box/k")).await.error(503, "ServiceUnavailable");
        assert!(
            refused.text().contains("400 days past") && refused.header("retry-after") == "10",
            "{}",
            refused.text()
        );
    }
    let store = store.restart().await;
    store.put("/box/k", b"2").await;
    assert_eq!(store.get("/box/k").await.expect(200).body, b"2");
}

#[tokio::test]
async fn what_was_written_ahead_is_overwritten_and_deleted_as_ever() {
    let dir = tempfile::tempdir().unwrap();
    (0..4).for_each(|i| std::fs::create_dir(dir.path().join(format!("drive{i}"))).unwrap());
    // New drives have no past to hold the clock against.
    let store = start_ahead(dir).await;
    store.call(Call::new("PUT", "/box")).await.expect(200);
    store.versioning("Enabled").await;
    store.put("/box/k", b"ahead").await;
    let store = store.restart().await;
    store.put("/box/k", b"now").await;
    assert_eq!(store.get("/box/k").await.expect(200).body, b"now");
    store.put("/box/new", b"new").await;
    let listed = store.call(Call::new("GET", "/box").query("list-type", "2")).await.expect(200);
    let dates = listed.all("LastModified");
    assert!(dates.len() == 2 && dates[0] > dates[1], "only the overwritten key stays ahead: {dates:?}");
    store.call(Call::new("DELETE", "/box/k")).await.expect(204);
    store.get("/box/k").await.error(404, "NoSuchKey");
}
