//! Tests written rules between two filled buckets that have no common past.
use super::verdicts::{grant, send, versioned};
use crate::harness::Site;
use crate::harness::mesh::Sites;
use serde_json::json;

const BUCKET: &str = "backups";

/// Starts two sites whose buckets have one object each. Only `fra` may write to the other's.
async fn filled() -> Sites {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    versioned(&[fra, ams], BUCKET).await;
    for site in [fra, ams] {
        site.put(BUCKET, site.name).await;
    }
    grant(ams, fra, &[BUCKET]).await;
    sites
}

async fn write_rule(site: &Site, peer: &Site) {
    let spec = json!({"siteRef": {"name": site.name}, "bucket": BUCKET, "destinations": [{"peer": peer.name}]});
    site.write_resource("ReplicationRule", BUCKET, spec);
    site.until_status("the rule runs", |report| !report.links.is_empty()).await;
}

/// Waits until the site reports the conflict, and returns the command that it prints.
async fn until_conflict(site: &Site, peer: &Site) -> String {
    let command = format!("bucket resolve {BUCKET} --merge-with {}", peer.name);
    site.until_prints("status", &["no common past", &format!("isthmus {command}")]).await;
    command
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn rules_in_both_directions_merge_only_on_request_which_outlasts_a_restart() {
    let sites = filled().await;
    let [fra, ams] = sites.first();
    grant(fra, ams, &[BUCKET]).await;
    sites.partition(fra, ams);
    tokio::join!(write_rule(fra, ams), write_rule(ams, fra));
    sites.heal();
    until_conflict(ams, fra).await;
    fra.restart().await;
    let command = until_conflict(fra, ams).await;
    for site in [fra, ams] {
        assert_eq!(site.keys(BUCKET).await, [site.name]);
    }

    ams.kill().await;
    fra.run(&command, 0).await;
    fra.restart().await;
    ams.start().await;
    for (site, peer) in [(fra, ams), (ams, fra)] {
        site.until_has(BUCKET, peer.name).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_fan_in_goes_on_while_its_opposite_direction_waits() {
    let sites = filled().await;
    let [fra, ams] = sites.first();
    send(fra, BUCKET, ams, json!({})).await;
    ams.until_has(BUCKET, "fra").await;

    grant(fra, ams, &[BUCKET]).await;
    write_rule(ams, fra).await;
    let command = until_conflict(ams, fra).await;
    fra.put(BUCKET, "later").await;
    ams.until_has(BUCKET, "later").await;
    assert!(!fra.has(BUCKET, "ams").await);

    ams.run(&command, 0).await;
    fra.until_has(BUCKET, "ams").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_first_rule_waits_if_its_mode_or_a_grant_announces_the_opposite_direction() {
    for mode in ["ActiveActive", "OneWay"] {
        let sites = filled().await;
        let [fra, ams] = sites.first();
        if mode == "OneWay" {
            grant(fra, ams, &[BUCKET]).await;
        }
        let to = json!([{"peer": "ams"}]);
        let spec = json!({"siteRef": {"name": "fra"}, "bucket": BUCKET, "mode": mode, "destinations": to});
        fra.write_resource("ReplicationRule", BUCKET, spec);
        let command = until_conflict(fra, ams).await;
        assert_eq!(ams.keys(BUCKET).await, ["ams"], "{mode}");

        fra.run(&command, 0).await;
        ams.until_has(BUCKET, "fra").await;
    }
}
