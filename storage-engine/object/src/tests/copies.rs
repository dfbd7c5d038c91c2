//! Tests of versions that are made from stored data: by a restore, or from the references of a replica.
use super::encryption::with_keys;
use super::repair::{LARGE, bytes, plain_and_encrypted, upload};
use super::*;
use crate::copies::{Chunk, References, ReplicaCopy, Restore, RestoreSource, Restored};
use crate::metadata::bucket::state::DefaultEncryption;
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::BlobSet;
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_core::seal::CustomerKey;
use storage_model::version::{Birth, Encryption, Order, Origin};

/// Unlike the processes of a [`Set`], this store counts its versions and frees shards.
async fn whole_store(versioning: Versioning) -> (Set, Objects) {
    let set = Set::new();
    let drives = set.drives.iter().map(|drive| drive.clone() as Arc<dyn Drive>).collect();
    let objects = Objects::new(drives, 2, Arc::new(SystemClock), Origin::new("here"));
    objects.buckets.create_bucket("bucket", versioning).await.unwrap();
    (set, objects)
}

fn birth(version: &Version) -> &Birth {
    version.birth.as_ref().unwrap()
}

fn stored(version: &Version) -> RestoreSource {
    RestoreSource::Stored { bucket: "bucket".into(), id: version.displaced_id().unwrap_or(version.id) }
}

async fn try_restore(
    objects: &Objects,
    bucket: &str,
    over: Option<&Version>,
    source: RestoreSource,
) -> Result<Restored, Error> {
    let expected = over.map(|version| birth(version).order.clone());
    objects
        .copies
        .restore_version(
            Restore { bucket: bucket.into(), key: "k".into(), expected, source, tags: None, is_cover: false },
            None,
        )
        .await
}

/// Makes `old` the latest version of the key `k` in a bucket, and returns the new record.
async fn restore(objects: &Objects, bucket: &str, old: &Version) -> Record {
    objects.sets.settle().await;
    let versions = objects.reader.versions(bucket, "k").await.unwrap();
    assert_eq!(try_restore(objects, bucket, versions.first(), stored(old)).await.unwrap(), Restored::Written);
    objects.reader.open(bucket, "k", None).await.unwrap().record.into_record()
}

async fn read(objects: &Objects, bucket: &str) -> Vec<u8> {
    let mut opened = objects.reader.open(bucket, "k", None).await.unwrap();
    opened.customer_key = Some(CustomerKey::new([7; 32]));
    opened.read(0..birth(opened.version()).size_bytes).try_collect::<Vec<_>>().await.unwrap().concat()
}

async fn purge(objects: &Objects, id: VersionId) {
    objects.operations.delete("bucket", "k", Some(id), Conditions::default(), false).await.unwrap();
    objects.sets.settle().await;
}

async fn collect(objects: &Objects) {
    Collector::with_grace(objects.clone(), Duration::ZERO).collect().await.unwrap();
}

async fn refer(peer: &Objects, version: &Version, chunk: Option<Chunk>) -> Result<Applied, Error> {
    peer.sets.settle().await;
    let copy = ReplicaCopy {
        bucket: "bucket".into(),
        version: Box::new(version.clone()),
        chunk,
        traceparent: None,
        ticket: None,
    };
    peer.copies.copy_replica(copy).await
}

fn crc(data: &[u8]) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, data)
}

#[tokio::test]
async fn a_restore_keeps_what_a_client_sees_under_every_kind_of_encryption() {
    let objects = with_keys(&store(Versioning::Enabled).await.0, &[("team", 1), ("2026", 2)]).await;
    objects.buckets.create_bucket("other", Versioning::Unversioned).await.unwrap();
    let parts = [bytes(5 << 20), vec![9; 70_000]];
    let named = NewObject { encryption: Some(Encryption::by_key("team")), ..NewObject::default() };
    for new in plain_and_encrypted().into_iter().chain([named]) {
        let map = || BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        let new = NewObject { tags: map(), metadata: map(), headers: map(), access: Some("of ann".into()), ..new };
        upload(&objects, new, &parts).await;
        let old = record(&objects).await;
        put(&objects, b"mistake").await;
        let seen = |record: &Record| {
            let Birth { etag, parts, headers, metadata, encryption, .. } = birth(&record.version).clone();
            let Version { tags, access, .. } = record.version.clone();
            let master_key = record.blobs[0].seal.clone().map(|seal| seal.master_key);
            (etag, parts, headers, metadata, encryption, master_key, tags.unwrap().set, access.unwrap().text)
        };
        for (bucket, is_shared) in [("bucket", true), ("other", false)] {
            let new = restore(&objects, bucket, &old.version).await;
            assert_eq!((seen(&new), new.blobs[0].id == old.blobs[0].id), (seen(&old), is_shared));
            assert!(read(&objects, bucket).await == parts.concat());
        }
    }
}

#[tokio::test]
async fn a_restore_writes_nothing_over_a_later_version_or_from_a_missing_one() {
    for versioning in [Versioning::Enabled, Versioning::Unversioned] {
        let (_, objects) = store(versioning).await;
        let (planned, later) = (put(&objects, b"same").await, put(&objects, b"same").await);
        let attempt = async |over, source| try_restore(&objects, "bucket", over, source).await.unwrap();
        for over in [Some(&planned), None] {
            assert_eq!(attempt(over, stored(&later)).await, Restored::Changed);
            assert_eq!(attempt(over, RestoreSource::Marker).await, Restored::Changed);
        }
        if versioning == Versioning::Enabled {
            purge(&objects, planned.id).await;
        }
        assert_eq!(attempt(Some(&later), stored(&planned)).await, Restored::SourceGone);
        assert_eq!(record(&objects).await.version, later);
        assert_eq!(attempt(Some(&later), RestoreSource::Marker).await, Restored::Written);
        assert_matches!(get(&objects, None).await, Err(Error::NoSuchKey | Error::DeleteMarker { .. }));
    }
}

#[tokio::test]
async fn a_restore_obeys_fences_and_the_quota() {
    let (_, objects) = whole_store(Versioning::Enabled).await;
    let old = put(&objects, &bytes(10_000)).await;
    objects.fences().set("bucket", "drill", false, Duration::from_mins(1));
    assert_matches!(try_restore(&objects, "bucket", Some(&old), stored(&old)).await, Err(Error::Unavailable(_)));
    objects.fences().lift("bucket", "drill");
    objects.quotas.set_quota("bucket", Quota { bytes: Some(15_000), objects: None }).await.unwrap();
    let refused = try_restore(&objects, "bucket", Some(&old), stored(&old)).await;
    assert_matches!(refused, Err(Error::QuotaReached { .. }));
}

#[tokio::test]
async fn a_null_version_and_an_empty_one_are_restored() {
    for data in [bytes(10_000), Vec::new()] {
        let (_, objects) = whole_store(Versioning::Unversioned).await;
        let null = put(&objects, &data).await;
        objects.bucket_admin.set_versioning("bucket", Versioning::Enabled).await.unwrap();
        put(&objects, b"mistake").await;
        restore(&objects, "bucket", &null).await;
        purge(&objects, VersionId::NULL).await;
        collect(&objects).await;
        assert!(read(&objects, "bucket").await == data);
    }
}

#[tokio::test]
async fn a_version_above_five_gibibytes_is_restored() {
    let (_, objects) = store(Versioning::Enabled).await;
    put(&objects, &bytes(LARGE)).await;
    // It repeats one blob, so that it fits into memory.
    let (one, size_bytes) = (record(&objects).await, 2_200 * LARGE as u64);
    let make = |hlc, version_id, _| {
        let small = birth(&one.version).clone();
        let order = Order { hlc, version_id, ..small.order.clone() };
        Version { birth: Some(Birth { order, size_bytes, ..small }), ..Version::blank("k", version_id) }
    };
    let (bucket, data) = (one.bucket, BlobSet::held(vec![one.blobs[0].clone(); 2_200], 0));
    let draft = RecordDraft { bucket, key: "k", id: NewId::Fresh, make: &make, data, test: None, traceparent: None };
    let id = restore(&objects, "bucket", &objects.sets.write(draft).await.unwrap().version).await.id();
    let end = objects.reader.version_range("bucket", "k", id, size_bytes - LARGE as u64..size_bytes).await.unwrap();
    assert!(end.try_collect::<Vec<_>>().await.unwrap().concat() == bytes(LARGE));
}

#[tokio::test]
async fn shared_data_stays_until_both_versions_are_purged() {
    for (size, first) in [(10_000, 0), (10_000, 1), (LARGE, 0), (LARGE, 1)] {
        let (set, objects) = whole_store(Versioning::Enabled).await;
        let old = put(&objects, &bytes(size)).await;
        let blob = record(&objects).await.blobs[0].id;
        let new = restore(&objects, "bucket", &old).await;
        assert_eq!(new.blobs[0].id, blob);
        let ids = [old.id, new.id()];
        objects.sets.settle().await;
        set.drives[0].set_offline(true);
        purge(&objects, ids[first]).await;
        set.drives[0].set_offline(false);
        collect(&objects).await;
        assert!(read(&objects, "bucket").await == bytes(size));
        purge(&objects, ids[1 - first]).await;
        collect(&objects).await;
        assert!(set.drives[1].shard_bytes(blob).await.is_err());
    }
}

#[tokio::test]
async fn data_is_copied_if_a_drive_lacks_its_shard_or_the_bucket_has_object_lock() {
    let (set, objects) = store(Versioning::Enabled).await;
    put(&set.start_without(&[0]), &bytes(LARGE)).await;
    let locked = Set::new().start();
    locked.buckets.create_locked_bucket("bucket").await.unwrap();
    put(&locked, &bytes(LARGE)).await;
    for objects in [objects, locked] {
        let old = record(&objects).await;
        assert_ne!(restore(&objects, "bucket", &old.version).await.blobs[0].id, old.blobs[0].id);
        assert!(read(&objects, "bucket").await == bytes(LARGE));
    }
}

#[tokio::test]
async fn a_replica_shares_encrypted_chunks_but_not_data_from_before_the_default_encryption() {
    for is_encrypted_first in [true, false] {
        let (_, origin) = store(Versioning::Enabled).await;
        let peer = with_keys(&store(Versioning::Enabled).await.0, &[("2026", 1)]).await;
        let default = Some(DefaultEncryption { encryption: Encryption::by_store(), uses_bucket_key: false });
        peer.bucket_admin.set_encryption("bucket", default.clone().filter(|_| is_encrypted_first)).await.unwrap();
        let (data, layout) = (bytes(10_000), PieceLayout::new(10_000, 1 << 20).unwrap());
        let old = put(&origin, &data).await;
        peer.replicas.put_piece("bucket", old.id, layout, 0, crc(&data), body(data.clone())).await.unwrap();
        peer.replicas.apply_pieces("bucket", old.clone(), layout, None).await.unwrap();
        peer.bucket_admin.set_encryption("bucket", default).await.unwrap();
        let blob = record(&peer).await.blobs[0].id;
        let new = restore(&origin, "bucket", &old).await.version;
        assert_eq!(refer(&peer, &new, None).await.unwrap(), Applied::Applied);
        let replica = record(&peer).await;
        assert_eq!((&replica.version, replica.blobs[0].id == blob), (&new, is_encrypted_first));
        assert!(replica.blobs[0].seal.is_some() && read(&peer, "bucket").await == data);
    }
}

#[tokio::test]
async fn a_missing_purged_or_differing_source_gives_no_replica() {
    let (_, origin) = store(Versioning::Enabled).await;
    let data = bytes(10_000);
    let old = put(&origin, &data).await;
    let new = restore(&origin, "bucket", &old).await.version;
    let chunk = Chunk { piece_bytes: 1 << 20, number: 0, crc64nvme: crc(&data) };
    for other in [vec![1; 10_000], bytes(9_999), data.clone()] {
        let (_, peer) = store(Versioning::Enabled).await;
        assert_matches!(refer(&peer, &new, None).await, Err(Error::NoSuchVersion));
        let differing = Birth { size_bytes: other.len() as u64, crc64nvme: crc(&other), ..birth(&old).clone() };
        let held = Version { birth: Some(differing), ..old.clone() };
        peer.replicas.apply("bucket", held, Some(body(other.clone())), None).await.unwrap();
        if other == data {
            purge(&peer, old.id).await;
        }
        assert!(refer(&peer, &new, None).await.is_err() && refer(&peer, &new, Some(chunk)).await.is_err());
        assert_matches!(get(&peer, Some(new.id)).await, Err(Error::NoSuchVersion));
    }
}

#[tokio::test]
async fn a_copy_does_not_name_a_key_of_a_bucket_that_is_not_replicated() {
    let (_, objects) = store(Versioning::Enabled).await;
    put(&objects, &bytes(10_000)).await;
    let opened = objects.reader.open("bucket", "k", None).await.unwrap();
    assert_eq!(objects.copies.references("bucket", &opened, 0..10_000, "other").await, References::default());
}
