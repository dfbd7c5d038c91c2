//! The life of a team's bucket at real sites: rival claims, deleted resources, crashes, and lost or passive sites.
use super::{CLASS, Team};
use crate::harness::cores;
use crate::harness::mesh::{ACCESS_KEY, SECRET_KEY, Sites};
use crate::harness::{self, files, http};
use crate::harness::{Layout, Site};
use crate::wait;
use anyhow::{Context, ensure};
use serde_json::{Value as Json, json};
use std::fs;
use std::time::Duration;
use tokio::time::Instant;

const BUCKET: &str = "team-ml-data";

async fn bind(team: Team<'_>, name: &str, fields: Json) {
    team.bucket(name, fields);
    team.until_reason("Bucket", name, "Bound").await;
}

async fn until_replication(team: Team<'_>, name: &str, reason: &str) {
    team.until("Bucket", name, |row| row["replication"]["reason"] == reason).await;
}

/// Waits until the report has this many buckets that satisfy `holds`.
async fn until_count(site: &Site, count: usize, holds: impl Fn(&Json) -> bool) {
    wait::eventually(async || {
        let report = site.teams().await?;
        let rows = report["buckets"].as_array().context("no list")?;
        let (found, others): (Vec<&Json>, Vec<&Json>) = rows.iter().partition(|row| holds(row));
        ensure!(
            found.len() == count,
            "at {}: {} of {count}, and {:?}",
            site.name,
            found.len(),
            &others[..others.len().min(5)]
        );
        Ok(())
    })
    .await;
}

async fn until_retained(site: &Site, bucket: &str) {
    until_count(site, 1, |row| row["bucket"] == bucket && row["claim"]["reason"] == "Retained").await;
}

async fn assert_refused(site: &Site, command: &str, reason: &str) {
    let (code, text) = site.try_run(command).await;
    assert!(code != 0 && text.contains(reason), "{command}: {text}");
}

/// Gives every site the class, with all others as its peers.
fn write_classes(sites: &Sites, fields: Json) {
    for site in &sites.all {
        let peers = Vec::from_iter(sites.all.iter().map(|it| it.name).filter(|name| *name != site.name));
        site.write_class(&peers, fields.clone());
    }
}

/// Writes ten Buckets for each of these namespaces.
fn write_many(site: &Site, namespaces: std::ops::Range<usize>) {
    let spec = json!({"className": CLASS, "quota": "1Mi", "lifecycle": [{"id": "old", "expirationDays": 7}]});
    let manifest = |number| format!("{}\nkind: Bucket\nmetadata: {{name: b{number}}}\nspec: {spec}\n", files::API);
    let text = Vec::from_iter((0..10).map(manifest)).join("---\n");
    for number in namespaces {
        let draft = site.dir.join(format!("rules/teams/team-{number}/.draft"));
        files::write(&draft, &text);
        fs::rename(&draft, draft.with_file_name("buckets.yaml")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_an_administrator_moves_a_bucket_and_only_its_resource_changes_declared_settings() {
    let sites = Sites::apart(&[Layout::SeparateRoles]).await;
    let [fra] = sites.first();
    fra.write_class(&[], json!({"allow": {"deletion": true}}));
    let (owner, rival, bucket) = (fra.team("team-a-b"), fra.team("team-a"), "team-a-b-c");
    let declared = json!({
        "objectLock": {"defaultRetention": {"mode": "Governance", "days": 1}},
        "encryption": "Enabled",
        "lifecycle": [{"id": "old", "expirationDays": 7}],
        "cors": [{"allowedOrigins": ["*"], "allowedMethods": ["GET"]}],
        "quota": "1Mi",
        "deletionPolicy": "Delete",
    });
    bind(owner, "c", declared).await;
    for change in [
        "set --versioning off",
        "set --encryption none",
        "set --retention none",
        "set --lifecycle none",
        "quota --size 1GiB",
        "remove",
    ] {
        assert_refused(fra, &format!("bucket {change} {bucket}"), "the Bucket resource team-a-b/c").await;
    }
    assert!(fra.s3.delete_bucket_cors().bucket(bucket).send().await.is_err());
    fra.run(&format!("bucket set --tags cost=web {bucket}"), 0).await;

    fra.create_bucket("reports").await;
    rival.bucket("b-c", json!({"deletionPolicy": "Delete"}));
    rival.bucket("reports", json!({"bucketName": "reports"}));
    rival.bucket("outside", json!({"bucketName": "outside"}));
    rival.access("app", &[("b-c", "ReadWrite")], json!({}));
    owner.bucket("twin", json!({"bucketName": bucket}));
    owner.bucket("scratch", json!({"deletionPolicy": "Delete"}));
    for (team, name) in [(rival, "b-c"), (rival, "reports"), (owner, "twin")] {
        team.until_reason("Bucket", name, "BucketConflict").await;
    }
    rival.until_reason("Bucket", "outside", "InvalidBucketName").await;
    let access = rival.until("BucketAccess", "app", |_| true).await;
    assert!(access["access_key"].is_null() && !rival.secret_file("app").exists(), "{access}");
    owner.until_reason("Bucket", "scratch", "Bound").await;
    rival.remove("Bucket", "b-c");
    owner.remove("Bucket", "twin");
    rival.access("app", &[("reports", "ReadWrite")], json!({}));

    for (team, reason) in [
        ("--class standard --namespace team-A/b", "lower-case"),
        ("--class standart --namespace team-a-b", "the active classes are: standard"),
        ("--class standard --namespace other", "does not allow the namespace other"),
    ] {
        assert_refused(fra, &format!("bucket assign {bucket} {team}"), reason).await;
    }
    fra.processes[0].kill().await;
    let mut assign = harness::command();
    assign.args(["bucket", "assign", bucket, "--class", CLASS, "--namespace", "team-a", "--site", &fra.endpoint]);
    let unchecked =
        assign.env("ISTHMUS_ACCESS_KEY", ACCESS_KEY).env("ISTHMUS_SECRET_KEY", SECRET_KEY).output().unwrap();
    assert_eq!(unchecked.status.code(), Some(2), "{}", harness::text(&unchecked));
    fra.start().await;
    owner.until_reason("Bucket", "c", "Bound").await;
    fra.until_succeeds("bucket assign reports --class standard --namespace team-a").await;
    let client = rival.secret("app").await.client(fra);
    client.put_object().bucket("reports").key("q1").send().await.unwrap();
    fra.run("bucket unassign reports", 0).await;
    assert!(client.get_object().bucket("reports").key("q1").send().await.is_err());
    rival.until_reason("Bucket", "reports", "BucketConflict").await;

    // The whole namespace is deleted while the store is down.
    fra.put(bucket, "locked").await;
    fra.processes[1].kill().await;
    owner.until_reason("Bucket", "c", "StoreUnavailable").await;
    fs::remove_dir_all(fra.dir.join("rules/teams/team-a-b")).unwrap();
    fra.start().await;
    until_retained(fra, bucket).await;
    fra.until_bucket("team-a-b-scratch", false).await;
    rival.bucket("b-c", json!({}));
    rival.until_reason("Bucket", "b-c", "BucketConflict").await;
    bind(owner, "renamed", json!({"bucketName": bucket})).await;
    assert_eq!(fra.keys(bucket).await, ["locked"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn public_access_can_be_withdrawn_from_refused_and_retained_buckets() {
    let sites = Sites::start(1).await;
    let [fra] = sites.first();
    let quota = json!({"perNamespace": "4Mi", "perBucketDefault": "1Mi"});
    fra.write_class(&[], json!({"quota": quota, "allow": {"publicAccess": true}}));
    let team = fra.team("team-ml");
    let names = ["closed", "large", "misspelt", "retained"];
    futures::future::join_all(names.map(|name| bind(team, name, json!({"publicRead": true})))).await;
    for name in names {
        fra.put(&format!("team-ml-{name}"), "key").await;
    }
    let anonymous =
        async |name: &str| http::send(&fra.endpoint, &format!("GET /team-ml-{name}/key"), "").await.unwrap().status;
    team.bucket("closed", json!({"quota": "2Mi"}));
    team.bucket("large", json!({"publicRead": true, "quota": "2Mi"}));
    team.bucket("misspelt", json!({"publicRead": true, "qouta": "1Mi"}));
    team.remove("Bucket", "retained");
    until_retained(fra, "team-ml-retained").await;
    team.until_reason("Bucket", "closed", "QuotaExceeded").await;
    for name in names {
        assert_eq!(anonymous(name).await, if name == "closed" { 403 } else { 200 }, "{name}");
    }

    fra.write_class(&[], json!({"quota": quota}));
    for name in names {
        wait::until(name, async || anonymous(name).await == 403).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_of_three_sites_outlives_its_resources_and_its_class() {
    let sites = Sites::start(3).await;
    let [fra, ams, waw] = sites.first();
    let class = json!({"historyWindow": "30d", "recoveryPointObjective": "2m"});
    write_classes(&sites, class.clone());
    let (here, there) = (fra.team("team-ml"), ams.team("team-ml"));
    fra.create_bucket("team-ml-private").await;
    there.bucket("private", json!({}));
    there.access("app", &[("data", "ReadWrite")], json!({}));
    tokio::join!(bind(here, "data", json!({"quota": "1Mi"})), bind(there, "data", json!({"quota": "2Mi"})));
    fra.put(BUCKET, "first").await;
    waw.until_has(BUCKET, "first").await;
    until_replication(here, "data", "SettingsDiffer").await;
    until_replication(there, "data", "SettingsDiffer").await;
    until_replication(there, "private", "BucketConflict").await;
    sites.until_in_sync().await;
    assert!(fra.status().await.unwrap().links.iter().all(|it| it.bucket == BUCKET && it.rpo_seconds == Some(120.0)));
    fra.until_prints("peer verify ams", &["DIFFERENT", "GAP  quota of bucket team-ml-data"]).await;
    waw.until_prints(&format!("bucket lifecycle {BUCKET}"), &["isthmus-history-window"]).await;
    assert_refused(waw, &format!("bucket quota --size 1GiB {BUCKET}"), "a Bucket resource at").await;

    let secret = there.secret("app").await;
    here.remove("Bucket", "data");
    until_replication(there, "data", "Replicating").await;
    secret.client(ams).put_object().bucket(BUCKET).key("moved").send().await.unwrap();
    wait::eventually(async || Ok(secret.client(fra).head_object().bucket(BUCKET).key("moved").send().await?)).await;

    there.remove("Bucket", "data");
    sites.all.iter().for_each(|site| site.remove_resource("BucketClass", CLASS));
    for site in &sites.all {
        site.until_status("no links", |report| report.links.is_empty()).await;
    }
    fra.put(BUCKET, "without-class").await;
    fra.until_prints("bucket teams", &["DEGRADED", "team-ml-data: BucketClass standard does not exist"]).await;
    write_classes(&sites, class);
    bind(waw.team("team-ml"), "data", json!({})).await;
    for site in &sites.all {
        wait::until(site.name, async || site.keys(BUCKET).await == ["first", "moved", "without-class"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: restarts and wipes sites"]
async fn claims_bind_without_the_peer_and_a_wiped_site_gets_their_buckets_back() {
    let sites = Sites::start_as(&[Layout::OneProcess, Layout::SeparateRoles]).await;
    let [fra, ams] = sites.first();
    write_classes(
        &sites,
        json!({"quota": {"perNamespace": "2Ki", "perBucketDefault": "1Ki"}, "allow": {"deletion": true}}),
    );
    let (here, there) = (fra.team("team-ml"), ams.team("team-ml"));
    bind(here, "scratch", json!({"deletionPolicy": "Delete"})).await;
    ams.until_bucket("team-ml-scratch", true).await;
    ams.kill().await;
    here.remove("Bucket", "scratch");
    fra.until_bucket("team-ml-scratch", false).await;
    sites.partition(fra, ams);
    let fill = async |site: &Site| {
        site.s3.put_object().bucket(BUCKET).key(site.name).body(vec![0u8; 1024].into()).send().await.is_ok()
    };
    bind(here, "data", json!({"encryption": "Enabled"})).await;
    assert!(fill(fra).await);
    ams.start().await;
    bind(there, "data", json!({"encryption": "Enabled"})).await;
    assert!(fill(ams).await);

    sites.heal();
    ams.until_bucket("team-ml-scratch", false).await;
    for team in [here, there] {
        team.until("Bucket", "data", |row| row["size_bytes"] == 2048 && row["claim"]["reason"] == "Bound").await;
        assert!(!fill(team.site).await);
    }
    there.bucket("more", json!({}));
    there.until_reason("Bucket", "more", "QuotaExceeded").await;
    there.remove("Bucket", "more");
    let other = fra.team("team-web");
    bind(other, "retained", json!({})).await;
    fra.put("team-web-retained", "page").await;
    ams.until_has("team-web-retained", "page").await;
    other.remove("Bucket", "retained");

    for is_cut_off in [false, true] {
        fra.wipe().await;
        if is_cut_off {
            sites.partition(fra, ams);
        }
        fra.start().await;
        here.until_reason("Bucket", "data", "Bound").await;
        sites.heal();
        for (bucket, key) in [(BUCKET, "fra"), (BUCKET, "ams"), ("team-web-retained", "page")] {
            fra.until_has(bucket, key).await;
        }
        until_replication(here, "data", "Replicating").await;
        until_retained(fra, "team-web-retained").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: switches the active site twice"]
async fn a_class_works_at_a_standby_and_beside_a_site_replication() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    write_classes(&sites, json!({}));
    fra.run("failover allow ams", 0).await;
    ams.run("failover allow fra", 0).await;
    sites.until_in_sync().await;
    sites.switch(fra, "fra").await;
    bind(ams.team("team-ml"), "data", json!({})).await;
    assert!(ams.s3.put_object().bucket(BUCKET).key("refused").send().await.is_err());
    fra.until_bucket(BUCKET, true).await;
    fra.put(BUCKET, "first").await;
    sites.switch(ams, "ams").await;
    assert_eq!(ams.keys(BUCKET).await, ["first"]);

    // The class does not let the peer share other buckets.
    ams.create_bucket("ordinary").await;
    ams.share(&["fra"], json!({}));
    assert!(!ams.until_member("fra", |member| !member.skipped.is_empty()).await.is_in_sync());
    fra.share(&["ams"], json!({}));
    fra.until_bucket("ordinary", true).await;
    let expiring = |days: u32| json!({"lifecycle": [{"id": "old", "expirationDays": days}]});
    fra.team("team-ml").bucket("data", expiring(7));
    ams.team("team-ml").bucket("data", expiring(8));
    fra.until_prints("peer verify ams", &["DIFFERENT", "GAP  lifecycle of bucket team-ml-data"]).await;
    ams.team("team-ml").bucket("data", expiring(7));
    fra.until_prints("peer verify ams", &["EQUAL"]).await;
    for site in [fra, ams] {
        site.remove_resource("SiteReplication", "all");
    }
    ams.until_member("fra", |member| member.shared == [BUCKET] && member.is_in_sync()).await;
    ams.put(BUCKET, "second").await;
    fra.until_has(BUCKET, "second").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_without_a_master_key_refuses_writes_to_a_bucket_that_a_peer_has_encrypted() {
    let sites = Sites::write(&[Layout::OneProcess; 2]).await;
    let [fra, ams] = sites.first();
    harness::rewrite(&ams.dir.join("site.yaml"), "encryption_keys_file: keys", "# no keys");
    sites.connect_all().await;
    write_classes(&sites, json!({}));
    fra.team("team-ml").bucket("data", json!({}));
    tokio::join!(fra.start(), ams.start());
    ams.until_bucket(BUCKET, true).await;
    fra.run(&format!("bucket set --encryption sse-s3 {BUCKET}"), 0).await;
    fra.put(BUCKET, "secret").await;
    fra.until_prints("status", &["ams refuses its own clients' writes"]).await;
    let put = ams.s3.put_object().bucket(BUCKET).key("plain").send().await;
    let upload = ams.s3.create_multipart_upload().bucket(BUCKET).key("plain").send().await;
    for answer in [format!("{put:?}"), format!("{upload:?}")] {
        assert!(answer.contains("set store.encryption_keys_file"), "{answer}");
    }

    harness::rewrite(&ams.dir.join("site.yaml"), "# no keys", "encryption_keys_file: keys");
    ams.restart().await;
    ams.until_has(BUCKET, "secret").await;
    let put = ams.s3.put_object().bucket(BUCKET).key("own").send().await.unwrap();
    assert!(put.server_side_encryption.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: kills a site six times"]
async fn a_kill_during_binding_leaves_exactly_one_complete_bucket_for_each_claim() {
    let sites = Sites::apart(&[Layout::SeparateRoles]).await;
    let [fra] = sites.first();
    fra.write_class(&[], json!({"quota": {"perNamespace": "10Mi", "buckets": 10}}));
    let count = async || fra.s3.list_buckets().send().await.map_or(0, |list| list.buckets().len());
    for round in 0..6 {
        let before = count().await;
        write_many(fra, round * 8..(round + 1) * 8);
        let deadline = Instant::now() + wait::DEADLINE;
        while count().await <= before {
            assert!(Instant::now() < deadline, "no bucket appears\n{}", harness::logs());
        }
        fra.processes[usize::from(round % 3 > 0)].kill().await;
        fra.start().await;
    }
    until_count(fra, 480, |row| row["claim"]["reason"] == "Bound" && row["quota_bytes"] == 1 << 20).await;
    let list = fra.s3.list_buckets().send().await.unwrap();
    assert_eq!(list.buckets().len(), 480);
    for bucket in list.buckets() {
        fra.s3.get_bucket_lifecycle_configuration().set_bucket(bucket.name.clone()).send().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn a_thousand_claims_bind_at_two_sites_within_a_minute() {
    let _core = cores::reserve().await;
    let sites = Sites::start(2).await;
    write_classes(&sites, json!({"historyWindow": "30d"}));
    let began = Instant::now();
    sites.all.iter().for_each(|site| write_many(site, 0..100));
    for site in &sites.all {
        until_count(site, 1000, |row| row["claim"]["reason"] == "Bound").await;
    }
    eprintln!("bound after {:?}", began.elapsed());
    assert!(began.elapsed() < Duration::from_mins(1));
    for site in &sites.all {
        until_count(site, 1000, |row| row["replication"]["is_healthy"] == true).await;
    }
    eprintln!("replicating after {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_commands_report_an_unused_class_an_exceeded_total_and_a_removed_namespace() {
    let sites = Sites::start(1).await;
    let [fra] = sites.first();
    assert!(!fra.until_succeeds("status").await.contains("TEAMS"));
    fra.write_class(&[], json!({"quota": {"perNamespace": "3Mi", "perBucketDefault": "1Mi"}}));
    fra.until_prints("status", &["TEAMS  0 buckets in 0 namespaces, 0 problems"]).await;

    bind(fra.team("team-ml"), "data", json!({})).await;
    for (bucket, exceeds) in [("fits", false), ("exceeds", true)] {
        fra.create_bucket(bucket).await;
        fra.run(&format!("bucket quota {bucket} --size 2MiB"), 0).await;
        let (code, text) = fra.try_run(&format!("bucket assign {bucket} --class {CLASS} --namespace team-ml")).await;
        assert_eq!(
            (code, text.contains("WARNING"), text.contains("team-ml now has 5")),
            (0, exceeds, exceeds),
            "{text}"
        );
    }

    fra.write_class(&[], json!({"namespaces": ["other"]}));
    fra.until_prints("bucket teams", &["DEGRADED  3 buckets in 1 namespace, 3 problems"]).await;
}
