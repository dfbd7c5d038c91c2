//! The identity of buckets between stores: creation, deletion, recreation, and sites that both have data.
use super::stores::{BUCKET, Store, everything, exchange, pair, policy};
use futures::future::join_all;
use std::assert_matches;
use storage_core::shared_buckets::BucketState::{Blocked, Conflict, Declined, InSync, Pending, Skipped};
use storage_core::shared_buckets::entry::Setting;
use storage_core::shared_buckets::{Request, Scope};
use storage_object::DocumentKind::Policy;
use storage_object::{Error, NewObject, Versioning};
use storage_services::config::{AuditBucket, BucketSettings, Settings};
use tokio::time::Instant;

#[tokio::test]
async fn a_deletion_removes_only_empty_copies_and_can_be_undone() {
    let (fra, ams) = pair().await;
    let waw = Store::open("waw", |_| {}).await;
    fra.create().await;
    exchange(&fra, &ams).await;
    exchange(&ams, &waw).await;
    assert!(ams.resolve(None).await.is_err(), "there is nothing to resolve");
    ams.put().await;
    assert_matches!(ams.objects.bucket_admin.delete_bucket(BUCKET).await, Err(Error::BucketNotEmpty));
    fra.objects.bucket_admin.delete_bucket(BUCKET).await.unwrap();
    let fra = fra.restart().await;
    exchange(&fra, &ams).await;
    exchange(&ams, &waw).await;
    ams.expect(&fra, Conflict, "isthmus bucket resolve media --keep").await;
    fra.expect(&ams, Conflict, "ams has kept its copy").await;
    assert_eq!((ams.count_versions().await, ams.cleared(&fra).await), (1, None));
    assert!(
        fra.objects.buckets.bucket_to_read(BUCKET).await.is_err()
            && waw.objects.buckets.bucket_to_read(BUCKET).await.is_err()
    );

    ams.resolve(None).await.unwrap();
    for other in [&fra, &waw] {
        exchange(&ams, other).await;
        other.expect(&ams, InSync, "").await;
    }
    waw.objects.operations.create_upload(BUCKET, "large", NewObject::default(), None, None).await.unwrap();
    fra.objects.bucket_admin.delete_bucket(BUCKET).await.unwrap();
    exchange(&fra, &waw).await;
    waw.expect(&fra, Conflict, "has kept its copy").await;
}

#[tokio::test]
async fn nothing_of_a_deleted_bucket_enters_its_successor() {
    let (fra, ams) = pair().await;
    let waw = Store::open("waw", |_| {}).await;
    fra.create().await;
    fra.set(Policy, Some(policy("Allow", "*"))).await;
    exchange(&fra, &ams).await;
    exchange(&fra, &waw).await;
    let old_name = fra.cleared(&waw).await.unwrap().exact_name(BUCKET);
    waw.put().await;
    fra.objects.bucket_admin.delete_bucket(BUCKET).await.unwrap();
    fra.objects.buckets.create_bucket_of("bob", BUCKET, false).await.unwrap();
    assert_eq!(fra.cleared(&waw).await, None);
    let version = waw.objects.reader.versions(BUCKET, "waw").await.unwrap().remove(0);
    assert_matches!(fra.objects.replicas.apply(&old_name, version, None, None).await, Err(Error::NoSuchBucket(_)));

    exchange(&fra, &ams).await;
    exchange(&ams, &waw).await;
    exchange(&fra, &waw).await;
    ams.expect(&fra, InSync, "bob (owner) has no access").await;
    waw.expect(&fra, Conflict, "--merge-with fra").await;
    assert_eq!([fra.get(Policy).await, ams.get(Policy).await], ["", ""]);
    assert_eq!((waw.count_versions().await, waw.cleared(&fra).await), (1, None));
    assert!(waw.resolve(None).await.is_err(), "the name is taken");
    waw.resolve(Some("fra")).await.unwrap();
    exchange(&fra, &waw).await;
    waw.expect(&fra, InSync, "").await;
    assert_eq!([fra.get(Policy).await, waw.get(Policy).await], ["", ""]);
}

#[tokio::test]
async fn the_remedy_for_a_kept_bucket_fits_an_archive_and_a_successor_at_a_third_site() {
    let (fra, ams) = pair().await;
    let waw = Store::open("waw", |_| {}).await;
    waw.share(Scope { sends: false, ..everything() }).await;
    fra.create().await;
    for other in [&ams, &waw] {
        exchange(&fra, other).await;
        other.put().await;
    }
    fra.objects.bucket_admin.delete_bucket(BUCKET).await.unwrap();
    exchange(&fra, &waw).await;
    waw.expect(&fra, Conflict, "--keep` to keep it at this site").await;
    fra.create().await;
    exchange(&fra, &ams).await;
    exchange(&ams, &waw).await;
    ams.expect(&waw, Conflict, "--merge-with fra").await;
}

#[tokio::test]
async fn a_setting_that_a_site_cannot_apply_is_reported_as_missing_for_its_clients() {
    let (fra, ams) = pair().await;
    fra.create().await;
    exchange(&fra, &ams).await;
    fra.set(Policy, Some("not a policy".into())).await;
    exchange(&fra, &ams).await;
    fra.expect(&ams, Blocked, "ams serves its own clients without that setting").await;
}

#[tokio::test]
async fn buckets_of_one_name_merge_only_if_they_have_the_same_owner() {
    for (user, secret, state) in [("ann", "one", InSync), ("ann", "other", Conflict), ("bob", "one", Conflict)] {
        let (fra, ams) = pair().await;
        for (store, user, secret) in [(&fra, "ann", "one"), (&ams, user, secret)] {
            store.add_user(user, secret).await;
            store.objects.buckets.create_bucket_of(user, BUCKET, false).await.unwrap();
        }
        fra.put().await;
        exchange(&fra, &ams).await;
        for (store, peer) in [(&fra, &ams), (&ams, &fra)] {
            store.expect(peer, state, if state == Conflict { "differ in owner" } else { "" }).await;
            assert_eq!(store.cleared(peer).await.is_some(), state == InSync);
        }
    }
}

#[tokio::test]
async fn unrelated_buckets_with_objects_merge_only_on_request() {
    let (fra, ams) = pair().await;
    for store in [&fra, &ams] {
        store.create().await;
        store.put().await;
    }
    exchange(&fra, &ams).await;
    for (store, peer) in [(&fra, &ams), (&ams, &fra)] {
        store.expect(peer, Conflict, "no common past").await;
        assert_eq!(store.cleared(peer).await, None);
    }

    ams.resolve(Some("fra")).await.unwrap();
    exchange(&fra, &ams).await;
    fra.expect(&ams, InSync, "").await;
}

/// Permanently deletes what [`Store::put`] has written.
async fn remove_object(store: &Store) {
    let versions = store.objects.reader.versions(BUCKET, store.name).await.unwrap();
    for version in versions.iter().filter(|it| it.is_live()) {
        store.objects.operations.delete(BUCKET, store.name, Some(version.id), Default::default(), false).await.unwrap();
    }
}

#[tokio::test]
async fn deleting_a_merged_bucket_reaches_the_peer_only_once_it_has_held_objects() {
    for has_held_objects in [false, true] {
        let (fra, ams) = pair().await;
        for store in [&fra, &ams] {
            store.create().await;
            store.put().await;
        }
        exchange(&fra, &ams).await;
        fra.expect(&ams, Conflict, "no common past").await;

        // A change of the scope stands for the periodic look at the bucket's contents.
        remove_object(&fra).await;
        fra.share(Scope { exclude: vec!["other".into()], ..everything() }).await;
        exchange(&fra, &ams).await;
        ams.expect(&fra, InSync, "").await;
        if has_held_objects {
            fra.put().await;
            fra.share(everything()).await;
            exchange(&fra, &ams).await;
            remove_object(&fra).await;
        }

        fra.objects.bucket_admin.delete_bucket(BUCKET).await.unwrap();
        exchange(&fra, &ams).await;
        assert_eq!(fra.objects.buckets.bucket_to_read(BUCKET).await.is_err(), has_held_objects);
        assert_eq!(ams.cleared(&fra).await.is_none(), has_held_objects);
        assert_eq!(ams.count_versions().await, 1);
    }
}

#[tokio::test]
async fn an_empty_bucket_does_not_connect_two_unrelated_ones() {
    let (fra, ams) = pair().await;
    let waw = Store::open("waw", |_| {}).await;
    for store in [&fra, &ams, &waw] {
        store.create().await;
    }
    fra.put().await;
    waw.put().await;
    exchange(&fra, &ams).await;
    exchange(&ams, &waw).await;
    ams.expect(&fra, InSync, "").await;
    waw.expect(&ams, Conflict, "no common past").await;
}

#[tokio::test]
async fn a_bucket_that_is_written_on_new_drives_joins_its_former_copy() {
    let (fra, ams) = pair().await;
    ams.create().await;
    ams.put().await;
    exchange(&fra, &ams).await;

    let fra = Store::open("fra", |_| {}).await;
    fra.create().await;
    fra.put().await;
    exchange(&fra, &ams).await;
    fra.expect(&ams, InSync, "").await;
}

#[tokio::test]
async fn a_configured_bucket_on_new_drives_gets_its_settings_back_and_bindings_outlast_a_restart() {
    let configure = |it: &mut Settings| it.buckets = vec![BucketSettings { name: BUCKET.into(), ..Default::default() }];
    let (fra, ams) = (Store::open("fra", configure).await, Store::open("ams", configure).await);
    exchange(&fra, &ams).await;
    ams.set(Policy, Some(policy("Deny", "*"))).await;
    ams.put().await;
    let ams = ams.restart().await;
    ams.expect(&fra, Pending, "").await;
    assert!(ams.status(&fra).await.buckets[BUCKET].binding.is_some());
    let fra = Store::open("fra", configure).await;
    exchange(&fra, &ams).await;
    ams.expect(&fra, InSync, "").await;
    assert_eq!((fra.get(Policy).await, ams.count_versions().await), (policy("Deny", "*"), 1));
}

#[tokio::test]
async fn a_restored_store_brings_nothing_back_and_catches_up() {
    let (fra, ams) = pair().await;
    fra.create().await;
    fra.set(Policy, Some(policy("Allow", "*"))).await;
    fra.objects.buckets.create_bucket("old", Versioning::Enabled).await.unwrap();
    exchange(&fra, &ams).await;
    let fra = fra.restart_after("cp -a drive backup").await;
    fra.set(Policy, None).await;
    fra.objects.bucket_admin.delete_bucket("old").await.unwrap();
    fra.objects.buckets.create_bucket("new", Versioning::Enabled).await.unwrap();
    exchange(&fra, &ams).await;
    let fra = fra.restart_after("rm -r drive && mv backup drive").await;
    assert_eq!((fra.get(Policy).await, fra.cleared(&ams).await), (policy("Allow", "*"), None));
    exchange(&ams, &fra).await;
    for store in [&fra, &ams] {
        let names = Vec::from_iter(store.objects.buckets.list().await.unwrap().into_iter().map(|bucket| bucket.name));
        assert_eq!(names, [BUCKET, "new"]);
        assert_eq!(store.get(Policy).await, "");
    }
}

#[tokio::test]
async fn internal_and_unselected_buckets_stay_at_their_site() {
    let with_audit = |settings: &mut Settings| {
        settings.audit_dir = settings.encryption_keys_file.as_ref().map(|keys| keys.with_file_name("audit"));
        settings.audit_bucket = Some(AuditBucket { name: "audit".into(), keep_days: 1 });
    };
    let (fra, ams) = (Store::open("fra", with_audit).await, Store::open("ams", |_| {}).await);
    fra.share(Scope { exclude: vec!["scratch-*".into()], ..everything() }).await;
    ams.share(Scope { exclude: vec![BUCKET.into()], ..everything() }).await;
    for name in [BUCKET, "scratch-1", "isthmus-drill-1"] {
        fra.objects.buckets.create_bucket(name, Versioning::Unversioned).await.unwrap();
    }
    assert!(!fra.message_for(&ams).await.notices.contains_key("scratch-1"));
    exchange(&fra, &ams).await;
    let status = fra.status(&ams).await;
    let states = Vec::from_iter(status.buckets.iter().map(|(name, it)| (name.as_str(), it.state)));
    assert_eq!(states, [("audit", Skipped), ("isthmus-drill-1", Skipped), (BUCKET, Declined)]);
    assert!(ams.objects.buckets.list().await.unwrap().is_empty());
    assert_eq!(fra.objects.buckets.bucket_to_read("scratch-1").await.unwrap().versioning, Versioning::Unversioned);

    assert!(fra.objects.bucket_admin.set_versioning(BUCKET, Versioning::Suspended).await.is_err());
    fra.share(Scope::default()).await;
    fra.objects.bucket_admin.set_versioning(BUCKET, Versioning::Suspended).await.unwrap();
}

#[tokio::test]
async fn a_malformed_notice_creates_nothing() {
    let (fra, ams) = pair().await;
    fra.create().await;
    fra.set(Policy, Some("not a policy".into())).await;
    exchange(&fra, &ams).await;
    fra.expect(&ams, Blocked, "ams cannot apply the policy").await;
    fra.set(Policy, None).await;
    let mut message = fra.message_for(&ams).await;
    let bucket = message.notices.get_mut(BUCKET).unwrap().bucket.as_mut().unwrap();
    bucket.settings.get_mut(&Setting::Policy).unwrap().hlc = u64::MAX;
    ams.answer(&fra, &message).await;
    ams.expect(&fra, Blocked, "too far in the future").await;
    message.notices.insert("a/b".into(), Default::default());
    assert!(ams.try_ask(Request::Answer { peer: "fra".into(), message }).await.is_err());
    assert!(ams.objects.buckets.list().await.unwrap().is_empty());
}

async fn share_many(count: usize) {
    let (fra, ams) = pair().await;
    let names = Vec::from_iter((0..count).map(|number| format!("bucket-{number}")));
    for some in names.chunks(50) {
        let created =
            join_all(some.iter().map(|name| fra.objects.buckets.create_bucket(name, Versioning::Unversioned))).await;
        assert!(created.iter().all(Result::is_ok));
    }
    let log_ends = || [&fra, &ams].map(|store| *store.objects.sets.drives()[0].head().borrow());
    let began = Instant::now();
    exchange(&fra, &ams).await;
    eprintln!("{count} buckets were shared in {:?}", began.elapsed());
    assert_eq!(fra.status(&ams).await.buckets.values().filter(|it| it.state == InSync).count(), count);
    // A drive logs that a write was committed some time after the write has returned.
    crate::wait::until("an exchange of idle stores writes nothing", async || {
        let ends = log_ends();
        exchange(&ams, &fra).await;
        log_ends() == ends
    })
    .await;
    assert!(serde_json::to_vec(&fra.message_for(&ams).await).unwrap().len() < 300);
}

#[tokio::test]
async fn more_buckets_than_fit_in_a_message_arrive_and_then_cost_nothing() {
    share_many(300).await;
}

#[tokio::test]
#[ignore = "a measurement"]
async fn time_to_share_a_thousand_buckets() {
    share_many(1_000).await;
}
