//! Tests the replication state that S3 clients see: `x-amz-replication-status` and `GetBucketReplication`.
use crate::harness::fleet::s3::{Miss, miss};
use crate::harness::fleet::shape::{Shape, Way};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::{Site, rewrite};
use crate::wait::until;
use aws_sdk_s3::types::{Destination, ReplicationConfiguration, ReplicationRule, ReplicationRuleStatus};
use std::fs;

async fn put(site: &Site, key: &str) -> String {
    site.s3().put(key, "bytes".into()).await.expect("an acknowledged put")
}

/// The status in the answer to HEAD; empty if there is none.
async fn status(site: &Site, key: &str) -> String {
    let head = site.s3().client.head_object().bucket(BUCKET).key(key).send().await.expect("the object exists");
    head.replication_status.map(|status| status.as_str().to_owned()).unwrap_or_default()
}

async fn until_status(site: &Site, key: &str, wanted: &str) {
    until(&format!("{key} is {wanted:?}"), async || status(site, key).await == wanted).await;
}

async fn rules(site: &Site) -> Result<Vec<ReplicationRule>, Miss> {
    let answer = site.s3().client.get_bucket_replication().bucket(BUCKET).send().await.map_err(miss)?;
    Ok(answer.replication_configuration.expect("a configuration").rules)
}

/// Writes the rule of site `fra`, and waits until clients see it as `is_shown` expects.
async fn set_rule(fra: &Site, spec: &str, is_shown: impl Fn(&[ReplicationRule]) -> bool) {
    let head = "apiVersion: replication.isthmus.dev/v1alpha1\nkind: ReplicationRule\nmetadata: {name: orders}";
    let text = format!("{head}\nspec: {{siteRef: {{name: fra}}, bucket: {BUCKET}, {spec}}}\n");
    fs::write(fra.dir.join("rules/rule.yaml"), text).expect("write the rule");
    until(spec, async || rules(fra).await.is_ok_and(|rules| is_shown(&rules))).await;
}

/// Site `fra` with these other sites as its peers. It sends the keys under `a/` to them.
async fn sending_to(peers: &[&'static str]) -> Fleet {
    let ways = (1..=peers.len()).map(|to| Way { from: 0, to, prefix: "" }).collect();
    let fleet = Fleet::write_as(&[&["fra"], peers].concat(), 4, Shape { ways, relays: false }).await;
    rewrite(&fleet.sites[0].dir.join("rules/rule.yaml"), "  forward:", "  filter: {prefix: a/}\n  forward:");
    futures::future::join_all(fleet.sites.iter().map(|site| site.start())).await;
    fleet
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_version_is_completed_only_while_every_peer_has_its_present_state() {
    let fleet = sending_to(&["ams", "waw"]).await;
    let [fra, ams, waw] = &fleet.sites[..] else { unreachable!("three sites") };
    let id = put(fra, "a/1").await;
    put(fra, "a/untouched").await;
    put(fra, "b/1").await;
    until_status(fra, "a/1", "COMPLETED").await;
    assert_eq!([status(ams, "a/1").await, status(waw, "a/1").await], ["REPLICA", "REPLICA"]);
    let got = fra.s3().client.get_object().bucket(BUCKET).key("a/1").send().await.expect("the object exists");
    assert_eq!(got.replication_status.expect("GET shows it too").as_str(), "COMPLETED");
    assert_eq!(status(fra, "b/1").await, "");
    until_status(fra, "a/untouched", "COMPLETED").await;

    waw.kill().await;
    let tags = [("colour".to_owned(), "red".to_owned())].into();
    fra.s3().tag("a/1", &id, &tags).await.expect("acknowledged");
    until("one peer has the tags", async || ams.s3().tags("a/1", &id).await.is_ok_and(|there| there == tags)).await;
    assert_eq!(status(fra, "a/1").await, "PENDING");
    fra.stop().await;
    fra.start().await;
    assert_eq!([status(fra, "a/1").await, status(fra, "a/untouched").await], ["PENDING", "COMPLETED"]);

    // The link is past b/1 when the rule begins to cover it.
    let is_wide = |rule: &ReplicationRule| rule.filter().is_some_and(|filter| filter.prefix() == Some(""));
    let spec = "destinations: [{peer: ams}, {peer: waw}], replicate: {versionDeletes: Enabled}";
    set_rule(fra, spec, |rules| rules.iter().all(is_wide)).await;
    until_status(fra, "a/untouched", "COMPLETED").await;
    assert_eq!(status(fra, "b/1").await, "PENDING");
    waw.start().await;
    until_status(fra, "b/1", "COMPLETED").await;
    assert_eq!(status(waw, "b/1").await, "REPLICA");
    until_status(fra, "a/1", "COMPLETED").await;
    assert_eq!(waw.s3().tags("a/1", &id).await.expect("the version is there"), tags);
    fleet.no_alarm();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: long retry intervals"]
async fn a_refused_version_fails_alone_once_skipped_and_one_that_is_never_sent_has_no_status() {
    let fleet = sending_to(&["ams"]).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    ams.stop().await;
    rewrite(&ams.dir.join("rules/peer-fra.yaml"), "origins:", "prefix: a/open/, origins:");
    ams.start().await;
    put(fra, "a/refused").await;
    put(fra, "a/open/later").await;
    put(fra, "old").await;
    until_status(fra, "a/refused", "FAILED").await;
    assert_eq!(status(fra, "a/open/later").await, "PENDING");
    fra.run("rule skip orders", 0).await;
    until_status(fra, "a/open/later", "COMPLETED").await;

    let spec = "destinations: [{peer: ams}], replicate: {existingObjects: Disabled}";
    let skips = |rule: &ReplicationRule| rule.existing_object_replication().unwrap().status().as_str() == "Disabled";
    set_rule(fra, spec, |rules| skips(&rules[0])).await;
    until_status(fra, "old", "").await;
    put(fra, "a/open/new").await;
    until_status(fra, "a/open/new", "COMPLETED").await;
    fra.stop().await;
    fra.start().await;
    put(fra, "a/open/newest").await;
    until_status(fra, "a/open/newest", "COMPLETED").await;
    for (key, wanted) in [("old", ""), ("a/open/new", "COMPLETED"), ("a/refused", "FAILED")] {
        assert_eq!(status(fra, key).await, wanted, "{key} after a restart");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_replication_configuration_follows_the_rules_and_cannot_be_changed_by_clients() {
    let fleet = sending_to(&["ams"]).await;
    let fra = &fleet.sites[0];
    let spec = "priority: 7, suspend: true, filter: {prefix: a/, tags: {copy: always}}, \
                destinations: [{peer: ams, bucket: archive}], replicate: {deleteMarkers: Disabled}";
    set_rule(fra, spec, |rules| rules[0].priority() == Some(7)).await;
    let [rule] = &rules(fra).await.expect("there are rules")[..] else { panic!("one rule") };
    assert_eq!((rule.id(), rule.status().as_str()), (Some("orders/ams"), "Disabled"));
    assert_eq!(rule.destination().unwrap().bucket(), "arn:aws:s3:::archive");
    assert_eq!(rule.delete_marker_replication().unwrap().status().unwrap().as_str(), "Disabled");
    assert_eq!(rule.existing_object_replication().unwrap().status().as_str(), "Enabled");
    let and = rule.filter().unwrap().and().unwrap();
    assert_eq!((and.prefix(), and.tags()[0].key(), and.tags()[0].value()), (Some("a/"), "copy", "always"));
    let id = put(fra, "a/1").await;
    assert_eq!(status(fra, "a/1").await, "");
    fra.s3().tag("a/1", &id, &[("copy".to_owned(), "always".to_owned())].into()).await.expect("acknowledged");
    assert_eq!(status(fra, "a/1").await, "PENDING");

    let destination = Destination::builder().bucket("arn:aws:s3:::other").build().unwrap();
    let rule = ReplicationRule::builder().status(ReplicationRuleStatus::Enabled).destination(destination);
    let configuration = ReplicationConfiguration::builder().role("role").rules(rule.build().unwrap()).build().unwrap();
    let client = fra.s3().client;
    let set = client.put_bucket_replication().bucket(BUCKET).replication_configuration(configuration).send().await;
    let deleted = client.delete_bucket_replication().bucket(BUCKET).send().await;
    for refusal in [set.map(drop).map_err(miss), deleted.map(drop).map_err(miss)] {
        let text = format!("{refusal:?}");
        assert!(text.contains("InvalidBucketState") && text.contains("ReplicationRule resource"), "{text}");
    }

    fra.stop().await;
    fs::remove_file(fra.dir.join("rules/rule.yaml")).expect("remove the rule");
    fra.start().await;
    let is_not_found = |why: &str| why.starts_with("ReplicationConfigurationNotFoundError");
    until("the rule is gone", async || matches!(rules(fra).await, Err(Miss::Refused(404, why)) if is_not_found(&why)))
        .await;
    assert_eq!(status(fra, "a/1").await, "");
}
