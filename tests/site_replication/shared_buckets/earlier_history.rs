//! A recovery window leaves alone the versions that were already old when it began.
use super::stores::{BUCKET, Store, everything, exchange};
use serde_json::{Value as Json, json};
use std::time::Duration;
use storage_core::shared_buckets::Request;
use storage_object::{DocumentKind, Expirer, NewObject, Versioning};
use test_support::pair::body;

const DAY_MILLIS: u64 = 86_400_000;

/// Shares everything with the other stores, with a recovery window and possibly a history window.
async fn protect(store: &Store, days: u32, history_days: Option<u32>) {
    let peers = Json::from_iter(
        ["fra", "ams"].into_iter().filter(|it| *it != store.name).map(|it| (it, [json!(everything())])),
    );
    let windows = [json!({"include": ["*"], "days": days, "history_days": history_days})];
    store.ask(request(json!({"configure_recovery": {"peers": peers, "windows": windows}}))).await;
}

fn request(json: Json) -> Request {
    serde_json::from_value(json).unwrap()
}

/// Writes a version whose size identifies it.
async fn put(store: &Store, key: &str, size: usize) {
    store.advance(1_000);
    Box::pin(store.objects.operations.put(BUCKET, key, NewObject::default(), body("x".repeat(size)))).await.unwrap();
    store.advance(1_000);
}

async fn delete(store: &Store, key: &str) {
    store.objects.operations.delete(BUCKET, key, None, Default::default(), false).await.unwrap();
    store.advance(1_000);
}

/// Scans the bucket every ten days. Returns the sizes of the versions that still have data.
async fn left_after(store: &Store, days: u64) -> Vec<u64> {
    let expirer = Expirer::new(store.objects.clone());
    for millis in [0].into_iter().chain((0..days / 10).map(|_| 10 * DAY_MILLIS)) {
        store.advance(millis);
        while Box::pin(expirer.take_turns(Duration::from_mins(1))).await.unwrap() {}
    }

    let versions = store.objects.packs.stretch(BUCKET, "", None, 100).await.unwrap().versions;
    let readable = versions.into_iter().filter(|it| it.is_live() && !it.is_delete_marker());
    let mut sizes = Vec::from_iter(readable.map(|it| it.birth.unwrap().size_bytes));
    sizes.sort_unstable();
    sizes
}

/// Returns a store whose bucket has had the old versions 1, 2 and 4 for 200 days, and the current versions 3 and 5.
async fn store_with_history() -> Store {
    let store = Store::simulated("fra").await;
    store.create().await;
    for (key, size) in [("state", 1), ("state", 2), ("state", 3), ("deleted", 4), ("plain", 5)] {
        put(&store, key, size).await;
    }
    delete(&store, "deleted").await;
    store.advance(200 * DAY_MILLIS);
    store
}

fn rule(action: &str) -> Option<String> {
    Some(format!(
        "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/>{action}</Rule></LifecycleConfiguration>"
    ))
}

async fn preview(store: &Store, recovery_days: Option<u32>, history_days: Option<u32>) -> Json {
    let windows = [json!({"include": ["*"], "recovery_days": recovery_days, "history_days": history_days})];
    json!(store.ask(request(json!({"preview_windows": {"windows": windows}}))).await)["effects"].take()
}

#[tokio::test]
async fn old_versions_outlive_later_writes_restarts_and_changes_of_the_window() {
    let mut store = store_with_history().await;
    protect(&store, 30, None).await;
    assert_eq!(left_after(&store, 60).await, [1, 2, 3, 4, 5]);

    put(&store, "state", 6).await;
    put(&store, "deleted", 7).await;
    delete(&store, "plain").await;
    assert_eq!(left_after(&store, 30).await, [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(left_after(&store, 10).await, [1, 2, 4, 6, 7], "what was current has had its 30 days");

    put(&store, "state", 8).await;
    protect(&store, 7, None).await;
    assert_eq!(left_after(&store, 20).await, [1, 2, 4, 7, 8]);
    store.cut_power().await;
    protect(&store, 7, None).await;
    assert_eq!(left_after(&store, 60).await, [1, 2, 4, 7, 8]);
}

#[tokio::test]
async fn a_lifecycle_rule_or_a_history_window_expires_the_old_versions() {
    for history_days in [None, Some(30)] {
        let store = store_with_history().await;
        protect(&store, 30, history_days).await;
        if history_days.is_none() {
            let action =
                "<NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays></NoncurrentVersionExpiration>";
            store.set(DocumentKind::Lifecycle, rule(action)).await;
        }
        assert_eq!(left_after(&store, 10).await, [3, 5]);
    }
}

#[tokio::test]
async fn a_new_expiry_rule_frees_objects_from_before_the_window() {
    let store = store_with_history().await;
    protect(&store, 30, None).await;
    store.advance(DAY_MILLIS);
    store.set(DocumentKind::Lifecycle, rule("<Expiration><Days>7</Days></Expiration>")).await;
    assert_eq!(left_after(&store, 30).await, [1, 2, 3, 4, 5]);
    assert_eq!(left_after(&store, 20).await, [1, 2, 4]);
}

#[tokio::test]
async fn the_object_of_an_unversioned_bucket_expires_once_it_is_replaced() {
    let store = Store::simulated("fra").await;
    store.ask(Request::Configure { peers: Default::default() }).await;
    store.objects.buckets.create_bucket(BUCKET, Versioning::Unversioned).await.unwrap();
    put(&store, "key", 1).await;
    assert_eq!(preview(&store, Some(30), None).await[0]["enables_versioning"], true);

    protect(&store, 30, None).await;
    put(&store, "key", 2).await;
    assert_eq!(left_after(&store, 30).await, [1, 2]);
    assert_eq!(left_after(&store, 10).await, [2]);
}

#[tokio::test]
async fn the_preview_counts_what_then_stays_or_expires() {
    let store = store_with_history().await;
    let amounts = async |recovery_days, history_days| {
        let old = preview(&store, recovery_days, history_days).await[0]["old_versions"].take();
        assert_eq!(old["is_complete"], true, "{old}");
        ["due", "later", "spared"].map(|fate| old[fate]["bytes"].as_u64().unwrap())
    };
    assert_eq!(amounts(Some(30), None).await, [0, 0, 7]);
    assert_eq!(amounts(None, Some(30)).await, [7, 0, 0]);
    assert_eq!(amounts(Some(30), Some(365)).await, [0, 7, 0]);

    protect(&store, 30, None).await;
    assert_eq!(preview(&store, Some(30), None).await, json!([]));
    put(&store, "plain", 6).await;
    store.advance(10 * DAY_MILLIS);
    assert_eq!(amounts(Some(7), None).await, [5, 0, 7]);
}

#[tokio::test]
async fn a_new_copy_continues_the_window_of_its_source_but_keeps_all_of_an_unprotected_one() {
    for is_source_protected in [true, false] {
        let (fra, ams) = (store_with_history().await, Store::simulated("ams").await);
        if is_source_protected {
            protect(&fra, 30, None).await;
        }
        let began = fra.objects.now_millis();
        fra.advance(10 * DAY_MILLIS);
        ams.advance(fra.objects.now_millis() - ams.objects.now_millis());
        protect(&ams, 30, None).await;
        exchange(&fra, &ams).await;

        let limit = ams.objects.buckets.stored_bucket(BUCKET).await.unwrap().history_limit().unwrap();
        let expected = if is_source_protected { began } else { ams.objects.now_millis() };
        assert_eq!(limit.spares_until.unwrap().millis(), expected);
    }
}

#[tokio::test]
async fn a_named_bucket_keeps_its_versions_or_has_a_window_of_its_own() {
    let own_window = |days: Option<u32>| json!({"recovery": {"days": days, "resource": "SiteReplication own"}});
    for (own, after_10_days, after_60_days) in [
        (json!({"kept_by": "SiteReplication own"}), &[1, 2][..], &[1, 2][..]),
        (own_window(None), &[1, 2], &[1, 2]),
        (own_window(Some(1)), &[2], &[2]),
        (own_window(Some(90)), &[1, 2], &[1, 2]),
        (json!({}), &[1, 2], &[2]),
    ] {
        let store = Store::simulated("fra").await;
        store.create().await;
        let windows = json!({"general": [{"include": ["*"], "days": 30}], "named": {BUCKET: own}});
        store.ask(request(json!({"configure_windows": {"peers": {}, "windows": windows}}))).await;
        put(&store, "key", 1).await;
        put(&store, "key", 2).await;
        assert_eq!(left_after(&store, 10).await, after_10_days, "{windows}");
        assert_eq!(left_after(&store, 50).await, after_60_days, "{windows}");
    }
}
