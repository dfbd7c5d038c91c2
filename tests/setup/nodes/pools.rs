//! Tests the commands that add, remove and abandon pools, with a peer.
use super::{Site, addresses, arrives, commands_in, four_nodes, peer, prints, put, said, start, succeeds, until};
use futures::future::join_all;
use std::fs;
use std::path::Path;

/// Adds pool 2, whose nodes are in the directories `5/fra` to `8/fra`.
async fn add_nodes(dir: &Path) -> Vec<Site> {
    let commands = said(dir, &format!("storage pool add --site 3 --nodes {}", addresses()), 0);
    let mut nodes = Vec::new();
    for (number, line) in (5..).zip(commands_in(&commands)) {
        nodes.push(start(dir, &number.to_string(), &format!("fra {}", line.split_once(' ').unwrap().1)).await);
    }
    prints(dir, "storage pool list --site 5", &["2     active"]).await;
    nodes
}

/// Writes objects to all pools, and returns their keys once the peer has them.
async fn spread(site: &Site, ams: &Site) -> Vec<String> {
    let keys = Vec::from_iter((0..12).map(|number| format!("key{number}")));
    join_all(keys.iter().map(|key| put(site, key))).await;
    holds(ams, &keys).await;
    keys
}

async fn holds(site: &Site, keys: &[String]) {
    for key in keys {
        assert_eq!(arrives(&site.s3, key).await, key.as_bytes());
    }
}

async fn replicates_both_ways(site: &Site, ams: &Site) {
    for (from, to, key) in [(site, ams, "out"), (ams, site, "in")] {
        put(from, key).await;
        holds(to, &[key.into()]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_site_moves_to_new_nodes_without_edits_and_does_not_need_the_drained_ones() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (old, ams) = (four_nodes(dir).await, peer(dir).await);
    let keys = spread(&old[0], &ams).await;
    let new = add_nodes(dir).await;
    succeeds(dir, "storage pool drain 1 --wait --site 6").await;
    join_all(old.iter().map(|node| node.kill())).await;
    replicates_both_ways(&new[0], &ams).await;
    prints(dir, "storage pool remove 1 --site 7", &["no longer have it in their configuration"]).await;
    assert!(!fs::read_to_string(dir.join("8/fra/store.yaml")).unwrap().contains("node1"));
    new[3].kill().await;
    new[3].spawn();
    holds(&new[3], &keys).await;
    succeeds(dir, "status --site 8").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_object_that_was_deleted_while_its_pool_took_no_writes_stops_counting() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let fra = start(dir, "1", "fra --listen 127.0.0.1:0").await;
    fra.s3.create_bucket().bucket("photos").send().await.unwrap();
    fra.s3.put_object().bucket("photos").key("old").body(vec![1; 123_457].into()).send().await.unwrap();
    said(dir, "storage pool add --drives 1/fra/second/{0...3} --site 1", 0);
    let usage = "bucket list -o json --site 1";
    prints(dir, usage, &["123457"]).await;
    fra.stop().await;
    let drives = ["0", "1"].map(|name| (dir.join("1/fra/drives").join(name), dir.join(format!("away{name}"))));
    drives.iter().for_each(|(home, away)| fs::rename(home, away).unwrap());
    fra.spawn();
    until("it is deleted", async || fra.s3.delete_object().bucket("photos").key("old").send().await.is_ok()).await;
    drives.iter().for_each(|(home, away)| fs::rename(away, home).unwrap());
    succeeds(dir, "storage status --site 1").await;
    until("it no longer counts", async || !said(dir, usage, 0).contains("123457")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: many nodes"]
async fn either_lost_pool_of_nodes_is_abandoned_and_refilled_from_the_peer() {
    for id in [1, 2] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let (old, ams) = (four_nodes(dir).await, peer(dir).await);
        let new = add_nodes(dir).await;
        let keys = spread(&old[0], &ams).await;
        let (lost, left, at) = if id == 1 { (&old[..], &new[0], 5) } else { (&new[..], &old[0], 1) };
        let abandon = format!("storage pool abandon {id} --site {at}");
        assert!(said(dir, &format!("{abandon} --accept-data-loss"), 64).contains("has enough drives"));
        join_all(lost.iter().map(|node| node.kill())).await;
        prints(dir, &format!("status --site {at}"), &[&format!("pool abandon {id}")]).await;
        prints(dir, &abandon, &["nothing has changed", "older version reappears"]).await;
        said(dir, &format!("{abandon} --accept-data-loss"), 0);
        holds(left, &keys).await;
        replicates_both_ways(left, &ams).await;
        succeeds(dir, &format!("status --site {at}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn either_lost_pool_of_one_machine_is_abandoned_and_refilled_from_the_peer() {
    for (id, drives) in [(1, "1/fra/drives"), (2, "1/fra/second")] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let (fra, ams) = (start(dir, "1", "fra --listen 127.0.0.1:0 --bucket photos").await, peer(dir).await);
        said(dir, "user add ann --policy readonly --site 1", 0);
        said(dir, "peer suspend ams --site 1", 0);
        put(&fra, "unsent").await;
        said(dir, "storage pool add --drives 1/fra/second/{0...3} --site 1", 0);
        if id == 2 {
            // A drain first moves the records of buckets and accounts, and then waits for the link.
            said(dir, "storage pool drain 1 --site 1", 0);
            prints(dir, "storage pool list --site 1", &["is behind"]).await;
            said(dir, "storage pool cancel 1 --site 1", 0);
        }
        said(dir, "peer resume ams --site 1", 0);
        let keys = spread(&fra, &ams).await;
        let abandon = format!("storage pool abandon {id} --config 1/fra/site.yaml");
        assert!(said(dir, &abandon, 64).contains("stop it first"));
        fra.kill().await;
        assert!(said(dir, &format!("{abandon} --accept-data-loss"), 64).contains("has enough drives"));
        fs::remove_dir_all(dir.join(drives)).unwrap();
        prints(dir, "serve 1/fra", &["pool abandon"]).await;
        assert!(said(dir, &abandon, 64).contains("older version reappears"));
        said(dir, &format!("{abandon} --accept-data-loss"), 0);
        fra.spawn();
        holds(&fra, &keys).await;
        replicates_both_ways(&fra, &ams).await;
        succeeds(dir, "user show ann --site 1").await;
        succeeds(dir, "status --site 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_drain_stops_waiting_for_a_suspended_link_and_ends_after_the_printed_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (fra, ams) = (start(dir, "1", "fra --listen 127.0.0.1:0 --bucket photos").await, peer(dir).await);
    fra.run("peer suspend ams", 0).await;
    put(&fra, "unsent").await;
    said(dir, "storage pool add --drives 1/fra/second/{0...3} --site 1", 0);

    let waiting = tokio::time::timeout(crate::wait::DEADLINE, fra.run("storage pool drain 1 --wait", 1));
    waiting.await.expect("the command stops waiting");
    let held = said(dir, "storage pool drain 1 --wait --site 1/fra", 1);
    let remedy = held.lines().find_map(|line| line.strip_prefix("HELD  ")?.split_once("is suspended; run: isthmus "));
    said(dir, remedy.expect(&held).1, 0);
    holds(&ams, &["unsent".into()]).await;
    assert!(fra.run("storage pool drain 1 --wait", 0).await.contains("DRAINED"));
}
