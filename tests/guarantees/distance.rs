//! Replication over pooled connections between real processes, and what the operator sees of it.
use super::s3::{BUCKET, MIB, content};
use super::sites::Sites;
use crate::harness::{self, Layout, Site};
use aws_sdk_s3::types::ServerSideEncryption;
use serde_json::{Value as Json, json};
use test_support::data::noise;

async fn transport(site: &Site) -> Json {
    let output = site.cli(&["peer", "explain", "ams", "-o", "json"]).await;
    serde_json::from_slice::<Json>(&output.stdout).map_or(Json::Null, |report| report[0]["transport"].clone())
}

#[tokio::test]
#[ignore = "release: large objects"]
async fn objects_of_every_kind_reach_two_distant_sites_through_a_kill() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::OneProcess, Layout::FourNodes], json!({})).await;
    let [fra, ams] = sites.pair();
    let mut written = Vec::new();
    for (key, size) in [("inline", 300_000), ("streamed", 3 * MIB), ("chunked", 20 * MIB)] {
        let body = noise(size);
        written.push((key.to_owned(), fra.orders().write_object(key, &body).await, body.clone()));
        let key = format!("encrypted/{key}");
        let encrypted =
            fra.orders().put(&key, &body).server_side_encryption(ServerSideEncryption::Aes256).send().await.unwrap();
        written.push((key, encrypted.version_id.unwrap(), body));
    }
    fra.until("a pool is open", async || transport(fra).await["connections"].as_u64() > Some(2)).await;
    ams.kill().await;
    ams.spawn_all();
    for peer in &sites.all[1..] {
        fra.until_succeeds(&format!("peer explain {}", peer.name)).await;
        peer.until_serving().await;
        for (key, version, body) in &written {
            peer.orders().assert_has(key, version, body).await;
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_link_can_be_measured_and_a_configured_limit_holds_and_is_named() {
    let sites = Sites::start(json!({})).await;
    let [fra, _] = sites.pair();
    let measured = harness::text(&fra.cli(&["peer", "explain", "ams", "--measure", "2"]).await);
    assert!(measured.starts_with("MEASURED") && measured.contains("\nLimited by"), "{measured}");
    let explained = harness::text(&fra.cli(&["peer", "explain", "ams"]).await);
    assert!(explained.contains("\nBacklog sent in"), "{explained}");
    assert!(fra.run_failing("peer explain nobody --measure").await.contains("not a peer site"));

    sites.set_options(fra, &json!({"bandwidthLimit": "200Ki"}));
    fra.until("the limit applies", async || {
        if fra.try_run("peer explain ams").await.0 == 0 {
            fra.orders().write_object("slow", &noise(8 * MIB)).await;
        }
        let report = transport(fra).await;
        let is_within = report["sent_bytes_per_second"].as_f64().is_some_and(|rate| (1e5..3e5).contains(&rate));
        let left = report["backlog_seconds"].as_f64().unwrap_or_default();
        report["limit"] == "rule_bandwidth" && is_within && (20.0..90.0).contains(&left)
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_new_write_overtakes_the_existing_objects_of_a_new_rule_without_order() {
    let sites = Sites::write(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.pair();
    std::fs::remove_file(fra.dir.join(format!("rules/ReplicationRule-{BUCKET}.yaml"))).unwrap();
    sites.all.iter().for_each(Site::spawn_all);
    sites.until_ready().await;
    for number in 0..60 {
        fra.orders().write_object(&format!("old/{number}"), &noise(20_000)).await;
    }
    sites.set_options(fra, &json!({"ordering": "PerKey", "destinations": [{"peer": "ams", "bandwidthLimit": "20Ki"}]}));
    ams.until("the backfill has begun", async || !ams.orders().keys("old/").await.is_empty()).await;
    fra.orders().write_object("new", &content("new", 100)).await;
    ams.until("the new object is there", async || !ams.orders().keys("new").await.is_empty()).await;
    assert!(ams.orders().keys("old/").await.len() < 60);

    fra.kill().await;
    sites.set_options(fra, &json!({}));
    fra.spawn_all();
    ams.until("the backfill is complete", async || ams.orders().keys("old/").await.len() == 60).await;
    fra.until_succeeds("peer explain ams").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_limits_of_the_peer_and_the_site_are_named() {
    let sites = Sites::start(json!({})).await;
    let [fra, _] = sites.pair();
    for (file, setting, limit) in [
        ("rules/Peer-ams.yaml", "bandwidthLimit: 100Ki", "peer_bandwidth"),
        ("rules/site.yaml", "bandwidthLimit: 100Ki", "site_bandwidth"),
        ("rules/site.yaml", "maxConcurrentTransfers: 1", "transfers"),
    ] {
        let limited = format!("spec:\n  {setting}\n");
        fra.edit(file, "spec:\n", &limited);
        fra.until(limit, async || {
            let objects = ["a", "b", "c", "d"].map(|key| (key, noise(50_000)));
            futures::future::join_all(objects.each_ref().map(|(key, body)| fra.orders().write_object(key, body))).await;
            transport(fra).await["limit"] == limit
        })
        .await;
        fra.edit(file, &limited, "spec:\n");
    }
    fra.run(&format!("rule suspend {BUCKET}"), 0).await;
    fra.until("a backlog that is not sent has no known limit", async || {
        fra.orders().write_object("waits", &noise(50_000)).await;
        let report = transport(fra).await;
        report["limit"] == "unknown" && report["backlog_seconds"].is_null()
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_measurement_stops_on_ctrl_c_and_says_when_the_peer_is_down() {
    let sites = Sites::write(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.pair();
    fra.edit("rules/site.yaml", "spec:\n", "spec:\n  bandwidthLimit: 500Ki\n");
    sites.all.iter().for_each(Site::spawn_all);
    sites.until_ready().await;
    let rate = async || transport(fra).await["sent_bytes_per_second"].as_f64();
    let since = std::time::Instant::now();
    let command = fra.command(&["peer", "explain", "ams", "--measure", "90"]).spawn().unwrap();
    fra.until("test data flows", async || rate().await > Some(1e5)).await;
    tokio::process::Command::new("kill").args(["-INT", &command.id().unwrap().to_string()]).status().await.unwrap();
    let output = command.wait_with_output().await.unwrap();
    fra.until("the test data ends", async || rate().await.is_some_and(|rate| rate < 2e4)).await;
    assert!(since.elapsed().as_secs() < 90);
    assert!(harness::text(&output).contains("interrupted"), "{output:?}");

    ams.kill().await;
    fra.until_status("the peer is down", |site| !site.peers[0].is_up).await;
    assert!(fra.run_failing("peer explain ams --measure").await.contains("UNREACHABLE  ams"));
}
