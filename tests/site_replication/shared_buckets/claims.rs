//! The claims of teams at stores whose messages are in the hands of the test: ownership, totals, and replication by class.
use super::stores::{BUCKET, Store, everything, exchange, policy};
use std::time::Duration;
use storage_core::shared_buckets::BucketState::{Blocked, Conflict, Declined, InSync};
use storage_core::shared_buckets::{ClassScope, Scope};
use storage_core::team_buckets::{Claim, ClaimId, Declared, Limits, Request, Retention, TeamBucket};
use storage_object::DocumentKind::{Cors, Lifecycle, Policy};
use storage_object::Versioning;

const CLASS: &str = "replicated";

/// Returns the scope of a class with these namespaces and this prefix.
fn class(namespaces: &str, prefix: &str) -> Scope {
    let class = ClassScope {
        name: CLASS.into(),
        namespaces: vec![namespaces.into()],
        prefix: prefix.into(),
        allows_public: false,
    };
    Scope { include: Vec::new(), class: Some(class), ..everything() }
}

async fn open(name: &'static str) -> Store {
    let store = Store::open(name, |_| {}).await;
    store.share(class("*", "")).await;
    store
}

fn claim(namespace: &str, bucket: &str) -> Claim {
    let id = ClaimId { namespace: namespace.into(), name: bucket.into() };
    Claim { id, class: CLASS.into(), is_shared: true, bucket: bucket.into(), may_create: true, ..Claim::default() }
}

fn declaring(settings: Declared) -> Claim {
    Claim { settings, ..claim("web", BUCKET) }
}

/// Returns a claim that declares every setting, with values that depend on the number.
fn revision(number: u32) -> Claim {
    declaring(Declared {
        versioning: Some(true),
        requests_versioning: true,
        object_lock: true,
        retention: Some(Retention { is_compliance: false, days: number }),
        encryption: Some(number == 1),
        lifecycle: Some(format!(
            "<LifecycleConfiguration><Rule><ID>old</ID><Filter><Prefix>x</Prefix></Filter><Status>Enabled</Status>\
             <Expiration><Days>{number}</Days></Expiration></Rule></LifecycleConfiguration>"
        )),
        cors: Some(format!(
            "<CORSConfiguration><CORSRule><AllowedOrigin>https://{number}.example</AllowedOrigin>\
             <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>"
        )),
        public_read: false,
        quota_bytes: Some(u64::from(number) << 20),
    })
}

/// Applies exactly these claims, and returns their reason codes.
async fn apply(store: &Store, claims: impl IntoIterator<Item = Claim>) -> Vec<&'static str> {
    let response = store
        .teams(Request::Apply { claims: Vec::from_iter(claims), kept: Default::default(), private: Default::default() })
        .await;
    eprintln!("at {}: {:?}", store.name, response.outcomes);
    response.outcomes.into_iter().map(|outcome| outcome.map_or_else(|it| it.reason.name(), |()| "Bound")).collect()
}

async fn bind(store: &Store, claim: Claim) {
    assert_eq!(apply(store, [claim]).await, ["Bound"]);
}

async fn held(store: &Store) -> Option<TeamBucket> {
    store.teams(Request::List).await.buckets.into_iter().find(|it| it.bucket == BUCKET)
}

async fn assign(store: &Store, class: &str, namespace: &str) {
    store.teams(Request::Assign { bucket: BUCKET.into(), class: class.into(), namespace: namespace.into() }).await;
}

async fn values(store: &Store) -> String {
    let bucket = store.objects.buckets.bucket_to_read(BUCKET).await.unwrap();
    let documents = [store.get(Cors).await, store.get(Lifecycle).await];
    format!("{:?}", (bucket.lock, bucket.encryption, bucket.quota, documents))
}

async fn assert_no_writes(stores: &[&Store], work: impl Future<Output = ()>) {
    let mut tokens = Vec::new();
    for store in stores {
        tokens.push(store.objects.feed.activity("", Duration::ZERO).await.unwrap().token);
    }
    work.await;
    for (store, token) in stores.iter().zip(tokens) {
        let activity = store.objects.feed.activity(&token, Duration::ZERO).await.unwrap();
        assert!(activity.is_complete && activity.settings.is_empty(), "at {}: {activity:?}", store.name);
    }
}

#[tokio::test]
async fn an_unchanged_or_invalid_claim_writes_nothing_even_after_a_restart() {
    let fra = open("fra").await;
    let mut public = Claim { history_days: Some(3), ..revision(1) };
    public.settings.public_read = true;
    bind(&fra, public.clone()).await;
    let fra = fra.restart().await;
    assert_no_writes(&[&fra], bind(&fra, public)).await;
    let mut invalid = revision(2);
    invalid.settings.cors = Some("<CORSConfiguration/>".into());
    let other = Claim { settings: invalid.settings.clone(), ..claim("web", "other") };
    assert_no_writes(&[&fra], async { assert_eq!(apply(&fra, [invalid, other]).await, ["InvalidSetting"; 2]) }).await;
    let suspended = declaring(Declared { versioning: Some(false), ..Declared::default() });
    assert_eq!(apply(&fra, [suspended]).await, ["InvalidSetting"]);

    let before = values(&fra).await;
    bind(&fra, declaring(Declared { lifecycle: revision(1).settings.lifecycle, ..Declared::default() })).await;
    assert_eq!((values(&fra).await, fra.get(Policy).await), (before, String::new()));
    fra.set(Cors, None).await;
    bind(&fra, declaring(Declared { lifecycle: Some(String::new()), ..Declared::default() })).await;
    assert_eq!(fra.get(Lifecycle).await, "");
}

#[tokio::test]
async fn lifecycle_rules_end_when_the_last_claim_stops_declaring_them() {
    let (fra, ams) = (open("fra").await, open("ams").await);
    bind(&fra, revision(1)).await;
    bind(&ams, revision(1)).await;
    exchange(&fra, &ams).await;
    for (store, remain) in [(&fra, true), (&ams, false)] {
        bind(store, claim("web", BUCKET)).await;
        exchange(&fra, &ams).await;
        let rules = [fra.get(Lifecycle).await, ams.get(Lifecycle).await];
        assert!(rules.iter().all(|it| it.contains("<ID>old</ID>") == remain), "after {}: {rules:?}", store.name);
    }

    // A claim that never declared the rules leaves them alone.
    bind(&fra, revision(1)).await;
    apply(&fra, []).await;
    bind(&fra, claim("web", BUCKET)).await;
    assert!(fra.get(Lifecycle).await.contains("<ID>old</ID>"));
}

#[tokio::test]
async fn a_total_holds_under_concurrent_claims_and_counts_what_is_retained_or_stored() {
    let fra = open("fra").await;
    let sized = |namespace: &str, bucket: &str, bytes: u64| Claim {
        limits: Limits { bytes: Some(10), buckets: Some(3) },
        settings: Declared { quota_bytes: Some(bytes), ..Declared::default() },
        ..claim(namespace, bucket)
    };
    let racing = (0..8).map(|number| apply(&fra, [sized("ml", &format!("racing-{number}"), 4)]));
    let outcomes = futures::future::join_all(racing).await.concat();
    assert_eq!(outcomes.iter().filter(|it| **it == "Bound").count(), 2, "{outcomes:?}");
    assert_eq!(apply(&fra, [sized("ml", "third", 1), sized("ml", "fourth", 1)]).await, ["Bound", "QuotaExceeded"]);

    bind(&fra, sized("web", BUCKET, 10)).await;
    fra.put().await;
    crate::wait::until("the object counts", async || held(&fra).await.unwrap().used_bytes == 4).await;
    bind(&fra, sized("web", BUCKET, 1)).await;
    assert_eq!(apply(&fra, [sized("web", "large", 7), sized("web", "small", 6)]).await, ["QuotaExceeded", "Bound"]);
    assert_eq!(apply(&fra, [sized("web", "small", 7)]).await, ["QuotaExceeded"]);
    bind(&fra, Claim { limits: Limits { bytes: Some(1), buckets: Some(1) }, ..sized("web", "small", 6) }).await;
}

#[tokio::test]
async fn different_revisions_stay_as_they_are_until_one_is_removed() {
    let (fra, ams, waw) = (open("fra").await, open("ams").await, open("waw").await);
    let mesh = async || {
        for (one, other) in [(&fra, &ams), (&fra, &waw), (&ams, &waw)].repeat(2) {
            exchange(one, other).await;
        }
    };
    ams.advance(1000);
    bind(&fra, revision(1)).await;
    bind(&ams, revision(2)).await;
    let (first, second) = (values(&fra).await, values(&ams).await);
    mesh().await;
    let ten_minutes = async {
        for _ in 0..10 {
            [&fra, &ams, &waw].iter().for_each(|store| store.advance(60_000));
            bind(&fra, revision(1)).await;
            bind(&ams, revision(2)).await;
            mesh().await;
        }
    };
    assert_no_writes(&[&fra, &ams, &waw], ten_minutes).await;
    assert_eq!([&values(&fra).await, &values(&ams).await, &values(&waw).await], [&first, &second, &second]);
    for (one, other) in [(&fra, &ams), (&ams, &fra)] {
        one.expect(other, InSync, "keeps its own default retention, default encryption, quota, expiry rules, CORS")
            .await;
        assert!(one.cleared(other).await.is_some());
        assert_eq!(held(one).await.unwrap().team.site, "fra");
    }

    apply(&ams, []).await;
    mesh().await;
    assert_eq!([&values(&fra).await, &values(&ams).await, &values(&waw).await], [&first; 3]);
    let refusal = waw.objects.bucket_admin.set_encryption(BUCKET, None).await.unwrap_err().to_string();
    assert!(refusal.contains("a Bucket resource at fra"), "{refusal}");
    apply(&fra, []).await;
    mesh().await;
    waw.objects.bucket_admin.set_encryption(BUCKET, None).await.unwrap();
}

#[tokio::test]
async fn equal_namespaces_are_one_team_only_if_both_sites_say_so() {
    let team = |is_shared| Claim { is_shared, ..claim("web", BUCKET) };
    for (at_fra, at_ams) in [(team(false), team(true)), (team(true), team(false)), (team(true), claim("ml", BUCKET))] {
        let (fra, ams, waw) = (open("fra").await, open("ams").await, open("waw").await);
        bind(&fra, at_fra.clone()).await;
        bind(&ams, at_ams.clone()).await;
        exchange(&fra, &ams).await;
        for (one, other) in [(&fra, &ams), (&ams, &fra)] {
            one.expect(other, Conflict, "not the same team's").await;
            assert_eq!(one.cleared(other).await, None);
        }

        exchange(&fra, &waw).await;
        assert_eq!(apply(&waw, [at_ams.clone()]).await, ["BucketConflict"]);
        assign(&waw, CLASS, &at_ams.id.namespace).await;
        bind(&waw, at_ams).await;
        exchange(&fra, &waw).await;
        assert_eq!(apply(&fra, [at_fra]).await, ["BucketConflict"]);
        assert_eq!(held(&fra).await.unwrap().claim, None);
    }
}

#[tokio::test]
async fn a_class_gives_its_peer_nothing_but_its_own_buckets() {
    let (fra, ams) = (open("fra").await, open("ams").await);
    let expect = async |state, detail: &str| {
        exchange(&fra, &ams).await;
        fra.expect(&ams, state, detail).await;
    };
    let public = || declaring(Declared { public_read: true, ..Declared::default() });
    fra.share(everything()).await;
    fra.objects.buckets.create_bucket("ordinary", Versioning::Enabled).await.unwrap();
    bind(&fra, public()).await;
    ams.create().await;
    assert_no_writes(&[&ams], expect(Conflict, "outside the class")).await;
    ams.share(class("ml", "")).await;
    ams.objects.bucket_admin.delete_bucket(BUCKET).await.unwrap();
    expect(Conflict, "does not allow the namespace").await;
    ams.share(class("*", "{namespace}-")).await;
    expect(Conflict, "outside the prefix").await;
    ams.share(Scope::default()).await;
    expect(Declined, "does not share").await;
    assert_eq!(ams.objects.buckets.list().await.unwrap(), []);

    ams.share(class("*", "")).await;
    expect(InSync, "each site keeps its own policy").await;
    assert_eq!(ams.get(Policy).await, "");
    let mut permissive = class("*", "");
    permissive.class.as_mut().unwrap().allows_public = true;
    for _ in 0..2 {
        ams.share(permissive.clone()).await;
        expect(InSync, "").await;
        assert!(ams.get(Policy).await.contains("s3:GetObject"));
        ams.share(class("*", "")).await;
        expect(InSync, "each site keeps its own policy").await;
        assert_eq!(ams.get(Policy).await, "");
    }
    bind(&ams, public()).await;
    assert!(ams.get(Policy).await.contains("s3:GetObject"));
    ams.advance(1000);
    bind(&ams, claim("web", BUCKET)).await;
    expect(InSync, "each site keeps its own policy").await;
    assert!(fra.objects.buckets.set_bucket_document(BUCKET, Policy, Some(policy("Deny", "*"))).await.is_err());
    assign(&fra, "another", "web").await;
    expect(Blocked, "a change of the class").await;
    assert_eq!(held(&ams).await.unwrap().team.class, CLASS);
}

#[tokio::test]
async fn an_assigned_bucket_outside_the_prefix_replicates_once_the_peer_has_assigned_it_too() {
    let (fra, ams) = (open("fra").await, open("ams").await);
    for store in [&fra, &ams] {
        store.share(class("*", "{namespace}-")).await;
        store.create().await;
        assign(store, CLASS, "web").await;
    }
    exchange(&fra, &ams).await;
    ams.resolve(Some("fra")).await.unwrap();
    exchange(&fra, &ams).await;
    bind(&fra, Claim { may_create: false, ..claim("web", BUCKET) }).await;
    exchange(&fra, &ams).await;
    fra.expect(&ams, InSync, "").await;
    bind(&ams, Claim { may_create: false, ..claim("web", BUCKET) }).await;
}

#[tokio::test]
async fn an_empty_bucket_is_deleted_with_its_last_claim() {
    let (fra, ams, waw) = (open("fra").await, open("ams").await, open("waw").await);
    for store in [&fra, &ams] {
        bind(store, Claim { deletes: true, ..claim("web", BUCKET) }).await;
    }
    exchange(&fra, &ams).await;
    exchange(&fra, &waw).await;
    let id = ams.objects.buckets.bucket_to_read(BUCKET).await.unwrap().id;
    apply(&fra, []).await;
    assert_eq!(held(&fra).await, None);
    exchange(&fra, &ams).await;
    ams.expect(&fra, InSync, "").await;
    assert_eq!(ams.objects.buckets.bucket_to_read(BUCKET).await.unwrap().id, id);

    apply(&ams, []).await;
    exchange(&fra, &ams).await;
    // This site has missed both deletions.
    exchange(&fra, &waw).await;
    assert_eq!([held(&fra).await, held(&ams).await, held(&waw).await], [None, None, None]);
    assert!(fra.status(&ams).await.buckets.is_empty() && waw.status(&fra).await.buckets.is_empty());
}

#[tokio::test]
async fn a_bucket_that_cannot_be_made_private_is_reported() {
    let store = Store::mirrored("fra", 2).await;
    bind(&store, declaring(Declared { public_read: true, ..Declared::default() })).await;
    let close = || Request::Apply {
        claims: Vec::new(),
        kept: [claim("web", BUCKET).id].into(),
        private: [BUCKET.into()].into(),
    };
    // One of two drives is enough to read, but not to write.
    store.set_offline(true);
    assert_eq!(Vec::from_iter(store.teams(close()).await.maybe_public.into_keys()), [BUCKET]);
    store.set_offline(false);
    crate::wait::until("the retry succeeds", async || store.teams(close()).await.maybe_public.is_empty()).await;
    assert_eq!(store.get(Policy).await, "");
}

#[tokio::test]
async fn a_binding_its_settings_and_its_release_outlast_a_power_cut() {
    let (mut fra, mut ams) = (Store::simulated("fra").await, Store::simulated("ams").await);
    bind(&fra, revision(2)).await;
    let declared = values(&fra).await;
    fra.cut_power().await;
    assert_eq!(held(&fra).await.unwrap().claim.as_deref(), Some(BUCKET));
    assert_eq!(values(&fra).await, declared);

    for store in [&fra, &ams] {
        store.share(class("*", "")).await;
    }
    exchange(&fra, &ams).await;
    apply(&fra, []).await;
    for store in [&mut fra, &mut ams] {
        store.cut_power().await;
        assert_eq!(held(store).await.unwrap().claim, None, "at {}", store.name);
        assert_eq!(values(store).await, declared, "at {}", store.name);
        assert_eq!(apply(store, [claim("rival", BUCKET)]).await, ["BucketConflict"]);
        bind(store, revision(2)).await;
    }
}
