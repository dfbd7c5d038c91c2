//! Tests that no node of a site is special.
use super::{arrives, four_nodes, peer, prints, put, said, start, succeeds, until};
use crate::harness::socket;
use crate::{harness, wait};
use isthmus_report::{LinkReport, SiteReport};
use std::fs;
use std::path::Path;

const RULE: &str = "rules/photos-to-ams.yaml";

async fn until_link(node: &Path, holds: impl Fn(&LinkReport) -> bool) {
    wait::eventually(async || {
        let report: SiteReport = socket::get(&node.join("admin.sock"), "/status").await?;
        anyhow::ensure!(report.links.iter().any(&holds), "unexpected links: {:?}", report.links);
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_replicator_keeps_its_peers_and_what_it_holds_back_when_the_first_node_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let [first, second, third, fourth] = four_nodes(dir).await;
    let (ams, node2, node3) = (peer(dir).await, dir.join("2/fra-node2"), dir.join("3/fra-node3"));
    succeeds(dir, "storage move-primary node1 --site 1/fra").await;
    // Only `ISTHMUS_ZONE` puts node4 into zone b. Without it, the loss of zone a would count as a loss of data.
    prints(dir, "status --site 4", &["losing zone a or b stops writes"]).await;

    until("node2 has the rule", async || node2.join(RULE).exists()).await;
    let rule = fs::read_to_string(node2.join(RULE)).unwrap() + "  priority: 7\n";
    fs::write(node2.join(RULE), &rule).unwrap();
    until("node3 has the edit", async || fs::read_to_string(node3.join(RULE)).is_ok_and(|it| it == rule)).await;
    // The peer refuses keys outside this prefix.
    harness::rewrite(&dir.join("peer/ams/rules/peer-fra.yaml"), "bucket: photos", "bucket: photos, prefix: k");
    prints(dir, "status --site peer", &["photos/k"]).await;
    put(&second, "refused").await;
    until_link(&node3, |link| link.parked_versions > 0).await;
    succeeds(dir, "rule skip photos --site 4").await;
    succeeds(dir, "peer suspend ams --site 4").await;
    put(&third, "k3").await;

    drop(first);
    fs::remove_dir_all(dir.join("1")).unwrap();
    // The peer's resource names only the lost node.
    put(&ams, "in").await;
    assert_eq!(arrives(&fourth.s3, "in").await, b"in");
    until_link(&node3, |link| link.suspended.is_some()).await;
    assert!(ams.s3.head_object().bucket("photos").key("k3").send().await.is_err());
    for node in 2..=4 {
        prints(dir, &format!("status --site {node}"), &["node1 is down"]).await;
        prints(dir, &format!("storage status --site {node}"), &["node1 is down", "fra-node3/drives"]).await;
    }
    succeeds(dir, "peer resume ams --site 2").await;
    assert_eq!(arrives(&ams.s3, "k3").await, b"k3");
    until_link(&node3, |link| link.parked_versions > 0).await;

    fs::write(dir.join("token"), said(dir, "serve 2/fra-node2 --print-token", 0)).unwrap();
    let first = start(dir, "1", "fra --token-file ../token --node node1 --listen 127.0.0.1:0").await;
    succeeds(dir, "storage move-primary node1 --site 1/fra").await;
    put(&first, "k4").await;
    assert_eq!(arrives(&ams.s3, "k4").await, b"k4");
    until("it has the rule", async || fs::read_to_string(dir.join("1/fra").join(RULE)).is_ok_and(|it| it == rule))
        .await;
    for log in [&first, &second, &third, &fourth, &ams].map(|site| site.log()) {
        assert!(!log.contains("has lost data") && !log.contains("comparing all keys"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn writes_resume_when_the_disks_of_two_nodes_are_mounted_late() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let nodes = four_nodes(dir).await;
    put(&nodes[0], "before").await;
    futures::future::join_all(nodes.iter().map(|node| node.kill())).await;
    let disks = [3, 4].map(|n| (dir.join(format!("disk{n}")), dir.join(format!("{n}/fra-node{n}/drives"))));
    for (disk, mount_point) in &disks {
        fs::rename(mount_point, disk).unwrap();
        fs::create_dir(mount_point).unwrap();
    }
    nodes.iter().for_each(|node| node.spawn());
    prints(dir, "status --site 2", &["replication is paused", "check their disks"]).await;
    disks.iter().for_each(|(disk, mount_point)| fs::rename(disk, mount_point).unwrap());
    put(&nodes[2], "after").await;
    assert_eq!(arrives(&nodes[3].s3, "before").await, b"before");
    succeeds(dir, "status --site 3").await;
}
