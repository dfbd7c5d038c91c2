//! Erasure, judged by searching the files of all drives.
use super::*;
use storage_object::cluster::{ClusterReport, ClusterView, NodeReport};
use storage_object::copies::{Restore, RestoreSource, Restored};
use storage_object::publication::{Slot, Stage, Ticket};
use storage_object::{PartRef, PieceLayout, Protection};

async fn erase(rig: &Rig, bucket: &str, key: &str, dry_run: bool) -> (u64, u64, Vec<String>) {
    let is_prefix = key.ends_with('/');
    let total = run(rig, Erase { is_prefix, dry_run, ..request(bucket, key) }).await;
    (total.versions, total.locked, total.remaining)
}

fn request(bucket: &str, key: &str) -> Erase {
    Erase { bucket: bucket.into(), key: key.into(), through_millis: u64::MAX, ..Erase::default() }
}

/// Runs one step. It waits for the drives that are behind, so the healer must run as it does in a store.
async fn step(rig: &Rig, request: Erase) -> Erased {
    let is_done = std::cell::Cell::new(false);
    let step = async {
        let done = ask!(rig, Erase(request));
        is_done.set(true);
        done
    };
    let heal = async {
        while !is_done.get() {
            // The pause comes first, so that healing does not change the timing of a short step.
            tokio::time::sleep(Duration::from_millis(10)).await;
            Box::pin(rig.heal_once()).await;
        }
    };
    tokio::join!(step, heal).0
}

/// Runs all steps, and adds up their results.
async fn run(rig: &Rig, mut request: Erase) -> Erased {
    let mut total = Erased::default();
    loop {
        let done = step(rig, request.clone()).await;
        total.versions += done.versions;
        total.remnants += done.remnants;
        total.later += done.later;
        total.locked += done.locked;
        total.matched.extend(done.matched);
        total.remaining.extend(done.remaining);
        let Some(next) = done.next else { return total };
        request.step = Some(next);
    }
}

#[test]
fn live_and_kept_data_leaves_the_files_and_logs_and_other_keys_stay() {
    block_on(async {
        let mut rig = Rig::with_windows(2).await;
        for (bucket, key, erased) in [(VERSIONED, "dir/", "dir/k"), (PLAIN, "di", "di")] {
            rig.put(bucket, "dir", 3).await;
            rig.purge(bucket, &rig.put(bucket, "dir2", 7).await).await;
            for value in [INLINE, IN_FILES] {
                rig.purge(bucket, &rig.put(bucket, erased, value).await).await;
                rig.put(bucket, erased, value).await;
            }
            for dry_run in [true, false] {
                assert_eq!(erase(&rig, bucket, key, dry_run).await, (4, 0, vec![]));
                assert_eq!([INLINE, IN_FILES].map(|value| rig.has_bytes(value)), [dry_run; 2]);
            }
            rig.restart(Loss::All);
            rig.heal().await;
            assert_eq!((rig.history(bucket, 9).await.len(), rig.kept(bucket).await), (2, vec![7]));
        }
    });
}

/// At a peer, the erasure races with the permanent delete that the first site's erasure replicates.
#[test]
fn a_concurrent_permanent_delete_leaves_no_kept_data() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        for round in 0..80 {
            let (key, delay) = (format!("key{round}"), round % 3);
            let version = rig.put(VERSIONED, &key, INLINE).await;
            let purge = async {
                for _ in 0..delay {
                    tokio::task::yield_now().await;
                }
                rig.purge(VERSIONED, &version).await;
            };
            let after_uploads = step(&rig, request(VERSIONED, &key)).await.next;
            let versions = Erase { step: after_uploads, ..request(VERSIONED, &key) };
            let (erased, ()) = tokio::join!(step(&rig, versions), purge);
            assert_eq!(erased.remaining, [""; 0], "round {round}");
        }
        assert_eq!(rig.kept(VERSIONED).await, [0; 0]);
    });
}

#[test]
fn parts_tiered_data_and_what_was_deleted_long_ago_are_erased_without_a_window() {
    block_on(async {
        let (rig, tier) = (Rig::new(format(1, 4)).await, Arc::<MemoryTier>::default());
        tier.serve(&rig.objects);
        rig.set_rules(VERSIONED, MOVE_ALL).await;
        rig.put(VERSIONED, "k", IN_FILES).await;
        rig.pass_days(2).await;
        rig.purge(VERSIONED, &rig.put(VERSIONED, "k", INLINE).await).await;
        rig.collect().await;
        let objects = &rig.objects;
        let upload = objects.operations.create_upload(VERSIONED, "k", NewObject::default(), None, None).await.unwrap();
        let part =
            objects.operations.upload_part(VERSIONED, "k", &upload.id, 1, Default::default(), body(bytes_of(INLINE)));
        let parts = vec![PartRef { number: 1, etag: part.await.unwrap().etag, checksums: Default::default() }];
        objects
            .operations
            .complete_upload(VERSIONED, "k", &upload.id, parts, Default::default(), Default::default())
            .await
            .unwrap();
        objects.operations.create_upload(VERSIONED, "k", NewObject::default(), None, None).await.unwrap();
        assert_eq!((tier.count(), rig.has_bytes(INLINE)), (1, true));
        assert_eq!(erase(&rig, VERSIONED, "k", false).await, (2, 0, vec![]));
        assert_eq!((tier.count(), rig.has_bytes(INLINE), rig.has_bytes(IN_FILES)), (0, false, false));
        assert!(objects.operations.uploads(VERSIONED, "").await.unwrap().is_empty());
    });
}

#[test]
fn a_locked_version_and_an_offline_drive_are_reported() {
    block_on(async {
        let mut rig = Rig::with_windows(1).await;
        rig.objects.buckets.set_lock(VERSIONED, Default::default()).await.unwrap();
        let protection = Protection { legal_hold: true, ..Default::default() };
        let held = rig.put_with(VERSIONED, "k", 3, NewObject { protection, ..Default::default() }).await.unwrap();
        rig.put(VERSIONED, "k", INLINE).await;
        rig.delete(VERSIONED, "k", None).await.unwrap();
        rig.objects.sets.settle().await;
        rig.set_failing(2, true);
        let (versions, locked, remaining) = erase(&rig, VERSIONED, "k", false).await;
        assert_eq!((versions, locked, remaining.is_empty()), (1, 1, false));
        assert!(remaining.iter().all(|why| why.starts_with("Drive 2 ")), "{remaining:?}");
        rig.restart(Loss::None);
        rig.heal().await;
        assert_eq!((erase(&rig, VERSIONED, "k", false).await, rig.has_bytes(INLINE)), ((0, 1, vec![]), false));
        assert_eq!(rig.get(VERSIONED, "k", None).await.unwrap(), None);
        assert_eq!(rig.get(VERSIONED, "k", Some(held.id)).await.unwrap(), Some(3));
    });
}

#[test]
#[ignore = "slow"]
fn unfinished_transfers_and_staged_versions_are_erased() {
    block_on(async {
        let (source, rig) = (Rig::new(format(1, 4)).await, Rig::with_windows(1).await);
        for (key, value) in [("dir/k", INLINE), ("dir/other", 3)] {
            let version = source.put(VERSIONED, key, value).await;
            let layout = PieceLayout::of_version(&version, 1 << 20).unwrap();
            let crc = version.birth.as_ref().unwrap().crc64nvme;
            let chunk = rig.objects.replicas.put_piece(VERSIONED, version.id, layout, 0, crc, body(bytes_of(value)));
            Box::pin(chunk).await.unwrap();
        }
        let version = Box::new(source.put(VERSIONED, "dir/k", IN_FILES).await);
        let ticket = Ticket { link: "link".into(), epoch: 1, slot: Slot::default() };
        let stage = Stage::new(ticket, VERSIONED.into(), version);
        rig.objects.publisher.stage(stage, Some(body(bytes_of(IN_FILES)))).await.unwrap();
        for dry_run in [true, false] {
            assert_eq!(erase(&rig, VERSIONED, "dir/k", dry_run).await, (1, 0, vec![]));
            assert_eq!([INLINE, IN_FILES].map(|value| rig.has_bytes(value)), [dry_run; 2]);
        }
        let other = source.objects.reader.versions(VERSIONED, "dir/other").await.unwrap().remove(0);
        let layout = PieceLayout::of_version(&other, 1 << 20).unwrap();
        assert_eq!(rig.objects.replicas.pieces(VERSIONED, other.id, layout).await.unwrap(), [0]);
        assert_eq!(erase(&rig, VERSIONED, "dir/", false).await, (0, 0, vec![]));
        assert!(rig.objects.replicas.pieces(VERSIONED, other.id, layout).await.unwrap().is_empty());
    });
}

const SECRET: &str = "Ann-Example-1970";

fn described() -> NewObject {
    let secret = || [("name".to_owned(), SECRET.to_owned())].into();
    NewObject { metadata: secret(), tags: secret(), ..Default::default() }
}

/// Whether any file of any drive has [`SECRET`].
fn has_secret(rig: &Rig) -> bool {
    fn search(disk: &MemoryDisk, name: &str) -> bool {
        match disk.len(name).unwrap() {
            Some(len) => String::from_utf8_lossy(&disk.read_at(name, 0, len as usize).unwrap()).contains(SECRET),
            None => disk.list(name).unwrap().iter().any(|inner| search(disk, &format!("{name}/{inner}"))),
        }
    }
    (0..4).any(|slot| ["log", "data", "index"].iter().any(|folder| search(&rig.bay(slot).disk(), folder)))
}

#[test]
fn the_descriptions_of_packed_tombstones_and_of_many_versions_are_erased_for_good() {
    block_on(async {
        let mut rig = Rig::new(format(1, 4)).await;
        // Only a bucket that has had a peer packs its tombstones.
        rig.objects.feed.register(VERSIONED, "ams", true).await.unwrap();
        rig.objects.feed.deregister(VERSIONED, "ams").await.unwrap();
        rig.purge(VERSIONED, &rig.put_with(VERSIONED, "packed", 1, described()).await.unwrap()).await;
        rig.collect().await;
        assert!(rig.objects.buckets.bucket_to_read(VERSIONED).await.unwrap().packed_through.is_some());
        for value in 0..6 {
            rig.put_with(VERSIONED, "many", value, described()).await.unwrap();
        }
        assert!(has_secret(&rig));

        let both = Erase { more_keys: vec!["many".into(), "mistyped".into()], ..request(VERSIONED, "packed") };
        let total = run(&rig, both.clone()).await;
        assert_eq!((total.versions, total.remnants, total.remaining), (6, 1, vec![]));
        assert_eq!(Vec::from_iter(total.matched), ["many", "packed"]);
        rig.restart(Loss::All);
        rig.heal().await;
        assert!(!has_secret(&rig));

        let tombstones = rig.objects.packs.stretch(VERSIONED, "", None, 99).await.unwrap().versions;
        assert_eq!(tombstones.iter().filter(|it| it.purged().is_some() && !it.has_description()).count(), 7);
        assert!(run(&rig, both).await.matched.is_empty());
    });
}

/// Two nodes in the middle of a rolling upgrade.
struct Upgrading;

impl ClusterView for Upgrading {
    fn report(&self) -> ClusterReport {
        let node = |release: &str| NodeReport { release: Some(release.into()), ..NodeReport::default() };
        ClusterReport { nodes: vec![node("0.4.0+f4218507"), node("0.5.0+0a1b2c3d")], ..ClusterReport::default() }
    }

    fn nodes_without_key(&self, _name: &str, _fingerprint: &str) -> Vec<String> {
        Vec::new()
    }
}

#[test]
fn an_erasure_finishes_while_the_nodes_run_different_releases() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        rig.objects.cluster.set_cluster(Arc::new(Upgrading));
        rig.put(VERSIONED, "k", INLINE).await;

        assert_eq!(erase(&rig, VERSIONED, "k", false).await, (1, 0, Vec::new()));
        assert!(!rig.has_bytes(INLINE));
    });
}

#[test]
fn what_was_written_after_the_erasure_began_stays_whole() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let first = rig.put(VERSIONED, "k", INLINE).await;
        rig.clock.0.fetch_add(1, Relaxed);
        rig.purge(VERSIONED, &rig.put(VERSIONED, "k", 2).await).await;
        let later = rig.put_with(VERSIONED, "k", 3, described()).await.unwrap();

        let total = run(&rig, Erase { through_millis: first.max_hlc().millis(), ..request(VERSIONED, "k") }).await;
        assert_eq!((total.versions, total.later, rig.has_bytes(INLINE)), (1, 1, false));
        assert_eq!((rig.read(VERSIONED, "k", None).await.unwrap().0, rig.kept(VERSIONED).await), (later, vec![2]));
    });
}

#[test]
fn a_later_round_spares_what_was_written_after_the_first_although_a_faster_clock_gave_the_beginning() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        rig.put(VERSIONED, "k", INLINE).await;
        let through_millis = rig.objects.clock.now_millis() + 50_000;
        let request = Erase { through_millis, ..request(VERSIONED, "k") };
        assert_eq!(run(&rig, request.clone()).await.versions, 1);

        rig.put(VERSIONED, "k", 3).await;
        assert_eq!(run(&rig, request).await.later, 1);
        assert_eq!(rig.get(VERSIONED, "k", None).await.unwrap(), Some(3));
    });
}

#[test]
fn the_copies_that_a_restore_has_made_since_the_erasure_began_are_erased_with_their_original() {
    block_on(async {
        let rig = Rig::with_windows(1).await;
        let original = rig.put(VERSIONED, "k", INLINE).await;
        rig.clock.0.fetch_add(1_000, Relaxed);

        // The first copy is kept, and the second is live.
        for _ in 0..2 {
            let latest = rig.list(VERSIONED, true, 9).await.unwrap().remove(0);
            rig.purge(VERSIONED, &latest).await;
            let source = RestoreSource::Stored { bucket: VERSIONED.into(), id: original.id };
            let (bucket, key) = (VERSIONED.into(), "k".into());
            let restore = Restore { bucket, key, expected: None, source, tags: None, is_cover: false };
            assert_eq!(Box::pin(rig.objects.copies.restore_version(restore, None)).await.unwrap(), Restored::Written);
        }
        rig.put(VERSIONED, "k", 3).await;

        let total = run(&rig, Erase { through_millis: original.max_hlc().millis(), ..request(VERSIONED, "k") }).await;
        assert_eq!((total.versions, total.later, rig.has_bytes(INLINE)), (3, 1, false));
        assert_eq!(rig.get(VERSIONED, "k", None).await.unwrap(), Some(3));
    });
}
