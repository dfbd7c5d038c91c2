//! A site that is starting does not know yet whether it has lost data, or which peers hold a copy.
use super::{LOGS, World, replicator};
use crate::wait::until;
use isthmus_replicator::Replicator;
use isthmus_replicator::inbound::read::neighbour::Neighbours;
use isthmus_replicator::outbound::refill::DeclaredLoss;
use isthmus_replicator::sharing::site_sync::SiteSync;
use isthmus_report::Code;
use std::assert_matches;
use std::sync::Arc;
use storage_object::{Error, Objects};
use test_support::pair::{document, objects_with};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// No written rule or grant names this bucket.
const UNNAMED: &str = "media";

/// Runs a replicator until the result is dropped.
async fn run(replicator: &Arc<Replicator>, neighbours: &Neighbours) -> DropGuard {
    let stop = CancellationToken::new();
    let (running, told) = (replicator.clone(), stop.clone());
    tokio::spawn(async move { running.run(told).await });
    neighbours.serve(replicator.clone()).await;
    until("the replicator is ready", async || replicator.is_ready()).await;
    stop.drop_guard()
}

fn neighbours_of(store: &Objects) -> Arc<Neighbours> {
    let neighbours = Arc::new(Neighbours::default());
    store.reader.set_neighbour(neighbours.clone());
    neighbours
}

async fn read_absent_key(store: &Objects, bucket: &str) -> Error {
    store.reader.open_anywhere(bucket, "absent", None).await.map(drop).expect_err("nobody has written the key")
}

#[tokio::test(flavor = "multi_thread")]
async fn before_its_check_for_data_loss_a_site_is_not_healthy_and_calls_no_key_missing() {
    let world = World::new().await;
    let rules = world.folder.read("fra");
    let replicator = replicator(&world.folder, "fra", &world.fra, Arc::default(), rules.subscribe()).await;
    let neighbours = neighbours_of(&world.fra);
    let is_starting = || replicator.report().findings().iter().any(|finding| finding.code == Code::Starting);

    assert!(is_starting(), "{:?}", replicator.report().findings());
    assert!(world.fra.reader.is_incomplete());
    assert_matches!(read_absent_key(&world.fra, LOGS).await, Error::Incomplete);

    let _running = run(&replicator, &neighbours).await;
    assert!(!is_starting());
    assert!(!world.fra.reader.is_incomplete());
    assert_matches!(read_absent_key(&world.fra, LOGS).await, Error::NoSuchKey);
}

/// Returns what a read gets at a site that has lost data, and has yet to list its shared buckets.
async fn read_after_loss(world: &World) -> Error {
    let store = objects_with("fra", &[UNNAMED]).await;
    let rules = world.folder.read("fra");
    let replicator = replicator(&world.folder, "fra", &store, Arc::default(), rules.subscribe()).await;
    let (published, written) = watch::channel(rules.borrow().clone());
    let _never_run = SiteSync::new("fra".into(), written, published, replicator.members.clone());
    replicator.store_ended_at(store.feed.end());
    replicator.declare_loss(DeclaredLoss::Drives);

    let _running = run(&replicator, &neighbours_of(&store)).await;
    read_absent_key(&store, UNNAMED).await
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_loss_no_key_is_missing_until_the_shared_buckets_are_known() {
    let world = World::new().await;
    let unshared = read_after_loss(&world).await;
    assert_matches!(unshared, Error::NoSuchKey, "no peer can hold the key: {unshared}");

    let spec = "  siteRef: {name: fra}\n  peers: [{name: ams}]";
    world.folder.write("fra", "all.yaml", &document("SiteReplication", "all", spec));
    let shared = read_after_loss(&world).await;
    assert_matches!(shared, Error::Incomplete, "ams may hold the key: {shared}");
}
