//! Tests of encrypted versions on every read and write path, and of lost, changed and added master keys.
use super::*;
use crate::metadata::bucket::state::DefaultEncryption;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::assert_matches;
use std::io::Write;
use storage_core::seal::block::{PLAIN_BYTES, plain_bytes};
use storage_core::seal::{CustomerKey, KeyError};
use storage_model::version::{Encryption, VersionKind};
use tempfile::NamedTempFile;

/// A key file with these names, each key made of the byte beside it.
fn key_file(keys: &[(&str, u8)]) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a temporary file");
    for (name, byte) in keys {
        writeln!(file, "{name}:{}", BASE64.encode([*byte; 32])).expect("it takes a line");
    }
    file
}

/// A process over the drives of `set` with these master keys.
pub(super) async fn with_keys(set: &Set, keys: &[(&str, u8)]) -> Objects {
    let (objects, file) = (set.start(), key_file(keys));
    objects.keys().set_file(file.path().into());
    objects.encryptor.read_master_keys().await.expect("four drives answer");
    objects
}

async fn encrypted_store() -> (Set, Objects) {
    let (set, _) = store(Versioning::Enabled).await;
    let objects = with_keys(&set, &[("2026", 1)]).await;
    (set, objects)
}

fn encrypted() -> NewObject {
    NewObject { encryption: Some(Encryption::by_store()), ..NewObject::default() }
}

fn bytes(size: usize) -> Vec<u8> {
    (0..size).map(|at| (at / 251 + at) as u8).collect()
}

fn missing(got: Result<Vec<u8>, Error>) -> String {
    let Err(Error::Keys(KeyError::Missing(why))) = got else { panic!("{got:?}") };
    why
}

#[tokio::test]
async fn what_is_sealed_reads_back_whole_and_in_every_range() {
    let (set, objects) = encrypted_store().await;
    for size in [0, 1, PLAIN_BYTES, PLAIN_BYTES + 1, 16 * PLAIN_BYTES, 3_000_000] {
        let whole = bytes(size);
        let written =
            objects.operations.put("bucket", "k", encrypted(), body(whole.clone())).await.expect("it has a key");
        let birth = written.version.birth.expect("it was written");
        assert_eq!((birth.size_bytes, birth.kind), (size as u64, VersionKind::Object));
        assert_eq!(birth.crc64nvme, crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &whole));
        assert_eq!(get(&objects, None).await.expect("it has its key"), whole);
        let held = record(&objects).await;
        assert!(held.blobs.iter().all(|blob| blob.seal.is_some() && plain_bytes(blob.size_bytes) == size as u64));
        let opened = objects.reader.open("bucket", "k", None).await.expect("it is there");
        for (start, end) in [(0, 1), (size / 2, size), (PLAIN_BYTES - 1, PLAIN_BYTES + 2), (size - size.min(1), size)] {
            let (start, end) = (start.min(size), end.min(size));
            let read: Vec<Bytes> = opened.read(start as u64..end as u64).try_collect().await.expect("it has its key");
            assert!(read.concat() == whole[start..end], "{start}..{end} of {size}");
        }
    }
    until_all_hold_it(&set, &objects).await;
    set.drives[..2].iter().for_each(|drive| drive.set_offline(true));
    assert!(get(&objects, None).await.expect("two shards are enough") == bytes(3_000_000));
}

#[tokio::test]
async fn parts_and_copies_are_sealed_as_their_upload_and_bucket_say() {
    let (_set, objects) = encrypted_store().await;
    let default = DefaultEncryption { encryption: Encryption::by_store(), uses_bucket_key: false };
    objects.bucket_admin.set_encryption("bucket", Some(default)).await.expect("it has a key");
    let upload =
        objects.operations.create_upload("bucket", "k", NewObject::default(), None, None).await.expect("it is made");
    objects.bucket_admin.set_encryption("bucket", None).await.expect("four drives answer");
    let parts = [bytes(5 << 20), bytes(700_000)];
    let mut refs = Vec::new();
    for (number, part) in (1..).zip(&parts) {
        let claims = BodyClaims::default();
        let part = objects.operations.upload_part("bucket", "k", &upload.id, number, claims, body(part.clone())).await;
        refs.push(PartRef { number, etag: part.expect("it is open").etag, checksums: BTreeMap::new() });
    }
    let done = objects
        .operations
        .complete_upload("bucket", "k", &upload.id, refs, BTreeMap::new(), Conditions::default())
        .await;
    assert!(done.expect("it is whole").version.birth.is_some_and(|birth| birth.encryption.is_some()));
    let whole = parts.concat();
    assert!(get(&objects, None).await.expect("it has its key") == whole);
    let opened = objects.reader.open("bucket", "k", None).await.expect("it is there");
    let across = (5 << 20) - 10..(5 << 20) + 70_000;
    let read: Vec<Bytes> = opened.read(across.start as u64..across.end as u64).try_collect().await.expect("it reads");
    assert!(read.concat() == whole[across]);
    // Without a default the next object is plain.
    put(&objects, b"plain").await;
    assert!(record(&objects).await.blobs.iter().all(|blob| blob.seal.is_none()));
}

#[tokio::test]
async fn a_new_master_key_seals_and_the_old_one_still_opens() {
    let (set, objects) = encrypted_store().await;
    objects.operations.put("bucket", "k", encrypted(), body("first")).await.expect("it has a key");
    let rotated = with_keys(&set, &[("2026", 1), ("2027", 2)]).await;
    assert_eq!(get(&rotated, None).await.expect("the old key is there"), b"first");
    rotated.operations.put("bucket", "k", encrypted(), body("second")).await.expect("it has a key");
    assert_eq!(record(&rotated).await.blobs[0].seal.as_ref().expect("it is sealed").master_key, "2027");
    assert_eq!(rotated.keys().held().troubles, [""; 0]);

    let lost = with_keys(&set, &[("2026", 1)]).await;
    assert!(missing(get(&lost, None).await).contains("master key 2027, which this store lacks"));
    assert!(lost.keys().held().troubles[0].starts_with("master key 2027, which encrypted objects here, is not in"));
}

#[tokio::test]
async fn another_key_of_the_same_name_seals_nothing_and_opens_nothing() {
    let (set, objects) = encrypted_store().await;
    objects.operations.put("bucket", "k", encrypted(), body("first")).await.expect("it has a key");
    let wrong = with_keys(&set, &[("2026", 9)]).await;
    assert!(wrong.keys().held().troubles[0].starts_with("master key 2026 in"));
    missing(get(&wrong, None).await);
    let refused = wrong.operations.put("bucket", "k", encrypted(), body("second")).await;
    assert_matches!(refused, Err(Error::Keys(KeyError::Missing(_))));
    assert_eq!(get(&objects, None).await.expect("nothing was written"), b"first");
}

#[tokio::test]
async fn without_keys_nothing_that_must_be_encrypted_is_taken() {
    let (set, objects) = encrypted_store().await;
    let large = bytes(3 << 20);
    let written =
        objects.operations.put("bucket", "k", encrypted(), body(large.clone())).await.expect("it has a key").version;
    let bare = set.start();
    let refused = bare.operations.put("bucket", "other", encrypted(), body("x")).await;
    assert_matches!(refused, Err(Error::Keys(KeyError::Unset)));
    missing(get(&bare, None).await);

    // The same for a version from another site, whole and in pieces.
    let (_there, keyless) = store(Versioning::Enabled).await;
    let refused = keyless.replicas.apply("bucket", written.clone(), Some(body(large.clone())), None).await;
    assert_matches!(refused, Err(Error::Keys(KeyError::Unset)));
    let layout = PieceLayout::new(3 << 20, 1 << 20).expect("it is sound").encrypted(true);
    let refused = keyless.replicas.put_piece("bucket", written.id, layout, 0, 0, body(large[..1 << 20].to_vec())).await;
    assert_matches!(refused, Err(Error::Keys(KeyError::Unset)));
    assert!(keyless.reader.versions("bucket", "k").await.expect("four drives answer").is_empty());
}

#[tokio::test]
async fn a_replica_is_sealed_under_the_keys_of_its_own_store() {
    let (_set, objects) = encrypted_store().await;
    let whole = bytes((2 << 20) + 5);
    let written =
        objects.operations.put("bucket", "k", encrypted(), body(whole.clone())).await.expect("it has a key").version;
    for in_pieces in [false, true] {
        let (there, _) = store(Versioning::Enabled).await;
        let there = with_keys(&there, &[("of-another-site", 5)]).await;
        let layout = PieceLayout::new(whole.len() as u64, 1 << 20).expect("it is sound");
        let layout = layout.encrypted(true);
        let applied = match in_pieces {
            false => there.replicas.apply("bucket", written.clone(), Some(body(whole.clone())), None).await,
            true => {
                for number in 0..layout.count() {
                    let range = layout.range(number).expect("it is one of them");
                    let piece = whole[range.start as usize..range.end as usize].to_vec();
                    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &piece);
                    there
                        .replicas
                        .put_piece("bucket", written.id, layout, number, crc, body(piece))
                        .await
                        .expect("it has a key");
                }
                there.replicas.apply_pieces("bucket", written.clone(), layout, None).await
            }
        };
        assert_eq!(applied.expect("it has a key"), Applied::Applied);
        assert!(get(&there, None).await.expect("it has its key") == whole);
        let held = record(&there).await;
        assert!(held.blobs.iter().all(|blob| blob.seal.as_ref().is_some_and(|s| s.master_key == "of-another-site")));
        assert_eq!(held.version, written, "the same at both sites");
    }
}

#[tokio::test]
async fn sealed_bytes_in_the_place_of_others_are_no_answer() {
    let (_set, objects) = encrypted_store().await;
    for key in ["other", "k"] {
        objects.operations.put("bucket", key, encrypted(), body(key.repeat(100))).await.expect("it has a key");
    }
    let bucket = objects.buckets.bucket_to_read("bucket").await.expect("it was made");
    let other = objects.sets.read_latest(bucket.id, "other").await.expect("a read quorum").expect("it was written");
    let mut forged = record(&objects).await;
    forged.blobs = other.blobs.clone();
    let read: Result<Vec<Bytes>, _> = objects.reader.read_record(&forged, None, 0..200).try_collect().await;
    assert!(read.expect_err("they belong to another key").to_string().contains("cannot decrypt"));
    // One byte less than was written.
    let mut cut = record(&objects).await;
    cut.blobs[0].size_bytes -= 1;
    let read: Result<Vec<Bytes>, _> = objects.reader.read_record(&cut, None, 0..50).try_collect().await;
    assert!(read.is_err());
}

#[tokio::test]
async fn what_a_clients_key_sealed_travels_sealed_and_opens_there_with_that_key() {
    let (_set, objects) = store(Versioning::Enabled).await;
    let key = CustomerKey::new([4; 32]);
    let with_key = || BodyClaims { customer_key: Some(key.clone()), ..BodyClaims::default() };
    let parts = [bytes(5 << 20), bytes(300_000)];
    let put = NewObject { expect: with_key(), ..NewObject::default() };
    let upload = objects.operations.create_upload("bucket", "k", put, None, None).await.expect("it is made");
    let mut refs = Vec::new();
    for (number, part) in (1..).zip(&parts) {
        let part =
            objects.operations.upload_part("bucket", "k", &upload.id, number, with_key(), body(part.clone())).await;
        refs.push(PartRef { number, etag: part.expect("it is open").etag, checksums: BTreeMap::new() });
    }
    let done = objects
        .operations
        .complete_upload("bucket", "k", &upload.id, refs, BTreeMap::new(), Conditions::default())
        .await;
    let written = done.expect("it is whole").version;
    let (size, sent) = objects.reader.version_bytes("bucket", "k", written.id).await.expect("it is there");
    let sent: Vec<Bytes> = sent.try_collect().await.expect("four drives answer");
    let (sent, whole) = (sent.concat(), parts.concat());
    assert_eq!((size, sent.len()), (written.birth.as_ref().expect("it was born").sent_bytes(), size as usize));
    assert!(!sent.windows(32).any(|window| window == &whole[..32]), "nothing plain leaves the site");

    for in_pieces in [false, true] {
        // It needs no keys of its own.
        let (_there, there) = store(Versioning::Enabled).await;
        let layout = PieceLayout::new(size, 1 << 20).expect("it is sound");
        let applied = match in_pieces {
            false => there.replicas.apply("bucket", written.clone(), Some(body(sent.clone())), None).await,
            true => {
                for number in 0..layout.count() {
                    let range = layout.range(number).expect("it is one of them");
                    let piece = sent[range.start as usize..range.end as usize].to_vec();
                    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &piece);
                    there
                        .replicas
                        .put_piece("bucket", written.id, layout, number, crc, body(piece))
                        .await
                        .expect("it is taken");
                }
                there.replicas.apply_pieces("bucket", written.clone(), layout, None).await
            }
        };
        assert_eq!(applied.expect("it is taken"), Applied::Applied);
        let refused = get(&there, None).await;
        assert_matches!(refused, Err(Error::CustomerKey(_)));
        let mut opened = there.reader.open("bucket", "k", None).await.expect("it is there");
        assert!(key.is_of(opened.customer_check().expect("it needs a key")));
        opened.customer_key = Some(key.clone());
        for range in [0..whole.len(), (5 << 20) - 9..(5 << 20) + 9] {
            let read: Vec<Bytes> =
                opened.read(range.start as u64..range.end as u64).try_collect().await.expect("it opens");
            assert!(read.concat() == whole[range]);
        }
        let damaged = there.replicas.apply(
            "bucket",
            Version { key: "x".into(), ..written.clone() },
            Some(body(whole.clone())),
            None,
        );
        assert_matches!(
            damaged.await,
            Err(Error::BadDigest(_) | Error::Body(_)),
            "plain bytes are not what was sealed"
        );
    }
}

#[tokio::test]
async fn a_version_under_a_named_key_has_it_at_every_site() {
    let (set, _) = store(Versioning::Enabled).await;
    let objects = with_keys(&set, &[("tenant", 1), ("2026", 2)]).await;
    let by_name = NewObject { encryption: Some(Encryption::by_key("tenant")), ..NewObject::default() };
    let whole = bytes((1 << 20) + 9);
    let written =
        objects.operations.put("bucket", "k", by_name, body(whole.clone())).await.expect("it has the key").version;
    let master =
        |held: &Record| held.blobs.iter().map(|b| b.seal.clone().expect("sealed").master_key).collect::<Vec<_>>();
    assert_eq!(master(&record(&objects).await), ["tenant"]);
    let rotated = with_keys(&set, &[("2026", 2)]).await;
    assert!(rotated.keys().held().troubles[0].starts_with("master key tenant"), "it sealed something");

    let (there, _) = store(Versioning::Enabled).await;
    let layout = PieceLayout::new(whole.len() as u64, 1 << 20).expect("it is sound").encrypted(true);
    let there_without = with_keys(&there, &[("other", 7)]).await;
    for number in 0..layout.count() {
        let range = layout.range(number).expect("it is one of them");
        let piece = whole[range.start as usize..range.end as usize].to_vec();
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &piece);
        there_without
            .replicas
            .put_piece("bucket", written.id, layout, number, crc, body(piece))
            .await
            .expect("it has a key");
    }
    let refused = there_without.replicas.apply_pieces("bucket", written.clone(), layout, None).await;
    assert_matches!(refused, Err(Error::Keys(KeyError::Unknown(_))));
    let there = with_keys(&there, &[("other", 7), ("tenant", 8)]).await;
    assert_eq!(
        there.replicas.apply_pieces("bucket", written, layout, None).await.expect("it has the key"),
        Applied::Applied
    );
    assert_eq!(master(&record(&there).await), ["tenant", "tenant"]);
    assert!(get(&there, None).await.expect("it has the key") == whole);
}
