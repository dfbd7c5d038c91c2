//! Pools with several erasure sets, and pools of nodes that join and leave a running store.
use crate::direct::directly;
use crate::rig::{Cluster, answered, content};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use storage_cluster::admin::Command;
use storage_cluster::{LayoutError, Member, NotReady, PoolLayout, PoolSettings, Topology};
use storage_drive::folder;
use storage_object::Objects;
use storage_object::cluster::NodeRole;
use storage_object::pools::PoolState;
use storage_services::config;
use storage_test_support::s3::Call;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::sleep;

const KEYS: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "large"];

/// A client that remembers what it has written.
#[derive(Default)]
struct Client(RefCell<BTreeSet<String>>);

impl Client {
    async fn put(&self, s3: SocketAddr, keys: &[&str]) {
        for key in keys {
            answered(s3, || Call::new("PUT", &format!("/box/{key}")).body(&content(key))).await;
            self.0.borrow_mut().insert((*key).to_owned());
        }
    }

    /// Writes new keys while `work` runs, and one more afterwards.
    async fn write_during(&self, s3: SocketAddr, work: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        let write = async {
            while !is_done.get() {
                sleep(Duration::from_millis(200)).await;
                let key = format!("key-{}", self.0.borrow().len());
                self.put(s3, &[&key]).await;
            }
        };
        tokio::join!(write, async {
            Box::pin(work).await;
            is_done.set(true);
        });
    }

    async fn check(&self, s3: SocketAddr) {
        let keys = Vec::from_iter(self.0.borrow().clone());
        for key in &keys {
            assert!(answered(s3, || Call::new("GET", &format!("/box/{key}"))).await.body == content(key), "{key}");
        }
        let page = answered(s3, || Call::new("GET", "/box")).await.all("Key");
        assert_eq!(page, keys[..keys.len().min(1_000)]);
    }
}

impl Cluster {
    async fn restart(&mut self, node: usize) {
        self.stop(node).await;
        self.start(node).await;
        self.until_readiness(node, Ok(())).await;
    }

    async fn until_readiness(&self, node: usize, expected: Result<(), NotReady>) {
        self.until(&format!("node {node} is {expected:?}"), || self.handle(node).readiness() == expected).await;
    }

    async fn until_pool(&self, id: u8, state: PoolState) {
        self.until_primary(&format!("pool {id} is {state}"), async |objects| {
            objects.sets.load_pools().await.is_ok_and(|pools| pools.get(&id) == Some(&state))
        })
        .await;
    }

    async fn until_every_set_has_objects(&self) {
        self.until_primary("every set has objects", async |objects| {
            let Ok(bucket) = objects.buckets.bucket_to_read("box").await else { return false };
            objects
                .pools
                .statuses()
                .iter()
                .flat_map(|pool| &pool.sets)
                .all(|set| set.drives[0].count(bucket.id).versions > 0)
        })
        .await;
    }

    fn second_pool_has_a_drive(&self) -> bool {
        self.configurations[4..].iter().flat_map(|node| &node.store.drives).any(|drive| folder::inspect(drive).is_ok())
    }
}

#[test]
fn every_set_is_spread_evenly_over_its_nodes() {
    let numbers = |nodes, drives, node| {
        let members: Vec<_> =
            (0..nodes).map(|n| Member { name: format!("n{n}"), address: format!("n{n}:1") }).collect();
        let topology = Topology::new(&members, drives, None, &[]).unwrap();
        topology.drives_of(node).map(|(set, slot)| set.drive_number(slot)).collect::<Vec<_>>()
    };
    assert_eq!(numbers(4, 2, 3), [6, 7]);
    assert_eq!(numbers(8, 4, 1), [2, 3, 18, 19]);
    assert_eq!(numbers(4, 8, 3), [12, 13, 14, 15, 28, 29, 30, 31]);
    assert_eq!(numbers(20, 2, 11), [21, 31]);
    assert_eq!(PoolLayout::new(17, 4, None), Err(LayoutError::Drives { nodes: 17, each: 4 }));
    assert_eq!(PoolLayout::new(80, 1, None), Err(LayoutError::TooManyNodes(80)));
}

#[test]
fn a_pool_on_existing_nodes_gives_them_drives_but_no_other_ids() {
    let members = |from: usize| -> Vec<Member> {
        (from..from + 4).map(|n| Member { name: format!("n{n}"), address: format!("n{n}:1") }).collect()
    };
    let pool = |id, members, drives_per_node| PoolSettings { id, members, drives_per_node, parity: None };
    let added = [pool(4, members(4), 1), pool(2, members(0), 2), pool(3, members(4), 0)];
    let topology = Topology::new(&members(0), 1, None, &added).unwrap();
    let numbers = |node| topology.drives_of(node).map(|(set, slot)| set.drive_number(slot)).collect::<Vec<_>>();
    assert_eq!(Vec::from_iter(topology.members().map(|(node, _)| node)), [0, 1, 2, 3, 512, 513, 514, 515]);
    assert_eq!((numbers(1), numbers(513)), (vec![1, 2002, 2003], vec![4001]));

    // Only whole member lists are shared, and only a pool whose nodes are used again may have no drives.
    assert!(Topology::new(&members(0), 1, None, &[pool(2, members(1), 1)]).is_err());
    assert!(Topology::new(&members(0), 0, None, &[pool(2, members(4), 1)]).is_err());
    assert!(Topology::new(&members(0), 1, None, &[pool(2, members(0), 0)]).is_err());
}

#[tokio::test]
#[ignore = "release: many nodes"]
async fn the_elections_stay_with_their_nodes_until_the_last_pool_on_them_leaves() {
    let (mut cluster, client) = (Cluster::configured_as(4, 1).await, Client::default());
    cluster.configure_pool(1, None).await;
    for (node, configuration) in cluster.configurations.iter_mut().enumerate() {
        let members = configuration.cluster.members.clone();
        configuration.cluster.pools.push(PoolSettings { id: 3, members, drives_per_node: 1, parity: None });
        let drives = vec![cluster.dir.path().join(format!("n{node}/added"))];
        configuration.store.pools.extend((node < 4).then_some(config::PoolSettings { id: 3, drives, parity: None }));
    }
    cluster.start_all().await;
    for pool in [2, 3] {
        cluster.until_pool(pool, PoolState::Active).await;
    }
    let s3 = cluster.s3(5);
    client.put(s3, &KEYS).await;
    let retire = async |pool| {
        cluster.until_primary("the drain begins", async |objects| objects.pools.drain_pool(pool).await.is_ok()).await;
        cluster
            .until_primary("the pool is removed", async |objects| objects.sets.remove_pool(pool).await.is_ok())
            .await;
    };
    client.write_during(s3, retire(1)).await;
    cluster.until("only pool 3 is left on the node", || cluster.handle(5).report().nodes[0].slots == [3000]).await;
    assert!(cluster.until_healthy().await[0] < 4);

    client.write_during(s3, retire(3)).await;
    for node in 0..4 {
        cluster.until_role(node, NodeRole::Removed).await;
        cluster.kill(node).await;
    }
    cluster.until_healthy().await;
    client.check(s3).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn eight_nodes_with_two_sets_replace_their_primary() {
    let (mut cluster, client) = (Cluster::configured_as(8, 4).await, Client::default());
    cluster.start_all().await;
    let [primary, follower, ..] = cluster.until_healthy().await;
    assert_eq!(cluster.handle(0).report().nodes[7].slots, [14, 15, 30, 31]);
    client.put(cluster.s3(follower), &KEYS).await;
    cluster.until_every_set_has_objects().await;
    cluster.kill(primary).await;
    client.put(cluster.s3(follower), &["i", "j", "k", "l"]).await;
    client.check(cluster.s3(follower)).await;
    cluster.wipe(primary);
    cluster.start(primary).await;
    cluster.until_healthy().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn two_of_four_nodes_read_both_sets_and_recover_them() {
    let (mut cluster, client) = (Cluster::configured_as(4, 8).await, Client::default());
    cluster.start_all().await;
    cluster.until_healthy().await;
    client.put(cluster.s3(0), &KEYS).await;
    cluster.until_healthy().await;
    for node in [0, 1] {
        cluster.kill(node).await;
        cluster.wipe(node);
    }
    // A leader that has not stepped down yet would bring the empty nodes back without a recovery.
    for node in [2, 3] {
        cluster.kill(node).await;
        cluster.start(node).await;
    }
    cluster.until_readiness(2, Ok(())).await;
    client.check(cluster.s3(2)).await;
    cluster.start_all().await;
    cluster.until_reported(2, "isthmus storage recover").await;
    cluster.command(2, Command::Recover).await.unwrap();
    cluster.until_healthy().await;
    cluster.kill(3).await;
    client.check(cluster.s3(1)).await;
}

#[tokio::test]
#[ignore = "release: a drain under load"]
async fn a_store_moves_to_new_nodes_while_clients_write() {
    let (mut cluster, client) = (Cluster::healthy().await, Client::default());
    client.put(cluster.s3(0), &KEYS).await;
    cluster.configure_pool(1, None).await;
    cluster.restart(2).await;
    let s3 = cluster.s3(2);
    let add = async {
        cluster.start(6).await;
        cluster.restart(0).await;
        cluster.start_all().await;
        cluster.restart(3).await;
        cluster.until_reported(5, "must be restarted with the pool in their configuration: n1").await;
        assert_eq!(cluster.handle(5).readiness(), Err(NotReady::PoolNotAttached));
        assert!(!cluster.second_pool_has_a_drive());
        cluster.restart(1).await;
        cluster.until_pool(2, PoolState::Active).await;
        cluster.until_every_set_has_objects().await;
    };
    client.write_during(s3, add).await;
    cluster.until_healthy().await;

    // A consumer of the change feed holds the drain up, so the primary certainly fails before its end.
    cluster
        .until_primary("it registers", async |objects| {
            let Ok(head) = objects.feed.head("box").await else { return false };
            objects.feed.register("box", "slow", false).await.is_ok()
                && objects.feed.commit("box", "slow", &head, &head).await.is_ok()
        })
        .await;
    let s3 = cluster.s3(7);
    client.put(s3, &["a"]).await;
    let drain = async {
        cluster.until_primary("the drain begins", async |objects| objects.pools.drain_pool(1).await.is_ok()).await;
        cluster
            .until_primary("a pass has ended", async |objects| {
                objects.pools.statuses()[0].drain.as_ref().is_some_and(|drain| drain.waiting_for.is_some())
            })
            .await;
        let (primary, _) = cluster.primary().await;
        cluster.kill(primary).await;
        cluster.until_pool(1, PoolState::Draining).await;
        cluster.start(primary).await;
        cluster.until_primary("it leaves", async |objects| objects.feed.deregister("box", "slow").await.is_ok()).await;
        cluster.until_pool(1, PoolState::Drained).await;
        assert!(cluster.handle(7).report().nodes.iter().all(|node| node.role != NodeRole::Removed));
        // The elections must move even without the node that would found the new group.
        cluster.kill(4).await;
        cluster.until_primary("pool 1 is removed", async |objects| objects.sets.remove_pool(1).await.is_ok()).await;
        cluster.until_readiness(0, Err(NotReady::PoolRemoved)).await;
        for node in 0..4 {
            cluster.kill(node).await;
        }
        cluster.start(4).await;
    };
    client.write_during(s3, drain).await;
    let [primary, follower, ..] = cluster.until_healthy().await;
    let s3 = cluster.s3(follower);
    directly(&cluster, [primary, follower], &Call::new("GET", "/box/large").sign(s3)).await;
    directly(&cluster, [primary, follower], &Call::new("PUT", "/box/large").body(&content("large")).sign(s3)).await;

    // After a power cut, three nodes return, and only two of them have dropped pool 1 from their configuration.
    for node in 4..8 {
        cluster.kill(node).await;
    }
    cluster.configurations[6..].iter_mut().for_each(|node| node.cluster.members.clear());
    for node in 5..8 {
        cluster.start(node).await;
    }
    client.put(cluster.s3(5), &["last"]).await;
    client.check(cluster.s3(7)).await;
    let first = &cluster.handle(7).report().nodes[0];
    assert_eq!((first.name.as_str(), first.pool, first.slots.as_slice()), ("n4", Some(2), [2000].as_slice()));
}

#[tokio::test]
#[ignore = "slow"]
async fn an_added_pool_is_formatted_once_and_needed_until_it_is_removed() {
    let (mut cluster, client) = (Cluster::configured_as(4, 1).await, Client::default());
    cluster.configure_pool(1, None).await;
    for node in 4..8 {
        cluster.start(node).await;
    }
    cluster.until_reported(4, "once all nodes are up").await;
    sleep(Duration::from_millis(500)).await;
    assert!(!cluster.second_pool_has_a_drive());
    cluster.start_all().await;
    cluster.until_pool(2, PoolState::Active).await;
    client.put(cluster.s3(4), &KEYS).await;
    let [primary, ..] = cluster.until_healthy().await;

    // The pool returns without its volumes.
    let volumes = cluster.configurations.clone();
    for node in 4..8 {
        cluster.kill(node).await;
        cluster.configurations[node].store.drives = vec![tempfile::tempdir_in(cluster.dir.path()).unwrap().keep()];
    }
    cluster.start_all().await;
    cluster.call(0, Call::new("GET", "/box")).await.expect(503);
    let primary = (0..4).find(|node| cluster.handle(*node).primary_objects().is_some()).unwrap_or(primary);
    cluster.kill(primary).await;
    cluster.configurations[primary].cluster.pools.clear();
    cluster.start(primary).await;
    cluster.until_reported(4, "pool 2: only 0 of the 2 drives").await;
    cluster.until_readiness(primary, Err(NotReady::PoolUnconfigured)).await;
    assert!(!cluster.second_pool_has_a_drive());

    for node in (4..8).chain([primary]) {
        cluster.kill(node).await;
    }
    cluster.configurations = volumes;
    cluster.start_all().await;
    cluster.until_primary("the drain begins", async |objects| objects.pools.drain_pool(2).await.is_ok()).await;
    cluster.until_primary("pool 2 is removed", async |objects| objects.sets.remove_pool(2).await.is_ok()).await;
    cluster.until_role(4, NodeRole::Removed).await;
    for node in 4..8 {
        cluster.kill(node).await;
    }
    cluster.until_healthy().await;
    client.check(cluster.s3(0)).await;
}

/// Reads the head of a response, and returns its status code.
async fn read_status(stream: &mut TcpStream) -> Option<u16> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    String::from_utf8_lossy(&head[9..12]).parse().ok()
}

/// Adds a pool during a slow upload, and starts another upload meanwhile. Returns the status codes of both.
async fn add_a_pool_during_uploads() -> Option<[u16; 2]> {
    let (mut cluster, client) = (Cluster::configured_as(4, 1).await, Client::default());
    cluster.start_all().await;
    cluster.until_healthy().await;
    cluster.configure_pool(1, None).await;
    for node in 0..4 {
        cluster.restart(node).await;
    }
    let follower = (cluster.primary().await.0 + 1) % 4;
    let s3 = cluster.s3(follower);
    client.put(s3, &["a"]).await;
    let body = content("large");
    let request = Call::new("PUT", "/box/large").header("expect", "100-continue").body(&body).sign(s3);
    let announce = async || {
        let mut stream = TcpStream::connect(s3).await.unwrap();
        stream.write_all(&request[..request.len() - body.len()]).await.unwrap();
        stream
    };
    let mut slow = announce().await;
    read_status(&mut slow).await.filter(|status| *status == 100)?;
    slow.write_all(&body[..2 << 20]).await.ok()?;

    cluster.start_all().await;
    let is_due =
        || cluster.handle(follower).report().problems.iter().all(|problem| problem.contains("running uploads"));
    cluster.until("the pool only waits for uploads", is_due).await;
    // This is longer than the end of a term waits for requests.
    sleep(Duration::from_secs(3)).await;
    let mut paused = announce().await;
    client.put(s3, &["b"]).await;
    slow.write_all(&body[2 << 20..]).await.ok()?;
    let first = read_status(&mut slow).await?;

    // The second upload only begins in the next term, so it does not hold the pool up.
    read_status(&mut paused).await.filter(|status| *status == 100)?;
    cluster.primary().await.1.pools.statuses().get(1)?;
    paused.write_all(&body).await.ok()?;
    Some([first, read_status(&mut paused).await?])
}

#[tokio::test]
#[ignore = "release: many nodes under load"]
async fn adding_a_pool_fails_no_upload() {
    // A loaded machine can cause an election, which does fail uploads.
    for _ in 0..5 {
        match Box::pin(add_a_pool_during_uploads()).await {
            Some([200, 200]) => return,
            other => println!("the uploads ended with {other:?}"),
        }
    }
    panic!("an upload failed in every attempt");
}

#[tokio::test]
#[ignore = "release: many nodes"]
async fn three_pools_report_their_own_redundancy_and_two_leave_at_once() {
    let (mut cluster, client) = (Cluster::configured_as(4, 1).await, Client::default());
    cluster.configure_pool(1, Some(1)).await;
    cluster.configure_pool(1, None).await;
    cluster.start_all().await;
    for pool in [2, 3] {
        cluster.until_pool(pool, PoolState::Active).await;
    }
    let s3 = cluster.s3(5);
    client.put(s3, &KEYS[..8]).await;
    client.write_during(s3, cluster.until_every_set_has_objects()).await;
    cluster.until_healthy().await;

    // Pool 3 still tolerates as many failures as the intact pool 2, but the store is not fully redundant.
    cluster.kill(11).await;
    let names_the_failure = async |objects: Objects| {
        let health = objects.health().await;
        let sets = health.pools.iter().flat_map(|pool| &pool.sets);
        let offline = health.drives.iter().filter(|drive| drive.offline.is_some());
        let down = health.cluster.iter().flat_map(|cluster| &cluster.nodes).filter(|node| node.role == NodeRole::Down);
        sets.map(|set| (set.parity, set.tolerated_failures)).eq([(2, Some(2)), (1, Some(1)), (2, Some(1))])
            && offline.map(|drive| drive.slot).eq([3003])
            && down.map(|node| (node.name.as_str(), node.pool)).eq([("n11", Some(3))])
            && health.redundancy.as_ref().is_some_and(|store| store.tolerated_failures == Some(1) && !store.is_full())
    };
    cluster.until_primary("the health report names the failure", names_the_failure).await;
    cluster.start(11).await;

    for pool in [1, 3] {
        cluster.until_primary("the drain begins", async |objects| objects.pools.drain_pool(pool).await.is_ok()).await;
    }
    for pool in [1, 3] {
        cluster.until_pool(pool, PoolState::Drained).await;
    }
    // The elections move to pool 3, which is the newest, and from there to pool 2.
    for pool in [1, 3] {
        cluster
            .until_primary("the pool is removed", async |objects| objects.sets.remove_pool(pool).await.is_ok())
            .await;
    }
    for node in (0..4).chain(8..12) {
        cluster.until_role(node, NodeRole::Removed).await;
        cluster.kill(node).await;
    }
    cluster.until_healthy().await;
    client.put(s3, &["last"]).await;
    client.check(s3).await;
}
