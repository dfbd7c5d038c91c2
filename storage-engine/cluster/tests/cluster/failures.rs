//! What a store does when nodes fail, fall silent, restart or lose their drives.
use crate::rig::{Cluster, NODES, content, send};
use futures::future::join_all;
use std::cell::Cell;
use std::time::{Duration, Instant};
use storage_cluster::admin::Command;
use storage_object::cluster::NodeRole;
use storage_test_support::s3::Call;
use tokio::time::timeout;

async fn writes_continue_without_a_follower_and_it_catches_up(nodes: usize) {
    let mut cluster = Cluster::healthy_on(nodes).await;
    let [primary, a, b, c] = cluster.until_healthy().await;
    let b = if b == c { a } else { b };
    cluster.put(a, &["before"]).await;
    cluster.kill(c).await;
    cluster.put(a, &["during", "large"]).await;
    let racers = (0..16).map(|_| cluster.try_put(b, "raced"));
    join_all(racers).await.into_iter().for_each(|answer| drop(answer.expect(200)));
    let create = |_| cluster.call(b, Call::new("PUT", "/box/once").header("if-none-match", "*").body(&content("once")));
    let mut statuses: Vec<u16> = join_all((0..4).map(create)).await.iter().map(|answer| answer.status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 412, 412, 412]);
    cluster.start(c).await;
    cluster.until_healthy().await;
    // Two nodes are enough only if the one that was away has everything.
    cluster.kill(primary).await;
    if nodes == 4 {
        cluster.kill(a).await;
    }
    cluster.holds(c, &["before", "during", "large", "once", "raced"]).await;
    assert_eq!(cluster.handle(c).readiness(), Ok(()));
    if nodes == 3 {
        cluster.kill(a).await;
        cluster.until_role(c, NodeRole::ReadOnly).await;
    }
    let refusal = cluster.try_put(c, "refused").await.expect(503).text();
    assert!(refusal.contains(&format!("needs {} of the {nodes}", nodes - 1)), "{refusal}");
}

async fn every_acknowledged_write_survives_the_primary(nodes: usize) {
    let mut cluster = Cluster::healthy_on(nodes).await;
    let [primary, a, b, _] = cluster.until_healthy().await;
    let (s3, is_done) = (cluster.s3(a), &Cell::new(false));
    let writers = (0..8).map(|writer| async move {
        let mut written = Vec::new();
        while !is_done.get() {
            let key = format!("{writer}-{}", written.len());
            let request = Call::new("PUT", &format!("/box/{key}")).body(&content(&key)).sign(s3);
            written.push((key, send(s3, &request).await.status));
        }
        written
    });
    let fail = async {
        tokio::time::sleep(Duration::from_millis(700)).await;
        let killed = Instant::now();
        cluster.kill(primary).await;
        cluster.put(b, &["after"]).await;
        println!("Writes resumed after {:?}.", killed.elapsed());
        is_done.set(true);
    };
    let written = tokio::join!(join_all(writers), fail).0.concat();
    assert!(written.iter().filter(|(_, status)| *status == 200).count() >= 8);
    for (key, status) in written {
        let read = cluster.call(b, Call::new("GET", &format!("/box/{key}"))).await;
        assert!(read.body == content(&key) || (status, read.status) == (503, 404), "{key}: {status}, {}", read.text());
    }
}

async fn a_primary_that_is_cut_off_is_replaced_and_answers_nothing_stale(nodes: usize) {
    let cluster = Cluster::healthy_on(nodes).await;
    let [old, a, ..] = cluster.until_healthy().await;
    cluster.put(old, &["deleted"]).await;
    cluster.partition(&[old]);
    let cut = Instant::now();
    cluster.put(a, &["new"]).await;
    println!("Writes resumed after {:?}.", cut.elapsed());
    cluster.call(a, Call::new("DELETE", "/box/deleted")).await.expect(204);
    for path in ["/box/deleted", "/box"] {
        cluster.call(old, Call::new("HEAD", path)).await.expect(503);
    }
    cluster.try_put(old, "refused").await.expect(503);
    assert!(cluster.handle(old).readiness().is_err());
    let term = cluster.handle(a).report().term;
    cluster.partition(&[]);
    cluster.until_healthy().await;
    cluster.holds(old, &["new"]).await;
    assert_eq!(cluster.handle(old).report().term, term, "the returning node has caused a takeover");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_silent_follower_stops_nothing_and_both_halves_of_a_split_read() {
    let cluster = Cluster::healthy().await;
    let [primary, a, b, c] = cluster.until_healthy().await;
    cluster.partition(&[c]);
    cluster.put(a, &["key", "large"]).await;
    cluster.holds(b, &["key", "large"]).await;
    cluster.partition(&[]);
    cluster.until_healthy().await;
    cluster.partition(&[b, c]);
    for node in [primary, a, b, c] {
        cluster.until_role(node, NodeRole::ReadOnly).await;
        cluster.holds(node, &["key", "large"]).await;
        cluster.try_put(node, "refused").await.expect(503);
    }
    cluster.partition(&[]);
    cluster.until_healthy().await;
    cluster.put(c, &["later"]).await;
    cluster.holds(a, &["key", "large", "later"]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_and_a_drive_down_leave_the_store_readable() {
    let mut cluster = Cluster::healthy().await;
    cluster.put(0, &["key"]).await;
    let [primary, a, b, _] = cluster.until_healthy().await;
    cluster.stop(a).await;
    std::fs::remove_dir_all(&cluster.configurations[a].store.drives[0]).unwrap();
    cluster.kill(primary).await;
    cluster.start(a).await;
    cluster.until_reported(b, "primary: None").await;
    cluster.until_reported(b, "primary: Some").await;
    cluster.holds(b, &["key"]).await;
    cluster.try_put(b, "refused").await.expect(503);
}

async fn a_node_with_a_failed_drive_is_not_ready_unless_no_node_is_intact(nodes: usize) {
    let cluster = Cluster::healthy_on(nodes).await;
    cluster.put(0, &["key"]).await;
    cluster.until_healthy().await;
    // New nodes are also ready while none has caught up, and then briefly not. A node may stop once all others have.
    for node in 0..nodes {
        let probe = Call::new("GET", "/minio/health/cluster").query("maintenance", "true").unsigned(cluster.s3(node));
        let began = Instant::now();
        while send(cluster.s3(node), &probe).await.status != 200 {
            assert!(began.elapsed() < Duration::from_mins(1), "the nodes beside node {node} have not caught up");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    let drive = |node: usize| &cluster.configurations[node].store.drives[0];
    let fail = |node| std::fs::rename(drive(node), tempfile::tempdir_in(cluster.dir.path()).unwrap().keep()).unwrap();
    let ready = || (0..nodes).filter(|node| cluster.handle(*node).readiness().is_ok()).collect::<Vec<_>>();
    fail(1);
    let says_why = || cluster.handle(1).readiness().is_err_and(|why| why.to_string().contains("would stop writes"));
    cluster.until("only that node is not ready", || says_why() && ready() == [0, 2, 3][..nodes - 1]).await;
    cluster.until_reported(0, "drives offline or being rebuilt: 1 of 2").await;
    cluster.holds(1, &["key"]).await;
    std::fs::create_dir(drive(1)).unwrap();
    cluster.until_healthy().await;
    (0..nodes - 1).for_each(fail);
    cluster.until("only the intact node is ready", || ready() == [nodes - 1]).await;
    fail(nodes - 1);
    cluster.until("all nodes take reads", || ready().len() == nodes).await;
    cluster.holds(1, &["key"]).await;
}

async fn nodes_that_return_empty_or_restored_are_rebuilt(nodes: usize) {
    let mut cluster = Cluster::healthy_on(nodes).await;
    cluster.put(0, &["deleted", "large"]).await;
    cluster.until_healthy().await;
    let (node, copy) = (cluster.dir.path().join("n1"), cluster.dir.path().join("copy"));
    cluster.stop(1).await;
    assert!(std::process::Command::new("cp").arg("-a").args([&node, &copy]).status().unwrap().success());
    cluster.start(1).await;
    cluster.until_healthy().await;
    cluster.put(0, &["later"]).await;
    cluster.call(0, Call::new("DELETE", "/box/deleted")).await.expect(204);
    cluster.kill(0).await;
    cluster.wipe(0);
    cluster.start(0).await;
    cluster.until_healthy().await;
    cluster.kill(1).await;
    std::fs::remove_dir_all(&node).unwrap();
    std::fs::rename(copy, &node).unwrap();
    let incarnation = || storage_drive::folder::inspect(&node.join("d0")).unwrap().incarnation;
    let restored = incarnation();
    cluster.start(1).await;
    cluster.until_healthy().await;
    assert_ne!(incarnation(), restored);
    cluster.kill(2).await;
    if nodes == 4 {
        cluster.kill(3).await;
        cluster.until_role(1, NodeRole::ReadOnly).await;
    } else {
        cluster.put(1, &["later"]).await;
    }
    cluster.holds(1, &["large", "later"]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn after_all_nodes_stop_two_read_and_two_lost_ones_need_recovery() {
    let mut cluster = Cluster::healthy().await;
    cluster.put(0, &["key", "large"]).await;
    cluster.until_healthy().await;
    assert!(cluster.command(2, Command::Recover).await.unwrap_err().to_string().contains("needs no recovery"));
    for node in 0..NODES {
        cluster.kill(node).await;
    }
    cluster.start(2).await;
    cluster.start(3).await;
    cluster.until("two nodes are ready", || cluster.handle(2).readiness().is_ok()).await;
    cluster.holds(2, &["key", "large"]).await;
    assert!(cluster.command(2, Command::Recover).await.unwrap_err().to_string().contains("start a replacement"));
    cluster.wipe(0);
    cluster.wipe(1);
    cluster.start_all().await;
    cluster.until_reported(2, "isthmus storage recover").await;
    let report = cluster.command(2, Command::Recover).await.unwrap();
    assert_eq!(report.nodes.iter().filter(|node| node.role == NodeRole::Follower).count(), NODES - 1, "{report:?}");
    cluster.until_healthy().await;
    cluster.put(0, &["later"]).await;
    cluster.kill(3).await;
    cluster.holds(1, &["key", "large", "later"]).await;
}

async fn restarts_and_moves_of_the_primary_fail_no_request(nodes: usize) {
    let mut cluster = Cluster::healthy_on(nodes).await;
    let (s3, is_done) = (cluster.s3(nodes - 1), Cell::new(false));
    let write = async {
        let mut slowest = Duration::ZERO;
        while !is_done.get() {
            let (begun, body) = (Instant::now(), format!("{:?}", Instant::now()));
            send(s3, &Call::new("PUT", "/box/key").body(body.as_bytes()).sign(s3)).await.expect(200);
            assert_eq!(send(s3, &Call::new("GET", "/box/key").sign(s3)).await.text(), body);
            slowest = slowest.max(begun.elapsed());
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        println!("The slowest write and read took {slowest:?}.");
    };
    let roll = async {
        for node in 0..nodes - 1 {
            let to = Some(format!("n{node}"));
            assert_eq!(cluster.command(nodes - 1, Command::MovePrimary { to: to.clone() }).await.unwrap().primary, to);
            cluster.stop(node).await;
            cluster.start(node).await;
            cluster.until("the node is ready", || cluster.handle(node).readiness().is_ok()).await;
        }
        is_done.set(true);
    };
    tokio::join!(write, roll);
}

async fn a_node_that_nobody_can_dial_is_not_elected(nodes: usize) {
    let mut cluster = Cluster::healthy_on(nodes).await;
    for node in 0..nodes {
        cluster.kill(node).await;
    }
    // The last node is the first to start an election.
    let last = nodes - 1;
    cluster.start(last).await;
    cluster.forget_address(last);
    for node in 0..last {
        cluster.start(node).await;
    }
    cluster
        .until("a reachable node leads", || (0..last).any(|node| cluster.handle(node).primary_objects().is_some()))
        .await;
    cluster.until_reported(last, &format!("it cannot connect to n{last}")).await;
}

async fn a_waiting_feed_reader_passes_the_log_of_a_node_that_returns(nodes: usize) {
    let mut cluster = Cluster::healthy_on(nodes).await;
    let [primary, .., away] = cluster.until_healthy().await;
    let objects = cluster.handle(primary).primary_objects().unwrap();
    let mut cursor = objects.feed.head("box").await.unwrap();
    cluster.put(primary, &["unread"]).await;
    objects.sets.settle().await;
    cluster.kill(away).await;
    let attached = || objects.sets.drives().iter().filter(|drive| drive.incarnation().is_some()).count();
    cluster.until("its drives are detached", || attached() == 2 * (nodes - 1)).await;
    // The reader ends up waiting, with nothing left to read on the other nodes.
    while let Ok(batch) = timeout(Duration::from_secs(1), objects.feed.changes("box", Some(&cursor), 10)).await {
        cursor = batch.unwrap().cursor;
    }
    let waiting = timeout(Duration::from_mins(1), objects.feed.changes("box", Some(&cursor), 10));
    let (batch, ()) = tokio::join!(waiting, cluster.start(away));
    assert_ne!(batch.expect("the reader notices the returned drives").unwrap().cursor, cursor);
}

/// Defines each of these tests for four nodes and for three.
macro_rules! on_three_and_four_nodes {
    ($($name:ident,)*) => {
        mod on_four_nodes {$(
            #[tokio::test]
            #[ignore = "slow"]
            async fn $name() {
                super::$name(4).await;
            }
        )*}
        mod on_three_nodes {$(
            #[tokio::test]
            #[ignore = "slow"]
            async fn $name() {
                super::$name(3).await;
            }
        )*}
    };
}

on_three_and_four_nodes! {
    writes_continue_without_a_follower_and_it_catches_up,
    every_acknowledged_write_survives_the_primary,
    a_primary_that_is_cut_off_is_replaced_and_answers_nothing_stale,
    a_node_with_a_failed_drive_is_not_ready_unless_no_node_is_intact,
    nodes_that_return_empty_or_restored_are_rebuilt,
    restarts_and_moves_of_the_primary_fail_no_request,
    a_node_that_nobody_can_dial_is_not_elected,
    a_waiting_feed_reader_passes_the_log_of_a_node_that_returns,
}
