//! Pools with several erasure sets, and pools of nodes that join and leave a running store.
use crate::direct::directly;
use crate::rig::{Cluster, content, send};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use storage_cluster::admin::Command;
use storage_cluster::{LayoutError, Member, NotReady, PoolLayout, Topology};
use storage_engine::drive::folder;
use storage_engine::object::cluster::NodeRole;
use storage_engine::object::pools::PoolState;
use storage_test_support::s3::{Answer, Call};
use tokio::time::{sleep, timeout};

const KEYS: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "large"];

/// Repeats a request while the store is unavailable, because a loaded machine can cause an election at any time.
async fn answered(s3: SocketAddr, call: impl Fn() -> Call) -> Answer {
    let repeat = async {
        loop {
            let answer = send(s3, &call().sign(s3)).await;
            if answer.status != 503 {
                return answer.expect(200);
            }
            println!("{}", answer.text());
            sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(Duration::from_secs(60), repeat).await.expect("the store becomes available")
}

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
            objects.load_pools().await.is_ok_and(|pools| pools.get(&id) == Some(&state))
        })
        .await;
    }

    async fn until_every_set_has_objects(&self) {
        self.until_primary("every set has objects", async |objects| {
            let Ok(bucket) = objects.bucket("box").await else { return false };
            objects.pools().iter().flat_map(|pool| &pool.sets).all(|set| set.drives[0].count(bucket.id).versions > 0)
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

#[tokio::test]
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
    cluster.until_reported(2, "isthmus store recover").await;
    cluster.command(2, Command::Recover).await.unwrap();
    cluster.until_healthy().await;
    cluster.kill(3).await;
    client.check(cluster.s3(1)).await;
}

#[tokio::test]
async fn a_store_moves_to_new_nodes_while_clients_write() {
    let (mut cluster, client) = (Cluster::healthy().await, Client::default());
    client.put(cluster.s3(0), &KEYS).await;
    cluster.configure_second_pool(1).await;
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
            let Ok(head) = objects.head("box").await else { return false };
            objects.register("box", "slow", false).await.is_ok()
                && objects.commit("box", "slow", &head, &head).await.is_ok()
        })
        .await;
    let s3 = cluster.s3(7);
    client.put(s3, &["a"]).await;
    let drain = async {
        cluster.until_primary("the drain begins", async |objects| objects.drain_pool(1).await.is_ok()).await;
        cluster
            .until_primary("a pass has ended", async |objects| {
                objects.pools()[0].drain.as_ref().is_some_and(|drain| drain.waiting_for.is_some())
            })
            .await;
        let (primary, _) = cluster.primary().await;
        cluster.kill(primary).await;
        cluster.until_pool(1, PoolState::Draining).await;
        cluster.start(primary).await;
        cluster.until_primary("it leaves", async |objects| objects.deregister("box", "slow").await.is_ok()).await;
        cluster.until_pool(1, PoolState::Drained).await;
        assert!(cluster.handle(7).report().nodes.iter().all(|node| node.role != NodeRole::Removed));
        // The elections must move even without the node that would found the new group.
        cluster.kill(4).await;
        cluster.until_primary("pool 1 is removed", async |objects| objects.remove_pool(1).await.is_ok()).await;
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
async fn an_added_pool_is_formatted_once_and_needed_until_it_is_removed() {
    let (mut cluster, client) = (Cluster::configured_as(4, 1).await, Client::default());
    cluster.configure_second_pool(1).await;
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
    cluster.until_primary("the drain begins", async |objects| objects.drain_pool(2).await.is_ok()).await;
    cluster.until_primary("pool 2 is removed", async |objects| objects.remove_pool(2).await.is_ok()).await;
    cluster.until_role(4, NodeRole::Removed).await;
    for node in 4..8 {
        cluster.kill(node).await;
    }
    cluster.until_healthy().await;
    client.check(cluster.s3(0)).await;
}
