//! Forming a store: layouts, conversion from one machine, and nodes or drives that do not match.
use crate::rig::{Cluster, Configuration, NODES, content, send};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage_cluster::admin::Command;
use storage_cluster::{Layout, LayoutError, Protocols};
use storage_core::clock::SystemClock;
use storage_core::feed::Cursor;
use storage_core::identity::IdentityFiles;
use storage_drive::{OpenError, folder, open_slots};
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_services::config::Settings;
use storage_test_support::s3::Call;
use tokio_util::sync::CancellationToken;

#[test]
fn a_layout_must_write_with_one_node_down() {
    for (nodes, each, expected) in [(4, 1, (2, 3, 2)), (4, 2, (4, 6, 3)), (4, 4, (8, 12, 5)), (8, 2, (12, 14, 3))] {
        let quorum = Layout::new(nodes, each, None).unwrap().quorum();
        assert_eq!((quorum.k, quorum.write(), quorum.read()), expected);
    }
    for (each, expected) in [(1, (2, 2, 2)), (2, (3, 4, 3)), (4, (6, 8, 5))] {
        let quorum = Layout::new(3, each, None).unwrap().quorum();
        assert_eq!((quorum.k, quorum.write(), quorum.read()), expected);
    }
    assert_eq!(Layout::new(2, 2, None), Err(LayoutError::TooFewNodes(2)));
    assert_eq!(Layout::new(5, 4, None), Err(LayoutError::Drives { nodes: 5, each: 4 }));
    assert_eq!(Layout::new(4, 4, Some(3)), Err(LayoutError::Parity { parity: 3, nodes: 4, each: 4 }));
}

/// Writes an object to a store on one machine, stops it, and returns the end of its change feed.
pub async fn put_on_one_machine(cluster: &Cluster, drives: &[PathBuf], key: &str) -> Cursor {
    let settings = Settings { drives: drives.to_vec(), ..cluster.configurations[0].store.clone() };
    let mut node = StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("a")).await.unwrap();
    node.bind().await.unwrap();
    let (s3, objects, stop) = (node.s3_addr().unwrap(), node.objects(), CancellationToken::new());
    let running = tokio::spawn(node.run(stop.clone()));
    send(s3, &Call::new("PUT", &format!("/box/{key}")).body(&content(key)).sign(s3)).await.expect(200);
    stop.cancel();
    running.await.unwrap().unwrap();
    objects.feed.end()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_store_from_one_machine_keeps_its_objects_and_cursors() {
    let mut cluster = Cluster::configured().await;
    let drives: Vec<_> = cluster.configurations.iter().flat_map(|node| node.store.drives.clone()).collect();
    let cursor = put_on_one_machine(&cluster, &drives, "large").await;

    // This write reaches only five drives. A read of the other three would miss it.
    let few = [&drives[..5], &["x", "y", "z"].map(|name| cluster.dir.path().join(name))].concat();
    put_on_one_machine(&cluster, &few, "thin").await;

    cluster.start_all().await;
    let objects = cluster.handle(cluster.until_healthy().await[0]).primary_objects().unwrap();
    assert_eq!(objects.store_health().write_quorum, 6);
    let changes = objects.feed.changes("box", Some(&cursor), 10).await.unwrap();
    assert_eq!(changes.events.iter().map(|event| &event.version.key).collect::<Vec<_>>(), ["thin"]);
    drop(objects);
    for node in 0..NODES {
        if node <= 2 {
            cluster.holds(3, &["large", "thin"]).await;
        }
        cluster.stop(node).await;
    }
    assert!(matches!(open_slots(&drives, None, true), Err(OpenError::InCluster { .. })));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_does_not_match_is_named_and_nothing_is_written() {
    let mut cluster = Cluster::configured().await;
    let right = cluster.configurations[3].clone();
    let mistakes: [(&str, fn(&mut Configuration)); 7] = [
        ("its member list is", |node| node.cluster.members[1].name = "other".into()),
        ("1 drives per node", |node| node.store.drives.truncate(1)),
        ("is too far from release", |node| node.protocols = Protocols { oldest: 7, newest: 8 }),
        ("upgrade one release at a time", |node| node.protocols = Protocols { oldest: 1, newest: 1 }),
        ("ahead of the other nodes", |node| node.clock_ahead_millis = 180_000),
        ("had a store before", |node| node.store.had_store = true),
        ("which is not this store", |node| {
            node.files = IdentityFiles::in_folder(&node.files.key.parent().unwrap().with_file_name("replicator"));
        }),
    ];
    for (text, mistake) in mistakes {
        mistake(&mut cluster.configurations[3]);
        cluster.start_all().await;
        cluster.until_reported(0, text).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert!((0..NODES).all(|node| !cluster.dir.path().join(format!("n{node}")).exists()), "{text}");
        assert!(cluster.handle(0).readiness().is_err());
        cluster.stop(3).await;
        cluster.configurations[3] = right.clone();
    }
    cluster.configurations[3].protocols.newest += 1;
    cluster.start(3).await;
    cluster.until_healthy().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_running_store_does_not_use_a_foreign_drive_or_a_wrong_clock() {
    let mut cluster = Cluster::healthy().await;
    let foreign: Vec<_> = (0..8).map(|slot| cluster.dir.path().join(format!("foreign{slot}"))).collect();
    put_on_one_machine(&cluster, &foreign, "foreign").await;
    let before = folder::inspect(&foreign[7]).unwrap();
    cluster.stop(3).await;
    cluster.configurations[3].store.drives[1] = foreign[7].clone();
    cluster.configurations[3].clock_ahead_millis = 180_000;
    cluster.start(3).await;
    cluster.until_reported(0, "foreign7 belongs to another store").await;
    cluster
        .until("the node has joined", || cluster.handle(3).readiness() == Err(storage_cluster::NotReady::DriveMissing))
        .await;
    let refused = cluster.command(0, Command::MovePrimary { to: Some("n3".into()) }).await.unwrap_err();
    assert!(refused.to_string().ends_with("the candidates are n0, n1, n2"), "{refused}");
    let misspelled = cluster.command(0, Command::MovePrimary { to: Some("m1".into()) }).await.unwrap_err();
    assert!(misspelled.to_string().ends_with("the nodes are n0, n1, n2, n3"), "{misspelled}");
    cluster.put(3, &["key"]).await;
    assert_eq!(folder::inspect(&foreign[7]).unwrap(), before);
    assert!(!foreign[7].join(folder::CLUSTER).exists());
}
