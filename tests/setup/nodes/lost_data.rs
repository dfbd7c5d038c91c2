//! Tests what a client reads at a site on several nodes that have all lost their drives.
use super::super::lost_data::first_final_status;
use super::{arrives, four_nodes, peer, put};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn wiped_nodes_call_no_key_missing_before_their_replicator_has_started() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = four_nodes(dir.path()).await;
    let ams = peer(dir.path()).await;
    put(&nodes[0], "cat").await;
    arrives(&ams.s3, "cat").await;

    for node in &nodes {
        node.wipe().await;
    }
    let readers = nodes.each_ref().map(|node| first_final_status(node, "photos"));
    nodes.iter().for_each(|node| node.spawn_with(&["--new-store"]));
    for reader in readers {
        assert_eq!(reader.await.unwrap(), 200);
    }
}
