//! Fixed schedules for layouts whose parity is the drives of one node (commit protocol rules 41 to 44).
use crate::client::{Key, LARGE, SMALL, UNVERSIONED, VERSIONED};
use crate::cluster::{Cluster, Server};
use crate::directed::{check_without, finds};
use crate::network::{NODES, Path, Step};
use crate::random::heal;
use crate::{DEADLINE, Verdict, Violation, simulate, within};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_cluster::Layout;
use storage_drive::interface::{DriveMirror, DriveRequests};
use storage_model::quorum::participant::{DriveOp, DriveRequest, KeyView};
use storage_model::quorum::{Quorum, SetQuorum};
use storage_model::record::BucketId;
use storage_model::version::Encryption;
use storage_object::{BodyClaims, Collector, Conditions, Error, NewObject, Objects, PartRef};
use storage_test_support::memory::{Loss, MemoryDisk};

const KEY: Key = (VERSIONED, "key");
const NULL_KEY: Key = (UNVERSIONED, "key");

async fn start(drives_per_node: usize) -> (Cluster, Arc<Server>) {
    start_on(NODES, drives_per_node).await
}

async fn start_on(nodes: usize, drives_per_node: usize) -> (Cluster, Arc<Server>) {
    Cluster::with_layout(Layout::new(nodes, drives_per_node, Some(drives_per_node as u8)).unwrap(), 1).await
}

/// Cuts a node's power, and waits until the primary has noticed.
pub async fn switch_off(cluster: &mut Cluster, primary: &Server, node: usize) {
    cluster.power_cut(node, Loss::None);
    let slots = &primary.drives.term.slots[cluster.layout.slots_of(node)];
    assert!(within(DEADLINE, async || slots.iter().all(|slot| !slot.takes_writes())).await);
}

/// Returns the number of data shards of each blob of a key's latest attempt.
pub async fn data_shards(cluster: &Cluster, key: Key) -> Vec<u8> {
    let records = cluster.views(key).await.into_iter().flat_map(|view| view.records);
    records.max_by_key(|record| record.ballot).unwrap().blobs.iter().map(|blob| blob.k).collect()
}

fn has_attempt(view: &KeyView) -> bool {
    view.records.iter().any(|record| !record.acked)
}

/// Runs a write of node 0 until its first record for `node` has stalled.
async fn run_until_stalled(cluster: &Cluster, write: impl Future<Output = bool>, node: usize) {
    cluster.network.stall(0, &[node], Step::Accept);
    tokio::select! {
        biased;
        () = cluster.network.until(|state| state.paths[0][node].has_stalled) => {}
        _ = write => panic!("the write has not waited for node {node}"),
    }
}

/// One node stops answering during a write, and another one is lost right after the acknowledgement.
async fn lose_a_node_after_a_stall(nodes: usize, drives_per_node: usize) -> Verdict {
    let (mut cluster, primary) = start_on(nodes, drives_per_node).await;
    cluster.network.stall(0, &[nodes - 1], Step::Accept);
    assert!(cluster.clients.put(&primary.objects, KEY, SMALL, None).await);
    check_without(&mut cluster, 0, KEY).await
}

/// An overwrite has reached all nodes but one when its primary fails. The next primary only sees those.
async fn interrupt_an_overwrite(nodes: usize) -> Verdict {
    let (mut cluster, primary) = start_on(nodes, 1).await;
    let clients = cluster.clients.clone();
    assert!(clients.put(&primary.objects, NULL_KEY, SMALL, None).await);
    // A new primary does not remember a drive that was slow during that write.
    primary.objects.sets.settle().await;
    let primary = cluster.take_over(0).await;
    let mut write = clients.put(&primary.objects, NULL_KEY, SMALL, None).boxed();
    run_until_stalled(&cluster, &mut write, nodes - 1).await;
    cluster.until_stored(NULL_KEY, &Vec::from_iter(0..nodes - 1), has_attempt).await;
    cluster.power_cut(0, Loss::None);
    check_without(&mut cluster, nodes - 1, NULL_KEY).await?;
    check_without(&mut cluster, 1, NULL_KEY).await
}

/// A write is acknowledged while one node has only staged it, and its primary fails before another node has the flag.
#[test]
fn a_staged_shard_completes_an_adopted_write() -> Verdict {
    simulate(async {
        let (mut cluster, primary) = start(2).await;
        let clients = cluster.clients.clone();
        let mut write = clients.put(&primary.objects, KEY, SMALL, None).boxed();
        run_until_stalled(&cluster, &mut write, 2).await;
        cluster.network.set(0, &[2], Path::default());
        cluster.until_stored(KEY, &[0, 1, 2, 3], has_attempt).await;
        cluster.network.stall(0, &[3], Step::Accept);
        cluster.network.stall(0, &[1, 2], Step::Ack);
        assert!(write.await);
        check_without(&mut cluster, 0, KEY).await?;
        check_without(&mut cluster, 1, KEY).await
    })
}

#[test]
fn shard_files_are_encoded_again_if_a_node_fails_before_their_record() -> Verdict {
    simulate(async {
        let (mut cluster, primary) = start(1).await;
        let clients = cluster.clients.clone();
        let mut write = clients.put(&primary.objects, KEY, LARGE, None).boxed();
        run_until_stalled(&cluster, &mut write, 3).await;
        cluster.power_cut(3, Loss::All);
        assert!(write.await);
        assert_eq!(data_shards(&cluster, KEY).await, [2]);
        check_without(&mut cluster, 0, KEY).await
    })
}

async fn put_bytes(objects: &Objects, key: Key, new: NewObject, bytes: &[u8]) -> Result<(), Error> {
    let body = stream::iter([Ok(bytes.to_vec().into())]).boxed();
    objects.operations.put(key.0, key.1, new, body).boxed().await.map(drop)
}

#[test]
fn encrypted_data_is_readable_after_it_was_encoded_again() -> Verdict {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, format!("key:{}=", "A".repeat(43))).unwrap();
    let load_keys = async |objects: &Objects| {
        objects.keys().set_file(keys.path().into());
        objects.encryptor.read_master_keys().boxed().await.unwrap();
        objects.sets.settle().await;
    };
    simulate(async {
        // The shards stay inline, turn into files, and stay files.
        for size in [SMALL, 2_500_000, LARGE] {
            let (mut cluster, primary) = start(1).await;
            load_keys(&primary.objects).await;
            let bytes: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            let new = NewObject { encryption: Some(Encryption::by_store()), ..NewObject::default() };
            let mut write = put_bytes(&primary.objects, KEY, new, &bytes).map(|written| written.is_ok()).boxed();
            run_until_stalled(&cluster, &mut write, 3).await;
            cluster.power_cut(3, Loss::All);
            assert!(write.await);
            assert_eq!(data_shards(&cluster, KEY).await, [2]);

            cluster.power_cut(0, Loss::None);
            cluster.network.repair();
            cluster.start(3).await;
            let primary = cluster.take_over(1).await;
            load_keys(&primary.objects).await;
            let opened = primary.objects.reader.open(KEY.0, KEY.1, None).boxed().await.unwrap();
            let chunks: Vec<_> = opened.read(0..size as u64).try_collect().await.unwrap();
            assert!(opened.encryption().is_some() && chunks.concat() == bytes, "{size} bytes");
        }
        Ok(())
    })
}

#[test]
fn one_full_node_adds_parity_and_two_refuse_writes_but_not_deletes() -> Verdict {
    simulate(async {
        for size in [SMALL, LARGE] {
            let (mut cluster, primary) = start(1).await;
            let (objects, clients) = (&primary.objects, cluster.clients.clone());
            // Only a part of the reserve is left. The primary learns that from the write, or from the next heartbeat.
            let fill = |node: usize| cluster.bays[node].disk().set_free(Some(100 << 20));
            fill(3);
            assert!(clients.put(objects, NULL_KEY, size, None).await);
            assert_eq!(data_shards(&cluster, NULL_KEY).await, [2]);

            fill(2);
            let refused = put_bytes(objects, NULL_KEY, NewObject::default(), &vec![0; size]).await;
            assert_matches!(refused, Err(Error::Full));
            assert!(clients.get(objects, NULL_KEY).await?.is_some());
            objects.operations.delete(KEY.0, KEY.1, None, Conditions::default(), false).boxed().await.unwrap();

            cluster.bays.iter().for_each(|bay| bay.disk().set_free(None));
            assert!(within(DEADLINE, async || put_bytes(objects, KEY, NewObject::default(), b"x").await.is_ok()).await);
            check_without(&mut cluster, 0, NULL_KEY).await?;
        }
        Ok(())
    })
}

#[test]
fn parity_follows_the_working_drives_and_every_code_is_healed() -> Verdict {
    simulate(async {
        let (mut cluster, primary) = start(4).await;
        let write = async |cluster: &Cluster| {
            assert!(cluster.clients.put(&primary.objects, KEY, SMALL, None).await);
            primary.objects.sets.settle().await;
            data_shards(cluster, KEY).await[0]
        };
        // On a busy machine, a drive can be late for one write.
        assert!(within(DEADLINE, async || write(&cluster).await == 12).await);
        cluster.bays[15].disk().set_fault(Some(std::io::ErrorKind::Other));
        assert!(within(DEADLINE, async || write(&cluster).await == 11).await);
        switch_off(&mut cluster, &primary, 3).await;
        assert_eq!(write(&cluster).await, 8);
        assert_matches!(primary.objects.redundancy.current().tolerated_failures, None | Some(0));
        cluster.bays[12..].iter().for_each(|bay| bay.replace(MemoryDisk::default()));
        cluster.start(3).await;
        heal(&primary).await;
        assert_eq!(primary.objects.redundancy.current().tolerated_failures, Some(4));
        check_without(&mut cluster, 0, KEY).await
    })
}

/// A node misses the end of a multipart upload. It learns that the parts are deleted, but not yet of the object.
async fn miss_the_end_of_an_upload(nodes: usize) -> Verdict {
    let (mut cluster, primary) = start_on(nodes, 1).await;
    let last = nodes - 1;
    let (objects, (bucket, key)) = (&primary.objects, KEY);
    let upload = objects.operations.create_upload(bucket, key, NewObject::default(), None, None).await.unwrap().id;
    let bodies = [vec![1; 5 << 20], vec![2; SMALL]];
    let mut parts = Vec::new();
    for (number, body) in (1..).zip(bodies.clone()) {
        let body = stream::iter([Ok(body.into())]).boxed();
        let part = objects
            .operations
            .upload_part(bucket, key, &upload, number, BodyClaims::default(), body)
            .boxed()
            .await
            .unwrap();
        parts.push(PartRef { number, etag: part.etag, checksums: BTreeMap::new() });
        objects.sets.settle().await;
        switch_off(&mut cluster, &primary, last).await;
    }
    objects
        .operations
        .complete_upload(bucket, key, &upload, parts, BTreeMap::new(), Conditions::default())
        .boxed()
        .await
        .unwrap();
    let collector = Collector::with_grace(objects.clone(), Duration::ZERO);
    collector.clean().boxed().await.unwrap();
    objects.sets.settle().await;
    assert_eq!(data_shards(&cluster, KEY).await, [last as u8, last as u8 - 1]);

    cluster.start(last).await;
    primary.attach(last).await;
    let slots = &primary.drives.term.slots;
    for logged in slots[0].tail(BucketId::SYSTEM, 0, 100).await.unwrap() {
        let (epoch, key) = (slots[last].epoch(), logged.record.key().to_owned());
        let op = DriveOp::Insert { record: logged.record, shards: Vec::new() };
        slots[last].call(DriveRequest { epoch, bucket: BucketId::SYSTEM, key, op }).await.unwrap();
    }
    collector.collect().boxed().await.unwrap();

    cluster.power_cut(0, Loss::None);
    cluster.restart(last).await;
    let primary = cluster.take_over(1).await;
    let (opened, expected) = (primary.objects.reader.open(bucket, key, None).await.unwrap(), bodies.concat());
    let chunks: Result<Vec<_>, _> = opened.read(0..expected.len() as u64).try_collect().await;
    assert!(chunks.map_err(|error| Violation::Unreadable(error.to_string()))?.concat() == expected);
    Ok(())
}

#[test]
fn contending_conditional_writes_have_one_winner() -> Verdict {
    simulate(async {
        let (cluster, primary) = start(1).await;
        let writes = (0..8).map(|_| cluster.clients.put(&primary.objects, NULL_KEY, SMALL, Some(None)));
        assert_eq!(futures::future::join_all(writes).await.into_iter().filter(|has_won| *has_won).count(), 1);
        cluster.clients.get(&primary.objects, NULL_KEY).await?;
        cluster.clients.check_histories()
    })
}

#[test]
fn every_layout_writes_without_a_node_and_then_survives_the_loss_of_another() {
    for (nodes, each) in (3..=16).flat_map(|nodes| (1..=16 / nodes).map(move |each| (nodes, each))) {
        let n = nodes * each;
        for parity in each..=n / 2 {
            let quorum = Layout::new(nodes, each, Some(parity as u8)).unwrap().quorum();
            assert!(quorum.write() <= n - each && quorum.write() >= quorum.read(), "{quorum:?}");
            assert_eq!(quorum.wide_read() > n - each, quorum.is_on_three_nodes(), "{quorum:?}");
            assert_eq!(quorum.write() < quorum.read() + each, nodes == 3, "{quorum:?}");
            assert_eq!((quorum.adapts_code(), quorum.data_shards_for(n)), (parity < 2 * each, n - parity));
            assert!((quorum.write()..=n).all(|working| quorum.data_shards_for(working) + each <= working));
        }
    }
    assert_eq!(SetQuorum::from(Quorum { n: 4, k: 3 }).write(), 4, "one machine keeps its quorum");
}

finds! {
    finds_an_acknowledgement_with_too_few_shards: NothingStaged, lose_a_node_after_a_stall(4, 2) => Unreadable;
    finds_an_interrupted_write_that_replaces_a_safe_version: StagedVotes, interrupt_an_overwrite(4) => Unreadable;
    finds_parts_that_are_freed_before_their_object_arrives: SharedShardsFreed, miss_the_end_of_an_upload(4) => Unreadable;
    finds_too_few_shards_on_three_nodes: NothingStaged, lose_a_node_after_a_stall(3, 2) => Unreadable;
    finds_a_replaced_safe_version_on_three_nodes: StagedVotes, interrupt_an_overwrite(3) => Unreadable;
    finds_parts_that_are_freed_early_on_three_nodes: SharedShardsFreed, miss_the_end_of_an_upload(3) => Unreadable;
}
