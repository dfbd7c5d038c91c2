//! Particular situations in a store with several pools.
use super::delayed::{GATE, Gate};
use super::rig::{LARGE, PLAIN, Rig, VERSIONED, block_on, body, format};
use crate::tier::{MOVE_ALL, MemoryTier};
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_drive::superblock::Superblock;
use storage_model::version::VersionId;
use storage_object::pools::PoolState;
use storage_object::{Conditions, DocumentKind, Error, Expirer, NewObject, PartRef, PieceLayout, TierKeeper};
use storage_test_support::memory::Loss;

/// Returns a store with two pools. The first has the key `k` in both buckets, with the value 1.
async fn two_pools() -> (Rig, VersionId) {
    let mut rig = Rig::new(format(1, 4)).await;
    rig.put(PLAIN, "k", 1).await;
    let id = rig.put(VERSIONED, "k", 1).await.id;
    rig.add(2, 1).await;
    (rig, id)
}

/// Runs `first` until it sends a certain request to a pool, then `second` as far as it gets, and then the rest of both.
async fn overtake<A: Future, B: Future>(
    (pool, method): (u8, &'static str),
    first: A,
    second: B,
) -> (A::Output, B::Output) {
    let gate = Gate { pool, method, ..Gate::default() };
    let overtaking = async {
        gate.reached.cancelled().await;
        let mut second = Box::pin(second);
        let early = tokio::time::timeout(Duration::from_secs(1), &mut second).await;
        gate.open.cancel();
        if let Ok(output) = early { output } else { second.await }
    };
    tokio::join!(GATE.scope(gate.clone(), Box::pin(first)), overtaking)
}

async fn reads_during_a_move() {
    let (rig, _) = two_pools().await;
    rig.objects.pools.drain_pool(1).await.unwrap();
    assert_eq!(overtake((1, "read"), rig.get(VERSIONED, "k", None), rig.step()).await.0.unwrap(), Some(1));
    let (rig, _) = two_pools().await;
    rig.set_free(1, Some(0));
    assert_eq!(overtake((1, "scan"), rig.list(PLAIN, false, 9), rig.put(PLAIN, "k", 2)).await.0.unwrap().len(), 1);
}

async fn reads_during_a_replacement() {
    let replace = async |rig: &Rig, old| {
        rig.set_free(1, Some(0));
        rig.put(VERSIONED, "k", 2).await;
        rig.delete(VERSIONED, "k", Some(old)).await.unwrap();
    };
    let (rig, old) = two_pools().await;
    assert!(overtake((1, "read"), rig.get(VERSIONED, "k", None), replace(&rig, old)).await.0.unwrap().is_some());
    let (rig, old) = two_pools().await;
    assert_eq!(overtake((1, "scan"), rig.list(VERSIONED, false, 9), replace(&rig, old)).await.0.unwrap().len(), 1);
}

async fn delete_during_a_move() {
    let (rig, id) = two_pools().await;
    rig.objects.pools.drain_pool(1).await.unwrap();
    overtake((1, "call"), rig.delete(VERSIONED, "k", Some(id)), rig.step()).await.0.unwrap();
    rig.drain(1).await;
    assert_eq!(rig.get(VERSIONED, "k", None).await.unwrap(), None);
}

async fn drain_during_a_write() {
    let (rig, _) = two_pools().await;
    overtake((1, "call"), rig.put(VERSIONED, "k", 2), rig.drain(1)).await;
    assert_eq!(rig.get(VERSIONED, "k", None).await.unwrap(), Some(2));
}

async fn conditional_writes_to_different_pools() {
    let (rig, _) = two_pools().await;
    let create = async |pool: u8| {
        rig.set_free(pool, None);
        rig.set_free(3 - pool, Some(1 << 30));
        let conditions = Conditions { if_none_match: Some("*".into()), ..Conditions::default() };
        rig.put_with(PLAIN, "lock", pool.into(), NewObject { conditions, ..NewObject::default() }).await.is_ok()
    };
    let (first, second) = overtake((1, "call"), create(1), create(2)).await;
    assert_ne!(first, second);
}

async fn tombstone_above_another_pool() {
    let (rig, _) = two_pools().await;
    rig.set_free(1, Some(1 << 30));
    // The request ends before it has freed the object in the first pool.
    let gate = Gate { pool: 1, method: "call", ..Gate::default() };
    gate.reached.run_until_cancelled(GATE.scope(gate.clone(), rig.delete(PLAIN, "k", None))).await;
    assert_eq!(rig.homes(PLAIN, "k").await, [(VersionId::NULL, 1)]);
    rig.collect().await;
    assert_eq!(rig.get(PLAIN, "k", None).await.unwrap(), None);
    assert_eq!(rig.homes(PLAIN, "k").await, []);
}

/// Each race must end well, and must fail with the bug that removes its safeguard. A slow machine may need several tries for that.
macro_rules! races {
    ($($name:ident: $race:ident, $bug:ident;)*) => { $(
        #[test]
        fn $name() {
            block_on($race());
            #[cfg(debug_assertions)]
            assert!((0..20).any(|_| super::rig::finds(storage_drive::planted::Planted::$bug, || block_on($race()))));
        }
    )* };
}
races! {
    a_version_is_found_while_it_moves: reads_during_a_move, MoveMissed;
    a_key_is_found_while_it_is_replaced_in_another_pool: reads_during_a_replacement, DeleteMissed;
    a_move_does_not_undo_a_delete: delete_during_a_move, MovesUnlocked;
    a_drain_waits_for_earlier_writes: drain_during_a_write, DrainOvertakesWrites;
    conditional_writes_have_one_winner: conditional_writes_to_different_pools, PromisesOfOneSet;
    a_dropped_tombstone_uncovers_nothing: tombstone_above_another_pool, ForgetsAlone;
}

#[tokio::test]
async fn a_full_store_takes_a_pool_and_all_its_keys_work_again() {
    let mut rig = Rig::new(format(1, 4)).await;
    let old = rig.put(VERSIONED, "k", 1).await.id;
    for key in ["overwritten", "tagged", "deleted"] {
        rig.put(PLAIN, key, 1).await;
    }
    rig.set_free(1, Some(0));
    assert_matches!(rig.put_with(PLAIN, "overwritten", 2, NewObject::default()).await, Err(Error::Full));
    rig.add(2, 2).await;
    rig.put(PLAIN, "overwritten", LARGE).await;
    let new = rig.put(VERSIONED, "k", 2).await.id;
    for (bucket, key, id) in [(PLAIN, "tagged", None), (VERSIONED, "k", Some(old))] {
        rig.objects.operations.set_tags(bucket, key, id, [("a".into(), "b".into())].into(), None).await.unwrap();
        assert!(rig.read(bucket, key, id).await.unwrap().0.tags.is_some());
    }
    rig.delete(PLAIN, "deleted", None).await.unwrap();
    assert_eq!(rig.homes(VERSIONED, "k").await, [(old, 1), (new, 2)]);
    assert_eq!(rig.homes(PLAIN, "overwritten").await, [(VersionId::NULL, 2)]);
    assert_matches!(rig.objects.pools.drain_pool(2).await, Err(Error::Conflict(why)) if why.contains("0 MiB free"));
    rig.drain(1).await;
    assert_matches!(rig.objects.pools.drain_pool(2).await, Err(Error::Conflict(why)) if why.contains("only active pool"));
    assert_eq!(rig.get(PLAIN, "overwritten", None).await.unwrap(), Some(LARGE));
    assert_eq!(rig.list(PLAIN, false, 9).await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_pool_that_is_unreachable_missing_or_emptied_fails_requests() {
    let is_refused = async |rig: &Rig| {
        let feed = rig.objects.feed.changes(PLAIN, None, 9).await.err();
        let errors = [rig.list(PLAIN, false, 9).await.err(), rig.get(PLAIN, "k", None).await.err(), feed];
        errors.iter().all(|error| matches!(error, Some(Error::Unavailable(_))))
    };
    let (rig, _) = two_pools().await;
    let end = rig.objects.feed.end();
    rig.pools[&2].path.is_cut.store(true, Relaxed);
    assert!(is_refused(&rig).await);
    let mut disks = rig.cut_power(Loss::None);
    disks.remove(&2);
    let mut rig = Rig::start(&disks, rig.clock);
    assert!(is_refused(&rig).await && !rig.objects.feed.end().has_lost(&end));
    assert!(rig.objects.sets.pools_problem().unwrap().contains("pool 2 is part of the store"));
    assert_eq!(rig.objects.redundancy.current().tolerated_failures, None);
    rig.attach(2, &format(1, 4));
    assert!(is_refused(&rig).await);
    assert!(rig.objects.sets.pools_problem().unwrap().contains("set 0 of pool 2 are empty"));
}

#[tokio::test]
async fn only_a_second_set_locks_earlier_releases_out() {
    let has_pools = |rig: &Rig| Superblock::load(&*rig.pools[&1].sets[0][0].0.disk()).unwrap().unwrap().has_pools;
    let mut rig = Rig::new(format(1, 4)).await;
    rig.step().await.unwrap();
    assert!(rig.objects.pools.drain_pool(1).await.is_err() && rig.objects.sets.cancel_drain(1).await.is_ok());
    rig.heal().await;
    assert!(!has_pools(&rig));
    rig.add(2, 1).await;
    rig.heal().await;
    assert!(has_pools(&rig));
}

#[tokio::test]
async fn an_upload_completes_with_parts_in_different_pools() {
    let (mut rig, _) = two_pools().await;
    let upload = rig.objects.operations.create_upload(PLAIN, "k", NewObject::default(), None, None).await.unwrap().id;
    let (mut parts, data) = (Vec::new(), [vec![1; 5 << 20], vec![2; 5 << 20], vec![3; 99]]);
    for (number, bytes) in (1..).zip(&data) {
        let part =
            rig.objects.operations.upload_part(PLAIN, "k", &upload, number, Default::default(), body(bytes.clone()));
        parts.push(PartRef { number, etag: part.await.unwrap().etag, checksums: BTreeMap::new() });
        rig.set_free(1, (number == 1).then_some(0));
    }
    rig.set_free(1, Some(0));
    rig.objects
        .operations
        .complete_upload(PLAIN, "k", &upload, parts, BTreeMap::new(), Default::default())
        .await
        .unwrap();
    assert_eq!(rig.homes(PLAIN, "k").await, [(VersionId::NULL, 2)]);
    // In a wider set, the parts are too small for files of their own, and together too large for one log record.
    rig.attach(3, &format(1, 12));
    rig.step().await.unwrap();
    for pool in [1, 2] {
        rig.drain(pool).await;
        rig.remove(pool).await;
        rig.restart(Loss::All);
        assert!(rig.read(PLAIN, "k", None).await.unwrap().1 == data.concat());
    }
}

#[tokio::test]
async fn locked_and_tiered_versions_move_away_and_back() {
    let (mut rig, tier) = (Rig::new(format(1, 4)).await, Arc::<MemoryTier>::default());
    let objects = rig.objects.clone();
    tier.serve(&objects);
    objects.buckets.create_locked_bucket("locked").await.unwrap();
    let held = rig.put("locked", "k", LARGE).await.id;
    objects.operations.set_hold("locked", "k", Some(held), true, None).await.unwrap();
    rig.put(PLAIN, "cold", LARGE).await;
    let rules = format!("<LifecycleConfiguration>{MOVE_ALL}</LifecycleConfiguration>");
    objects.buckets.set_bucket_document(PLAIN, DocumentKind::Lifecycle, Some(rules)).await.unwrap();
    // The first turn only notices the rules.
    for _ in 0..2 {
        rig.clock.0.fetch_add(1, Relaxed);
        Expirer::new(objects.clone()).take_turns(super::rig::DEADLINE).await.unwrap();
    }
    assert_eq!(tier.count(), 1);
    rig.collect().await;
    // A consumer that reads nothing keeps the drain from finishing.
    objects.feed.register(VERSIONED, "idle", false).await.unwrap();
    rig.put(VERSIONED, "k", 1).await;
    rig.add(2, 2).await;
    objects.pools.drain_pool(1).await.unwrap();
    rig.step().await.unwrap();
    assert_eq!(rig.homes("locked", "k").await, [(held, 2)]);
    let progress = objects.pools.statuses()[0].drain.clone().unwrap();
    assert_eq!((progress.total_versions, progress.versions_left, progress.bytes_left), (3, 1, 8));
    assert!(progress.waiting_for.unwrap().contains("consumer idle") && objects.sets.remove_pool(1).await.is_err());
    objects.sets.cancel_drain(1).await.unwrap();
    rig.drain(2).await;
    rig.remove(2).await;
    for _ in 0..2 {
        rig.clock.0.fetch_add(1, Relaxed);
        TierKeeper::new(objects.clone()).sweep().await.unwrap();
    }
    rig.collect().await;
    assert!(objects.reader.open(PLAIN, "cold", None).await.unwrap().cold.is_some());
    assert_eq!(rig.get(PLAIN, "cold", None).await.unwrap(), Some(LARGE));
    assert_matches!(rig.delete("locked", "k", Some(held)).await, Err(Error::Guarded(_)));
    assert_eq!(rig.get("locked", "k", None).await.unwrap(), Some(LARGE));
    let used = rig.pools[&1].sets[0][0].0.disk().used();
    assert!(used < 2 << 20, "one shard of 1.2 MB is left, and not {used} bytes");
}

#[tokio::test]
async fn a_backfill_receives_the_versions_that_move_ahead_of_it() {
    let (rig, _) = two_pools().await;
    for value in 0..20 {
        rig.put(VERSIONED, &format!("k{value}"), value).await;
    }
    let (until, mut cursor, mut keys) = (rig.objects.feed.end(), None, BTreeSet::new());
    while !cursor.as_ref().is_some_and(|cursor: &storage_core::feed::Cursor| cursor.has_passed(&until)) {
        let batch = rig.objects.feed.changes(VERSIONED, cursor.as_ref(), 3).await.unwrap();
        assert!(batch.events.len() <= 3 && batch.events.iter().all(|event| event.traceparent.is_none()));
        keys.extend(batch.events.into_iter().map(|event| event.version.key));
        cursor = Some(batch.cursor);
        rig.drain(1).await;
    }
    assert_eq!((keys.len(), rig.in_state(PoolState::Drained)), (21, vec![1]));
}

#[tokio::test]
async fn another_site_cannot_send_a_stub_or_hide_an_event() {
    let (rig, _) = two_pools().await;
    let (mut version, end) = (rig.put(VERSIONED, "k", 0).await, rig.objects.feed.end());
    version.key = "other".into();
    let apply = |version| rig.objects.replicas.apply(VERSIONED, version, None, Some("moved".into()));
    assert_matches!(apply(version.to_stub()).await, Err(Error::Invalid(_)));
    apply(version.clone()).await.unwrap();
    let batch = rig.objects.feed.changes(VERSIONED, Some(&end), 9).await.unwrap();
    assert!(batch.events.iter().any(|event| event.version == version));
}

#[tokio::test]
async fn a_scrub_frees_what_an_interrupted_overwrite_has_left() {
    let (mut rig, _) = two_pools().await;
    rig.set_free(1, Some(1 << 30));
    let gate = Gate { pool: 1, method: "call", ..Gate::default() };
    gate.reached.run_until_cancelled(GATE.scope(gate.clone(), rig.put(PLAIN, "k", 2))).await;
    assert_eq!(rig.homes(PLAIN, "k").await.len(), 2);
    rig.scrub().await;
    assert_eq!(rig.homes(PLAIN, "k").await, [(VersionId::NULL, 2)]);
    rig.restart(Loss::All);
    assert_eq!(rig.objects.pools.statuses()[0].state, PoolState::Unknown);
    assert_eq!(rig.get(PLAIN, "k", None).await.unwrap(), Some(2));
    assert_eq!(rig.in_state(PoolState::Active), [1, 2]);
}

#[tokio::test]
async fn transfer_chunks_are_stored_in_the_set_of_their_key() {
    let rig = Rig::new(format(4, 4)).await;
    let used = || rig.pools[&1].sets.iter().map(|set| set[0].0.disk().used()).collect::<Vec<_>>();
    let most_grown = |before: Vec<_>| (0..4).max_by_key(|set| used()[*set].abs_diff(before[*set]));
    let bytes = vec![7; 4 << 20];
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &bytes);
    for key in ["a", "b", "c", "d"] {
        let before = used();
        let id = rig.put(VERSIONED, key, LARGE).await.id;
        let (home, before) = (most_grown(before), used());
        let layout = PieceLayout::new(8 << 20, 4 << 20).unwrap().for_key(key);
        rig.objects.replicas.put_piece(VERSIONED, id, layout, 0, crc, body(bytes.clone())).await.unwrap();
        assert_eq!(most_grown(before), home);
    }
}
