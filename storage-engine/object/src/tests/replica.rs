//! Tests of how a store protects replicas: its bucket defaults apply to them, and one null version never destroys
//! another.
use super::encryption::with_keys;
use super::*;
use crate::metadata::bucket::lock::{DefaultRetention, Period};
use crate::metadata::bucket::state::DefaultEncryption;
use crate::request::replica::pieces::PieceLayout;
use std::assert_matches;
use storage_core::clock::{Clock, SystemClock};
use storage_core::seal::CustomerKey;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Encryption, Guards, Hlc, Origin, Stamp, Tags};

const DAY_MILLIS: u64 = 86_400_000;
const MIB: usize = 1 << 20;

/// A version that the site `origin` wrote `age_days` ago.
async fn written_at(origin: &str, age_days: u64, versioning: Versioning, bytes: &[u8]) -> Version {
    let (_set, objects) = store(versioning).await;
    let mut version = put(&objects, bytes).await;
    let order = &mut version.birth.as_mut().expect("it was written").order;
    (order.origin, order.hlc) = (Origin::new(origin), Hlc::from_millis(order.hlc.millis() - age_days * DAY_MILLIS));
    version
}

async fn apply(objects: &Objects, version: &Version, bytes: &[u8]) -> Applied {
    objects
        .replicas
        .apply("bucket", version.clone(), Some(body(bytes.to_vec())), None)
        .await
        .expect("four drives answer")
}

async fn apply_in_pieces(objects: &Objects, version: &Version, bytes: &[u8]) {
    let layout = PieceLayout::new(bytes.len() as u64, MIB as u64).expect("a valid layout");
    for (number, piece) in (0..).zip(bytes.chunks(MIB)) {
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, piece);
        objects.replicas.put_piece("bucket", version.id, layout, number, crc, body(piece.to_vec())).await.expect("W");
    }
    assert_eq!(objects.replicas.pieces("bucket", version.id, layout).await.expect("R").len(), layout.count() as usize);
    assert_eq!(
        objects.replicas.apply_pieces("bucket", version.clone(), layout, None).await.expect("W"),
        Applied::Applied
    );
}

async fn retain_by_default(objects: &Objects, mode: RetentionMode) {
    let default_retention = Some(DefaultRetention { mode, period: Period::Days(1) });
    objects.buckets.set_lock("bucket", BucketLock { default_retention }).await.expect("W");
}

async fn encrypt_by_default(objects: &Objects, encryption: Encryption) {
    let default = DefaultEncryption { encryption, uses_bucket_key: false };
    objects.bucket_admin.set_encryption("bucket", Some(default)).await.expect("it has a key");
}

async fn delete(objects: &Objects, id: VersionId) -> Result<Deleted, Error> {
    objects.operations.delete("bucket", "k", Some(id), Conditions::default(), false).await
}

/// The content of every version of the key, newest first.
async fn contents(objects: &Objects) -> Vec<String> {
    let mut all = Vec::new();
    for version in objects.reader.versions("bucket", "k").await.expect("R") {
        all.push(String::from_utf8(get(objects, Some(version.id)).await.expect("k shards")).expect("text"));
    }
    all
}

#[tokio::test]
async fn an_old_replica_is_retained_for_the_whole_default_period_however_it_arrives() {
    let large = vec![7; 2 * MIB + 1];
    for (versioning, bytes) in
        [(Versioning::Enabled, &b"small"[..]), (Versioning::Enabled, &large), (Versioning::Unversioned, b"null")]
    {
        let (_set, objects) = store(Versioning::Enabled).await;
        retain_by_default(&objects, RetentionMode::Compliance).await;
        let (version, arrived) = (written_at("ams", 30, versioning, bytes).await, SystemClock.now_millis());
        if bytes.len() > MIB {
            apply_in_pieces(&objects, &version, bytes).await;
        } else {
            assert_eq!(apply(&objects, &version, bytes).await, Applied::Applied);
        }
        let held = record(&objects).await.version;
        let retention = held.guards().retention().expect("the default applies");
        assert_eq!((retention.mode, &held.birth), (RetentionMode::Compliance, &version.birth));
        assert!((arrived + DAY_MILLIS..arrived + DAY_MILLIS + 600_000).contains(&retention.until_millis));
        assert_matches!(delete(&objects, version.id).await, Err(Error::Guarded(_)));
        assert_eq!(apply(&objects, &version, bytes).await, Applied::AlreadyPresent);
        assert_eq!(record(&objects).await.version, held, "a second copy does not extend it");
    }
}

#[tokio::test]
async fn a_replica_keeps_its_own_retention_and_a_marker_gets_none() {
    let (_set, objects) = store(Versioning::Enabled).await;
    retain_by_default(&objects, RetentionMode::Compliance).await;
    let mut version = written_at("ams", 0, Versioning::Enabled, b"own").await;
    let own = Retention { mode: RetentionMode::Governance, until_millis: SystemClock.now_millis() + 60_000 };
    let birth = version.birth.as_mut().expect("it was written");
    birth.guards = Guards::at_birth(Some(own), false, &Stamp::new(birth.order.hlc, Origin::new("ams")));
    apply(&objects, &version, b"own").await;
    assert_eq!(record(&objects).await.version, version);
    let order = written_at("ams", 0, Versioning::Enabled, b"").await.birth.expect("it was written").order;
    let marker = crate::request::operation::put::marker("k", order, None);
    objects.replicas.apply("bucket", marker.clone(), None, None).await.expect("W");
    assert_eq!(objects.reader.stat("bucket", "k", marker.id).await.expect("R"), Some(marker));
}

#[tokio::test]
async fn a_replica_is_encrypted_as_the_bucket_says_however_it_arrives() {
    let large = vec![7; 2 * MIB + 1];
    let ways =
        [(Versioning::Enabled, &b"small"[..]), (Versioning::Enabled, &large), (Versioning::Unversioned, b"null")];
    for (default, key) in [(Encryption::by_store(), "newest"), (Encryption::by_key("named"), "named")] {
        for (versioning, bytes) in ways.into_iter().chain([(Versioning::Enabled, &b""[..])]) {
            let (set, _) = store(Versioning::Enabled).await;
            let objects = with_keys(&set, &[("named", 1), ("newest", 2)]).await;
            encrypt_by_default(&objects, default.clone()).await;
            let version = written_at("ams", 0, versioning, bytes).await;
            if bytes.len() > MIB {
                apply_in_pieces(&objects, &version, bytes).await;
            } else {
                apply(&objects, &version, bytes).await;
            }
            assert_eq!(record(&objects).await.version, version, "the state that sites share is unchanged");
            objects.operations.set_tags("bucket", "k", None, [("a".into(), "b".into())].into(), None).await.expect("W");
            let restarted = with_keys(&set, &[("named", 1), ("newest", 2)]).await;
            let held = record(&restarted).await;
            assert_eq!(held.encryption(), Some(&default));
            assert!(held.blobs.iter().all(|blob| blob.seal.as_ref().is_some_and(|seal| seal.master_key == key)));
            assert!(get(&restarted, None).await.expect("it has the key") == bytes);
        }
    }
}

#[tokio::test]
async fn a_replica_under_a_clients_key_stays_so_in_an_encrypting_bucket() {
    let (bytes, key) = (vec![7; 2 * MIB + 1], CustomerKey::new([9; 32]));
    let (_set, source) = store(Versioning::Enabled).await;
    let expect = BodyClaims { customer_key: Some(key.clone()), ..BodyClaims::default() };
    let put = source.operations.put("bucket", "k", NewObject { expect, ..NewObject::default() }, body(bytes.clone()));
    let version = put.await.expect("W").version;
    let sent: Vec<Bytes> = source
        .reader
        .version_bytes("bucket", "k", version.id)
        .await
        .expect("R")
        .1
        .try_collect()
        .await
        .expect("k shards");
    let (set, _) = store(Versioning::Enabled).await;
    let objects = with_keys(&set, &[("named", 1)]).await;
    encrypt_by_default(&objects, Encryption::by_key("named")).await;
    apply_in_pieces(&objects, &version, &sent.concat()).await;
    let mut opened = objects.reader.open("bucket", "k", None).await.expect("R");
    assert_eq!(opened.encryption(), version.birth.as_ref().and_then(|birth| birth.encryption.as_ref()));
    opened.customer_key = Some(key);
    let read: Vec<Bytes> = opened.read(0..bytes.len() as u64).try_collect().await.expect("both keys are there");
    assert!(read.concat() == bytes);
}

#[tokio::test]
async fn null_versions_of_three_sites_all_survive_in_any_order_of_arrival() {
    let mut all = Vec::new();
    for (origin, age_days) in [("waw", 1), ("ams", 2), ("fra", 3)] {
        all.push((written_at(origin, age_days, Versioning::Unversioned, origin.as_bytes()).await, origin));
    }
    let expected: Vec<Version> =
        [all[0].0.clone()].into_iter().chain(all[1..].iter().filter_map(|(null, _)| null.displaced())).collect();
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let (_set, objects) = store(Versioning::Enabled).await;
        for answer in [Applied::Applied, Applied::AlreadyPresent] {
            for (version, origin) in order.map(|at| &all[at]) {
                assert_eq!(apply(&objects, version, origin.as_bytes()).await, answer, "{order:?}");
            }
        }
        assert_eq!(objects.reader.versions("bucket", "k").await.expect("R"), expected, "{order:?}");
        assert_eq!(contents(&objects).await, ["waw", "ams", "fra"]);
    }
}

#[tokio::test]
async fn a_crash_at_any_point_of_a_displacement_loses_neither_content() {
    let newer = written_at("ams", 1, Versioning::Unversioned, b"newer").await;
    let older = written_at("fra", 2, Versioning::Unversioned, b"older").await;
    for calls in 0.. {
        let (set, objects) = store(Versioning::Enabled).await;
        apply(&objects, &older, b"older").await;
        let dying = set.start_with(calls);
        let is_done = dying.replicas.apply("bucket", newer.clone(), Some(body(&b"newer"[..])), None).await.is_ok();
        let restarted = set.start();
        assert!(contents(&restarted).await.contains(&"older".to_owned()), "after {calls} calls");
        apply(&restarted, &newer, b"newer").await;
        assert_eq!(contents(&restarted).await, ["newer", "older"], "after {calls} calls");
        if is_done {
            return assert!(calls > 10, "it died at several points");
        }
    }
}

#[tokio::test]
async fn a_locked_null_version_is_displaced_with_its_lock_also_in_a_long_history() {
    for later_versions in [0, 8] {
        let (_set, objects) = store(Versioning::Enabled).await;
        retain_by_default(&objects, RetentionMode::Compliance).await;
        let older = written_at("fra", 2, Versioning::Unversioned, b"older").await;
        apply(&objects, &older, b"older").await;
        let locked = record(&objects).await.version.displaced().expect("it is the null version");
        for _ in 0..later_versions {
            put(&objects, b"later").await;
        }
        // The copy exists already, so a drive that reads only the versions it needs does not come across it.
        objects.replicas.apply("bucket", locked.clone(), Some(body(&b"older"[..])), None).await.expect("W");
        for _ in 0..later_versions * 10 {
            put(&objects, b"later").await;
        }
        let newer = written_at("ams", 1, Versioning::Unversioned, b"newer").await;
        assert_eq!(apply(&objects, &newer, b"newer").await, Applied::Applied);
        assert_eq!(get(&objects, Some(VersionId::NULL)).await.expect("k shards"), b"newer");
        assert_eq!(objects.reader.stat("bucket", "k", locked.id).await.expect("R"), Some(locked.clone()));
        assert_matches!(delete(&objects, locked.id).await, Err(Error::Guarded(_)));
    }
}

#[tokio::test]
async fn a_null_replica_that_a_client_removed_does_not_come_back() {
    let replica = written_at("ams", 2, Versioning::Unversioned, b"replica").await;
    for is_deleted in [true, false] {
        let (_set, objects) = store(Versioning::Enabled).await;
        apply(&objects, &replica, b"replica").await;
        objects.bucket_admin.set_versioning("bucket", Versioning::Suspended).await.expect("W");
        if is_deleted {
            delete(&objects, VersionId::NULL).await.expect("W");
        }
        put(&objects, b"first").await;
        put(&objects, b"second").await;
        assert_eq!(apply(&objects, &replica, b"replica").await, Applied::Superseded);
        assert_eq!(contents(&objects).await, ["second"]);
    }
}

#[tokio::test]
async fn tags_under_the_derived_id_reach_the_null_version_before_or_after_it() {
    let null = written_at("ams", 2, Versioning::Unversioned, b"null").await;
    let stamp = Stamp::new(Hlc::from_millis(SystemClock.now_millis()), Origin::new("waw"));
    let tags = Some(Tags::new(stamp, [("a".into(), "b".into())].into()));
    let change = Version { tags: tags.clone(), ..Version::blank("k", null.displaced_id().expect("it is null")) };
    for turn in [[&null, &change], [&change, &null]] {
        let (_set, objects) = store(Versioning::Enabled).await;
        for version in turn {
            assert_eq!(apply(&objects, version, b"null").await, Applied::Applied);
        }
        assert_eq!(
            objects.reader.versions("bucket", "k").await.expect("R"),
            [Version { tags: tags.clone(), ..null.clone() }]
        );
    }
}

#[tokio::test]
async fn a_tombstone_says_whether_it_removed_a_delete_marker() {
    let (_set, objects) = store(Versioning::Enabled).await;
    let object = put(&objects, b"data").await.id;
    let deleted = objects.operations.delete("bucket", "k", None, Conditions::default(), false).await.expect("W");
    for (id, is_marker) in [(deleted.version_id.expect("a marker"), true), (object, false)] {
        delete(&objects, id).await.expect("W");
        let held = objects.reader.stat("bucket", "k", id).await.expect("R").expect("a tombstone");
        assert_eq!(held.purged().map(Stamp::removes_marker), Some(is_marker));
    }
}
