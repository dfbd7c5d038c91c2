//! Tests that a removed site and a replaced key stay out, also at a member that was away or is restored.
use super::membership::{assert_says, command_in, join, text_of};
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site};
use crate::wait;
use isthmus_report::site_replication::MemberReport;
use std::fs;

/// Stops a site and copies its directory.
async fn snapshot(site: &Site) {
    site.kill().await;
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg("-a").arg(&site.dir).arg(site.dir.with_extension("snapshot")).status().unwrap().success());
}

async fn restore(site: &Site) {
    site.kill().await;
    fs::rename(&site.dir, site.dir.with_extension("replaced")).unwrap();
    fs::rename(site.dir.with_extension("snapshot"), &site.dir).unwrap();
    site.start().await;
}

async fn until_linked(one: &Site, other: &Site) {
    one.until_member(other.name, MemberReport::is_in_sync).await;
    other.until_member(one.name, MemberReport::is_in_sync).await;
}

async fn until_removed(site: &Site, peer: &str) {
    wait::until("the Peer is removed", async || text_of(site, &format!("rules/peer-{peer}.yaml")).is_empty()).await;
}

/// Starts three members that share the bucket `media`.
async fn group() -> Sites {
    let sites = Sites::start(3).await;
    let [fra, ams, waw] = sites.first();
    fra.create_bucket("media").await;
    for (site, one, other) in [(fra, "ams", "waw"), (ams, "fra", "waw"), (waw, "fra", "ams")] {
        site.run(&format!("replicate --all --with {one} --with {other} --no-wait"), 0).await;
    }
    sites.until_in_sync().await;
    sites
}

async fn has_user(site: &Site, name: &str) -> bool {
    site.run("user list", 0).await.contains(name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_removal_reaches_a_member_that_was_cut_off_or_restored_until_a_new_invitation() {
    let sites = group().await;
    let [fra, ams, waw] = sites.first();
    snapshot(ams).await;
    ams.start().await;
    sites.until_in_sync().await;
    sites.isolate(fra);
    fra.run("peer remove waw", 1).await;
    fra.run("user add newcomer", 0).await;
    fra.put("media", "later").await;
    sites.heal();
    until_removed(ams, "waw").await;
    ams.run("peer remove waw", 0).await;

    waw.run("user add outsider", 0).await;
    waw.run("peer remove fra", 1).await;
    restore(ams).await;
    until_removed(ams, "waw").await;
    ams.until_has("media", "later").await;
    until_linked(fra, ams).await;
    assert!(!has_user(fra, "outsider").await && !has_user(waw, "newcomer").await);
    assert!(!waw.has("media", "later").await);

    waw.run("peer remove ams", 1).await;
    join(fra, waw, "--all").await;
    until_linked(ams, waw).await;
    until_linked(fra, ams).await;
    assert!(waw.has("media", "later").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_missing_link_is_named_and_a_site_that_all_have_dropped_stays_out() {
    let sites = group().await;
    let [fra, ams, waw] = sites.first();
    waw.kill().await;
    fra.run("replicate --all --stop --with waw", 1).await;
    fra.until_degraded("no link to waw, but ams still relays").await;
    snapshot(ams).await;
    ams.start().await;
    ams.run("replicate --all --stop --with waw", 1).await;
    let ledger = "refs/configmaps/isthmus-peers/membership.json";
    wait::until("fra knows that all agree", async || text_of(fra, ledger).contains("waw")).await;
    restore(ams).await;
    until_removed(ams, "waw").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_missed_the_replacement_of_a_site_connects_to_the_new_one() {
    let sites = group().await;
    let [fra, ams, waw] = sites.first();
    tokio::join!(ams.kill(), waw.kill());
    fra.run("peer remove waw", 1).await;
    let successor = Site::create(&waw.dir.with_extension("new"), "waw", Layout::OneProcess).await;
    successor.start().await;
    join(fra, &successor, "--all").await;
    ams.start().await;
    until_linked(ams, &successor).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_archive_keeps_its_window_whatever_its_source_does() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("media").await;
    ams.run("replicate --all --from fra --history-window 365d --no-wait", 0).await;
    let started = fra.run("replicate --all --to ams --history-window 30d --no-wait", 0).await;
    assert_says(&ams.run(&command_in(&started), 0).await, &["after 365d"]);
    for command in ["replicate --all --stop", "peer remove ams"] {
        assert_says(&fra.run(command, 1).await, &["an archive keeps its resources"]);
        assert_says(&text_of(ams, "rules/sitereplication-from-fra.yaml"), &["365d"]);
    }
    ams.until_degraded("fra").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_replaced_key_stops_working_at_every_peer() {
    let sites = group().await;
    let [fra, ams, waw] = sites.first();
    snapshot(fra).await;
    fra.start().await;
    waw.kill().await;
    for _ in 0..2 {
        assert_says(&fra.run("peer rotate-key", 1).await, &["refused at: ams", "waw may still accept"]);
    }
    waw.start().await;
    until_linked(fra, waw).await;
    fra.run("peer rotate-key", 0).await;
    ams.until_logged("no longer trusted").await;
    until_linked(fra, ams).await;
    fra.put("media", "new-key").await;
    ams.until_has("media", "new-key").await;

    // The snapshot has the first key.
    restore(fra).await;
    let is_refused = |error: &Option<String>| error.as_ref().is_some_and(|error| error.contains("alert"));
    fra.until_status("both peers refuse", |it| it.peers.iter().filter(|it| is_refused(&it.last_error)).count() == 2)
        .await;
    let removed = ams.run("peer remove fra", 1).await;
    assert!(removed.contains("peer-fra.yaml") && !removed.contains("sitereplication-sites.yaml"), "{removed}");
}
