//! Freeing the noncurrent versions that only a recovery window holds.
use super::*;
use storage_object::Protection;

async fn free_old(rig: &Rig, before_millis: u64, dry_run: bool) -> (u64, u64, u64) {
    let freed = ask!(rig, FreeOld(FreeOld { bucket: VERSIONED.into(), before_millis, dry_run, place: None }));
    assert_eq!(freed.next, None);
    (freed.amount.versions, freed.locked, freed.waiting)
}

/// Gives the bucket automatic versioning, a recovery window, and a history window of the length that was chosen.
async fn set_windows(rig: &Rig, chosen_days: Option<u32>, is_of_team: bool) {
    let mut held = rig.objects.buckets.stored_bucket(VERSIONED).await.unwrap();
    held.bucket.is_versioning_requested = false;
    let mut sharing = Arc::unwrap_or_clone(held.sharing.unwrap_or_default());
    sharing.team = is_of_team.then(Default::default);
    sharing.set_recovery(Some(DAYS), rig.objects.clock.present());
    sharing.set_window(chosen_days, rig.objects.clock.present());
    Box::pin(rig.objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order))).await.unwrap();
}

#[test]
fn only_what_the_window_alone_holds_is_freed_and_nothing_of_it_is_kept() {
    block_on(async {
        let rig = Rig::new(format(1, 4)).await;
        // The first version is history from before the window.
        for value in [1, 2] {
            rig.put(VERSIONED, "k", value).await;
        }
        set_windows(&rig, None, false).await;

        rig.put(VERSIONED, "k", 3).await;
        rig.pass_days(2).await;
        let yesterday = rig.objects.now_millis() - 86_400_000;
        rig.put(VERSIONED, "k", 4).await;
        rig.objects.feed.register(VERSIONED, "peer", true).await.unwrap();
        assert_eq!(free_old(&rig, u64::MAX, false).await, (0, 0, 2));
        rig.objects.feed.deregister(VERSIONED, "peer").await.unwrap();

        assert_eq!(free_old(&rig, u64::MAX, true).await, (2, 0, 0));
        assert_eq!(free_old(&rig, yesterday, false).await, (1, 0, 0));
        assert_eq!(free_old(&rig, u64::MAX, false).await, (1, 0, 0));
        let left = Vec::from_iter(rig.list(VERSIONED, true, 9).await.unwrap().iter().filter_map(value_of));
        assert_eq!((left, rig.kept(VERSIONED).await), (vec![4, 1], vec![]));
        assert!(rig.recoverable(VERSIONED).await.unwrap().complete_since_millis > Some(yesterday));
    });
}

#[test]
fn a_locked_bucket_frees_only_what_the_history_window_of_its_team_holds() {
    for (is_of_team, freed, left) in [(false, (0, 0, 0), vec![3, 2, 1]), (true, (1, 1, 0), vec![3, 1])] {
        block_on(async {
            let rig = Rig::new(format(1, 4)).await;
            rig.objects.buckets.set_lock(VERSIONED, Default::default()).await.unwrap();
            set_windows(&rig, Some(DAYS), is_of_team).await;
            let protection = Protection { legal_hold: true, ..Default::default() };
            rig.put_with(VERSIONED, "k", 1, NewObject { protection, ..Default::default() }).await.unwrap();
            for value in [2, 3] {
                rig.put(VERSIONED, "k", value).await;
            }

            assert_eq!(free_old(&rig, u64::MAX, false).await, freed);
            assert_eq!(Vec::from_iter(rig.list(VERSIONED, true, 9).await.unwrap().iter().filter_map(value_of)), left);
        });
    }
}
