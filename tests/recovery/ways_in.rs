//! Every way to set up replication gives commit order and permanent deletes, without any option.
use super::window::{force_remove, until_keys};
use crate::harness::Site;
use crate::harness::mesh::Sites;
use crate::harness::servers::get;
use crate::site_replication::membership::assert_says;
use crate::wait;
use aws_sdk_s3::types::{
    Destination, ReplicationConfiguration, ReplicationRule, ReplicationRuleFilter, ReplicationRuleStatus,
};
use futures::future::join_all;
use serde_json::json;
use std::time::Duration;

/// One bucket for each way. The last one belongs to a BucketClass.
const BUCKETS: [&str; 5] = ["by-site", "by-command", "by-s3", "by-rule", "team-ml-runs"];

/// Starts two sites, and waits until `fra` replicates each of [`BUCKETS`] to `ams`.
async fn replicate_in_every_way() -> Sites {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    for bucket in &BUCKETS[..4] {
        fra.run(&format!("bucket add {bucket}"), 0).await;
    }

    fra.run("replicate by-command --with ams", 0).await;
    put_bucket_replication(fra, "by-s3").await;

    // The grant and the peer's bucket outlive the command's rule.
    fra.run("replicate by-rule --to ams", 0).await;
    fra.run("rule remove by-rule-to-ams", 0).await;
    let minimal = json!({"siteRef": {"name": "fra"}, "bucket": "by-rule", "destinations": [{"peer": "ams"}]});
    fra.write_resource("ReplicationRule", "minimal", minimal);

    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        site.run(&format!("replicate --all --include by-site --with {peer} --no-wait"), 0).await;
        site.write_class(&[peer], json!({}));
    }
    fra.team("team-ml").bucket("runs", json!({}));

    for bucket in BUCKETS {
        ams.until_bucket(bucket, true).await;
        fra.put(bucket, "first").await;
        ams.until_has(bucket, "first").await;
    }
    sites
}

async fn put_bucket_replication(site: &Site, bucket: &str) {
    let to = Destination::builder().bucket(format!("arn:aws:s3:::ams/{bucket}")).build().unwrap();
    let everything = ReplicationRuleFilter::builder().prefix("").build();
    let rule = ReplicationRule::builder().status(ReplicationRuleStatus::Enabled).filter(everything).destination(to);
    let configuration = ReplicationConfiguration::builder().role("").rules(rule.build().unwrap()).build().unwrap();
    site.s3.put_bucket_replication().bucket(bucket).replication_configuration(configuration).send().await.unwrap();
}

async fn delete(site: &Site, bucket: &str, key: &str, version: Option<String>) {
    site.s3.delete_object().bucket(bucket).key(key).set_version_id(version).send().await.expect(key);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_peer_never_shows_a_manifest_without_its_data() {
    let sites = replicate_in_every_way().await;
    let [fra, ams] = sites.first();
    sites.partition(fra, ams);
    for bucket in BUCKETS {
        fra.s3.put_object().bucket(bucket).key("data").body(vec![7; 17 << 20].into()).send().await.unwrap();
        fra.put(bucket, "manifest").await;
    }

    // The data travels in chunks, which take more round trips than the manifest.
    sites.delay(Duration::from_millis(200));
    join_all(BUCKETS.map(|bucket| async move {
        ams.until_has(bucket, "manifest").await;
        assert!(ams.has(bucket, "data").await, "the manifest of {bucket} has overtaken its data");
    }))
    .await;

    let status = fra.until_prints("status", &["HEALTHY", "at ams: consistent"]).await;
    assert!(!status.contains("unordered"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_peer_stops_serving_what_is_permanently_deleted_and_keeps_it() {
    let sites = replicate_in_every_way().await;
    let [fra, ams] = sites.first();
    for bucket in BUCKETS {
        fra.put(bucket, "release").await;
        let bad = fra.s3.put_object().bucket(bucket).key("release").body(b"bad".to_vec().into()).send().await.unwrap();
        let only = fra.put(bucket, "private").await;
        ams.until_has(bucket, "private").await;
        assert_eq!(get(&ams.s3, bucket, "release").await.as_deref(), Some("bad"), "{bucket}");

        delete(fra, bucket, "release", bad.version_id).await;
        delete(fra, bucket, "private", only).await;
        delete(fra, bucket, "first", None).await;
        until_keys(ams, bucket, &["release"]).await;
        assert_eq!(get(&ams.s3, bucket, "release").await.as_deref(), Some("release"), "{bucket}");

        ams.until_prints(&format!("bucket show {bucket}"), &["2 deleted versions"]).await;
        assert_says(&fra.until_succeeds(&format!("rule verify {bucket}")).await, &["EQUAL"]);
    }

    // The link ends with its bucket, before it can send these deletes.
    sites.partition(fra, ams);
    force_remove(fra, "by-site").await;
    sites.heal();
    wait::until("the peer removes the bucket", async || {
        assert!(!ams.has("by-site", "first").await, "a deleted object has reappeared");
        !ams.has_bucket("by-site").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_verdict_passes_while_the_peer_serves_a_deleted_object() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.run("bucket add data", 0).await;
    ams.run("replicate --all --with fra --no-wait", 0).await;
    fra.until_succeeds("replicate --all --with ams").await;
    let spec = json!({"siteRef": {"name": "fra"}, "bucket": "data", "mode": "ActiveActive",
        "destinations": [{"peer": "ams"}], "replicate": {"deleteMarkers": "Disabled"}});
    fra.write_resource("ReplicationRule", "own", spec);
    fra.until_status("only that rule runs", |it| it.links.len() == 1 && it.links[0].rule == "own").await;

    let bad = fra.put("data", "bad").await;
    ams.until_has("data", "bad").await;
    delete(fra, "data", "bad", bad).await;

    let why = "1 object differs because rule own does not replicate permanent deletes from fra to ams";
    for (site, command, verdict) in [
        (fra, "rule verify own", "DIFFERENT"),
        (ams, "failover plan fra", "DIFFERENT"),
        (fra, "replicate --all --with ams", "PARTIAL"),
    ] {
        assert_says(&site.until_exits(command, 1, verdict).await, &[why]);
        site.run(&format!("{command} --strict"), 1).await;
    }

    for site in [fra, ams] {
        site.run("failover allow", 0).await;
    }
    assert_says(&fra.run("failover switch ams --strict", 64).await, &[why]);
}
