//! A seeded simulation of long absences. Objects are deleted in every way while drives leave and the power fails. Long after
//! the drives have forgotten them, an old copy of a drive returns, and so does a peer that has seen none of the deletes.
use super::*;
use storage_object::ListQuery;
use storage_test_support::Dice;

const BUCKET: &str = "box";
const RULES: &str = "<LifecycleConfiguration><Rule><ID>history</ID><Status>Enabled</Status><Filter/>\
    <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>\
    <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>\
    </Rule></LifecycleConfiguration>";
const KINDS: [&str; 5] = ["gone/by-id", "gone/marked", "gone/null", "gone/null-marked", "stays"];

impl Store {
    async fn pass_days(&self, days: u64) {
        self.clock.0.fetch_add(days, Relaxed);
        let expirer = Expirer::new(self.objects.clone());
        while Box::pin(expirer.take_turns(DEADLINE)).await.unwrap() {}
    }

    async fn receive(&self, version: &Version) {
        Box::pin(self.objects.replicas.apply(BUCKET, version.clone(), None, None)).await.unwrap();
    }

    async fn plug(&self, slot: usize, disk: MemoryDisk) {
        self.bays[slot].replace(disk);
        let healed = async {
            loop {
                self.healer.look_at(&self.slots[slot]).await;
                self.healer.heal().await;
                if self.healer.is_done() {
                    break;
                }
            }
        };
        timeout(DEADLINE, Box::pin(healed)).await.expect("the drive is healed");
        // A drive that has just started refuses ballots up to its ceiling, which fails a write while another drive is away.
        self.clock.0.fetch_add(1, Relaxed);
    }

    /// Receives one key from the peer, and deletes it as `kind` says. Returns the peer's versions.
    async fn receive_and_delete(&self, kind: &str, key: &str, dice: &mut Dice) -> Vec<Version> {
        let version = |number: u8| {
            let id = VersionId::from_bytes([number; 16]);
            let hlc = Hlc::from_millis(1_000 + u64::from(number));
            let order = Order { hlc, origin: Origin::new("ams"), version_id: id };
            Version { birth: Some(Birth::blank(order, VersionKind::Object)), ..Version::blank(key, id) }
        };
        // Number 0 is the null version, and six versions do not fit in the head entry of a key.
        let numbers = match kind {
            "gone/null" | "gone/null-marked" => 0..=0,
            "stays" => 0..=1,
            _ => 1..=dice.pick(&[1, 2, 6]),
        };
        let mut versions: Vec<_> = numbers.map(version).collect();
        for version in &versions {
            self.receive(version).await;
        }
        if kind.ends_with("marked") {
            Box::pin(self.objects.operations.delete(BUCKET, key, None, Conditions::default(), false)).await.unwrap();
            // The marker also hides a version that the peer has not sent yet.
            versions.push(version(9));
        } else if kind != "stays" {
            for version in &versions {
                Box::pin(self.purge(BUCKET, key, version.id)).await;
            }
        }
        versions
    }
}

/// Returns the kinds of the objects that a client lists in the end. The injected bug loses the packs.
async fn run(seed: u64, loses_packs: bool) -> Vec<String> {
    let mut dice = Dice(seed);
    let mut store = Store::start(&MemoryBay::format(4, 2));
    let bucket = Box::pin(store.once_replicated(BUCKET)).await;
    Box::pin(store.objects.buckets.set_bucket_document(BUCKET, DocumentKind::Lifecycle, Some(RULES.into())))
        .await
        .unwrap();
    if seed % 2 == 1 {
        let held = store.objects.buckets.stored_bucket(BUCKET).await.unwrap();
        let mut sharing = Arc::unwrap_or_clone(held.sharing.unwrap_or_default());
        sharing.set_recovery(Some(10), store.objects.clock.present());
        Box::pin(store.objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order))).await.unwrap();
    }
    let (mut at_peer, mut copies) = (Vec::new(), Vec::new());
    for (number, kind) in KINDS.iter().cycle().take(2 * KINDS.len()).enumerate() {
        let slot = dice.roll(4);
        store.objects.sets.settle().await;
        let disk = store.bays[slot].disk().power_cut(Loss::All);
        copies.push((slot, disk.power_cut(Loss::All)));
        let is_away = dice.roll(4) == 0;
        if is_away {
            store.bays[slot].replace(MemoryDisk::default());
        }
        at_peer.extend(store.receive_and_delete(kind, &format!("{kind} {number}"), &mut dice).await);
        store.pass_days(dice.pick(&[0, 3])).await;
        Box::pin(store.forget()).await;
        if is_away {
            store.plug(slot, disk).await;
        } else if dice.roll(4) == 0 {
            store = store.restart().await;
            Box::pin(store.forget()).await;
        }
    }
    for days in [3, 3, 1_000] {
        store.pass_days(days).await;
    }
    Box::pin(store.is_forgotten(bucket, "gone/")).await;
    if loses_packs {
        for pack in store.objects.system.documents("packed/").await.unwrap() {
            Box::pin(store.objects.system.delete_document(&pack)).await.unwrap();
        }
    }
    let (slot, disk) = copies.swap_remove(dice.roll(copies.len()));
    store.plug(slot, disk).await;
    while !at_peer.is_empty() {
        store.receive(&at_peer.swap_remove(dice.roll(at_peer.len()))).await;
    }
    store.pass_days(1).await;
    let page = store.objects.reader.list(BUCKET, ListQuery { limit: 100, ..ListQuery::default() }).await.unwrap();
    page.entries.iter().map(|entry| entry.version.key.split(' ').next().unwrap().to_owned()).collect()
}

async fn check(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        assert_eq!(Box::pin(run(seed, false)).await, ["stays"; 2], "seed {seed}");
    }
}

#[tokio::test]
async fn nothing_that_was_deleted_returns_with_a_drive_or_a_peer() {
    check(0..2).await;
}

#[tokio::test]
#[ignore = "release: many seeds"]
async fn nothing_returns_in_many_seeds() {
    check(2..60).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn finds_each_kind_of_tombstone_that_is_forgotten_without_its_pack() {
    let mut listed = Box::pin(run(0, true)).await;
    listed.dedup();
    assert_eq!(listed, KINDS);
}
