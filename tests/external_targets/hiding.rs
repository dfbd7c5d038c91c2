//! Tests that an S3 target hides permanently deleted versions instead of destroying them.
use super::restore::{ORDERS, RESTORE, RULE, assert_settles, site, versioned_bucket};
use crate::harness::Site;
use crate::harness::endpoint::{Endpoint, Key, delete, purge, put, put_parts, read, tag};
use crate::harness::servers::{Minio, get};
use aws_sdk_s3::Client;
use std::collections::BTreeMap;
use std::path::Path;

/// Reads a copy of `source` without what hides deletes: the deleted versions, their covers, and the keys that have only those.
pub async fn read_without_hidden(
    there: &Client,
    bucket: &str,
    source: &BTreeMap<String, Key>,
) -> BTreeMap<String, Key> {
    let mut copy = read(there, bucket).await;
    copy.retain(|name, key| source.contains_key(name) || !key.is_deleted);
    for (name, key) in &mut copy {
        if let Some(ours) = source.get(name) {
            key.objects.retain(|object| ours.objects.iter().any(|own| own.source_id == object.source_id));
        }
    }
    copy
}

/// Checks what a client of the copy reads, once the rule has caught up and its comparison finds nothing.
async fn assert_reads(fra: &Site, there: &Client, key: &str, text: Option<&str>) {
    assert_settles(fra).await;
    assert_eq!(get(there, "archive", key).await.as_deref(), text, "{key}");
}

async fn deletes_hide_and_a_restore_revives_nothing(dir: &Path, target: &Endpoint, dialect: &str) {
    let there = &target.client().await;
    let connect = |site: &Site| site.peer("cloud", target, dialect);
    let fra = &site(dir, "fra", ORDERS, RULE, connect).await;
    let mut ids = Vec::new();
    for text in ["first", "second", "third"] {
        ids.push(put(&fra.s3, "orders", "key", text).await);
    }
    put(&fra.s3, "orders", "release", "good").await;
    put_parts(&fra.s3, "orders", "large", &[5 << 20, 10]).await;
    let mut withdrawn = Vec::new();
    for key in ["release", "private", "large"] {
        withdrawn.push((key, put(&fra.s3, "orders", key, "bad").await));
    }
    fra.drained("copy").await;

    for (key, id) in &withdrawn {
        purge(&fra.s3, "orders", key, id).await;
    }
    purge(&fra.s3, "orders", "key", &ids[2]).await;
    tag(&fra.s3, "orders", "key", &ids[1], "repeated").await;
    assert_reads(fra, there, "key", Some("second")).await;
    let copy = read(there, "archive").await;
    let (repeated, original) = (&copy["key"].objects[0], &copy["key"].objects[2]);
    assert_eq!((&repeated.metadata, repeated.tags.len()), (&original.metadata, 1));
    assert_eq!(copy["large"].objects[0].etag, copy["large"].objects[2].etag);
    assert!(copy["private"].is_deleted && copy["private"].objects.len() == 1);

    // A new journal finds the covers again, and writes none twice.
    fra.lose_journal().await;
    fra.start().await;
    fra.drained("copy").await;
    fra.until_succeeds("rule verify copy --repair").await;
    assert_eq!(read(there, "archive").await, copy);

    purge(&fra.s3, "orders", "key", &ids[1]).await;
    assert_reads(fra, there, "key", Some("first")).await;
    let marker = delete(&fra.s3, "orders", "key").await;
    fra.drained("copy").await;
    purge(&fra.s3, "orders", "key", &ids[0]).await;
    purge(&fra.s3, "orders", "key", &marker).await;
    assert_reads(fra, there, "key", None).await;
    put(&fra.s3, "orders", "key", "fourth").await;
    assert_reads(fra, there, "key", Some("fourth")).await;
    let key = &read(there, "archive").await["key"];
    assert_eq!((key.objects.len(), key.markers), (6, 0), "four versions and two covers: {key:?}");
    fra.kill().await;

    let new = site(dir, "new", "", RULE, connect).await;
    new.run(RESTORE, 0).await;
    for (key, text) in [("release", Some("good")), ("private", None), ("key", Some("fourth"))] {
        assert_eq!(get(&new.s3, "orders", key).await.as_deref(), text, "{key}");
        assert_reads(&new, there, key, text).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn plain_s3_hides_deleted_versions() {
    let dir = tempfile::tempdir().unwrap();
    let store = Site::with_buckets(dir.path(), "store", "{name: archive, versioning: true}");
    store.start().await;
    Box::pin(deletes_hide_and_a_restore_revives_nothing(dir.path(), &store.access(), "AWS")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn minio_hides_deleted_versions() {
    let (dir, minio) = (tempfile::tempdir().unwrap(), Minio::start().await.expect("MinIO is installed"));
    versioned_bucket(&minio.endpoint).await;
    Box::pin(deletes_hide_and_a_restore_revives_nothing(dir.path(), &minio.endpoint, "Auto")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn verification_restores_a_lost_cover_and_accepts_that_hidden_versions_expire() {
    let dir = tempfile::tempdir().unwrap();
    let store = Site::with_buckets(dir.path(), "store", "{name: archive, versioning: true}");
    store.start().await;
    let fra = site(dir.path(), "fra", ORDERS, RULE, |site| site.peer("cloud", &store.access(), "AWS")).await;
    put(&fra.s3, "orders", "key", "good").await;
    let bad = put(&fra.s3, "orders", "key", "bad").await;
    fra.drained("copy").await;
    purge(&fra.s3, "orders", "key", &bad).await;
    fra.drained("copy").await;
    let ids = async || {
        let page = store.s3.list_object_versions().bucket("archive").prefix("key").send().await.unwrap();
        Vec::from_iter(page.versions().iter().map(|version| version.version_id().unwrap().to_owned()))
    };

    purge(&store.s3, "archive", "key", &ids().await[0]).await;
    fra.run("rule verify copy", 1).await;
    fra.run("rule verify copy --repair", 0).await;
    assert_reads(&fra, &store.s3, "key", Some("good")).await;

    // A lifecycle rule for noncurrent versions leaves only the cover.
    for id in &ids().await[1..] {
        purge(&store.s3, "archive", "key", id).await;
    }
    assert_reads(&fra, &store.s3, "key", Some("good")).await;
    assert_eq!(ids().await.len(), 1);
}
