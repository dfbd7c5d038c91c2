//! The order of changes across the election of a primary whose clock is behind.
use crate::rig::{Cluster, DEADLINE, answered};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use std::cell::RefCell;
use storage_model::version::Version;
use storage_object::{Objects, Versioning, execute_recovery_window};
use storage_test_support::s3::Call;

/// Sends a request about the ordered feed to the primary.
async fn ask(cluster: &Cluster, name: &str, arguments: Json) -> Json {
    let answer = RefCell::new(Json::Null);
    let succeeds = async |objects: Objects| {
        let response =
            execute_recovery_window(&objects, serde_json::from_value(json!({name: arguments})).unwrap()).await;
        response.map(|response| answer.replace(json!(response))).is_ok()
    };
    tokio::time::timeout(DEADLINE, cluster.until_primary(name, succeeds)).await.expect("the primary answers");
    answer.take()[name].take()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_commit_follows_its_data_although_the_new_primary_is_thirty_seconds_behind() {
    let mut cluster = Cluster::healthy().await;
    let [primary, ..] = cluster.until_healthy().await;
    let follow = async |objects: Objects| {
        objects.bucket_admin.set_versioning("box", Versioning::Enabled).await.is_ok()
            && objects.feed.register("box", "peer", true).await.is_ok()
    };
    cluster.until_primary("the consumer is registered", follow).await;
    cluster.set_clock_ahead(primary, 30_000);
    let since = ask(&cluster, "set_order", json!({"bucket": "box", "consumer": "peer", "setting": "ordered"})).await;
    cluster.put(primary, &["data"]).await;
    cluster.kill(primary).await;
    let (next, _) = cluster.primary().await;
    cluster.put(next, &["commit"]).await;
    let tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    answered(cluster.s3(next), || Call::new("PUT", "/box/data").query("tagging", "").body(tags)).await;

    let is_tagged = |version: &Version| version.tags.as_ref().is_some_and(|tags| !tags.set.is_empty());
    let (mut changes, mut cursor) = (Vec::<Version>::new(), Json::Null);
    while !changes.iter().any(is_tagged) {
        let request = json!({"bucket": "box", "consumer": "peer", "cursor": cursor, "limit": 100});
        let read = ask(&cluster, "changes", request).await;
        assert_eq!(read["ordered_from"], since);
        for event in read["events"].as_array().unwrap() {
            let version = Version::from_bytes(&STANDARD.decode(event[0].as_str().unwrap()).unwrap()).unwrap();
            if !changes.contains(&version) {
                changes.push(version);
            }
        }
        cursor = read["cursor"].clone();
    }
    // A request that was repeated may have taken effect twice.
    changes.dedup_by_key(|version| version.key.clone());
    assert_eq!(Vec::from_iter(changes.iter().map(|it| it.key.as_str())), ["data", "commit", "data"]);
    assert!(changes[0].max_hlc() < changes[1].max_hlc(), "a restore selects by date, and would find the commit alone");
}
