//! The states that `failover status` names, judged by what a client gets, and the commands that it offers in them.
use super::emergencies::prepare;
use super::{BUCKET, once, try_put, until_group, until_role};
use crate::failover::traffic::{health, until_health};
use crate::harness::Site;
use crate::harness::mesh::{LineState, Sites};
use serde_json::{Value as Json, json};

async fn with_active_fra() -> Sites {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    prepare(fra, ams, "").await;
    sites.switch(fra, "fra").await;
    until_role(ams, "standby").await;
    sites
}

/// Waits for a state, checks the status and the alert's metric, and returns the action.
async fn until_situation(site: &Site, state: &str, is_writable: bool) -> Json {
    let mut group = until_group(site, |group| group["situation"]["state"] == state).await;
    assert_eq!(group["situation"]["is_writable"], is_writable, "{group:#}");
    site.until_exits("failover status", 1, group["situation"]["message"].as_str().unwrap()).await;

    let metrics = site.metrics().await;
    let gauge = metrics.lines().find(|line| line.starts_with("isthmus_failover_writable{")).expect(&metrics);
    assert_eq!(gauge.rsplit(' ').next().unwrap().parse(), Ok(f64::from(is_writable)), "{gauge}");
    group["situation"]["action"].take()
}

async fn paste(site: &Site, action: &Json) {
    assert_eq!(action["at"], site.name, "{action}");
    site.run(action["command"].as_str().unwrap().strip_prefix("isthmus ").unwrap(), 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn while_the_active_site_resyncs_both_sites_offer_the_switch() {
    let sites = with_active_fra().await;
    let [fra, ams] = sites.first();
    // The resync waits for this link.
    ams.run("rule suspend site:orders:fra", 0).await;
    fra.wipe().await;
    fra.start().await;
    until_health(fra, "write", "Resyncing").await;
    for site in [fra, ams] {
        until_group(site, |group| group["situation"]["action"]["kind"] == "switch").await;
    }
    assert_eq!(until_situation(fra, "resyncing", false).await["command"], "isthmus failover switch ams");
    let action = until_situation(ams, "resyncing", false).await;
    assert_eq!(health(&ams.endpoint, "write").await, "Standby");

    paste(ams, &action).await;
    until_health(ams, "write", "OK").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_standby_that_cannot_connect_refuses_to_force_and_switches_instead() {
    let sites = with_active_fra().await;
    let [fra, ams] = sites.first();
    sites.set_line(ams, fra, LineState::Reset);
    let action = until_situation(ams, "unreachable", true).await;
    assert!(ams.run("failover force --lost fra", 64).await.contains("still connects to this site"));
    assert!(try_put(&once(fra), "acknowledged").await);

    paste(ams, &action).await;
    assert!(ams.has(BUCKET, "acknowledged").await && try_put(&once(ams), "later").await);

    // From the other end, the same cut keeps the new active site's writes away.
    assert!(until_situation(fra, "not_replicating", true).await.is_null());
    assert!(fra.run("failover force --lost ams", 64).await.contains("repair that connection, or stop ams"));
    ams.kill().await;
    paste(fra, &until_situation(fra, "lost", false).await).await;
    assert!(try_put(&once(fra), "last").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_active_site_that_a_third_member_hears_is_not_lost() {
    let sites = Sites::replicated(3).await;
    let [fra, ams, waw] = sites.first();
    prepare(fra, ams, "").await;
    waw.run("failover allow", 0).await;
    sites.switch(fra, "fra").await;
    fra.until_succeeds("failover status").await;

    sites.partition(fra, ams);
    until_group(ams, |group| group["members"][1]["line"] == "relayed").await;
    assert!(until_situation(ams, "unreachable", true).await.is_null());
    assert!(ams.run("failover force --lost fra", 64).await.contains("another member still hears from fra"));
    assert!(try_put(&once(fra), "acknowledged").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_active_site_that_returns_empty_with_other_buckets_is_told_to_match_the_roles() {
    let sites = with_active_fra().await;
    let [fra, ams] = sites.first();
    fra.wipe().await;
    fra.remove_resource("failovergroup", "site");
    let declare = |excluded: &[&str]| {
        let buckets = json!({"include": ["*"], "exclude": excluded});
        fra.write_resource(
            "FailoverGroup",
            "site",
            json!({"siteRef": {"name": "fra"}, "peers": ["ams"], "buckets": buckets}),
        );
    };
    declare(&["logs"]);
    fra.start().await;
    for site in [fra, ams] {
        until_situation(site, "members_differ", false).await;
        let status = site.run("failover status", 1).await;
        assert!(status.contains("fra has other buckets in the group; to match ams"), "{status}");
    }

    declare(&[]);
    until_health(fra, "write", "OK").await;
}
