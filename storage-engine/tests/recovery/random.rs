//! A seeded simulation: after any writes, deletes, faults and drains, the history gives every listing within the window.
use super::*;
use storage_test_support::SplitMix;

const STEPS: u64 = 70;

/// What clients saw of a bucket at one time.
struct Snapshot {
    bucket: &'static str,
    millis: u64,
    versions: Vec<Version>,
}

async fn change(rig: &mut Rig, dice: &mut SplitMix, bucket: &str, value: u64) {
    let key = ["a", "a", "a/b", "c"][dice.roll(4)];
    let listed = rig.list(bucket, true, 1_000).await.unwrap();
    match dice.roll(32) {
        0..14 => drop(rig.put(bucket, key, value).await),
        14..17 => rig.delete(bucket, key, None).await.unwrap(),
        17..23 if !listed.is_empty() => rig.purge(bucket, &listed[dice.roll(listed.len())]).await,
        23 => {
            // A window refuses to suspend versioning, but a key can have a null version from before it.
            rig.set_window(VERSIONED, None).await;
            let versioning = [Versioning::Enabled, Versioning::Suspended][dice.roll(2)];
            rig.objects.bucket_admin.set_versioning(VERSIONED, versioning).await.unwrap();
            rig.set_window(VERSIONED, Some(DAYS)).await;
        }
        24 => {
            for version in &listed {
                rig.purge(bucket, version).await;
            }
            rig.objects.bucket_admin.delete_bucket(bucket).await.unwrap();
            let incarnation = ask!(rig, Incarnations { bucket: bucket.into() }).pop().unwrap().id;
            ask!(rig, Revive { bucket: bucket.into(), incarnation, as_of_millis: u64::MAX });
        }
        25..27 => rig.pass_days(2).await,
        fault @ 27.. => {
            rig.restart(Loss::All);
            // After a crash, dates can run seconds ahead of the clock.
            rig.pass_days(1).await;
            rig.collect().await;
            if fault == 27 {
                let old = *rig.pools.keys().next().unwrap();
                rig.add(old + 1, 1 + dice.roll(2)).await;
                rig.drain(old).await;
                rig.remove(old).await;
            } else if fault == 28 {
                rig.bay(dice.roll(4)).replace(MemoryDisk::default());
            } else {
                rig.set_failing(dice.roll(4), true);
            }
        }
        _ => {}
    }
}

/// Waits until the clock has passed the dates of all these versions, and returns a time at which nothing happens.
async fn quiet_moment(rig: &Rig, versions: &[Version]) -> u64 {
    let millis =
        versions.iter().map(|version| version.max_hlc().millis()).fold(rig.objects.clock.present().millis(), u64::max);
    while rig.objects.now_millis() <= millis {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    millis
}

async fn simulate(seed: u64) {
    let mut dice = SplitMix(seed);
    let mut rig = Rig::with_windows(1 + dice.roll(2)).await;
    let mut snapshots = Vec::new();
    for value in 0..STEPS {
        let bucket = [VERSIONED, VERSIONED, PLAIN][dice.roll(3)];
        Box::pin(change(&mut rig, &mut dice, bucket, value)).await;
        let versions = rig.list(bucket, true, 1_000).await.unwrap();
        snapshots.push(Snapshot { bucket, millis: quiet_moment(&rig, &versions).await, versions });
    }
    rig.restart(Loss::All);
    rig.collect().await;
    let start = rig.objects.now_millis() - u64::from(DAYS) * 86_400_000;
    for bucket in [VERSIONED, PLAIN] {
        let history = rig.history(bucket, 1_000).await;
        for limit in [1, 2] {
            assert_eq!(rig.history(bucket, limit).await, history, "seed {seed}, pages of {limit}");
        }
        assert!(history.iter().all(|it| it.removed_millis.is_none_or(|removed| removed > start)), "seed {seed}");
        for snapshot in snapshots.iter().filter(|it| it.bucket == bucket && it.millis >= start) {
            let existed = |it: &&Entry| {
                (it.version.max_hlc().millis()..it.removed_millis.unwrap_or(u64::MAX)).contains(&snapshot.millis)
            };
            let then: Vec<_> = history.iter().filter(existed).map(|it| it.version.clone()).collect();
            assert_eq!(then, snapshot.versions, "seed {seed}");
        }
        let bytes: usize = rig.kept(bucket).await.into_iter().map(|value| bytes_of(value).len()).sum();
        assert_eq!(rig.recoverable(bucket).await.unwrap().bytes, bytes as u64, "seed {seed}");
    }
}

#[test]
fn the_history_gives_every_listing_within_the_window() {
    (0..2).for_each(|seed| block_on(simulate(seed)));
}

#[test]
#[ignore = "release: 40 seeds"]
fn the_history_gives_every_listing_with_many_seeds() {
    (2..42).for_each(|seed| block_on(simulate(seed)));
}
