//! Tests of repairing the data of a version whose shards are lost.
use super::encryption::with_keys;
use super::*;
use crate::fixture::eventful;
use crate::metadata::bucket::state::DefaultEncryption;
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::BlobSet;
use futures::StreamExt;
use std::assert_matches;
use std::sync::Arc;
use storage_core::seal::{CustomerKey, KeyError};
use storage_drive::disk::Disk;
use storage_drive::shard::shard_name;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Birth, Encryption, Hlc, Order, Origin};

/// With two data shards, an object of this size has shard files and three stripes.
pub(super) const LARGE: usize = 2_500_000;

pub(super) fn bytes(size: usize) -> Vec<u8> {
    (0..size).map(|at| (at / 251 + at) as u8).collect()
}

async fn store_with_keys() -> (Set, Objects) {
    let (set, _) = store(Versioning::Enabled).await;
    let objects = with_keys(&set, &[("2026", 1)]).await;
    (set, objects)
}

/// Reads a version of the key `k` in the form in which it is replicated.
async fn replicated(objects: &Objects, id: VersionId) -> std::io::Result<Vec<u8>> {
    let (_, body) = objects.reader.version_bytes("bucket", "k", id).await.expect("the version exists");
    Ok(body.try_collect::<Vec<_>>().await?.concat())
}

/// Destroys three of the four shards of every blob of the latest version. Returns its record and replicated data.
async fn lose(set: &Set, objects: &Objects) -> (Record, Vec<u8>) {
    until_all_hold_it(set, objects).await;
    objects.sets.settle().await;
    let lost = record(objects).await;
    let data = replicated(objects, lost.id()).await.expect("nothing is lost yet");
    for drive in &set.drives[..3] {
        for blob in &lost.blobs {
            assert!(drive.corrupt_shard(blob.id));
            // An inline shard has no file.
            drop(drive.disk().remove(&shard_name(blob.id)));
        }
    }
    assert!(replicated(objects, lost.id()).await.is_err());
    (lost, data)
}

/// Loses and restores the latest version. Checks that every drive has its shard again and that nothing else changed.
async fn lose_and_repair(set: &Set, objects: &Objects) {
    let (lost, data) = lose(set, objects).await;
    let feed = async |slot: usize| {
        let changes = set.drives[slot].tail(lost.bucket, 0, 100).await.expect("the drive is online");
        changes.iter().map(|change| change.lsn).collect::<Vec<_>>()
    };
    let before = [feed(0).await, feed(3).await];
    objects
        .replicas
        .repair_data("bucket", "k", lost.id(), eventful(&data, Vec::new()))
        .await
        .expect("the data is right");
    assert_eq!(record(objects).await, lost);
    assert_eq!([feed(0).await, feed(3).await], before, "the change feed has no new entry");
    for offline in set.drives.chunks(2) {
        let opened = objects.reader.version_bytes("bucket", "k", lost.id()).await.expect("the version exists").1;
        offline.iter().for_each(|drive| drive.set_offline(true));
        assert!(opened.try_collect::<Vec<_>>().await.expect("two shards are enough").concat() == data);
        offline.iter().for_each(|drive| drive.set_offline(false));
    }
}

pub(super) async fn upload(objects: &Objects, new: NewObject, parts: &[Vec<u8>]) {
    let customer_key = new.expect.customer_key.clone();
    let upload = objects.operations.create_upload("bucket", "k", new, None, None).await.expect("the bucket exists");
    let mut refs = Vec::new();
    for (number, part) in (1..).zip(parts) {
        let claims = BodyClaims { customer_key: customer_key.clone(), ..BodyClaims::default() };
        let part = objects.operations.upload_part("bucket", "k", &upload.id, number, claims, body(part.clone())).await;
        refs.push(PartRef { number, etag: part.expect("the upload is open").etag, checksums: BTreeMap::new() });
    }
    let done = objects
        .operations
        .complete_upload("bucket", "k", &upload.id, refs, BTreeMap::new(), Conditions::default())
        .await;
    done.expect("all parts were uploaded");
}

pub(super) fn plain_and_encrypted() -> [NewObject; 3] {
    let expect = BodyClaims { customer_key: Some(CustomerKey::new([7; 32])), ..BodyClaims::default() };
    let sse_s3 = NewObject { encryption: Some(Encryption::by_store()), ..NewObject::default() };
    [NewObject::default(), sse_s3, NewObject { expect, ..NewObject::default() }]
}

#[tokio::test]
async fn small_and_large_versions_are_restored_under_every_kind_of_encryption() {
    let (set, objects) = store_with_keys().await;
    for size in [1_000, LARGE] {
        for new in plain_and_encrypted() {
            objects.operations.put("bucket", "k", new, body(bytes(size))).await.expect("the store has a key");
            lose_and_repair(&set, &objects).await;
        }
    }
}

#[tokio::test]
async fn multipart_objects_are_restored_under_every_kind_of_encryption() {
    let (set, objects) = store_with_keys().await;
    for new in plain_and_encrypted() {
        upload(&objects, new, &[bytes((5 << 20) + 3), vec![9; 70_000]]).await;
        lose_and_repair(&set, &objects).await;
    }
}

#[tokio::test]
async fn replicas_under_default_encryption_are_restored_whether_they_arrived_whole_or_in_chunks() {
    let (_, origin) = store(Versioning::Enabled).await;
    let (set, objects) = store_with_keys().await;
    let default = DefaultEncryption { encryption: Encryption::by_store(), uses_bucket_key: false };
    objects.bucket_admin.set_encryption("bucket", Some(default)).await.expect("the store has a key");
    let small = put(&origin, b"small").await;
    objects.replicas.apply("bucket", small, Some(body("small")), None).await.expect("the data is right");
    lose_and_repair(&set, &objects).await;

    let data = bytes((16 << 20) + 5);
    let large = put(&origin, &data).await;
    let layout = PieceLayout::new(data.len() as u64, 8 << 20).expect("the sizes are valid");
    for (number, chunk) in (0..).zip(data.chunks(8 << 20)) {
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, chunk);
        objects
            .replicas
            .put_piece("bucket", large.id, layout, number, crc, body(chunk.to_vec()))
            .await
            .expect("it is valid");
    }
    objects.replicas.apply_pieces("bucket", large, layout, None).await.expect("all chunks are stored");
    lose_and_repair(&set, &objects).await;
    assert!(record(&objects).await.blobs.iter().all(|blob| blob.seal.is_some()));
}

#[tokio::test]
async fn a_tagged_null_version_and_a_locked_version_keep_their_state() {
    let (set, objects) = store(Versioning::Unversioned).await;
    put(&objects, b"null").await;
    objects
        .operations
        .set_tags("bucket", "k", None, [("a".into(), "b".into())].into(), None)
        .await
        .expect("the version exists");
    lose_and_repair(&set, &objects).await;

    let set = Set::new();
    let objects = set.start();
    objects.buckets.create_locked_bucket("bucket").await.expect("four drives answer");
    let retention = Retention { mode: RetentionMode::Compliance, until_millis: objects.now_millis() + 86_400_000 };
    let protection = Protection { retention: Some(retention), legal_hold: true };
    objects
        .operations
        .put("bucket", "k", NewObject { protection, ..NewObject::default() }, body("locked"))
        .await
        .unwrap();
    lose_and_repair(&set, &objects).await;
}

/// Writes a version of `key` with this birth and data, without checking that they match.
async fn write_as(objects: &Objects, like: &Record, key: &str, birth: Birth, data: BlobSet) -> Record {
    let make = |hlc: Hlc, id: VersionId, _: Option<Order>| {
        let order = Order { hlc, origin: Origin::new("here"), version_id: id };
        Version { birth: Some(Birth { order, ..birth.clone() }), ..Version::blank(key, id) }
    };
    let draft =
        RecordDraft { bucket: like.bucket, key, id: NewId::Fresh, make: &make, data, test: None, traceparent: None };
    objects.sets.write(draft).await.expect("four drives answer")
}

#[tokio::test]
async fn a_version_that_shares_the_blobs_becomes_readable_too() {
    let (set, objects) = store(Versioning::Enabled).await;
    let birth = put(&objects, &bytes(LARGE)).await.birth.expect("it was written");
    let first = record(&objects).await;
    write_as(&objects, &first, "k", birth, BlobSet::of(&first)).await;
    lose_and_repair(&set, &objects).await;
    assert!(get(&objects, Some(first.id())).await.expect("its blobs are restored") == bytes(LARGE));
}

#[tokio::test]
async fn restored_shards_survive_a_power_cut_and_the_temporary_copy_leaves_no_system_object() {
    let (mut set, objects) = store(Versioning::Enabled).await;
    put(&objects, &bytes(LARGE)).await;
    let (lost, data) = lose(&set, &objects).await;
    let restore = || objects.replicas.repair_data("bucket", "k", lost.id(), body(data.clone()));
    futures::try_join!(restore(), restore()).expect("two restores may run at once");
    assert!(objects.system.documents("piece/").await.expect("four drives answer").is_empty());
    set.drives = set.drives.iter().map(|drive| Arc::new(drive.crash())).collect();
    assert!(get(&set.start(), None).await.expect("the shards were synced") == data);
}

#[tokio::test]
async fn drives_that_were_marked_as_lacking_their_shard_get_it() {
    let (set, objects) = store(Versioning::Enabled).await;
    let birth = put(&objects, b"small").await.birth.expect("it was written");
    let like = record(&objects).await;
    // This is what drives hold after a rebuild that found too few shards.
    let blob = storage_model::record::Blob { id: storage_drive::entropy::id(), ..like.blobs[0].clone() };
    let lost = write_as(&objects, &like, "k", birth, BlobSet::held(vec![blob], 0b1111)).await;
    until_all_hold_it(&set, &objects).await;
    assert_matches!(get(&objects, None).await, Err(Error::Corrupt(_)));
    objects.replicas.repair_data("bucket", "k", lost.id(), body("small")).await.expect("the data is right");
    assert_eq!(get(&objects, None).await.expect("it is restored"), b"small");
    assert_eq!(record(&objects).await.missing, 0);
}

#[tokio::test]
async fn wrong_short_or_long_data_is_refused_and_damages_no_intact_version() {
    let (_, objects) = store(Versioning::Enabled).await;
    let id = put(&objects, b"right").await.id;
    for wrong in ["wrong", "righ", "right!", ""] {
        let refused = objects.replicas.repair_data("bucket", "k", id, body(wrong)).await;
        assert_matches!(refused, Err(Error::BadDigest(_) | Error::Body(_)), "{wrong}: {refused:?}");
        assert_eq!(get(&objects, None).await.expect("it is intact"), b"right");
    }
}

#[tokio::test]
async fn data_with_the_right_crc_must_also_match_the_etag_and_the_intact_shards() {
    let (_, objects) = store(Versioning::Enabled).await;
    let wrong = put(&objects, b"wrong").await.birth.expect("it was written");
    let right = put(&objects, b"right").await.birth.expect("it was written");
    let like = record(&objects).await;
    let with_crc_of_wrong = Birth { crc64nvme: wrong.crc64nvme, ..right };
    for (birth, check) in [(with_crc_of_wrong, "ETag"), (wrong, "intact shard")] {
        let id = write_as(&objects, &like, "k", birth, BlobSet::of(&like)).await.id();
        let refused = objects.replicas.repair_data("bucket", "k", id, body("wrong")).await;
        assert_matches!(&refused, Err(Error::BadDigest(what)) if what.contains(check));
        assert_eq!(get(&objects, Some(like.id())).await.expect("it is intact"), b"right");
    }
}

#[tokio::test]
async fn a_version_that_is_deleted_or_overwritten_during_the_transfer_stays_so() {
    for versioning in [Versioning::Enabled, Versioning::Unversioned] {
        let (set, objects) = store(versioning).await;
        put(&objects, b"old").await;
        let (lost, data) = lose(&set, &objects).await;
        let (client, id) = (objects.clone(), lost.id());
        let late = futures::stream::once(async move {
            if id.is_null() {
                put(&client, b"new").await;
            } else {
                client
                    .operations
                    .delete("bucket", "k", Some(id), Conditions::default(), false)
                    .await
                    .expect("it is not locked");
            }
            Ok(data.into())
        });
        let refused = objects.replicas.repair_data("bucket", "k", id, late.boxed()).await;
        assert_matches!(refused, Err(Error::NoSuchVersion));
        assert_eq!(get(&objects, None).await.ok(), id.is_null().then(|| b"new".to_vec()));
    }
}

#[tokio::test]
async fn a_restore_needs_a_write_quorum_and_the_master_key() {
    let (set, objects) = store_with_keys().await;
    let new = NewObject { encryption: Some(Encryption::by_store()), ..NewObject::default() };
    objects.operations.put("bucket", "k", new, body("secret")).await.expect("the store has a key");
    let (lost, data) = lose(&set, &objects).await;
    let restore =
        async |objects: &Objects| objects.replicas.repair_data("bucket", "k", lost.id(), body(data.clone())).await;
    assert_matches!(restore(&set.start()).await, Err(Error::Keys(KeyError::Missing(_))));
    set.drives[..2].iter().for_each(|drive| drive.set_offline(true));
    assert_matches!(restore(&objects).await, Err(Error::Unavailable(_)));
    set.drives[1].set_offline(false);
    restore(&objects).await.expect("three drives are a write quorum");
    assert_eq!(get(&objects, None).await.expect("it is restored"), b"secret");
}
