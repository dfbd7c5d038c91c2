//! Sites that were away for a moment, and may have been replaced: pauses, changes of the primary and differing bucket lists.
use super::emergencies::prepare;
use super::{BUCKET, once, pair, try_put, until_group, until_role};
use crate::failover::traffic::until_health;
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site};
use futures::future::join_all;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

/// Stops the store, which is the site's last process, for a while.
async fn pause(site: &Site, meanwhile: impl Future<Output = ()>) {
    let store = site.processes.last().unwrap();
    store.signal("-STOP").await;
    meanwhile.await;
    store.signal("-CONT").await;
}

/// Makes `fra` the active site, with confirmed starts.
async fn confirming(layout: Layout) -> Sites {
    let sites = Sites::start_as(&[layout, Layout::OneProcess]).await;
    sites.replicate_all().await;
    let [fra, ams] = sites.first();
    prepare(fra, ams, "").await;
    sites.switch(fra, "fra").await;
    until_role(ams, "standby").await;
    sites
}

async fn replaced_during_a_pause(layout: Layout) {
    let sites = confirming(layout).await;
    let [fra, ams] = sites.first();
    let client = once(fra);
    fra.processes.last().unwrap().signal("-STOP").await;

    let writes = join_all(["a", "b", "c", "d"].map(|key| try_put(&client, key)));
    let force = pause(fra, async { drop(ams.run("failover force --lost fra", 0).await) });
    let (acknowledged, ()) = tokio::join!(writes, force);
    assert_eq!(acknowledged, [false; 4]);
    until_role(fra, "standby").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_was_replaced_during_a_pause_acknowledges_none_of_the_writes_in_its_sockets() {
    tokio::join!(replaced_during_a_pause(Layout::OneProcess), replaced_during_a_pause(Layout::SeparateRoles));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_a_long_pause_needs_a_confirmation_and_a_member_gives_it() {
    let sites = confirming(Layout::OneProcess).await;
    let [fra, ams] = sites.first();
    pause(fra, sleep(Duration::from_secs(6))).await;
    fra.put(BUCKET, "confirmed-by-a-member").await;

    ams.kill().await;
    pause(fra, sleep(Duration::from_secs(1))).await;
    assert!(try_put(&once(fra), "after-a-short-pause").await);

    pause(fra, sleep(Duration::from_secs(6))).await;
    assert!(!try_put(&once(fra), "refused").await);
    fra.until_exits("failover status", 1, "has woken from a pause").await;
    fra.run("failover confirm", 0).await;
    assert!(try_put(&once(fra), "confirmed-by-an-operator").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: four nodes and their elections"]
async fn a_planned_move_of_the_primary_keeps_the_confirmation_but_its_death_does_not() {
    let sites = confirming(Layout::FourNodes).await;
    let [fra, ams] = sites.first();
    ams.kill().await;
    for node in ["node1", "node2"] {
        fra.until_succeeds(&format!("storage move-primary {node}")).await;
        until_health(fra, "write", "OK").await;
        fra.put(BUCKET, node).await;
    }

    until_role(fra, "active").await;
    fra.processes[1].kill().await;
    fra.until_exits("failover status", 1, "isthmus failover confirm").await;
    assert!(!try_put(&once(fra), "refused").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_lost_site_with_other_buckets_steps_down_only_for_those_that_it_has_agreed_to() {
    let sites = pair([Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("scratch").await;
    fra.run("failover allow ams --exclude scratch", 0).await;
    ams.run("failover allow fra", 0).await;
    fra.kill().await;
    ams.run("failover force --lost fra", 0).await;

    fra.start().await;
    until_role(fra, "standby").await;
    assert!(!try_put(&once(fra), "refused").await);
    fra.put("scratch", "accepted").await;

    fra.until_exits("failover status", 1, "isthmus failover allow --include '*'").await;
    fra.run("failover allow --include *", 0).await;
    until_group(fra, |group| group["problems"] == json!([])).await;
}
