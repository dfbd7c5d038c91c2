//! Four nodes with 6 + 2 shards: conversion from one machine, and direct transfers with and without a node.
use crate::rig::{Cluster, answered, content};
use crate::setup::put_on_one_machine;
use std::path::{Path, PathBuf};
use storage_test_support::s3::Call;

/// Returns the size of the newest shard file on a drive. The names of the files begin with their time.
///
/// A drive that was late may have no file yet, and files can be deleted while they are listed.
fn newest_shard_bytes(drive: &Path) -> Option<u64> {
    let entries = |path: PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten();
    let files = entries(drive.join("data")).flat_map(|directory| entries(directory.path()));
    Some(files.max_by_key(|file| file.file_name())?.metadata().ok()?.len())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_converted_store_adds_parity_to_direct_uploads_only_while_a_node_is_down() {
    let mut cluster = Cluster::configured().await;
    cluster.configurations.iter_mut().for_each(|node| node.store.parity = Some(2));
    let drives: Vec<_> = cluster.configurations.iter().flat_map(|node| node.store.drives.clone()).collect();
    put_on_one_machine(&cluster, &drives, "converted").await;
    cluster.start_all().await;
    let [primary, follower, other, _] = cluster.until_healthy().await;
    let body = b"seven b".repeat(1_000_000);
    let upload = async |cluster: &Cluster, path: &str, data_shards: f64| {
        // On a busy machine a drive can be late, which adds parity for some seconds.
        for _ in 0..60 {
            let answer = cluster.call(follower, Call::new("PUT", path).body(&body)).await;
            let found = newest_shard_bytes(&drives[2 * follower]).map(|bytes| body.len() as f64 / bytes as f64);
            if answer.status == 200 && found.map(f64::round) == Some(data_shards) {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        panic!("{path} is not stored with {data_shards} data shards");
    };
    upload(&cluster, "/box/healthy", 6.0).await;
    cluster.kill(other).await;
    upload(&cluster, "/box/degraded", 4.0).await;
    cluster.start(other).await;
    cluster.until_healthy().await;
    cluster.kill(primary).await;
    // The election and every request now need all remaining nodes, so one that is briefly late causes a 503.
    let s3 = cluster.s3(other);
    answered(s3, || Call::new("PUT", "/box/later").body(b"later")).await;
    assert!(answered(s3, || Call::new("GET", "/box/converted")).await.body == content("converted"));
    for path in ["/box/healthy", "/box/degraded"] {
        assert!(answered(s3, || Call::new("GET", path)).await.body == body);
    }
}
