//! Rules with a `source`: what arrives from MinIO, moto and Ceph, and how it replicates onward.
mod distance;
mod faults;
mod fixture;
mod requests;

use crate::external_stores::site::pair::Pair;
use crate::harness::servers::{
    self, Endpoint, Minio, Proxy, create_versioned, delete, get, purge, put, put_parts, set_versioning, tag, until,
};
use aws_sdk_s3::Client;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{ObjectLockLegalHold, ObjectLockLegalHoldStatus as Hold, ObjectLockMode, ServerSideEncryption};
use fixture::{Fixture, LOCAL, SCANS, downloads, write};

/// Writes one of everything, imports it, and changes it.
async fn history(server: &Endpoint, changes: &str) -> (Fixture, Proxy) {
    let proxy = Proxy::start(server).await;
    let fixture = Fixture::start(server, true).await;
    let (source, bucket) = (&fixture.source, fixture.bucket.as_str());
    let first = put(source, bucket, "report", "one").await;
    let second = put(source, bucket, "report", "two").await;
    tag(source, bucket, "report", &second, "draft").await;
    put(source, bucket, "a b+c/ü&%20", "").await;
    put(source, bucket, "deleted", "old").await;
    let marker = delete(source, bucket, "deleted").await;
    fixture.peer(&proxy.endpoint, changes);
    fixture.rule("");
    fixture.assert_same().await;

    purge(source, bucket, "report", &first).await;
    purge(source, bucket, "deleted", &marker).await;
    tag(source, bucket, "report", &second, "final").await;
    put(source, bucket, "report", "three").await;
    fixture.holds("report", Some("three")).await;
    fixture.assert_same().await;
    assert_eq!(downloads(&proxy, "/report"), 3, "each version is read once, also when its tags change");
    assert!(
        proxy.seen().iter().all(|request| ["GET", "HEAD"].contains(&request.method.as_str())),
        "the source is only read"
    );
    (fixture, proxy)
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn minio_keeps_its_history_times_and_version_ids() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let (fixture, _proxy) = history(&minio.endpoint, "{scanInterval: 1h}").await;
    put_parts(&fixture.source, &fixture.bucket, "parts", &[5 << 20, 6 << 20, 17]).await;
    fixture.assert_same().await;
    let theirs = fixture.source.head_object().bucket(&fixture.bucket).key("parts").part_number(2).send().await.unwrap();
    let ours = fixture.local.head_object().bucket(LOCAL).key("parts").part_number(2).set_version_id(theirs.version_id);
    let ours = ours.send().await.unwrap();
    assert_eq!((ours.last_modified, ours.content_length), (theirs.last_modified, Some(6 << 20)));
}

#[tokio::test]
#[ignore = "needs moto"]
async fn the_history_of_plain_s3_arrives_by_scans() {
    let (_moto, endpoint) = servers::moto().await;
    history(&endpoint, SCANS).await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn the_history_of_ceph_arrives_by_scans() {
    let endpoint = servers::ceph("other");
    let (fixture, _proxy) = history(&endpoint, SCANS).await;
    put_parts(&fixture.source, &fixture.bucket, "parts", &[5 << 20, 17]).await;
    fixture.assert_same().await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn null_versions_are_overwritten_and_deleted_without_a_trace() {
    let master_key = ("MINIO_KMS_SECRET_KEY", "key:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=");
    let minio = Minio::start_with(&[master_key]).await;
    let fixture = Fixture::start(&minio.endpoint, false).await;
    let (source, bucket) = (&fixture.source, fixture.bucket.as_str());
    // Their chunks are in the local store at the same time, and both have the version ID `null`.
    for (key, size) in [("large-a", 9 << 20), ("large-bb", 9 << 20), ("folder/", 0)] {
        let request = source.put_object().bucket(bucket).key(key).body(vec![key.len() as u8; size].into());
        request.server_side_encryption(ServerSideEncryption::Aes256).send().await.unwrap();
    }
    fixture.peer(&minio.endpoint, "{}");
    fixture.rule("");
    let change = async || {
        for text in [Some("one"), Some("two"), None, Some("one"), None] {
            write(source, bucket, "k", text).await;
            fixture.holds("k", text).await;
        }
    };
    change().await;
    fixture.assert_same().await;
    let large = fixture.local.head_object().bucket(LOCAL).key("large-a").send().await.unwrap();
    assert_eq!(large.server_side_encryption, Some(ServerSideEncryption::Aes256));
    for key in ["large-a", "large-bb"] {
        write(source, bucket, key, None).await;
    }

    set_versioning(source, bucket, true).await;
    fixture.condition("VersioningDisabled").await;
    set_versioning(&fixture.local, LOCAL, true).await;
    put(source, bucket, "k", "versioned").await;
    set_versioning(source, bucket, false).await;
    change().await;
    fixture.assert_same().await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn locks_arrive_and_a_local_bucket_without_them_is_refused() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let mut fixture = Fixture::start(&minio.endpoint, true).await;
    fixture.bucket = "locked".into();
    let (source, local) = (&fixture.source, &fixture.local);
    source.create_bucket().bucket("locked").object_lock_enabled_for_bucket(true).send().await.unwrap();
    let request = source.put_object().bucket("locked").key("k").body(b"text".to_vec().into());
    let request = request.object_lock_mode(ObjectLockMode::Governance).object_lock_legal_hold_status(Hold::On);
    let id = request.object_lock_retain_until_date(DateTime::from_secs(4_000_000_000)).send().await.unwrap().version_id;
    fixture.peer(&minio.endpoint, "{}");
    fixture.rule("");
    fixture.condition("ObjectLockMismatch").await;
    local.delete_bucket().bucket(LOCAL).send().await.unwrap();
    local.create_bucket().bucket(LOCAL).object_lock_enabled_for_bucket(true).send().await.unwrap();

    let lock = async |client: &Client, bucket: &str| {
        let head = client.head_object().bucket(bucket).key("k").send().await.unwrap();
        (head.object_lock_mode, head.object_lock_retain_until_date, head.object_lock_legal_hold_status)
    };
    fixture.assert_same().await;
    assert_eq!(lock(local, LOCAL).await, lock(source, "locked").await);
    let off = ObjectLockLegalHold::builder().status(Hold::Off).build();
    source.put_object_legal_hold().bucket("locked").key("k").legal_hold(off).send().await.unwrap();
    fixture.assert_same().await;
    assert_eq!(lock(local, LOCAL).await, lock(source, "locked").await);
    let request = source.delete_object().bucket("locked").key("k").set_version_id(id);
    request.bypass_governance_retention(true).send().await.unwrap();
    fixture.holds("k", None).await;
}

#[tokio::test]
#[ignore = "release: several sites, and needs MinIO"]
async fn imported_versions_replicate_onward_like_local_writes() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let bucket = pair.replicate(false).await;
    let source = &pair.fra.s3;
    create_versioned(source, "old").await;
    put(source, "old", "outside", "text").await;
    let id = put(source, "old", "in/k", "text").await;
    let api = "apiVersion: replication.isthmus.dev/v1alpha1";
    let resources = format!(
        "{api}\nkind: Peer\nmetadata: {{name: old}}\nspec: {{type: S3, s3: {{endpoint: '{}'}}}}\n---\n\
         {api}\nkind: ReplicationRule\nmetadata: {{name: import}}\nspec: {{siteRef: {{name: ams}}, bucket: {bucket}, \
         source: {{peer: old, bucket: old}}, filter: {{prefix: in/}}}}\n",
        minio.endpoint.url
    );
    pair.ams.write("rules/import.yaml", &resources);
    pair.fra.until_reads(&bucket, "in/k", Some("text")).await;
    purge(source, "old", "in/k", &id).await;
    until("the delete reaches the peer", async || get(source, &bucket, "in/k").await.is_none()).await;
    assert_eq!(get(&pair.ams.s3, &bucket, "outside").await, None);
    pair.assert_same(&bucket).await;
}
