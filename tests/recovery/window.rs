//! With a recovery window, every delete has the same effect at every site, and only an administrator can make it final.
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site};
use crate::site_replication::membership::assert_says;
use crate::wait;
use futures::future::join_all;
use serde_json::{Value as Json, json};

pub async fn with_windows(count: usize) -> Sites {
    let sites = Sites::start(count).await;
    for site in &sites.all {
        let peers = Vec::from_iter(sites.all.iter().map(|it| it.name).filter(|it| *it != site.name));
        site.share(&peers, json!({"recoveryWindow": "30d"}));
    }
    join_all(sites.all.iter().map(Site::until_in_sync)).await;
    sites
}

pub async fn force_remove(site: &Site, bucket: &str) {
    site.purge(bucket).await;
    site.s3.delete_bucket().bucket(bucket).send().await.expect(bucket);
}

pub async fn until_keys(site: &Site, bucket: &str, keys: &[&str]) {
    wait::eventually(async || {
        let page = site.s3.list_objects_v2().bucket(bucket).send().await?;
        let found = Vec::from_iter(page.contents().iter().filter_map(|it| it.key()));
        anyhow::ensure!(found == keys, "{bucket} has {found:?} at {}", site.name);
        Ok(())
    })
    .await;
}

/// Returns the days of a bucket's window, and its recoverable bytes.
async fn kept(site: &Site, bucket: &str) -> (Option<u64>, u64) {
    let (_, text) = site.try_run("status --output json").await;
    let status: Json = serde_json::from_str(&text).expect(&text);
    assert!(status["recoverable"]["unknown"].is_null(), "{text}");
    let found = status["recoverable"]["buckets"].as_array().expect(&text).iter().find(|it| it["bucket"] == bucket);
    found.map_or((None, 0), |it| (it["days"].as_u64(), it["bytes"].as_u64().unwrap()))
}

pub async fn until_kept(site: &Site, bucket: &str, expected: (Option<u64>, u64)) {
    wait::eventually(async || {
        let found = kept(site, bucket).await;
        anyhow::ensure!(found == expected, "{bucket} keeps {found:?} at {}, and not {expected:?}", site.name);
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_without_peers_keeps_deleted_versions_until_they_are_freed() {
    let sites = Sites::apart(&[Layout::SeparateRoles]).await;
    let [fra] = sites.first();
    fra.create_bucket("before").await;
    fra.put("before", "null").await;
    fra.run("replicate --all --recovery-window none", 64).await;
    fra.run("replicate --all --recovery-window 30d --no-accounts", 64).await;
    fra.run("replicate --all --recovery-window 30d", 0).await;
    fra.purge("before").await;
    fra.create_bucket("after").await;
    assert!(fra.put("after", "first").await.is_some(), "the first write is versioned");
    fra.run("bucket set after --versioning off", 64).await;
    force_remove(fra, "after").await;
    fra.restart().await;
    fra.until_prints("status", &["HEALTHY", "RECOVERABLE  after (deleted)"]).await;
    assert_says(&fra.run("bucket show before", 0).await, &["30 days", "1 deleted version"]);

    assert_says(&fra.run("bucket free after", 0).await, &["PLANNED  1 version"]);
    assert_says(&fra.run("bucket free after --older-than 1d --yes", 0).await, &["FREED  0 versions"]);
    assert_eq!(kept(fra, "after").await.1, 5);
    assert_says(&fra.run("bucket free after --yes", 0).await, &["FREED  1 version"]);
    wait::until("the space is free", async || kept(fra, "after").await.1 == 0).await;
    fra.run("bucket free mistyped --yes", 64).await;

    fra.create_bucket("small").await;
    fra.run("bucket quota small --objects 1", 0).await;
    for _ in 0..2 {
        fra.put("small", "key").await;
        fra.purge("small").await;
    }
    let status = fra.until_prints("status", &["isthmus bucket free small"]).await;
    assert_says(status.lines().next().unwrap(), &["blocks writes to small"]);
    fra.s3.put_object().bucket("small").key("refused").send().await.unwrap_err();
    fra.run("bucket free small --yes", 0).await;
    fra.put("small", "key").await;

    fra.run("replicate --all --recovery-window none", 0).await;
    until_kept(fra, "before", (None, 4)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn setting_a_window_says_what_it_changes_in_each_bucket() {
    let sites = Sites::apart(&[Layout::SeparateRoles]).await;
    let [fra] = sites.first();
    fra.create_bucket("scratch").await;
    fra.run("bucket quota scratch --size 1MiB", 0).await;
    fra.create_bucket("state").await;
    fra.run("bucket set state --versioning on", 0).await;
    for _ in 0..3 {
        fra.put("state", "key").await;
    }

    let stays = "state: Versioning was asked for, so only lifecycle rules expire old versions.";
    let quota = "scratch: Whatever is overwritten or deleted counts towards its quota of 1.0MiB for 30d";
    let mut said = String::new();
    for options in ["--dry-run", ""] {
        let line = format!("replicate --all --recovery-window 30d --site {} {options}", fra.socket().display());
        said = fra.run(line.trim(), 0).await;
        assert_says(&said, &[stays, quota, "scratch: Versioning is turned on.", "run: isthmus bucket list"]);
    }
    until_kept(fra, "state", (Some(30), 0)).await;
    let again = fra.run("replicate --all --recovery-window 30d", 0).await;
    assert!(!again.contains("BUCKET"), "nothing changes a second time: {again}");

    for bucket in ["state", "scratch", "scratch"] {
        fra.put(bucket, "key").await;
    }
    let shorter = fra.run("replicate --all --recovery-window 7d", 0).await;
    assert_says(&shorter, &["scratch: 1 old version (3B) will expire within 7d."]);
    assert!(!shorter.contains("state:"), "{shorter}");

    let remedy = said.lines().find_map(|line| line.split_once("To add one, run: isthmus ")).expect(&said).1;
    assert_says(&fra.run(remedy, 0).await, &["SET  the rules were applied"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn jobs_that_reuse_a_bucket_name_need_no_operator() {
    reuse_a_bucket_name(12).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: a shorter run covers it in CI"]
async fn a_hundred_such_jobs_need_no_operator() {
    reuse_a_bucket_name(100).await;
}

async fn reuse_a_bucket_name(jobs: u32) {
    let sites = with_windows(3).await;
    let [fra, ams, _] = sites.first();
    for job in 0..jobs {
        let key = format!("job-{job}");
        fra.create_bucket("scratch").await;
        tokio::join!(fra.put("scratch", &key), fra.put("scratch", "hidden"));
        fra.s3.delete_object().bucket("scratch").key("hidden").send().await.unwrap();
        if job % 10 == 0 {
            ams.until_has("scratch", &key).await;
        }
        force_remove(fra, "scratch").await;
    }
    fra.create_bucket("scratch").await;
    fra.put("scratch", "last").await;
    for site in &sites.all {
        until_keys(site, "scratch", &["last"]).await;
        site.until_succeeds("status").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_unseen_writes_and_locks_keep_a_deleted_bucket() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("seen").await;
    fra.put("seen", "null").await;
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        site.share(&[peer], json!({"recoveryWindow": "30d"}));
    }
    fra.until_in_sync().await;
    fra.create_bucket("unseen").await;
    fra.run("bucket add locked --object-lock", 0).await;
    // The first page of these versions ends within a key.
    let keys = Vec::from_iter((10..74).map(|number| number.to_string()));
    for _ in 0..8 {
        join_all(keys.iter().map(|key| fra.put("seen", key))).await;
    }
    for bucket in ["seen", "unseen", "locked"] {
        tokio::join!(fra.put(bucket, "a"), fra.put(bucket, "b"));
        tokio::join!(ams.until_has(bucket, "a"), ams.until_has(bucket, "b"));
    }
    fra.until_succeeds("rule backlog").await;

    sites.partition(fra, ams);
    ams.s3.delete_object().bucket("seen").key("b").send().await.unwrap();
    ams.s3.create_multipart_upload().bucket("seen").key("abandoned").send().await.unwrap();
    ams.put("unseen", "new").await;
    ams.run("object set locked/a --legal-hold on", 0).await;
    join_all(["seen", "unseen", "locked"].map(|bucket| force_remove(fra, bucket))).await;
    fra.restart().await;
    sites.heal();

    ams.until_bucket("seen", false).await;
    ams.until_member("fra", |member| member.conflicts.len() == 2 && member.pending.is_empty()).await;
    assert_eq!(ams.keys("unseen").await, ["new"]);
    assert_eq!(ams.keys("locked").await, ["a"]);
    wait::until("every byte is kept", async || kept(ams, "seen").await.1 == 4 + 1_024 + 2).await;
    ams.run("bucket resolve unseen --keep", 0).await;
    until_keys(fra, "unseen", &["new"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_site_sets_its_own_window_and_no_peer_ends_it() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("media").await;
    fra.run("replicate --all --with ams --history-window 9d --no-wait", 0).await;
    ams.run("replicate --all --with fra --history-window 90d", 0).await;
    fra.put("media", "early").await;
    ams.until_has("media", "early").await;
    let adopt = "replicate --all --recovery-window 9d";
    fra.until_succeeds("status").await;
    fra.run(adopt, 0).await;

    fra.purge("media").await;
    fra.put("media", "later").await;
    until_keys(ams, "media", &["later"]).await;
    assert_says(&ams.run(adopt, 0).await, &["for 9d", "after 90d"]);
    fra.until_succeeds("status").await;

    fra.run("replicate --all --stop", 0).await;
    for site in [fra, ams] {
        site.purge("media").await;
        until_kept(site, "media", (Some(9), 10)).await;
    }
    assert_says(&fra.run("replicate --all --with ams --no-wait", 0).await, &["Users and keys are shared"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn erasure_reaches_the_members_and_nothing_shortens_the_window_of_an_archive() {
    let sites = Sites::start(3).await;
    let [fra, ams, waw] = sites.first();
    fra.run("replicate --all --with ams --to waw --recovery-window 30d --no-wait", 0).await;
    ams.run("replicate --all --with fra --recovery-window 30d", 0).await;
    waw.run("replicate --all --from fra --recovery-window 365d", 0).await;
    fra.create_bucket("media").await;
    tokio::join!(fra.put("media", "ann"), fra.put("media", "anna"));
    for site in [ams, waw] {
        until_keys(site, "media", &["ann", "anna"]).await;
    }
    assert_says(&ams.run("object erase media/ann", 0).await, &["PLANNED  fra: 1 version", "UNKNOWN  waw"]);
    assert!(fra.has("media", "ann").await && ams.has("media", "ann").await);
    fra.run("object erase mistyped/ann --yes", 64).await;

    let erase = "object erase media/ann --yes";
    assert_says(&fra.run(erase, 1).await, &["ERASED  fra", "ERASED  ams", "REMAINS  waw", erase]);
    for (site, expected) in [(fra, (Some(30), 0)), (ams, (Some(30), 0)), (waw, (Some(365), 3))] {
        until_keys(site, "media", &["anna"]).await;
        until_kept(site, "media", expected).await;
    }
    assert_says(&waw.try_run(erase).await.1, &["ERASED  waw", "ABSENT  fra"]);
    fra.run(erase, 0).await;

    // An administrator of the source does their worst.
    ams.kill().await;
    fra.run("replicate --all --recovery-window 1d", 0).await;
    force_remove(fra, "media").await;
    waw.until_bucket("media", false).await;
    assert_says(&fra.run("object erase media/ --prefix --yes", 1).await, &["UNKNOWN  ams", "REMAINS  waw"]);
    fra.run("bucket free media --yes", 0).await;
    fra.run("peer remove waw", 1).await;
    assert_eq!(kept(waw, "media").await, (Some(365), 4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_class_and_a_single_bucket_have_windows_of_their_own() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        site.write_class(&[peer], json!({"recoveryWindow": "7d"}));
    }
    fra.team("team-ml").bucket("runs", json!({}));
    tokio::join!(fra.create_bucket("single"), fra.create_bucket("other"));
    fra.run("replicate single --with ams --recovery-window 5d", 0).await;
    // A peer's proposal does not shorten the default window.
    for (bucket, at_fra, at_ams) in [("team-ml-runs", 7, 7), ("single", 5, 30)] {
        ams.until_bucket(bucket, true).await;
        fra.put(bucket, "key").await;
        ams.until_has(bucket, "key").await;
        ams.purge(bucket).await;
        for (site, days) in [(fra, at_fra), (ams, at_ams)] {
            until_keys(site, bucket, &[]).await;
            until_kept(site, bucket, (Some(days), 3)).await;
        }
    }
    assert_eq!(fra.put("other", "key").await, None, "other buckets stay unversioned");
}
