//! Tests grants that name a pattern, and `isthmus replicate` with many grants, between two real sites.
use super::until;
use crate::harness::pair::{Pair, assert_contains, create, has, put, until_has};
use aws_sdk_s3::types::VersioningConfiguration;
use isthmus_config::setup::documents;
use std::fs;

const PEER: &str = "rules/peer-fra.yaml";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_pattern_grants_writes_reads_and_comparisons_except_in_the_audit_bucket() {
    let mut pair = Pair::start().await;
    let _store = pair.split_ams("  audit_dir: audit\n  audit_bucket: {name: team-audit, keep_days: 1}\n").await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    let pattern = "inbound:\n      - {bucket: \"team-*\", documents: Enabled}";
    pair.edit("ams", (PEER, "inbound: []", pattern), "may write team-*").await;
    let peer = fs::read_to_string(pair.path("ams", PEER)).unwrap();

    create(&fra, "team-a", "first").await;
    assert_contains(&pair.run("fra", "replicate team-a --to ams", 0), &["REPLICATED"]);
    assert!(has(&ams, "team-a", "first").await);
    assert_contains(&pair.run("fra", "rule verify team-a-to-ams", 0), &["EQUAL"]);
    pair.run("ams", "replicate team-a --from fra --no-wait", 0);
    assert_eq!(fs::read_to_string(pair.path("ams", PEER)).unwrap(), peer, "the pattern is enough");

    create(&ams, "team-b", "of-ams").await;
    create(&ams, "other", "of-ams").await;
    put(&ams, "team-audit", "of-ams").await;
    for bucket in ["team-b", "team-audit", "other"] {
        create(&fra, bucket, "of-fra").await;
        for client in [&fra, &ams] {
            let enabled = VersioningConfiguration::builder().status("Enabled".into()).build();
            client.put_bucket_versioning().bucket(bucket).versioning_configuration(enabled).send().await.unwrap();
        }
        let rule =
            documents::rule(bucket, "fra", bucket, "ams", false).replace("mode: OneWay", "readFromPeers: Enabled");
        fs::write(pair.path("fra", &format!("rules/{bucket}.yaml")), rule).unwrap();
    }
    until_has(&ams, "team-b", "of-fra", true).await;
    until_has(&fra, "team-b", "of-ams", true).await;
    for bucket in ["team-audit", "other"] {
        let refusal = format!("no inbound entry for bucket {bucket}");
        until(&refusal, async || pair.output("fra", "status -o json").contains(&refusal)).await;
        assert!(!has(&ams, bucket, "of-fra").await && !has(&fra, bucket, "of-ams").await, "{bucket}");
    }
    let plan = pair.output("fra", "failover plan ams -o json");
    assert_contains(&plan, &["no grant for bucket team-audit", "no grant for bucket other"]);
    assert!(!plan.contains("no grant for bucket team-b"), "{plan}");

    pair.edit("ams", (PEER, "\"team-*\"", "team-audit"), "may write team-audit").await;
    until_has(&fra, "team-audit", "of-ams", true).await;
    assert!(!has(&fra, "team-b", "of-ams").await, "the pattern was withdrawn");

    // The audit bucket has no recovery window, so it must not invite the permanent deletes that it would refuse.
    let withheld = "so rule team-audit sends no permanent deletes";
    until(withheld, async || pair.output("fra", "status -o json").contains(withheld)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn replicate_adds_a_grant_to_a_peer_that_has_1024() {
    let pair = Pair::start().await;
    let grants: Vec<String> = (0..1024).map(|number| format!("\n      - {{bucket: team-{number}}}")).collect();
    pair.edit("ams", (PEER, "inbound: []", &format!("inbound:{}", grants.concat())), "team-0").await;
    create(&pair.fra.s3, "one-more", "key").await;
    assert_contains(&pair.run("fra", "replicate one-more --to ams", 0), &["REPLICATED"]);
    assert!(has(&pair.ams.s3, "one-more", "key").await);
}
