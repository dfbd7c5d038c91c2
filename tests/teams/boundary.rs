//! What a class guarantees to the site: its limits, where its buckets go, and that recreating it changes nothing.
use super::{CLASS, Team};
use crate::harness::Site;
use crate::harness::mesh::Sites;
use crate::harness::pair::{has, put};
use crate::harness::{files, http};
use crate::wait;
use aws_sdk_s3::Client;
use aws_sdk_s3::error::ProvideErrorMetadata;
use serde_json::{Value as Json, json};

const BUCKET: &str = "team-ml-data";

/// Applies the Bucket `data` with a key for it.
async fn deploy(team: Team<'_>, fields: Json) -> Client {
    team.bucket("data", fields);
    team.access("app", &[("data", "ReadWrite")], json!({}));
    team.secret("app").await.client(team.site)
}

async fn anonymous(site: &Site, bucket: &str) -> u16 {
    http::send(&site.endpoint, &format!("GET /{bucket}/page"), "").await.unwrap().status
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn recoverable_data_counts_after_its_quota_is_lowered_and_its_bucket_is_deleted() {
    let sites = Sites::start(1).await;
    let [fra] = sites.first();
    let quota = json!({"perNamespace": "3Ki", "perBucketDefault": "3Ki", "buckets": 5});
    let allow = json!({"deletion": true, "objectLock": false});
    fra.write_class(&[], json!({"quota": quota, "recoveryWindow": "30d", "allow": allow}));
    let team = fra.team("team-ml");
    let client = deploy(team, json!({})).await;
    // The pass after the one that binds a bucket finds its window in place.
    team.bucket("locked", json!({"objectLock": {}}));
    team.until_reason("Bucket", "locked", "NotAllowedByClass").await;
    let write = |bytes: usize| client.put_object().bucket(BUCKET).key("key").body(vec![0_u8; bytes].into()).send();
    for _ in 0..2 {
        let id = write(3072).await.unwrap().version_id;
        client.delete_object().bucket(BUCKET).key("key").set_version_id(id).send().await.unwrap();
    }
    let is_at_limit = async || write(4096).await.unwrap_err().message().is_some_and(|it| it.contains("6144 bytes"));
    wait::until("both versions count as recoverable", is_at_limit).await;

    team.bucket("data", json!({"quota": "1Ki", "deletionPolicy": "Delete"}));
    team.until("Bucket", "data", |row| row["quota_bytes"] == 1024).await;
    team.bucket("more", json!({"quota": "2Ki"}));
    let says = |row: &Json, text: &str| row["claim"]["message"].to_string().contains(text);
    team.until("Bucket", "more", |row| says(row, "exceed that by 1Ki")).await;
    team.remove("Bucket", "data");
    fra.until_bucket(BUCKET, false).await;
    team.until("Bucket", "more", |row| says(row, "by 1Ki") && says(row, "bucketName: team-ml-data")).await;
    team.bucket("more", json!({"quota": "1Ki"}));
    team.until_reason("Bucket", "more", "Bound").await;

    fra.until_prints("bucket teams", &["NOTE  BucketClass standard", "set strict", "set bucketNamePrefix"]).await;
    fra.write_class(&[], json!({"quota": quota, "strict": true, "bucketNamePrefix": "{namespace}."}));
    wait::until("the class has no gap", async || fra.teams().await.is_ok_and(|it| it["class_gaps"].is_null())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_strict_class_keeps_its_buckets_at_home_through_its_recreation_and_a_switch() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    let public = json!({"publicRead": true});
    let class = |strict: bool| json!({"strict": strict, "allow": {"publicAccess": true}});
    ams.write_class(&[], json!({}));
    deploy(ams.team("team-first"), json!({})).await;
    fra.write_class(&[], class(false));
    put(&deploy(fra.team("team-web"), public.clone()).await, "team-web-data", "page").await;
    ams.until_has("team-web-data", "page").await;
    assert_eq!([anonymous(fra, "team-web-data").await, anonymous(ams, "team-web-data").await], [200, 403]);

    fra.write_class(&[], class(true));
    ams.write_class(&[], json!({"strict": true}));
    for site in [fra, ams] {
        let is_strict = |report: Json| !report["class_gaps"].to_string().contains("set strict");
        site.until("the class is strict", async || site.teams().await.is_ok_and(is_strict)).await;
    }
    fra.team("team-web").remove("Bucket", "data");
    wait::until("the retained bucket is private", async || anonymous(fra, "team-web-data").await == 403).await;
    let team = fra.team("team-ml");
    let client = deploy(team, public).await;
    put(&client, BUCKET, "page").await;
    let secret = team.secret("app").await;

    fra.remove_resource("BucketClass", CLASS);
    fra.restart().await;
    team.until_reason("Bucket", "data", "ClassNotFound").await;
    assert_eq!((has(&client, BUCKET, "page").await, anonymous(fra, BUCKET).await), (false, 403));
    let member = fra.until_member("ams", |member| member.is_in_sync()).await;
    assert!(member.shared.is_empty() && member.skipped.is_empty(), "{member:?}");
    fra.write_class(&[], class(true));
    assert_eq!(team.secret("app").await, secret);
    assert_eq!(anonymous(fra, BUCKET).await, 200);

    ams.until_prints("object erase team-web-data/page --yes", &["REMAINS  fra"]).await;
    assert_eq!(fra.keys("team-web-data").await, ["page"]);

    fra.create_bucket("ordinary").await;
    fra.run("failover allow ams", 0).await;
    ams.run("failover allow fra", 0).await;
    sites.switch(fra, "ams").await;
    put(&client, BUCKET, "at-the-standby").await;
    assert_eq!(fra.keys(BUCKET).await, ["at-the-standby", "page"]);
    assert!(ams.s3.head_bucket().bucket(BUCKET).send().await.unwrap_err().into_service_error().is_not_found());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_team_of_a_strict_class_frees_its_quota_at_the_peer_and_blocks_no_switch() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        site.share(&[peer], json!({}));
        site.write_class(&[peer], json!({"strict": true, "recoveryWindow": "30d", "sharedNamespaces": false}));
        site.run(&format!("failover allow {peer}"), 0).await;
    }
    let client = deploy(fra.team("team-ml"), json!({})).await;
    for key in ["one", "two"] {
        let id = client.put_object().bucket(BUCKET).key(key).send().await.unwrap().version_id;
        ams.until_has(BUCKET, key).await;
        client.delete_object().bucket(BUCKET).key(key).set_version_id(id).send().await.unwrap();
        wait::until("the peer has deleted the version", async || ams.keys(BUCKET).await.is_empty()).await;
    }

    sites.partition(fra, ams);
    for site in [fra, ams] {
        deploy(site.team("team-rival"), json!({})).await;
    }
    sites.heal();
    fra.team("team-rival").until("Bucket", "data", |row| row["replication"]["reason"] == "BucketConflict").await;
    sites.switch(fra, "ams").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_switch_stops_the_writes_of_a_lagging_team_and_loses_none() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        site.write_class(&[peer], json!({"strict": true}));
        site.run(&format!("failover allow {peer}"), 0).await;
    }
    fra.run("peer set ams --bandwidth-limit 64Ki", 0).await;
    let client = deploy(fra.team("team-ml"), json!({})).await;
    ams.team("team-ml").until_reason("Bucket", "", "Copy").await;
    sites.switch(fra, "fra").await;
    let mut noise = vec![0_u8; 8 << 20];
    aws_lc_rs::rand::fill(&mut noise).unwrap();
    client.put_object().bucket(BUCKET).key("large").body(noise.into()).send().await.unwrap();

    let team = async {
        let is_held = async || {
            let written = client.put_object().bucket(BUCKET).key("small").send().await;
            written.is_err_and(|it| it.message().is_some_and(|it| it.contains("is switching its role")))
        };
        wait::until("the team's writes are refused", is_held).await;
        assert!(!has(&ams.s3, BUCKET, "large").await);
        fra.run("peer set ams --bandwidth-limit none", 0).await;
    };
    tokio::join!(fra.run("failover switch ams --timeout 2m", 0), team);
    for key in fra.keys(BUCKET).await {
        assert!(ams.has(BUCKET, &key).await, "{key}");
    }
    // A site that was behind refuses listings until its peer reports the end of the backlog.
    ams.until_succeeds("failover status").await;
    assert_eq!(ams.keys(BUCKET).await, fra.keys(BUCKET).await);
    sites.switch(fra, "fra").await;
    put(&client, BUCKET, "afterwards").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_strict_class_limits_what_has_no_size() {
    let sites = Sites::start(1).await;
    let [fra] = sites.first();
    fra.write_class(&[], json!({"strict": true, "recoveryWindow": "30d"}));
    let team = fra.team("team-ml");
    let client = deploy(team, json!({"quota": "1Mi"})).await;
    team.until("Bucket", "data", |row| row["restorable_since"].is_u64()).await;
    let write = |key: u32| client.put_object().bucket(BUCKET).key(key.to_string()).send();
    for key in 0..100 {
        write(key).await.unwrap();
    }
    let refusal = write(100).await.unwrap_err();
    assert!(refusal.message().unwrap().contains("a quota of 100 objects and uses 100"), "{refusal:?}");
    fra.until_prints("bucket teams", &["not writable: Full"]).await;
    team.bucket("data", json!({"quota": "1632Ki"}));
    team.until("Bucket", "data", |row| row["writable"]["reason"] == "Writable").await;
    write(100).await.unwrap();

    let upload = || client.create_multipart_upload().bucket(BUCKET).key("upload").send();
    let delete = || client.delete_object().bucket(BUCKET).key("absent").send();
    for _ in 0..51 {
        upload().await.unwrap();
        delete().await.unwrap();
    }
    // Each attempt adds an entry until a count in the background has ended, and only the uploads are removed below.
    let is_refused = async || upload().await.is_err_and(|it| it.message().is_some_and(|it| it.contains("too many")));
    wait::until("uploads are refused", is_refused).await;
    let refusal = delete().await.unwrap_err();
    assert!(refusal.message().unwrap().contains("too many"), "{refusal:?}");
    team.until("Bucket", "data", |row| row["writable"]["reason"] == "Full").await;
    for open in client.list_multipart_uploads().bucket(BUCKET).send().await.unwrap().uploads() {
        let abort = client.abort_multipart_upload().bucket(BUCKET).key("upload");
        abort.set_upload_id(open.upload_id.clone()).send().await.unwrap();
    }
    team.until("Bucket", "data", |row| row["writable"]["reason"] == "Writable").await;
    delete().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_class_file_may_name_a_namespace_and_the_report_shows_public_buckets_and_rejected_classes() {
    let sites = Sites::start(1).await;
    let [fra] = sites.first();
    let spec = json!({"siteRef": {"name": "fra"}, "namespaces": ["team-*"], "allow": {"publicAccess": true}});
    let metadata = json!({"name": CLASS, "namespace": "isthmus"});
    let class = format!("{}\nkind: BucketClass\nmetadata: {metadata}\nspec: {spec}\n", files::API);
    files::write(&fra.dir.join("rules/class.yaml"), class);
    let team = fra.team("team-ml");
    for is_public in [false, true] {
        team.bucket("data", json!({"publicRead": is_public}));
        team.until("Bucket", "data", |row| row["writable"].is_object() && row["is_public"] == is_public).await;
    }
    team.remove("Bucket", "data");
    fra.until_prints("bucket teams", &["0 problems", "Retained", "  public"]).await;
    fra.write_resource("BucketClass", "broken", json!({"siteRef": {"name": "fra"}}));
    fra.until_prints("bucket teams", &["DEGRADED  1 bucket in 1 namespace, 1 problem", "/broken"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_does_not_wait_for_a_member_that_a_strict_class_leaves_out() {
    let sites = Sites::replicated(2).await;
    let [fra] = sites.first();
    fra.write_class(&[], json!({"strict": true, "recoveryWindow": "30d"}));
    let client = deploy(fra.team("team-ml"), json!({})).await;
    fra.until_prints(&format!("bucket restore {BUCKET}"), &["can be restored to any time since"]).await;
    put(&client, BUCKET, "page").await;
    let good = crate::recovery::restore::moment().await;
    client.delete_object().bucket(BUCKET).key("page").send().await.unwrap();
    fra.run(&format!("bucket restore {BUCKET} --to {good} --timeout 60s --yes"), 0).await;
    assert_eq!(fra.keys(BUCKET).await, ["page"]);
}
