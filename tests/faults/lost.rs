//! Tests versions whose shards are destroyed, with real processes. They are restored from a peer, or stay listed.
use crate::fields::{patch, read, separate_roles};
use crate::harness::fleet::s3::{S3, sha256};
use crate::harness::fleet::shape::{Shape, Way};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::{Site, free_ports};
use crate::integrations::events::until;
use crate::operations::commands::ended;
use bytes::Bytes;
use futures::TryStreamExt;
use isthmus_backend::Pieces;
use isthmus_backend::bundled::BundledStore;
use isthmus_report::lost::LostReport;
use serde_json::json;
use std::fs;
use storage_core::seal::CustomerKey;
use storage_object::{BodyClaims, NewObject};

const DRIVES: usize = 4;

/// An object that is large enough for its shards to be files.
fn object(seed: usize) -> Bytes {
    (0..2_200_000).map(|at| (at / 251 + at + seed) as u8).collect()
}

/// `fra` replicates the keys under `kept/` to `ams`, which has no rule.
fn one_way() -> Shape {
    Shape { ways: vec![Way { from: 0, to: 1, prefix: "kept/" }], relays: false }
}

/// Deletes all shard files of a store that is not running.
fn destroy_shards(site: &Site) {
    for drive in 0..DRIVES {
        let directories = fs::read_dir(site.dir.join(format!("drives/{drive}/data"))).expect("list the shards");
        for file in directories.flatten().flat_map(|directory| fs::read_dir(directory.path()).expect("list them")) {
            fs::remove_file(file.expect("read an entry").path()).expect("delete a shard");
        }
    }
}

/// Whether `isthmus storage lost` lists exactly these keys, each with a reason that contains the text beside it.
async fn lists(site: &Site, expected: &[(&str, &str)]) -> bool {
    let output = site.cli(&["storage", "lost", "-o", "json"]).await;
    let Ok(report) = serde_json::from_slice::<LostReport>(&output.stdout) else { return false };
    output.status.code() == Some(i32::from(!expected.is_empty()))
        && report.versions.len() == expected.len()
        && report.versions.iter().zip(expected).all(|(lost, (key, reason))| {
            lost.key == *key && lost.reason.as_ref().is_some_and(|text| text.contains(reason))
        })
}

async fn put(site: &Site, s3: &S3, key: &str, data: Bytes) -> String {
    // A request that times out on a busy machine could leave a second version, so this one has no timeout.
    let config =
        aws_sdk_s3::config::Builder::new().timeout_config(aws_sdk_s3::config::timeout::TimeoutConfig::disabled());
    let request = s3.client.put_object().bucket(BUCKET).key(key).body(data.into()).customize().config_override(config);
    let written = request.send().await.unwrap_or_else(|e| panic!("PUT at {}: {e:?}", site.name));
    written.version_id.expect("the bucket is versioned")
}

async fn has(s3: &S3, bucket: &str, key: &str, id: &str, data: &[u8]) -> bool {
    let Ok(got) = s3.client.get_object().bucket(bucket).key(key).version_id(id).send().await else { return false };
    got.body.collect().await.is_ok_and(|body| body.to_vec() == data)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn both_ends_of_a_one_way_rule_restore_from_each_other_and_the_rest_stays_listed() {
    let fleet = Fleet::write_as(&["fra", "ams"], DRIVES, one_way()).await;
    let (fra, ams) = (&*fleet.sites[0], &*fleet.sites[1]);
    // The buckets have different names, and only `ams` grants anything.
    let inbound = |grants| json!({"spec": {"replicator": {"inbound": grants}}});
    patch(
        fra,
        "rules/rule-kept.yaml",
        json!({"spec": {"mode": null, "destinations": [{"peer": "ams", "bucket": "copies"}]}}),
    );
    patch(fra, "rules/peer-ams.yaml", inbound(json!([])));
    patch(ams, "rules/peer-fra.yaml", inbound(json!([{"bucket": "copies", "versionDeletes": "Enabled"}])));
    patch(ams, "site.yaml", json!({"store": {"buckets": [{"name": "copies", "versioning": true}]}}));
    tokio::join!(fra.start(), ams.start());
    let data = object(1);
    let kept = put(fra, &fra.s3(), "kept/a", data.clone()).await;
    let alone = put(fra, &fra.s3(), "alone", object(2)).await;
    let is_at_ams = async || has(&ams.s3(), "copies", "kept/a", &kept, &data).await;
    until("the version is replicated", ams, is_at_ams).await;
    until("nothing is lost", fra, async || lists(fra, &[]).await).await;

    assert!(ams.stop().await.success() && fra.stop().await.success());
    destroy_shards(fra);
    fra.start().await;
    let not_replicated = ("alone", "not replicated");
    until("reads find both losses", fra, async || {
        assert!(fra.s3().read("kept/a", &kept).await.is_err() && fra.s3().read("alone", &alone).await.is_err());
        lists(fra, &[not_replicated, ("kept/a", "ams: the peer is unreachable")]).await
    })
    .await;
    ams.start().await;
    until("the source restores its version", fra, async || lists(fra, &[not_replicated]).await).await;
    until("it is readable", fra, async || has(&fra.s3(), BUCKET, "kept/a", &kept, &data).await).await;

    fra.kill().await;
    fra.start().await;
    until("the other version stays listed", fra, async || lists(fra, &[not_replicated]).await).await;
    let table = ended(&fra.cli(&["storage", "lost"]).await, 1);
    assert!(table.starts_with("DEGRADED  1 lost version"), "{table}");
    assert!([BUCKET, &alone, "2.1MiB", "backup"].iter().all(|text| table.contains(text)), "{table}");

    assert!(ams.stop().await.success());
    destroy_shards(ams);
    ams.start().await;
    until("the destination restores its replica", ams, is_at_ams).await;
    until("the destination lists nothing", ams, async || lists(ams, &[]).await).await;

    until("the lost version is deleted", fra, async || fra.s3().purge("alone", &alone).await.is_ok()).await;
    until("the source lists nothing", fra, async || lists(fra, &[]).await).await;
    assert_eq!(fra.s3().ids(BUCKET, "").await, [kept].into(), "restoring creates no version");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several restarts"]
async fn a_separate_store_is_restored_through_its_replicator_and_never_sends_a_lost_version() {
    let fleet = Fleet::write_as(&["fra", "ams"], DRIVES, one_way()).await;
    let (fra, ams) = (&*fleet.sites[0], &*fleet.sites[1]);
    let [api, s3] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    patch(fra, "site.yaml", json!({"store": {"s3_listen": s3}}));
    let [store, replicator] = separate_roles(fra, &api, json!({"store": read(fra, "site.yaml")["store"]}), json!({}));
    store.spawn();
    replicator.spawn();
    ams.start().await;
    let s3 = S3::new(s3.parse().expect("a socket address"));
    until("nothing is lost", fra, async || lists(fra, &[]).await).await;
    let sent = put(fra, &s3, "kept/sent", object(1)).await;
    let is_intact = async |s3: &S3| s3.read("kept/sent", &sent).await.is_ok_and(|hash| hash == sha256(&object(1)));
    until("the version is replicated", ams, async || is_intact(&ams.s3()).await).await;

    replicator.kill().await;
    let unsent = put(fra, &s3, "kept/unsent", object(2)).await;
    store.kill().await;
    destroy_shards(fra);
    replicator.spawn();
    until("the replicator starts", fra, async || fra.status().await.is_ok()).await;
    assert!(ended(&fra.cli(&["storage", "lost"]).await, 2).starts_with("UNKNOWN"), "the store is not running");
    store.spawn();
    until("the replicated version is restored", fra, async || is_intact(&s3).await).await;
    until("the other one is listed", fra, async || lists(fra, &[("kept/unsent", "does not have")]).await).await;
    until("the link says why it cannot send it", fra, async || {
        String::from_utf8_lossy(&fra.cli(&["rule", "backlog", "--failed"]).await.stdout)
            .contains("isthmus storage lost")
    })
    .await;

    let later = put(fra, &s3, "kept/later", "later".into()).await;
    ended(&fra.cli(&["rule", "skip", BUCKET, "--key", "kept/unsent"]).await, 0);
    until("the link continues", ams, async || has(&ams.s3(), BUCKET, "kept/later", &later, b"later").await).await;
    assert!(!ams.s3().ids(BUCKET, "").await.contains(&unsent));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_store_in_the_same_process_serves_ranges_of_sse_c_versions_as_ciphertext() {
    let store = BundledStore(test_support::pair::objects_with("fra", &[BUCKET]).await);
    let expect = BodyClaims { customer_key: Some(CustomerKey::new([7; 32])), ..BodyClaims::default() };
    let new = NewObject { expect, ..NewObject::default() };
    let id = store.0.operations.put(BUCKET, "k", new, test_support::pair::body("secret")).await.unwrap().version.id;
    let (size, whole) = store.0.reader.version_bytes(BUCKET, "k", id).await.unwrap();
    let range = store.read_range(BUCKET, "k", id, 2..size).await.unwrap();
    let [whole, range] = [whole.try_collect::<Vec<_>>().await.unwrap(), range.try_collect().await.unwrap()];
    assert_eq!(range.concat(), whole.concat()[2..]);
}
