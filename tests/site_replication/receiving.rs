//! Tests of a site that only receives: what reaches it, what it says that it has, and its health.
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site};
use crate::wait;
use anyhow::ensure;
use isthmus_report::received::Received;
use serde_json::{Value as Json, json};
use storage_core::clock::{Clock, SystemClock};

/// Starts `fra` and its archive, which both have the object `first` in each bucket.
async fn archived(buckets: &[&str]) -> Sites {
    let sites = Sites::start(2).await;
    let [fra, archive] = sites.first();
    fra.run("replicate --all --to ams --no-wait", 0).await;
    archive.run("replicate --all --from fra", 0).await;
    for bucket in buckets {
        fra.create_bucket(bucket).await;
        fra.put(bucket, "first").await;
        archive.until_has(bucket, "first").await;
    }
    sites
}

fn time_of(received: &Received, bucket: &str) -> Option<u64> {
    received.buckets.iter().find(|it| it.bucket == bucket)?.until
}

/// Waits until a site says that a bucket has its peer's writes up to now.
async fn until_current(site: &Site, bucket: &str) -> Received {
    let now = SystemClock.now_millis();
    wait::eventually(async || {
        let status: Json = serde_json::from_str(&site.try_run("status -o json").await.1)?;
        let received: Received = serde_json::from_value(status["received"]["peers"][0].clone())?;
        ensure!(time_of(&received, bucket) > Some(now), "{received:?}");
        Ok(received)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_bucket_has_its_own_time_and_a_stopped_one_degrades_the_archive() {
    let sites = archived(&["logs", "media"]).await;
    let [fra, archive] = sites.first();
    archive.until_prints("status", &["HEALTHY", "has everything that fra wrote"]).await;
    fra.run("rule suspend site:logs:ams", 0).await;
    archive.until_degraded("writes of fra do not arrive: bucket logs has a suspended or blocked link").await;
    fra.put("logs", "waits").await;
    let written_at = SystemClock.now_millis();
    let received = until_current(archive, "media").await;
    assert!(time_of(&received, "logs").is_some_and(|until| until <= written_at), "{received:?}");
    assert_eq!(received.until, time_of(&received, "logs"));
    fra.run("rule resume site:logs:ams", 0).await;
    until_current(archive, "logs").await;
    assert_eq!(archive.keys("logs").await, ["first", "waits"]);
    archive.until_succeeds("status").await;

    archive.purge("logs").await;
    archive.s3.delete_bucket().bucket("logs").send().await.unwrap();
    archive
        .until_prints("status", &["logs from fra: unknown; it is in conflict", "media from fra: consistent as of"])
        .await;
    assert_eq!(until_current(archive, "media").await.until, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_filter_or_an_excluded_bucket_is_not_everything() {
    let sites = archived(&["media"]).await;
    let [fra, archive] = sites.first();
    let rule = json!({"siteRef": {"name": "fra"}, "bucket": "media", "filter": {"prefix": "public/"},
        "destinations": [{"peer": "ams"}]});
    fra.write_resource("ReplicationRule", "public", rule);
    archive.until_prints("status", &["has what fra replicates here until", "only objects under public/"]).await;
    fra.remove_resource("ReplicationRule", "public");
    archive.until_prints("status", &["has everything that fra wrote"]).await;
    fra.run("replicate --all --to ams --exclude scratch --no-wait", 0).await;
    archive.until_prints("status", &["has what fra replicates here until", "media from fra: consistent as of"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: outlasts the time that a link gets to start"]
async fn an_archive_whose_source_never_sends_is_degraded() {
    let sites = Sites::start(2).await;
    let [_, archive] = sites.first();
    archive.create_bucket("media").await;
    archive.run("replicate media --from fra", 1).await;
    archive.until_degraded("it has no rule that sends to this site").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: waits for a resync"]
async fn a_restored_archive_claims_nothing_that_it_lacks() {
    let sites = archived(&["media"]).await;
    let [fra, archive] = sites.first();
    let snapshot = archive.dir.with_extension("snapshot");
    archive.kill().await;
    assert!(std::process::Command::new("cp").arg("-a").args([&archive.dir, &snapshot]).status().unwrap().success());
    archive.start().await;
    until_current(archive, "media").await;
    fra.put("media", "later").await;
    until_current(archive, "media").await;
    archive.kill().await;
    std::fs::remove_dir_all(&archive.dir).and_then(|()| std::fs::rename(&snapshot, &archive.dir)).unwrap();
    archive.start().await;
    until_current(archive, "media").await;
    assert_eq!(archive.keys("media").await, ["first", "later"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn object_lock_at_either_site_does_not_stop_the_archive() {
    let sites = archived(&["hardened", "locked"]).await;
    let [fra, archive] = sites.first();
    archive.run("bucket set hardened --retention compliance:30d", 0).await;
    archive.run("bucket set hardened --object-lock", 0).await;
    fra.run("bucket set locked --object-lock", 0).await;
    let lock = || archive.s3.get_object_lock_configuration().bucket("locked").send();
    wait::until("the lock follows", async || lock().await.is_ok()).await;
    fra.run("bucket set locked --retention governance:1d", 0).await;
    // The links then check their buckets at once.
    fra.restart().await;
    fra.until_succeeds("status").await;
    for (bucket, mode) in [("hardened", "COMPLIANCE"), ("locked", "GOVERNANCE")] {
        fra.put(bucket, "new").await;
        archive.until_has(bucket, "new").await;
        let head = archive.s3.head_object().bucket(bucket).key("new").send().await.unwrap();
        assert_eq!(head.object_lock_mode().map(|it| it.as_str()), Some(mode));
        fra.until_succeeds(&format!("rule verify site:{bucket}:ams")).await;
    }
    assert!(fra.s3.get_object_lock_configuration().bucket("hardened").send().await.is_err());
    archive.until_succeeds("status").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_first_write_to_a_selected_bucket_has_a_version_id_even_without_a_replicator() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"buckets": {"exclude": ["scratch"]}}));
    ams.share(&["fra"], json!({}));
    fra.until_in_sync().await;
    fra.until_lacks_nothing().await;
    fra.kill().await;
    fra.processes[1].spawn();
    wait::until("the store answers", async || fra.s3.list_buckets().send().await.is_ok()).await;
    for (bucket, is_versioned) in [("media", true), ("scratch", false)] {
        fra.create_bucket(bucket).await;
        assert_eq!(fra.put(bucket, "first").await.is_some(), is_versioned, "{bucket}");
    }
}
