//! Tests of tombstone garbage collection: a deleted version leaves nothing on the drives, except a packed tombstone if
//! another site may have it.
mod absence;
mod cost;

use crate::tier::{Later, MOVE_ALL, MemoryTier};
use futures::StreamExt;
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_drive::interface::{DriveMirror, DriveRequests};
use storage_drive::{Drive, DriveSlot};
use storage_model::record::BucketId;
use storage_model::version::{Birth, Guards, Hlc, Order, Origin, Stamp, Version, VersionId, VersionKind};
use storage_object::{
    Applied, Body, BodyClaims, Collector, Conditions, DocumentKind, Error, Expirer, Healer, NewObject, Objects,
    PartRef, Quota, TierKeeper, Versioning,
};
use storage_test_support::memory::{Loss, MemoryBay, MemoryDisk};
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(30);

struct Store {
    bays: Vec<Arc<MemoryBay>>,
    slots: Vec<Arc<DriveSlot>>,
    objects: Objects,
    healer: Healer,
    clock: Later,
}

impl Store {
    fn start(disks: &[Arc<MemoryDisk>]) -> Store {
        Store::start_at(disks, Later::default())
    }

    /// Cuts the power, and starts another process.
    async fn restart(self) -> Store {
        self.objects.sets.settle().await;
        let disks: Vec<_> = self.bays.iter().map(|bay| Arc::new(bay.disk().power_cut(Loss::All))).collect();
        Store::start_at(&disks, self.clock.clone())
    }

    /// Creates a bucket whose tombstones are packed, because it once had a peer.
    async fn once_replicated(&self, name: &str) -> BucketId {
        let id = self.objects.buckets.create_bucket(name, Versioning::Enabled).await.unwrap().id;
        self.objects.feed.register(name, "ams", true).await.unwrap();
        self.objects.feed.deregister(name, "ams").await.unwrap();
        id
    }

    fn start_at(disks: &[Arc<MemoryDisk>], clock: Later) -> Store {
        let (bays, slots): (Vec<_>, Vec<_>) = MemoryBay::start(disks).into_iter().unzip();
        let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
        let objects = Objects::new(drives, 2, Arc::new(clock.clone()), Origin::new("here"));
        let healer = Healer::new(objects.clone(), slots.clone(), 0);
        Store { bays, slots, objects, healer, clock }
    }

    async fn put(&self, bucket: &str, key: &str) -> VersionId {
        self.objects.operations.put(bucket, key, NewObject::default(), body(300)).await.unwrap().version.id
    }

    async fn purge(&self, bucket: &str, key: &str, id: VersionId) {
        self.objects.operations.delete(bucket, key, Some(id), Conditions::default(), false).await.unwrap();
    }

    /// Keys with this prefix of which some drive holds something.
    async fn left(&self, bucket: BucketId, prefix: &str) -> usize {
        let mut most = 0;
        for slot in &self.slots {
            most = most.max(slot.scan(bucket, prefix, None, 10_000).await.unwrap().iter().count());
        }
        most
    }

    /// All that a comparison reads, `limit` keys at a time.
    async fn compared(&self, bucket: &str, prefix: &str, limit: usize) -> Vec<Version> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let stretch = self.objects.packs.stretch(bucket, prefix, after.as_deref(), limit).await.unwrap();
            assert!(stretch.versions.is_sorted_by_key(|version| &version.key));
            all.extend(stretch.versions);
            after = stretch.through;
            if after.is_none() {
                all.sort_by_key(|version| (version.key.clone(), version.id));
                return all;
            }
        }
    }

    /// The consumer `ams` has all changes of the bucket.
    async fn pass(&self, bucket: &str) {
        self.objects.sets.settle().await;
        let head = self.objects.feed.head(bucket).await.unwrap();
        self.objects.feed.commit(bucket, "ams", &head, &head).await.unwrap();
    }

    /// Bytes on all disks, after what can be freed was freed.
    async fn used(&self) -> u64 {
        self.objects.sets.settle().await;
        Collector::with_grace(self.objects.clone(), Duration::ZERO).collect().await.unwrap();
        self.bays.iter().map(|bay| bay.disk().used()).sum()
    }

    async fn forget(&self) {
        self.healer.heal().await;
        self.healer.forget_after(Duration::ZERO, Duration::ZERO).await.unwrap();
    }

    /// Waits until no drive holds anything there.
    async fn is_forgotten(&self, bucket: BucketId, prefix: &str) {
        let forgotten = async {
            while self.left(bucket, prefix).await > 0 {
                self.forget().await;
            }
        };
        // Thousands of keys take several seconds of CPU time, which a busy machine spreads out.
        let done = timeout(4 * DEADLINE, forgotten).await;
        assert!(done.is_ok(), "{} keys are left under {prefix:?}", self.left(bucket, prefix).await);
    }
}

fn body(len: usize) -> Body {
    futures::stream::iter([Ok(vec![7; len].into())]).boxed()
}

/// A marker that another site wrote.
fn foreign() -> Version {
    let id = VersionId::from_bytes([9; 16]);
    let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("elsewhere"), version_id: id };
    Version { birth: Some(Birth::blank(order, VersionKind::DeleteMarker)), ..Version::blank("theirs", id) }
}

#[tokio::test]
async fn what_is_deleted_is_forgotten_unless_another_site_may_have_it() {
    let store = Store::start(&MemoryBay::format(4, 2));
    let objects = &store.objects;
    let mut buckets = BTreeMap::new();
    for name in ["here", "sent", "received", "gone"] {
        buckets.insert(name, objects.buckets.create_bucket(name, Versioning::Enabled).await.unwrap().id);
    }
    buckets.insert("vault", objects.buckets.create_locked_bucket("vault").await.unwrap().id);
    buckets.insert("plain", objects.buckets.create_bucket("plain", Versioning::Unversioned).await.unwrap().id);
    objects.feed.register("sent", "ams", true).await.unwrap();
    objects.feed.deregister("sent", "ams").await.unwrap();
    objects.replicas.apply("received", foreign(), None, None).await.unwrap();
    let kept = store.put("here", "stays").await;
    for bucket in ["here", "sent", "received", "gone", "vault"] {
        for n in 0..20 {
            let key = format!("k{n}");
            let id = store.put(bucket, &key).await;
            store.purge(bucket, &key, id).await;
        }
    }
    for n in 0..20 {
        store.put("plain", &format!("k{n}")).await;
        objects.operations.delete("plain", &format!("k{n}"), None, Conditions::default(), false).await.unwrap();
    }
    objects.bucket_admin.delete_bucket("gone").await.unwrap();
    for bucket in ["here", "plain", "gone", "sent", "received", "vault"] {
        store.is_forgotten(buckets[bucket], "k").await;
    }
    for (bucket, packed) in [("sent", 20), ("received", 20), ("here", 0), ("vault", 0)] {
        assert_eq!(store.compared(bucket, "k", 7).await.len(), packed, "{bucket}");
    }
    let versions = objects.reader.versions("here", "stays").await.unwrap();
    assert_eq!(versions.iter().map(|version| version.id).collect::<Vec<_>>(), [kept]);
    // A key that was forgotten is like a new one.
    let again = store.put("here", "k1").await;
    assert_eq!(objects.reader.versions("here", "k1").await.unwrap().len(), 1);
    store.purge("here", "k1", again).await;
    assert_eq!(objects.reader.versions("here", "k1").await.unwrap(), []);
}

#[tokio::test]
async fn the_parts_of_an_upload_are_forgotten() {
    let store = Store::start(&MemoryBay::format(4, 2));
    let objects = &store.objects;
    objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
    let upload = objects.operations.create_upload("box", "key", NewObject::default(), None, None).await.unwrap();
    let sent =
        objects.operations.upload_part("box", "key", &upload.id, 1, BodyClaims::default(), body(300)).await.unwrap();
    let part = PartRef { number: 1, etag: sent.etag, checksums: BTreeMap::new() };
    let complete = objects.operations.complete_upload(
        "box",
        "key",
        &upload.id,
        vec![part],
        BTreeMap::new(),
        Conditions::default(),
    );
    complete.await.unwrap();
    Collector::with_grace(objects.clone(), Duration::ZERO).clean().await.unwrap();
    store.is_forgotten(BucketId::SYSTEM, "part/").await;
    assert_eq!(store.left(BucketId::SYSTEM, "upload/").await, 1, "its result can still be asked for");
}

/// The index is built anew from what the log still has.
#[tokio::test]
async fn a_log_brings_nothing_back_that_was_forgotten() {
    let store = Store::start(&MemoryBay::format(4, 2));
    let bucket = store.objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap().id;
    for n in 0..300 {
        let key = format!("k{n}");
        let id = store.put("box", &key).await;
        // Some stay, so that the oldest segments do too.
        if n % 3 != 0 {
            store.purge("box", &key, id).await;
        }
    }
    let is_forgotten = async {
        while store.left(bucket, "k").await > 100 {
            store.forget().await;
        }
    };
    timeout(DEADLINE, is_forgotten).await.expect("the deleted ones are forgotten");
    let collector = Collector::with_grace(store.objects.clone(), Duration::ZERO);
    for _ in 0..3 {
        collector.collect().await.unwrap();
    }
    let disks: Vec<_> = store.bays.iter().map(|bay| Arc::new(bay.disk().power_cut(Loss::All))).collect();
    let next = Store::start(&disks);
    assert_eq!(next.left(bucket, "k").await, 100);
}

/// A copy-on-write file system needs space even for what the log has allocated in advance.
#[tokio::test]
async fn drives_that_had_no_space_to_overwrite_are_opened_again() {
    let store = Store::start(&MemoryBay::format(4, 2));
    store.objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
    let acked = store.put("box", "key").await;
    store.objects.sets.settle().await;
    for (bay, slot) in store.bays.iter().zip(&store.slots) {
        bay.disk().set_fault(Some(std::io::ErrorKind::StorageFull));
        assert!(slot.raise_floor(Hlc::ZERO).await.is_err());
        store.healer.look_at(slot).await;
        assert!(slot.health().offline.is_some());
        bay.disk().set_fault(None);
    }
    for slot in &store.slots {
        store.healer.look_at(slot).await;
    }
    assert_eq!(store.objects.reader.open("box", "key", None).await.unwrap().version().id, acked);
    store.put("box", "new").await;
}

/// One shard of it exists. If the new drives had to assume that those before them had more, it would hide the object.
#[tokio::test]
async fn a_write_that_failed_before_the_loss_of_drives_was_noticed_leaves_nothing() {
    let store = Store::start(&MemoryBay::format(4, 2));
    store.objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap();
    let acked = store.put("box", "key").await;
    store.objects.sets.settle().await;
    store.bays[..2].iter().for_each(|bay| bay.replace(MemoryDisk::default()));
    store.bays[2].disk().set_free(Some(0));
    assert!(store.objects.operations.put("box", "key", NewObject::default(), body(300)).await.is_err());
    store.bays[2].disk().set_free(None);
    for slot in &store.slots {
        store.healer.look_at(slot).await;
    }
    let healed = async {
        while !store.healer.is_done() {
            store.healer.heal().await;
        }
    };
    timeout(DEADLINE, healed).await.expect("the new drives are filled");
    assert_eq!(store.objects.reader.open("box", "key", None).await.unwrap().version().id, acked);
}

#[tokio::test]
#[ignore = "slow"]
async fn packed_tombstones_answer_as_their_records_did_wherever_packing_is_cut_off() {
    let store = Store::start(&MemoryBay::format(4, 2));
    let objects = &store.objects;
    let bucket = objects.buckets.create_bucket("box", Versioning::Enabled).await.unwrap().id;
    objects.feed.register("box", "ams", true).await.unwrap();
    for round in 0..3 {
        // Long keys in no order, so that packs are split, and one key with more tombstones than a pack holds.
        for n in 0..300 {
            let key = format!("k{:x<600}", if n % 3 == 0 { 5 } else { (n * 7919 + round) % 500 });
            let id = store.put("box", &key).await;
            store.purge("box", &key, id).await;
        }
        store.put("box", ["a", "l", "z"][round]).await;
        let (before, left) = (store.compared("box", "", 1_000).await, store.left(bucket, "k").await);
        store.forget().await;
        store.forget().await;
        assert_eq!(store.left(bucket, "k").await, left, "the consumer lacks them");
        store.pass("box").await;
        for step in 1..20 {
            drop(timeout(Duration::from_millis(4 * step), store.forget()).await);
            assert!(store.compared("box", "", 100).await == before, "round {round}, step {step}");
        }
        // Reading a version while the drives forget it logs its delete again.
        for _ in 0..8 {
            store.pass("box").await;
            store.forget().await;
        }
        store.is_forgotten(bucket, "k").await;
        for (prefix, limit) in [("", 1_000), ("", 17), ("k1", 1), ("k5", 3), ("b", 5)] {
            let wanted: Vec<_> = before.iter().filter(|version| version.key.starts_with(prefix)).cloned().collect();
            assert!(store.compared("box", prefix, limit).await == wanted, "{prefix:?} by {limit}");
        }
        for tombstone in before.iter().filter(|version| !version.is_live()).step_by(5) {
            assert_eq!(
                objects.reader.stat("box", &tombstone.key, tombstone.id).await.unwrap().as_ref(),
                Some(tombstone)
            );
            let stale = Version { purges: Default::default(), ..tombstone.clone() };
            assert_eq!(objects.replicas.apply("box", stale, Some(body(300)), None).await.unwrap(), Applied::Superseded);
            assert_eq!(
                objects.replicas.apply("box", tombstone.clone(), None, None).await.unwrap(),
                Applied::AlreadyPresent
            );
        }
        assert_eq!(store.left(bucket, "k").await, 0);
    }
    assert!(store.left(BucketId::SYSTEM, "packed/").await > 5);
    assert_matches!(objects.feed.changes("box", None, 1).await, Err(Error::Expired), "a new link has to compare");
    assert_eq!(
        objects.replicas.apply("box", foreign(), None, None).await.unwrap(),
        Applied::Applied,
        "old, but never deleted"
    );

    for version in objects.reader.versions_after("box", None, 10).await.unwrap() {
        store.purge("box", &version.key, version.id).await;
    }
    objects.bucket_admin.delete_bucket("box").await.unwrap();
    store.is_forgotten(BucketId::SYSTEM, "packed/").await;
}

#[tokio::test]
async fn a_replicated_bucket_with_object_lock_frees_bytes_only_after_the_days_that_were_set() {
    let store = Store::start(&MemoryBay::format(4, 2));
    store.objects.buckets.create_locked_bucket("vault").await.unwrap();
    store.objects.feed.register("vault", "ams", true).await.unwrap();
    let written = store.objects.operations.put("vault", "key", NewObject::default(), body(3_000_000)).await.unwrap();
    store.purge("vault", "key", written.version.id).await;
    store.pass("vault").await;
    store.clock.0.store(10, Relaxed);
    for (days, megabytes) in [(None, 6), (Some(11), 6), (Some(9), 0)] {
        days.into_iter().for_each(|days| store.healer.free_locked_after(Duration::from_hours(24 * days)));
        for _ in 0..4 {
            store.forget().await;
        }
        assert_eq!(store.used().await / 1_000_000, megabytes, "after {days:?} days");
    }

    // A legal hold that the delete had not seen arrives too late, so the bytes have to come again.
    let (objects, id) = (&store.objects, written.version.id);
    let later_guards = Guards::default().hold(true, &Stamp::new(written.version.max_hlc(), Origin::new("ams")));
    let held = Version { later_guards, ..written.version };
    objects.replicas.apply("vault", Version { birth: None, ..held.clone() }, None, None).await.unwrap();
    assert_eq!(objects.reader.stat("vault", "key", id).await.unwrap().unwrap().birth, None);
    assert_eq!(objects.replicas.apply("vault", held.clone(), None, None).await.unwrap(), Applied::NeedsBody);
    objects.replicas.apply("vault", held, Some(body(3_000_000)), None).await.unwrap();
    assert_eq!(objects.reader.open("vault", "key", None).await.unwrap().version().id, id);
}

#[tokio::test]
async fn a_locked_bucket_of_a_team_frees_deleted_bytes_after_its_recovery_window() {
    for (team, remaining) in [(Some(Default::default()), 0), (None, 6)] {
        let store = Store::start(&MemoryBay::format(4, 2));
        let objects = &store.objects;
        objects.buckets.create_locked_bucket("vault").await.unwrap();
        objects.feed.register("vault", "ams", true).await.unwrap();
        let held = objects.buckets.stored_bucket("vault").await.unwrap();
        let mut sharing = Arc::unwrap_or_clone(held.sharing.unwrap_or_default());
        sharing.team = team;
        sharing.set_recovery(Some(10), objects.clock.present());
        Box::pin(objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order))).await.unwrap();
        let written = objects.operations.put("vault", "key", NewObject::default(), body(3_000_000)).await.unwrap();
        store.purge("vault", "key", written.version.id).await;
        store.pass("vault").await;
        for (day, megabytes) in [(9, Some(6)), (11, None), (12, Some(remaining))] {
            store.clock.0.store(day, Relaxed);
            Box::pin(Expirer::new(objects.clone()).take_turns(DEADLINE)).await.unwrap();
            for _ in 0..4 {
                store.forget().await;
            }
            let used = store.used().await / 1_000_000;
            assert!(megabytes.is_none_or(|it| it == used), "{used} MB on day {day}");
        }
    }
}

#[tokio::test]
async fn the_expired_history_of_a_locked_bucket_counts_against_its_team() {
    for (team, is_refused) in [(Some(Default::default()), true), (None, false)] {
        let store = Store::start(&MemoryBay::format(4, 2));
        let objects = &store.objects;
        objects.buckets.create_locked_bucket("vault").await.unwrap();
        objects.feed.register("vault", "ams", true).await.unwrap();
        let held = objects.buckets.stored_bucket("vault").await.unwrap();
        let mut sharing = Arc::unwrap_or_clone(held.sharing.unwrap_or_default());
        sharing.team = team;
        sharing.set_recovery(Some(10), objects.clock.present());
        Box::pin(objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order))).await.unwrap();
        let rules = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><NoncurrentVersionExpiration>\
                     <NoncurrentDays>10</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
        objects.buckets.set_bucket_document("vault", DocumentKind::Lifecycle, Some(rules.into())).await.unwrap();
        for len in [200, 1] {
            objects.operations.put("vault", "key", NewObject::default(), body(len)).await.unwrap();
        }
        store.pass("vault").await;
        for day in [0, 12, 13] {
            store.clock.0.store(day, Relaxed);
            Box::pin(Expirer::new(objects.clone()).take_turns(DEADLINE)).await.unwrap();
        }
        assert_eq!(objects.reader.versions_after("vault", None, 10).await.unwrap().len(), 1);
        store.forget().await;
        objects.quotas.set_quota("vault", Quota { bytes: Some(100), objects: None }).await.unwrap();
        let written = objects.operations.put("vault", "more", NewObject::default(), body(1)).await;
        assert_eq!(matches!(written, Err(Error::QuotaReached(_))), is_refused);
    }
}

#[tokio::test]
async fn what_is_in_a_tier_takes_no_space_and_is_missed_neither_by_healing_nor_by_scrubbing() {
    let (store, tier) = (Store::start(&MemoryBay::format(4, 2)), Arc::new(MemoryTier::default()));
    let objects = &store.objects;
    tier.serve(objects);
    objects.buckets.create_locked_bucket("vault").await.unwrap();
    objects.feed.register("vault", "ams", true).await.unwrap();
    for len in [2_000_000, 3_000_000] {
        objects.operations.put("vault", "key", NewObject::default(), body(len)).await.unwrap();
    }
    let rules = format!("<LifecycleConfiguration>{MOVE_ALL}</LifecycleConfiguration>");
    objects.buckets.set_bucket_document("vault", DocumentKind::Lifecycle, Some(rules)).await.unwrap();
    for (day, moved) in [(0, 0), (1, 0), (2, 2)] {
        // Nothing moves that a peer lacks.
        if day == 2 {
            store.pass("vault").await;
        }
        store.clock.0.store(day, Relaxed);
        Expirer::new(objects.clone()).take_turns(DEADLINE).await.unwrap();
        assert_eq!(tier.count(), moved, "day {day}");
    }
    assert!(store.used().await < 1_000_000);

    store.bays[0].replace(MemoryDisk::default());
    store.healer.look_at(&store.slots[0]).await;
    let healed = async {
        while !store.healer.is_done() {
            store.healer.heal().await;
        }
    };
    timeout(DEADLINE, healed).await.expect("the new drive is filled");
    for slot in &store.slots {
        let head = *slot.head().borrow();
        assert!(store.healer.scrub(slot, 0, head).await);
    }
    assert_eq!(objects.metrics().snapshot().shards_lost, 0);

    store.purge("vault", "key", objects.reader.open("vault", "key", None).await.unwrap().version().id).await;
    for day in [3, 4] {
        store.clock.0.store(day, Relaxed);
        TierKeeper::new(objects.clone()).sweep().await.unwrap();
    }
    assert_eq!(tier.count(), 2, "a guard of another site may still make the delete void");
}

#[tokio::test]
#[ignore = "release: many tombstones"]
async fn scattered_deletes_do_not_rewrite_every_pack_for_each_page_of_the_log() {
    const DELETES: u64 = 1_024;
    let store = Store::start(&MemoryBay::format(4, 2));
    store.objects.buckets.create_bucket("sent", Versioning::Enabled).await.unwrap();
    store.objects.feed.register("sent", "ams", true).await.unwrap();
    store.objects.feed.deregister("sent", "ams").await.unwrap();
    let log_end = || *store.slots[0].head().borrow();
    // Returns the number of log records that packing and dropping the tombstones took.
    let delete_and_pack = async |keys: Vec<String>| {
        let delete = async |key: &String| store.purge("sent", key, store.put("sent", key).await).await;
        futures::stream::iter(&keys).for_each_concurrent(16, &delete).await;
        store.objects.sets.settle().await;
        let (before, mut dropped) = (log_end(), 0);
        let packing = async {
            while dropped < keys.len() {
                store.healer.heal().await;
                dropped += store.healer.forget_after(Duration::ZERO, Duration::ZERO).await.unwrap();
            }
        };
        timeout(10 * DEADLINE, packing).await.unwrap();
        log_end() - before
    };
    // Long keys fill many packs with few tombstones.
    delete_and_pack((0..256).map(|n| format!("{:04}{}", 4 * n, "x".repeat(1_000))).collect()).await;
    let records = delete_and_pack((0..DELETES).map(|n| format!("{:04}", n * 1_237 % DELETES)).collect()).await;
    // Each tombstone takes one record to drop, and each write of a pack takes two. The deletes fill four pages, so
    // packing in log order would write every pack four times.
    let (writes, packs) = ((records - DELETES) / 2, store.left(BucketId::SYSTEM, "packed/").await as u64);
    assert!(packs >= 5 && writes < 3 * packs, "{writes} writes for {packs} packs");
    assert_eq!(store.compared("sent", "", 2_000).await.len() as u64, 256 + DELETES);
}

#[tokio::test]
#[ignore = "slow"]
async fn packing_stops_when_a_floor_moves_back() {
    let store = Store::start(&MemoryBay::format(4, 2));
    let bucket = store.objects.buckets.create_bucket("sent", Versioning::Enabled).await.unwrap().id;
    store.objects.feed.register("sent", "ams", true).await.unwrap();
    // These are three pages of one batch.
    for key in (0..520).map(|n| format!("k{n:03}")) {
        store.purge("sent", &key, store.put("sent", &key).await).await;
    }
    store.pass("sent").await;
    let head = store.objects.feed.head("sent").await.unwrap();
    let mut packing = Box::pin(async {
        while store.left(bucket, "k000").await > 0 {
            store.forget().await;
        }
    });
    let first_page = async {
        while store.left(bucket, "k000").await > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = &mut packing => panic!("the pass ended before the floor could move"),
        packed = timeout(DEADLINE, first_page) => packed.unwrap(),
    }
    store.objects.feed.commit("sent", "ams", &head, &head.rewound().unwrap()).await.unwrap();
    packing.await;
    assert_eq!(store.left(bucket, "k519").await, 1);
    store.pass("sent").await;
    store.is_forgotten(bucket, "k").await;
}
