//! A rule whose options cannot take effect refuses the writes that they cover.
use super::reports::until_metric;
use super::s3::{BUCKET, Failure, content, status};
use super::sites::Sites;
use super::{decided_by, synchronous};
use crate::harness::{Layout, Site};
use serde_json::json;
use std::fs;

/// Waits until a write under `wal/` is refused because its rule is not in effect.
async fn until_refused(site: &Site, is_conditional: bool) {
    let put =
        || site.orders().put("wal/probe", &content("body", 10)).set_if_none_match(is_conditional.then(|| "*".into()));
    let is_refusal = |failure: Failure| failure.status == 503 && failure.message.contains("invalid or lacks a Peer");
    site.until("writes are refused", async || put().send().await.map_err(Failure::from).is_err_and(is_refusal)).await;
}

async fn until_accepted(site: &Site) {
    site.until("writes succeed", async || site.orders().put("wal/probe", &content("body", 10)).send().await.is_ok())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_synchronous_rule_refuses_the_writes_under_its_prefix() {
    let invalid = json!({"filter": {"prefix": "wal/"}, "synchronous": {"peers": "One", "timeout": 10}});
    let sites = Sites::write(&[Layout::OneProcess; 2], invalid.clone()).await;
    let [fra, _] = sites.pair();
    let body = content("body", 10);
    fra.spawn_all();
    until_refused(fra, false).await;
    assert_eq!(status(fra.orders().put("wal/refused", &body).send().await), 503);
    // The peer never starts, so it cannot say that this site is new.
    fra.until_succeeds("failover confirm --accept-incomplete").await;
    assert!(fra.orders().keys("wal/refused").await.is_empty());
    fra.orders().write_object("other", &body).await;
    assert_eq!(status(fra.s3.get_bucket_replication().bucket(BUCKET).send().await), 404);
    fra.until_reason(|it| it.synchronous, "RuleNotInEffect").await;
    until_metric(fra, "rule_synchronous_available", "", 0).await;

    // The earlier version that stays active from here on lacks the option.
    sites.set_options(fra, &json!({}));
    until_accepted(fra).await;
    sites.set_options(fra, &invalid);
    until_refused(fra, false).await;
    sites.set_options(fra, &synchronous("Two", "10s", "Continue"));
    until_accepted(fra).await;
    let malformed = format!("spec:\n  bucket: {BUCKET}\n  synchronous: {{peers: One\n");
    fs::write(fra.dir.join("rules/malformed.yaml"), malformed).unwrap();
    until_refused(fra, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rule_refuses_writes_without_a_peer_that_it_needs() {
    let sites = Sites::start_as(&[Layout::OneProcess; 3], decided_by("fra")).await;
    let [fra, ams] = sites.pair();
    let body = content("body", 10);
    fs::remove_file(fra.dir.join("rules/Peer-nyc.yaml")).unwrap();
    until_refused(fra, true).await;
    assert_eq!(status(ams.orders().put("lock", &body).if_none_match("*").send().await), 503);
    let complete = fra.orders().upload("lock", std::slice::from_ref(&body)).await;
    assert_eq!(status(complete.if_none_match("*").send().await), 503);
    assert!(fra.orders().keys("lock").await.is_empty());
    fra.orders().write_object("unconditional", &body).await;

    sites.set_options(fra, &synchronous("All", "60s", "Fail"));
    until_refused(fra, false).await;
    sites.set_options(fra, &synchronous("One", "5s", "Fail"));
    until_accepted(fra).await;
    fs::remove_file(fra.dir.join("rules/Peer-ams.yaml")).unwrap();
    until_refused(fra, false).await;
    sites.set_options(fra, &decided_by("fra"));
    until_accepted(fra).await;
    assert_eq!(status(fra.orders().put("lock", &body).if_none_match("*").send().await), 503);
}
