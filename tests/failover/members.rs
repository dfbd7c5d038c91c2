//! Sites that join a group, stay outside it or stop replicating, and a member that returns after a failover that it has missed.
use super::emergencies::prepare;
use super::{BUCKET, once, pair, try_put, until_group, until_role};
use crate::failover::traffic::until_health;
use crate::harness::mesh::Sites;
use crate::harness::pair::{Pair, assert_contains, create, put, until_has};
use crate::harness::{Layout, Site};
use crate::wait::until;
use serde_json::json;

/// Starts three sites, of which `fra` and `ams` replicate everything and have a group.
async fn two_members_and_a_stranger() -> Sites {
    let sites = Sites::start(3).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({}));
    ams.share(&["fra"], json!({}));
    prepare(fra, ams, "").await;
    sites
}

/// Adds `waw` to the site replication, and waits until every site lists the other two in its group.
async fn join_waw(sites: &Sites) {
    sites.replicate_all().await;
    for site in &sites.all {
        until_group(site, |group| group["members"][2].is_object() && group["problems"] == json!([])).await;
    }
}

async fn assert_waits_for_confirmation(site: &Site) {
    site.until_prints("failover status", &["`isthmus failover confirm`"]).await;
    assert!(!try_put(&once(site), "refused").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_was_replaced_while_all_were_active_does_not_return_as_a_second_one() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    prepare(fra, ams, "").await;
    fra.kill().await;
    ams.run("failover force --lost fra", 0).await;

    sites.isolate(fra);
    fra.start().await;
    assert_waits_for_confirmation(fra).await;
    sites.heal();
    until_role(fra, "standby").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_joins_is_waited_for_and_can_force_a_failover() {
    let sites = two_members_and_a_stranger().await;
    let [fra, ams, waw] = sites.first();
    sites.switch(fra, "fra").await;
    join_waw(&sites).await;

    waw.kill().await;
    fra.restart().await;
    assert_waits_for_confirmation(fra).await;
    waw.start().await;
    until_health(fra, "write", "OK").await;

    sites.until_ready_to_switch().await;
    fra.kill().await;
    waw.run("failover force --lost fra", 0).await;
    waw.put(BUCKET, "forced").await;
    ams.until_has(BUCKET, "forced").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_joins_while_all_are_active_can_be_switched_to() {
    let sites = two_members_and_a_stranger().await;
    let [fra, ams, waw] = sites.first();
    join_waw(&sites).await;
    sites.switch(waw, "waw").await;
    assert!(try_put(&once(waw), "accepted").await && !try_put(&once(fra), "refused").await);

    // The group ends with its last resource.
    sites.until_ready_to_switch().await;
    waw.run("failover active-active", 0).await;
    for site in [fra, ams] {
        until_role(site, "active").await;
        site.run("failover deny", 0).await;
    }
    waw.until_prints("failover status", &["in no failover group"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_that_only_allows_failovers_does_not_become_a_standby_of_another_group() {
    let sites = two_members_and_a_stranger().await;
    let [fra, _, waw] = sites.first();
    sites.switch(fra, "fra").await;
    waw.run("failover allow fra", 0).await;
    until_group(waw, |group| group["unfenced"] == json!(["fra"])).await;
    waw.create_bucket("local").await;
    waw.run("failover deny", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn replication_to_a_standby_cannot_be_stopped_unnoticed() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    prepare(fra, ams, "").await;
    sites.switch(fra, "fra").await;
    until_role(ams, "standby").await;
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        let refusal = site.run_failing("replicate --all --stop").await;
        assert_contains(&refusal, &["ams is a standby of fra", "isthmus failover active-active"]);
        site.run_failing(&format!("peer remove {peer}")).await;
        assert_contains(&site.run_failing("replicate --all --exclude * --no-wait").await, &["ams is a standby of fra"]);
        for excluded in [BUCKET, "future", "future-*"] {
            let refusal = site.run_failing(&format!("replicate --all --exclude {excluded} --no-wait")).await;
            assert_contains(&refusal, &["ams is a standby of fra", "isthmus failover active-active"]);
        }
    }
    fra.put(BUCKET, "second").await;
    ams.until_has(BUCKET, "second").await;

    for site in [fra, ams] {
        site.remove_resource("SiteReplication", "all");
    }
    for site in [fra, ams] {
        site.until_exits("status", 1, "the standby ams receives nothing").await;
    }
    ams.run("failover active-active", 0).await;
    assert!(try_put(&once(ams), "accepted").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_standby_reports_that_the_active_site_has_suspended_its_only_rule() {
    let sites = pair([Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    ams.run("failover allow fra", 0).await;
    sites.switch(fra, "fra").await;
    until_role(ams, "standby").await;
    assert_contains(&ams.run_failing("peer revoke fra orders").await, &["ams is a standby of fra"]);
    fra.run("rule suspend orders", 0).await;
    ams.until_exits("failover status", 1, "stopped or suspended at fra").await;
    fra.run("rule resume orders", 0).await;
    ams.until_succeeds("failover status").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_only_rule_to_a_standby_cannot_be_removed() {
    let pair = Pair::start().await;
    create(&pair.fra.s3, "photos", "first").await;
    pair.run("fra", "replicate photos --with ams", 0);
    pair.run("fra", "failover allow ams", 0);
    pair.run("ams", "failover allow fra", 0);
    until("ams is a standby", async || pair.output("fra", "failover switch fra").contains("SWITCHED")).await;

    let refusal = pair.run("fra", "rule remove photos-to-ams", 64);
    assert_contains(&refusal, &["ams is a standby of fra", "isthmus failover active-active"]);
    put(&pair.fra.s3, "photos", "still-sent").await;
    until_has(&pair.ams.s3, "photos", "still-sent", true).await;
}
