//! Bucket settings between stores: their order, the users that they name, expiry and the history window.
use super::stores::{BUCKET, Store, everything, exchange, pair, policy};
use std::time::Duration;
use storage_core::shared_buckets::BucketState::{Blocked, Conflict, InSync, Pending};
use storage_core::shared_buckets::{Request, Response, Scope};
use storage_model::version::Encryption;
use storage_model::version::guard::RetentionMode;
use storage_object::DocumentKind::{self, Acl, Cors, Lifecycle, Ownership, Policy, PublicAccess, Tags};
use storage_object::bucket::lock::{DefaultRetention, Period};
use storage_object::bucket::state::DefaultEncryption;
use storage_object::{BucketLock, Expirer, Quota};
use storage_services::config::{BucketSettings, Settings};

const KINDS: [DocumentKind; 7] = [Policy, PublicAccess, Ownership, Acl, Lifecycle, Tags, Cors];
const TRANSITION: &str = "<Transition><Days>10</Days><StorageClass>COLD</StorageClass></Transition>";

fn lifecycle(days: u32, more: &str) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?><LifecycleConfiguration><Rule><ID>old</ID><Filter><Prefix>x</Prefix></Filter>\
         <Status>Enabled</Status><Expiration><Days>{days}</Days></Expiration>{more}</Rule></LifecycleConfiguration>"
    )
}

/// Gives every setting a value that depends on the number, or removes them all.
async fn set_all(store: &Store, number: Option<u32>) {
    for kind in KINDS {
        let text = |number: u32| {
            let either = |texts: [&'static str; 2]| texts[number as usize % 2];
            match kind {
                Policy => policy(either(["Allow", "Deny"]), "*"),
                PublicAccess => format!(
                    "<PublicAccessBlockConfiguration><RestrictPublicBuckets>{}</RestrictPublicBuckets></PublicAccessBlockConfiguration>",
                    either(["false", "true"])
                ),
                Ownership => either(["ObjectWriter", "BucketOwnerPreferred"]).into(),
                Acl => format!(r#"{{"grants":[{{"to":"any_user","permission":"{}"}}]}}"#, either(["READ", "WRITE"])),
                Lifecycle => lifecycle(number, ""),
                Tags => format!("number={number}"),
                _ => format!(
                    "<CORSConfiguration><CORSRule><AllowedOrigin>{number}</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
                     </CORSRule></CORSConfiguration>"
                ),
            }
        };
        store.set(kind, number.map(text)).await;
    }
    let retention = |days| DefaultRetention { mode: RetentionMode::Governance, period: Period::Days(days) };
    let encryption =
        |number: u32| DefaultEncryption { encryption: Encryption::by_store(), uses_bucket_key: number == 1 };
    store.objects.buckets.set_lock(BUCKET, BucketLock { default_retention: number.map(retention) }).await.unwrap();
    store.objects.bucket_admin.set_encryption(BUCKET, number.map(encryption)).await.unwrap();
    store.objects.quotas.set_quota(BUCKET, Quota { bytes: None, objects: number.map(u64::from) }).await.unwrap();
}

async fn get_all(store: &Store) -> Vec<String> {
    let bucket = store.objects.buckets.bucket_to_read(BUCKET).await.unwrap();
    let mut all = vec![format!("{:?}", (bucket.lock, bucket.encryption, bucket.quota))];
    for kind in KINDS {
        let text = store.get(kind).await;
        all.push(if kind == Lifecycle {
            format!("{:?}", storage_core::lifecycle::Lifecycle::parse(&text))
        } else {
            text
        });
    }
    all
}

#[tokio::test]
async fn the_last_write_of_every_setting_wins_in_any_order_of_delivery() {
    let (fra, ams) = pair().await;
    fra.advance(3_600_000);
    fra.create().await;
    let mut writes = Vec::new();
    // The removal comes from the site whose clock is an hour behind.
    for (store, number) in [(&fra, Some(1)), (&ams, None), (&fra, Some(2))] {
        set_all(store, number).await;
        let values = get_all(store).await;
        exchange(&fra, &ams).await;
        assert_eq!([&get_all(&fra).await, &get_all(&ams).await], [&values; 2]);
        writes.push((store, store.message_for(&Store::open("waw", |_| {}).await).await, values));
    }
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let waw = Store::open("waw", |_| {}).await;
        waw.advance(7_200_000);
        let mut latest = 0;
        for index in order.repeat(2) {
            waw.answer(writes[index].0, &writes[index].1).await;
            latest = index.max(latest);
            assert_eq!(get_all(&waw).await, writes[latest].2, "after write {index} of {order:?}");
        }
    }
}

#[tokio::test]
async fn joining_weakens_nothing_until_an_operator_chooses() {
    let (fra, ams) = pair().await;
    fra.create().await;
    set_all(&fra, Some(1)).await;
    ams.advance(1_000);
    ams.create().await;
    set_all(&ams, Some(2)).await;
    set_all(&ams, None).await;
    let before = [get_all(&fra).await, get_all(&ams).await];
    exchange(&fra, &ams).await;
    fra.expect(&ams, Conflict, "default retention, default encryption, quota, policy, public access block").await;
    assert_eq!([get_all(&fra).await, get_all(&ams).await], before);
    ams.resolve(Some("fra")).await.unwrap();
    exchange(&fra, &ams).await;
    fra.expect(&ams, InSync, "").await;
    assert_eq!([&get_all(&fra).await, &get_all(&ams).await], [&before[0]; 2]);
}

#[tokio::test]
async fn objects_wait_for_every_earlier_setting() {
    let (fra, ams) = pair().await;
    let encrypt = async |key: Option<&str>| {
        let default = key.map(|key| DefaultEncryption { encryption: Encryption::by_key(key), uses_bucket_key: false });
        fra.objects.bucket_admin.set_encryption(BUCKET, default).await.unwrap();
        assert_eq!(fra.cleared(&ams).await, None);
        exchange(&fra, &ams).await;
        assert_eq!(fra.cleared(&ams).await.is_some(), key.is_none());
    };
    fra.create().await;
    encrypt(Some("fra")).await;
    fra.expect(&ams, Blocked, "ams cannot apply the default encryption").await;
    assert!(ams.objects.buckets.bucket_to_read(BUCKET).await.is_err());
    encrypt(None).await;
    fra.set(Policy, Some(policy("Deny", "*"))).await;
    assert_eq!(fra.cleared(&ams).await, None);
    fra.expect(&ams, Pending, "a change of settings").await;
    encrypt(Some("fra")).await;
    assert_eq!(ams.get(Policy).await, policy("Deny", "*"), "a refused setting does not hold up the others");
}

#[tokio::test]
async fn settings_need_the_consent_of_both_sites() {
    for refusing in 0..2 {
        let (fra, ams) = pair().await;
        [&fra, &ams][refusing].share(Scope { settings: false, ..everything() }).await;
        fra.create().await;
        set_all(&fra, Some(1)).await;
        let lock = fra.objects.buckets.bucket_to_read(BUCKET).await.unwrap().lock;
        exchange(&fra, &ams).await;
        set_all(&fra, Some(2)).await;
        exchange(&fra, &ams).await;
        fra.expect(&ams, InSync, "each site keeps its own default retention").await;
        assert_eq!(
            (ams.get(Policy).await, ams.objects.buckets.bucket_to_read(BUCKET).await.unwrap().lock),
            (String::new(), lock)
        );
    }
}

#[tokio::test]
async fn a_declared_quota_stays() {
    let configure = |settings: &mut Settings| {
        settings.buckets = vec![BucketSettings { name: BUCKET.into(), quota_bytes: Some(7), ..Default::default() }];
    };
    let (fra, ams) = (Store::open("fra", configure).await, Store::open("ams", |_| {}).await);
    let quota = async |store: &Store| store.objects.buckets.bucket_to_read(BUCKET).await.unwrap().quota.bytes;
    exchange(&fra, &ams).await;
    assert_eq!(quota(&ams).await, Some(7));
    ams.objects.quotas.set_quota(BUCKET, Quota::default()).await.unwrap();
    exchange(&fra, &ams).await;
    assert_eq!([quota(&fra).await, quota(&ams).await], [Some(7), None]);
    ams.expect(&fra, InSync, "each site keeps its own quota").await;
}

#[tokio::test]
async fn grants_reach_only_the_same_user_also_through_a_relay() {
    let (fra, ams) = pair().await;
    let waw = Store::open("waw", |_| {}).await;
    let expect = async |store: &Store, name: &str| {
        assert_eq!(
            store.objects.buckets.bucket_to_read(BUCKET).await.unwrap().owner.as_deref(),
            Some(name),
            "at {}",
            store.name
        );
        assert_eq!(store.get(Policy).await, policy("Allow", &format!("arn:aws:iam:::user/{name}")));
    };
    for (store, secret) in [(&fra, "one"), (&ams, "other"), (&waw, "other")] {
        store.add_user("ann", secret).await;
    }
    fra.objects.buckets.create_bucket_of("ann", BUCKET, false).await.unwrap();
    fra.set(Policy, Some(policy("Allow", "arn:aws:iam:::user/ann"))).await;
    exchange(&fra, &ams).await;
    exchange(&ams, &waw).await;
    expect(&ams, "ann(elsewhere)").await;
    expect(&waw, "ann(elsewhere)").await;
    expect(&fra, "ann").await;

    ams.remove_user("ann").await;
    ams.add_user("ann", "one").await;
    exchange(&fra, &ams).await;
    expect(&ams, "ann").await;

    // The successor of a removed user inherits nothing at a site that never knew the first.
    fra.advance(1_000);
    fra.remove_user("ann").await;
    fra.add_user("ann", "other").await;
    exchange(&fra, &waw).await;
    expect(&waw, "ann(elsewhere)").await;
}

#[tokio::test]
async fn transitions_stay_local_and_an_archive_keeps_its_own_expiry() {
    let (fra, ams) = pair().await;
    let archive = Store::open("waw", |_| {}).await;
    archive.share(Scope { sends: false, ..everything() }).await;
    fra.create().await;
    exchange(&fra, &ams).await;
    exchange(&fra, &archive).await;
    archive.set(Lifecycle, Some(lifecycle(999, ""))).await;
    ams.set(Lifecycle, Some(lifecycle(30, TRANSITION))).await;
    exchange(&fra, &ams).await;
    let text = fra.get(Lifecycle).await;
    assert!(text.contains("<Days>30<") && !text.contains("COLD"), "{text}");
    fra.advance(1_000);
    for (days, rules) in [(Some(20), 1), (Some(5), 2), (None, 1)] {
        fra.set(Lifecycle, days.map(|days| lifecycle(days, ""))).await;
        for peer in [&ams, &archive] {
            exchange(&fra, peer).await;
            fra.expect(peer, InSync, "").await;
        }
        let text = ams.get(Lifecycle).await;
        assert!(text.contains("COLD") && text.matches("<Rule>").count() == rules, "{text}");
        assert!(days.map_or(!text.contains("Expiration"), |days| text.contains(&format!("<Days>{days}<"))), "{text}");
        assert_eq!(archive.get(Lifecycle).await, lifecycle(999, ""));
    }
}

#[tokio::test]
async fn a_history_window_levels_off_usage_and_its_absence_is_reported() {
    let (fra, ams) = pair().await;
    let waw = Store::open("waw", |_| {}).await;
    let is_unbounded = async |store: &Store| matches!(store.ask(Request::UnboundedHistory).await, Response::Buckets(names) if names == [BUCKET]);
    fra.create().await;
    exchange(&fra, &waw).await;
    assert!(is_unbounded(&fra).await);
    fra.share(Scope { history_days: Some(5), ..everything() }).await;
    ams.share(Scope { history_days: Some(10), ..everything() }).await;
    exchange(&fra, &ams).await;
    let stores = [&fra, &ams, &waw].map(|store| (store, Expirer::new(store.objects.clone())));
    for _ in 0..60 {
        fra.put().await;
        fra.objects.operations.delete(BUCKET, "fra", None, Default::default(), false).await.unwrap();
        for version in fra.objects.reader.versions(BUCKET, "fra").await.unwrap().into_iter().take(2) {
            for peer in [&ams, &waw] {
                let body = fra.objects.reader.version_bytes(BUCKET, "fra", version.id).await.ok().map(|(_, body)| body);
                peer.objects.replicas.apply(BUCKET, version.clone(), body, None).await.unwrap();
            }
        }
        for (store, expirer) in &stores {
            store.advance(86_400_000);
            while Box::pin(expirer.take_turns(Duration::from_mins(1))).await.unwrap() {}
        }
    }
    assert_eq!([fra.count_versions().await, ams.count_versions().await, waw.count_versions().await], [11, 21, 120]);
    assert_eq!([is_unbounded(&fra).await, is_unbounded(&waw).await], [false, true]);

    fra.ask(Request::Configure { peers: Default::default() }).await;
    assert!(is_unbounded(&fra).await, "the window ends with the resource");
    fra.set(Lifecycle, Some(lifecycle(30, ""))).await;
    fra.ask(Request::SetHistory { bucket: BUCKET.into(), days: Some(3) }).await;
    assert!(!is_unbounded(&fra).await && fra.get(Lifecycle).await.contains("<Days>30<"));
}
