//! What a bucket keeps travels with it: whether somebody has asked for versioning, and the length of its own window.
use super::stores::{BUCKET, Store, everything, exchange};
use serde_json::json;
use std::time::Duration;
use storage_core::shared_buckets::{
    BucketState, Flows, NamedWindow, Overrides, Request, Scope, UNLIMITED_DAYS, Windows,
};
use storage_object::{Bucket, Expirer, Versioning, execute_recovery_window, recovery_window};

const DAY_MILLIS: u64 = 86_400_000;

/// Shares the buckets with the other store under the default window, or with a length for the bucket.
async fn configure(store: &Store, scope: Scope, own_days: Option<u32>) {
    let peer = if store.name == "fra" { "ams" } else { "fra" };
    let window = own_days.map(|days| NamedWindow { days: Some(days), resource: "SiteReplication own".into() });
    let own = window.map(|window| (BUCKET.to_owned(), Overrides { recovery: Some(window), kept_by: None }));
    let windows = Windows { general: Vec::new(), named: own.into_iter().collect() };
    let peers = [(peer.to_owned(), vec![scope])].into();
    store.ask(Request::ConfigureDefaults { peers, windows, flows: Flows::default() }).await;
}

async fn store(name: &'static str, scope: Scope) -> Store {
    let store = Store::simulated(name).await;
    configure(&store, scope, None).await;
    store
}

/// Returns the days of the bucket's recovery window, and those after which its old versions expire.
pub(super) async fn days(store: &Store) -> (Option<u32>, Option<u32>) {
    let held = store.objects.buckets.stored_bucket(BUCKET).await.unwrap();
    let window = held.sharing.as_ref().and_then(|sharing| sharing.recovery);
    (window.map(|it| it.days), held.history_limit().map(|it| it.days))
}

#[tokio::test]
async fn a_rebuilt_site_gets_back_the_request_for_versioning_and_the_length() {
    let (fra, ams) = (store("fra", everything()).await, store("ams", everything()).await);
    fra.create().await;
    exchange(&fra, &ams).await;
    assert_eq!([days(&fra).await, days(&ams).await], [(Some(30), Some(30)); 2]);

    ams.objects.bucket_admin.set_versioning(BUCKET, Versioning::Enabled).await.unwrap();
    assert_eq!(days(&ams).await, (Some(30), None));
    configure(&fra, everything(), Some(365)).await;
    exchange(&fra, &ams).await;
    assert_eq!([days(&fra).await, days(&ams).await], [(Some(365), None); 2]);
    fra.expect(&ams, BucketState::InSync, "").await;

    let rebuilt = store("fra", everything()).await;
    exchange(&rebuilt, &ams).await;
    assert_eq!([days(&rebuilt).await, days(&ams).await], [(Some(365), None); 2]);

    // No resource sets that length any more, so only a request can end it.
    rebuilt.ask(Request::ClearLengths { bucket: BUCKET.into() }).await;
    exchange(&rebuilt, &ams).await;
    assert_eq!([days(&rebuilt).await, days(&ams).await], [(Some(30), None); 2]);
}

#[tokio::test]
async fn only_a_two_way_peer_that_shares_settings_shortens_a_window() {
    for (scope, expected) in [
        (everything(), (Some(2), Some(2))),
        (Scope { settings: false, ..everything() }, (Some(30), Some(30))),
        (Scope { sends: false, ..everything() }, (Some(UNLIMITED_DAYS), None)),
    ] {
        let (fra, ams) = (store("fra", everything()).await, store("ams", scope).await);
        fra.create().await;
        configure(&fra, everything(), Some(2)).await;
        exchange(&fra, &ams).await;
        assert_eq!(days(&ams).await, expected);
    }
}

/// Lets some days pass, and returns the number of versions that a restore can still read, whether or not clients see them.
async fn restorable_after(store: &Store, days: u64) -> usize {
    store.advance(days * DAY_MILLIS);
    let expirer = Expirer::new(store.objects.clone());
    for _ in 0..2 {
        while Box::pin(expirer.take_turns(Duration::from_mins(1))).await.unwrap() {}
        store.advance(DAY_MILLIS / 2);
    }

    let request = recovery_window::Request::Free(recovery_window::Free {
        bucket: BUCKET.into(),
        before_millis: u64::MAX,
        dry_run: true,
        after: None,
    });
    let answer = Box::pin(execute_recovery_window(&store.objects, request)).await.unwrap();
    let recovery_window::Response::Free(kept) = answer else { panic!("expected the kept versions") };
    let versions = store.objects.packs.stretch(BUCKET, "", None, 100).await.unwrap().versions;
    versions.iter().filter(|it| it.is_live()).count() + usize::try_from(kept.versions).unwrap()
}

#[tokio::test]
async fn a_peers_shorter_length_destroys_nothing_early_unless_this_site_sets_it_too() {
    for (own_days, restorable) in [(None, 2), (Some(1), 1)] {
        let (fra, ams) = (store("fra", everything()).await, store("ams", everything()).await);
        fra.create().await;
        exchange(&fra, &ams).await;
        for _ in 0..2 {
            ams.advance(1_000);
            ams.put().await;
        }
        assert_eq!(restorable_after(&ams, 10).await, 2);
        fra.advance(11 * DAY_MILLIS);

        configure(&fra, everything(), Some(1)).await;
        exchange(&fra, &ams).await;
        configure(&ams, everything(), own_days).await;
        assert_eq!(days(&ams).await, (Some(1), Some(1)));
        // A scan first notices the new length, and applies it only later.
        restorable_after(&ams, 0).await;
        assert_eq!(restorable_after(&ams, 2).await, restorable);
        assert_eq!(restorable_after(&ams, 12).await, restorable);
        assert_eq!(restorable_after(&ams, 5).await, 1);
    }
}

#[tokio::test]
async fn the_end_of_the_last_peer_does_not_shorten_the_history_to_the_default_window() {
    let fra = store("fra", everything()).await;
    fra.create().await;
    configure(&fra, Scope { history_days: Some(90), ..everything() }, None).await;
    assert_eq!(days(&fra).await, (Some(30), Some(90)));

    let (windows, flows) = (Windows::default(), Flows::default());
    fra.ask(Request::ConfigureDefaults { peers: Default::default(), windows, flows }).await;
    assert_eq!(days(&fra).await, (Some(30), Some(90)));

    configure(&fra, everything(), None).await;
    assert_eq!(days(&fra).await, (Some(30), Some(30)));
}

#[tokio::test]
async fn the_default_window_of_a_rule_does_not_make_a_receiving_scope_select_the_bucket() {
    let ams = Store::simulated("ams").await;
    let bucket = Bucket { is_only_here: false, ..ams.objects.buckets.new_bucket(BUCKET, Versioning::Enabled) };
    ams.objects.buckets.insert_bucket(bucket).await.unwrap();

    let mut flows = Flows::default();
    flows.peers.entry("waw".into()).or_default().sent.insert(BUCKET.into());
    let peers = [("fra".to_owned(), vec![Scope { sends: false, ..everything() }])].into();
    ams.ask(Request::ConfigureDefaults { peers, windows: Windows::default(), flows }).await;

    assert_eq!(days(&ams).await, (Some(30), None));
    assert!(!ams.objects.buckets.stored_bucket(BUCKET).await.unwrap().was_shared());
}

#[tokio::test]
async fn a_copy_from_an_earlier_release_keeps_its_versions_until_that_says_that_a_window_expires_them() {
    for (has_window, is_requested, history_days) in [(false, false, None), (true, true, None), (true, false, Some(30))]
    {
        let (mut fra, ams) = (store("fra", everything()).await, store("ams", everything()).await);
        fra.create().await;
        let mut message = json!(fra.message_for(&ams).await);
        message["notices"][BUCKET].as_object_mut().unwrap().remove("keep").unwrap();
        if !has_window {
            message.as_object_mut().unwrap().remove("window_starts").unwrap();
        }
        ams.answer(&fra, &serde_json::from_value(message).unwrap()).await;
        assert_eq!(days(&ams).await, (Some(30), None));
        assert!(!ams.objects.buckets.bucket_to_read(BUCKET).await.unwrap().is_versioning_hidden());

        // After its upgrade, the peer sends its notices again.
        if is_requested {
            fra.objects.bucket_admin.set_versioning(BUCKET, Versioning::Enabled).await.unwrap();
        }
        fra.cut_power().await;
        configure(&fra, everything(), None).await;
        exchange(&fra, &ams).await;
        assert_eq!(days(&ams).await, (Some(30), history_days));

        // A copy of that copy reports its versioning too, until a request ends the expiry.
        let rebuilt = store("fra", everything()).await;
        exchange(&rebuilt, &ams).await;
        assert!(!rebuilt.objects.buckets.bucket_to_read(BUCKET).await.unwrap().is_versioning_hidden());
        rebuilt.objects.bucket_admin.set_versioning(BUCKET, Versioning::Enabled).await.unwrap();
        assert_eq!(days(&rebuilt).await, (Some(30), None));
    }
}

#[tokio::test]
async fn a_rule_turns_on_automatic_versioning_only_in_a_bucket_that_it_sends_and_that_never_had_any() {
    let fra = Store::simulated("fra").await;
    let buckets = &fra.objects.buckets;
    for name in ["sent", "imported", "team-a"] {
        buckets.create_bucket(name, Versioning::Unversioned).await.unwrap();
    }
    buckets.create_bucket("suspended", Versioning::Enabled).await.unwrap();
    fra.objects.bucket_admin.set_versioning("suspended", Versioning::Suspended).await.unwrap();

    let mut flows = Flows::default();
    let of_peer = flows.peers.entry("ams".into()).or_default();
    of_peer.sent.extend(["sent", "suspended"].map(String::from));
    of_peer.receive("imported");
    of_peer.receive("team-*");
    fra.ask(Request::ConfigureDefaults { peers: Default::default(), windows: Windows::default(), flows }).await;

    assert!(buckets.stored_bucket("sent").await.unwrap().bucket.is_versioning_automatic());
    for (name, versioning) in [
        ("suspended", Versioning::Suspended),
        ("imported", Versioning::Unversioned),
        ("team-a", Versioning::Unversioned),
    ] {
        assert_eq!(buckets.stored_bucket(name).await.unwrap().bucket.versioning, versioning, "{name}");
    }
}
