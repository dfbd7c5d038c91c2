//! Tests a site whose external store loses events, refuses requests or answers nonsense.
use super::pair::Pair;
use crate::harness::servers::{Endpoint, Fault, Minio, Proxy, get, put, read};
use crate::wait;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use test_support::latency::{LineState, Wire};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn a_peer_does_not_claim_the_writes_of_a_store_that_has_fallen_silent() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let (scheme, address) = minio.endpoint.url.split_once("://").unwrap();
    let wire = Wire::start(address.parse().unwrap(), LineState::Up(Duration::ZERO)).await.unwrap();
    let pair = Pair::start(&Endpoint { url: format!("{scheme}://{}", wire.addr), ..minio.endpoint.clone() }, "").await;
    let bucket = &pair.replicate(false).await;
    let received = async |field: &str| {
        let status: serde_json::Value = serde_json::from_str(&pair.ams.until_succeeds("status -o json").await).unwrap();
        status["received"]["peers"][0][field].as_u64()
    };
    let started_at = SystemClock.now_millis();
    wait::until("the time advances", async || received("until").await > Some(started_at)).await;
    wire.set(LineState::Silent);
    put(&minio.endpoint.client().await, bucket, "unseen", "text").await;
    let written_at = SystemClock.now_millis();
    wait::until("fra has answered again", async || received("heard_at").await > Some(written_at + 2_000)).await;
    assert!(received("until").await <= Some(written_at));
}

#[tokio::test]
#[ignore = "release: waits for scans, and needs MinIO"]
async fn a_lost_event_costs_only_time_and_verify_does_not_rely_on_events() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let proxy = Proxy::start(&minio.endpoint).await;
    proxy.set(|request| request.has("events").then_some(Fault::Blank));
    let pair = Pair::start(&proxy.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    let bucket = &pair.replicate(false).await;
    let direct = minio.endpoint.client().await;

    // The scan that follows the start of the event feed can find an early write, for which no event was due.
    for _ in 0..5 {
        put(&direct, bucket, "a", "found by verify").await;
        // An event counts as lost after five seconds.
        tokio::time::sleep(Duration::from_millis(5100)).await;
        fra.until_succeeds(&format!("rule verify {bucket}-to-ams")).await;
        if fra.status().await.unwrap_or_default().scans.iter().any(|scan| scan.events_error.is_some()) {
            break;
        }
    }
    assert_eq!(get(&ams.s3, bucket, "a").await.as_deref(), Some("found by verify"));
    assert!(fra.run("status", 1).await.contains("no event has arrived"));
    put(&direct, bucket, "a", "found by the peer's verify").await;
    ams.until_succeeds(&format!("rule verify {bucket}-to-fra")).await;
    ams.until_reads(bucket, "a", Some("found by the peer's verify")).await;

    proxy.set(|request| request.has("events").then_some(Fault::Error(403, "AccessDenied")));
    proxy.cut();
    let lags = |site: &isthmus_report::SiteReport| site.links[0].lag_seconds > Some(0.0);
    fra.until_status("failing events", |site| format!("{:?}", site.scans).contains("AccessDenied") && lags(site)).await;
    assert!(fra.run("status", 1).await.contains("EventsFailing"));
    fra.run("failover plan ams", 2).await;

    fra.edit("rules/site.yaml", "events: Enabled", "events: Disabled\n        scanInterval: 1s");
    fra.until_status("health without events", |site| site.is_healthy() && site.scans[0].events.is_none()).await;
    for text in ["found by a scan", "found by the next scan"] {
        put(&direct, bucket, "a", text).await;
        ams.until_reads(bucket, "a", Some(text)).await;
    }
}

#[tokio::test]
#[ignore = "release: long retry intervals, and needs MinIO"]
async fn an_unreadable_store_is_a_condition_and_deletes_nothing() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let proxy = Proxy::start(&minio.endpoint).await;
    proxy.set(|_| Some(Fault::Html(200)));
    let pair = Pair::start(&proxy.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    fra.until_status("a wrong URL", |site| site.store_error.as_ref().is_some_and(|why| why.contains("S3 API"))).await;
    proxy.heal();
    fra.until_succeeds("status").await;
    fra.edit("rules/site.yaml", "events: Enabled", "scanInterval: 1s");
    let bucket = &pair.replicate(false).await;
    let before = read(&ams.s3, bucket).await;
    let fails_with = async |text: &str| {
        let site = fra
            .until_status(text, |site| {
                format!("{:?}", site.links[0].conditions).contains(text) && site.scans[0].is_failing()
            })
            .await;
        assert!(!site.is_healthy() && site.links[0].lag_seconds.is_none(), "{site:?}");
    };
    for (fault, text) in [
        (Fault::Error(403, "AccessDenied"), "s3:ListBucketVersions"),
        (Fault::Error(400, "ExpiredToken"), "CredentialsExpired"),
        (Fault::Error(503, "SlowDown"), "SlowDown"),
        (Fault::Html(200), "S3 API"),
    ] {
        proxy.set(move |request| request.has("versions").then_some(fault));
        fails_with(text).await;
        fra.run(&format!("rule verify {bucket}-to-ams"), 2).await;
    }
    let failing = format!("isthmus_external_scan_failing{{site=\"fra\",peer=\"\",bucket=\"{bucket}\"}} 1");
    assert!(fra.page("/metrics").await.contains(&failing));
    proxy.heal();

    fra.write("refs/secrets/store-keys/secretAccessKey", "a-wrong-key");
    fails_with("CredentialsInvalid").await;
    put(&ams.s3, bucket, "waiting", "kept").await;
    // Without a Secret, the keys come from the process's environment.
    fra.edit("rules/site.yaml", "credentialsSecretRef: {name: store-keys}", "");
    fra.until_reads(bucket, "waiting", Some("kept")).await;
    fra.until_succeeds("status").await;
    pair.assert_same(bucket).await;
    assert_eq!(read(&ams.s3, bucket).await["existing"], before["existing"]);
}
