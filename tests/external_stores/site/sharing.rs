//! Tests site replication with and between sites on external stores, and a bundled site as their recovery vault.
use super::pair::{Pair, own_address};
use crate::harness::Site;
use crate::harness::servers::{Minio, configure, delete, get, purge, put};
use storage_core::clock::{Clock, SystemClock};

const TAGS: &str = "<Tagging><TagSet><Tag><Key>cost centre</Key><Value>a+b</Value></Tag></TagSet></Tagging>";
const EXPIRY: &str = "<LifecycleConfiguration><Rule><ID>old</ID><Filter><Prefix>tmp/</Prefix></Filter>\
    <Status>Enabled</Status><Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>";
const RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
    <DefaultRetention><Mode>GOVERNANCE</Mode><Days>2</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin>\
    </CORSRule></CORSConfiguration>";

pub(super) async fn share(Pair { fra, ams }: &Pair, [at_fra, at_ams]: [&str; 2]) {
    let text = fra.run(format!("replicate --all --with ams --no-wait {at_fra}").trim(), 0).await;
    assert!(text.contains("keeps its own policies") && !text.contains("-accounts"), "{text}");
    ams.until_succeeds(format!("replicate --all --with fra {at_ams}").trim()).await;
}

/// Returns a bucket's first tag, and the days of its expiry and of its default retention.
async fn settings(site: &Site, bucket: &str) -> Option<(String, i32, i32)> {
    let tag = site.s3.get_bucket_tagging().bucket(bucket).send().await.ok()?.tag_set.pop()?;
    let rule = site.s3.get_bucket_lifecycle_configuration().bucket(bucket).send().await.ok()?.rules?.pop()?;
    let lock = site.s3.get_object_lock_configuration().bucket(bucket).send().await.ok()?.object_lock_configuration?;
    Some((format!("{}={}", tag.key, tag.value), rule.expiration?.days?, lock.rule?.default_retention?.days?))
}

async fn follows(from: &Site, to: &Site) {
    let bucket = &format!("of-{}", from.name);
    from.s3.create_bucket().bucket(bucket).object_lock_enabled_for_bucket(true).send().await.unwrap();
    put(&from.s3, bucket, "first", "text").await;
    for (name, xml) in [("tagging", TAGS), ("lifecycle", EXPIRY), ("object-lock", RETENTION)] {
        configure(&from.access(), bucket, name, xml).await;
    }
    to.until_reads(bucket, "first", Some("text")).await;
    let expected = |days: i32| Some(("cost centre=a+b".to_owned(), days, 2));
    to.until("the settings arrive", async || settings(to, bucket).await == expected(9)).await;
    // A replicator reads back what it has written to an external store, and would take an earlier change for its own.
    to.until_in_sync().await;
    configure(&to.access(), bucket, "lifecycle", &EXPIRY.replace('9', "30")).await;
    from.until("the change returns", async || settings(from, bucket).await == expected(30)).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn buckets_and_settings_follow_between_minio_and_the_bundled_store() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    for option in ["--accounts", "--history-window 7d", "--recovery-window 7d", "--read-from-peers"] {
        let text = fra.run_failing(&format!("replicate --all --with ams {option}")).await;
        assert!(text.contains("needs the bundled store"), "{text}");
    }
    fra.create_bucket("present").await;
    fra.put("present", "old").await;
    ams.create_bucket("empty").await;
    share(&pair, ["", ""]).await;
    assert!(ams.has("present", "old").await && fra.has_bucket("empty").await);
    tokio::join!(Box::pin(follows(fra, ams)), Box::pin(follows(ams, fra)));
    let plan = fra.until_prints("failover plan ams", &["external store are not compared"]).await;
    assert!(!plan.contains("is set only"), "{plan}");

    // MinIO has no CORS configurations, and policies stay with each store. Neither holds objects back.
    configure(&ams.access(), "present", "cors", CORS).await;
    ams.allow_anybody("present").await;
    fra.kill().await;
    fra.s3.delete_bucket().bucket("empty").send().await.unwrap();
    for site in [fra, ams] {
        site.create_bucket("rival").await;
        site.put("rival", site.name).await;
    }
    ams.allow_anybody("rival").await;
    fra.start_with("serve fra").await;
    ams.until("the deletion arrives", async || !ams.has_bucket("empty").await).await;
    ams.until_degraded("they differ in policy").await;
    put(&ams.s3, "present", "new", "text").await;
    fra.until_reads("present", "new", Some("text")).await;
    assert!(fra.s3.get_bucket_policy().bucket("present").send().await.is_err());
    assert_eq!(ams.keys("rival").await, ["ams"]);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn buckets_and_settings_follow_between_two_external_stores() {
    let stores = [Minio::start_with(&[]).await, Minio::start_with(&[]).await];
    let fra = Site::on_store("fra", &stores[0].endpoint).await;
    let ams = Site::on_store("ams", &stores[1].endpoint).await;
    for site in [&fra, &ams] {
        site.start_with(&format!("serve {} --store {} --listen {}", site.name, site.endpoint, own_address())).await;
    }
    let invitation = fra.run("peer invite ams", 0).await;
    ams.run(invitation.lines().rev().find_map(|line| line.strip_prefix("isthmus ")).unwrap(), 0).await;
    let pair = Pair { fra, ams };
    share(&pair, ["", ""]).await;
    follows(&pair.fra, &pair.ams).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_bundled_site_returns_a_bucket_at_minio_to_an_earlier_time() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    fra.create_bucket("photos").await;
    share(&pair, ["--version-deletes", "--recovery-window 7d"]).await;
    let keys = ["overwritten", "deleted", "purged"];
    let mut id = String::new();
    for key in keys {
        id = put(&fra.s3, "photos", key, "good").await;
        ams.until_reads("photos", key, Some("good")).await;
    }
    let time = SystemClock.now_millis();
    // Some stores date versions in whole seconds.
    fra.until("the next second", async || SystemClock.now_millis() > time + 1000).await;
    put(&fra.s3, "photos", "overwritten", "bad").await;
    put(&fra.s3, "photos", "added", "bad").await;
    delete(&fra.s3, "photos", "deleted").await;
    purge(&fra.s3, "photos", "purged", &id).await;
    // A permanent delete is dated when it is noticed, and a restore leaves changes after its start alone.
    ams.until_reads("photos", "purged", None).await;

    let time = jiff::Timestamp::from_millisecond(time.cast_signed()).unwrap();
    assert!(ams.run(&format!("bucket restore photos --to {time} --yes"), 0).await.contains("RESTORED"));
    for key in keys {
        assert_eq!(get(&fra.s3, "photos", key).await.as_deref(), Some("good"), "{key}");
    }
    assert_eq!(fra.keys("photos").await, ["deleted", "overwritten", "purged"]);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_bundled_site_brings_back_a_bucket_that_was_deleted_at_minio() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    // A store that loses its only bucket counts as wiped.
    fra.create_bucket("other").await;
    fra.create_bucket("photos").await;
    share(&pair, ["--version-deletes", "--recovery-window 7d"]).await;
    let id = put(&fra.s3, "photos", "cat", "good").await;
    ams.until_reads("photos", "cat", Some("good")).await;

    let time = SystemClock.now_millis();
    fra.until("the next second", async || SystemClock.now_millis() > time + 1000).await;
    purge(&fra.s3, "photos", "cat", &id).await;
    ams.until_reads("photos", "cat", None).await;
    fra.s3.delete_bucket().bucket("photos").send().await.unwrap();
    ams.until_bucket("photos", false).await;

    let time = jiff::Timestamp::from_millisecond(time.cast_signed()).unwrap();
    let text = ams.run(&format!("bucket restore photos --to {time} --yes"), 0).await;
    assert!(text.contains("RESTORED") && text.contains("WARNING  fra is on an external store"), "{text}");
    assert_eq!(get(&fra.s3, "photos", "cat").await.as_deref(), Some("good"));
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_store_that_has_lost_its_disks_gets_its_buckets_and_objects_back() {
    let mut minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    fra.create_bucket("photos").await;
    fra.create_bucket("empty").await;
    share(&pair, ["--version-deletes"; 2]).await;
    for (from, to) in [(fra, ams), (ams, fra)] {
        from.put("photos", from.name).await;
        to.until_reads("photos", from.name, Some(from.name)).await;
    }
    minio.restart_empty().await;
    for site in [fra, ams] {
        for key in ["fra", "ams"] {
            site.until_reads("photos", key, Some(key)).await;
        }
        site.until_bucket("empty", true).await;
    }

    // The only bucket counts as lost too, because nobody has emptied it.
    ams.s3.delete_bucket().bucket("empty").send().await.unwrap();
    fra.until_bucket("empty", false).await;
    minio.restart_empty().await;
    for key in ["fra", "ams"] {
        fra.until_reads("photos", key, Some(key)).await;
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn conditional_writes_work_beside_an_external_store_and_are_reported_as_not_exclusive() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    share(&pair, ["", ""]).await;
    ams.create_bucket("locks").await;
    fra.until_bucket("locks", true).await;
    ams.until_status("the bucket has a link", |report| !report.links.is_empty()).await;

    let create = || ams.s3.put_object().bucket("locks").key("lock").if_none_match("*").body(b"ams".to_vec().into());
    create().send().await.expect("the lock is free");
    let refused = create().send().await.expect_err("the lock is taken");
    assert_eq!(refused.raw_response().map(|it| it.status().as_u16()), Some(412));
    fra.until_reads("locks", "lock", Some("ams")).await;

    ams.until_status("the writes at fra are not excluded", |report| {
        let mut states = report.guarantees.iter().filter_map(|it| it.conditional_writes.as_ref());
        states.any(|state| state.works == Some(true) && state.reason == "NotExclusive")
    })
    .await;
}
