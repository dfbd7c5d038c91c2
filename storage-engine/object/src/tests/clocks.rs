//! Tests with a clock that was wrong for a while: timestamps return to the correct time, and the versions of each key
//! keep their order.
use super::*;
use crate::metadata::bucket::lock::{DefaultRetention, Period};
use std::assert_matches;
use std::sync::Arc;
use storage_core::clock::ManualClock;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Hlc, Origin};
use storage_test_support::memory::MemoryDrive;

/// In 2027.
const NOW: u64 = 1_800_000_000_000;
const DAY: u64 = 86_400_000;

/// A new process on these drives, whose clock shows `millis`.
fn start(drives: &[Arc<MemoryDrive>], millis: u64) -> Objects {
    let drives = drives.iter().map(|drive| drive.clone() as Arc<dyn Drive>).collect();
    Objects::new(drives, 2, Arc::new(ManualClock::at(millis)), Origin::new("here"))
}
/// The same after the power was cut.
fn restart(drives: &[Arc<MemoryDrive>], millis: u64) -> Objects {
    let drives: Vec<_> = drives.iter().map(|drive| Arc::new(drive.crash())).collect();
    start(&drives, millis)
}
fn date(version: &Version) -> Hlc {
    version.birth.as_ref().expect("it was written").order.hlc
}
async fn put_as(objects: &Objects, key: &str) -> Version {
    objects.operations.put("bucket", key, NewObject::default(), body("new")).await.expect("four drives answer").version
}

#[tokio::test]
async fn a_store_that_was_written_ahead_dates_what_is_new_by_its_clock_and_above_what_is_there() {
    let set = Set::new();
    let ahead = start(&set.drives, NOW + 400 * DAY);
    ahead.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W");
    let early = put(&ahead, b"1").await;
    let objects = restart(&set.drives, NOW);
    for key in ["new", "new", "newer"] {
        assert_eq!(date(&put_as(&objects, key).await).millis(), NOW, "{key}");
    }
    let id = objects
        .operations
        .set_tags("bucket", "new", None, BTreeMap::from([("a".into(), "b".into())]), None)
        .await
        .expect("W");
    let tagged = objects.reader.stat("bucket", "new", id).await.expect("R").expect("it is there");
    assert_eq!(tagged.max_hlc().millis(), NOW);

    let late = put(&objects, b"2").await;
    assert!(date(&late) > date(&early));
    assert_eq!(get(&objects, None).await.expect("k shards"), b"2");
    objects.operations.delete("bucket", "k", None, Conditions::default(), false).await.expect("W");
    let read = get(&objects, None).await;
    assert_matches!(read, Err(Error::DeleteMarker { is_latest: true, .. }), "the marker is on top: {read:?}");
    objects.buckets.create_bucket("another", Versioning::Enabled).await.expect("W");
}

#[tokio::test]
async fn a_write_sorts_above_a_version_dated_ahead_whichever_drive_lacks_that() {
    for lacking in 0..4 {
        let (_elsewhere, origin) = store(Versioning::Enabled).await;
        let mut ahead = put(&origin, b"ahead").await;
        ahead.birth.as_mut().expect("written").order.hlc = Hlc::from_millis(NOW + 400 * DAY);
        let set = Set::new();
        let objects = start(&set.drives, NOW);
        objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W");
        set.drives[lacking].set_offline(true);
        let applied = objects.replicas.apply("bucket", ahead.clone(), Some(body(&b"ahead"[..])), None).await;
        assert_eq!(applied.expect("three drives are enough"), Applied::Applied);
        set.drives[lacking].set_offline(false);
        let check = async |objects: &Objects, other: &str| {
            assert!(date(&put(objects, b"later").await) > date(&ahead), "drive {lacking} lacks it");
            assert_eq!(get(objects, None).await.expect("k shards"), b"later");
            assert_eq!(date(&put_as(objects, other).await).millis(), NOW);
        };
        check(&objects, "a").await;
        check(&restart(&set.drives, NOW), "b").await;
    }
}

#[tokio::test]
async fn writers_of_one_key_side_by_side_are_all_acked_and_the_latest_date_is_read() {
    for versioning in [Versioning::Enabled, Versioning::Unversioned] {
        let set = Set::new();
        start(&set.drives, NOW + DAY).buckets.create_bucket("bucket", versioning).await.expect("W");
        let objects = restart(&set.drives, NOW);
        let writer = async |n| put(&objects, &[n]).await;
        let written = futures::future::join_all((0..16u8).map(writer)).await;
        let dates: BTreeMap<_, _> = (0..16u8).map(|n| (date(&written[usize::from(n)]), n)).collect();
        assert_eq!(dates.len(), written.len(), "no two stand at one place");
        assert!(dates.keys().all(|date| date.millis() == NOW));
        let (_, newest) = dates.last_key_value().expect("16 were written");
        assert_eq!(get(&objects, None).await.expect("k shards"), [*newest]);
    }
}

#[tokio::test]
async fn writes_under_way_while_a_version_dated_ahead_arrives_keep_the_present_date() {
    let (_elsewhere, origin) = store(Versioning::Enabled).await;
    let mut ahead = put(&origin, b"ahead").await;
    ahead.birth.as_mut().expect("written").order.hlc = Hlc::from_millis(NOW + 400 * DAY);
    let set = Set::new();
    let objects = start(&set.drives, NOW);
    objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W");
    let keys: Vec<_> = (0..32).map(|n| format!("key-{n}")).collect();
    let writes = futures::future::join_all(keys.iter().map(|key| put_as(&objects, key)));
    let arrives = objects.replicas.apply("bucket", ahead, Some(body(&b"ahead"[..])), None);
    let (written, applied) = futures::join!(writes, arrives);
    assert_eq!(applied.expect("four drives answer"), Applied::Applied);
    assert!(written.iter().all(|version| date(version).millis() == NOW));
}

#[tokio::test]
async fn a_killed_process_leaves_no_dates_ahead_behind() {
    let set = Set::new();
    let objects = start(&set.drives, NOW);
    objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W");
    let before = put(&objects, b"1").await;
    let objects = restart(&set.drives, NOW + 1);
    for later in 1..4 {
        assert_eq!(date(&put_as(&objects, "other").await).millis(), NOW + 1, "{later}");
    }
    assert!(date(&put(&objects, b"2").await) > date(&before));
}

#[tokio::test]
async fn dates_keep_rising_across_keys_after_a_restart_with_a_slower_clock() {
    for behind in [3_001, 30_000, 55_000] {
        let set = Set::new();
        let objects = start(&set.drives, NOW);
        objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W");
        let data = put_as(&objects, "data").await;
        let commit = put_as(&restart(&set.drives, NOW - behind), "commit").await;
        assert!(date(&commit) > date(&data), "{behind} ms behind");
    }
}

#[tokio::test]
async fn a_write_after_a_restart_with_a_slower_clock_is_dated_after_the_last_purge() {
    let set = Set::new();
    let objects = start(&set.drives, NOW);
    objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W");
    let id = put_as(&objects, "lock").await.id;
    let later = start(&set.drives, NOW + 30_000);
    later.operations.delete("bucket", "lock", Some(id), Conditions::default(), false).await.expect("W");
    let purged = later.reader.stat("bucket", "lock", id).await.expect("R").expect("a tombstone");
    assert!(date(&put_as(&restart(&set.drives, NOW), "commit").await) > purged.max_hlc());
}

#[tokio::test]
async fn a_version_dated_ahead_is_retained_as_long_as_any_other() {
    let set = Set::new();
    let ahead = start(&set.drives, NOW + 400 * DAY);
    ahead.buckets.create_locked_bucket("bucket").await.expect("W");
    let version = put(&ahead, b"1").await;
    let objects = restart(&set.drives, NOW);
    let month = DefaultRetention { mode: RetentionMode::Compliance, period: Period::Days(30) };
    objects.buckets.set_lock("bucket", BucketLock { default_retention: Some(month) }).await.expect("W");
    let later = put(&objects, b"2").await;
    assert!(date(&later) > date(&version));
    assert_eq!(later.guards().retention().expect("by default").until_millis, NOW + 30 * DAY);
    let retain = |days| {
        let retention = Retention { mode: RetentionMode::Compliance, until_millis: NOW + days * DAY };
        objects.operations.set_retention("bucket", "k", Some(version.id), Some(retention), true, None)
    };
    retain(30).await.expect("W");
    assert_matches!(retain(10).await, Err(Error::Guarded(_)), "nobody shortens it");
    let deleted = objects.operations.delete("bucket", "k", Some(version.id), Conditions::default(), true).await;
    assert_matches!(deleted, Err(Error::Guarded(_)));
    assert_eq!(get(&objects, Some(version.id)).await.expect("it is there"), b"1");
}
