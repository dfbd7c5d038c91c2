//! What only a store on three nodes does. `failures` runs most of its tests on three nodes too.
use crate::rig::{Cluster, answered, content};
use crate::setup::put_on_one_machine;
use storage_cluster::admin::Command;
use storage_object::cluster::NodeRole;
use storage_test_support::s3::Call;

async fn put(cluster: &Cluster, node: usize, key: &str) {
    answered(cluster.s3(node), || Call::new("PUT", &format!("/box/{key}")).body(&content(key))).await;
}

async fn holds(cluster: &Cluster, node: usize, keys: &[&str]) {
    for key in keys {
        assert!(answered(cluster.s3(node), || Call::new("GET", &format!("/box/{key}"))).await.body == content(key));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn each_node_of_a_converted_store_can_be_replaced_in_turn() {
    let mut cluster = Cluster::configured_as(3, 1).await;
    let drives: Vec<_> = cluster.configurations.iter().flat_map(|node| node.store.drives.clone()).collect();
    put_on_one_machine(&cluster, &drives, "large").await;
    cluster.start_all().await;
    let keys = ["large", "large0", "large1", "large2"];
    for lost in 0..3 {
        cluster.until_healthy().await;
        cluster.kill(lost).await;
        put(&cluster, (lost + 1) % 3, keys[lost + 1]).await;
        holds(&cluster, (lost + 2) % 3, &keys[..lost + 2]).await;
        cluster.wipe(lost);
        cluster.start(lost).await;
    }
    cluster.until_healthy().await;
    assert_eq!(cluster.primary().await.1.redundancy.current().tolerated_failures, Some(1));
    holds(&cluster, 2, &keys).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn one_node_serves_nothing_and_cannot_recover_the_store() {
    let mut cluster = Cluster::configured_as(3, 4).await;
    cluster.start_all().await;
    put(&cluster, 0, "key").await;
    cluster.until_healthy().await;
    for lost in [0, 1] {
        cluster.kill(lost).await;
    }
    cluster.until_role(2, NodeRole::ReadOnly).await;
    cluster.call(2, Call::new("GET", "/box/key")).await.expect(503);
    assert!(cluster.handle(2).readiness().is_err());

    // Empty nodes must not outvote the last one, and present an empty store.
    for lost in [0, 1] {
        cluster.wipe(lost);
    }
    cluster.start_all().await;
    let why = "only 4 of the 6 drives needed to rebuild the data are left";
    cluster.until_reported(2, why).await;
    let refusal = cluster.command(2, Command::Recover).await.unwrap_err().to_string();
    assert!(refusal.contains(why), "{refusal}");
    for node in 0..3 {
        cluster.call(node, Call::new("GET", "/box/key")).await.expect(503);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_store_whose_nodes_have_lost_their_raft_state_is_recovered() {
    let mut cluster = Cluster::healthy_on(3).await;
    put(&cluster, 0, "large").await;
    cluster.until_healthy().await;
    for node in 0..3 {
        cluster.kill(node).await;
    }
    cluster.wipe(0);
    for drive in &cluster.configurations[1].store.drives {
        std::fs::remove_dir_all(drive.join(storage_drive::folder::CLUSTER)).unwrap();
    }
    cluster.start_all().await;
    cluster.until_reported(2, "isthmus storage recover").await;
    cluster.command(2, Command::Recover).await.unwrap();
    cluster.until_healthy().await;
    cluster.kill(2).await;
    holds(&cluster, 0, &["large"]).await;
}
