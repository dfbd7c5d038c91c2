//! Tests that replicating a bucket gives nothing to an unrelated user who has the same name at the other site.
use super::until;
use crate::harness::pair::{Pair, assert_contains, create, has, last_command, put};
use aws_sdk_s3::Client;
use aws_sdk_s3::types::{OwnershipControls, OwnershipControlsRule};
use serde_json::json;

const UNRELATED: [&str; 2] = ["secret-at-fra", "secret-at-ams"];
const SAME: [&str; 2] = ["secret-at-both"; 2];

/// Creates a user at each site, who may only create buckets.
fn users(pair: &Pair, name: &str, secrets: [&str; 2]) -> [Client; 2] {
    let allow = json!({"Effect": "Allow", "Action": "s3:CreateBucket", "Resource": "*"});
    [("fra", &pair.fra, secrets[0]), ("ams", &pair.ams, secrets[1])].map(|(site, started, secret)| {
        let file = pair.path(site, "input");
        let path = file.display();
        std::fs::write(&file, json!({"Version": "2012-10-17", "Statement": [allow]}).to_string()).unwrap();
        pair.run(site, &format!("policy add {name} {path}"), 0);
        std::fs::write(&file, secret).unwrap();
        pair.run(site, &format!("user add {name} --policy {name} --access-key {name} --secret-key-file {path}"), 0);
        started.client(name, secret)
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_namesake_gets_neither_a_new_bucket_nor_a_copied_policy() {
    let pair = Pair::start().await;
    let [ann, other_ann] = users(&pair, "ann", UNRELATED);
    let [bob, bob_at_ams] = users(&pair, "bob", SAME);
    create(&ann, "anns", "k").await;
    create(&bob, "bobs", "k").await;
    let policy = json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject",
        "Principal": {"AWS": "arn:aws:iam:::user/ann"}, "Resource": "arn:aws:s3:::bobs/*"}]});
    bob.put_bucket_policy().bucket("bobs").policy(policy.to_string()).send().await.unwrap();

    let before = pair.manifests();
    assert_contains(&pair.run("fra", "replicate anns --with ams", 64), &["\"ann\" owns bucket anns"]);
    assert_contains(&pair.run("fra", "replicate bobs --to ams --copy-settings", 64), &["\"ann\" is named in"]);
    assert_eq!(pair.manifests(), before);
    assert!(pair.ams.s3.list_buckets().send().await.unwrap().buckets().is_empty());
    pair.run("fra", "replicate bobs --to ams", 0);
    assert!(has(&bob_at_ams, "bobs", "k").await && !has(&other_ann, "bobs", "k").await);

    // Without offers, the command at the receiving site would create the bucket.
    pair.edit("ams", ("rules/peer-fra.yaml", "offers: Enabled", "drills: Enabled"), "may run drills").await;
    let refusal = pair.run("fra", "replicate anns --to ams", 64);
    assert_contains(&pair.run("ams", last_command(&refusal), 64), &["\"ann\" owns bucket anns"]);
    other_ann.create_bucket().bucket("anns").send().await.unwrap();
    pair.run("ams", last_command(&refusal), 0);
    assert!(has(&other_ann, "anns", "k").await, "both administrators have agreed");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn object_acls_do_not_apply_to_a_namesake_until_it_inherits_them() {
    let mut pair = Pair::start().await;
    let _store = pair.split_ams("").await;
    let [fra, ams] = [pair.fra.s3.clone(), pair.ams.s3.clone()];
    let [ann, other_ann] = users(&pair, "ann", UNRELATED);
    let [_, bob_at_ams] = users(&pair, "bob", SAME);
    let create = fra.create_bucket().bucket("media").object_ownership("ObjectWriter".into());
    create.grant_write("id=ann").send().await.unwrap();
    put(&ann, "media", "owned").await;
    fra.put_object().bucket("media").key("granted").grant_read("id=ann, id=bob").send().await.unwrap();
    assert_contains(&pair.run("fra", "replicate media --with ams", 0), &["ACL exception for ann"]);
    let rule = OwnershipControlsRule::builder().object_ownership("ObjectWriter".into()).build().unwrap();
    let controls = OwnershipControls::builder().rules(rule).build().unwrap();
    ams.put_bucket_ownership_controls().bucket("media").ownership_controls(controls).send().await.unwrap();
    assert!(has(&bob_at_ams, "media", "granted").await);
    for key in ["owned", "granted"] {
        assert!(has(&ann, "media", key).await && !has(&other_ann, "media", key).await, "{key}");
    }

    // An ACL from the other site keeps the owner, and its grants mean that site's users.
    for key in ["owned", "granted"] {
        ams.put_object_acl().bucket("media").key(key).grant_read("id=ann").send().await.unwrap();
        assert!(has(&other_ann, "media", key).await);
    }
    until("the grant to the other ann arrives", async || !has(&ann, "media", "granted").await).await;
    let acl = async || ann.get_object_acl().bucket("media").key("owned").send().await.expect("ann is the owner");
    until("the owned object's ACL arrives", async || format!("{:?}", acl().await).contains("ann(at ams)")).await;

    pair.run("fra", "user inherit ann", 0);
    assert!(pair.run("fra", "replicate media --with ams", 0).starts_with("REPLICATED"));
    assert!(has(&ann, "media", "granted").await);
}
