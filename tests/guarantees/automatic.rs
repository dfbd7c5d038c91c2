//! Conditional writes in two-way buckets whose rules name no deciding site.
use super::conditional::race;
use super::s3::{BUCKET, content, status};
use super::sites::Sites;
use super::within_site;
use crate::harness::{Layout, Site};
use serde_json::json;
use test_support::latency::LineState;

/// Sends one create-only PUT, and returns its status.
async fn try_lock(site: &Site, key: &str) -> u16 {
    status(site.orders().put(key, &content(site.name, 10)).if_none_match("*").send().await)
}

/// Waits until the status of a site prints a takeover, and runs it.
async fn paste_remedy(site: &Site) {
    let mut command = None;
    site.until("the status prints a takeover", async || {
        let message = site.guarantee().await.conditional_writes.unwrap_or_default().message;
        command = message.split_once(": isthmus ").map(|(_, command)| command.to_owned());
        command.is_some()
    })
    .await;
    site.run(&command.expect("the status has printed it"), 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_lock_has_one_holder_without_any_option() {
    let sites = Sites::start_as(&[Layout::OneProcess, Layout::SeparateRoles, Layout::OneProcess], json!({})).await;
    for site in &sites.all {
        site.orders().write_object("plain", &content(site.name, 10)).await;
        assert!(site.status().await.unwrap().guarantees.is_empty(), "plain writes need no role");
    }
    for round in 0..5 {
        race(&sites, &format!("lock/{round}"), 100).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_writing_site_continues_alone_and_the_other_one_after_the_printed_command() {
    let sites = Sites::start(json!({})).await;
    let [fra, ams] = sites.pair();
    ams.orders().create("first", &content("first", 10)).await.unwrap();
    fra.until_decided_by("ams").await;

    sites.set_network(LineState::Reset);
    assert_eq!([try_lock(ams, "second").await, try_lock(fra, "second").await], [200, 503]);
    fra.orders().write_object("plain", &content("plain", 10)).await;

    ams.kill().await;
    paste_remedy(fra).await;
    assert_eq!(try_lock(fra, "third").await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_first_conditional_write_needs_every_site_or_the_printed_command() {
    let sites = Sites::start(json!({})).await;
    let [fra, ams] = sites.pair();
    ams.kill().await;
    assert_eq!(try_lock(fra, "lock").await, 503);
    paste_remedy(fra).await;
    assert_eq!([try_lock(fra, "lock").await, try_lock(fra, "lock").await], [200, 412]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_forced_takeover_covers_a_bucket_without_a_role_even_after_a_restart() {
    let sites = Sites::start(json!({})).await;
    let [fra, ams] = sites.pair();
    fra.orders().write_object("plain", &content("plain", 10)).await;
    ams.kill().await;
    fra.until_status("the peer is down", |it| it.peers.iter().all(|peer| !peer.is_up)).await;
    fra.run("failover take-over ams --force", 0).await;

    fra.restart().await;
    assert!(fra.orders().create("lock", &content("first", 10)).await.is_some());
    assert_eq!(try_lock(fra, "lock").await, 412);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_role_follows_the_clients() {
    let sites = Sites::start(json!({})).await;
    let [fra, ams] = sites.pair();
    fra.orders().create("lock", &content("lock", 10)).await.unwrap();
    ams.until("the role has moved", async || {
        assert_eq!(ams.orders().create("lock", &content("late", 10)).await, None);
        ams.guarantee().await.deciding_site.as_deref() == Some("ams")
    })
    .await;
    ams.until_decided_by("ams").await;
    fra.kill().await;
    assert_eq!([try_lock(ams, "lock").await, try_lock(ams, "other").await], [412, 200]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_chooses_availability_never_waits_and_its_peer_reports_that() {
    let sites = Sites::write(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.pair();
    sites.set_options(ams, &within_site());
    sites.all.iter().for_each(Site::spawn_all);
    sites.until_ready().await;
    fra.orders().create("first", &content("first", 10)).await.unwrap();
    fra.until_reason(|it| it.conditional_writes, "NotExclusive").await;

    sites.set_network(LineState::Reset);
    assert_eq!([try_lock(fra, "lock").await, try_lock(ams, "lock").await], [200, 200]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_replication_can_choose_availability() {
    let sites = Sites::write(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.pair();
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        site.remove_resource("ReplicationRule", BUCKET);
        site.share(&[peer], json!({"accounts": "Disabled", "template": within_site()}));
    }
    sites.all.iter().for_each(Site::spawn_all);
    sites.until_ready().await;
    for site in [fra, ams] {
        site.until_status("the bucket has a link", |it| !it.links.is_empty()).await;
    }

    sites.set_network(LineState::Reset);
    assert_eq!([try_lock(fra, "lock").await, try_lock(ams, "lock").await], [200, 200]);
}
