//! Nodes verify and rebuild their own shards, and a deposed primary's orders have no effect.
use crate::client::{Key, LARGE, VERSIONED};
use crate::cluster::{Cluster, Server};
use crate::network::{OBSERVER, Path, Step};
use crate::{DEADLINE, Verdict, Violation, simulate, within};
use bytes::Bytes;
use std::assert_matches;
use std::sync::Arc;
use storage_drive::DroppedBlob;
use storage_drive::interface::{DriveMaintenance, DriveMirror, DriveRequests};
use storage_drive::slot::SlotState;
use storage_model::record::BucketId;
use storage_test_support::memory::{Loss, MemoryDisk};
use uuid::Uuid;

/// An object whose shards are files, and one whose shards are inside its records.
const IN_FILES: Key = (VERSIONED, "files");
const IN_RECORDS: Key = (VERSIONED, "records");
const IN_RECORDS_BYTES: usize = 600_000;
/// The node whose only drive is healed.
const HEALED: usize = 2;

async fn put_both(cluster: &Cluster, primary: &Server) {
    assert!(cluster.clients.put(&primary.objects, IN_FILES, LARGE, None).await);
    assert!(cluster.clients.put(&primary.objects, IN_RECORDS, IN_RECORDS_BYTES, None).await);
    primary.objects.sets.settle().await;
}

async fn blob_of(primary: &Server, key: Key) -> Uuid {
    let bucket = primary.objects.buckets.bucket_to_read(key.0).await.unwrap().id;
    primary.drives.term.slots[1].read_key(bucket, key.1).await.unwrap().records[0].blobs[0].id
}

async fn heal(primary: &Server) {
    let is_done = async || {
        Box::pin(primary.healer.heal()).await;
        primary.healer.is_done()
    };
    assert!(within(DEADLINE, is_done).await, "the drives are not healed");
}

/// Gives the node an empty disk, and waits until the primary has formatted it.
async fn replace_drive(cluster: &Cluster, primary: &Server) {
    cluster.bays[HEALED].replace(MemoryDisk::default());
    let slot = &primary.drives.term.slots[HEALED];
    let has_joined = async || {
        primary.healer.look_at(slot).await;
        matches!(slot.state(), SlotState::Joining { .. }) && slot.takes_writes()
    };
    assert!(within(DEADLINE, has_joined).await, "{:?}", slot.health().offline);
}

/// Starts the node again, and waits until the primary uses its drive.
async fn return_after_outage(cluster: &mut Cluster, primary: &Server) {
    let is_offline = async || !primary.drives.term.slots[HEALED].takes_writes();
    assert!(within(DEADLINE, is_offline).await);
    cluster.start(HEALED).await;
    primary.attach(HEALED).await;
}

/// Reads every version from the primary's drive and the healed one alone.
async fn check_healed_drive(cluster: &mut Cluster, primary: &Server) -> Verdict {
    for node in (0..cluster.layout.nodes).filter(|node| ![primary.node, HEALED].contains(node)) {
        cluster.power_cut(node, Loss::None);
    }
    // What counts as healed must survive a power loss.
    cluster.power_cut(HEALED, Loss::All);
    return_after_outage(cluster, primary).await;
    cluster.clients.check_versions(&primary.objects).await
}

/// Checks the primary's traffic since it was last taken. Healing both objects itself would cost it their whole size.
fn assert_primary_was_spared(cluster: &Cluster, primary: &Server) {
    // A node reads the primary's shard of the first stripes if that is the spare parity, and all of it if it has too few others.
    let has_enough_others = cluster.layout.nodes - 2 >= cluster.quorum.k;
    let percent_max = if has_enough_others { 20 } else { 75 };
    let bytes = cluster.network.take_traffic(primary.node);
    assert!(bytes < (LARGE + IN_RECORDS_BYTES) * percent_max / 100, "the primary has exchanged {bytes} bytes");
}

async fn rebuild_a_new_drive(nodes: usize) -> Verdict {
    let (mut cluster, primary) = Cluster::on(nodes, 1).await;
    put_both(&cluster, &primary).await;
    heal(&primary).await;
    replace_drive(&cluster, &primary).await;

    cluster.network.take_traffic(primary.node);
    heal(&primary).await;
    assert_primary_was_spared(&cluster, &primary);
    check_healed_drive(&mut cluster, &primary).await
}

async fn catch_up_after_an_outage(nodes: usize) -> Verdict {
    let (mut cluster, primary) = Cluster::on(nodes, 1).await;
    cluster.power_cut(HEALED, Loss::None);
    put_both(&cluster, &primary).await;
    return_after_outage(&mut cluster, &primary).await;

    cluster.network.take_traffic(primary.node);
    heal(&primary).await;
    assert_primary_was_spared(&cluster, &primary);
    check_healed_drive(&mut cluster, &primary).await
}

#[test]
fn a_node_rebuilds_its_new_drive() -> Verdict {
    [3, 4].into_iter().try_for_each(|nodes| simulate(rebuild_a_new_drive(nodes)))
}

#[test]
fn a_node_fetches_the_shards_that_it_has_missed() -> Verdict {
    [3, 4].into_iter().try_for_each(|nodes| simulate(catch_up_after_an_outage(nodes)))
}

#[test]
fn a_node_verifies_and_repairs_its_own_shards() -> Verdict {
    simulate(async {
        let (mut cluster, primary) = Cluster::new(1).await;
        put_both(&cluster, &primary).await;
        heal(&primary).await;
        let slot = &primary.drives.term.slots[HEALED];
        let scrub = async || {
            let head = *slot.head().borrow();
            assert!(primary.healer.scrub(slot, 0, head).await);
            primary.objects.metrics().snapshot().pieces_mended
        };

        cluster.network.take_traffic(primary.node);
        assert_eq!(scrub().await, 0);
        let bytes = cluster.network.take_traffic(primary.node);
        assert!(bytes < (LARGE + IN_RECORDS_BYTES) / 100, "the primary has exchanged {bytes} bytes");

        // One stripe of each object is damaged.
        for (key, offset) in [(IN_FILES, 1 << 20), (IN_RECORDS, 100)] {
            slot.mend_shard(blob_of(&primary, key).await, offset, Bytes::from_static(b"rot")).await.unwrap();
        }
        assert_eq!(scrub().await, 2);
        assert_eq!(scrub().await, 2, "the second pass finds damage");
        check_healed_drive(&mut cluster, &primary).await
    })
}

/// Replaces a drive, and rebuilds it with this path from each node in `from` to the drive's node.
async fn rebuild_with(from: &[usize], path: Path) -> Verdict {
    let (mut cluster, primary) = Cluster::new(1).await;
    put_both(&cluster, &primary).await;
    heal(&primary).await;
    replace_drive(&cluster, &primary).await;

    from.iter().for_each(|from| cluster.network.set(*from, &[HEALED], path));
    cluster.network.take_traffic(primary.node);
    heal(&primary).await;
    assert!(cluster.network.take_traffic(primary.node) > LARGE, "the primary has not done the work");
    assert_eq!(primary.objects.metrics().snapshot().shards_lost, 0);
    cluster.network.repair();
    check_healed_drive(&mut cluster, &primary).await
}

#[test]
fn the_primary_rebuilds_the_drive_of_a_node_that_reaches_too_few_shards() -> Verdict {
    simulate(rebuild_with(&[1, 3], Path { is_cut: true, ..Path::default() }))
}

/// Node 0 rebuilds a drive until a request stalls on the way from `from` to `to`. Node 1 takes over, and the request arrives.
async fn depose_during_a_rebuild(from: usize, to: usize, step: Step) -> (Cluster, Arc<Server>) {
    let (mut cluster, first) = Cluster::new(1).await;
    assert!(cluster.clients.put(&first.objects, IN_FILES, LARGE, None).await);
    heal(&first).await;
    replace_drive(&cluster, &first).await;

    cluster.network.stall(from, &[to], step);
    let depose = async {
        cluster.network.until_stalled(from, to).await;
        let second = cluster.take_over(1).await;
        // A primary that knows of its successor leaves its connections open, so nothing but the fence stops its requests.
        assert!(within(DEADLINE, async || first.drives.check_fence().is_err()).await);
        cluster.network.repair();
        second
    };
    let ((), second) = tokio::join!(Box::pin(first.healer.heal()), Box::pin(depose));
    (cluster, second)
}

/// The order of a deposed primary arrives late, or is running during the takeover.
async fn order_in_an_ended_term(from: usize, to: usize, step: Step) -> Verdict {
    let (mut cluster, second) = depose_during_a_rebuild(from, to, step).await;
    let blob = blob_of(&second, IN_FILES).await;
    if second.drives.term.slots[HEALED].read_shard(blob, 0..1).await.is_ok() {
        return Err(Violation::Unfenced("it has written a shard file".into()));
    }
    heal(&second).await;
    check_healed_drive(&mut cluster, &second).await
}

/// The request with which a deposed primary ends a rebuild arrives late.
async fn end_a_rebuild_in_an_ended_term() -> Verdict {
    let (mut cluster, second) = depose_during_a_rebuild(0, HEALED, Step::Vote).await;
    let observer = cluster.serve(3, OBSERVER, None).await.unwrap();
    if matches!(observer.drives.term.slots[HEALED].state(), SlotState::Voting { .. }) {
        return Err(Violation::Unfenced("it has marked the drive as whole".into()));
    }
    heal(&second).await;
    check_healed_drive(&mut cluster, &second).await
}

/// A node has rebuilt a file for the new primary, and no record names it yet. The deposed one has not pinned it, and frees it.
async fn free_a_rebuilt_file_in_an_ended_term() -> Verdict {
    let (mut cluster, first) = Cluster::new(1).await;
    heal(&first).await;
    cluster.power_cut(HEALED, Loss::None);
    assert!(cluster.clients.put(&first.objects, IN_FILES, LARGE, None).await);
    first.objects.sets.settle().await;
    return_after_outage(&mut cluster, &first).await;
    let second = cluster.take_over(1).await;
    let blob = blob_of(&second, IN_FILES).await;

    cluster.network.stall(1, &[HEALED], Step::Insert);
    let free = async {
        cluster.network.until_stalled(1, HEALED).await;
        let stray = DroppedBlob { lsn: 0, blob, bucket: BucketId::SYSTEM };
        drop(first.drives.term.slots[HEALED].free_blobs(vec![stray]).await);
        cluster.network.repair();
    };
    tokio::join!(Box::pin(second.healer.heal()), free);
    check_healed_drive(&mut cluster, &second).await
}

/// Runs a schedule as it is, and returns the verdict of a second run on nodes that obey a deposed primary.
#[cfg(debug_assertions)]
fn verdict_without_the_fence(schedule: impl AsyncFn() -> Verdict) -> Verdict {
    use storage_drive::planted::{Planted, plant};
    simulate(schedule()).unwrap();
    plant(Some(Planted::UnfencedOrders));
    let verdict = simulate(schedule());
    plant(None);
    verdict
}

#[test]
fn a_takeover_cancels_a_running_order() -> Verdict {
    simulate(order_in_an_ended_term(HEALED, 3, Step::ReadShard))
}

#[cfg(debug_assertions)]
#[test]
fn finds_a_deposed_primary_whose_order_is_carried_out() {
    let verdict = verdict_without_the_fence(async || order_in_an_ended_term(0, HEALED, Step::Order).await);
    assert_matches!(verdict, Err(Violation::Unfenced(_)), "with the bug: {verdict:?}");
}

#[cfg(debug_assertions)]
#[test]
fn finds_a_deposed_primary_that_marks_a_drive_as_whole() {
    let verdict = verdict_without_the_fence(end_a_rebuild_in_an_ended_term);
    assert_matches!(verdict, Err(Violation::Unfenced(_)), "with the bug: {verdict:?}");
}

#[cfg(debug_assertions)]
#[test]
fn finds_a_deposed_primary_that_destroys_a_rebuilt_shard() {
    let verdict = verdict_without_the_fence(free_a_rebuilt_file_in_an_ended_term);
    assert_matches!(verdict, Err(Violation::Unreadable(_)), "with the bug: {verdict:?}");
}
