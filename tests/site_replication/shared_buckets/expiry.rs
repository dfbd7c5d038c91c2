//! When noncurrent versions expire under the history window and a bucket's own rules.
use super::stores::{BUCKET, Store, everything, exchange};
use std::assert_matches;
use std::time::Duration;
use storage_core::lifecycle::Lifecycle;
use storage_core::shared_buckets::{Request, Response, Scope};
use storage_object::{DocumentKind, Expirer, NewObject};
use test_support::pair::body;

pub(super) const DAY_MILLIS: u64 = 86_400_000;
const EXPIRE: &str = "<Expiration><Days>7</Days></Expiration>";

pub(super) fn noncurrent(days: u32) -> String {
    format!("<NoncurrentVersionExpiration><NoncurrentDays>{days}</NoncurrentDays></NoncurrentVersionExpiration>")
}

/// Returns a configuration with one rule for each filter and its actions.
pub(super) fn rules(all: &[(&str, &str)]) -> String {
    let rule = |(filter, actions): &(&str, &str)| {
        format!("<Rule><Status>Enabled</Status><Filter>{filter}</Filter>{actions}</Rule>")
    };
    format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", all.iter().map(rule).collect::<String>())
}

async fn store_with_window(history_days: Option<u32>) -> Store {
    let (fra, ams) = (Store::simulated("fra").await, Store::simulated("ams").await);
    fra.create().await;
    fra.share(Scope { history_days, ..everything() }).await;
    exchange(&fra, &ams).await;
    fra
}

pub(super) async fn put(store: &Store, key: &str) {
    Box::pin(store.objects.operations.put(BUCKET, key, NewObject::default(), body(key.to_owned()))).await.unwrap();
}

/// Applies the rules now and after these days. Returns the key of each version that still has data.
pub(super) async fn left_after(store: &Store, days: u64) -> Vec<String> {
    let expirer = Expirer::new(store.objects.clone());
    for millis in [0, days * DAY_MILLIS] {
        store.advance(millis);
        while Box::pin(expirer.take_turns(Duration::from_mins(1))).await.unwrap() {}
    }
    let versions = store.objects.packs.stretch(BUCKET, "", None, 100).await.unwrap().versions;
    versions.into_iter().filter(|it| it.is_live() && !it.is_delete_marker()).map(|it| it.key).collect()
}

/// Checks that the object `old` disappears in `days`, and that its data then stays for exactly 30 days.
async fn expires_and_stays_for_30_days(store: &mut Store, days: u64, removes_rule: bool) {
    assert!(store.objects.reader.open(BUCKET, "old", None).await.is_ok());
    left_after(store, days).await;
    assert!(store.objects.reader.open(BUCKET, "old", None).await.is_err());
    store.cut_power().await;
    if removes_rule {
        store.set(DocumentKind::Lifecycle, None).await;
        store.ask(Request::SetHistory { bucket: BUCKET.into(), days: Some(30) }).await;
    }
    for (days, purges) in [(29, 0), (1, 1)] {
        assert_eq!(left_after(store, days).await, ["old"]);
        assert_eq!(store.objects.lifecycles.forecast(BUCKET, None, None).await.unwrap().rules[0].purges, purges);
    }
    assert!(left_after(store, 1).await.is_empty());
}

#[tokio::test]
async fn noncurrent_days_count_from_when_a_new_rule_hid_the_object() {
    for removes_rule in [false, true] {
        let mut store = store_with_window(None).await;
        put(&store, "old").await;
        store.advance(60 * DAY_MILLIS);
        store.set(DocumentKind::Lifecycle, Some(rules(&[("", &format!("{EXPIRE}{}", noncurrent(30)))]))).await;
        expires_and_stays_for_30_days(&mut store, 1, removes_rule).await;
    }
}

#[tokio::test]
async fn noncurrent_days_count_from_when_the_object_was_hidden_after_a_late_tag_or_an_outage() {
    for (untagged_days, outage_days) in [(60, 1), (0, 60)] {
        let mut store = store_with_window(None).await;
        let tag = "<Tag><Key>done</Key><Value>yes</Value></Tag>";
        store.set(DocumentKind::Lifecycle, Some(rules(&[("", &noncurrent(30)), (tag, EXPIRE)]))).await;
        put(&store, "old").await;
        left_after(&store, untagged_days).await;
        store
            .objects
            .operations
            .set_tags(BUCKET, "old", None, [("done".into(), "yes".into())].into(), None)
            .await
            .unwrap();
        expires_and_stays_for_30_days(&mut store, outage_days, false).await;
    }
}

#[tokio::test]
async fn the_window_covers_the_versions_that_no_rule_of_the_bucket_matches() {
    let own = rules(&[("<Prefix>tmp</Prefix>", &noncurrent(1)), ("<Prefix>tax</Prefix>", &noncurrent(90))]);
    for site_window in [Some(30), None] {
        let store = store_with_window(site_window).await;
        store.set(DocumentKind::Lifecycle, Some(own.clone())).await;
        if site_window.is_none() {
            store.ask(Request::SetHistory { bucket: BUCKET.into(), days: Some(30) }).await;
        }
        assert_matches!(store.ask(Request::UnboundedHistory).await, Response::Buckets(names) if names.is_empty());
        for key in ["data", "tax", "tmp"] {
            put(&store, key).await;
            store.objects.operations.delete(BUCKET, key, None, Default::default(), false).await.unwrap();
        }
        assert_eq!(left_after(&store, 2).await, ["data", "tax"]);
        assert_eq!(left_after(&store, 28).await, ["data", "tax"]);
        assert_eq!(left_after(&store, 1).await, ["tax"]);
        if site_window.is_some() {
            let preview = store.objects.lifecycles.forecast(BUCKET, Some(Lifecycle::default()), None).await.unwrap();
            assert!(preview.rules[0].examples.contains(&"tax".to_owned()), "without its rule, the window applies");
        }
        assert_eq!(left_after(&store, 59).await, ["tax"]);
        assert!(left_after(&store, 1).await.is_empty());
    }
}
