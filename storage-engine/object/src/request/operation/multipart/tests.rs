//! The outcome of uploads that are retried, that race, or whose process dies after any call.
use super::*;
use crate::fixture::{Set, body, versions, write};
use crate::metadata::upload::read_upload;
use crate::metadata::upload::size::{open_upload_size, open_upload_sizes};
use crate::{Collector, Objects};
use std::assert_matches;
use storage_model::version::VersionKind;

async fn upload(objects: &Objects, key: &str) -> String {
    objects.operations.create_upload("bucket", key, NewObject::default(), None, None).await.unwrap().id
}
async fn part(objects: &Objects, key: &str, upload: &str, number: u16, bytes: &[u8]) -> PartRef {
    let stored = objects
        .operations
        .upload_part("bucket", key, upload, number, BodyClaims::default(), body(bytes.to_vec()))
        .await
        .unwrap();
    PartRef { number, etag: stored.etag, checksums: BTreeMap::new() }
}
async fn complete(objects: &Objects, upload: &str, part: &PartRef) -> Result<Version, Error> {
    let done = objects
        .operations
        .complete_upload("bucket", "k", upload, vec![part.clone()], BTreeMap::new(), Conditions::default())
        .await;
    done.map(|written| written.version)
}
async fn store(versioning: Versioning) -> (Set, Objects, Bucket) {
    let set = Set::new();
    let objects = set.start();
    let bucket = objects.buckets.create_bucket("bucket", versioning).await.unwrap();
    (set, objects, bucket)
}

#[tokio::test]
async fn complete_makes_one_version_of_all_parts_and_copies_nothing() {
    let (_set, objects, bucket) = store(Versioning::Enabled).await;
    let put = NewObject {
        headers: BTreeMap::from([("content-type".into(), "text/plain".into())]),
        metadata: BTreeMap::from([("colour".into(), "red".into())]),
        tags: BTreeMap::from([("a".into(), "b".into())]),
        ..NewObject::default()
    };
    let id = objects
        .operations
        .create_upload(
            "bucket",
            "k",
            put,
            Some(UploadChecksum { algorithm: "crc64nvme".into(), is_of_whole: true }),
            None,
        )
        .await
        .unwrap()
        .id;
    let large = vec![7u8; assemble::PART_BYTES_MIN as usize];
    let two = part(&objects, "k", &id, 2, b"tail").await;
    let one = part(&objects, "k", &id, 1, &large).await;
    let (shown, listed) = objects.operations.parts("bucket", "k", &id).await.unwrap();
    assert_eq!((shown.key.as_str(), listed.iter().map(|p| p.number).collect::<Vec<_>>()), ("k", vec![1, 2]));

    let written = objects
        .operations
        .complete_upload("bucket", "k", &id, vec![one, two], BTreeMap::new(), Conditions::default())
        .await
        .unwrap();
    let records = objects.sets.read_key(bucket.id, "k").await.unwrap();
    assert_eq!(records.len(), 1);
    assert_eq!(records[0].version, written.version);
    assert_eq!(records[0].blobs.iter().map(|b| b.size_bytes).collect::<Vec<_>>(), [large.len() as u64, 4]);
    let birth = written.version.birth.unwrap();
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &[large, b"tail".to_vec()].concat());
    assert_eq!((birth.crc64nvme, birth.parts.len(), birth.metadata["colour"].as_str()), (crc, 2, "red"));
    assert_eq!(birth.headers["content-type"], "text/plain");
    assert_eq!(written.version.tags.unwrap().set["a"], "b");
    assert!(objects.operations.uploads("bucket", "").await.unwrap().is_empty());
}

#[tokio::test]
async fn the_first_part_that_makes_an_object_too_large_is_refused() {
    let (_set, objects, _) = store(Versioning::Enabled).await;
    let id = upload(&objects, "k").await;
    // This record stands for 1,024 parts, which leave room for three bytes.
    let earlier = DocumentContent { size_bytes: assemble::OBJECT_BYTES_MAX - 3, ..DocumentContent::default() };
    objects.operations.system.put_document(&part_key(&id, 1_024), &earlier).await.unwrap();
    let send = async |number: u16, size_bytes: Option<u64>, text: &'static str| {
        let claims = BodyClaims { size_bytes, ..BodyClaims::default() };
        objects.operations.upload_part("bucket", "k", &id, number, claims, body(text)).await
    };

    // The body of the large part is missing, so it must be refused by its stated size.
    for (number, size_bytes, text) in [(1, Some(5 << 30), ""), (1_025, Some(4), "four"), (1_025, None, "four")] {
        let error = send(number, size_bytes, text).await.unwrap_err();
        assert_matches!(error, Error::EntityTooLarge, "part {number}");
    }
    // A repeated part replaces the earlier one, and is not added to it.
    for _ in 0..2 {
        send(1_025, Some(3), "one").await.unwrap();
    }
}

#[tokio::test]
async fn complete_again_answers_the_same_and_an_abort_comes_too_late() {
    for versioning in [Versioning::Enabled, Versioning::Unversioned] {
        let (_set, objects, bucket) = store(versioning).await;
        let id = upload(&objects, "k").await;
        let one = part(&objects, "k", &id, 1, b"x").await;
        let first = complete(&objects, &id, &one).await.unwrap();
        // A version that was written later stays the latest.
        let newer = write(
            &objects,
            &bucket,
            "k",
            if first.id.is_null() { NewId::Null } else { NewId::Fresh },
            VersionKind::Object,
        )
        .await;
        assert_eq!(complete(&objects, &id, &one).await.unwrap(), first);
        assert_matches!(objects.operations.abort_upload("bucket", "k", &id).await, Err(Error::NoSuchUpload));
        assert_eq!(objects.sets.read_key(bucket.id, "k").await.unwrap()[0].version, newer.version);
    }
}

#[tokio::test]
async fn an_aborted_upload_makes_nothing_and_takes_nothing() {
    let (_set, objects, _) = store(Versioning::Enabled).await;
    let id = upload(&objects, "k").await;
    let one = part(&objects, "k", &id, 1, b"x").await;
    objects.operations.abort_upload("bucket", "k", &id).await.unwrap();
    assert_matches!(complete(&objects, &id, &one).await, Err(Error::NoSuchUpload));
    assert_matches!(objects.operations.abort_upload("bucket", "k", &id).await, Err(Error::NoSuchUpload));
    let late = objects.operations.upload_part("bucket", "k", &id, 2, BodyClaims::default(), body("y")).await;
    assert_matches!(late, Err(Error::NoSuchUpload));
    for unknown in ["", "x", "../../../../../../../../../../etc", &"0".repeat(32)] {
        assert_matches!(objects.operations.abort_upload("bucket", "k", unknown).await, Err(Error::NoSuchUpload));
    }
    assert!(versions(&objects, "bucket").await.is_empty());
}

#[tokio::test]
async fn a_crash_at_any_call_of_complete_leaves_one_outcome() {
    const SWEEPS: usize = 5;

    for versioning in [Versioning::Enabled, Versioning::Unversioned] {
        let mut outcomes = std::collections::BTreeSet::new();
        // How many calls it takes depends on which acks have arrived, so one sweep can jump over an outcome.
        for calls in (0..SWEEPS).flat_map(|_| 0..300) {
            let (set, objects, _) = store(versioning).await;
            let id = upload(&objects, "k").await;
            let one = part(&objects, "k", &id, 1, b"x").await;
            let acked = complete(&set.start_with(calls), &id, &one).await;

            let after = set.start();
            let aborted = objects.operations.abort_upload("bucket", "k", &id).await;
            let seen = versions(&after, "bucket").await;
            let again = complete(&after, &id, &one).await;
            match &aborted {
                Ok(()) => {
                    assert!(acked.is_err() && seen.is_empty(), "after {calls} calls");
                    assert_matches!(again, Err(Error::NoSuchUpload), "after {calls} calls");
                }
                Err(Error::NoSuchUpload) => {
                    assert_eq!(seen.len(), 1, "after {calls} calls");
                    assert_eq!(again.unwrap().id, seen[0].1, "after {calls} calls");
                }
                Err(err) => panic!("after {calls} calls: {err}"),
            }
            assert_eq!(versions(&after, "bucket").await, seen, "after {calls} calls");
            outcomes.insert((aborted.is_ok(), acked.is_ok()));
            if acked.is_ok() && outcomes.len() == 3 {
                break;
            }
        }
        assert_eq!(outcomes.len(), 3, "acked, made without an ack, and not made: {outcomes:?}");
    }
}

#[tokio::test]
async fn a_retry_after_a_crash_makes_the_version_once_and_beneath_what_came_since() {
    for calls in 0.. {
        let (set, objects, bucket) = store(Versioning::Enabled).await;
        let id = upload(&objects, "k").await;
        let one = part(&objects, "k", &id, 1, b"x").await;
        let acked = complete(&set.start_with(calls), &id, &one).await;
        let made = complete(&objects, &id, &one).await.unwrap();
        let listed = versions(&objects, "bucket").await;
        assert_eq!(listed, [("k".to_owned(), made.id)], "after {calls} calls");
        assert_eq!(objects.sets.read_key(bucket.id, "k").await.unwrap()[0].version, made, "after {calls} calls");
        if let Ok(acked) = acked {
            assert_eq!(acked, made);
            break;
        }
    }
}

#[tokio::test]
async fn racing_completes_and_aborts_have_one_outcome() {
    for round in 0..40 {
        let (set, objects, _) = store(Versioning::Enabled).await;
        let other = set.start();
        let id = upload(&objects, "k").await;
        let one = part(&objects, "k", &id, 1, b"x").await;
        let aborting = async {
            for _ in 0..round {
                tokio::task::yield_now().await;
            }
            objects.operations.abort_upload("bucket", "k", &id).await
        };
        let (a, b, aborted) = futures::join!(complete(&objects, &id, &one), complete(&other, &id, &one), aborting);
        let seen = versions(&objects, "bucket").await;
        if aborted.is_ok() {
            assert!(a.is_err() && b.is_err() && seen.is_empty(), "round {round}: {a:?} {b:?}");
        } else if let (Ok(a), Ok(b)) = (&a, &b) {
            assert_eq!((a.id, seen.len()), (b.id, 1), "round {round}");
        } else {
            // An abort that had to try twice may find its own change and report that the upload does not exist.
            assert!(a.is_err() && b.is_err() && seen.is_empty(), "round {round}: {a:?} {b:?} {aborted:?}");
        }
    }
}

#[tokio::test]
async fn a_condition_that_does_not_hold_leaves_the_upload_open() {
    let (_set, objects, bucket) = store(Versioning::Enabled).await;
    let id = upload(&objects, "k").await;
    let one = part(&objects, "k", &id, 1, b"x").await;
    write(&objects, &bucket, "k", NewId::Fresh, VersionKind::Object).await;
    let only_new = Conditions::only_new();
    let refused = objects
        .operations
        .complete_upload("bucket", "k", &id, vec![one.clone()], BTreeMap::new(), only_new.clone())
        .await;
    assert_matches!(refused, Err(Error::PreconditionFailed(_)));
    write(&objects, &bucket, "k", NewId::Fresh, VersionKind::DeleteMarker).await;
    objects.operations.complete_upload("bucket", "k", &id, vec![one], BTreeMap::new(), only_new).await.unwrap();
    assert_eq!(versions(&objects, "bucket").await.len(), 3);
}

#[tokio::test]
async fn a_part_uploaded_again_replaces_the_first() {
    let (_set, objects, _) = store(Versioning::Enabled).await;
    let id = upload(&objects, "k").await;
    let old = part(&objects, "k", &id, 1, b"old").await;
    let new = part(&objects, "k", &id, 1, b"newer").await;
    assert_eq!(objects.operations.parts("bucket", "k", &id).await.unwrap().1.len(), 1);
    assert_matches!(complete(&objects, &id, &old).await, Err(Error::InvalidPart(1)));
    assert_eq!(complete(&objects, &id, &new).await.unwrap().birth.unwrap().size_bytes, 5);
}

#[tokio::test]
async fn uploads_are_listed_by_the_prefix_of_their_key_alone() {
    let (_set, objects, _) = store(Versioning::Enabled).await;
    for key in ["a", "a\0b", "a/b", "ab", "b", "ä"] {
        upload(&objects, key).await;
    }
    let listed = async |prefix: &str| -> Vec<String> {
        objects.operations.uploads("bucket", prefix).await.unwrap().into_iter().map(|u| u.key).collect()
    };
    assert_eq!(listed("").await, ["a", "a\0b", "a/b", "ab", "b", "ä"]);
    assert_eq!(listed("a").await, ["a", "a\0b", "a/b", "ab"]);
    assert_eq!(listed("a\0").await, ["a\0b"]);
    objects.buckets.create_bucket("other", Versioning::Enabled).await.unwrap();
    assert!(objects.operations.uploads("other", "").await.unwrap().is_empty());
}

#[tokio::test]
async fn an_interrupted_complete_counts_once_and_is_recorded_by_the_collector() {
    for is_created in [false, true] {
        let (set, objects, bucket) = store(Versioning::Enabled).await;
        objects.quotas.set_quota("bucket", crate::Quota { bytes: Some(9), objects: None }).await.unwrap();
        let id = upload(&objects, "k").await;
        let parts = [part(&objects, "k", &id, 1, b"12345").await];
        let (order, open) = read_upload(&objects.system, bucket.id, "k", &id).await.unwrap();
        let (stated, conditions) = (BTreeMap::new(), Conditions::default());
        let begun = objects
            .operations
            .begin_completing(&bucket, &order, &open, &parts, &stated, (&conditions, true))
            .await
            .unwrap()
            .1;
        let UploadState::Completing(whole) = &begun.state else { panic!("{begun:?}") };
        if is_created {
            objects.operations.make_object(&bucket, &begun, whole).await.unwrap();
        }

        let after = set.start();
        let expected = if is_created { 0 } else { 5 };
        assert_eq!(open_upload_sizes(&after.system, bucket.id).await.unwrap()[&id], expected);
        assert_eq!(open_upload_size(&after.system, bucket.id, "k", &id).await.unwrap(), expected);
        Collector::new(after.clone()).clean().await.unwrap();
        assert_eq!(after.operations.uploads("bucket", "").await.unwrap().is_empty(), is_created);
        complete(&after, &id, &parts[0]).await.unwrap();
        assert_eq!(versions(&after, "bucket").await.len(), 1);
    }
}

#[tokio::test]
async fn the_first_usage_that_health_reports_after_a_restart_includes_open_uploads() {
    let (set, objects, _) = store(Versioning::Enabled).await;
    objects.quotas.set_quota("bucket", crate::Quota { bytes: Some(9), objects: None }).await.unwrap();
    part(&objects, "k", &upload(&objects, "k").await, 1, b"12345").await;
    let after = set.start();
    let counted = async {
        loop {
            if let Some(usage) = after.health().await.buckets.pop() {
                return usage.bytes;
            }
        }
    };
    let bytes = tokio::time::timeout(std::time::Duration::from_secs(30), counted).await;
    assert_eq!(bytes.expect("the background count finishes"), 5);
}
