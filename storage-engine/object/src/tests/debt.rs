//! Tests of a drive that loses its shard during a write: it does not count towards the write quorum, and the record
//! marks the shard as missing.
use super::*;
use crate::fixture::{Event, eventful};
use std::assert_matches;

/// A body large enough for shard files: 6 MB per shard.
fn large() -> Vec<u8> {
    (0..12_000_000u64).map(|i| (i.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u8).collect()
}

/// The body. In the middle of it the drive has no space for its shard; before its end there is space again.
fn lost_midway(set: &Set, slot: usize, bytes: &[u8]) -> Body {
    let no_room = |free| {
        let drive = set.drives[slot].clone();
        Box::new(move || drive.disk().set_free(free)) as Event
    };
    eventful(bytes, vec![(40, no_room(Some(0))), (110, no_room(None))])
}

async fn put_large(set: &Set, objects: &Objects, bytes: &[u8]) -> Result<WrittenVersion, Error> {
    objects.operations.put("bucket", "k", NewObject::default(), lost_midway(set, 1, bytes)).await
}

#[tokio::test]
async fn a_drive_that_lost_its_shard_is_no_witness_of_an_ack() {
    let (set, objects) = store(Versioning::Enabled).await;
    let bytes = large();
    // Drives 0, 2 and 3 hold shards, but drive 3 takes no record. Counting records alone, 0, 1 and 2 would be a write
    // quorum.
    set.drives[3].set_mute(true);
    let err = put_large(&set, &objects, &bytes).await.expect_err("two drives hold shard and record");
    assert_matches!(err, Error::Unavailable(_), "{err}");
    set.drives[3].set_mute(false);
    assert_matches!(get(&objects, None).await, Err(Error::NoSuchKey), "what was not acked and not seen is not there");
}

#[tokio::test]
async fn an_object_that_lacks_a_shard_is_read_as_long_as_k_shards_are_left() {
    let (set, objects) = store(Versioning::Enabled).await;
    let bytes = large();
    put_large(&set, &objects, &bytes).await.expect("three drives hold shard and record");
    assert_eq!(record(&objects).await.missing, 0b0010);
    until_all_hold_it(&set, &objects).await;
    for away in [[0, 1], [1, 2], [1, 3]] {
        assert!(get(&set.start_without(&away), None).await.expect("k shards") == bytes, "{away:?} away");
    }
    // One shard more is lost than parity can replace: the read fails, but never returns wrong bytes.
    for away in [[0, 2], [0, 3], [2, 3]] {
        let err = get(&set.start_without(&away), None).await.expect_err("one shard of two");
        assert_matches!(err, Error::Unavailable(_), "{away:?} away: {err}");
    }
}

#[tokio::test]
async fn too_few_shards_are_no_write_at_all() {
    let (set, objects) = store(Versioning::Enabled).await;
    let bytes = large();
    let before = put(&objects, b"before").await;
    set.drives[0].disk().set_free(Some(0));
    let err = put_large(&set, &objects, &bytes).await.expect_err("two shards");
    assert_matches!(err, Error::Full, "{err}");
    set.drives[0].disk().set_free(None);
    assert_eq!(record(&objects).await.id(), before.id);
    assert_eq!(get(&objects, None).await.expect("it was acked"), b"before");
}

#[tokio::test]
async fn missing_shards_are_recorded_in_completed_uploads_and_rewritten_null_versions() {
    let (set, objects) = store(Versioning::Unversioned).await;
    let bytes = large();
    let id =
        objects.operations.create_upload("bucket", "k", NewObject::default(), None, None).await.expect("a quorum").id;
    let expect = BodyClaims::default;
    let one =
        objects.operations.upload_part("bucket", "k", &id, 1, expect(), lost_midway(&set, 1, &bytes)).await.expect("W");
    let two =
        objects.operations.upload_part("bucket", "k", &id, 2, expect(), lost_midway(&set, 2, &bytes)).await.expect("W");
    let parts = [one, two].map(|p| PartRef { number: p.number, etag: p.etag, checksums: BTreeMap::new() });
    let stated = BTreeMap::new();
    objects
        .operations
        .complete_upload("bucket", "k", &id, parts.to_vec(), stated, Conditions::default())
        .await
        .expect("W");
    assert_eq!(record(&objects).await.missing, 0b0110);
    objects
        .operations
        .set_tags("bucket", "k", None, BTreeMap::from([("a".into(), "b".into())]), None)
        .await
        .expect("W");
    assert_eq!(record(&objects).await.missing, 0b0110);
    assert!(get(&set.start_without(&[1]), None).await.expect("k shards of each part") == [&bytes[..], &bytes].concat());
}

#[tokio::test]
async fn a_replica_is_acked_by_the_rule_of_a_put() {
    let (_elsewhere, origin) = store(Versioning::Enabled).await;
    let bytes = large();
    let born = put(&origin, &bytes).await;
    let (set, objects) = store(Versioning::Enabled).await;
    set.drives[3].set_mute(true);
    let err =
        objects.replicas.apply("bucket", born.clone(), Some(lost_midway(&set, 1, &bytes)), None).await.unwrap_err();
    assert_matches!(err, Error::Unavailable(_), "{err}");
    set.drives[3].set_mute(false);
    let applied = objects.replicas.apply("bucket", born, Some(lost_midway(&set, 1, &bytes)), None).await.expect("W");
    assert_eq!((applied, record(&objects).await.missing), (Applied::Applied, 0b0010));
    assert!(get(&set.start_without(&[1, 2]), None).await.expect("k shards") == bytes);
}

#[tokio::test]
async fn what_is_acked_without_every_drive_or_shard_is_counted() {
    let (set, objects) = store(Versioning::Enabled).await;
    let count = || objects.metrics().snapshot().commits_below_target;
    let until = async |debts: u64| {
        let counted = async {
            while count() < debts {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(10), counted).await.expect("the debt is counted");
    };
    put(&objects, b"whole").await;
    until_all_hold_it(&set, &objects).await;
    set.drives[2].set_offline(true);
    put(&objects, b"three of four").await;
    until(1).await;
    set.drives[2].set_offline(false);
    put_large(&set, &objects, &large()).await.expect("three drives hold shard and record");
    until(2).await;
    put(&objects, b"whole").await;
    until_all_hold_it(&set, &objects).await;
    assert_eq!(count(), 2, "what every drive holds is no debt");
}
