//! Fixed schedules for three nodes, where an attempt on the node that is down can still be adopted later (commit protocol rules
//! 51 to 55).
use crate::client::{Key, LARGE, SMALL, UNVERSIONED, VERSIONED};
use crate::cluster::{Cluster, Server};
use crate::directed::{check_without, interrupt_write};
use crate::low_parity::{data_shards, switch_off};
use crate::network::Step;
use crate::random::heal;
use crate::{DEADLINE, Verdict, Violation, simulate, within};
use futures::{FutureExt, TryStreamExt};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_cluster::Layout;
use storage_drive::interface::{DriveMirror, DriveRequests};
use storage_drive::planted::{Planted, plant};
use storage_model::quorum::participant::{DriveOp, DriveRequest};
use storage_model::record::Record;
use storage_object::pools::PoolState;
use storage_object::{Collector, Conditions, Versioning};
use storage_test_support::memory::{Loss, MemoryDisk};

const KEY: Key = (VERSIONED, "key");
const NULL_KEY: Key = (UNVERSIONED, "key");

/// Checks that a schedule passes as it is, and breaks an invariant with the bug.
fn finds<F: Future<Output = Verdict>>(bug: Planted, schedule: impl Fn() -> F) {
    simulate(schedule()).unwrap();
    if cfg!(debug_assertions) {
        plant(Some(bug));
        let verdict = simulate(schedule());
        plant(None);
        assert!(verdict.is_err(), "{bug:?} was not found");
    }
}

/// Two conditional creates are interrupted on one node each. The first is adopted, and a later primary meets the second.
async fn hide_a_rival(key: Key, drives_per_node: usize) -> Verdict {
    let (mut cluster, _) = Cluster::on(3, drives_per_node).await;
    for (node, down) in [(0, 2), (2, 0)] {
        let primary = cluster.take_over_without(node, down).await;
        interrupt_write(&mut cluster, &primary, key, Some(None), &[node]).await;
    }
    let primary = cluster.take_over_without(0, 2).await;
    assert!(cluster.clients.get(&primary.objects, key).await?.is_some(), "the first create was not adopted");
    check_without(&mut cluster, 1, key).await
}

#[test]
fn finds_a_hidden_rival_that_is_adopted_too() {
    finds(Planted::AdoptionWithoutMarks, || hide_a_rival(KEY, 2));
    finds(Planted::AdoptionWithoutMarks, || hide_a_rival(NULL_KEY, 1));
}

/// Starts a store with two active pools on the same three nodes.
async fn with_two_pools() -> Cluster {
    let (mut cluster, _) = Cluster::with_layout(Layout::new(3, 1, None).unwrap(), 2).await;
    cluster.attached_pools = 2;
    let primary = cluster.take_over(0).await;
    cluster.spawn(0, &primary.stop, primary.clone().workers());
    let is_active =
        async || primary.objects.sets.load_pools().await.is_ok_and(|it| it.get(&2) == Some(&PoolState::Active));
    assert!(within(DEADLINE, is_active).await);
    primary.objects.sets.settle().await;
    primary.stop.cancel();
    cluster
}

/// Makes `node` the primary while `down` is off, and fills the other pool so that new data goes to `pool`.
async fn write_to_pool(cluster: &mut Cluster, pool: usize, node: usize, down: usize) -> Arc<Server> {
    cluster.take_over_without(node, down).await;
    for (position, bay) in cluster.bays.iter().enumerate() {
        let is_full = position / cluster.layout.drives() + 1 != pool;
        bay.disk().set_free(is_full.then_some(100 << 20));
    }
    // A drive remembers its free space for a moment.
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.take_over(node).await
}

/// A conditional create is interrupted on one node in pool 1. While that node is down, another one succeeds in pool 2.
async fn hide_a_create_in_another_pool() -> Verdict {
    let mut cluster = with_two_pools().await;
    let first = write_to_pool(&mut cluster, 1, 0, 2).await;
    interrupt_write(&mut cluster, &first, KEY, Some(None), &[0]).await;
    let second = write_to_pool(&mut cluster, 2, 1, 0).await;
    assert!(cluster.clients.put(&second.objects, KEY, SMALL, Some(None)).await);
    assert!(!cluster.views(KEY).await[3 + 1].records.is_empty(), "the second create is not in pool 2");

    cluster.bays.iter().for_each(|bay| bay.disk().set_free(None));
    let third = cluster.take_over_without(0, 2).await;
    let versions = third.objects.reader.versions(KEY.0, KEY.1).boxed().await.unwrap();
    if versions.len() != 1 {
        return Err(Violation::NotLinearizable(format!("{} conditional creates have succeeded", versions.len())));
    }
    // A delete by ID looks for the version in every pool, and must not need the node that is down either.
    third
        .objects
        .operations
        .delete(KEY.0, KEY.1, Some(versions[0].id), Conditions::default(), false)
        .boxed()
        .await
        .unwrap();
    assert!(cluster.clients.get(&third.objects, KEY).await?.is_none());
    Ok(())
}

#[test]
fn finds_a_hidden_create_that_a_write_to_another_pool_has_missed() {
    finds(Planted::PromisesWithoutMark, hide_a_create_in_another_pool);
}

/// Deletes an object and collects the garbage. Returns whether the drive of node 1 still has its shard.
async fn keeps_shard_after_delete(primary: &Server, key: Key) -> bool {
    let (objects, drive) = (&primary.objects, &primary.drives.term.slots[1]);
    let bucket = objects.buckets.bucket_to_read(key.0).await.unwrap().id;
    let blob = drive.read_key(bucket, key.1).await.unwrap().records[0].blobs[0].id;
    objects.operations.delete(key.0, key.1, None, Conditions::default(), false).boxed().await.unwrap();
    objects.sets.settle().await;
    primary.healer.heal().await;
    let collector = Collector::with_grace(objects.clone(), Duration::ZERO);
    let is_freed = async || {
        // It fails at the first drive that is offline, which is the last one.
        drop(collector.collect().boxed().await);
        drive.shard_bytes(blob).await.is_err()
    };
    !within(Duration::from_millis(500), is_freed).await
}

/// A copy that shares the data of its source has only reached node 2. The source is deleted while that node is down.
async fn hide_a_copy() -> Verdict {
    let (mut cluster, first) = Cluster::on(3, 1).await;
    let has_two_data_shards = async || {
        assert!(cluster.clients.put(&first.objects, NULL_KEY, LARGE, None).await);
        first.objects.sets.settle().await;
        data_shards(&cluster, NULL_KEY).await == [2]
    };
    assert!(within(DEADLINE, has_two_data_shards).await);
    let source = cluster.views(NULL_KEY).await.remove(0).records.into_iter().max_by_key(|it| it.ballot).unwrap();
    let mut copy = Record { acked: false, ..source.into_record() };
    copy.version.key = "copy".into();
    let (drive, bucket) = (&first.drives.term.slots[2], copy.bucket);
    let op = DriveOp::Accept { record: copy.into(), shards: Vec::new() };
    drive.call(DriveRequest { epoch: drive.epoch(), bucket, key: "copy".into(), op }).await.unwrap();

    let second = cluster.take_over_without(1, 2).await;
    keeps_shard_after_delete(&second, NULL_KEY).await;
    // The absent node cannot know data that is written now. The clock must first pass the ceilings of the drives.
    cluster.clocks[1].ahead_millis.store(10_000, Relaxed);
    assert!(cluster.clients.put(&second.objects, (UNVERSIONED, "new"), LARGE, None).await);
    second.objects.sets.settle().await;
    assert!(!keeps_shard_after_delete(&second, (UNVERSIONED, "new")).await);

    let third = cluster.take_over_without(1, 0).await;
    let opened = third.objects.reader.open(UNVERSIONED, "copy", None).boxed().await.unwrap();
    let chunks: Result<Vec<_>, _> = opened.read(0..LARGE as u64).try_collect().await;
    chunks.map(drop).map_err(|error| Violation::Unreadable(error.to_string()))
}

#[test]
fn finds_shards_that_are_freed_although_a_hidden_copy_shares_them() {
    finds(Planted::HiddenSharersIgnored, hide_a_copy);
}

/// Leaves the creation of a bucket undecided on node 0, which loses power.
async fn interrupt_a_new_bucket() -> Cluster {
    let (mut cluster, _) = Cluster::on(3, 1).await;
    let first = cluster.take_over_without(0, 2).await;
    cluster.network.stall(0, &[1], Step::Accept);
    let (objects, head) = (first.objects.clone(), first.drives.term.slots[0].head());
    let before = *head.borrow();
    cluster.spawn(
        0,
        &first.stop,
        async move { drop(objects.buckets.create_bucket("new", Versioning::Enabled).await) }.boxed(),
    );
    cluster.network.until_stalled(0, 1).await;
    assert!(within(DEADLINE, async || *head.borrow() > before).await);
    cluster.power_cut(0, Loss::None);
    cluster
}

#[test]
fn an_adopted_bucket_only_ends_a_term_that_has_read_without_its_holder() -> Verdict {
    simulate(async {
        let mut cluster = interrupt_a_new_bucket().await;
        let primary = cluster.take_over_without(1, 2).await;
        assert_eq!(primary.objects.buckets.list().await.unwrap().len(), 3);
        assert!(!primary.objects.sets.has_stale_caches());

        let mut cluster = interrupt_a_new_bucket().await;
        let primary = cluster.take_over_without(1, 0).await;
        assert_eq!(primary.objects.buckets.list().await.unwrap().len(), 2);
        cluster.start(0).await;
        primary.attach(0).await;
        switch_off(&mut cluster, &primary, 2).await;
        drop(primary.objects.buckets.bucket_to_read("new").await);
        primary.healer.heal().await;
        assert!(primary.objects.sets.has_stale_caches());
        Ok(())
    })
}

#[test]
fn a_write_during_an_outage_survives_the_loss_of_another_node_and_is_healed() -> Verdict {
    for (drives_per_node, tolerated) in [(1, 1), (2, 3), (4, 6)] {
        simulate(async {
            let (mut cluster, primary) = Cluster::on(3, drives_per_node).await;
            switch_off(&mut cluster, &primary, 2).await;
            assert!(cluster.clients.put(&primary.objects, KEY, SMALL, None).await);
            assert_eq!(data_shards(&cluster, KEY).await, [drives_per_node as u8]);

            // Node 2 returns without the write, and node 0 is permanently lost before anything is healed.
            check_without(&mut cluster, 0, KEY).await?;
            let primary = cluster.take_over(1).await;
            assert!(primary.objects.redundancy.current().tolerated_failures < Some(drives_per_node as u32));
            cluster.bays_of(0).for_each(|bay| cluster.bays[bay].replace(MemoryDisk::default()));
            cluster.start(0).await;
            heal(&primary).await;
            assert_eq!(primary.objects.redundancy.current().tolerated_failures, Some(tolerated));
            check_without(&mut cluster, 1, KEY).await
        })?;
    }
    Ok(())
}
