//! Tests replication to real servers that preserve version IDs.
//!
//! `tests/external_targets/ceph.sh` starts Ceph RGW, and `ISTHMUS_CEPH` holds its address (`just ceph` does both). The MinIO
//! binary is taken from `ISTHMUS_MINIO` or `target/servers`.
use crate::external_targets::hiding::read_without_hidden;
use crate::external_targets::plain::{all_ids, write_everything};
use crate::external_targets::site::Rule;
use crate::harness::Site;
use crate::harness::endpoint::{Endpoint, purge, put, put_parts, read};
use crate::harness::servers::{Minio, ceph, get};
use aws_sdk_s3::types::{BucketVersioningStatus, VersioningConfiguration};
use isthmus_backend::s3::Dialect;
use isthmus_report::LinkReport;
use std::collections::BTreeSet;
use std::path::Path;

/// `fra` sends `orders` to a new bucket of this user, by the dialect it finds.
async fn sending(dir: &Path, endpoint: &Endpoint) -> (Site, String) {
    let there = endpoint.client().await;
    // The gateway outlives a run of the tests.
    let bucket = format!("archive-{}", storage_drive::entropy::id().as_simple());
    let bucket = bucket.as_str();
    there.create_bucket().bucket(bucket).send().await.expect("make the bucket");
    let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
    there.put_bucket_versioning().bucket(bucket).versioning_configuration(enabled).send().await.expect("enable");
    let fra = Site::with_buckets(dir, "fra", "{name: orders, versioning: true}");
    fra.peer("real", endpoint, "Auto");
    fra.rule(Rule { name: "to-real", bucket: "orders", peer: "real", target: bucket, more: "" });
    fra.start().await;
    (fra, bucket.into())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: needs Ceph"]
async fn a_system_user_of_ceph_keeps_ids_and_order() {
    let endpoint = ceph("system");
    keeps_ids_and_order(endpoint, "Ceph").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn minio_keeps_ids_and_order() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let endpoint = minio.endpoint.clone();
    tokio::join!(its_own_null_version_is_not_overwritten(&endpoint), keeps_ids_and_order(endpoint.clone(), "MinIO"));
}

/// Both ends hold a key from before versioning. The target would store ours under the same ID as its own.
async fn its_own_null_version_is_not_overwritten(endpoint: &Endpoint) {
    let dir = tempfile::tempdir().expect("make a directory");
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: false}");
    fra.start().await;
    let (here, there) = (fra.access().client().await, endpoint.client().await);
    there.create_bucket().bucket("orders").send().await.expect("create the bucket");
    for (s3, key, content) in [(&there, "both", "theirs"), (&here, "both", "ours"), (&here, "only-here", "ours")] {
        s3.put_object().bucket("orders").key(key).body(content.as_bytes().to_vec().into()).send().await.expect("put");
    }
    let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
    for s3 in [&here, &there] {
        let request = s3.put_bucket_versioning().bucket("orders").versioning_configuration(enabled.clone());
        request.send().await.expect("enable versioning");
    }
    fra.peer("real", endpoint, "Auto");
    fra.rule(Rule { name: "to-real", bucket: "orders", peer: "real", target: "orders", more: "" });
    let is_refused = |link: &LinkReport| {
        link.backlog_versions == Some(1) && link.last_error.as_ref().is_some_and(|why| why.contains("own null version"))
    };
    fra.shows("to-real", "one refused version", is_refused).await;
    for (key, content) in [("both", "theirs"), ("only-here", "ours")] {
        let got = there.get_object().bucket("orders").key(key).version_id("null").send().await.expect("it is there");
        assert_eq!(got.body.collect().await.expect("its content").to_vec(), content.as_bytes());
    }
}

async fn keeps_ids_and_order(endpoint: Endpoint, dialect: &str) {
    let dir = tempfile::tempdir().expect("make a directory");
    let (fra, bucket) = sending(dir.path(), &endpoint).await;
    let bucket = bucket.as_str();
    let (here, there) = (fra.access().client().await, endpoint.client().await);
    write_everything(&here).await;
    fra.drained("to-real").await;
    let link = fra.shows("to-real", "the dialect", |l| l.dialect.is_some()).await;
    assert_eq!(link.dialect.as_deref(), Some(dialect));
    if dialect == "MinIO" {
        hidden_versions_are_compared_and_purged(&fra, &there, bucket).await;
    }
    let ours = read(&here, "orders").await;
    assert_eq!(read_without_hidden(&there, bucket, &ours).await, ours);
    let plain = |ids: Vec<String>| ids.into_iter().map(|id| id.replace('-', "")).collect::<BTreeSet<_>>();
    let (own_ids, their_ids) = (plain(all_ids(&here, "orders").await), plain(all_ids(&there, bucket).await));
    assert!(own_ids.is_subset(&their_ids), "also those of uploads in parts: {own_ids:?} {their_ids:?}");

    // A version that comes late takes its place below the later ones.
    let page = there.list_object_versions().bucket(bucket).prefix("a").send().await.expect("list");
    let oldest = page.versions().iter().rfind(|v| v.key() == Some("a")).and_then(|v| v.version_id()).expect("an id");
    purge(&there, bucket, "a", oldest).await;
    assert_ne!(read_without_hidden(&there, bucket, &ours).await, ours);
    verify(&fra, &["--repair"]).await;
    assert_eq!(read_without_hidden(&there, bucket, &ours).await, ours);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: needs Ceph"]
async fn to_other_users_ceph_is_any_s3() {
    let endpoint = ceph("other");
    let dir = tempfile::tempdir().expect("make a directory");
    let (fra, bucket) = sending(dir.path(), &endpoint).await;
    let bucket = bucket.as_str();
    let (here, there) = (fra.access().client().await, endpoint.client().await);
    put(&here, "orders", "a", "first").await;
    let second = put(&here, "orders", "a", "second").await;
    put_parts(&here, "orders", "large", &[5 << 20, 100]).await;
    fra.drained("to-real").await;
    assert_eq!(read(&there, bucket).await, read(&here, "orders").await);
    purge(&here, "orders", "a", &second).await;
    fra.drained("to-real").await;
    assert_eq!(get(&there, bucket, "a").await.as_deref(), Some("first"));
    assert_eq!(read(&there, bucket).await["a"].objects.len(), 3, "both versions and the cover");
    let link = fra.shows("to-real", "the dialect", |l| l.dialect.is_some()).await;
    assert_eq!(link.dialect.as_deref(), Some("AWS"));
}

/// MinIO holds `a/b` beside `a`, but shows it in no list.
async fn hidden_versions_are_compared_and_purged(fra: &Site, there: &aws_sdk_s3::Client, bucket: &str) {
    verify(fra, &[]).await;
    let here = fra.access().client().await;
    let hidden = here.list_object_versions().bucket("orders").prefix("a/b").send().await.expect("list");
    for (id, held) in [(hidden.versions()[0].version_id(), 200), (hidden.delete_markers()[0].version_id(), 405)] {
        let id = id.expect("an id");
        let head = there
            .head_object()
            .bucket(bucket)
            .key("a/b")
            .version_id(Dialect::MinIO.remote_id(id.parse().expect("an id")));
        let status = async || {
            let refused = head.clone().send().await.err();
            refused.map_or(200, |e| e.raw_response().expect("an answer").status().as_u16())
        };
        assert_eq!(status().await, held);
        purge(&here, "orders", "a/b", id).await;
        fra.drained("to-real").await;
        assert_eq!(status().await, held, "the object stays, and so does the marker that hides it");
        assert_eq!(get(there, bucket, "a/b").await, None);
    }
    verify(fra, &[]).await;
}

/// `isthmus rule verify` finds no difference, or leaves none.
async fn verify(fra: &Site, more: &[&str]) {
    crate::harness::ended(&fra.cli(&[&["rule", "verify", "to-real"], more].concat()).await, 0);
}
