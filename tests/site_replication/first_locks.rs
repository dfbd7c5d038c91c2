//! Tests the first conditional writes of a shared bucket.
use crate::harness::mesh::Sites;
use crate::harness::{Site, http};
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::error::ProvideErrorMetadata;
use serde_json::json;

const BUCKET: &str = "locks";

async fn takes_lock(site: &Site, bucket: &str) -> bool {
    site.s3.put_object().bucket(bucket).key("lock").if_none_match("*").send().await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_that_both_sites_have_just_created_grants_a_lock_once() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    for round in 0..5 {
        let bucket = format!("{BUCKET}-{round}");
        let create_and_lock = async |site: &Site| {
            // The other site's bucket may have arrived already.
            _ = site.s3.create_bucket().bucket(&bucket).send().await;
            takes_lock(site, &bucket).await
        };
        let holders = tokio::join!(create_and_lock(fra), create_and_lock(ams));
        assert!(holders.0 != holders.1, "{bucket}: {holders:?}");
    }
}

/// Checks that a site answers a request for the lock with 503, and returns the message.
async fn refusal(site: &Site, bucket: &str) -> String {
    let once = http::without_retries(&site.s3, TimeoutConfig::builder());
    let request = once.put_object().bucket(bucket).key("lock").if_none_match("*");
    let error = request.send().await.expect_err("the other site may grant the lock");
    assert_eq!(error.raw_response().map(|it| it.status().as_u16()), Some(503), "{error:?}");
    error.message().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_that_was_created_during_a_partition_grants_a_lock_only_after_the_printed_command() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    sites.partition(fra, ams);
    for site in [fra, ams] {
        site.create_bucket(BUCKET).await;
    }
    let command = "failover take-over ams --force";
    let (message, _) = tokio::join!(refusal(fra, BUCKET), refusal(ams, BUCKET));
    assert!(message.contains("`isthmus status`"), "{message}");

    fra.until_prints("status", &["has not answered about the bucket", command]).await;
    fra.run(command, 0).await;
    assert_eq!([takes_lock(fra, BUCKET).await, takes_lock(fra, BUCKET).await], [true, false]);
    refusal(ams, BUCKET).await;

    sites.heal();
    ams.until_has(BUCKET, "lock").await;
    assert!(!takes_lock(ams, BUCKET).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_conditional_write_does_not_need_a_one_way_archive() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    for (site, peer, direction) in [(fra, ams, "Send"), (ams, fra, "Receive")] {
        let peers = json!([{"name": peer.name, "direction": direction}]);
        site.share(&[], json!({"peers": peers, "settings": "Disabled", "accounts": "Disabled"}));
    }
    fra.create_bucket(BUCKET).await;
    ams.until_bucket(BUCKET, true).await;
    fra.put(BUCKET, "plain").await;
    ams.until_has(BUCKET, "plain").await;

    ams.kill().await;
    assert_eq!([takes_lock(fra, BUCKET).await, takes_lock(fra, BUCKET).await], [true, false]);
}

/// Creates the bucket of a team, and returns its name once it is versioned.
async fn team_bucket(site: &Site) -> &'static str {
    let team = site.team("team-ml");
    team.bucket(BUCKET, json!({}));
    team.until("Bucket", BUCKET, |it| it["restorable_since"].is_u64()).await;
    "team-ml-locks"
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_that_a_strict_class_keeps_here_waits_for_no_peer() {
    let sites = Sites::replicated(2).await;
    let [fra, _] = sites.first();
    fra.write_class(&[], json!({"recoveryWindow": "30d", "strict": true}));
    let bucket = team_bucket(fra).await;
    assert_eq!([takes_lock(fra, bucket).await, takes_lock(fra, bucket).await], [true, false]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_that_only_a_class_shares_waits_for_its_peer() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    ams.kill().await;
    fra.write_class(&["ams"], json!({"recoveryWindow": "30d"}));
    let bucket = team_bucket(fra).await;
    refusal(fra, bucket).await;

    fra.until_succeeds("failover take-over ams --force").await;
    assert_eq!([takes_lock(fra, bucket).await, takes_lock(fra, bucket).await], [true, false]);
}
